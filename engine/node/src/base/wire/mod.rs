//! The rkyv body of a frame between two shards of different nodes. The bytes of entries, commands and replies follow in
//! the frame's tail and are never archived.
//!
//! All code but [`older`] knows only this body. A later level adds a message as the last variant of [`Note`] or [`Topic`], which
//! changes no layout.

pub(crate) mod older;

use raft::{GroupId, Message, NodeId};
use rkyv::api::low::LowDeserializer;
use rkyv::rancor::{self, ResultExt};
use rkyv::{Archive, Deserialize, Serialize};

/// The body of a frame: everything one turn had for one peer shard.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Body {
    /// They take effect before all else in the frame.
    pub(crate) notes: Vec<Note>,
    /// Raft messages; each append's entries are in the tail, in this order.
    pub(crate) messages: Vec<Message>,
    /// Their bytes stand in the tail after the entries, each padded to 16.
    pub(crate) calls: Vec<Call>,
    /// Their bytes stand in the tail after those of `calls`, without padding.
    pub(crate) replies: Vec<Reply>,
    /// The heartbeat of the sender's shard: one every 100 ms, for all its groups.
    pub(crate) beat: Option<Beat>,
    /// The sender's wall time, in a cluster with several groups of keys.
    pub(crate) unix_ms: Option<u64>,
}

/// A message from shard to shard that has no answer. It is lost with its connection, and older releases pass over it.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) enum Note {
    /// All clients of the sender that still read files of the receiver, for backups.
    BackupClients(Vec<Option<(u16, u64)>>),
    /// The first note on a connection: the sender's process.
    Process(Process),
    /// The last process of the receiver's node that the sender has heard, and the newest batch that it had on its disk.
    Heard { process: Process, durable: u64 },
    /// Under a limit on the data: the groups that the sender leads.
    Shares(Vec<Share>),
    /// The sender's newest checkup.
    Checkup(Checkup),
    /// All seats that the sender knows, and the names under which clients have asked for them.
    Seats { seats: Vec<Seat>, names: Vec<Vec<u8>> },
    /// Measures the round trip.
    Echo(Echo),
    /// The sender lacks the receiver's users and settings. [`Topic::Setup`] brings them.
    WantsSetup,
    /// The hashes of the sender's replica of a group.
    Hashes(Hashes),
    /// Whether the receiver is to hold its long answers, because the sender's clients have no room for them.
    HoldAnswers(bool),
}

const _: () =
    assert!(size_of::<ArchivedNote>() == 40, "the size is part of the format: a larger note takes a Box");

/// The running hash of a replica's writes, behind some of its entries.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hashes {
    /// The first entry at which the replica differs from its leader.
    pub(crate) differs_at: Option<u64>,
    /// Indexes, each with the hash behind that entry.
    pub(crate) points: Vec<(u64, u32)>,
    pub(crate) group: GroupId,
    /// The sender asks for the receiver's hashes.
    pub(crate) is_question: bool,
}

/// A group's share of the data, as its leader has it. See [`Dataset`](crate::app::Dataset).
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Share {
    pub(crate) term: u64,
    pub(crate) bytes: u64,
    pub(crate) eviction_bar: u64,
    pub(crate) group: u32,
    pub(crate) slots: u16,
}

/// What a node has found out about itself.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checkup {
    pub(crate) fitness: Fitness,
    /// The nodes whose healthy heartbeats it gets.
    pub(crate) heard: Vec<NodeId>,
    /// A cluster client has lately scanned it.
    pub(crate) is_scanned: bool,
}

/// How well a node could lead and serve. Up to `Away` they go from the best to the worst, and
/// [`Fitness::grade`] ranks the later ones.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fitness {
    Well,
    /// It has not caught up since its start.
    #[default]
    Starting,
    /// It runs with `--leads false`.
    Reluctant,
    /// It takes far longer to reach a quorum than another node.
    Slow,
    /// It has no link to this node, which others reach.
    CutFrom(NodeId),
    /// Its disk does not answer.
    Stalled,
    /// It stops, is alone, or is not heard.
    Away,
    /// It has fallen so far behind a leader that it closes its listeners.
    Behind,
}

/// The node that some client hosts are told to use. Of two versions the greater one holds.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seat {
    /// The hash of those hosts.
    pub number: u8,
    /// Counts the changes of its node.
    pub epoch: u32,
    /// The node.
    pub node: NodeId,
    /// The node before it, or at first the same.
    pub former: NodeId,
}

/// Clock readings in microseconds, from which the receiver gets a round trip.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Echo {
    pub(crate) sent_us: u64,
    /// The `sent_us` of the receiver's last echo, plus the time since that came.
    pub(crate) returned_us: Option<u64>,
    /// The sender's round trip to a quorum, and the time of its log's writes. Each is 0 while it is unknown.
    pub(crate) quorum_us: u32,
    pub(crate) write_us: u32,
}

/// One start of a node.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    /// A random number. The boot number repeats on an older copy of the disk.
    pub(crate) id: u64,
    pub(crate) boot: u64,
    /// The lower half of its disk's incarnation.
    pub(crate) disk: u32,
    pub(crate) shards: u16,
}

