//! The command line of release 0.2.0, for programs that parse it themselves. The binary does not use these types.

use clap::{Parser, Subcommand};

use crate::command_line::version;
use crate::{
    access, backup, bench, demo, dev, import, log, member, restore, settings, snapshot, status, upgrade,
};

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

/// The released commands.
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
