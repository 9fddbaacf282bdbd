//! The seam between a replica and its application.
//!
//! A replica is a Raft core, a store and an application. The engine decides when the store is opened, flushed and tidied
//! (`storage.rs`). The application gives the bytes of commands and queries their meaning:
//!
//! | when | the replica calls |
//! |---|---|
//! | it is made, opened, or stops at an entry | [`App::share_versions`], [`App::objection`] |
//! | a leader takes any request | [`App::locks`] |
//! | a leader takes a write | [`App::prepare`], [`App::stamp`] |
//! | a leader takes a script, or time has passed | [`App::rehearses`], [`App::decide`] |
//! | entries are committed, or reads confirmed | [`App::tune`], [`App::look_ahead`], [`App::apply`], [`App::query`] |
//! | bundles are among them | [`App::fork`], [`App::take_back`] |
//! | after those | [`App::status`], [`App::take_events`] |
//! | guests are to hear of them | [`App::relay_events`], [`App::relay_state`] |
//! | the balancer is to hear of a leader | [`App::slot_sizes`], [`App::take_traffic`] |
//! | a split travels as files | [`App::sieve`] |
//! | between turns | [`App::maintain`] |
//! | a checkpoint is written or opened | [`Stored::save_head`], [`Stored::restore_head`] |
//!
//! The engine's own machines implement these methods. A program's machine reaches them through an adapter.

pub mod bundle;
mod locks;
mod read_snapshots;
pub mod rounds;
mod setup;
mod storage;
pub mod traffic;
mod versions;

use std::any::Any;
use std::ops::Range;
use std::sync::Arc;

use net::steps::TransactionId;
use raft::{EntryId, GroupId, NodeId, Term, Time};
use snapshot::{Attempts, Lookups, Maintenance, Progress, Sieve, caught};

use crate::base::level::Level;
use crate::base::serial::Serial;
use rounds::{RoundBundle, Shares};
use traffic::Traffic;

pub use locks::{Arrival, LedStep, LockCounts, Locks, Obstacle, Passage};
pub(crate) use read_snapshots::{Bounds, OnShard};
pub use read_snapshots::{Demand, ReadSnapshots};
pub use setup::{Admission, Setup, SharedSetup, Valid};
pub use storage::{HEAD_KEY, Head, Storage, Stored};
pub use versions::SharedVersions;

/// What a split or a merge moves, as its groups know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Moving {
    /// Hash slots.
    Slots(Range<u16>),
    /// A range of a growing map.
    Keys(machine::Span),
}

/// The most requests that a machine is asked to prefetch for at a time. More would push the data of the first ones out of
/// the processor's caches again.
pub const PREFETCHED_MAX: usize = 16;

/// Makes the empty application of each data group, on the shard that owns the group.
pub type Apps = Arc<dyn Fn(GroupId) -> Box<dyn App> + Send + Sync>;

