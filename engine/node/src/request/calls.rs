//! Calls through the library on their way to a shard. They wait here, in the order in which they were made, until the shard
//! has room for them: a burst slows its callers down and is not refused.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, TryLockError};
use std::time::Duration;

use machine::call::Fallback;
use net::ranges::RangeVersion;
use raft::{GroupId, Time};
use runtime::Doorbell;

use crate::request::{CallAnswer, Kind, Outcome};
use machine::call::completion::{Completer, Completion, completion};

/// The most calls that may wait for one shard. Bursts reach tens of thousands; a million means a runaway loop.
pub(crate) const CALLS_WAITING_MAX: usize = 1 << 20;

/// Bytes of the calls that wait for one shard at most.
pub(crate) const CALL_BYTES_WAITING_MAX: usize = 256 << 20;

/// A queue that has grown beyond this gives its memory back when it is empty.
const CALLS_KEPT_MAX: usize = 16 << 10;

/// A call through the library.
pub struct Call {
    /// The group that is asked.
    pub group: GroupId,
    /// The kind of the request.
    pub kind: Kind,
    /// The version of the group's range that it was planned for.
    pub version: RangeVersion,
    /// The command or query.
    pub bytes: Vec<u8>,
    /// Its form below feature level 3, while the cluster may be there.
    pub fallback: Option<Arc<Fallback>>,
    /// What a backup asks of the shard's store, in place of a request to the group.
    pub files: Option<Box<snapshot::transfer::FilesAsk>>,
    /// It renews a lease, and goes before the calls that wait.
    pub is_urgent: bool,
    /// The time by which the shard must take the call, unless it serves the calls before it.
    pub deadline: Time,
    /// The time that the call may take once the shard has taken it.
    pub timeout: Duration,
    /// Gets the answer.
    pub completer: Completer<CallAnswer>,
}

/// The calls that wait for one shard.
#[derive(Default)]
pub struct CallQueue {
    state: Mutex<State>,
    /// Wakes the shard; there is none before it runs.
    doorbell: OnceLock<Doorbell>,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Call>,
    bytes: usize,
    /// The shard has ended, and takes no more calls.
    is_closed: bool,
    /// The callers that wait until it is at most half full.
    awaiting_room: Vec<Completer<()>>,
}

impl State {
    fn has_room(&self) -> bool {
        self.waiting.len() <= CALLS_WAITING_MAX / 2 && self.bytes <= CALL_BYTES_WAITING_MAX / 2
    }
}

impl CallQueue {
    /// Sets the doorbell that wakes the running shard.
    pub(crate) fn open(&self, doorbell: Doorbell) {
        let _opened_before = self.doorbell.set(doorbell);
    }

    /// Adds a call. Its completer is dropped if the shard has ended, and answered at once if too much waits.
    pub fn push(&self, call: Call) {
        let mut state = self.lock();
        if state.is_closed {
            return;
        }
        let is_full = state.waiting.len() >= CALLS_WAITING_MAX
            || !state.waiting.is_empty() && state.bytes + call.bytes.len() > CALL_BYTES_WAITING_MAX;
        if is_full && !call.is_urgent {
            drop(state);
            return call.completer.complete((Outcome::Busy, Vec::new()));
        }
        state.bytes += call.bytes.len();
        if call.is_urgent {
            state.waiting.push_front(call)
        } else {
            state.waiting.push_back(call)
        }
        drop(state);
        self.wake();
    }

    /// Ends when the queue is at most half full, or closed. `None`: it is so now.
    pub fn room(&self) -> Option<Completion<()>> {
        let mut state = Some(self.lock()).filter(|state| !state.has_room())?;
        let (completer, room) = completion();
        state.awaiting_room.push(completer);
        Some(room)
    }

    /// Has the shard take a turn.
    pub fn wake(&self) {
        if let Some(doorbell) = self.doorbell.get() {
            doorbell.ring();
        }
    }

