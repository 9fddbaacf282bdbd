//! The user that owns a TCP socket of this machine, as the kernel's `sock_diag` tells it.

#![allow(clippy::host_endian_bytes, clippy::big_endian_bytes, reason = "the kernel defines these messages")]

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLMSG_ERROR: u16 = 2;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;

/// The sizes of `nlmsghdr`, and of that with `inet_diag_req_v2` behind it.
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: u32 = 72;
/// The places of `idiag_state`, `idiag_uid` and `idiag_inode` in an answer.
const STATE_AT: usize = HEADER_BYTES + 1;
const USER_AT: usize = HEADER_BYTES + 64;
const INODE_AT: usize = HEADER_BYTES + 68;

/// The owner of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The user that this process runs as.
    ThisUser,
    /// Any other user.
    OtherUser,
    /// No process of this machine has the socket open.
    Nobody,
}

/// The owner of the socket that has connected from `caller` to this process's address `called`.
///
/// # Errors
/// The kernel does not tell.
pub fn owner_of_caller(caller: SocketAddr, called: SocketAddr) -> io::Result<Owner> {
    // Without such a connection the kernel answers with a listener at that address.
    Ok(find(caller, called)?.filter(|(_, state)| *state != TCP_LISTEN).map_or(Owner::Nobody, |found| found.0))
}

/// The owner of the socket that listens at `address`.
///
/// # Errors
/// The kernel does not tell.
pub fn owner_of_listener(address: SocketAddr) -> io::Result<Owner> {
    Ok(find(address, nowhere(address))?.map_or(Owner::Nobody, |found| found.0))
}

/// The other end of a listener.
fn nowhere(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    }
}

/// The owner and the TCP state of the socket with these two ends.
fn find(own: SocketAddr, other: SocketAddr) -> io::Result<Option<(Owner, u8)>> {
    if let Some(found) = ask(own, other)? {
        return Ok(Some(found));
    }
    // A kernel without the module `tcp_diag` finds no socket at all.
    let probe = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = probe.local_addr()?;
    ask(address, nowhere(address))?.map(|_| None).ok_or_else(|| io::Error::other("the kernel lacks tcp_diag"))
}

/// Asks the kernel, which answers within the call that sends the question.
fn ask(own: SocketAddr, other: SocketAddr) -> io::Result<Option<(Owner, u8)>> {
    let socket = rustix::net::socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    rustix::net::send(&socket, &request(own, other), SendFlags::empty())?;
    let mut answer = [0; 512];
    let (bytes, _) = rustix::net::recv(&socket, &mut answer, RecvFlags::DONTWAIT)?;
    let word = |at: usize| answer[..bytes].get(at..)?.first_chunk().copied();
    let invalid = || io::Error::from(io::ErrorKind::InvalidData);
    if answer[4..6] == NLMSG_ERROR.to_ne_bytes() {
        let code = i32::from_ne_bytes(word(HEADER_BYTES).ok_or_else(invalid)?).wrapping_neg();
        let is_absent = code == Errno::NOENT.raw_os_error();
        return if is_absent { Ok(None) } else { Err(io::Error::from_raw_os_error(code)) };
    }
    let (user, inode) = word(USER_AT).zip(word(INODE_AT)).ok_or_else(invalid)?;
    let owner = match u32::from_ne_bytes(user) {
        _ if inode == [0; 4] => Owner::Nobody, // a closed socket may be reported as root's
        user if user == rustix::process::geteuid().as_raw() => Owner::ThisUser,
        _ => Owner::OtherUser,
    };
    Ok(Some((owner, answer[STATE_AT])))
}

/// Encodes the question for one socket.
fn request(own: SocketAddr, other: SocketAddr) -> Vec<u8> {
    let host = |address: SocketAddr| match address.ip().to_canonical() {
        IpAddr::V4(ip) => [&ip.octets()[..], &[0; 12]].concat(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let family = if own.ip().to_canonical().is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let [family, _] = family.as_raw().to_le_bytes();
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8], // sequence number and port
        &[family, IPPROTO_TCP, 0, 0],
        &[0xff; 4], // all states
        &own.port().to_be_bytes(),
        &other.port().to_be_bytes(),
        &host(own),
        &host(other),
        &[0; 4],    // any interface
        &[0xff; 8], // no cookie
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    #[test]
    fn both_ends_of_a_connection_have_an_owner_while_they_are_open() {
        // A machine may lack IPv6.
        for listener in
            [TcpListener::bind("127.0.0.1:0").unwrap()].into_iter().chain(TcpListener::bind("[::1]:0"))
        {
            let called = listener.local_addr().unwrap();
            let stream = TcpStream::connect(called).unwrap();
            let (_accepted, caller) = listener.accept().unwrap();
            assert_eq!(owner_of_listener(called).unwrap(), Owner::ThisUser);
            assert_eq!(owner_of_caller(caller, called).unwrap(), Owner::ThisUser);
            assert_eq!(owner_of_listener(caller).unwrap(), Owner::Nobody);
            drop(stream);
            assert_eq!(owner_of_caller(caller, called).unwrap(), Owner::Nobody);
        }
    }
}