/// The meaning of one group's commands. Only [`App::apply`] changes replicated state, and alike on every replica.
pub trait App: Storage + 'static {
    /// Takes the versions of the cluster's machine, if it [has versions](Storage::logs_versions).
    fn share_versions(&mut self, _versions: &Arc<SharedVersions>) {}

    /// Takes the place where it offers read snapshots, under the same condition.
    fn share_snapshots(&mut self, _snapshots: &Arc<ReadSnapshots>) {}

    /// Why this program cannot go on from the present state, if it knows.
    fn objection(&self) -> Option<String> {
        None
    }

    /// The running hash of its writes behind some entries, if it keeps one. `applied` is the last entry that
    /// was applied.
    fn hashes(&self, _applied: u64) -> Vec<(u64, u32)> {
        Vec::new()
    }

    /// Forgets that its writes [differ](Counts::differs_at) from its leader's, because a quorum has the same
    /// ones.
    fn forget_difference(&mut self) {}

    /// Its locks, if transactions can span its group and others.
    fn locks(&self) -> Option<&dyn Locks> {
        None
    }

    /// Says what is to be done with a write that is not in the log yet.
    fn prepare(&self, command: &[u8], intake: Intake) -> Verdict;

    /// Writes the leader's time into a request, and returns whether the request has a place for it.
    fn stamp(&self, _request: &mut [u8], _unix_ms: u64) -> bool {
        false
    }

    /// Works out on a leader which entries follow from `matter`, without a change to the state.
    fn decide(&self, _unix_ms: u64, _matter: Matter<'_, '_>) -> Vec<Decided> {
        Vec::new()
    }

    /// Whether [`Matter::Commands`] may have this plain write, so that the commands behind it need not wait until it is applied.
    fn rehearses(&self, _write: &[u8]) -> bool {
        false
    }

    /// Takes the facts of its node. No replicated state may depend on them.
    fn tune(&mut self, _conditions: &Conditions<'_>) {}

    /// Reads ahead of requests that are still to come, and drops what it reads.
    fn look_ahead(&self, _ahead: Ahead<'_, '_>) {}

    /// Whether it would answer a query [beside](Self::query_passing) a paused one.
    fn lets_pass(&self, _query: &[u8]) -> bool {
        false
    }

    /// Answers a short query while the task of another has paused, and leaves that task's state as it is.
    fn query_passing(&self, _query: &[u8], _reply: &mut Vec<u8>) -> Ran {
        Ran::NeedsTask
    }

    /// Applies a committed command and appends its reply. Unless the result is [`Ran::Done`], nothing has changed.
    fn apply(&mut self, entry: EntryId, command: &[u8], pass: &mut Pass<'_>, reply: &mut Vec<u8>) -> Ran;

    /// Whether it knows [bundles](bundle). A replica applies those only in [rounds], where one that needs blocks may be half done.
    fn has_bundles(&self) -> bool {
        false
    }

    /// Begins a round, with a share for each range of partitions. Any ranges together have all commands.
    ///
    /// # Errors
    /// The round has begun, but without shares.
    fn fork(&mut self, _bundles: &Arc<[RoundBundle]>, _ranges: &[Range<usize>]) -> Result<Shares, Serial> {
        Err(Serial::Commands)
    }

    /// Takes back all shares of a round, after they have run.
    fn take_back(&mut self, _shares: Shares) {}

    /// Notes a command that all replicas skip.
    fn note_skip(&mut self, _entry: EntryId, _command: &[u8]) {}

    /// Answers a query, or returns [`Ran::NeedsTask`] for a long one that is not `in_task`.
    fn query(&self, query: &[u8], in_task: bool, reply: &mut Vec<u8>) -> Ran;

    /// The facts that the replica acts on. With `counts` it also gives the dearer numbers for metrics.
    fn status(&self, _counts: Option<&mut Counts>) -> Status {
        Status::NONE
    }

    /// Its slots and the bytes of each, if its group can split.
    fn slot_sizes(&self) -> Option<(Range<u16>, Vec<u64>)> {
        None
    }

    /// The sieve with which a split extracts its keys. They are to arrive in the step `id`.
    fn sieve(&self, _id: TransactionId, _moving: Moving) -> Option<Box<dyn Sieve>> {
        None
    }

    /// Hands out the decided commands since the last call that have used keys which they had not declared.
    /// A range of a growing map hands out all of its work.
    fn take_traffic(&self) -> Traffic {
        Traffic::default()
    }

    /// About how many bytes the keys of a range of a growing map take.
    #[doc(hidden)]
    fn range_bytes(&self) -> u64 {
        0
    }

    /// Whether a range of a growing map has keys that a split can divide.
    #[doc(hidden)]
    fn has_boundary(&self) -> bool {
        false
    }

    /// Hands out what the clients of this node are to learn of the work since the last call.
    fn take_events(&mut self) -> Option<Events> {
        None
    }

    /// Encodes the events since the last call for the nodes without a replica, and leaves them for [`App::take_events`].
    fn relay_events(&mut self, _put: &mut dyn FnMut(Addressee, &[u8])) {}

    /// Encodes what such nodes must know of the present state, as one event.
    fn relay_state(&self) -> Option<Vec<u8>> {
        None
    }

    /// Does one slice of the work that [`Status::maintenance`] announces.
    fn maintain(&mut self) {}
}

impl dyn App {
    /// The background work that the application and its store have left.
    pub fn maintenance_left(&self) -> Maintenance {
        self.maintenance().max(self.status(None).maintenance)
    }

    /// Does one slice of the more urgent of the two. The store goes first among equals.
    pub fn maintain_slice(&mut self, budget_bytes: usize) -> Progress {
        let (of_store, own) = (self.maintenance(), self.status(None).maintenance);
        let is_done = if own > of_store {
            self.maintain();
            self.maintenance() == Maintenance::Done
        } else {
            of_store == Maintenance::Done || self.tidy(budget_bytes) == Progress::Done
        };
        if is_done && self.status(None).maintenance == Maintenance::Done {
            Progress::Done
        } else {
            Progress::More
        }
    }
}

/// The situation in which a write is prepared. The default accepts every write.
#[derive(Clone, Copy, Debug, Default)]
pub struct Intake<'p> {
    /// The bytes come from outside this shard, and may be no command that this version knows.
    pub is_foreign: bool,
    /// The writes that the disk has room for.
    pub room: RoomFor,
    /// A write that would change nothing now may be answered as a query.
    pub allows_no_op: bool,
    /// How the write's cost is bounded.
    pub cost: Cost<'p>,
}

