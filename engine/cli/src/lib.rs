//! The command line: `ringraft serve`, and the tools of operators.
//!
//! Data goes to standard output, everything else to standard error; how a command ended is its
//! [exit code](Exit). The load client in [`load`] shares no code with the server, so that a fault of one
//! cannot hide a fault of the other.

mod arguments;
pub mod backup;
pub mod bench;
mod cluster;
mod command_line;
mod doctor;
mod export;
pub mod import;
mod inspect;
mod link;
mod local;
mod process;
mod released;
pub mod restore;
pub mod serve;

pub use arguments::settings;
pub use cluster::{member, status, upgrade};
pub use inspect::{log, snapshot, stopped};
pub use load;
pub use local::{certificates, demo, dev, launch};
pub use process::{logging, progress, ready, signals};
pub use released::{Cli, Command};
pub use tool::connection::{access, client, resp};
pub use tool::terminal::{exit, output, quantity};

use arguments::added::{Plain, With};
use arguments::{help, hidden, spellings};
use clap::error::{ContextKind, ErrorKind};
use clap::parser::ValueSource;
use clap::{ArgMatches, FromArgMatches};
use command_line::{Chosen, CommandLine, LogFormat, command_line};
use std::process::ExitCode;

pub use exit::{Exit, ExitContext, Failure};

/// Runs the command given on the command line to its end.
pub fn main() -> ExitCode {
    let root = command_line();
    let args = spellings::respell(&root, std::env::args_os().skip(1).collect());
    let args = hidden::hide_secrets(args);
    let matches = root.try_get_matches_from(std::env::args_os().take(1).chain(args));
    let parse = |matches: ArgMatches| Ok((CommandLine::from_arg_matches(&matches)?, matches));
    let (CommandLine { log, access, log_format, command }, matches) = match matches.and_then(parse) {
        Ok(parsed) => parsed,
        Err(error) => return refuse(&error),
    };
    let outcome = logging::start_as(&log, log_format == LogFormat::Json)
        .and_then(|()| run(&log, access, command, &matches));
    logging::flush();
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            logging::say_last(&hidden::without_logins(format!("{:#}", failure.error)));
            ExitCode::from(failure.exit)
        }
    }
}

/// Shows the help, or says what is wrong with the command line.
fn refuse(error: &clap::Error) -> ExitCode {
    let flag = error.get(ContextKind::InvalidArg).filter(|_| error.kind() == ErrorKind::UnknownArgument);
    let is_serve = std::env::args_os().any(|arg| arg == "serve");
    let advice = flag.and_then(|flag| node::options::instead_of(flag.to_string().strip_prefix("--")?));
    let words = error.to_string();
    match (advice.filter(|_| is_serve), hidden::without_logins(words.clone())) {
        (Some(advice), _) => eprintln!("ringraft: {advice}"),
        (None, shown) if shown != words => eprint!("{shown}"),
        (None, _) => error.exit(),
    }
    Exit::Usage.into()
}

