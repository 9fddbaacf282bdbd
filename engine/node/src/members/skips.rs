//! Entries that a group skips because its machine cannot apply them: the replicas' stops, and the decision to skip.
//!
//! A replica that skipped an entry which another replica applied would diverge for ever. So the directory keeps two
//! lists, as settings:
//!
//! - `stopped`: the entries at which groups have stopped, by node. The node never applies such an entry, even with a
//!   newer version, unless it has withdrawn the stop (`?` and the number of the start that withdrew it).
//! - `skipped`: the entries that every replica skips. An entry is added only while every member has stopped there, and
//!   from then on no member can withdraw its stop.
//!
//! Both lists change by commands in group 0's log, so a withdrawal and a skip have one order on all members. A member
//! that has applied the entry, or is down, has reported no stop, which blocks the skip. A node that joins later applies
//! nothing until it has the directory that added it.

use std::fmt;
use std::str::FromStr;

use raft::{EntryId, GroupId, Index, NodeId, Term};

use super::command::Verdict;
use super::state::Members;

const STOPPED: &str = "stopped";
const SKIPPED: &str = "skipped";

/// The most entries in either list, as a setting is a short text.
const ENTRIES_MAX: usize = 1024;

/// An entry of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupEntry {
    pub(crate) group: GroupId,
    pub(crate) entry: EntryId,
}

/// A group has stopped on a node at an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stop {
    pub(crate) at: GroupEntry,
    /// The number of the start that withdrew the stop in order to apply the entry. 0: the stop stands.
    pub(crate) taken_back: u64,
}

/// A line of the list `stopped`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StoppedOn {
    node: NodeId,
    stop: Stop,
}

impl fmt::Display for GroupEntry {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.group, self.entry)
    }
}

impl FromStr for GroupEntry {
    type Err = ();

    /// An [`EntryId`] shows itself as `index@term`.
    fn from_str(word: &str) -> Result<GroupEntry, ()> {
        let read = || {
            let (group, entry) = word.split_once(':')?;
            let (index, term) = entry.split_once('@')?;
            let entry = EntryId::new(Term(term.parse().ok()?), Index(index.parse().ok()?));
            Some(GroupEntry { group: GroupId(group.parse().ok()?), entry })
        };
        read().ok_or(())
    }
}

impl fmt::Display for StoppedOn {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let StoppedOn { node, stop: Stop { at, taken_back } } = self;
        write!(out, "{node}:{at}")?;
        if *taken_back > 0 { write!(out, "?{taken_back}") } else { Ok(()) }
    }
}

impl FromStr for StoppedOn {
    type Err = ();

    fn from_str(word: &str) -> Result<StoppedOn, ()> {
        let (node, rest) = word.split_once(':').ok_or(())?;
        let (at, boot) = rest.split_once('?').unwrap_or((rest, "0"));
        let taken_back = boot.parse().map_err(|_| ())?;
        let node = NodeId(node.parse().map_err(|_| ())?);
        Ok(StoppedOn { node, stop: Stop { at: at.parse()?, taken_back } })
    }
}

/// Parses a list of words that are separated by spaces.
pub fn read_words<T: FromStr>(text: &str) -> Vec<T> {
    text.split(' ').filter_map(|word| word.parse().ok()).collect()
}