/// The writes that a disk has room for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RoomFor {
    /// Any write.
    #[default]
    All,
    /// Writes that take data away.
    Removals,
    /// Writes that empty a whole group. An application without such a write takes all removals.
    Clearing,
}

/// How the cost of a write is bounded before it is appended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cost<'p> {
    /// It has been bounded already.
    #[default]
    Accepted,
    /// By the write's own length. Any other write gets [`Verdict::NeedsScreening`], before all further checks.
    ByLength,
    /// By the state, and what the unapplied entries may add to it.
    ByState(Pending<'p>),
}

/// The largest result that some entries [store](Verdict::Stores) under each key.
pub type Results = foldhash::HashMap<u64, u64>;

/// What the unapplied entries of a leader may make of its keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pending<'p> {
    /// The most that they add to any key.
    pub growth: u64,
    /// What they store under single keys.
    pub results: &'p [&'p Results],
}

impl Pending<'_> {
    /// The largest result that they store under a key.
    pub fn result_of(&self, key: u64) -> u64 {
        self.results.iter().filter_map(|some| some.get(&key).copied()).max().unwrap_or(0)
    }
}

/// One byte of an entry that needs no screening adds at most this many to the size of a key.
pub const GROWTH_PER_BYTE: u64 = 16;

/// What is to be done with a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is appended.
    Append {
        /// The entry that takes its place, if one does.
        entry: Option<Vec<u8>>,
        /// The most that it adds to the size of a key, beyond [`GROWTH_PER_BYTE`].
        growth: u64,
    },
    /// It is appended, and replaces the value of one key by a result. The bounds of all other keys stay as they are.
    Stores {
        /// A hash of that key.
        key: u64,
        /// The largest size of the result.
        bytes: u64,
    },
    /// The leader [decides](App::decide) this command in its place.
    Decide(Vec<u8>),
    /// Its cost depends on the state: it is prepared again with [`Cost::ByState`].
    NeedsScreening,
    /// It changes nothing, and [`App::query`] answers it.
    NoOp,
    /// It is refused: this version does not know it.
    Unknown,
    /// It is refused: it adds data.
    NoRoom,
}

