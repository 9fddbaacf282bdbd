//! What a backup asks about the files of a group, and the answers.

use std::time::Duration;

use net::ranges::{GroupRange, RangeVersion};
use raft::{GroupId, Index, NodeId};
use runtime::SocketId;
use snapshot::transfer::{FilesAsk, READ_BYTES_MAX};
use snapshot::{Manifest, SnapshotName};

use super::ReplyTo;
use crate::members::encoding::{Fields, Malformed, put_text, put_u16, put_u32, put_u64};

/// The files of a client are released after this idle time, so that a hung client cannot keep the disk full.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(30);

/// A client: the shard that serves it, and its connection there. `None`: the library.
pub type ClientId = Option<(u16, SocketId)>;

/// The client for which files are kept, with its node if that is another one.
pub(crate) type Asker = (Option<NodeId>, ClientId);

/// What the library asks its node's front for a backup of one *moment*. The answer is the reply of RINGRAFT MOMENT.
pub const MOMENT_QUESTION: &[u8] = b"moment";

/// One group in the reply of RINGRAFT MOMENT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMoment {
    /// Its range at that moment.
    pub range: GroupRange,
    /// The entry at which it was saved.
    pub index: Index,
}

impl GroupMoment {
    /// Its numbers in the reply, which has those of all groups in one array.
    pub fn to_numbers(&self) -> [u64; 5] {
        let GroupRange { group, slots, version } = &self.range;
        [group.0.into(), slots.start.into(), slots.end.into(), version.0.into(), self.index.0]
    }

    /// The groups of a reply's numbers.
    pub fn all_of(numbers: &[u64]) -> Option<Vec<GroupMoment>> {
        let one = |&[group, start, end, version, index]: &[u64; 5]| {
            let short = |number| u16::try_from(number).ok();
            let (group, slots) = (GroupId(short(group)?.into()), short(start)?..short(end)?);
            let range = GroupRange { group, slots, version: RangeVersion(short(version)?) };
            (!range.slots.is_empty()).then_some(GroupMoment { range, index: Index(index) })
        };
        let (all, []) = numbers.as_chunks() else { return None };
        all.iter().map(one).collect()
    }
}

/// A step by which a front has all groups of its node saved at one moment. It is repeated until it is [done](FilesAnswer::Frozen).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MomentStep {
    /// The shard begins no flush for a while, so that the group can begin one at once.
    Pause,
    /// The group begins a flush once it has applied this entry. The next list of its files, for the same client, is of that flush.
    Freeze(Index),
}

/// A client's request about the files of a group.
#[derive(Clone, Copy)]
pub struct FilesRequest {
    /// What it asks.
    pub ask: FilesAsk,
    /// What it asks of that group instead.
    pub moment: Option<MomentStep>,
    /// The client, for which files are kept.
    pub client: ClientId,
    /// Where the answer goes.
    pub reply_to: ReplyTo,
    /// Writes the answer in the client's protocol.
    pub encode: fn(FilesAnswer<'_>, &mut Vec<u8>),
}

impl FilesRequest {
    /// A request whose answer [`FilesAnswer::decode`] reads.
    pub fn of_library(ask: FilesAsk, reply_to: ReplyTo) -> FilesRequest {
        let encode = |answer: FilesAnswer<'_>, out: &mut Vec<u8>| match answer {
            FilesAnswer::Listed(manifest) => out.extend(manifest.encode().into_iter().chain([BYTES])),
            FilesAnswer::Frozen(index) => out.extend(index.0.to_le_bytes().into_iter().chain([BYTES])),
            FilesAnswer::Read(bytes) => out.extend(bytes.iter().chain(&[BYTES])),
            FilesAnswer::Requested | FilesAnswer::NoCheckpoint(_) | FilesAnswer::Later(_) => {}
            FilesAnswer::Failed(reason) => out.extend(reason.bytes()),
            FilesAnswer::NotKept(name) | FilesAnswer::Released(name) => {
                out.extend(format!("{} is kept no longer", name.file_name()).bytes())
            }
        };
        FilesRequest { ask, moment: None, client: None, reply_to, encode }
    }

    pub(crate) fn asker(&self) -> Asker {
        (if let ReplyTo::Peer { node, .. } = self.reply_to { Some(node) } else { None }, self.client)
    }