    /// Hands the shard up to `count` calls, stopping once they reach `bytes`. It has last served one at `served_at`.
    /// Returns true if calls may be left.
    pub(crate) fn take(
        &self,
        (now, served_at): (Time, Time),
        count: usize,
        bytes: usize,
        mut accept: impl FnMut(Call),
    ) -> bool {
        let mut state = match self.state.try_lock() {
            Ok(state) => state,
            Err(TryLockError::Poisoned(state)) => state.into_inner(),
            Err(TryLockError::WouldBlock) => return true, // a shard never waits for a caller's thread
        };
        let (mut taken, mut taken_bytes) = (0, 0);
        while taken < count && taken_bytes < bytes {
            let Some(call) = state.waiting.pop_front() else { break };
            state.bytes -= call.bytes.len();
            if call.deadline <= now && now.saturating_sub(served_at) >= call.timeout {
                call.completer.complete((Outcome::Busy, Vec::new()));
                continue;
            }
            (taken, taken_bytes) = (taken + 1, taken_bytes + call.bytes.len());
            accept(Call { deadline: now + call.timeout, ..call });
        }
        if !state.awaiting_room.is_empty() && state.has_room() {
            state.awaiting_room.clear();
        }
        if state.waiting.is_empty() && state.waiting.capacity() > CALLS_KEPT_MAX {
            state.waiting = VecDeque::new();
        }
        !state.waiting.is_empty()
    }

    /// The shard has ended: waiting callers are told that nothing was applied, and later calls find it dead.
    pub(crate) fn close(&self) {
        let waiting = {
            let mut state = self.lock();
            (state.is_closed, state.bytes) = (true, 0);
            state.awaiting_room.clear();
            std::mem::take(&mut state.waiting)
        };
        for call in waiting {
            call.completer.complete((Outcome::Stopping, Vec::new()));
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(queue: &CallQueue, bytes: Vec<u8>, deadline: u64) -> Completion<CallAnswer> {
        let (completer, answer) = completion();
        let (deadline, timeout) = (Time(deadline), Duration::from_micros(5));
        queue.push(Call {
            group: GroupId(1),
            kind: Kind::Write,
            version: RangeVersion::FIRST,
            bytes,
            fallback: None,
            files: None,
            is_urgent: false,
            deadline,
            timeout,
            completer,
        });
        answer
    }

    #[test]
    fn calls_wait_for_room_in_their_order() {
        let queue = CallQueue::default();
        let answers: Vec<_> = (0..10).map(|number| push(&queue, vec![number; 10], 100)).collect();
        let mut taken = Vec::new();
        assert!(queue.take((Time(1), Time(0)), 3, usize::MAX, |call| taken.push(call)));
        assert!(queue.take((Time(2), Time(0)), usize::MAX, 15, |call| taken.push(call)), "two have 20 bytes");
        assert!(queue.take((Time(2), Time(0)), 0, usize::MAX, |call| taken.push(call)));
        assert!(!queue.take((Time(3), Time(0)), usize::MAX, usize::MAX, |call| taken.push(call)));
        let seen: Vec<_> = taken.iter().map(|call| (call.bytes[0], call.deadline.0)).collect();
        let deadlines = [6, 6, 6, 7, 7, 8, 8, 8, 8, 8];
        assert_eq!(seen, (0..).zip(deadlines).collect::<Vec<_>>(), "from when they were taken");
        drop(taken);
        assert!(answers.into_iter().all(|answer| answer.wait().is_none()), "their shard is gone");
    }

    #[test]
    fn a_call_outlasts_its_deadline_while_others_are_served_and_then_makes_room() {
        let (queue, mut taken) = (CallQueue::default(), 0);
        push(&queue, vec![0; CALL_BYTES_WAITING_MAX], 9);
        let room = queue.room().expect("it is full");
        queue.take((Time(99), Time(95)), 1, 1, |_| taken += 1);
        room.wait();
        assert!(taken == 1 && queue.room().is_none());
    }

    #[test]
    fn a_call_that_waits_too_long_or_beyond_the_bound_is_told_that_nothing_was_applied() {
        let queue = CallQueue::default();
        let late = push(&queue, vec![0; CALL_BYTES_WAITING_MAX], 9);
        assert_eq!(push(&queue, vec![0], 9).wait(), Some((Outcome::Busy, Vec::new())));
        let mut taken = Vec::new();
        assert!(!queue.take((Time(9), Time(0)), 1, 1, |call| taken.push(call)) && taken.is_empty());
        assert_eq!(late.wait(), Some((Outcome::Busy, Vec::new())));
        let waiting = push(&queue, vec![0], 20);
        queue.close();
        assert_eq!(waiting.wait(), Some((Outcome::Stopping, Vec::new())));
        assert_eq!(push(&queue, vec![0], 20).wait(), None, "the shard takes no more calls");
    }
}
