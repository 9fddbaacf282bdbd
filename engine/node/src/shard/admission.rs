//! Admission control for requests that come from other nodes, other shards and the library. While checkpoints lag they wait for the same
//! turns as the shard's own clients ([`super::pacer`]), whose input waits here too.

use raft::GroupId;

use super::turn::Turn;
use crate::base::io::Input;
use crate::request::{Kind, Request, RequestHead};

/// Whether a request waits for a later turn. Reads wait too, which keeps each connection's order.
#[inline]
pub(super) fn must_wait(turn: &Turn, head: &RequestHead) -> bool {
    turn.pacer.holds_clients(turn.now) && head.kind != Kind::Node && head.group != GroupId(0)
}

/// What waits, oldest first.
#[derive(Default)]
pub(super) struct Deferred {
    /// The limits of their senders on unanswered requests bound them.
    pub(super) requests: Vec<Request>,
    /// The shard's receive buffers bound them to a few MiB; further bytes wait in the sockets.
    pub(super) inputs: Vec<Input>,
}
