//! What a backup asks about the files of a group, and the answers.

use net::ranges::{GroupRange, RangeVersion};
use raft::{GroupId, Index};
use runtime::SocketId;
use snapshot::transfer::FilesAsk;
use snapshot::{Manifest, SnapshotName};

use super::ReplyTo;

/// A client: the shard that serves it, and its connection there. `None`: the library.
pub type ClientId = Option<(u16, SocketId)>;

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
}

/// The last byte of an answer to the library that has a manifest or a piece of a file. No text has it.
const BYTES: u8 = 0xff;

impl FilesAnswer<'_> {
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
