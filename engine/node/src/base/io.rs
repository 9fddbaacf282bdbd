//! The inputs and outputs of a turn, as values.
//! The driver connects them to real sockets, the simulator to simulated ones.

use std::any::Any;
use std::net::SocketAddr;

use runtime::{BufferMut, Part, ReceivedBuffer, SocketId};

/// Bytes a client sent.
pub enum ClientData {
    /// In a buffer of the ring's pool, which gets it back when the turn ends.
    Pooled(ReceivedBuffer),
    /// In a buffer of their own: they came through TLS, or from the simulator.
    Owned(Vec<u8>),
}

impl std::ops::Deref for ClientData {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            ClientData::Pooled(buffer) => buffer,
            ClientData::Owned(bytes) => bytes,
        }
    }
}

/// An event at a socket.
pub enum Input {
    /// A client connected.
    ClientAccepted {
        /// Its connection.
        socket: SocketId,
        /// The client's address, or an unspecified one if it has disconnected already.
        address: SocketAddr,
        /// The address that it connected to.
        local_address: SocketAddr,
    },
    /// A client's connection has come from another shard. Its later bytes follow.
    ClientRelocated {
        /// Its connection.
        socket: SocketId,
        /// What that shard's front knew of it.
        state: Box<dyn Any + Send>,
    },
    /// Another node connected.
    PeerAccepted {
        /// Its connection.
        socket: SocketId,
    },
    /// A connection that this shard dialed is established.
    Connected {
        /// The connection.
        socket: SocketId,
    },
    /// A connection that this shard dialed has failed.
    NotConnected {
        /// The connection.
        socket: SocketId,
        /// The system's error.
        reason: String,
    },
    /// Bytes from a client.
    ClientData {
        /// The client's connection.
        socket: SocketId,
        /// At least one byte.
        data: ClientData,
    },
    /// An [`Action::ReceiveInto`] is done.
    PeerData {
        /// The peer's connection.
        socket: SocketId,
        /// The buffer, given back.
        buffer: BufferMut,
        /// The number of valid bytes in it.
        filled: usize,
    },
    /// An [`Action::Send`] is done.
    Sent {
        /// The connection.
        socket: SocketId,
        /// The parts, for reuse.
        parts: Vec<Part>,
    },
    /// An [`Action::Send`] has failed, and no further one may follow. What has arrived can still be received,
    /// and [`Input::Ended`] follows it.
    SendFailed {
        /// The connection.
        socket: SocketId,
    },
    /// An [`Action::Measure`] is done.
    Taken {
        /// The client's connection.
        socket: SocketId,
        /// The bytes that the client has taken since the connection began.
        bytes: u64,
    },
    /// Nothing more comes on the connection.
    Ended {
        /// The connection.
        socket: SocketId,
        /// True: the other end has only finished sending, and may still read. False: the connection is gone.
        orderly: bool,
    },
}

/// The owner of a socket that is being dialed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialer {
    /// The link of this number.
    Link(usize),
    /// The snapshot transfer of this number.
    Transfer(u64),
}

/// Work at a socket.
pub enum Action {
    /// Connect to `address`, and tell the dialer its socket at once.
    Dial {
        /// The owner of the new socket.
        dialer: Dialer,
        /// The address to connect to.
        address: SocketAddr,
    },
    /// Receive from a client, until paused.
    Receive {
        /// The client's connection.
        socket: SocketId,
    },
    /// Receive once, into `buffer` from byte `from` on.
    ReceiveInto {
        /// The peer's connection.
        socket: SocketId,
        /// Given back by [`Input::PeerData`].
        buffer: BufferMut,
        /// The offset to receive at. The bytes before it are valid already.
        from: usize,
    },
    /// Receive no more from a client for now.
    Pause {
        /// The client's connection.
        socket: SocketId,
    },
    /// Send all parts, in order. One send per socket is under way at a time.
    Send {
        /// The connection.
        socket: SocketId,
        /// The bytes to send.
        parts: Vec<Part>,
    },
    /// Measure how many sent bytes a client has taken. [`Input::Taken`] follows, if the system can tell.
    Measure {
        /// The client's connection.
        socket: SocketId,
    },
    /// Shut down the sending side. Receiving goes on.
    Finish {
        /// The connection.
        socket: SocketId,
    },
    /// Give a client's connection, on which no send is under way, to another shard. This one hears no more of it.
    Relocate {
        /// The connection.
        socket: SocketId,
        /// That shard.
        shard: u16,
        /// What its front gets in [`Input::ClientRelocated`].
        state: Box<dyn Any + Send>,
    },
    /// Close the connection, even with operations under way.
    Close {
        /// The connection.
        socket: SocketId,
    },
}
