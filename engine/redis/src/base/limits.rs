//! What one request may take of a node, and the words of a refusal.
//!
//! A node's limits hold for reads and for [rehearsals](crate::rehearse). They never hold for an entry, whose effect must be
//! the same on every node: the leader [screens](crate::screen) a write before it appends it.

use std::cmp::Ordering;

use net::level::{Feature, Level};

use crate::base::dialect::Dialect;
use crate::base::errors::{Stop, TOO_LONG};

/// Longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 64 * 1024;

/// Longest value that stands whole under its key or in an element, in bytes. Below feature level 3 no string is longer.
pub const VALUE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Longest string, in bytes, as in Redis.
pub const STRING_BYTES_MAX: usize = 512 << 20;

/// Longest command or transaction, in bytes. It holds the longest string with its key and options.
pub const REQUEST_BYTES_MAX: usize = STRING_BYTES_MAX + (256 << 10);

/// Strings beyond [`VALUE_BYTES_MAX`].
pub const LONG_STRINGS: Feature = Feature { what: "a string of more than 16 MiB", needs: Level(3) };

/// Longest element of a collection, in bytes: a member, a field with its value, an entry of a stream. It holds the longest value.
pub const ELEMENT_BYTES_MAX: usize = VALUE_BYTES_MAX + 32 * 1024;

/// The latest deadline of a hash's field that Redis takes, in the year 4199.
pub const FIELD_DEADLINE_MS_MAX: u64 = (1 << 46) - 1;

/// The longest result of an entry that names no limit: what one frame between nodes carries, and above the longest value.
pub(crate) const RESULT_BYTES_MAX: usize = raft::COMMAND_BYTES_MAX;
const _: () = assert!(RESULT_BYTES_MAX > VALUE_BYTES_MAX + 64);

/// Entries that [carry the limit of their replies](crate::Command::Limited).
pub const LIMITED_ENTRIES: Feature = Feature { what: "an entry with a limit", needs: Level(3) };

/// A request may take this much on the smallest node: enough for the largest command and the largest string.
const MEMORY_BYTES_MIN: u64 = 64 << 20;

/// The part of a reply's limit that a stream's backlog leaves free, for the entry that crosses its bound.
const BEYOND_BACKLOG_BYTES: usize = RESULT_BYTES_MAX - RESULT_BYTES_MAX / 4;

/// How the refusals by a limit begin.
const REFUSALS: [&str; 6] = [
    "ERR the result is longer than ",
    "ERR the payload would be longer than ",
    "ERR Bad data format: a payload that expands",
    "ERR SORT stores at most ",
    "ERR the values are too long for LCS",
    "OOM the request needs more than ",
];

/// What one request may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The length of its reply.
    pub reply_bytes: usize,
    /// The memory for its work and for what it writes, beside the reply.
    pub memory_bytes: u64,
}

impl Default for Limits {
    /// Those of a machine without a node.
    fn default() -> Limits {
        Limits { reply_bytes: RESULT_BYTES_MAX, memory_bytes: 1 << 30 }
    }
}

impl Limits {
    /// The rules for an entry that names no limit. Released logs depend on them.
    pub const RELEASED: Limits = Limits::of_entry(RESULT_BYTES_MAX);

    /// The rules for an entry that names the length of a reply.
    pub const fn of_entry(reply_bytes: usize) -> Limits {
        Limits { reply_bytes, memory_bytes: u64::MAX }
    }

    /// The limits of a node whose process may take `memory_bytes`. Up to four shards may reach them at the same time.
    #[inline]
    pub fn of_node(reply_bytes: usize, memory_bytes: u64, shards: u16) -> Limits {
        let share = memory_bytes / 5 / u64::from(shards.clamp(1, 4));
        Limits { reply_bytes, memory_bytes: share.max(MEMORY_BYTES_MIN) }
    }

    /// The limits of one of the `workers` of a round, which share the memory of four shards.
    pub fn of_worker(of_node: Limits, workers: usize) -> Limits {
        Limits { memory_bytes: of_node.memory_bytes / workers.div_ceil(4) as u64, ..of_node }
    }

