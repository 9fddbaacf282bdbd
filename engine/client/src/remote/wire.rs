//! What a client and a node say to each other. It travels in RESP, as the operators' tools use the same port: a request is the
//! command `MACHINE` with one packet, and each packet of a node is a bulk string. Replies come in any order.
//!
//! A packet is its kind in 1 byte, an id and a number in 8 bytes each, little-endian, and a body.

use std::io::Write;

use machine::call::take;
use raft::GroupId;
use serde::{Deserialize, Serialize};

use crate::link::Way;

/// The command that carries a packet.
pub const COMMAND: &str = "MACHINE";

/// The most calls that a client has under way.
pub const CALLS_MAX: usize = 1024;

/// The most watches of one connection.
pub const WATCHES_MAX: usize = 1 << 17;

/// The bytes of a packet before its body.
pub const HEAD_BYTES: usize = 17;

/// The bit in a node's *abilities* which says that it takes [numbered](machine::call::request::Place)
/// commands.
pub const TAKES_NUMBERED: u64 = 1;

/// The kind of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum PacketKind {
    /// The first packet of both sides. That of the node has a [`Greeting`] in the named format, and its
    /// [abilities](TAKES_NUMBERED) in `number`.
    Greet,
    /// A command for the [target](target_of) `number`.
    Write,
    /// A query for such a target.
    Read,
    /// Begins a watch in group `number`. The body is the prefix.
    Watch,
    /// Ends a watch. From a node: the connection has too many.
    Unwatch,
    /// Asks for a sign of life, and is one. From a node: the watches in group `id` have their packets up to revision `number`.
    /// With the id 0, `number` has the node's present abilities.
    Ping,
    /// The answer to a call. `number` is its outcome.
    Answer,
    /// The changes of revision `number`, for a watch.
    Changes,
    /// A watch has its packets up to revision `number`, and must ask for what follows. It is the first packet of each watch.
    Gap,
    /// Another node leads the range `id` of a growing map. The body is its client address. Only a client that names ranges gets it.
    Leader,
}

/// The number of a call's packet: its group in 4 bytes, a version in 2, and then 1 for a [range](Way::Range) or 2 for a
/// [coordinator](Way::Across). A node of release 0.3.0 takes the last two for no group.
pub fn target_of(group: GroupId, way: Way) -> u64 {
    u64::from(group.0)
        | match way {
            Way::Group => 0,
            Way::Range(version) => 1 << 48 | u64::from(version) << 32,
            Way::Across => 2 << 48,
        }
}

/// The group and the way in such a number.
pub fn split_target(number: u64) -> Option<(GroupId, Way)> {
    let [group @ .., low, high, way, 0] = number.to_le_bytes() else { return None };
    let way = match (way, u16::from_le_bytes([low, high])) {
        (0, 0) => Way::Group,
        (1, version) => Way::Range(version),
        (2, 0) => Way::Across,
        _ => return None,
    };
    Some((GroupId(u32::from_le_bytes(group)), way))
}

/// One message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packet<'b> {
    /// Its kind, which gives the other fields their meaning.
    pub kind: PacketKind,
    /// The call or watch.
    pub id: u64,
    /// A group, an outcome or a revision.
    pub number: u64,
    /// The rest.
    pub body: &'b [u8],
}

/// What a node says of its cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Greeting {
    /// The cluster's id.
    pub cluster: [u8; 16],
    /// The name of its machine.
    pub machine: String,
    /// The number of its groups.
    pub groups: u32,
    /// Where its nodes serve clients. The greeting node is the last, as the list is needed when that one fails.
    pub addresses: Vec<String>,
}

impl<'b> Packet<'b> {
    /// A packet without a body.
    pub fn bare(kind: PacketKind, id: u64, number: u64) -> Packet<'b> {
        Packet { kind, id, number, body: &[] }
    }

    /// Appends it as a bulk string.
    pub fn encode(self, out: &mut Vec<u8>) {
        let parts = [&[self.kind as u8][..], &self.id.to_le_bytes(), &self.number.to_le_bytes(), self.body];
        encode_bulk(&parts, out);
    }

    /// Appends it as a request.
    pub fn encode_request(self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"*2\r\n");
        encode_bulk(&[COMMAND.as_bytes()], out);
        self.encode(out);
    }

    /// Reads the content of a bulk string.
    pub fn decode(mut body: &'b [u8]) -> Option<Packet<'b>> {
        use PacketKind::*;
        let kinds = [Greet, Write, Read, Watch, Unwatch, Ping, Answer, Changes, Gap, Leader];
        let kind = *kinds.get(usize::from(take::<1>(&mut body)?[0]))?;
        Some(Packet {
            kind,
            id: u64::from_le_bytes(take(&mut body)?),
            number: u64::from_le_bytes(take(&mut body)?),
            body,
        })
    }
}

pub(super) fn encode_bulk(parts: &[&[u8]], out: &mut Vec<u8>) {
    write!(out, "${}\r\n", parts.iter().map(|part| part.len()).sum::<usize>()).expect("memory takes it");
    parts.iter().for_each(|part| out.extend_from_slice(part));
    out.extend_from_slice(b"\r\n");
}

/// Takes the next whole packet of a node from the front of `input`, and passes over the `+OK` of a login.
///
/// # Errors
/// The node's error, or that it speaks another protocol.
pub(super) fn next_packet<'b>(input: &mut &'b [u8]) -> Result<Option<Packet<'b>>, String> {
    const LINE_BYTES_MAX: usize = 4096;
    let foreign = || {
        "it does not speak the protocol of ringraft's clients: give a node's client address, not that for its peers".to_owned()
    };
    *input = input.strip_prefix(b"+OK\r\n").unwrap_or(input);
    let Some(end) = input.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') else {
        return if input.len() < LINE_BYTES_MAX { Ok(None) } else { Err(foreign()) };
    };
    let (line, rest) = (String::from_utf8_lossy(input[..end].trim_ascii_end()), &input[end + 1..]);
    if let Some(error) = line.strip_prefix('-') {
        return Err(error.replace(char::is_control, " "));
    }
    let len = line
        .strip_prefix('$')
        .and_then(|len| len.parse::<usize>().ok())
        .filter(|len| *len < 1 << 30)
        .ok_or_else(foreign)?;
    let Some(behind) = rest.get(len + 2..) else { return Ok(None) };
    *input = behind;
    Packet::decode(&rest[..len]).map(Some).ok_or_else(foreign)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packet_is_read_once_it_is_whole_and_other_bytes_never_panic() {
        let (packet, mut bytes) =
            (Packet { kind: PacketKind::Gap, id: 1, number: 2, body: b"\r\n" }, b"+OK\r\n".to_vec());
        packet.encode(&mut bytes);
        assert_eq!(bytes, b"+OK\r\n$19\r\n\x08\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\r\n\r\n");
        assert!((0..bytes.len()).all(|end| next_packet(&mut &bytes[..end]) == Ok(None)));
        assert_eq!(next_packet(&mut &bytes[..]), Ok(Some(packet)));
        assert_eq!(next_packet(&mut &b"-NOAUTH no\r\n"[..]), Err("NOAUTH no".to_owned()));
        for (at, byte) in (0..bytes.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let changed = [&bytes[..at], &[byte], &bytes[at + 1..]].concat();
            assert!(
                next_packet(&mut &changed[..]).ok().flatten().is_none_or(|packet| packet.body.len() <= 2)
            );
        }
    }
}
