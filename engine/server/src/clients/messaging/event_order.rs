//! Puts the keyspace events of a transaction over groups back into their order.
//!
//! Each group tells its own when it applies its Commit. An event waits for the earlier ones of its transaction, and the later events
//! of its key wait behind it. The wait is bounded, because a replica may lag or skip the Commit by a snapshot.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use net::steps::TransactionId;
use raft::Time;
use redis::notice::{Event, Place};

/// The longest wait for the events of another group. The recovery of a transaction fits into it.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A transaction of which only some events are delivered.
struct Open {
    since: Time,
    /// The highest number that need not wait.
    next: usize,
    /// The keys whose first waiting event is of this transaction, by its number.
    waiting: BTreeMap<usize, Vec<u8>>,
}

/// The waiting events of a shard.
#[derive(Default)]
pub(crate) struct EventOrder {
    by_key: BTreeMap<Vec<u8>, VecDeque<Event>>,
    open: BTreeMap<TransactionId, Open>,
}

impl EventOrder {
    /// Whether an event has no part in any order.
    pub(crate) fn lets_pass(&self, event: &Event) -> bool {
        event.place.is_none() && !self.by_key.contains_key(&event.key)
    }

    /// Takes an event, and returns all that are due now.
    pub(crate) fn add(&mut self, event: Event, now: Time) -> Vec<Event> {
        if let Some(Place { id, .. }) = event.place {
            self.open.entry(id).or_insert(Open { since: now, next: 0, waiting: BTreeMap::new() });
        }
        let key = event.key.clone();
        self.by_key.entry(key.clone()).or_default().push_back(event);
        self.take_due([key].into())
    }

    /// Takes the events whose wait is over.
    pub(crate) fn take_overdue(&mut self, now: Time) -> Vec<Event> {
        let mut keys = VecDeque::new();
        self.open.retain(|_, open| {
            let is_over = open.since + WAIT_MAX <= now;
            if is_over {
                keys.extend(std::mem::take(&mut open.waiting).into_values());
            }
            !is_over
        });
        self.take_due(keys)
    }

    /// Takes the events of some keys that lack no other, and those that have waited for them.
    fn take_due(&mut self, mut keys: VecDeque<Vec<u8>>) -> Vec<Event> {
        let mut due = Vec::new();
        while let Some(key) = keys.pop_front() {
            let Some(events) = self.by_key.get_mut(&key) else { continue };
            if let Some(Place { id, number, is_last }) = events[0].place
                && let Some(open) = self.open.get_mut(&id)
            {
                if number > open.next {
                    open.waiting.insert(number, key);
                    continue;
                }
                open.next = number + 1;
                keys.extend(open.waiting.remove(&open.next));
                if is_last {
                    keys.extend(
                        self.open.remove(&id).into_iter().flat_map(|open| open.waiting.into_values()),
                    );
                }
            }
            due.extend(events.pop_front());
            if events.is_empty() {
                self.by_key.remove(&key);
            } else {
                keys.push_back(key);
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(events: &[Event]) -> String {
        events.iter().map(|event| &*event.name).collect()
    }

    #[test]
    fn an_event_waits_for_its_transaction_and_holds_up_only_its_key() {
        let mut order = EventOrder::default();
        let mut add = |name: &'static str, key: &str, place: Option<(u64, usize)>| {
            let place = place.map(|(nonce, number)| Place {
                id: TransactionId { age_ms: 0, nonce },
                number,
                is_last: number == 2,
            });
            names(&order.add(
                Event { name: name.into(), db: 0, key: key.into(), place, term: raft::Term(0) },
                Time(0),
            ))
        };
        assert_eq!([add("B", "b", Some((1, 1))), add("D", "b", None), add("X", "x", None)], ["", "", "X"]);
        assert_eq!([add("A", "a", Some((1, 0))), add("C", "a", Some((1, 2)))], ["ABD", "C"]);
        assert_eq!([add("E", "a", Some((2, 2))), add("F", "a", Some((3, 1))), add("G", "a", None)], [""; 3]);
        assert_eq!([Time(1), Time(0) + WAIT_MAX].map(|now| names(&order.take_overdue(now))), ["", "EFG"]);
        assert!(order.open.is_empty() && order.by_key.is_empty());
    }
}
