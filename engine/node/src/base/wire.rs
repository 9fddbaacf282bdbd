//! The rkyv body of a frame between two shards of different nodes. The bytes of entries, commands and replies follow in
//! the frame's tail and are never archived.

use raft::{GroupId, Message};
use rkyv::api::low::LowDeserializer;
use rkyv::rancor::{self, ResultExt};

/// The body of a frame: everything one turn had for one peer shard.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Debug, Default)]
pub(crate) struct Body {
    /// Raft messages, votes and beats first; each append's entries are in the tail, in this order.
    pub(crate) messages: Vec<Message>,
    /// Requests passed on to the leader; their bytes stand in the tail after the entries, each padded to 16.
    pub(crate) calls: Vec<Call>,
    /// Answers to requests passed on; their bytes stand in the tail after those of `calls`, one behind the
    /// other without padding.
    pub(crate) replies: Vec<Reply>,
    /// The heartbeat of the sender's shard: one every 100 ms, for all its groups.
    pub(crate) beat: Option<Beat>,
}

/// The heartbeat of a shard.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Beat {
    /// The number of the node's start.
    pub(crate) boot: u64,
    /// No batch of the shard's log has been under way for half an election timeout: its disk answers.
    pub(crate) is_healthy: bool,
    /// The shard should not be made to lead: it has much to apply since its start, its disk is full, or it is stopping.
    pub(crate) is_unfit: bool,
    /// Its disk is full. Older releases have padding here, which they write as zero and do not read.
    pub(crate) is_disk_full: bool,
    /// Some replica of its node does not keep up with its group. Older releases have padding here too.
    pub(crate) is_behind: bool,
    /// The version of the users and settings that are in force on the shard. Older releases have padding here too.
    pub(crate) setup_version: u32,
}

/// A request passed on to the node that leads its group.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Call {
    pub(crate) group: GroupId,
    /// With `awaited`, its [`crate::request::Trace`]. Older releases have padding in both places, which they write as zero and
    /// do not read.
    pub(crate) term_tag: u32,
    /// The sender's number for the request. Together with the sender's boot number it is unique for ever.
    pub(crate) sequence: u64,
    /// [`crate::request::Kind`] as a byte.
    pub(crate) kind: u8,
    pub(crate) awaited: u16,
    /// What is left of its deadline, in microseconds.
    pub(crate) time_left_us: u32,
    pub(crate) bytes: u32,
    /// Its [`crate::request::Lane`]. Older releases have padding here too.
    pub(crate) lane: u16,
    /// Its [`net::ranges::RangeVersion`]. Older releases have padding here too.
    pub(crate) version: u16,
}

/// The answer to a [`Call`].
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) sequence: u64,
    /// [`crate::request::Outcome`] as a byte. After `NotLeader` the bytes are those of a request that is not traced.
    pub(crate) outcome: u8,
    pub(crate) bytes: u32,
}

impl Reply {
    /// The `outcome` of a frame's last reply if that answers nothing, and has its sender's wall time as its `sequence`.
    pub(crate) const TIME: u8 = 0x81;
}

impl Body {
    /// Whether the body has nothing to send.
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.calls.is_empty() && self.replies.is_empty() && self.beat.is_none()
    }

    /// Empties the lists and keeps their memory.
    pub(crate) fn clear(&mut self) {
        self.messages.clear();
        self.calls.clear();
        self.replies.clear();
        self.beat = None;
    }

    /// Appends the archive to `out`, whose length is a multiple of 16.
    pub(crate) fn encode(&self, out: Vec<u8>) -> Vec<u8> {
        rkyv::api::high::to_bytes_in::<_, rancor::Error>(self, out)
            .expect("serializing into memory cannot fail")
    }

    /// Checks an archive whose checksum has been verified, and shows it in place. `None`: not a body of this version; the
    /// caller closes the link. `bytes` must be 16-aligned, as bodies in frames are.
    pub(crate) fn access(bytes: &[u8]) -> Option<&ArchivedBody> {
        rkyv::api::low::access::<ArchivedBody, rancor::Failure>(bytes).ok()
    }
}

/// Reads one item of a checked archive onto the stack.
#[inline]
pub(crate) fn read<T>(archived: &impl rkyv::Deserialize<T, LowDeserializer<rancor::Panic>>) -> T {
    rkyv::api::low::deserialize(archived).always_ok()
}
