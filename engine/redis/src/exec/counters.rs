//! The [statistics](CallStatistics) of one shard, which any shard can read. Only the first call of a command takes a lock, and an
//! error with an unusual code.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::calls::{CallStatistics, Calls, Ending, bucket_of, code_of};

/// The codes of errors that a load may meet with each request.
const USUAL_CODES: [&str; 16] = [
    "ERR",
    "WRONGTYPE",
    "OOM",
    "NOSCRIPT",
    "MOVED",
    "CROSSSLOT",
    "CLUSTERDOWN",
    "TRYAGAIN",
    "TIMEOUT",
    "NOSPACE",
    "NOAUTH",
    "NOPERM",
    "EXECABORT",
    "BUSYKEY",
    "BUSYGROUP",
    "NOGROUP",
];

/// The [`Calls`] of one command. Aligned, so that two shards do not write to one cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Counters {
    within: [AtomicU64; 32],
    total_us: AtomicU64,
    rejected: AtomicU64,
    failed: AtomicU64,
}

#[derive(Debug, Default)]
struct Listed {
    commands: Vec<(&'static str, Arc<Counters>)>,
    errors: CallStatistics,
}

/// The reading side.
#[derive(Clone, Debug, Default)]
pub struct CountedCalls(Arc<Counted>);

#[derive(Debug, Default)]
#[repr(align(128))]
struct Counted {
    listed: Mutex<Listed>,
    usual_errors: [AtomicU64; USUAL_CODES.len()],
}

impl CountedCalls {
    fn lock(&self) -> MutexGuard<'_, Listed> {
        self.0.listed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The counts since the last reset.
    pub fn read(&self) -> CallStatistics {
        self.collect(|counter| counter.load(Relaxed))
    }

    /// Sets all counts to zero.
    pub fn reset(&self) {
        self.collect(|counter| counter.swap(0, Relaxed));
        self.lock().errors = CallStatistics::default();
    }

    fn collect(&self, read: fn(&AtomicU64) -> u64) -> CallStatistics {
        let (errors, listed) = (self.errors(read), self.lock());
        let calls = listed.commands.iter().map(|(name, counters)| {
            let Counters { within, total_us, rejected, failed } = &**counters;
            (
                *name,
                Calls {
                    within: within.each_ref().map(read),
                    total_us: read(total_us),
                    rejected: read(rejected),
                    failed: read(failed),
                },
            )
        });
        CallStatistics {
            commands: calls.filter(|(_, calls)| calls.count() + calls.rejected > 0).collect(),
            ..errors
        }
    }

    /// Counts an error reply.
    pub fn count_error(&self, reply: &[u8]) {
        self.count_errors(code_of(reply), 1);
    }

    fn count_errors(&self, code: &[u8], count: u64) {
        match USUAL_CODES.iter().position(|usual| usual.as_bytes() == code) {
            Some(place) => add(&self.0.usual_errors[place], count),
            None => self.lock().errors.count_errors(code, count),
        }
    }

    fn errors(&self, read: fn(&AtomicU64) -> u64) -> CallStatistics {
        let mut errors = CallStatistics::default();
        let usual = USUAL_CODES.iter().zip(self.0.usual_errors.iter().map(read));
        usual
            .filter(|(_, count)| *count > 0)
            .for_each(|(code, count)| errors.count_errors(code.as_bytes(), count));
        errors.add_errors(&self.lock().errors);
        errors
    }

    /// See [`CallStatistics::error_counts`].
    pub fn error_counts(&self) -> (u64, u64) {
        self.errors(|counter| counter.load(Relaxed)).error_counts()
    }
}

/// The counting side.
#[derive(Debug)]
pub struct CallCounter {
    commands: foldhash::HashMap<&'static str, Arc<Counters>>,
    counted: CountedCalls,
}

impl CallCounter {
    /// The only counter of these statistics.
    pub fn of(counted: &CountedCalls) -> CallCounter {
        CallCounter { commands: Default::default(), counted: counted.clone() }
    }

    fn counters(&mut self, name: &'static str) -> &Counters {
        self.commands.entry(name).or_insert_with(|| {
            let counters = Arc::default();
            self.counted.lock().commands.push((name, Arc::clone(&counters)));
            counters
        })
    }

    /// Counts calls of a command that ended alike.
    pub fn count(&mut self, name: &'static str, count: u64, took_us: u64, ending: Ending) {
        let counters = self.counters(name);
        match ending {
            Ending::Rejected => return add(&counters.rejected, count),
            Ending::Failed => add(&counters.failed, count),
            Ending::Done => {}
        }
        add(&counters.total_us, count.saturating_mul(took_us));
        add(&counters.within[bucket_of(took_us)], count);
    }

    /// Adds the counts of scripts.
    pub fn add(&mut self, other: &CallStatistics) {
        for (name, more) in &other.commands {
            let Counters { within, total_us, rejected, failed } = self.counters(name);
            let sums = [(total_us, more.total_us), (rejected, more.rejected), (failed, more.failed)];
            within.iter().zip(more.within).chain(sums).for_each(|(counter, more)| add(counter, more));
        }
        let mut without_code = other.errors_total;
        for (code, count) in &other.errors {
            self.counted.count_errors(code, *count);
            without_code = without_code.saturating_sub(*count);
        }
        if without_code > 0 {
            self.counted.lock().errors.errors_total += without_code;
        }
    }

    /// Adds the counts of another node, as far as they can be read.
    pub fn add_encoded(&mut self, bytes: &[u8]) {
        let mut errors = CallStatistics::default();
        errors.add_encoded(bytes, |name, count, ending| self.count(name, count, 0, ending));
        self.add(&errors);
    }
}

fn add(counter: &AtomicU64, more: u64) {
    if more > 0 {
        counter.fetch_add(more, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_sees_each_count_at_once_and_none_after_a_reset() {
        let (counted, mut right) = (CountedCalls::default(), CallStatistics::default());
        let mut counter = CallCounter::of(&counted);
        for (name, ending) in [("get", Ending::Done), ("get", Ending::Failed), ("set", Ending::Rejected)] {
            counter.count(name, 2, 0, ending);
            right.count(name, 2, 0, ending);
            assert_eq!(counted.read(), right);
        }
        right.count_error(b"-WRONGTYPE no");
        right.count_error(b"-MINE no");
        for add in [CallCounter::add, |counter: &mut CallCounter, all: &CallStatistics| {
            counter.add_encoded(&all.encode())
        }] {
            counted.reset();
            assert_eq!(counted.read(), CallStatistics::default());
            add(&mut counter, &right);
            assert_eq!(counted.read(), right);
        }
    }
}
