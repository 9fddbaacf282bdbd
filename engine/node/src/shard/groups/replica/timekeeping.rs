//! The time of a replica's log, and its leader's newest time entry.

use raft::{Index, Time};

use super::group_clock::GroupClock;
use super::machine::Machine;
use crate::app::{LoggedTime, Removals};

/// What a replica knows of its group's time.
#[derive(Default)]
pub(super) struct Timekeeping {
    pub(super) clock: GroupClock,
    /// The time of its log, as of the last applied entry.
    pub(super) logged: Option<LoggedTime>,
    /// The earliest time at which its state changes by itself, in milliseconds since 1970.
    pub(super) due_ms: u64,
    pub(super) removals: Removals,
    pub(super) entry: TimeEntry,
    /// The choice of its next time entry has missed blocks, which are being loaded.
    pub(super) is_postponed: bool,
}

impl Timekeeping {
    pub(super) fn of(machine: &Machine) -> Timekeeping {
        Timekeeping { logged: machine.status().time, ..Timekeeping::default() }
    }
}

/// A leader's newest time entry.
#[derive(Clone, Copy, Default)]
pub(super) struct TimeEntry {
    /// Its index until it is applied, then zero.
    pub(super) index: Index,
    pub(super) proposed_at: Time,
    /// The latest time that it or an entry behind it tells.
    pub(super) unix_ms: u64,
}
