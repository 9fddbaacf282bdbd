//! The file `seen`: the newest start of each peer that this node has heard. It lets the node tell a peer
//! whose volume has gone back to before that start, also after a restart of its own.
//!
//! The file is a lower bound. It is written without a sync, and a line that is damaged proves nothing.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use raft::NodeId;

use super::durable;
use super::error::DataDirError;
use super::opening::DataDir;
use crate::base::wire::Process;

/// The file has a line for each node: its id, the fields of its [`Process`], and their checksum.
pub(super) const FILE_NAME: &str = "seen";
/// Room for every id.
const BYTES_MAX: u64 = 8 << 20;

fn line(node: NodeId, Process { id, boot, disk, shards }: Process) -> String {
    let words = format!("{node} {id} {boot} {disk} {shards}");
    format!("{words} {:08x}\n", crc32fast::hash(words.as_bytes()))
}

fn parse(text: &str) -> Option<(NodeId, Process)> {
    let [node, id, boot, disk, shards, _checksum] = *Vec::from_iter(text.split(' ')) else { return None };
    let node = NodeId(node.parse().ok()?);
    let process = Process {
        id: id.parse().ok()?,
        boot: boot.parse().ok()?,
        disk: disk.parse().ok()?,
        shards: shards.parse().ok()?,
    };
    (line(node, process) == text).then_some((node, process))
}

pub(super) fn read(dir: &Path) -> BTreeMap<NodeId, Process> {
    let bytes = durable::read(dir, FILE_NAME, BYTES_MAX).ok().flatten().unwrap_or_default();
    String::from_utf8_lossy(&bytes).split_inclusive('\n').filter_map(parse).collect()
}

impl DataDir {
    /// The newest start of `node` that this node has heard.
    pub(crate) fn seen(&self, node: NodeId) -> Option<Process> {
        self.seen.get(&node).copied()
    }

    /// Stores the start of `node` that this node hears now.
    pub(crate) fn store_seen(&mut self, node: NodeId, process: Process) -> Result<(), DataDirError> {
        if self.seen.insert(node, process) == Some(process) {
            return Ok(());
        }
        let (path, text) = (
            self.dir().join(FILE_NAME),
            String::from_iter(self.seen.iter().map(|(node, process)| line(*node, *process))),
        );
        // The file is not emptied first, so that a crash leaves the other nodes' lines.
        let file = fs::File::options().write(true).create(true).truncate(false).mode(0o600).open(&path);
        file.and_then(|mut file| {
            file.write_all(text.as_bytes()).and_then(|()| file.set_len(text.len() as u64))
        })
        .map_err(|error| DataDirError::io("write", &path, error))
    }
}
