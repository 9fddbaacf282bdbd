//! Handshake messages as bytes: a 16-byte header, little-endian fields, zeros up to a multiple of 16.

use raft::NodeId;

use super::{Hello, Identity, JoinAnswer, JoinRequest, Kind, Message, Refused, Welcome};
use crate::forming::{FOUNDERS_MAX, Forming};
use crate::frame::padded;
use crate::password::Password;
use crate::wire::{ClusterId, Fields, HANDSHAKE_VERSION, HandshakeError, HandshakeFault, Writer};

/// The first bytes behind a message's checksum.
pub const HANDSHAKE_MAGIC: [u8; 4] = *b"rrhs";
/// Checksum, magic, version, kind, length.
pub const HANDSHAKE_HEADER_BYTES: usize = 16;
/// The longest message.
pub const HANDSHAKE_BYTES_MAX: usize = 40 << 10;

const KIND_HELLO: u16 = 1;
const KIND_WELCOME: u16 = 2;
/// Its layout stays as it is in all versions, so that a node of another version can read why it is refused.
const KIND_REFUSED: u16 = 3;
const KIND_JOIN_REQUEST: u16 = 4;
const KIND_JOIN_ANSWER: u16 = 5;
const KIND_JOIN_WITH_LOGIN: u16 = 6;
const KIND_FORMING_FIRST: u16 = 16;

pub(super) fn encode(message: &Message, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; HANDSHAKE_HEADER_BYTES]);
    let mut writer = Writer(out);
    let kind = match message {
        Message::Hello(hello) => {
            writer.u16(match hello.kind {
                Kind::Raft => 0,
                Kind::Snapshot => 1,
                Kind::RaftOfCopy => 2,
            });
            writer.u16(hello.wanted.0);
            writer.u16(hello.wanted_shard);
            identity_encode(&hello.caller, &mut writer);
            KIND_HELLO
        }
        Message::Welcome(welcome) => {
            identity_encode(&welcome.answerer, &mut writer);
            KIND_WELCOME
        }
        Message::Refused(refused) => {
            writer.u16(refused.code);
            writer.text(cut(&refused.reason, Refused::REASON_BYTES_MAX));
            writer.bytes(&refused.cluster_id.0);
            writer.u64(refused.directory_version);
            KIND_REFUSED
        }
        Message::JoinRequest(request) => {
            writer.u16(request.node.map_or(0, |node| node.0));
            writer.bytes(&[request.is_meant.into()]);
            writer.address(&request.peer);
            request.password.iter().for_each(|password| writer.bytes(password.bytes()));
            if request.password.is_some() { KIND_JOIN_WITH_LOGIN } else { KIND_JOIN_REQUEST }
        }
        Message::JoinAnswer(answer) => {
            writer.u16(answer.node.0);
            let count = u8::try_from(answer.others.len()).expect("they are few");
            writer.bytes(&[answer.verdict, answer.is_added.into(), count]);
            for (node, peer) in &answer.others {
                writer.u16(node.0);
                writer.address(peer);
            }
            KIND_JOIN_ANSWER
        }
        Message::Forming(forming) => KIND_FORMING_FIRST + forming.encode(&mut writer),
    };
    let message_bytes = padded(out.len() - start);
    assert!(message_bytes <= HANDSHAKE_BYTES_MAX, "every field of a handshake message is bounded");
    out.resize(start + message_bytes, 0);
    let bytes = &mut out[start..];
    bytes[4..8].copy_from_slice(&HANDSHAKE_MAGIC);
    bytes[8..10].copy_from_slice(&HANDSHAKE_VERSION.to_le_bytes());
    bytes[10..12].copy_from_slice(&kind.to_le_bytes());
    let message_bytes = u32::try_from(message_bytes).expect("bounded by HANDSHAKE_BYTES_MAX");
    bytes[12..16].copy_from_slice(&message_bytes.to_le_bytes());
    let checksum = crc32fast::hash(&bytes[4..]);
    bytes[0..4].copy_from_slice(&checksum.to_le_bytes());
}

