//! The texts of the scripts that a node's clients have sent.
//!
//! A leader may lack a script, and a second attempt would break the order of a connection's commands. So the node sends the text
//! with each EVALSHA, as an EVAL, until its own replica of the group has [stored](StoredScripts) the script.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::MutexGuard;
use std::sync::atomic::{AtomicU64, Ordering};

use raft::GroupId;

use super::cache::Cache;
use super::{Sha, StoredScripts};
use crate::data::scripts::Origin;

/// The bytes of all texts.
const BYTES_MAX: usize = 32 << 20;

/// The scripts that a node can give to any leader.
#[derive(Debug, Default)]
pub struct ScriptTexts {
    texts: Cache<Arc<[u8]>, BYTES_MAX>,
    stored: HashMap<GroupId, StoredScripts>,
    /// The group whose scripts have changed last.
    newest: Option<GroupId>,
    /// Counts its changes, for the [`RecentScripts`] of the shards.
    version: Arc<AtomicU64>,
}

/// What one shard has asked the node's [`ScriptTexts`] since their last change. A repeated call thus takes no lock.
#[derive(Debug)]
pub struct RecentScripts {
    version: Arc<AtomicU64>,
    seen_version: u64,
    kept: foldhash::HashSet<Box<[u8]>>,
    texts: foldhash::HashMap<(GroupId, Sha), Option<Arc<[u8]>>>,
    /// About the memory of both.
    bytes: usize,
}

impl RecentScripts {
    /// It begins anew beyond this many bytes.
    const BYTES_MAX: usize = 1 << 20;
    const ENTRY_BYTES: usize = 64;

    /// An empty one for these texts.
    pub fn of(texts: &ScriptTexts) -> RecentScripts {
        RecentScripts {
            version: Arc::clone(&texts.version),
            seen_version: 0,
            kept: Default::default(),
            texts: Default::default(),
            bytes: 0,
        }
    }

    fn forget_outdated(&mut self) {
        let version = self.version.load(Ordering::Relaxed);
        if std::mem::replace(&mut self.seen_version, version) != version || self.bytes > Self::BYTES_MAX {
            (self.kept, self.texts, self.bytes) = Default::default();
        }
    }

    /// Has the node keep a script.
    pub fn keep<'t>(&mut self, text: &[u8], lock: impl FnOnce() -> MutexGuard<'t, ScriptTexts>) {
        self.forget_outdated();
        if !self.kept.contains(text) {
            lock().keep(text);
            self.bytes += Self::ENTRY_BYTES + text.len();
            self.kept.extend((self.bytes <= Self::BYTES_MAX).then(|| text.into()));
        }
    }

    /// The text that must go with a call to a group, if one must.
    pub fn text_for<'t>(
        &mut self,
        group: GroupId,
        sha: &Sha,
        lock: impl FnOnce() -> MutexGuard<'t, ScriptTexts>,
    ) -> Option<Arc<[u8]>> {
        self.forget_outdated();
        let ask = || {
            self.bytes += Self::ENTRY_BYTES;
            lock().text_for(group, sha)
        };
        self.texts.entry((group, *sha)).or_insert_with(ask).clone()
    }
}

impl ScriptTexts {
    /// Notes the scripts that this node's replica of a group has.
    pub fn note_stored(&mut self, group: GroupId, scripts: StoredScripts) {
        self.stored.insert(group, scripts);
        self.newest = Some(group);
        self.note_change();
    }

    /// Keeps the scripts that only one group may have, as its keys go to another. A guest knows only their names.
    pub fn keep_stored(&mut self, group: GroupId) {
        self.note_change();
        let Some(stored) = self.stored.get(&group) else { return };
        for (sha, (origin, text)) in stored.names().filter_map(|sha| Some((sha, stored.get(sha)?))) {
            if origin != Origin::Loaded && !text.is_empty() && !self.texts.contains(sha) {
                self.texts.insert(*sha, Arc::clone(text), text.len());
            }
        }
    }

    /// The scripts of SCRIPT LOAD that a group lacks, and that another replica of this node has.
    pub(crate) fn missed_by(&self, group: GroupId) -> BTreeSet<&[u8]> {
        let lacks = |sha: &&Sha| self.stored.get(&group).is_none_or(|own| own.get(sha).is_none());
        let missed = self
            .stored
            .values()
            .flat_map(|other| other.names().filter(lacks).filter_map(|sha| other.get(sha)));
        missed.filter(|(origin, _)| *origin == Origin::Loaded).map(|(_, text)| &text[..]).collect()
    }

    /// Forgets all, for SCRIPT FLUSH.
    pub fn flush(&mut self) {
        *self = ScriptTexts { version: Arc::clone(&self.version), ..ScriptTexts::default() };
        self.note_change();
    }

    fn note_change(&self) {
        self.version.fetch_add(1, Ordering::Relaxed);
    }

    /// How many scripts there are, with those of SCRIPT LOAD, which all groups have alike.
    pub(crate) fn count(&self) -> usize {
        let loaded =
            self.newest.and_then(|group| self.stored.get(&group)).into_iter().flat_map(StoredScripts::names);
        self.texts.len() + loaded.filter(|sha| !self.texts.contains(sha)).count()
    }

    /// The text of a name.
    pub fn text(&mut self, sha: &Sha) -> Option<Arc<[u8]>> {
        self.texts.get(sha).cloned()
    }

    pub(crate) fn keep(&mut self, text: &[u8]) {
        let sha = self.texts.name_of(text, |kept| kept);
        if !self.has(&sha) {
            self.texts.insert(sha, text.into(), text.len());
            self.note_change();
        }
    }

    pub(crate) fn has(&mut self, sha: &Sha) -> bool {
        self.texts.get(sha).is_some()
    }

    /// The text that must go with a call to a group. `None`: the group has it, or this node has not.
    pub(crate) fn text_for(&mut self, group: GroupId, sha: &Sha) -> Option<Arc<[u8]>> {
        let text = self.texts.get(sha)?;
        let is_stored = self.stored.get(&group).is_some_and(|stored| stored.get(sha).is_some());
        (!is_stored && !runtime::mutant!("scripts.text_stays_behind")).then(|| Arc::clone(text))
    }
}
