//! The command line: `ringraft serve`, and the tools of operators.
//!
//! Data goes to standard output, everything else to standard error; how a command ended is its
//! [exit code](Exit). The load client in [`load`] shares no code with the server, so that a fault of one
//! cannot hide a fault of the other.

mod arguments;
pub mod backup;
pub mod bench;
mod cluster;
mod doctor;
mod export;
pub mod import;
mod inspect;
mod link;
mod local;
mod process;
pub mod restore;
pub mod serve;

pub use arguments::settings;
pub use cluster::{member, status, upgrade};
pub use inspect::{log, snapshot, stopped};
pub use load;
pub use local::{certificates, demo, dev, launch};
pub use process::{logging, progress, ready, signals};
pub use tool::connection::{access, client, resp};
pub use tool::terminal::{exit, output, quantity};

use arguments::{help, hidden, spellings};
use clap::error::{ContextKind, ErrorKind};
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use restore::origin::Origin;
use std::process::ExitCode;

pub use exit::{Exit, ExitContext, Failure};

/// A replicated storage engine: io_uring, one executor per core, many Raft groups.
#[derive(Debug, Parser)]
#[command(name = "ringraft", version = version(), arg_required_else_help = true, max_term_width = 110)]
pub struct Cli {
    /// What is logged to standard error: a level, also by its name in Redis, or a list such as `info,ringraft::shard=debug`
    #[arg(long, global = true, env = "RINGRAFT_LOG", default_value = "info", value_name = "FILTER")]
    pub log: String,

    /// How to get in.
    #[command(flatten)]
    pub access: access::AccessArgs,

    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

/// What `--version` prints after the name: the release, and the newest feature level that it supports.
fn version() -> String {
    format!("{} (feature level {})", env!("CARGO_PKG_VERSION"), node::base::level::Level::NEWEST)
}

/// The binary's commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run one node of a cluster, or without arguments a single node for trying
    Serve(Box<settings::ServeArgs>),
    /// Load a RESP server (ringraft, Redis, any other) and measure it
    Bench(Box<bench::BenchArgs>),
    /// Load three local nodes, kill one half way, and show that nothing was lost
    Demo(demo::DemoArgs),
    /// Run a local cluster until Ctrl-C
    Dev(dev::DevArgs),
    /// Show the nodes, the leader of each group, and its progress
    Status(status::StatusArgs),
    /// Add, remove and list the nodes of a cluster
    Member(member::MemberArgs),
    /// Hand the leadership of a group to a node
    Transfer(member::TransferArgs),
    /// Show the feature level of a cluster, or raise it after an update of all nodes
    Upgrade(upgrade::UpgradeArgs),
    /// Skip the entry at which a group has stopped on every node, because no version of the program can apply it
    Skip(member::SkipArgs),
    /// Copy the state of a running cluster into a directory or a stream
    Backup(backup::BackupArgs),
    /// Write a backup into a running cluster, of any number of nodes, shards and groups, or into a new data directory
    Restore(restore::RestoreArgs),
    /// Look into the log of a stopped node; changes nothing
    Log(log::LogArgs),
    /// Take snapshots, or look into those of a stopped node
    Snapshot(snapshot::SnapshotArgs),
    /// Copy the data of Redis into a running cluster: from an RDB file, or from a server until the switch
    Import(import::ImportArgs),
}

/// All commands and flags. [`Cli`] lacks those that would add a field or a variant to a released type.
fn command_line() -> clap::Command {
    let format = clap::Arg::new("log_format")
        .long("log-format")
        .global(true)
        .env("RINGRAFT_LOG_FORMAT")
        .value_name("FORMAT");
    let format = format.value_parser(["text", "json"]).ignore_case(true).default_value("text");
    let root = Cli::command()
        .arg(format.help("The form of the lines that are logged"))
        .subcommand(export::ExportArgs::command())
        .subcommand(cluster::group::GroupArgs::command())
        .subcommand(cluster::balance::BalanceArgs::command())
        .subcommand(cluster::password::PasswordArgs::command())
        .subcommand(doctor::DoctorArgs::command())
        .subcommand(help::CompletionsArgs::command())
        .subcommand(help::ManArgs::command())
        .mut_subcommand("bench", bench::SweepArgs::add_flags)
        .mut_subcommand("demo", demo::add_flags)
        .mut_subcommand("status", status::Question::add_flags)
        .mut_subcommand("restore", <restore::directory::DirectoryArgs as clap::Args>::augment_args)
        .mut_subcommand("restore", Origin::add_flags)
        .mut_subcommand("export", Origin::add_flags)
        .mut_subcommand("dev", dev::add_flags)
        .mut_subcommand("backup", <backup::Extent as clap::Args>::augment_args)
        .mut_subcommand("member", member::RemovalArgs::add_flags)
        .mut_subcommand("upgrade", <upgrade::MachineArgs as clap::Args>::augment_args);
    help::arrange(root)
}

