//! The engine's features, each with the [feature level](net::level) that it needs.

pub use net::level::Level;
pub(crate) use net::level::{Feature, TooLow};

/// Requests to a node itself: its clock, broadcasts, and the news of long work.
pub(crate) const QUESTIONS: Feature = Feature { what: "a question to a node", needs: Level(2) };

/// Group 0's command that removes a setting.
pub(crate) const UNSET: Feature = Feature { what: "removing a setting of the cluster", needs: Level(2) };

/// Group 0's commands that have all replicas of a group step over an entry.
pub const SKIP: Feature = Feature { what: "stepping over an entry", needs: Level(2) };

/// Group 0's command that changes the passwords of clients: nodes of older releases would let every client in.
pub(crate) const PASSWORDS: Feature = Feature { what: "a password for the whole cluster", needs: Level(2) };

/// Estimated numbers of keys in a checkpoint. The first release takes them for exact, so below this level every write
/// reads its key.
pub const ESTIMATES: Feature = Feature { what: "estimated numbers of keys", needs: Level(2) };

/// Answers that travel between nodes in several frames.
pub(crate) const LONG_REPLIES: Feature = Feature { what: "a reply of more than 32 MiB", needs: Level(3) };

/// The answer to a peer that the leader is there, but busy. Below this level the peer is told that no leader was found.
pub(crate) const BUSY_ANSWERS: Feature =
    Feature { what: "the answer that a leader is busy", needs: Level(3) };

/// The count of dead bytes in a checkpoint's manifest. Below this level a restart forgets it.
pub(crate) const DEAD_BYTES: Feature = Feature { what: "dead bytes in a manifest", needs: Level(3) };

/// The entry, and the field of a checkpoint, that hold how far a group's time is ahead of the wall clock.
pub(crate) const SHIFTS: Feature =
    Feature { what: "time that runs on after clocks were set back", needs: Level(3) };

/// Requests that name their leader's term, and entries that name their [origin](crate::request::origin).
pub(crate) const REQUEST_IDS: Feature = Feature { what: "a write that outlives its leader", needs: Level(3) };

/// The message with which a leader that hands over passes on its memory.
pub(crate) const HANDOVER: Feature =
    Feature { what: "watches that outlive a move of leadership", needs: Level(3) };

/// A machine's entries in the named format, with their versions, ids, timers and history.
pub const VERSIONS: Feature = Feature { what: "a machine with versions", needs: Level(3) };

/// Frames that tell their sender's time.
pub(crate) const TOLD_TIME: Feature = Feature { what: "one time for all groups", needs: Level(3) };

/// The table of groups, the steps of a slot move, and requests that name the version of a range.
pub const SLOT_MOVES: Feature = Feature { what: "a split or a merge", needs: Level(3) };

/// Group 0's command that takes a node's passwords only if the cluster has none. Below this level they are added to any others.
pub(crate) const FIRST_PASSWORDS: Feature =
    Feature { what: "the offer of a first password", needs: Level(3) };

/// Zones, a number of replicas, and all that nodes tell each other of groups that they do not hold.
pub const PLACING: Feature = Feature { what: "placing replicas", needs: Level(3) };

/// Frames whose body is [typed](super::wire) on the wire too.
pub(crate) const TYPED_FRAMES: Feature = Feature { what: "a typed frame", needs: Level(4) };

/// Sorted files of version 2, and manifests with runs of several files.
pub(crate) const BOUNDED_FILES: Feature = Feature { what: "a run of several files", needs: Level(4) };

/// The size of a group's keys in the head of its checkpoint. Below this level a start weighs them again.
pub const SAVED_SIZES: Feature = Feature { what: "the size of the data in a checkpoint", needs: Level(4) };

/// A removal or a slot move can be cancelled.
pub(crate) const CANCELLING: Feature = Feature { what: "cancelling", needs: Level(4) };

/// Nodes measure their round trips, fetch users from each other, and name one master.
pub const CHECKUPS: Feature = Feature { what: "one master for Sentinel clients", needs: Level(4) };

/// A new member may have the address from which another one has moved.
pub(crate) const REUSED_ADDRESSES: Feature = Feature { what: "a reused address", needs: Level(4) };

/// A step that meets a stuck lock is refused before its deadline. An older coordinator would give up at that.
pub(crate) const EARLY_BUSY: Feature = Feature { what: "an early refusal of a step", needs: Level(4) };

/// Requests and entries with the commands of many connections.
pub const BUNDLES: Feature = Feature { what: "a bundle of commands", needs: Level(4) };

/// The map's keys are stored with their revisions. Its transactions and read snapshots rest on that.
pub const DATING: Feature = Feature { what: "a transaction or snapshot of a map", needs: Level(4) };

/// Time entries that name the range in which they remove expired keys.
pub const RANGED_EXPIRY: Feature = Feature { what: "expiry by ranges", needs: Level(4) };

/// The commands of group 0 about a group that is founded on an extract.
pub(crate) const EXTRACTS: Feature = Feature { what: "a split by files", needs: Level(4) };

/// The boundaries of a map in the table of groups, and all that its ranges log.
pub const GROWING: Feature = Feature { what: "a map that grows", needs: Level(4) };
