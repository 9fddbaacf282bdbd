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
//! | what became of the requests of a guest? | `[version 1][9]`, an inquiry | their outcomes |
//!
//! A release that does not know a request answers [`ControlAnswer::NotUnderstood`].

use std::time::Duration;

use raft::{Index, NodeId, Time};

use crate::base::level::Level;

const VERSION: u8 = 1;
const TRANSFER: u8 = 1;
const RAISE: u8 = 2;
const SERVES: u8 = 3;
const REPLICAS: u8 = 4;

/// Asks a group's leader where its log ends. The sender's earlier requests have their entries up to there, or never get any.
pub const FENCE_REQUEST: [u8; 2] = [VERSION, 5];

/// Asks the leader of group 0 to put the version of the machine in force that all members run.
pub const VERSION_REQUEST: [u8; 2] = [VERSION, 6];
/// Asks the leader of group 0 what its balancer finds, and what it waits for.
pub const BALANCE_REQUEST: [u8; 2] = [VERSION, 7];
/// Asks that balancer to begin no move for some seconds.
pub const HOLD_REQUEST: [u8; 2] = [VERSION, 8];

/// Stands in front of an [`Inquiry`](super::feed::Inquiry).
pub(crate) const INQUIRY_REQUEST: [u8; 2] = [VERSION, 9];

/// The limit for a wait for replicas, also one without a timeout. No idle connection lasts longer.
const REPLICAS_WAIT_MAX: Duration = Duration::from_secs(3600);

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
}

/// Asks a group's leader to transfer its leadership to `to`.
pub fn transfer_request(to: NodeId) -> Vec<u8> {
    let [low, high] = to.0.to_le_bytes();
    vec![VERSION, TRANSFER, low, high]
}

/// Asks the leader of group 0 to raise the cluster's feature level.
pub fn raise_request(to: Level) -> Vec<u8> {
    let [low, high] = to.0.to_le_bytes();
    vec![VERSION, RAISE, low, high]
}

/// The meaning of [`ControlAnswer::NotUnderstood`] as the answer to [`raise_request`].
pub const OLDER_LEADER: &str =
    "the node that leads the node directory (group 0) runs a release that supports level 1: update it first";

pub(crate) fn raise_target(bytes: &[u8]) -> Option<Level> {
    match bytes {
        [VERSION, RAISE, low, high] => Some(Level(u16::from_le_bytes([*low, *high]))),
        _ => None,
    }
}

/// Asks a group's leader whether it serves requests.
/// The outcome `Done` means yes, even from a release that does not know the request.
pub fn serves_request() -> Vec<u8> {
    vec![VERSION, SERVES]
}

/// Asks a group's leader how many other nodes have its whole present log.
/// It answers once `wanted` nodes do, or after `timeout`. Returns the extended deadline and the request.
pub fn replicas_request(deadline: Time, wanted: u64, timeout: Option<Duration>) -> (Time, Vec<u8>) {
    let wanted = u16::try_from(wanted).unwrap_or(u16::MAX);
    let timeout = timeout.unwrap_or(REPLICAS_WAIT_MAX).min(REPLICAS_WAIT_MAX);
    let millis = u32::try_from(timeout.as_millis()).expect("an hour at most");
    let bytes = [&[VERSION, REPLICAS][..], &wanted.to_le_bytes(), &millis.to_le_bytes()].concat();
    (deadline + timeout, bytes)
}

pub(crate) fn replicas_wanted(bytes: &[u8]) -> Option<(u16, Duration)> {
    let [VERSION, REPLICAS, low, high, millis @ ..] = bytes else { return None };
    let millis = u32::from_le_bytes(millis.try_into().ok()?);
    Some((u16::from_le_bytes([*low, *high]), Duration::from_millis(millis.into())))
}

/// The number in an answer to [`replicas_request`], or `known` if the leader does not know the request.
pub fn replicas_in_answer(answer: &[u8], known: u16) -> u16 {
    match *answer {
        [code, low, high] if code == ControlAnswer::Begun as u8 => u16::from_le_bytes([low, high]),
        [code] if code == ControlAnswer::NotUnderstood as u8 => known,
        _ => 0,
    }
}

/// The answer to [`FENCE_REQUEST`].
pub(crate) fn fence_answer(last: Index) -> Vec<u8> {
    [&[ControlAnswer::Begun as u8][..], &last.0.to_le_bytes()].concat()
}

/// The version in an answer to [`VERSION_REQUEST`].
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

/// The index in an answer to [`FENCE_REQUEST`].
pub fn fence_in_answer(answer: &[u8]) -> Option<Index> {
    let index = answer.strip_prefix(&[ControlAnswer::Begun as u8])?;
    Some(Index(u64::from_le_bytes(index.try_into().ok()?)))
}

pub(crate) fn transfer_target(bytes: &[u8]) -> Option<NodeId> {
    match bytes {
        [VERSION, TRANSFER, low, high] => Some(NodeId(u16::from_le_bytes([*low, *high]))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_round_trip_and_other_bytes_are_rejected() {
        assert_eq!(transfer_target(&transfer_request(NodeId(0x0102))), Some(NodeId(0x0102)));
        for bytes in
            [&b""[..], b"\x01\x01\x02", b"\x02\x01\x02\x01", b"\x01\x02\x02\x01", b"\x01\x01\x02\x01\x00"]
        {
            assert_eq!(transfer_target(bytes), None);
        }
        assert_eq!(raise_target(&raise_request(Level(0x0203))), Some(Level(0x0203)));
        assert_eq!(
            (transfer_target(&raise_request(Level(2))), raise_target(&transfer_request(NodeId(2)))),
            (None, None)
        );
        let (deadline, asked) = replicas_request(Time(5), 2, Some(Duration::from_millis(7)));
        assert_eq!((deadline, replicas_wanted(&asked)), (Time(7005), Some((2, Duration::from_millis(7)))));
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
