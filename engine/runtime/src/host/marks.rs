//! Marks on TCP addresses of this machine, by which one process tells another that it expects a node there.
//!
//! A mark is a UDP socket at the same address, which sends and receives nothing. The kernel keeps it for just
//! as long as its process lives, and shows it to exactly those that share the loopback device.

use std::io;
use std::net::{SocketAddr, UdpSocket};

use socket2::{Domain, Socket, Type};

/// A mark on an address. Several processes can hold one on the same address.
#[derive(Debug)]
pub struct AddressMark {
    _socket: Socket,
}

impl AddressMark {
    /// Marks a loopback address until the result is dropped.
    ///
    /// # Errors
    /// The system refuses, or another program has that UDP port.
    pub fn set(address: SocketAddr) -> io::Result<AddressMark> {
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.connect(&address.into())?; // it then takes no datagram of another sender
        Ok(AddressMark { _socket: socket })
    }

    /// Whether an address may be marked. Another program's UDP socket looks like a mark.
    pub fn is_set(address: SocketAddr) -> bool {
        UdpSocket::bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
    }
}
