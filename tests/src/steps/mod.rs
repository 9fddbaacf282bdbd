//! The steps that quick and heavy tests of real nodes share. Each panics when it fails.

mod requests;
mod tools;

use std::fs;
use std::path::Path;
use std::time::Duration;

pub use requests::{assert_error, call, connect, lines, repeated};
use testkit::process::{Cluster, Options};
pub use tools::{
    backup, check, group, listed, refused, regroup, restore, run, shell, split_and_merge, succeeded,
};

use crate::released::Archive;

/// The timeout of a step.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Starts a cluster, and waits for its leaders.
pub fn start(options: Options) -> Cluster {
    let cluster = Cluster::start(&options).expect("a cluster starts");
    cluster.wait_leaders(PATIENCE).expect("it finds its leaders");
    cluster
}

/// Starts a cluster of one node.
pub fn one_node(groups: u32) -> Cluster {
    start(Options { nodes: 1, groups: Some(groups), ..Options::default() })
}

/// Unpacks an archive's nodes into `dir`, and returns the options that start them.
pub fn unpacked(archive: &Archive, dir: &Path) -> Options {
    let unpacked = archive.unpack(dir).expect("an archive of nodes");
    let nodes = u16::try_from(fs::read_dir(&unpacked).expect("an archive of nodes").count())
        .expect("an archive of nodes");
    for id in 1..=nodes {
        fs::rename(unpacked.join(format!("n{id}")), dir.join(format!("node-{id}")))
            .expect("an archive of nodes");
    }
    let is_shard = |entry: &fs::DirEntry| entry.file_name().to_string_lossy().starts_with("shard-");
    let of_one = fs::read_dir(dir.join("node-1")).expect("an archive of nodes").flatten();
    let shards = u16::try_from(of_one.filter(is_shard).count()).expect("an archive of nodes");
    // A long deadline: the first read waits for the replay of the log.
    let args = vec!["--deadline".to_owned(), "30s".to_owned()];
    Options {
        nodes,
        shards,
        args,
        dir: Some(dir.to_path_buf()),
        has_small_segments: false,
        ..Options::default()
    }
}