pub(crate) fn write_words(words: &[impl fmt::Display]) -> String {
    words.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

/// The nodes that [`Verdict::NotStopped`] names.
pub fn names_behind(answer: &[u8]) -> Vec<NodeId> {
    let names = answer.get(1..).unwrap_or_default().as_chunks().0;
    names.iter().map(|bytes| NodeId(u16::from_le_bytes(*bytes))).collect()
}

impl Members {
    fn words<T: FromStr>(&self, name: &str) -> Vec<T> {
        self.settings.get(name).map(|text| read_words(text)).unwrap_or_default()
    }

    fn set_words(&mut self, name: &str, words: &[impl fmt::Display]) -> Verdict {
        match words {
            [] => {
                self.settings.remove(name);
                Verdict::Done
            }
            _ if words.len() > ENTRIES_MAX => Verdict::TooMany,
            _ => self.set(name.to_owned(), write_words(words)),
        }
    }

    /// The stop that `node` has reported for `group`.
    pub(crate) fn stop_of(&self, node: NodeId, group: GroupId) -> Option<Stop> {
        let stopped: Vec<StoppedOn> = self.words(STOPPED);
        stopped.into_iter().find(|on| on.node == node && on.stop.at.group == group).map(|on| on.stop)
    }

    /// The entries that all replicas step over.
    pub(crate) fn skipped(&self) -> Vec<GroupEntry> {
        self.words(SKIPPED)
    }

    /// Records a disk's report that a group has stopped, or the withdrawal of that report.
    pub(super) fn stop(&mut self, node: NodeId, incarnation: u64, stop: Stop) -> Verdict {
        if self.node(node).is_none_or(|known| known.incarnation != incarnation) {
            return Verdict::Outdated;
        }
        if stop.taken_back > 0 && self.skipped().contains(&stop.at) {
            return Verdict::Done; // the skip stands, and the node finds it in the directory
        }
        let mut stopped: Vec<StoppedOn> = self.words(STOPPED);
        stopped.retain(|on| on.node != node || on.stop.at.group != stop.at.group);
        if stopped.len() >= ENTRIES_MAX {
            stopped.retain(|on| on.stop.taken_back == 0); // nodes repeat withdrawals they need
        }
        stopped.push(StoppedOn { node, stop });
        self.set_words(STOPPED, &stopped)
    }

    /// Marks an entry as skipped, if every member has stopped there.
    pub(super) fn skip(&mut self, group: GroupId, index: Index) -> Verdict {
        let mut skipped = self.skipped();
        if skipped.iter().any(|at| at.group == group && at.entry.index == index) {
            return Verdict::Done;
        }
        let stop = self.nodes_of(group).next().and_then(|node| self.stop_of(node, group));
        let Some(stop) = stop.filter(|_| self.not_stopped(group, index).is_empty()) else {
            return Verdict::NotStopped;
        };
        skipped.push(stop.at);
        self.set_words(SKIPPED, &skipped)
    }

    /// The members that hold a group.
    fn nodes_of(&self, group: GroupId) -> impl Iterator<Item = NodeId> {
        let nodes = self.nodes.iter().map(|node| node.node);
        nodes.filter(move |node| self.placing().is_none_or(|placing| placing.holds(group, *node)))
    }

    /// The holders on which a group has not stopped at an entry: they have applied it, or may.
    pub(crate) fn not_stopped(&self, group: GroupId, index: Index) -> Vec<NodeId> {
        let is_there = |stop: Stop| stop.at.entry.index == index && stop.taken_back == 0;
        self.nodes_of(group).filter(|node| !self.stop_of(*node, group).is_some_and(is_there)).collect()
    }

    /// Forgets the stops of a removed disk, as they do not hold for the node's next disk.
    pub(super) fn forget_stops(&mut self, node: NodeId) {
        let mut stopped: Vec<StoppedOn> = self.words(STOPPED);
        if stopped.iter().any(|on| on.node == node) {
            stopped.retain(|on| on.node != node);
            self.set_words(STOPPED, &stopped);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::levels::tests::founded;
    use super::*;

    fn at(group: u32, index: u64) -> GroupEntry {
        GroupEntry { group: GroupId(group), entry: EntryId::new(Term(2), Index(index)) }
    }

    fn stops(members: &mut Members, node: u16, at: GroupEntry, taken_back: u64) -> Verdict {
        members.stop(NodeId(node), u64::from(node) + 100, Stop { at, taken_back })
    }

    #[test]
    fn an_entry_is_stepped_over_only_where_every_member_has_stopped() {
        let mut members = founded(3);
        let (group, index) = (GroupId(4), Index(7));
        assert_eq!(members.skip(group, index), Verdict::NotStopped);
        for node in [1, 2] {
            assert_eq!(stops(&mut members, node, at(4, 7), 0), Verdict::Done);
        }
        stops(&mut members, 3, at(5, 7), 0);
        assert_eq!(members.not_stopped(group, index), [NodeId(3)]);
        assert_eq!(members.skip(group, index), Verdict::NotStopped);
        stops(&mut members, 3, at(4, 7), 0);
        // Node 1 has a version that gets past the entry.
        stops(&mut members, 1, at(4, 7), 9);
        assert_eq!(members.skip(group, index), Verdict::NotStopped);
        stops(&mut members, 1, at(4, 7), 0);
        assert_eq!(members.skip(group, index), Verdict::Done);
        assert_eq!((members.skip(group, index), members.skipped()), (Verdict::Done, vec![at(4, 7)]));
        stops(&mut members, 1, at(4, 7), 10);
        assert_eq!(members.stop_of(NodeId(1), group).map(|stop| stop.taken_back), Some(0), "too late");
    }

    #[test]
    fn a_stop_does_not_count_for_another_disk() {
        let mut members = founded(2);
        (1..=2).for_each(|node| assert_eq!(stops(&mut members, node, at(1, 7), 0), Verdict::Done));
        assert_eq!(members.stop(NodeId(2), 5, Stop { at: at(1, 8), taken_back: 0 }), Verdict::Outdated);
        members.forget_stops(NodeId(2));
        assert_eq!(members.not_stopped(GroupId(1), Index(7)), [NodeId(2)]);
    }

    #[test]
    fn the_lists_are_bounded() {
        let mut members = founded(1);
        for group in 1..=1100 {
            let verdict = stops(&mut members, 1, at(group, 1), u64::from(group % 2));
            assert_eq!(verdict, Verdict::Done, "{group}");
        }
        let text = members.settings.get(STOPPED).unwrap();
        assert!(text.len() < usize::from(u16::MAX), "it is a text of the directory");
        assert_eq!(members.stop_of(NodeId(1), GroupId(2)), Some(Stop { at: at(2, 1), taken_back: 0 }));
    }
}
