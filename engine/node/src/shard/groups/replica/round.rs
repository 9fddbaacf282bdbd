//! The state of a replica's [round](crate::app::rounds).

use std::sync::Arc;

use raft::{EntryId, Term};
use runtime::Buffer;

use super::machine::Machine;
use super::task::Undecided;
use crate::app::rounds::{RoundBundle, Share};
use crate::request::ReplyTo;

/// A round under way.
#[derive(Default)]
pub(super) struct Round {
    /// One for each entry, and then one for each reader.
    pub(super) bundles: Arc<[RoundBundle]>,
    pub(super) entries: Vec<EntryId>,
    /// The bytes in which the entries stand.
    pub(super) slices: Vec<Buffer>,
    pub(super) readers: Vec<ReplyTo>,
    /// The answers to the bundles that are joined.
    pub(super) answers: Vec<Vec<u8>>,
    /// The replica's machine, while the round waits for shares or blocks.
    pub(super) machine: Option<Machine>,
    /// The shares that have come back, each at its place, and the number of the others.
    pub(super) shares: Vec<Option<Box<dyn Share>>>,
    pub(super) away: usize,
    /// As the leader of this term the replica can append bundles without its machine.
    pub(super) appends_in: Option<Term>,
    /// The commands of a round that decides. It has no entries and no readers.
    pub(super) undecided: Option<Undecided>,
}

/// How bundles bear on the next step of applying.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NextBundle {
    None,
    /// Applying has stopped at an entry that is a bundle, and waits for nothing.
    Entry,
    /// It has stopped at a read that is one.
    Read,
    /// No round could take that read, so it is answered like any other.
    LoneRead,
}
