//! The texts of the scripts that a node's clients have sent.
//!
//! A leader may lack a script, and a second attempt would break the order of a connection's commands. So the node sends the text
//! with each EVALSHA, as an EVAL, until its own replica of the group has [stored](StoredScripts) the script.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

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
}

impl ScriptTexts {
    /// Notes the scripts that this node's replica of a group has.
    pub fn note_stored(&mut self, group: GroupId, scripts: StoredScripts) {
        self.stored.insert(group, scripts);
        self.newest = Some(group);
    }

    /// Keeps the scripts that only one group may have, as its keys go to another. A guest knows only their names.
    pub fn keep_stored(&mut self, group: GroupId) {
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
        *self = ScriptTexts::default();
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