/// The flags that [`command_line`] has added to the chosen command.
fn added<T: FromArgMatches>(matches: &ArgMatches) -> Result<T, Failure> {
    T::from_arg_matches(matches.subcommand().map_or(matches, |(_, flags)| flags)).map_err(Failure::usage)
}

/// Runs the command given on the command line to its end.
pub fn main() -> ExitCode {
    let root = command_line();
    let args = spellings::respell(&root, std::env::args_os().skip(1).collect());
    hidden::hide_secrets(&args);
    let matches = root.try_get_matches_from(std::env::args_os().take(1).chain(args));
    let parse = |matches: ArgMatches| {
        let is_released = matches.subcommand_name().is_none_or(Command::has_subcommand);
        let command = is_released.then(|| Command::from_arg_matches(&matches)).transpose()?;
        Ok((access::AccessArgs::from_arg_matches(&matches)?, command, matches))
    };
    let (access, command, matches) = match matches.and_then(parse) {
        Ok(parsed) => parsed,
        Err(error) => return refuse(&error),
    };
    let log = matches.get_one::<String>("log").expect("it has a default");
    let is_json =
        matches.get_one::<String>("log_format").is_some_and(|format| format.eq_ignore_ascii_case("json"));
    let outcome = logging::start_as(log, is_json).and_then(|()| run(log, access, command, &matches));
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

/// Runs a command. `None` is one that [`Command`] lacks.
fn run(
    log: &str,
    access: access::AccessArgs,
    command: Option<Command>,
    matches: &ArgMatches,
) -> Result<(), Failure> {
    // Variables do not count: a node and its tools may share an environment.
    let given = |flags: &[&'static str]| -> Vec<&'static str> {
        let source = |flag: &str| matches.value_source(&flag[2..].replace('-', "_"));
        flags.iter().copied().filter(|flag| source(flag) == Some(ValueSource::CommandLine)).collect()
    };
    if access.user.is_some()
        && matches!(command, Some(Command::Serve(_) | Command::Dev(_) | Command::Demo(_)))
    {
        return Err(Failure::usage("--user is for tools that log in to a cluster; ACL SETUSER makes users"));
    }
    if let Some(Command::Serve(args)) = command {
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
    let tls = access.tls && !matches!(command, Some(Command::Dev(_)));
    access::set(&access::AccessArgs { tls, ..access })?;
    let Some(command) = command else {
        return match matches.subcommand_name() {
            Some("group") => cluster::group::run(&added(matches)?),
            Some("balance") => cluster::balance::run(&added(matches)?),
            Some("password") => cluster::password::run(&added(matches)?),
            Some("doctor") => doctor::run(&added(matches)?),
            Some("completions") => help::print_completions(command_line(), &added(matches)?),
            Some("man") => help::write_man_pages(command_line(), &added(matches)?),
            _ => export::run(&added(matches)?, &Origin::of(matches)),
        };
    };
    match command {
        Command::Serve(_) => unreachable!("it has returned"),
        Command::Bench(args) => bench::run_with(&args, added::<bench::SweepArgs>(matches)?.factor()),
        Command::Demo(args) => demo::run_with(&args, matches),
        Command::Dev(args) => dev::run_with(&args, &Origin::of(matches)),
        Command::Status(args) => status::answer(&args, status::Question::of(matches)),
        Command::Member(args) => member::run_with(&args, &member::RemovalArgs::of(matches)),
        Command::Transfer(args) => member::run_transfer(&args),
        Command::Upgrade(args) => upgrade::run_with(&args, &added(matches)?),
        Command::Skip(args) => member::run_skip(&args),
        Command::Backup(args) => backup::run_with(&args, added(matches)?),
        Command::Restore(args) => restore::directory::run(&args, &Origin::of(matches), added(matches)?),
        Command::Import(args) => import::run(&args),
        Command::Log(args) => log::run(&args),
        Command::Snapshot(args) => snapshot::run(&args),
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
        assert_eq!(Cli::command().render_version(), format!("ringraft {version} (feature level {level})\n"));
        assert!(newest.to_lowercase().contains(&format!("feature level {level}.")));
    }
}
