//! All commands and flags of the binary.

use clap::{CommandFactory, Parser, Subcommand, ValueEnum};

use crate::arguments::added::{Plain, With};
use crate::arguments::help;
use crate::restore::origin::Origin;
use crate::{
    access, backup, bench, cluster, demo, dev, doctor, export, import, log, member, restore, settings,
    snapshot, status, upgrade,
};

/// A replicated storage engine: io_uring, one executor per core, many Raft groups.
#[derive(Parser)]
#[command(name = "ringraft", version = version(), arg_required_else_help = true, max_term_width = 110)]
pub(crate) struct CommandLine {
    /// What is logged to standard error: a level, also by its name in Redis, or a list such as `info,ringraft::shard=debug`
    #[arg(long, global = true, env = "RINGRAFT_LOG", default_value = "info", value_name = "FILTER")]
    pub(crate) log: String,

    #[command(flatten)]
    pub(crate) access: access::AccessArgs,

    /// The form of the lines that are logged
    #[arg(
        long,
        global = true,
        env = "RINGRAFT_LOG_FORMAT",
        default_value = "text",
        value_name = "FORMAT",
        ignore_case = true
    )]
    pub(crate) log_format: LogFormat,

    #[command(subcommand)]
    pub(crate) command: Chosen,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

/// The binary's commands.
#[derive(Subcommand)]
pub(crate) enum Chosen {
    /// Run one node of a cluster, or without arguments a single node for trying
    Serve(Box<settings::ServeArgs>),
    /// Load a RESP server (ringraft, Redis, any other) and measure it
    Bench(Box<With<bench::BenchArgs, bench::MoreArgs>>),
    /// Load three local nodes, kill one half way, and show that nothing was lost
    Demo(With<demo::DemoArgs, demo::Story>),
    /// Run a local cluster until Ctrl-C
    Dev(With<dev::DevArgs, dev::Seed>),
    /// Show the nodes, the leader of each group, and its progress
    Status(With<status::StatusArgs, Option<status::Question>>),
    /// Add, remove and list the nodes of a cluster
    Member(With<member::MemberArgs, member::RemovalArgs>),
    /// Hand the leadership of a group to a node
    Transfer(member::TransferArgs),
    /// Show the feature level of a cluster, or raise it after an update of all nodes
    Upgrade(With<upgrade::UpgradeArgs, Plain<upgrade::MachineArgs>>),
    /// Skip the entry at which a group has stopped on every node, because no version of the program can apply it
    Skip(member::SkipArgs),
    /// Copy the state of a running cluster into a directory or a stream
    Backup(With<With<backup::BackupArgs, Plain<backup::Extent>>, Plain<backup::Parts>>),
    /// Write a backup into a running cluster, of any number of nodes, shards and groups, or into a new data directory
    Restore(With<With<restore::RestoreArgs, Plain<restore::directory::DirectoryArgs>>, Origin>),
    /// Look into the log of a stopped node; changes nothing
    Log(log::LogArgs),
    /// Take snapshots, or look into those of a stopped node
    Snapshot(snapshot::SnapshotArgs),
    /// Copy the data of Redis into a running cluster: from an RDB file, or from a server until the switch
    Import(import::ImportArgs),
    Export(With<export::ExportArgs, Origin>),
    Group(cluster::group::GroupArgs),
    Balance(cluster::balance::BalanceArgs),
    Password(cluster::password::PasswordArgs),
    ConfirmCopy(cluster::confirm_copy::ConfirmCopyArgs),
    Doctor(doctor::DoctorArgs),
    Completions(help::CompletionsArgs),
    Man(help::ManArgs),
}

/// What `--version` prints after the name: the release, and the newest feature level that it supports.
pub(crate) fn version() -> String {
    format!("{} (feature level {})", env!("CARGO_PKG_VERSION"), node::base::level::Level::NEWEST)
}

/// The parser, with the headings and examples of the help.
pub(crate) fn command_line() -> clap::Command {
    help::arrange(CommandLine::command())
}
