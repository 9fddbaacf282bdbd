//! The questions to a node itself, as it reads them.

use raft::GroupId;

use crate::balance::Report;
use crate::base::wire::Topic;
use crate::members::encoding::{Fields, Malformed};
use crate::request::ReplyTo;
use crate::request::bulletin::Bulletin;
use crate::request::feed::{Poll, Portion};
use crate::request::files::FilesRequest;
use crate::request::handover::Handover;

/// A question. Unless its variant names an answer, it gets an empty one.
pub(in crate::shard) enum Question<'a> {
    /// The answer is the node's wall clock: the milliseconds since 1970, in 8 bytes.
    Clock,
    /// The front answers it.
    Front(&'a [u8]),
    /// The leader of this group does long work, so its requests should wait.
    LongWork(GroupId),
    /// A leader hands over to this node.
    Handover(Handover),
    /// The load of a node, for the leader of group 0.
    Report(Report),
    /// What a shard's leaders tell the guests of their groups.
    Bulletins(Vec<(GroupId, Bulletin)>),
    /// A guest polls. An open question would keep the places of all later ones, so the portion is a question too.
    Poll(Poll),
    Portion(Portion),
    /// A guest asks for a backup. The answer is a [`FilesAnswer`](crate::request::files::FilesAnswer).
    Files(FilesRequest),
    BackupGoesOn,
    /// A peer's users and settings, which this node has asked for.
    Setup {
        version: u64,
        stored: &'a [u8],
    },
    /// The leader of a group has killed the script of this node's request `sequence`.
    Killed {
        group: GroupId,
        sequence: u64,
        answer: &'a [u8],
    },
}

impl Question<'_> {
    /// Reads a question whose answer goes to `reply_to`.
    pub(in crate::shard) fn read(
        topic: Topic,
        bytes: &[u8],
        reply_to: ReplyTo,
    ) -> Result<Question<'_>, Malformed> {
        let fields = &mut Fields(bytes);
        Ok(match topic {
            Topic::Clock => Question::Clock,
            Topic::Front => Question::Front(bytes),
            Topic::LongWork => Question::LongWork(GroupId(fields.u32()?)),
            Topic::Handover => Question::Handover(Handover::decode(bytes).ok_or(Malformed)?),
            Topic::Report => Question::Report(Report::decode(bytes).ok_or(Malformed)?),
            Topic::Bulletins => {
                let all = std::iter::from_fn(|| (!fields.0.is_empty()).then(|| Bulletin::read(fields)));
                Question::Bulletins(all.collect::<Result<_, _>>()?)
            }
            Topic::Poll => Question::Poll(Poll::read(fields)?),
            Topic::Portion => Question::Portion(Portion::read(fields)?),
            Topic::Files => Question::Files(FilesRequest::read(fields, reply_to)?),
            Topic::BackupGoesOn => Question::BackupGoesOn,
            Topic::Setup => Question::Setup { version: fields.u64()?, stored: fields.0 },
            Topic::Killed => {
                Question::Killed { group: GroupId(fields.u32()?), sequence: fields.u64()?, answer: fields.0 }
            }
        })
    }
}
