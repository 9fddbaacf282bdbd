//! The ids of connections and listeners, by which a completion finds its socket.

/// One connection of this shard. An id of a closed connection is stale for ever: no later connection gets it, and
/// whatever is asked of it is ignored.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SocketId {
    slot: u32,
    generation: u32,
}

impl SocketId {
    /// An id that no socket has.
    pub const NONE: SocketId = SocketId { slot: u32::MAX, generation: 0 };

    pub(crate) fn from_key((slot, generation): (u32, u32)) -> SocketId {
        SocketId { slot, generation }
    }

    pub(crate) fn key(self) -> (u32, u32) {
        (self.slot, self.generation)
    }

    /// An id for a stand-in of the ring, such as a simulator. Live ids must differ in `slot`, and no pair of `slot`
    /// and `generation` may be used twice.
    pub fn simulated(slot: u32, generation: u32) -> SocketId {
        SocketId { slot, generation }
    }

    /// The id as a number, by which another node tells this node's clients apart.
    pub fn to_bits(self) -> u64 {
        u64::from(self.slot) << 32 | u64::from(self.generation)
    }

    /// The id of another node's connection, which is only compared.
    pub fn from_bits(bits: u64) -> SocketId {
        let [slot, generation] =
            [bits >> 32, bits].map(|half| u32::try_from(half & u64::from(u32::MAX)).unwrap_or(0));
        SocketId { slot, generation }
    }

    /// Its place in the shard's table of connections: small and dense, taken over by a later connection after close.
    pub fn slot(self) -> u32 {
        self.slot
    }
}

/// One listener of this shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ListenerId {
    slot: u32,
    generation: u32,
}

impl ListenerId {
    pub(crate) fn from_key((slot, generation): (u32, u32)) -> ListenerId {
        ListenerId { slot, generation }
    }

    pub(crate) fn key(self) -> (u32, u32) {
        (self.slot, self.generation)
    }
}
