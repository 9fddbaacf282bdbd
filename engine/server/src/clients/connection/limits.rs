//! The limits on all connections of a shard together, and on the size of a command. The back-pressure on a
//! single connection is in `connection.rs`.

use net::resp::{Limits, ProtocolError};

use super::errors::{STEP_TOO_LARGE, too_large, too_much_input};
use super::{Connection, Room, Usage};
use node::base::level::Level;
use node::options::budget;
use redis::Plan;

/// The least and the most firm requests of a connection.
const FIRM_REQUESTS_MIN: usize = 4;
const FIRM_REQUESTS_MAX: usize = 256;

/// Unanswered requests of a shard, at most. Further commands wait in their connections' input.
pub(crate) const SHARD_REQUESTS_MAX: usize = 64 << 10;

/// Bytes of a shard's large unanswered requests, at most; the last request may exceed it. It is a few times
/// the bytes that a disk writes during one request.
const SHARD_REQUEST_BYTES_MAX: usize = 8 << 20;

/// A connection with no more input than this is never ended for the shard's total.
const INPUT_BYTES_ALLOWED: usize = 4 << 20;

/// Buffered input of one connection, at most: more than clients send in one pipeline, and half of Redis's
/// limit.
const PIPELINE_BYTES_MAX: u64 = 512 << 20;

/// A command up to this size as sent meets no limit on sizes.
pub(crate) const USUAL_COMMAND_BYTES_MAX: usize = raft::COMMAND_BYTES_MAX / 8;

/// The limits on buffered input.
pub(crate) struct InputLimits {
    pub(crate) connection_bytes: usize,
    shard_bytes: usize,
}

impl InputLimits {
    /// Allows an eighth of the memory for one connection, and a quarter for all shards together.
    pub(crate) fn new(memory_bytes: u64, shards: u16) -> InputLimits {
        let of_one = (memory_bytes / 8).min(PIPELINE_BYTES_MAX);
        let of_all = (memory_bytes / 4 / u64::from(shards.max(1))).max(of_one);
        InputLimits {
            connection_bytes: usize::try_from(of_one).unwrap_or(usize::MAX),
            shard_bytes: usize::try_from(of_all).unwrap_or(usize::MAX),
        }
    }

    /// Ends the connection with an error if its input exceeds a limit.
    #[inline]
    pub(crate) fn enforce(&self, client: &mut Connection, shard: Usage) {
        let input_bytes = client.input.len() + client.session.queued_bytes();
        if input_bytes <= INPUT_BYTES_ALLOWED.min(self.connection_bytes) || client.is_closing() {
            return;
        }
        let all_bytes = shard.input_bytes - client.counted.input_bytes + input_bytes;
        // The parser bounds the command that is still arriving.
        if client.input.len().saturating_sub(client.input.need()) > self.connection_bytes {
            client.end_with(&too_much_input("one connection", self.connection_bytes));
        } else if all_bytes > self.shard_bytes && input_bytes > INPUT_BYTES_ALLOWED {
            client.end_with(&too_much_input("all connections of this port", self.shard_bytes));
        }
    }
}

/// How many more requests the shard may take before others are answered.
pub(crate) fn shard_room(shard: Usage) -> Room {
    let bytes = SHARD_REQUEST_BYTES_MAX.saturating_sub(shard.request_bytes);
    let requests = if bytes == 0 { 0 } else { SHARD_REQUESTS_MAX.saturating_sub(shard.requests) };
    Room { requests, bytes }
}

/// The limits on replies.
pub(crate) struct ReplyLimits {
    /// The longest reply that is put together from the answers of several groups.
    pub(crate) gathered_bytes: usize,
    /// Firm requests of one connection: as many as the shard's limit on unread bytes holds of the longest
    /// value.
    pub(crate) firm_requests: usize,
}

impl ReplyLimits {
    pub(crate) fn new(memory_bytes: u64, shards: u16) -> ReplyLimits {
        let unread_bytes = budget::unread_bytes_max(memory_bytes, shards);
        ReplyLimits {
            gathered_bytes: budget::reply_bytes_max(memory_bytes, Level::NEWEST),
            firm_requests: (unread_bytes / redis::ELEMENT_BYTES_MAX)
                .clamp(FIRM_REQUESTS_MIN, FIRM_REQUESTS_MAX),
        }
    }
}

/// The longest command or transaction of a node: a twelfth of its memory, because RESTORE holds four copies beside the store's half.
pub(crate) fn request_bytes_max(memory_bytes: u64, level: Level) -> usize {
    budget::reply_bytes_max(memory_bytes / 3 * 2, level).min(redis::REQUEST_BYTES_MAX)
}

/// The parser's limits on a node.
pub(crate) fn of_parser(memory_bytes: u64) -> Limits {
    redis::stages::parser_limits(request_bytes_max(memory_bytes, Level::NEWEST))
}

/// The error for a large command that the parser has taken, and that may not be so large. Only commands on keys may.
#[cold]
pub(crate) fn excess(words: &[&[u8]], bytes: usize, level: Level) -> Option<ProtocolError> {
    let usual = Limits::default();
    if !redis::stages::takes_lengths(words, level) {
        return Some(ProtocolError::BulkTooBig(usual.bulk_bytes_max));
    }
    let is_for_groups = redis::table::find(words[0]).is_some_and(|row| row.work.is_some());
    (bytes > usual.command_bytes_max as usize && !is_for_groups)
        .then_some(ProtocolError::RequestTooBig(usual.command_bytes_max))
}

/// The bytes of a plan's largest request.
pub(crate) fn request_bytes(plan: &Plan<'_>) -> usize {
    match plan {
        Plan::Ask(asked, _) => asked.bytes.len(),
        Plan::RunInEach(_, bytes, _) => bytes.len(),
        Plan::One(request) => request.command.encoded_bytes(),
        Plan::Scatter(requests, _) => {
            requests.iter().map(|request| request.command.encoded_bytes()).max().unwrap_or(0)
        }
        _ => 0,
    }
}

/// The error for the plan of a command of `bytes` as sent, if it has a request beyond `bytes_max`.
pub(crate) fn refusal(plan: &Plan<'_>, bytes: usize, bytes_max: usize) -> Option<Vec<u8>> {
    // A step adds some numbers to its command.
    if matches!(plan, Plan::Block(_) | Plan::Migrate(_)) && bytes > USUAL_COMMAND_BYTES_MAX {
        return Some(STEP_TOO_LARGE.to_vec());
    }
    (request_bytes(plan) > bytes_max).then(|| too_large(bytes_max))
}
