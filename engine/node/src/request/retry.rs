//! The reasons for which a request is retried. Such a request has taken no effect.

use net::ranges::RangeVersion;
use raft::GroupId;

use super::{Kind, Offer, Outcome, ReplyTo, encoded};

/// Why a request returns to its origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    /// This node does not lead in the request's term. The origin's router finds the leader.
    NotLeader,
    /// The leader holds too many requests. The origin's router waits for a moment.
    NoRoom,
    /// An earlier request of its origin is retried, and must not be overtaken.
    Order,
    /// It was planned for an earlier range of its group. Its connection plans it anew.
    Outdated,
    /// It is a script that needs other groups, or follows one. Its connection makes a transaction of it.
    CrossGroup,
}

impl Retry {
    /// The answer that asks for the retry. It carries the request unless the origin has kept that.
    pub(crate) fn answer(self, request @ (head, body): Offer<'_>) -> (Outcome, Vec<u8>) {
        match self {
            Retry::NotLeader | Retry::NoRoom | Retry::Order => {
                runtime::assert_in_tests!(head.is_forwarded, "a router holds the requests of its own node");
                (
                    Outcome::NotLeader,
                    if head.reply_to.origin().is_some() { Vec::new() } else { encoded(body) },
                )
            }
            Retry::Outdated => {
                runtime::mark!("range.outdated");
                (Outcome::Outdated, Retried::encode(request))
            }
            Retry::CrossGroup if head.is_forwarded => (Outcome::Spans, Vec::new()),
            Retry::CrossGroup => (Outcome::Spans, Retried::encode(request)),
        }
    }

    /// The answer to a request whose bytes are gone here: [`Retry::NotLeader`] if its origin has kept them, and else `refusal`.
    pub(crate) fn without_bytes(to: ReplyTo, refusal: Outcome) -> Outcome {
        if to.origin().is_some() { Outcome::NotLeader } else { refusal }
    }
}

/// The answer to a request that [spans](Outcome::Spans) groups or is [outdated](Outcome::Outdated): the whole request.
#[derive(Clone, Copy, Debug)]
pub struct Retried<'a> {
    /// Its group.
    pub group: GroupId,
    /// Its kind.
    pub kind: Kind,
    /// The version by which it was planned.
    pub version: RangeVersion,
    /// Its command or query.
    pub bytes: &'a [u8],
}

impl<'a> Retried<'a> {
    fn encode((head, body): Offer<'_>) -> Vec<u8> {
        [&[head.kind as u8][..], &head.version.0.to_le_bytes(), &head.group.0.to_le_bytes(), &encoded(body)]
            .concat()
    }

    /// Reads such an answer.
    pub fn decode(answer: &'a [u8]) -> Option<Retried<'a>> {
        let (&[kind, low, high, group @ ..], bytes) = answer.split_first_chunk::<7>()?;
        let (group, version) =
            (GroupId(u32::from_le_bytes(group)), RangeVersion(u16::from_le_bytes([low, high])));
        Some(Retried { group, kind: Kind::from_wire(kind)?, version, bytes })
    }
}
