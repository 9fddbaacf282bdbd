//! `ringraft password`: replaces the passwords of the user `default`.

use std::path::PathBuf;

use clap::Parser;
use node::options::{Doubtful, Secrets};
use tool::terminal::exit::Failure;
use tool::terminal::output;

use super::member::{self, Target};

/// Replace the passwords of the user `default` on all nodes; open connections stay
#[derive(Debug, Parser)]
#[command(name = "password")]
pub(crate) struct PasswordArgs {
    /// A file with one new password on each line
    #[arg(long, value_name = "FILE")]
    new_file: PathBuf,
    #[command(flatten)]
    target: Target,
}

/// Runs the command. It sends only the digests of the new passwords.
pub(crate) fn run(args: &PasswordArgs) -> Result<(), Failure> {
    let new =
        Secrets::read("password", None, Some(&args.new_file), Doubtful::Refuse).map_err(Failure::usage)?;
    new.warnings.iter().for_each(|warning| eprintln!("ringraft: warning: {warning}"));
    let rules = Vec::from_iter(
        new.meant.iter().map(|password| format!("#{}", redis::password_of(password.reveal().as_bytes()))),
    );
    let words =
        ["ACL", "SETUSER", "default", "resetpass"].into_iter().chain(rules.iter().map(String::as_str));
    member::command(&args.target.resolve()?, &Vec::from_iter(words.map(str::as_bytes))).map_err(
        |failure| {
            Failure::new(
                failure.exit,
                failure.error.context(
                    "the change is not confirmed, and the cluster may have the old or the new passwords",
                ),
            )
        },
    )?;
    output::print(format!("the cluster has the passwords of {}", args.new_file.display()))
}
