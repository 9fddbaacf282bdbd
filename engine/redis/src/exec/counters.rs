//! The [statistics](CallStatistics) of one shard, which any shard can read. Only the first call of a command and errors take a lock.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::calls::{CallStatistics, Calls, Ending, bucket_of};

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
pub struct CountedCalls(Arc<Mutex<Listed>>);

impl CountedCalls {
    fn lock(&self) -> MutexGuard<'_, Listed> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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
        let listed = self.lock();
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
            ..listed.errors.clone()
        }
    }

    /// Counts an error reply.
    pub fn count_error(&self, reply: &[u8]) {
        self.lock().errors.count_error(reply);
    }

    /// See [`CallStatistics::error_counts`].
    pub fn error_counts(&self) -> (u64, u64) {
        self.lock().errors.error_counts()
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
        if other.errors_total > 0 {
            self.counted.lock().errors.add_errors(other);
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
