//! Keeps secrets out of messages, and out of the process list, where every user of a machine sees a program's flags.

use std::env;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// The flags that hold secrets, and the variables that replace them, which only the same user can read.
const SECRETS: [(&str, &str); 2] = [("--password", "RINGRAFT_PASSWORD"), ("--secret", "RINGRAFT_SECRET")];

/// If a flag holds a secret, executes this program again with the secret in the environment instead.
pub(crate) fn hide_secrets(args: &[OsString]) {
    let (kept, moved) = part(args.iter().cloned());
    if moved.is_empty() {
        return;
    }
    if let Ok(program) = env::current_exe() {
        let name = env::args_os().next().unwrap_or_else(|| "ringraft".into());
        let error = Command::new(program).arg0(name).args(kept).envs(moved).exec();
        eprintln!("ringraft: the password stays visible in the list of processes: {error}");
    }
}

/// `message` without the logins of URLs among the arguments, which it may quote.
pub(crate) fn without_logins(mut message: String) -> String {
    for arg in env::args_os() {
        let arg = arg.to_string_lossy();
        let value =
            arg.strip_prefix("--").and_then(|flag| flag.split_once('=')).map_or(&*arg, |(_, value)| value);
        for quoted in [value].into_iter().chain(value.split(',')) {
            let shown = node::base::address::without_login(quoted);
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
