//! The seam between a leader and the locks of its application, which transactions over several groups hold.

use net::ranges::RangeVersion;
use raft::Term;

/// The locks in a leader's memory. The leader asks them before it leads a request.
pub trait Locks {
    /// Begins with the locks that the state records, and returns the version of the group's range. The whole log is applied.
    fn open(&self, term: Term) -> RangeVersion;

    /// The group's slots, and whether a prepared transaction may change them. The simulator checks that each slot has one owner.
    fn ownership(&self) -> (std::ops::Range<u16>, bool);

    /// Whether any lock is held. If not, only [steps](crate::request::Lane::Step) are asked about.
    fn is_any_held(&self) -> bool;

    /// The newest grant up to `grant_max` of a prepared transaction whose outcome is not in the log. A stuck
    /// one does not count, since its outcome may never come.
    fn newest_prepared(&self, grant_max: u64) -> Option<u64>;

    /// Says what is to be done with a request. A request may be asked about several times.
    fn admit(&self, request: &[u8], arrival: Arrival) -> Passage;

    /// Notes that a step is in the log, or waits as a read.
    fn note_led(&self, step: &[u8]) -> LedStep;

    /// Whether a lock has ended for which a request waits, since the last call.
    fn take_wake(&self) -> bool;

    /// Forgets the waiting requests, because all of them are asked about again.
    fn forget_waiting(&self);

    /// Why the last [decision](super::App::decide) has no result.
    fn obstacle(&self) -> Option<Obstacle>;

    /// Ends the locks of silent coordinators, and finds the transactions to recover. It is called ten times a second.
    fn review(&self, leads: bool) -> LockCounts;

    /// Asserts the invariants of the locks and of the prepared transactions. The simulator calls it between turns.
    fn check(&self);
}

/// What follows from a step that has been led.
#[derive(Clone, Copy, Debug, Default)]
pub struct LedStep {
    /// The most that it adds to the size of a key.
    pub growth: u64,
    /// It may change the group's range. Nothing is led until it is applied, and the locks are [opened](Locks::open) anew.
    pub changes_range: bool,
    /// No client waits for its entry, so that may wait for the next write of the log.
    pub can_wait: bool,
}

/// When a request is asked about.
#[derive(Clone, Copy, Debug, Default)]
pub struct Arrival {
    /// The group's time.
    pub unix_ms: u64,
    /// How long the request has waited.
    pub waited_ms: u64,
    /// How far the group's time is ahead of the wall clock, also by an entry that is not applied yet.
    pub ahead_ms: u64,
}

/// What the locks say of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Passage {
    /// It is led.
    Free,
    /// These bytes are led in its place.
    Replaced(Vec<u8>),
    /// It is not led, and gets this answer.
    Answered(Vec<u8>),
    /// It is parked until a lock ends.
    Waits {
        /// Parked requests go on in the order of this time.
        age_ms: u64,
        /// The lock has been held for long, so the request's deadline holds.
        is_stuck: bool,
    },
}

/// What a script has met beyond its declared keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// A locked key.
    Locked,
    /// A key of another group.
    Foreign,
}

/// The locks of one group, as a review finds them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LockCounts {
    /// The transactions that hold locks, or that the state remembers.
    pub transactions: u64,
    /// The locked keys.
    pub keys: u64,
    /// Those of them whose transaction is prepared, and has waited long for another group.
    pub stuck_keys: u64,
    /// A transaction has worked for long, and would begin anew under another leader.
    pub has_long_work: bool,
    /// The application has [events](super::App::take_events) now.
    pub has_events: bool,
}
