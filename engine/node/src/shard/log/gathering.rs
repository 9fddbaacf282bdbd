//! How long a small batch stays open for more entries. Each batch costs a write and a sync on every node.

use std::time::Duration;

use raft::Time;

/// A batch of this size is written at once.
const BYTES_MAX: usize = 64 << 10;
/// A batch waits no longer for earlier ones, because a distant quorum would add its round trip once more.
const BEHIND_TIME_MAX: Duration = Duration::from_millis(2);
/// A batch for which nothing waits stays open for this long, so that the Commits of a transaction share the write of the next Prepares.
const UNAWAITED_TIME_MAX: Duration = Duration::from_millis(10);
/// Fewer connections are not waited for.
const WRITERS_MIN: usize = 16;
/// A batch waits no longer for connections.
const WRITERS_TIME_MAX: Duration = Duration::from_micros(500);
/// Each batch takes this part off the estimate of the writers.
const WRITERS_DECAY: usize = 16;
/// After this time without a batch the writers have left.
const WRITERS_SILENCE_MAX: Duration = Duration::from_millis(5);

/// The writes under way at the one leader that has entries in the open batch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UnderWay {
    /// Its entries in the open batch, and its earlier ones that have not committed.
    pub(crate) gathered: u64,
    pub(crate) issued: u64,
    /// The connections that wait for the open batch, and those that wait for any entry.
    pub(crate) gathered_connections: usize,
    pub(crate) connections: usize,
}

/// The open batch waits while it is smaller than what is on its way to a commit, or has less than half of the *writers*: the connections
/// that lately had writes under way at once. Those come back soon after their answers. A lone client meets neither rule.
#[derive(Default)]
pub(super) struct Gathering {
    /// Since when the batch waits, and until when at most.
    wait: Option<(Time, Time)>,
    writers: usize,
    writers_until: Option<Time>,
}

impl Gathering {
    /// Whether a batch of `bytes` stays open after this turn.
    pub(super) fn waits(&mut self, now: Time, bytes: usize, under_way: Option<UnderWay>) -> bool {
        let since = self.wait.take().map_or(now, |(since, _)| since);
        let Some(under_way) = under_way.filter(|_| bytes < BYTES_MAX) else { return false };
        let writers = if Some(now) < self.writers_until { self.writers } else { 0 };
        self.writers = writers.max(under_way.connections);
        let lacks_writers = self.writers >= WRITERS_MIN && under_way.gathered_connections < self.writers / 2;
        let until = match under_way.gathered < under_way.issued {
            true => since + BEHIND_TIME_MAX,
            false if lacks_writers => since + WRITERS_TIME_MAX,
            false => since,
        };
        if now < until {
            self.wait = Some((since, until));
            return true;
        }
        self.writers = if lacks_writers { 0 } else { self.writers - self.writers / WRITERS_DECAY };
        self.writers_until = Some(now + WRITERS_SILENCE_MAX);
        false
    }

    /// The same for a batch for which nothing waits.
    pub(super) fn defers(&mut self, now: Time, bytes: usize) -> bool {
        let since = self.wait.map_or(now, |(since, _)| since);
        self.wait = Some((since, since + UNAWAITED_TIME_MAX));
        now < since + UNAWAITED_TIME_MAX && bytes < BYTES_MAX
    }

    /// When the batch is written at the latest.
    pub(super) fn deadline(&self) -> Time {
        self.wait.map_or(Time::NEVER, |(_, until)| until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each connection has one write under way.
    fn waits(gathering: &mut Gathering, us: u64, gathered: usize, issued: usize) -> bool {
        let under_way = UnderWay {
            gathered: gathered as u64,
            issued: issued as u64,
            gathered_connections: gathered,
            connections: gathered + issued,
        };
        gathering.waits(Time(us), 100 * gathered, Some(under_way))
    }

    #[test]
    fn a_batch_waits_for_half_of_the_writers_and_once_for_writers_that_have_left() {
        let gathering = &mut Gathering::default();
        assert!(!waits(gathering, 0, 50, 0));
        assert!(waits(gathering, 300, 3, 0) && waits(gathering, 400, 20, 0) && !waits(gathering, 450, 25, 0));
        assert!(waits(gathering, 1000, 1, 0));
        assert_eq!(gathering.deadline(), Time(1500));
        assert!(!waits(gathering, 1500, 1, 0) && !waits(gathering, 1800, 1, 0));
        assert!(!waits(gathering, 2000, 50, 0) && !waits(gathering, 7000, 1, 0), "after a silence");
    }

    #[test]
    fn a_lone_client_does_not_wait_after_its_own_pipeline() {
        let gathering = &mut Gathering::default();
        let pipeline = UnderWay { gathered: 500, issued: 0, gathered_connections: 1, connections: 1 };
        assert!(!gathering.waits(Time(0), 50_000, Some(pipeline)) && !waits(gathering, 300, 1, 0));
    }

    #[test]
    fn a_batch_for_which_nothing_waits_goes_with_the_next_entry_or_at_its_time() {
        let gathering = &mut Gathering::default();
        assert!(gathering.defers(Time(0), 100) && gathering.defers(Time(9000), 200));
        assert_eq!(gathering.deadline(), Time(10_000));
        assert!(!waits(gathering, 9500, 1, 4) && gathering.defers(Time(12_000), 100));
        assert!(!gathering.defers(Time(22_000), 100));
    }

    #[test]
    fn a_batch_waits_behind_larger_ones_for_a_while() {
        let gathering = &mut Gathering::default();
        assert!(waits(gathering, 0, 1, 4) && !waits(gathering, 10, 4, 4));
        assert!(waits(gathering, 20, 1, 8) && !waits(gathering, 2020, 1, 8));
        assert_eq!(gathering.deadline(), Time::NEVER);
    }
}
