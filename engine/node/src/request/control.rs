//! Control requests: questions to a group's leader that take no entry of its log.
//!
//! | request | bytes | answer behind the [`ControlAnswer`] byte |
//! |---|---|---|
//! | transfer leadership | `[version 1][1][node 2]` | |
//! | raise the feature level (group 0) | `[version 1][2][level 2]` | the reason of a refusal |
//! | does it serve requests? | `[version 1][3]` | |
//! | wait for replicas | `[version 1][4][wanted 2][milliseconds 4]` | their number, 2 bytes |
//! | fence | `[version 1][5]` | the leader's last index, 8 bytes |
//! | raise the machine's version (group 0) | `[version 1][6]` | that version in 4 bytes, or the reason of a refusal |
//! | how the balancer stands (group 0) | `[version 1][7]` | JSON |
//! | hold the balancer (group 0) | `[version 1][8]` | |
//! | what became of the requests of a guest? | `[version 1][9][term 8][oldest 8][after 8]` | their outcomes |
//! | where do the acknowledged writes end? | `[version 1][10][grant 8]` | a [`WritesEnd`], 8 bytes |
//!
//! A release that does not know a request answers [`ControlAnswer::NotUnderstood`].

use std::time::Duration;

use raft::{Index, NodeId, Term, Time};

use crate::base::level::Level;

const VERSION: u8 = 1;

/// The limit for a wait for replicas, also one without a timeout. No idle connection lasts longer.
const REPLICAS_WAIT_MAX: Duration = Duration::from_secs(3600);

/// A control request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// Transfer the leadership to this node.
    Transfer(NodeId),
    /// Group 0: raise the cluster's feature level.
    RaiseLevel(Level),
    /// Does the leader serve requests? The outcome `Done` means yes, even from a release that does not know the request.
    Serves,
    /// How many other nodes have the leader's whole present log?
    Replicas {
        /// It answers once this many do.
        wanted: u16,
        /// Or after this time.
        millis: u32,
    },
    /// Where does the log end? The sender's earlier requests have their entries up to there, or never get any.
    Fence,
    /// Group 0: put the version of the machine in force that all members run.
    RaiseVersion,
    /// Group 0: what does the balancer find, and what does it wait for?
    Balance,
    /// Group 0: have the balancer begin no move for some seconds.
    HoldBalancer,
    /// What has become of a guest's requests?
    Inquiry(Inquiry),
    /// Where does the log end, once it has the outcomes of the prepared transactions up to this grant? Their
    /// clients may have their replies already.
    WritesEnd(u64),
}

/// The answer to [`Control::WritesEnd`], or to [`Control::Fence`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WritesEnd {
    /// The leader's last index.
    At(Index),
    /// The newest grant of those transactions that still lack their outcome.
    BehindGrant(u64),
}

impl WritesEnd {
    pub(crate) fn encode(self) -> Vec<u8> {
        match self {
            WritesEnd::At(last) => fence_answer(last),
            WritesEnd::BehindGrant(grant) => ControlAnswer::Refused.with(&grant.to_le_bytes()),
        }
    }

    /// `None`: the bytes are no such answer.
    pub fn decode(answer: &[u8]) -> Option<WritesEnd> {
        match answer.strip_prefix(&[ControlAnswer::Refused as u8]) {
            Some(grant) => Some(WritesEnd::BehindGrant(u64::from_le_bytes(grant.try_into().ok()?))),
            None => fence_in_answer(answer).map(WritesEnd::At),
        }
    }
}

/// Asks which requests of a term have entries, from the number `oldest` on. Those entries come `after` the given one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inquiry {
    pub(crate) term: Term,
    pub(crate) oldest: u64,
    pub(crate) after: Index,
}

impl Control {
    /// Its bytes.
    pub fn encode(self) -> Vec<u8> {
        let (tag, fields) = match self {
            Control::Transfer(NodeId(to)) => (1, to.to_le_bytes().into()),
            Control::RaiseLevel(Level(to)) => (2, to.to_le_bytes().into()),
            Control::Serves => (3, Vec::new()),
            Control::Replicas { wanted, millis } => {
                (4, [&wanted.to_le_bytes()[..], &millis.to_le_bytes()].concat())
            }
            Control::Fence => (5, Vec::new()),
            Control::RaiseVersion => (6, Vec::new()),
            Control::Balance => (7, Vec::new()),
            Control::HoldBalancer => (8, Vec::new()),
            Control::Inquiry(Inquiry { term, oldest, after }) => {
                (9, [term.0, oldest, after.0].map(u64::to_le_bytes).concat())
            }
            Control::WritesEnd(grant) => (10, grant.to_le_bytes().into()),
        };
        [&[VERSION, tag], &fields[..]].concat()
    }

    /// `None`: this release does not know the request.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Control> {
        Some(match *bytes.strip_prefix(&[VERSION])? {
            [1, low, high] => Control::Transfer(NodeId(u16::from_le_bytes([low, high]))),
            [2, low, high] => Control::RaiseLevel(Level(u16::from_le_bytes([low, high]))),
            [3] => Control::Serves,
            [4, low, high, ref millis @ ..] => Control::Replicas {
                wanted: u16::from_le_bytes([low, high]),
                millis: u32::from_le_bytes(millis.try_into().ok()?),
            },
            [5] => Control::Fence,
            [6] => Control::RaiseVersion,
            [7] => Control::Balance,
            [8] => Control::HoldBalancer,
            [9, ref fields @ ..] => {
                let [term, oldest, after] = fields.as_chunks().0.first_chunk()?.map(u64::from_le_bytes);
                Control::Inquiry(Inquiry { term: Term(term), oldest, after: Index(after) })
            }
            [10, ref grant @ ..] => Control::WritesEnd(u64::from_le_bytes(grant.try_into().ok()?)),
            _ => return None,
        })
    }
}

