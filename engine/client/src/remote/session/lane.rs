//! The order of a session's calls to one group or range.
//!
//! A write goes out behind an unanswered one only if a failure cannot swap the two. When a write comes back
//! unapplied, the lane *stalls*: it waits for the answers to all that are under way, and then sends the rest
//! again in their order.

use std::collections::{BTreeMap, BTreeSet};

use crate::link::{Sending, Way};
use crate::remote::wire::target_of;

/// How a write keeps its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// It names the write before it, and its group applies it only after that one.
    Numbered,
    /// It cannot have a number, but may be sent twice. So it is the only write under way.
    Alone,
    /// It is for a `StateMachine`, and is not sent again once a later write may have been applied.
    Raw,
}

/// The key of a call's lane. `None`: the call keeps no order here.
///
/// The router orders the commands that go to a coordinator, and a read of a range may pass its writes.
pub(super) fn lane_of(request: &Sending) -> Option<u64> {
    let keeps_order = match request.way {
        Way::Group => true,
        Way::Range(_) => request.is_write,
        Way::Across => false,
    };
    (keeps_order && !request.is_urgent).then(|| target_of(request.group, request.way))
}

/// The calls of one lane, by their numbers.
#[derive(Default)]
pub(super) struct Lane {
    /// The open writes, each with its form while it is under way.
    writes: BTreeMap<u64, Option<Form>>,
    under_way: usize,
    is_stalled: bool,
    /// The last write that has ended and may have been applied.
    last_effect: u64,
    /// The calls that wait for earlier ones.
    waiting: BTreeSet<u64>,
}

impl Lane {
    pub(super) fn is_idle(&self) -> bool {
        self.writes.is_empty() && self.waiting.is_empty()
    }

    pub(super) fn add_write(&mut self, id: u64) {
        self.writes.insert(id, None);
    }

    /// The last open write before a call, with its form if it is under way.
    fn before(&self, id: u64) -> Option<(u64, Option<Form>)> {
        self.writes.range(..id).next_back().map(|(id, form)| (*id, *form))
    }

    /// Whether a write before this call has still to be sent, or may have to be sent again.
    pub(super) fn is_early(&self, id: u64) -> bool {
        self.before(id).is_some_and(|(_, form)| form.is_none() || self.is_stalled)
    }

    /// Whether a later write may have been applied.
    pub(super) fn has_passed(&self, id: u64) -> bool {
        id < self.last_effect
    }

    /// Lets a write of some `form`, or a read, go out. Returns the number of the open write before it, or 0.
    /// `None`: the call waits until [`Lane::take_next`] returns it.
    pub(super) fn admit(&mut self, id: u64, form: Option<Form>) -> Option<u64> {
        let before = self.before(id);
        let may_go = match form {
            None => !self.is_early(id),
            Some(own) => {
                !self.is_stalled && before.is_none_or(|(_, other)| own != Form::Alone && other == Some(own))
            }
        };
        if !may_go || self.waiting.first().is_some_and(|first| *first < id) {
            self.hold(id);
            return None;
        }
        if form.is_some() {
            self.writes.insert(id, form);
            self.under_way += 1;
        }
        Some(before.map_or(0, |(before, _)| before))
    }

    /// Holds a call until [`Lane::take_next`] returns it.
    pub(super) fn hold(&mut self, id: u64) {
        self.waiting.insert(id);
    }

    /// The first call that waits. It is offered again after each change of the lane.
    pub(super) fn take_next(&mut self) -> Option<u64> {
        self.waiting.pop_first()
    }

    /// Notes that a call has come back, and is to be sent again.
    pub(super) fn note_return(&mut self, id: u64) {
        if self.writes.get_mut(&id).and_then(Option::take).is_some() {
            self.under_way -= 1;
            self.is_stalled = self.under_way > 0;
        }
    }

    /// Notes the end of a call.
    pub(super) fn note_end(&mut self, id: u64, may_have_effect: bool) {
        self.waiting.remove(&id);
        let Some(form) = self.writes.remove(&id) else { return };
        self.under_way -= usize::from(form.is_some());
        self.is_stalled &= self.under_way > 0;
        if may_have_effect {
            self.last_effect = self.last_effect.max(id);
        }
    }
}