impl Verdict {
    /// The write is appended as it is.
    pub const APPEND: Verdict = Verdict::Append { entry: None, growth: 0 };

    /// The verdict of an application that has no costs to bound and no no-ops.
    pub fn plain(
        intake: Intake,
        is_known: impl FnOnce() -> bool,
        only_removes: impl FnOnce() -> bool,
    ) -> Verdict {
        if intake.is_foreign && !is_known() {
            Verdict::Unknown
        } else if intake.room != RoomFor::All && !only_removes() {
            Verdict::NoRoom
        } else {
            Verdict::APPEND
        }
    }
}

/// What a leader has to decide.
pub enum Matter<'m, 'c> {
    /// Commands whose effect only a leader can find out, each as if those before it were applied. The whole log is
    /// applied. The first is decided unless it meets an [`Obstacle`], and later ones may be left for the next call. A
    /// [plain write](App::rehearses) among them is appended as it is, whatever its result says.
    Commands {
        /// Their bytes.
        commands: &'m mut dyn Iterator<Item = &'c [u8]>,
        /// Some come from the clients of other nodes, which the [events](App::take_events) of this replica do not reach.
        are_forwarded: bool,
        /// Their clients can take back a script that needs other groups.
        may_span: bool,
        /// The leader's group.
        group: raft::GroupId,
        /// The leader's term.
        term: Term,
        /// The count of this replica's decisions that were proposed. The others were dropped.
        proposed: u64,
    },
    /// [`Status::due_ms`] has come. One write may be due before this request, or in a group without requests.
    Due(Option<&'c [u8]>),
    /// The same while such a write is under way. Another one only moves the time on, so that no other group has shown a later time.
    Expiry(&'c [u8]),
    /// The clocks have stepped. One write records that the group's time is this many milliseconds ahead of them.
    Shift(u64),
    /// The leader hands over, and its whole log is applied. The next leader runs the queries of these reads on the same state,
    /// and so gets what this one has in its memory only.
    Handover,
}

/// What a leader's machine made of a command that it has decided. Its messages go to the clients of all nodes once the
/// command has taken effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decided {
    /// The log is to have a command. The caller gets its reply, once it is applied.
    Write {
        /// What is applied. It is at least 16 bytes shorter than [`raft::COMMAND_BYTES_MAX`], which leaves room for its origin.
        command: Vec<u8>,
        /// The reply for the caller.
        reply: Vec<u8>,
        /// Messages, in the encoding of the clients' protocol.
        published: Vec<Vec<u8>>,
    },
    /// Nothing changes. The caller gets the answer to a query.
    Read {
        /// The query.
        query: Vec<u8>,
        /// Messages, as above.
        published: Vec<Vec<u8>>,
    },
}

impl Decided {
    /// A write that the leader makes of its own accord.
    pub fn own(command: Vec<u8>) -> Decided {
        Decided::Write { command, reply: Vec::new(), published: Vec::new() }
    }

    /// The command of a write.
    pub fn into_command(self) -> Option<Vec<u8>> {
        match self {
            Decided::Write { command, .. } => Some(command),
            Decided::Read { .. } => None,
        }
    }
}

/// The facts of a node that its applications go by.
pub struct Conditions<'c> {
    /// The node's monotonic clock.
    pub now: Time,
    /// The cluster's feature level. It may decide what a leader proposes, never what an entry does.
    pub level: Level,
    /// The users and settings that are in force on the shard.
    pub setup: &'c dyn Setup,
    /// The memory of the process.
    pub memory_bytes: u64,
    /// The shards that share it.
    pub shards: u16,
    /// The data groups that the cluster began with. Each was given an equal share of the memory for states.
    pub founded_groups: u32,
    /// The longest reply.
    pub reply_bytes: usize,
    /// The sum of [`Dataset::bytes`] over all groups. It is 0 while no limit is in force.
    pub dataset_bytes: u64,
    /// Some replica says [`Dataset::can_spare`].
    pub some_can_spare: bool,
    /// The highest [`Dataset::eviction_bar`] of all leaders.
    pub eviction_bar: u64,
    /// Some client wants to know which keys change.
    pub tells_changes: bool,
    /// What the node's fronts tell it, if anything.
    pub front: Option<&'c FrontFacts>,
}

