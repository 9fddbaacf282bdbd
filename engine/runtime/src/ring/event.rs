//! The events that the ring hands to its shard.

use std::io;

use crate::sys::{BufferMut, ListenerId, Part, ReceivedBuffer, SocketId};

/// What happened on the shard's ring. No event ever names a socket that was closed before the event was handed out.
#[derive(Debug)]
pub enum Event {
    /// A connection came in. Nothing is received on it before [`Ring::receive`](super::Ring::receive) or
    /// [`Ring::receive_into`](super::Ring::receive_into).
    Accepted {
        /// Where it came in.
        listener: ListenerId,
        /// Its id from now on.
        socket: SocketId,
    },
    /// No connection could be accepted, for instance because file descriptors ran out (EMFILE). Accepting goes on by
    /// itself a little later.
    AcceptFailed {
        /// Which listener.
        listener: ListenerId,
        /// Why.
        error: io::Error,
    },
    /// The connection is established.
    Connected {
        /// Which.
        socket: SocketId,
    },
    /// The connection could not be made. The id is stale now.
    ConnectFailed {
        /// Which.
        socket: SocketId,
        /// Why.
        error: io::Error,
    },
    /// Bytes arrived. May still come once or twice after [`Ring::pause`](super::Ring::pause).
    Received {
        /// From whom.
        socket: SocketId,
        /// The bytes, at least one.
        data: ReceivedBuffer,
    },
    /// A [`Ring::receive_into`](super::Ring::receive_into) is done.
    ReceivedInto {
        /// From whom.
        socket: SocketId,
        /// The buffer, given back.
        buffer: BufferMut,
        /// How many bytes from its start are valid: `from` and what has been added.
        filled: usize,
    },
    /// Nothing more will be received. The socket is still to be closed, and may still be sent to.
    Ended {
        /// Which.
        socket: SocketId,
        /// `None`: the other side ended in order.
        error: Option<io::Error>,
    },
    /// All parts of the send are with the kernel.
    Sent {
        /// To whom.
        socket: SocketId,
        /// The parts of the send, for reuse.
        parts: Vec<Part>,
    },
    /// The send failed; an unknown part of it has gone out. A receive still gives the bytes that have
    /// arrived, and then ends.
    SendFailed {
        /// To whom.
        socket: SocketId,
        /// Why.
        error: io::Error,
    },
}

impl Event {
    /// The socket it is about.
    pub fn socket(&self) -> Option<SocketId> {
        match self {
            Event::AcceptFailed { .. } => None,
            Event::Accepted { socket, .. }
            | Event::Connected { socket }
            | Event::ConnectFailed { socket, .. }
            | Event::Received { socket, .. }
            | Event::ReceivedInto { socket, .. }
            | Event::Ended { socket, .. }
            | Event::Sent { socket, .. }
            | Event::SendFailed { socket, .. } => Some(*socket),
        }
    }
}
