//! How often each command was called, how long it took, and which errors came.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::base::pack::{self, Pack, put_number};
use crate::spec::{Registry, Specs};

/// The most kinds of errors that are counted, because scripts can make up any.
const ERROR_CODES_MAX: usize = 128;
const ERROR_CODE_BYTES_MAX: usize = 32;

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Without an error.
    Done,
    /// It was refused before it ran.
    Rejected,
    /// It ran into an error.
    Failed,
}

/// The calls of one command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Calls {
    /// The calls that ran, by the power of two of microseconds that bounds their time.
    pub(super) within: [u64; 32],
    pub(crate) total_us: u64,
    pub(crate) rejected: u64,
    pub(crate) failed: u64,
}

impl Calls {
    pub(crate) fn count(&self) -> u64 {
        self.within.iter().sum()
    }

    /// Times in microseconds, each with how many calls took no longer.
    pub(crate) fn histogram(&self) -> impl Iterator<Item = (u64, u64)> {
        (0..).zip(self.within).filter(|(_, count)| *count > 0).scan(0, |sum, (power, count): (u32, u64)| {
            *sum += count;
            Some((1 << power, *sum))
        })
    }
}

/// The place of a time in [`Calls::within`].
pub(super) fn bucket_of(took_us: u64) -> usize {
    took_us.min(1 << 31).next_power_of_two().ilog2() as usize
}

/// The first word of an error reply.
pub(super) fn code_of(reply: &[u8]) -> &[u8] {
    let end = reply.iter().take(ERROR_CODE_BYTES_MAX).position(|byte| *byte == b' ');
    end.and_then(|end| reply.get(1..end)).unwrap_or(b"ERR")
}

/// The calls and errors of a shard or of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallStatistics {
    pub(super) commands: foldhash::HashMap<&'static str, Calls>,
    pub(crate) errors: BTreeMap<Vec<u8>, u64>,
    pub(crate) errors_total: u64,
}

impl CallStatistics {
    /// Counts calls of a command that ended alike.
    pub fn count(&mut self, name: &'static str, count: u64, took_us: u64, ending: Ending) {
        let calls = self.commands.entry(name).or_default();
        match ending {
            Ending::Rejected => return calls.rejected += count,
            Ending::Failed => calls.failed += count,
            Ending::Done => {}
        }
        calls.total_us = calls.total_us.saturating_add(count.saturating_mul(took_us));
        calls.within[bucket_of(took_us)] += count;
    }

    /// Counts an error reply.
    pub fn count_error(&mut self, reply: &[u8]) {
        self.count_errors(code_of(reply), 1);
    }

    pub(super) fn count_errors(&mut self, code: &[u8], count: u64) {
        self.errors_total += count;
        self.count_code(code, count);
    }

    /// The number of all error replies, and of those that blame the cluster and not the command.
    pub fn error_counts(&self) -> (u64, u64) {
        let of_cluster = ["CLUSTERDOWN", "TRYAGAIN", "TIMEOUT", "NOSPACE"]
            .iter()
            .filter_map(|code| self.errors.get(code.as_bytes()));
        (self.errors_total, of_cluster.sum())
    }

    fn count_code(&mut self, code: &[u8], more: u64) {
        if let Some(count) = self.errors.get_mut(code) {
            *count += more;
        } else if self.errors.len() < ERROR_CODES_MAX {
            self.errors.insert(code.to_vec(), more);
        }
    }

    /// Adds the counts of another shard.
    pub fn add(&mut self, other: &CallStatistics) {
        for (name, more) in &other.commands {
            let calls = self.commands.entry(name).or_default();
            calls.within.iter_mut().zip(more.within).for_each(|(count, more)| *count += more);
            calls.total_us = calls.total_us.saturating_add(more.total_us);
            calls.rejected += more.rejected;
            calls.failed += more.failed;
        }
        self.add_errors(other);
    }

    pub(super) fn add_errors(&mut self, other: &CallStatistics) {
        other.errors.iter().for_each(|(code, more)| self.count_code(code, *more));
        self.errors_total += other.errors_total;
    }

    /// The counts without their times, for another node: the errors by code, then the calls by name.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_number(&mut out, self.errors_total);
        put_number(&mut out, self.errors.len() as u64);
        for (code, count) in &self.errors {
            pack::put(&mut out, code);
            put_number(&mut out, *count);
        }
        for (name, calls) in self.by_name() {
            pack::put(&mut out, name.as_bytes());
            for count in [calls.count() - calls.failed, calls.rejected, calls.failed] {
                put_number(&mut out, count);
            }
        }
        out
    }

    /// Adds the errors of another node, and passes its calls to `add_calls`, as far as they can be read. `None`: that was not to their end.
    pub fn add_encoded(
        &mut self,
        bytes: &[u8],
        mut add_calls: impl FnMut(&'static str, u64, Ending),
    ) -> Option<()> {
        let (pack, count) = (&mut Pack(bytes), |pack: &mut Pack<'_>| pack.number::<u32>().map(u64::from));
        self.errors_total += count(pack)?;
        for _ in 0..count(pack)? {
            self.count_code(pack.next().filter(|code| code.len() <= ERROR_CODE_BYTES_MAX)?, count(pack)?);
        }
        while !pack.0.is_empty() {
            let words: SmallVec<&[u8], 2> = pack.next()?.splitn(2, |byte| *byte == b'|').collect();
            let name = Registry::named(&words)?.full_name;
            for ending in [Ending::Done, Ending::Rejected, Ending::Failed] {
                add_calls(name, count(pack)?, ending);
            }
        }
        Some(())
    }

    pub(crate) fn by_name(&self) -> BTreeMap<&'static str, &Calls> {
        self.commands.iter().map(|(name, calls)| (*name, calls)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_travel_whole_or_as_far_as_their_bytes_go() {
        let mut counts = CallStatistics::default();
        counts.count("set", 300, 0, Ending::Done);
        counts.count("set", 2, 0, Ending::Rejected);
        counts.count("object|encoding", 1, 0, Ending::Failed);
        counts.count_error(b"-OOM no room\r\n");
        let bytes = counts.encode();
        for end in 0..=bytes.len() {
            let mut read = CallStatistics::default();
            let mut errors = CallStatistics::default();
            let is_read = errors
                .add_encoded(&bytes[..end], |name, count, ending| read.count(name, count, 0, ending))
                .is_some();
            read.add(&errors);
            let is_whole = is_read && read == counts;
            assert_eq!(is_whole, end == bytes.len());
        }
    }
}