/// Facts that the fronts of a node keep up to date. Only the application of their protocol reads them.
pub type FrontFacts = Arc<dyn Any + Send + Sync>;

/// What to read ahead.
pub enum Ahead<'a, 'r> {
    /// Fetch into the processor's caches for the next requests, at most [`PREFETCHED_MAX`]. No file is read.
    Caches(&'a mut dyn Iterator<Item = &'r [u8]>),
    /// Read what this entry will read, so that missing blocks are requested.
    Blocks(EntryId, Level, &'r [u8]),
    /// The same for a client's write. It is neither stamped nor screened, so it must stay within the node's limits.
    Write(EntryId, Level, &'r [u8]),
    /// The same for a query that may never be asked, or for the keys that a command to be decided names.
    Read(&'r [u8]),
    /// Find out how cold the keys are that this leader would evict next.
    Victims,
}

/// One attempt to apply an entry.
pub struct Pass<'p> {
    /// The call runs as a task, which pauses where it counts its work.
    pub in_task: bool,
    /// The cluster's feature level. It may decide what is read ahead, never what an entry does.
    pub level: Level,
    /// The block cache, and how often the entry has missed blocks. `None`: reads wait for the disk.
    pub blocks: Option<(&'p Lookups, &'p mut Attempts)>,
    /// The client of this node that has sent the command, while [`Conditions::tells_changes`] holds. Only events may depend on it.
    pub writer: Option<Writer>,
}

/// A client's connection: its shard and its socket.
pub type Writer = (u16, runtime::SocketId);

impl Pass<'_> {
    /// Whether the blocks that `look` reads are resident. If not, they are requested. A panic of `look` is dropped.
    #[inline]
    pub fn has_blocks(&mut self, look: impl FnOnce()) -> bool {
        let Some((lookups, attempts)) = &mut self.blocks else { return true };
        !lookups.may_miss() || lookups.attempt(attempts, 1, || caught(look).ok()).is_ok()
    }
}

/// How a call of [`App::apply`] or [`App::query`] ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ran {
    /// The reply is written.
    Done,
    /// The request may take long, and is to be repeated in a task.
    NeedsTask,
    /// [`Pass::has_blocks`] said no. The entry is repeated when they are loaded.
    NeedsBlocks,
    /// This version does not know the command. The group stops on this node.
    Unknown,
}

/// What an application tells the clients of its node. Only the node's front reads it.
pub type Events = Box<dyn Any>;

/// The guests of a group that get an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addressee {
    /// All of them.
    All,
    /// Those with clients that want to know which keys change.
    Caches,
    /// One node.
    Node(NodeId),
    /// All of them get [`App::relay_state`] in its place.
    State,
}

/// Whether a guest wants to know which keys change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Changes {
    /// It does not.
    #[default]
    Unwanted,
    /// From now on.
    Begin,
    /// Since its last portion.
    GoOn,
}

/// The events of a group that have come from another node.
#[derive(Debug, Default)]
pub struct Fed {
    /// Some events before these are lost.
    pub has_gap: bool,
    /// Only some for [`Addressee::Caches`] are.
    pub lacks_changes: bool,
    /// Whether this node has asked for those, and since when.
    pub changes: Changes,
    /// Their bytes, each with the client of this node whose command has caused it.
    pub events: Vec<(Option<Writer>, Vec<u8>)>,
}

