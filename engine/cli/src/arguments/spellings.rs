//! The command line as users of Redis type it: `-h HOST -p PORT -a PASSWORD`, `-u URL`, and URLs with a login in `--target`.
//!
//! These spellings are rewritten as this program's flags before the arguments are parsed.

use std::ffi::OsString;

use clap::Command;
use redis::rdb::Url;

/// `args` with this program's flags in the place of redis-cli's. A login becomes `--user` and `--password`.
pub(crate) fn respell(root: &Command, args: Vec<OsString>) -> Vec<OsString> {
    let (mut command, mut names, mut has_target) = (root, Vec::new(), false);
    for arg in &args {
        if let Some(inner) = command.find_subcommand(arg) {
            has_target |= inner.get_arguments().any(|arg| arg.get_id() == "target");
            command = inner;
            names.push(arg.clone());
        }
    }
    if !has_target {
        return args;
    }
    let (mut kept, mut server) = (Vec::new(), Server::default());
    let mut args = args.into_iter().peekable();
    while let Some(arg) = args.next() {
        let is_value = |next: &OsString| !next.as_encoded_bytes().starts_with(b"-") && !names.contains(next);
        let flag = arg.to_str().unwrap_or_default();
        if let Some(list) = flag.strip_prefix("--target=") {
            server.add_targets(list);
            continue;
        }
        let value = match flag {
            "-a" | "--password" => args.next(),
            "-h" | "-p" | "-u" | "--target" => args.next_if(is_value),
            _ => None,
        };
        let text = value.as_ref().map(|value| value.to_string_lossy().into_owned());
        match (flag, text) {
            (_, None) => kept.push(arg),
            ("-h", host) => server.host = host,
            ("-p", port) => server.port = port,
            ("-u" | "--target", Some(list)) => server.add_targets(&list),
            _ => kept.extend(["--password".into()].into_iter().chain(value)),
        }
    }
    let at = kept.iter().position(|arg| arg == "--").unwrap_or(kept.len());
    let flags = server.flags(&kept);
    kept.splice(at..at, flags.into_iter().map(OsString::from));
    kept
}

/// What the arguments say about the cluster.
#[derive(Default)]
struct Server {
    host: Option<String>,
    port: Option<String>,
    targets: Vec<String>,
    /// The first URL with a login, and the first with TLS.
    login: Option<Url>,
    tls: Option<Url>,
}

impl Server {
    fn add_targets(&mut self, list: &str) {
        let mut pieces = list.split(',').collect::<Vec<_>>().into_iter();
        while let Some(first) = pieces.next() {
            // A password may hold commas.
            let behind = pieces.as_slice().iter().take_while(|piece| !piece.contains("://"));
            let count = (1..)
                .zip(behind)
                .filter(|(_, piece)| piece.contains('@'))
                .last()
                .map_or(0, |(count, _)| count);
            let target = [first].into_iter().chain(pieces.by_ref().take(count)).collect::<Vec<_>>().join(",");
            let Ok(url) = Url::parse(target.trim().trim_end_matches("/0")) else {
                // The login is removed, so that the error message does not show it.
                let parts = target.split_once("://").zip(target.rsplit_once('@'));
                self.targets.push(
                    parts.map_or(target.clone(), |((scheme, _), (_, rest))| format!("{scheme}://{rest}")),
                );
                continue;
            };
            self.targets.push(url.to_string());
            if url.user.is_some() || url.password.is_some() {
                self.login.get_or_insert_with(|| url.clone());
            }
            if url.tls {
                self.tls.get_or_insert(url);
            }
        }
    }

    /// This program's flags for the server. Flags in `given` override a URL.
    fn flags(mut self, given: &[OsString]) -> Vec<String> {
        match (self.host, self.port) {
            (Some(host), Some(port)) if host.contains(':') => self.targets.push(format!("[{host}]:{port}")),
            (host, Some(port)) => self.targets.push(format!("{}:{port}", host.unwrap_or_default())),
            (host, None) => self.targets.extend(host),
        }
        let mut flags: Vec<String> = self.targets.iter().map(|target| format!("--target={target}")).collect();
        let mut add = |flag: &str, value: Option<&[u8]>| {
            let is_given = given.iter().any(|arg| arg.to_string_lossy().split('=').next() == Some(flag));
            match value {
                _ if is_given => {}
                Some(value) => flags.push(format!("{flag}={}", String::from_utf8_lossy(value))),
                None => flags.push(flag.to_owned()),
            }
        };
        if let Some(Url { user, password, .. }) = &self.login {
            user.iter().for_each(|user| add("--user", Some(user)));
            password.iter().for_each(|password| add("--password", Some(password)));
        }
        if let Some(Url { host, .. }) = &self.tls {
            add("--tls", None);
            if host.parse::<std::net::IpAddr>().is_err() {
                add("--tls-name", Some(host.as_bytes()));
            }
        }
        flags
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_flags_of_redis_cli_and_urls_become_ours() {
        for (typed, meant) in [
            ("status -h db -p 7000 -a -x", "status --password -x --target=db:7000"),
            ("-p 7000 member ls", "member ls --target=:7000"),
            ("status -h ::1 -p 7000", "status --target=[::1]:7000"),
            ("status --target a:1,b", "status --target=a:1 --target=b"),
            ("status -u redis://db/0", "status --target=db:6379"),
            (
                "backup --target=rediss://ann:p%40,w@db:1,rediss://ann:p%40,w@dc:2 --out d",
                "backup --out d --target=db:1 --target=dc:2 --user=ann --password=p@,w --tls --tls-name=db",
            ),
            ("status --user bob --target redis://ann:x@db:1", "status --user bob --target=db:1 --password=x"),
            ("status --target redis://:se,same@db/1", "status --target=redis://db/1"),
            ("status -h", "status -h"),
            ("-h status", "-h status"),
            ("member -h ls", "member -h ls"),
            ("serve -h db", "serve -h db"),
        ] {
            let args = respell(&crate::command_line(), typed.split(' ').map(OsString::from).collect());
            assert_eq!(args.join(" ".as_ref()), meant);
        }
    }
}
