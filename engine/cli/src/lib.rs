//! The command line: what `ringraft serve | bench | demo | dev | status | member | group | balance | transfer | upgrade | backup |
//! restore | import | export | log | snapshot` do.
//!
//! Data goes to standard output, everything else to standard error; how a command ended is its
//! [exit code](Exit). The load client in [`load`] shares no code with the server, so that a fault of one
//! cannot hide a fault of the other.

mod arguments;
pub mod backup;
pub mod bench;
mod cluster;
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

use arguments::{hidden, spellings};
use clap::error::{ContextKind, ErrorKind};
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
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
    /// Run one node of a cluster
    Serve(Box<settings::ServeArgs>),
    /// Load a RESP server (ringraft, Redis, any other) and measure it
    Bench(Box<bench::BenchArgs>),
    /// Three nodes under load, one killed half way: shows speed, and that nothing was lost
    Demo(demo::DemoArgs),
    /// A local cluster that stays until Ctrl-C
    Dev(dev::DevArgs),
    /// Who leads what, and how far every group is
    Status(status::StatusArgs),
    /// Add, remove and list the nodes of a cluster
    Member(member::MemberArgs),
    /// Hand the leadership of a group to a node
    Transfer(member::TransferArgs),
    /// Show the feature level of a cluster, or raise it after an update of all nodes
    Upgrade(upgrade::UpgradeArgs),
    /// Have all replicas of a group step over an entry that no version applies, and at which it has stopped on every node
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
    Cli::command()
        .subcommand(export::ExportArgs::command())
        .subcommand(cluster::group::GroupArgs::command())
        .subcommand(cluster::balance::BalanceArgs::command())
        .mut_subcommand("bench", bench::SweepArgs::add_flags)
        .mut_subcommand("status", status::Question::add_flags)
        .mut_subcommand("restore", <restore::directory::DirectoryArgs as clap::Args>::augment_args)
        .mut_subcommand("upgrade", <upgrade::MachineArgs as clap::Args>::augment_args)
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
    let outcome = logging::start(log).and_then(|()| run(log, access, command, &matches));
    logging::flush();
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("ringraft: {}", hidden::without_logins(format!("{:#}", failure.error)));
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

/// Runs a command. `None` is `export`, `group` or `balance`, which [`Command`] lacks.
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
            _ => export::run(&added(matches)?),
        };
    };
    match command {
        Command::Serve(_) => unreachable!("it has returned"),
        Command::Bench(args) => bench::run_with(&args, added::<bench::SweepArgs>(matches)?.factor()),
        Command::Demo(args) => demo::run(&args),
        Command::Dev(args) => dev::run(&args),
        Command::Status(args) => status::answer(&args, status::Question::of(matches)),
        Command::Member(args) => member::run(&args),
        Command::Transfer(args) => member::run_transfer(&args),
        Command::Upgrade(args) => upgrade::run_with(&args, &added(matches)?),
        Command::Skip(args) => member::run_skip(&args),
        Command::Backup(args) => backup::run(&args),
        Command::Restore(args) => restore::directory::run(&args, added(matches)?),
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
    fn the_version_and_its_level_are_those_of_the_changelog() {
        let changelog =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../CHANGELOG.md")).unwrap();
        let newest = changelog.split("\n## ").nth(1).unwrap();
        let (version, level) = (newest.split_whitespace().next().unwrap(), node::base::level::Level::NEWEST);
        assert_eq!(Cli::command().render_version(), format!("ringraft {version} (feature level {level})\n"));
        assert!(newest.to_lowercase().contains(&format!("feature level {level}.")));
    }
}
