//! The file `peers`: whether other nodes have this node's data, so that a start may drop damaged data.
//!
//! A start must know this before it has read group 0. The forming record tells only how the cluster was when
//! this node came to it; the file is written once that has changed.

use std::path::Path;

use net::forming::Cluster;

use super::durable;
use super::error::DataDirError;
use super::opening::DataDir;

/// The file: a version of the members, and `yes` or `no`.
pub(super) const FILE_NAME: &str = "peers";
const BYTES_MAX: u64 = 4096;

/// Reads the version of the members at the last change, and whether that version has peers. An unreadable text counts
/// as no file, as group 0 supplies the fact again.
pub(super) fn read(dir: &Path) -> Result<Option<(u64, bool)>, DataDirError> {
    let parse = |bytes: Vec<u8>| {
        let text = String::from_utf8(bytes).ok()?;
        let (version, word) = text.trim_end().split_once(' ')?;
        Some((version.parse().ok()?, word == "yes"))
    };
    Ok(durable::read(dir, FILE_NAME, BYTES_MAX)?.and_then(parse))
}

fn as_formed(record: &[u8]) -> Option<(u64, bool)> {
    Cluster::decode(record).ok().map(|Cluster { roster, .. }| (roster.version, roster.members.len() > 1))
}

/// Whether the node of a directory that is not open had peers when it last knew its members.
pub fn has_peers(dir: &Path) -> bool {
    let formed = || as_formed(&super::record::read_record(dir).ok()??.1);
    read(dir).ok().flatten().or_else(formed).is_none_or(|(_, has_peers)| has_peers)
}

impl DataDir {
    fn last_peers(&self) -> Option<(u64, bool)> {
        self.peers.or_else(|| as_formed(self.record()?))
    }

    /// Whether damaged data can come from other nodes. A node without a cluster has no data to lose.
    pub(crate) fn has_peers(&self) -> bool {
        self.last_peers().is_none_or(|(_, has_peers)| has_peers)
    }

    /// Records durably whether `version` of the members has peers. Old versions, which a start replays, are ignored.
    pub(crate) fn store_peers(&mut self, version: u64, has_peers: bool) -> Result<(), DataDirError> {
        if self.last_peers().is_some_and(|last| last.0 < version && last.1 != has_peers) {
            let text = format!("{version} {}\n", if has_peers { "yes" } else { "no" });
            durable::replace(self.dir(), FILE_NAME, text.as_bytes())?;
            self.peers = Some((version, has_peers));
        }
        Ok(())
    }
}
