//! The outcome of a request.

/// How a request ended, as it travels between shards, nodes and clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Outcome {
    /// Applied (a write) or answered (a read). The bytes are the machine's answer.
    Done = 0,
    /// Surely not applied: this node does not lead the group. It may be sent to another node.
    NotLeader = 1,
    /// Surely not applied: no leader took it in time.
    Refused = 2,
    /// May or may not be applied.
    Unknown = 3,
    /// Surely not applied: the leader's disk or log has no room for the write.
    NoSpace = 4,
    /// Surely not applied: the leader's machine does not know the command.
    NotKnown = 5,
    /// Surely not applied: the group has stopped on every node that could lead it.
    Stopped = 6,
    /// The machine panicked during a read.
    Failed = 7,
    /// Surely not applied: the leader is overloaded, or the keys have stayed locked.
    Busy = 8,
    /// Surely not applied: this node stops. Peers are told [`Outcome::Refused`].
    Stopping = 9,
    /// A speculative read has a long answer, or follows one that has. Its connection repeats it.
    TooLong = 10,
    /// Surely not applied: it needs keys of other groups, or follows such a request. Its connection takes it back.
    Spans = 11,
    /// Surely not applied: it was planned for a range of slots that its group has no more. Its connection plans it anew.
    Outdated = 12,
}

impl Outcome {
    /// The byte for a peer.
    #[inline]
    pub fn to_wire(self) -> u8 {
        match self {
            Outcome::Stopping => Outcome::Refused as u8,
            other => other as u8,
        }
    }

    /// Decodes a peer's byte. An outcome of a newer release becomes [`Outcome::Unknown`].
    #[inline]
    pub fn from_wire(byte: u8) -> Outcome {
        match byte {
            0 => Outcome::Done,
            1 => Outcome::NotLeader,
            2 => Outcome::Refused,
            4 => Outcome::NoSpace,
            5 => Outcome::NotKnown,
            6 => Outcome::Stopped,
            7 => Outcome::Failed,
            8 => Outcome::Busy,
            10 => Outcome::TooLong,
            11 => Outcome::Spans,
            12 => Outcome::Outdated,
            _ => Outcome::Unknown,
        }
    }
}
