//! The data directory of a node that does not run, for tools that look into it and change nothing.

use std::path::{Path, PathBuf};

use clap::Args;
use raftlog::inspect::Inspection;
use runtime::DirLock;

use node::backup::stopped::{check_beside_log, inspect_log, lock_stopped};
use node::data_dir::Identity;
use tool::terminal::exit::Failure;

/// Which shards of which data directory.
#[derive(Debug, Clone, Args)]
pub struct Of {
    /// The node's data directory; no node may be running on it
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// Only this shard
    #[arg(long, value_name = "SHARD")]
    pub shard: Option<u32>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// A data directory that is locked against nodes while this value lives.
pub(crate) struct Stopped<'a> {
    /// The directory.
    pub(crate) dir: &'a Path,
    identity: Identity,
    /// The shards that are asked about.
    pub(crate) shards: Vec<u32>,
    _lock: Option<DirLock>,
}

impl Stopped<'_> {
    /// Locks the directory and reads its identity.
    ///
    /// # Errors
    /// There is none, a node works on it, it has no such shard, or it cannot be read.
    pub(crate) fn of(of: &Of) -> Result<Stopped<'_>, Failure> {
        let dir = of.data.as_path();
        let (identity, _lock) = lock_stopped(dir)?;
        let shards = match of.shard {
            None => (0..identity.shards).collect(),
            Some(shard) if shard < identity.shards => vec![shard],
            Some(shard) => {
                let count = identity.shards;
                return Err(Failure::usage(format!("--shard is {shard}, but the node has {count} shards")));
            }
        };
        Ok(Stopped { dir, identity, shards, _lock })
    }

    /// The log of a shard, as a start would find it.
    pub(crate) fn inspect(&self, shard: u32) -> Result<Inspection, Failure> {
        Ok(inspect_log(self.dir, &self.identity, shard)?)
    }

    /// Compares that log with the other files, as a start does.
    pub(crate) fn check_beside(&self, shard: u32, log: &Inspection) -> Result<(), Failure> {
        Ok(check_beside_log(self.dir, &self.identity, shard, log)?)
    }
}

/// The name of a file, as it is shown beside its directory.
pub(crate) fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
