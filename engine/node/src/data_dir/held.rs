//! The file `held`: entries that this node applies only if the node directory allows it, even after a restart.
//!
//! See `members::skips`: the node has reported that a group stopped at these entries, or all replicas skip them.

use std::path::Path;

use raft::{EntryId, GroupId};

use super::durable;
use super::error::DataDirError;
use super::opening::DataDir;
use crate::members::{GroupEntry, read_words, write_words};

/// The file holds the entries as words, then their checksum.
pub(super) const FILE_NAME: &str = "held";
const BYTES_MAX: u64 = 1 << 20;

/// Reads the entries that were held when the node stopped.
pub(crate) fn read(dir: &Path) -> Result<Vec<GroupEntry>, DataDirError> {
    let Some(bytes) = durable::read(dir, FILE_NAME, BYTES_MAX)? else { return Ok(Vec::new()) };
    let text = String::from_utf8(bytes).ok();
    let parts = text.as_ref().and_then(|text| text.strip_suffix('\n')?.rsplit_once(' '));
    match parts.filter(|(words, checksum)| *checksum == checksum_of(words)) {
        Some((words, _)) => Ok(read_words(words)),
        None => Err(DataDirError::damaged(&dir.join(FILE_NAME), "its checksum does not match")),
    }
}

fn checksum_of(words: &str) -> String {
    format!("{:08x}", crc32fast::hash(words.as_bytes()))
}

impl DataDir {
    /// The entries of `group` that are held.
    pub(crate) fn held_of(&self, group: GroupId) -> Vec<EntryId> {
        self.held.iter().filter(|at| at.group == group).map(|at| at.entry).collect()
    }

    /// Replaces the held entries of `group`, durably.
    pub(crate) fn hold(&mut self, group: GroupId, entries: &[EntryId]) -> Result<(), DataDirError> {
        if self.held_of(group) == entries {
            return Ok(());
        }
        let mut held = self.held.clone();
        held.retain(|at| at.group != group);
        held.extend(entries.iter().map(|entry| GroupEntry { group, entry: *entry }));
        let words = write_words(&held);
        let checksum = checksum_of(&words);
        durable::replace(self.dir(), FILE_NAME, format!("{words} {checksum}\n").as_bytes())?;
        self.held = held;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use raft::{Index, Term};

    use super::super::opening::Wanted;
    use super::*;

    #[test]
    fn held_entries_survive_a_restart_and_damage_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let wanted = Wanted {
            node: raft::NodeId(1),
            shards: Some(1),
            groups: None,
            cluster: vec![(raft::NodeId(1), "127.0.0.1:7101".parse().unwrap())],
            supports: crate::base::level::Level::NEWEST,
        };
        let open = || DataDir::open(dir.path(), wanted.clone());
        let [three, nine] = [3, 9].map(|index| EntryId::new(Term(2), Index(index)));
        let mut opened = open().unwrap();
        assert_eq!(opened.held_of(GroupId(1)), []);
        opened.hold(GroupId(1), &[three]).unwrap();
        opened.hold(GroupId(4), &[nine]).unwrap();
        opened.hold(GroupId(1), &[three, nine]).unwrap();
        drop(opened);
        let mut opened = open().unwrap();
        assert_eq!((opened.held_of(GroupId(1)), opened.held_of(GroupId(4))), (vec![three, nine], vec![nine]));
        opened.hold(GroupId(1), &[]).unwrap();
        opened.hold(GroupId(4), &[]).unwrap();
        drop(opened);
        assert_eq!(open().unwrap().held_of(GroupId(4)), []);
        let path = dir.path().join(FILE_NAME);
        std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replace(' ', "1:3@2 ")).unwrap();
        assert!(matches!(open(), Err(DataDirError::Damaged { .. })));
    }
}
