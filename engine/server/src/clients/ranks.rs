//! Delivers the messages of scripts and transactions in the order in which their group has run them.
//!
//! They come from the nodes of their clients, so one may overtake another. Each shard keeps an early one until those of lower
//! [rank](Rank) have come, and confirms it only then. The wait is bounded, because the node of a missing one may have died.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raft::Time;
use redis::Broadcast;
use redis::channels::Rank;

/// The longest wait for a lower rank. It ends well before the sender gives this node up.
const WAIT_MAX: Duration = Duration::from_millis(300);

/// Messages that wait for lower ranks.
pub(super) struct Early {
    pub(super) messages: Arc<Broadcast>,
    /// The number of their open broadcast.
    pub(super) number: u64,
    since: Time,
}

/// The order of one shard's deliveries.
#[derive(Default)]
pub(super) struct Ranks {
    /// For each group: the highest rank that need not wait.
    next: BTreeMap<u32, Rank>,
    early: BTreeMap<(Rank, u64), Early>,
}

impl Ranks {
    /// Takes messages, and returns all that are due now, in their order. Unless they `may_wait`, they are among those.
    pub(super) fn add(
        &mut self,
        rank: Rank,
        (messages, number): (Arc<Broadcast>, u64),
        now: Time,
        may_wait: bool,
    ) -> Vec<Early> {
        self.early.insert((rank, number), Early { messages, number, since: now });
        self.take_due(if may_wait { Rank { number: 0, ..rank } } else { rank })
    }

    /// Takes the messages whose wait is over, in their order.
    pub(super) fn take_overdue(&mut self, now: Time) -> Vec<Early> {
        let overdue = self.early.iter().filter(|(_, early)| early.since + WAIT_MAX <= now);
        let ranks: Vec<Rank> = overdue.map(|((rank, _), _)| *rank).collect();
        ranks.into_iter().flat_map(|rank| self.take_due(rank)).collect()
    }

    /// Stops waiting for the ranks below `reached`, and takes the messages of its group that lack no other.
    fn take_due(&mut self, reached: Rank) -> Vec<Early> {
        let next = self.next.entry(reached.group).or_insert(reached);
        *next = reached.max(*next);
        let (lowest, mut due) = ((Rank { term: 0, number: 0, ..reached }, 0), Vec::new());
        while let Some((&(rank, number), _)) = self.early.range(lowest..=(*next, u64::MAX)).next() {
            due.extend(self.early.remove(&(rank, number)));
            *next = Rank { number: rank.number.saturating_add(1), ..rank }.max(*next);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(due: &[Early]) -> Vec<u64> {
        due.iter().map(|early| early.number).collect()
    }

    /// The digits of `name` are its group, term and number.
    fn add(ranks: &mut Ranks, name: u32) -> Vec<u64> {
        let rank = Rank { group: name / 100, term: (name / 10 % 10).into(), number: (name % 10).into() };
        numbers(&ranks.add(rank, (Arc::new(Broadcast::KillScripts), name.into()), Time(0), true))
    }

    #[test]
    fn messages_wait_for_lower_ranks_of_their_group_until_a_new_term_or_their_time() {
        let ranks = &mut Ranks::default();
        let due = [112, 210, 111, 110, 114, 121, 113, 123].map(|name| add(ranks, name));
        assert_eq!(due, [&[][..], &[210], &[], &[110, 111, 112], &[], &[114], &[113], &[]]);
        assert!(ranks.take_overdue(Time(1)).is_empty());
        assert_eq!(numbers(&ranks.take_overdue(Time(0) + WAIT_MAX)), [121, 123]);
        assert_eq!([add(ranks, 124), add(ranks, 120)], [[124], [120]]);
    }
}