    /// Appends it for a holder of its group: `[has a client 1][shard 2][socket 8][kind 1]`, and then `[group 4][index 8]`, or for a read the
    /// name as text and `[offset 8][bytes 4]`.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        let (shard, socket) = self.client.unwrap_or((0, SocketId::NONE));
        out.push(self.client.is_some().into());
        put_u16(out, shard);
        put_u64(out, socket.to_bits());
        let (kind, index) = match (self.moment, self.ask) {
            (Some(MomentStep::Pause), _) => (0, Index::ZERO),
            (Some(MomentStep::Freeze(index)), _) => (1, index),
            (None, FilesAsk::Save(_)) => (2, Index::ZERO),
            (None, FilesAsk::List(_)) => (3, Index::ZERO),
            (None, FilesAsk::Read { name, offset, bytes }) => {
                out.push(4);
                put_text(out, &name.to_string());
                put_u64(out, offset);
                return put_u32(out, bytes);
            }
        };
        out.push(kind);
        put_u32(out, self.ask.group().0);
        put_u64(out, index.0);
    }

    /// Reads a request of another node, whose answer [`FilesAnswer::forward`] reads.
    pub(crate) fn read(fields: &mut Fields<'_>, reply_to: ReplyTo) -> Result<FilesRequest, Malformed> {
        let client = (fields.flag()?, (fields.u16()?, SocketId::from_bits(fields.u64()?)));
        let (ask, moment) = match fields.byte()? {
            4 => {
                let (name, offset) = (fields.text()?.parse().map_err(|_| Malformed)?, fields.u64()?);
                (FilesAsk::Read { name, offset, bytes: fields.u32()?.clamp(1, READ_BYTES_MAX) }, None)
            }
            kind => {
                let (group, index) = (GroupId(fields.u32()?), Index(fields.u64()?));
                let moment = [MomentStep::Pause, MomentStep::Freeze(index)].get(usize::from(kind)).copied();
                (if kind == 3 { FilesAsk::List(group) } else { FilesAsk::Save(group) }, moment)
            }
        };
        Ok(FilesRequest {
            ask,
            moment,
            client: client.0.then_some(client.1),
            reply_to,
            encode: |answer, out| answer.put(out),
        })
    }
}

/// The last byte of an answer to the library that has a manifest or a piece of a file. No text has it.
const BYTES: u8 = 0xff;

impl FilesAnswer<'_> {
    /// Appends it for a guest: its kind in one byte, and its field.
    fn put(self, out: &mut Vec<u8>) {
        let mut put = |kind: u8, field: &[u8]| {
            out.push(kind);
            out.extend_from_slice(field);
        };
        match self {
            FilesAnswer::Requested => put(0, &[]),
            FilesAnswer::Frozen(index) => put(1, &index.0.to_le_bytes()),
            FilesAnswer::Listed(manifest) => put(2, &manifest.encode()),
            FilesAnswer::Read(bytes) => put(3, bytes),
            FilesAnswer::NoCheckpoint(group) => put(4, &group.0.to_le_bytes()),
            FilesAnswer::NotKept(name) => put(5, name.to_string().as_bytes()),
            FilesAnswer::Released(name) => put(6, name.to_string().as_bytes()),
            FilesAnswer::Later(reason) => put(7, reason.as_bytes()),
            FilesAnswer::Failed(reason) => put(8, reason.as_bytes()),
        }
    }

    /// Reads the answer of a holder, and gives it to `take`. `None`: it is malformed.
    pub(crate) fn forward(answer: &[u8], take: impl FnOnce(FilesAnswer<'_>)) -> Option<()> {
        let (kind, field) = answer.split_first()?;
        let (manifest, text) =
            ((*kind == 2).then(|| Manifest::decode(field)), || String::from_utf8_lossy(field));
        take(match kind {
            0 => FilesAnswer::Requested,
            1 => FilesAnswer::Frozen(Index(u64::from_le_bytes(field.try_into().ok()?))),
            2 => FilesAnswer::Listed(manifest.as_ref()?.as_ref().ok()?),
            3 => FilesAnswer::Read(field),
            4 => FilesAnswer::NoCheckpoint(GroupId(u32::from_le_bytes(field.try_into().ok()?))),
            5 => FilesAnswer::NotKept(text().parse().ok()?),
            6 => FilesAnswer::Released(text().parse().ok()?),
            7 => FilesAnswer::Later(text().into_owned()),
            _ => FilesAnswer::Failed(text().into_owned()),
        });
        Some(())
    }

    /// The bytes in an answer to the library. `None`: there are none yet.
    ///
    /// # Errors
    /// The reason of a failure.
    pub fn decode(mut answer: Vec<u8>) -> Result<Option<Vec<u8>>, String> {
        match answer.pop_if(|last| *last == BYTES) {
            Some(_) => Ok(Some(answer)),
            None if answer.is_empty() => Ok(None),
            None => Err(String::from_utf8_lossy(&answer).into_owned()),
        }
    }
}

/// The answer to a [`FilesRequest`].
pub enum FilesAnswer<'a> {
    /// A checkpoint will be taken.
    Requested,
    /// A step of a moment is done, and the group has applied this entry.
    Frozen(Index),
    /// The files of the group's checkpoint, which are kept now.
    Listed(&'a Manifest),
    /// Bytes of a file.
    Read(&'a [u8]),
    /// The group has no checkpoint yet.
    NoCheckpoint(GroupId),
    /// The file was not listed for this client.
    NotKept(SnapshotName),
    /// The file was released while the read waited.
    Released(SnapshotName),
    /// A refusal that passes, with its reason.
    Later(String),
    /// Any other failure, with its reason.
    Failed(String),
}
