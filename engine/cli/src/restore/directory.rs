//! `ringraft restore --data`: the data directory of a new cluster's first node. It works for any machine, as it reads no command.

use std::path::PathBuf;

use clap::{Args, value_parser};
use node::backup::source::Source;
use raft::NodeId;
use serde_json::json;
use tool::terminal::exit::Failure;
use tool::terminal::output;

use super::origin::Origin;
use super::{Part, RestoreArgs};

#[derive(Debug, Args)]
pub(crate) struct DirectoryArgs {
    /// Make this empty directory that of a new cluster's first node, in place of writing into a running cluster; the way for the
    /// data of a program's own machine
    #[arg(long, value_name = "DIR", conflicts_with_all = ["check", "into_existing", "target"])]
    data: Option<PathBuf>,
    /// That node's id
    #[arg(long, requires = "data", default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    node: u16,
    /// That node's shards
    #[arg(long, requires = "data", default_value_t = 1)]
    shards: u32,
    /// Restore only this part of the backup
    #[arg(long, value_name = "PART", conflicts_with = "data")]
    only: Option<Part>,
}

/// Runs `ringraft restore`.
pub(crate) fn run(
    args: &RestoreArgs,
    origin: &Origin,
    DirectoryArgs { data, node, shards, only }: DirectoryArgs,
) -> Result<(), Failure> {
    let Some(data) = data else { return super::run_part(args, origin, only) };
    if let Some(why) = crate::arguments::places::doubt(&data) {
        return Err(Failure::usage(format!("a data directory is on this machine, and --data {why}")));
    }
    let (source, unpacked) = origin.open()?;
    if source.machine.is_none() && source.group_count > 1 && source.groups.iter().any(|group| group.is_cut) {
        return Err(Failure::usage(
            "a node would finish a flush that was cut half way: restore into a running cluster, with --target",
        ));
    }
    if source.machine.is_none() && unpacked.setup()?.is_some_and(|saved| !saved.is_empty()) {
        eprintln!(
            "ringraft: once the node runs, `ringraft restore --only setup` brings back the users and settings"
        );
    }
    restore(source, args, Some((data, node, shards)))
}

/// Checks a source, and makes the directory of a node with its number of shards.
pub(super) fn restore(
    source: Source,
    args: &RestoreArgs,
    into: Option<(PathBuf, u16, u32)>,
) -> Result<(), Failure> {
    let machine = source.machine.as_ref().map_or("Redis".to_owned(), ToString::to_string);
    let (groups, files) =
        (source.present_group_count(), source.groups.iter().map(|group| group.files.len()).sum::<usize>());
    let what = format!("{} {}: {machine}, {groups} groups, {files} files", source.name, source.cluster);
    let summary = json!({ "cluster": source.cluster, "machine": source.machine, "groups": groups, "files": files, "restored": !args.check });
    let done = match into {
        Some((data, node, shards)) => {
            node::backup::seed(source, &data, NodeId(node), Some(shards))?;
            format!(
                "restored\nstart node {node} on {} with only itself in its list of peers, then add the other nodes",
                data.display()
            )
        }
        None if args.check => source.verify().map(|()| "all as written".to_owned())?,
        None => {
            return Err(Failure::usage(format!(
                "the data of {machine} is restored into a new data directory: give --data DIR"
            )));
        }
    };
    if args.json { output::print_json(&summary) } else { output::print(format!("{what}: {done}")) }
}
