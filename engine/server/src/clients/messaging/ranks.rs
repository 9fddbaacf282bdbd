//! Delivers the messages of scripts and transactions in the order in which their group has run them.
//!
//! They come from the nodes of their clients, so one may overtake another. Each shard keeps an early one until those of lower
//! [rank](Rank) have come, and confirms it only then. The wait is bounded, because the node of a missing one may have died.
//! After a slot move the target group's messages also wait for the last ones of the source group. Those of a cross-group transaction
//! wait for the earlier ones of all its groups, and their later ones wait for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raft::Time;
use redis::Broadcast;
use redis::channels::Rank;

/// The longest wait for a lower rank. It ends well before the sender gives this node up.
const WAIT_MAX: Duration = Duration::from_millis(300);

/// Messages that wait for lower ranks.
pub(crate) struct Early {
    pub(crate) messages: Arc<Broadcast>,
    /// The number of their open broadcast.
    pub(crate) number: u64,
    since: Time,
    /// The ranks that other groups must reach first.
    awaited: Vec<Rank>,
}

/// The order of one shard's deliveries.
#[derive(Default)]
pub(crate) struct Ranks {
    /// For each group: the highest rank that need not wait.
    next: BTreeMap<u32, Rank>,
    early: BTreeMap<(Rank, u64), Early>,
}

impl Ranks {
    /// Takes messages, and returns all that are due now, in their order. Unless they `may_wait`, they are among those.
    pub(crate) fn add(
        &mut self,
        rank: Rank,
        (messages, number): (Arc<Broadcast>, u64),
        now: Time,
        may_wait: bool,
    ) -> Vec<Early> {
        let mut awaited = messages.awaited_ranks();
        awaited.retain(|_| may_wait && !runtime::mutant!("messages.source_not_awaited"));
        self.early.insert((rank, number), Early { messages, number, since: now, awaited });
        self.take_due(if may_wait { Rank { number: 0, ..rank } } else { rank })
    }

    /// Takes the messages whose wait is over, in their order.
    pub(crate) fn take_overdue(&mut self, now: Time) -> Vec<Early> {
        let overdue = self.early.iter().filter(|(_, early)| early.since + WAIT_MAX <= now);
        let ranks: Vec<Rank> =
            overdue.flat_map(|((rank, _), early)| early.awaited.iter().copied().chain([*rank])).collect();
        ranks.into_iter().flat_map(|rank| self.take_due(rank)).collect()
    }

    /// Stops waiting for the ranks below `reached`, and takes the messages that lack no other.
    fn take_due(&mut self, reached: Rank) -> Vec<Early> {
        self.reach(reached);
        let mut due = Vec::new();
        while let Some((rank, number)) = self.first_due() {
            due.extend(self.early.remove(&(rank, number)));
            self.reach(Rank { number: rank.number.saturating_add(1), ..rank });
        }
        due
    }

    fn reach(&mut self, rank: Rank) {
        let next = self.next.entry(rank.group).or_insert(rank);
        *next = rank.max(*next);
    }

    /// Finds a group whose first messages are due.
    fn first_due(&self) -> Option<(Rank, u64)> {
        let is_reached = |rank: Rank| self.next.get(&rank.group).is_some_and(|next| rank <= *next);
        let first_from = |group| self.early.range((Rank { group, term: 0, number: 0 }, 0)..).next();
        let mut firsts =
            std::iter::successors(first_from(0), |((rank, _), _)| first_from(rank.group.checked_add(1)?));
        firsts
            .find(|((rank, _), early)| is_reached(*rank) && early.awaited.iter().copied().all(is_reached))
            .map(|(key, _)| *key)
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