/// The result of a control request. Its byte is below 32, so that it never looks like a RESP error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ControlAnswer {
    /// The request was accepted. For a transfer: it is under way, or the target leads already.
    Begun = 0,
    /// The transfer target is no voter of the group.
    NotAVoter = 1,
    /// The leader's release does not know the request.
    NotUnderstood = 2,
    /// A precondition is not met.
    Refused = 3,
}

impl ControlAnswer {
    /// Decodes the first byte of an answer.
    pub fn from_byte(byte: u8) -> ControlAnswer {
        match byte {
            0 => ControlAnswer::Begun,
            1 => ControlAnswer::NotAVoter,
            3 => ControlAnswer::Refused,
            _ => ControlAnswer::NotUnderstood,
        }
    }

    /// The answer that goes on with `rest`.
    pub(crate) fn with(self, rest: &[u8]) -> Vec<u8> {
        [&[self as u8], rest].concat()
    }
}

/// The meaning of [`ControlAnswer::NotUnderstood`] as the answer to [`Control::RaiseLevel`].
pub const OLDER_LEADER: &str =
    "the node that leads the node directory (group 0) runs a release that supports level 1: update it first";

/// Asks a group's leader how many other nodes have its whole present log.
/// It answers once `wanted` nodes do, or after `timeout`. Returns the extended deadline and the request.
pub fn replicas_request(deadline: Time, wanted: u64, timeout: Option<Duration>) -> (Time, Vec<u8>) {
    let wanted = u16::try_from(wanted).unwrap_or(u16::MAX);
    let timeout = timeout.unwrap_or(REPLICAS_WAIT_MAX).min(REPLICAS_WAIT_MAX);
    let millis = u32::try_from(timeout.as_millis()).expect("an hour at most");
    (deadline + timeout, Control::Replicas { wanted, millis }.encode())
}

/// The number in an answer to [`replicas_request`], or `known` if the leader does not know the request.
pub fn replicas_in_answer(answer: &[u8], known: u16) -> u16 {
    match *answer {
        [code, low, high] if code == ControlAnswer::Begun as u8 => u16::from_le_bytes([low, high]),
        [code] if code == ControlAnswer::NotUnderstood as u8 => known,
        _ => 0,
    }
}

/// The answer to [`Control::Fence`].
pub(crate) fn fence_answer(last: Index) -> Vec<u8> {
    ControlAnswer::Begun.with(&last.0.to_le_bytes())
}

/// The version in an answer to [`Control::RaiseVersion`].
///
/// # Errors
/// A sentence that tells the operator what to do first.
pub fn version_in_answer(answer: &[u8]) -> Result<u32, String> {
    match answer.split_first().map(|(code, rest)| (ControlAnswer::from_byte(*code), rest)) {
        Some((ControlAnswer::Begun, &[a, b, c, d])) => Ok(u32::from_le_bytes([a, b, c, d])),
        Some((ControlAnswer::Refused, reason)) => Err(String::from_utf8_lossy(reason).into_owned()),
        _ => Err("the node that leads the node directory (group 0) runs an older release of ringraft: update it first".to_owned()),
    }
}

/// The index in an answer to [`Control::Fence`].
pub fn fence_in_answer(answer: &[u8]) -> Option<Index> {
    let index = answer.strip_prefix(&[ControlAnswer::Begun as u8])?;
    Some(Index(u64::from_le_bytes(index.try_into().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_round_trip_and_other_bytes_are_rejected() {
        let inquiry = Inquiry { term: Term(2), oldest: 9, after: Index(7) };
        let all = [
            Control::Transfer(NodeId(0x0102)),
            Control::RaiseLevel(Level(3)),
            Control::Serves,
            Control::Replicas { wanted: 2, millis: 7 },
            Control::Fence,
            Control::RaiseVersion,
            Control::Balance,
            Control::HoldBalancer,
            Control::Inquiry(inquiry),
            Control::WritesEnd(7),
        ];
        for (tag, request) in (1..).zip(all) {
            assert_eq!((request.encode()[1], Control::decode(&request.encode())), (tag, Some(request)));
        }
        for bytes in [&[][..], &[1, 1, 2], &[2, 1, 2, 1], &[1, 1, 2, 1, 0], &[1, 9, 0], &[1, 10]] {
            assert_eq!(Control::decode(bytes), None);
        }
        assert_eq!(
            replicas_request(Time(5), 2, Some(Duration::from_millis(7))),
            (Time(7005), vec![1, 4, 2, 0, 7, 0, 0, 0])
        );
        let answers: [&[u8]; 4] = [&[0, 2, 0], &[2], b"-TIMEOUT x", &[]];
        assert_eq!(answers.map(|answer| replicas_in_answer(answer, 1)), [2, 1, 0, 0]);
        for handover in [
            ControlAnswer::Begun,
            ControlAnswer::NotAVoter,
            ControlAnswer::NotUnderstood,
            ControlAnswer::Refused,
        ] {
            assert_eq!(ControlAnswer::from_byte(handover as u8), handover);
        }
    }
}