    /// The length from which XREAD and XREADGROUP give no further new entry: about 8 MiB under the released rules.
    pub(crate) const fn backlog_bytes(self) -> usize {
        self.reply_bytes.saturating_sub(BEYOND_BACKLOG_BYTES)
    }

    /// The limit of a reply whose entries a consumer can be given within the memory. An entry of 32 bytes takes up to 256.
    pub(crate) fn deliverable_reply_bytes(self) -> usize {
        let backlog_bytes = usize::try_from(self.memory_bytes / 8).unwrap_or(usize::MAX);
        backlog_bytes.saturating_add(BEYOND_BACKLOG_BYTES).min(self.reply_bytes)
    }

    /// The refusal of a longer reply.
    #[cold]
    pub(crate) fn too_long(self) -> String {
        let mib = self.reply_bytes >> 20;
        format!("ERR the result is longer than {mib} MiB: ask for fewer keys or elements at a time")
    }

    /// The refusal of a request that needs more memory.
    #[cold]
    pub fn too_large(self) -> String {
        let mib = self.memory_bytes >> 20;
        format!(
            "OOM the request needs more than {mib} MiB, which is what this node's memory allows one request; nothing was changed"
        )
    }

    /// Refuses work that takes `bytes` of memory, unless they fit.
    #[inline]
    pub(crate) fn reserve(self, bytes: u64) -> Result<(), Stop> {
        if bytes > self.memory_bytes { Err(self.too_large().into()) } else { Ok(()) }
    }
}

/// A comparison that counts as [work](runtime::pulse::work), for sorting that may take long.
pub(crate) fn pulsing<T>(compare: impl Fn(&T, &T) -> Ordering) -> impl Fn(&T, &T) -> Ordering {
    move |a, b| {
        runtime::pulse::work(1);
        compare(a, b)
    }
}

/// Long bytes in slices, each of which counts as [work](runtime::pulse::work).
pub(crate) fn pulsing_slices(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.chunks(64 << 10).inspect(|slice| runtime::pulse::work(slice.len() as u64 / 64))
}

/// Refuses a string of `len` bytes if a dialect does not allow it.
#[inline]
pub(crate) fn check_string(dialect: Dialect, len: usize) -> Result<(), Stop> {
    match dialect.probed("string_limit") {
        Dialect::Redis7 if len > VALUE_BYTES_MAX => Err(TOO_LONG.into()),
        _ if len > STRING_BYTES_MAX => {
            Err("ERR string exceeds maximum allowed size (proto-max-bulk-len)".into())
        }
        _ => Ok(()),
    }
}

/// The words of a command's reply, if a limit that Redis lacks has refused it. A transaction or script then ends whole.
pub(crate) fn refusal_in(reply: &[u8]) -> Option<String> {
    let words = reply.strip_prefix(b"-")?;
    let is_refusal = REFUSALS.iter().any(|start| words.starts_with(start.as_bytes()));
    is_refusal.then(|| String::from_utf8_lossy(words.trim_ascii_end()).into_owned())
}

/// How many databases a standalone server has.
pub const DATABASES: u8 = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_a_share_of_the_memory() {
        let mib = |memory: u64, shards| Limits::of_node(0, memory << 20, shards).memory_bytes >> 20;
        assert_eq!([mib(100, 1), mib(400, 1), mib(20_480, 1), mib(20_480, 16)], [64, 80, 4096, 1024]);
    }

    #[test]
    fn released_entries_keep_their_bound_on_a_backlog() {
        assert_eq!(Limits::RELEASED.backlog_bytes(), 8_404_992);
    }

    #[test]
    fn refusals_are_told_from_other_errors() {
        for words in [Limits::default().too_long(), Limits::default().too_large()] {
            assert_eq!(refusal_in(format!("-{words}\r\n").as_bytes()), Some(words));
        }
        assert_eq!(refusal_in(format!("-{}\r\n", crate::base::errors::WRONG_TYPE).as_bytes()), None);
    }
}
