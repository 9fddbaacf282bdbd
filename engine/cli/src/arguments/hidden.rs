//! Keeps secrets out of messages, and out of the process list, where every user of a machine sees a program's flags.

use std::env;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use node::base::address::without_login;

/// The flags that hold secrets, and the variables that replace them, which only the same user can read.
const SECRETS: [(&str, &str); 2] = [("--password", "RINGRAFT_PASSWORD"), ("--secret", "RINGRAFT_SECRET")];

/// The beginning of the variables that hold arguments with a login in a URL. They are numbered from 0.
const ARGUMENT: &str = "RINGRAFT_HIDDEN_ARGUMENT_";

/// If an argument holds a secret, executes this program again with the secret in the environment instead.
/// Returns the arguments with the logins of their URLs put back.
pub(crate) fn hide_secrets(args: Vec<OsString>) -> Vec<OsString> {
    let (mut kept, moved) = part(args.iter().cloned());
    let urls = take_urls(&mut kept);
    if moved.is_empty() && urls.is_empty() {
        return with_urls(args, hidden_urls());
    }
    let urls = urls.into_iter().enumerate().map(|(number, url)| (format!("{ARGUMENT}{number}"), url));
    if let Ok(program) = env::current_exe() {
        let name = env::args_os().next().unwrap_or_else(|| "ringraft".into());
        let error = Command::new(program).arg0(name).args(kept).envs(moved).envs(urls).exec();
        eprintln!("ringraft: the password stays visible in the list of processes: {error}");
    }
    args
}

/// An argument as the process list shows it, if it holds a URL with a login.
fn masked(arg: &OsStr) -> Option<OsString> {
    let text = arg.to_str().filter(|text| text.contains("://"))?;
    Some(without_login(text)).filter(|shown| shown != text).map(OsString::from)
}

/// Masks the arguments that hold a URL with a login, and returns them as they were.
fn take_urls(args: &mut [OsString]) -> Vec<OsString> {
    args.iter_mut().filter_map(|arg| masked(arg).map(|shown| std::mem::replace(arg, shown))).collect()
}

/// The arguments that [`hide_secrets`] has moved into this process's environment.
fn hidden_urls() -> impl Iterator<Item = OsString> {
    (0..=u16::MAX).map_while(|number| env::var_os(format!("{ARGUMENT}{number}")))
}

/// Undoes [`take_urls`].
fn with_urls(mut args: Vec<OsString>, urls: impl Iterator<Item = OsString>) -> Vec<OsString> {
    for url in urls {
        let shown = masked(&url);
        if let Some(arg) = args.iter_mut().find(|arg| Some(&**arg) == shown.as_ref()) {
            *arg = url;
        }
    }
    args
}

/// `message` without the logins of URLs among the arguments, which it may quote.
pub(crate) fn without_logins(mut message: String) -> String {
    for arg in env::args_os().chain(hidden_urls()) {
        let arg = arg.to_string_lossy();
        let value =
            arg.strip_prefix("--").and_then(|flag| flag.split_once('=')).map_or(&*arg, |(_, value)| value);
        for quoted in [value].into_iter().chain(value.split(',')) {
            let shown = without_login(quoted);
            if shown != quoted {
                message = message.replace(quoted, &shown);
            }
        }
    }
    message
}

/// Splits the arguments into those without secrets, and the secrets with their variables.
fn part(args: impl Iterator<Item = OsString>) -> (Vec<OsString>, Vec<(&'static str, OsString)>) {
    let (mut kept, mut moved) = (Vec::new(), Vec::new());
    let mut args = args;
    while let Some(arg) = args.next() {
        let secret = SECRETS.iter().find_map(|(flag, variable)| {
            let rest = arg.as_bytes().strip_prefix(flag.as_bytes())?;
            match rest.split_first() {
                None => Some((*variable, None)),
                Some((b'=', value)) => Some((*variable, Some(OsStr::from_bytes(value).to_owned()))),
                Some(_) => None, // a longer flag
            }
        });
        match secret {
            None => kept.push(arg),
            Some((variable, Some(value))) => moved.push((variable, value)),
            Some((variable, None)) => match args.next() {
                Some(value) => moved.push((variable, value)),
                None => kept.push(arg), // the parser will report the missing value
            },
        }
    }
    (kept, moved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logins_of_urls_leave_the_arguments_and_come_back() {
        let typed =
            "import --from redis://ann:p@ss@db:1 --follow=rediss://:x@db --versus redis://:y@db:1 me@host";
        let mut args: Vec<OsString> = typed.split(' ').map(OsString::from).collect();
        let urls = take_urls(&mut args);
        assert_eq!(
            args.join(" ".as_ref()),
            "import --from redis://(hidden)@db:1 --follow=rediss://(hidden)@db --versus redis://(hidden)@db:1 me@host"
        );
        assert!(take_urls(&mut args).is_empty(), "the program is executed again only once");
        assert_eq!(with_urls(args, urls.into_iter()).join(" ".as_ref()), typed);
    }

    #[test]
    fn secrets_leave_the_arguments() {
        let part = |text: &str| {
            let (kept, moved) = part(text.split(' ').map(OsString::from));
            let kept: Vec<String> = kept.into_iter().map(|arg| arg.into_string().unwrap()).collect();
            let moved: Vec<String> = moved
                .into_iter()
                .map(|(name, value)| format!("{name}={}", value.into_string().unwrap()))
                .collect();
            (kept.join(" "), moved.join(" "))
        };
        let expected = ("serve --node 1".to_owned(), "RINGRAFT_PASSWORD=x RINGRAFT_SECRET=y".to_owned());
        assert_eq!(part("serve --password x --node 1 --secret=y"), expected);
        for other in ["serve --password-file f", "serve --secret-file=f", "serve --password"] {
            assert_eq!(part(other), (other.to_owned(), String::new()));
        }
    }
}