/// The facts of an application that its replica acts on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// Before this time, in milliseconds since 1970, no [write is due](Matter::Due).
    pub due_ms: u64,
    /// How pressing its evictions and its removals of expired keys are.
    pub removals: Removals,
    /// The time of its log, if it keeps that running when the wall clocks are set back.
    pub time: Option<LoggedTime>,
    /// What its keys take.
    pub dataset: Dataset,
    /// Its own background work. Even due work yields to a flush when the memtables are full.
    pub maintenance: Maintenance,
    /// The slices of long work so far that requests have waited for, and whose results outlast a missed
    /// block. While it grows, a request that misses blocks neither starves nor times out.
    pub awaited_slices: u64,
    /// Whether it has [locks](App::locks). `None`: it never will.
    pub has_locks: Option<bool>,
}

/// How pressing a leader's own writes are that remove keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Removals {
    /// They can wait for a request, or for the next review.
    #[default]
    Routine,
    /// One is to be proposed at once.
    Urgent,
    /// Writers have got ahead of them, and are slowed until they have caught up.
    Behind,
    /// They wait for the disk, and slowed writers would still outrun them. No write is taken.
    Blocking,
}

impl Status {
    /// That of an application without time, sums or background work.
    pub const NONE: Status = Status {
        due_ms: u64::MAX,
        removals: Removals::Routine,
        time: None,
        dataset: Dataset {
            bytes: 0,
            expiring: 0,
            evicted: 0,
            awaited: [0; 2],
            expired_fields: 0,
            hits: 0,
            misses: 0,
            can_spare: false,
            slots: 0,
            eviction_bar: 0,
            is_weighed: false,
        },
        maintenance: Maintenance::Done,
        awaited_slices: 0,
        has_locks: None,
    };
}

/// The time that a group's log has reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoggedTime {
    /// In milliseconds since 1970.
    pub now_ms: u64,
    /// Its distance from the wall clock.
    pub ahead_ms: u64,
}

/// A group's share of the sums that its node keeps up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dataset {
    /// What the keys would take in memory.
    pub bytes: u64,
    /// The keys that have a deadline.
    pub expiring: u64,
    /// The keys that it has evicted.
    pub evicted: u64,
    /// The number of keys on which any client waits, and of keys on which an XREADGROUP waits.
    pub awaited: [u64; 2],
    /// The fields of values that it has removed as they had expired.
    pub expired_fields: u64,
    /// Queries that found their key.
    pub hits: u64,
    /// Queries that did not.
    pub misses: u64,
    /// It is above its share of [the limit](Setup::dataset_bytes_max), and has keys that may go.
    pub can_spare: bool,
    /// The number of its slots.
    pub slots: u16,
    /// At a leader: another group should evict only if its next victims are at least this cold. See [`Ahead::Victims`].
    pub eviction_bar: u64,
    /// `bytes` has the size of every key.
    pub is_weighed: bool,
}

/// The numbers of an application that only metrics show.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    /// All keys, if it has such and knows their number.
    pub keys: Option<u64>,
    /// The keys by database.
    pub databases: Vec<KeyCount>,
    /// The keys that have expired since the start.
    pub expired: u64,
    /// Libraries of stored functions, and the functions in them.
    pub functions: (u64, u64),
    /// The first entry whose writes differ from those of its leader.
    pub differs_at: Option<raft::Index>,
}

/// How many keys a database has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyCount {
    /// The number of the database.
    pub database: u8,
    /// All keys.
    pub keys: u64,
    /// Those that will expire.
    pub expiring: u64,
}

impl KeyCount {
    /// Adds counts to `sums`, which are in the order of their databases.
    pub(crate) fn add(sums: &mut Vec<KeyCount>, counts: &[KeyCount]) {
        for count in counts {
            match sums.binary_search_by_key(&count.database, |sum| sum.database) {
                Ok(at) => {
                    (sums[at].keys, sums[at].expiring) =
                        (sums[at].keys + count.keys, sums[at].expiring + count.expiring)
                }
                Err(at) => sums.insert(at, *count),
            }
        }
    }
}