pub(super) fn decode(input: &[u8]) -> Result<Option<(Message, usize)>, HandshakeError> {
    let fail = |at, fault| Err(HandshakeError { at, fault });
    let Some(header) = input.first_chunk::<HANDSHAKE_HEADER_BYTES>() else {
        return Ok(None);
    };
    // The magic comes before the checksum here, so that a stray browser is told at once what it reached; the
    // length needs no trust, as no message is long.
    let mut fields = Fields::new(header, 0);
    let stored = fields.u32("the checksum")?;
    let magic = fields.array("the magic")?;
    let version = fields.u16("the version")?;
    let kind = fields.u16("the kind")?;
    let message_bytes = fields.u32("the length")?;
    if magic != HANDSHAKE_MAGIC {
        return fail(4, HandshakeFault::Magic(magic));
    }
    let total = message_bytes as usize;
    if !(HANDSHAKE_HEADER_BYTES..=HANDSHAKE_BYTES_MAX).contains(&total) || padded(total) != total {
        return fail(12, HandshakeFault::Length(message_bytes));
    }
    let Some(bytes) = input.get(..total) else { return Ok(None) };
    let computed = crc32fast::hash(&bytes[4..]);
    if stored != computed {
        return fail(0, HandshakeFault::Checksum { stored, computed });
    }
    if version != HANDSHAKE_VERSION && kind != KIND_REFUSED {
        return fail(8, HandshakeFault::Version(version));
    }
    let mut fields = Fields::new(&bytes[HANDSHAKE_HEADER_BYTES..], HANDSHAKE_HEADER_BYTES);
    let message = body_decode(kind, &mut fields)?;
    fields.finish()?;
    Ok(Some((message, total)))
}

fn body_decode(kind: u16, fields: &mut Fields<'_>) -> Result<Message, HandshakeError> {
    Ok(match kind {
        KIND_HELLO => Message::Hello(Hello {
            kind: match fields.u16("the purpose")? {
                0 => Kind::Raft,
                1 => Kind::Snapshot,
                2 => Kind::RaftOfCopy,
                _ => return Err(fields.wrong("the purpose")),
            },
            wanted: NodeId(fields.u16("the wanted node")?),
            wanted_shard: fields.u16("the wanted shard")?,
            caller: identity_decode(fields)?,
        }),
        KIND_WELCOME => Message::Welcome(Welcome { answerer: identity_decode(fields)? }),
        KIND_REFUSED => {
            let code = fields.u16("the code")?;
            let reason = fields.text("the reason", Refused::REASON_BYTES_MAX)?;
            // It ends up in logs and on terminals.
            let shown = |c: char| if c.is_control() { ' ' } else { c };
            let reason = reason.chars().map(shown).collect();
            let cluster_id = ClusterId(fields.array("the cluster id")?);
            let directory_version = fields.u64("the directory version")?;
            Message::Refused(Refused { code, reason, cluster_id, directory_version })
        }
        KIND_JOIN_REQUEST | KIND_JOIN_WITH_LOGIN => Message::JoinRequest(JoinRequest {
            node: Some(NodeId(fields.u16("the node")?)).filter(|node| node.0 > 0),
            is_meant: fields.array("whether it is meant")? != [0],
            peer: fields.address("the peer address")?,
            password: (kind == KIND_JOIN_WITH_LOGIN)
                .then(|| fields.array("the password").map(Password::from_bytes))
                .transpose()?,
        }),
        KIND_JOIN_ANSWER => {
            let (node, [verdict, is_added, count]) =
                (NodeId(fields.u16("the node")?), fields.array("the verdict")?);
            if usize::from(count) >= FOUNDERS_MAX {
                return Err(fields.wrong("the number of members"));
            }
            let other = |_| Ok((NodeId(fields.u16("a member")?), fields.address("a member's address")?));
            let others = (0..count).map(other).collect::<Result<_, HandshakeError>>()?;
            Message::JoinAnswer(JoinAnswer { node, verdict, is_added: is_added != 0, others })
        }
        KIND_FORMING_FIRST.. => match Forming::decode(kind - KIND_FORMING_FIRST, fields)? {
            Some(forming) => Message::Forming(forming),
            None => return Err(HandshakeError { at: 10, fault: HandshakeFault::Kind(kind) }),
        },
        _ => return Err(HandshakeError { at: 10, fault: HandshakeFault::Kind(kind) }),
    })
}

fn identity_encode(identity: &Identity, writer: &mut Writer<'_>) {
    writer.bytes(&identity.cluster_id.0);
    writer.u64(identity.incarnation);
    writer.u64(identity.boot);
    writer.u64(identity.directory_version);
    writer.u32(identity.group_count);
    writer.u16(identity.node.0);
    writer.u16(identity.shard);
    writer.u16(identity.shard_count);
    writer.u16(identity.format_version);
    writer.address(&identity.client_address);
}

fn identity_decode(fields: &mut Fields<'_>) -> Result<Identity, HandshakeError> {
    Ok(Identity {
        cluster_id: ClusterId(fields.array("the cluster id")?),
        incarnation: fields.u64("the incarnation")?,
        boot: fields.u64("the boot number")?,
        directory_version: fields.u64("the directory version")?,
        group_count: fields.u32("the group count")?,
        node: NodeId(fields.u16("the node")?),
        shard: fields.u16("the shard")?,
        shard_count: fields.u16("the shard count")?,
        format_version: fields.u16("the format version")?,
        client_address: fields.address("the client address")?,
    })
}

/// The longest prefix of whole characters within `bytes_max`.
fn cut(text: &str, bytes_max: usize) -> &str {
    let mut end = text.len().min(bytes_max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}
