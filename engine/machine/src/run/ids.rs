//! The replies to commands with an id. Those of today and yesterday are kept, by the log's time.

use crate::call::reply::NoValue;
use crate::format::FormatError;
use crate::state::reserved::Reserved;
use crate::state::{Keys, NotYet, VALUE_BYTES_MAX, Writes};

const DAY_MS: u64 = 24 * 3600 * 1000;

/// An id with its sequence number, if a command has one.
type Id<'b> = Option<(&'b [u8], u64)>;

/// The last sequence number of an id, and the reply that is kept with it.
pub(super) fn find<'k>(
    keys: &'k dyn Keys,
    unix_ms: u64,
    id: &[u8],
) -> Result<Option<(u64, &'k [u8])>, NotYet> {
    for day in [unix_ms, unix_ms.saturating_sub(DAY_MS)].map(|unix_ms| unix_ms / DAY_MS) {
        let stored = keys.value(&Reserved::Reply.key(day, id))?;
        if let Some((last, kept)) = stored.and_then(<[u8]>::split_first_chunk) {
            return Ok(Some((u64::from_le_bytes(*last), kept)));
        }
    }
    Ok(None)
}

/// Whether the command was applied before. Its reply is appended then.
pub(super) fn recall(keys: &dyn Keys, unix_ms: u64, id: Id<'_>, reply: &mut Vec<u8>) -> Result<bool, NotYet> {
    let Some((id, sequence)) = id else { return Ok(false) };
    let Some((last, kept)) = find(keys, unix_ms, id)? else { return Ok(false) };
    // The sender of a lower number has stopped waiting for it.
    reply.extend_from_slice(if last == sequence { kept } else { &[] });
    Ok(last >= sequence)
}

pub(super) fn remember(unix_ms: u64, id: Id<'_>, reply: &[u8], writes: &mut Writes) {
    let Some((id, sequence)) = id else { return };
    let is_kept = reply.len() <= VALUE_BYTES_MAX;
    let mut value = [&sequence.to_le_bytes()[..], if is_kept { reply } else { &[] }].concat();
    if !is_kept {
        NoValue::Unreadable(FormatError::new("it has more than 16 MiB, and was not kept for a repetition"))
            .encode(&mut value);
    }
    writes.keys.insert(Reserved::Reply.key(unix_ms / DAY_MS, id), Some(value));
}

/// Drops the replies before yesterday when a new day begins.
pub(super) fn forget(before_ms: u64, unix_ms: u64, writes: &mut Writes) {
    if unix_ms / DAY_MS > before_ms / DAY_MS {
        writes.clear(Reserved::Reply.key(0, b""), Some(Reserved::Reply.key(unix_ms / DAY_MS - 1, b"")));
    }
}