/// The heartbeat of a shard.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Beat {
    /// The number of the node's start.
    pub(crate) boot: u64,
    /// No batch of the shard's log has been under way for half an election timeout: its disk answers.
    pub(crate) is_healthy: bool,
    /// The shard should not be made to lead: it is catching up, its disk is full, or it is stopping.
    pub(crate) is_unfit: bool,
    pub(crate) is_disk_full: bool,
    /// Some replica of its node does not keep up with its group.
    pub(crate) is_behind: bool,
    /// The version of the users and settings that are in force on the shard.
    pub(crate) setup_version: u32,
}

/// A request that is forwarded to the leader of its group, or a question to a node.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Call {
    /// The sender's number for the request, which it never uses again.
    pub(crate) sequence: u64,
    pub(crate) group: GroupId,
    /// What is left of its deadline, in microseconds.
    pub(crate) time_left_us: u32,
    pub(crate) bytes: u32,
    pub(crate) routing: Routing,
    /// Its [`net::ranges::RangeVersion`].
    pub(crate) version: u16,
    pub(crate) kind: CallKind,
}

/// What a forwarded request says of its origin. It is *identified* if it names a term.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Routing {
    /// The lower 31 bits of the term in which it may be led. In a term that has 0 there, no request is identified.
    pub(crate) term_tag: u32,
    /// How far its number is beyond that of the oldest request to its group whose answer its origin awaits. It is 0 without one.
    pub(crate) awaited: u16,
    pub(crate) lane: Lane,
    pub(crate) forwarder: Forwarder,
    pub(crate) class: Class,
}

/// Whether a request may pass others at its leader, or be passed.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Class {
    /// It waits for all earlier writes, and all later reads wait for it.
    #[default]
    InOrder,
    /// A client's command that may write, and that no other client depends on before it commits.
    PlainWrite,
    /// A plain read whose connection has only such reads open. It passes the plain writes that are not committed.
    IndependentRead,
}

/// The requests of one node that keep their order when one of them waits for a lock. Connections may share a lane.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// That of all requests without a connection.
    #[default]
    Node,
    /// That of a connection, by a short name.
    Connection(u16),
    /// The same for a request that its connection can retry as a transaction.
    Ordered(u16),
    /// That of the steps of transactions, none of which waits behind another request.
    Step,
}

/// The part that the origin of an identified request has in its group.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Forwarder {
    #[default]
    Replica,
    /// Its replica remembers its votes, and was in the named term after this read began. So it confirms the leader for this read.
    Witness,
    /// It has no replica, so the replicas keep the reply.
    Guest,
}

/// What a [`Call`] asks for. See [`crate::request::Kind`].
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CallKind {
    #[default]
    Write,
    Read,
    /// A read that wants a short answer or none.
    SpeculativeRead,
    Control,
    Decide,
    Question(Topic),
}

/// What a question to a node is about, and so what its bytes are.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    Clock,
    Front,
    LongWork,
    Handover,
    Report,
    Bulletins,
    Poll,
    Portion,
    Files,
    BackupGoesOn,
    Setup,
    Killed,
}

/// The answer to a [`Call`], or a piece of it.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) sequence: u64,
    pub(crate) bytes: u32,
    /// [`crate::request::Outcome`] as a byte. `None`: more pieces follow.
    pub(crate) outcome: Option<u8>,
}

impl Body {
    /// Whether the body has nothing to send.
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty()
            && self.calls.is_empty()
            && self.replies.is_empty()
            && self.beat.is_none()
            && self.notes.is_empty()
    }

    /// Empties the lists and keeps their memory.
    pub(crate) fn clear(&mut self) {
        self.notes.clear();
        self.messages.clear();
        self.calls.clear();
        self.replies.clear();
        (self.beat, self.unix_ms) = (None, None);
    }

    /// Appends the archive to `out`, whose length is a multiple of 16.
    pub(crate) fn encode(&self, out: Vec<u8>) -> Vec<u8> {
        rkyv::api::high::to_bytes_in::<_, rancor::Error>(self, out).expect(IN_MEMORY)
    }

    /// Checks an archive whose checksum has been verified, and shows it in place. `None`: not a body of this version; the
    /// caller closes the link. `bytes` must be 16-aligned, as bodies in frames are.
    pub(crate) fn access(bytes: &[u8]) -> Option<&ArchivedBody> {
        rkyv::api::low::access::<ArchivedBody, rancor::Failure>(bytes).ok()
    }
}

const IN_MEMORY: &str = "serializing into memory cannot fail";

/// The bytes that a message has in the tail.
#[inline]
pub(crate) fn entries_bytes(message: &Message) -> u32 {
    if let raft::Body::Append { entries_bytes, .. } = message.body { entries_bytes } else { 0 }
}

/// Reads one item of a checked archive onto the stack.
#[inline]
pub(crate) fn read<T>(archived: &impl Deserialize<T, LowDeserializer<rancor::Panic>>) -> T {
    rkyv::api::low::deserialize(archived).always_ok()
}