/// Runs a command.
fn run(log: &str, access: access::AccessArgs, command: Chosen, matches: &ArgMatches) -> Result<(), Failure> {
    // Variables do not count: a node and its tools may share an environment.
    let given = |flags: &[&'static str]| -> Vec<&'static str> {
        let source = |flag: &str| matches.value_source(&flag[2..].replace('-', "_"));
        flags.iter().copied().filter(|flag| source(flag) == Some(ValueSource::CommandLine)).collect()
    };
    if access.user.is_some() && matches!(command, Chosen::Serve(_) | Chosen::Dev(_) | Chosen::Demo(_)) {
        return Err(Failure::usage("--user is for tools that log in to a cluster; ACL SETUSER makes users"));
    }
    if let Chosen::Serve(args) = command {
        // It has settings of its own under the names of the other shared flags.
        let beside = serve::Beside {
            tls_flags: given(&["--tls", "--tls-ca", "--tls-name"]),
            log: logging::doubt(log),
            login: access,
        };
        return serve::run_as_told(&args, &beside);
    }
    if let Some(doubt) = logging::doubt(log) {
        eprintln!("ringraft: warning: {doubt}");
    }
    if !access.tls && access.tls_ca.is_none() && !given(&["--tls-name", "--tls-cert", "--tls-key"]).is_empty()
    {
        eprintln!(
            "ringraft: warning: connecting WITHOUT TLS: --tls-name, --tls-cert and --tls-key need --tls"
        );
    }
    // `dev --tls` is about its nodes: itself it asks them without.
    let tls = access.tls && !matches!(command, Chosen::Dev(_));
    access::set(&access::AccessArgs { tls, ..access })?;
    match command {
        Chosen::Serve(_) => unreachable!("it has returned"),
        Chosen::Bench(flags) => bench::run_with(&flags.0, &flags.1),
        Chosen::Demo(With(args, story)) => demo::run_with(&args, story),
        Chosen::Dev(With(args, seed)) => dev::run_with(&args, &seed.0),
        Chosen::Status(With(args, question)) => status::answer(&args, question),
        Chosen::Member(With(args, removal)) => member::run_with(&args, &removal),
        Chosen::Transfer(args) => member::run_transfer(&args),
        Chosen::Upgrade(With(args, Plain(machine))) => upgrade::run_with(&args, &machine),
        Chosen::Skip(args) => member::run_skip(&args),
        Chosen::Backup(With(With(args, Plain(extent)), Plain(parts))) => {
            backup::run_with(&args, extent, parts)
        }
        Chosen::Restore(With(With(args, Plain(directory)), origin)) => {
            restore::directory::run(&args, &origin, directory)
        }
        Chosen::Export(With(args, origin)) => export::run(&args, &origin),
        Chosen::Group(args) => cluster::group::run(&args),
        Chosen::Balance(args) => cluster::balance::run(&args),
        Chosen::Password(args) => cluster::password::run(&args),
        Chosen::ConfirmCopy(args) => cluster::confirm_copy::run(&args),
        Chosen::Doctor(args) => doctor::run(&args),
        Chosen::Completions(args) => help::print_completions(command_line(), &args),
        Chosen::Man(args) => help::write_man_pages(command_line(), &args),
        Chosen::Import(args) => import::run(&args),
        Chosen::Log(args) => log::run(&args),
        Chosen::Snapshot(args) => snapshot::run(&args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command_line().debug_assert();
    }

    #[test]
    fn every_example_of_the_help_is_accepted() {
        for example in help::examples() {
            let words = ["ringraft"].into_iter().chain(example.split(' ').take_while(|word| *word != "|"));
            command_line().try_get_matches_from(words).unwrap_or_else(|error| panic!("{example}: {error}"));
        }
    }

    #[test]
    fn a_shared_flag_is_shown_where_it_has_an_effect_and_accepted_everywhere() {
        let help =
            |words: &str| command_line().try_get_matches_from(words.split(' ')).unwrap_err().to_string();
        assert!(help("ringraft member ls --help").contains("Login and TLS:\n      --user"));
        assert!(!help("ringraft log ls --help").contains("--tls"));
        for line in [
            "ringraft log ls --data d --tls-key k",
            "ringraft --tls-key k log ls --data d",
            "ringraft log --tls-key k ls --data d",
        ] {
            let matches = command_line().get_matches_from(line.split(' '));
            assert_eq!(
                access::AccessArgs::from_arg_matches(&matches).unwrap().tls_key.as_deref(),
                Some("k"),
                "{line}"
            );
        }
    }

    #[test]
    fn the_version_and_its_level_are_those_of_the_changelog() {
        let changelog =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../CHANGELOG.md")).unwrap();
        let newest = changelog.split("\n## ").nth(1).unwrap();
        let (version, level) = (newest.split_whitespace().next().unwrap(), node::base::level::Level::NEWEST);
        assert_eq!(command_line().render_version(), format!("ringraft {version} (feature level {level})\n"));
        assert!(newest.to_lowercase().contains(&format!("feature level {level}.")));
    }
}
