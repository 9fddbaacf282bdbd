//! Waiters whose keys are in several groups.
//!
//! Each attempt is part of a transaction. It borrows which keys are owed to earlier waiters, and its changes have a place for each
//! group, or the end of those places. A turn in any group starts the next attempt.

use std::collections::BTreeMap;

use net::resp::reply;
use raft::GroupId;

use super::{Place, Queues, TOO_MANY};
use crate::Ranges;
use crate::base::pack::{Pack, put_number};
use crate::base::slot::key_slot;
use crate::data::keyspace::Keyspace;
use crate::data::types::{Collection, Stream};
use crate::entry::wait::{Wait, Waiter, WaiterAction};
use crate::exec::waiting::{News, WAITS, Want};
use crate::exec::work::{attempt_call, wants_of};

fn empty_place(waiter: Waiter, db: u8) -> Place {
    Place { waiter, db, wants: Vec::new(), lapses_ms: 0, shares_keys: true }
}

impl Queues {
    /// Appends a flag for each key of an attempt, which says that it passes the key over, and one for a lack of room.
    pub(crate) fn lend_skips(&self, keys: &dyn Keyspace, wait: &Wait<'_>, out: &mut Vec<u8>) {
        let WaiterAction::Attempt(has_waited, call) = &wait.step else { return };
        let (ticket, mut place) = (self.tickets.get(&wait.waiter), empty_place(wait.waiter, call.db));
        for (key, want) in wants_of(call).unwrap_or_default().keys {
            let is_here = keys.slots().contains(&key_slot(key));
            let is_skipped = |supply: usize| {
                let queue = self.queues.get(&call.db).and_then(|keys| keys.get(key)?.all.get(&want));
                let queue = queue.filter(|queue| queue.len() >= supply).into_iter().flatten();
                let before = queue.take_while(|other| Some(*other) != ticket).take(supply.max(1)).count();
                before >= supply && (before > 0 || *has_waited != 0)
            };
            out.push((is_here && want.supply(keys, (call.db, key)).is_ok_and(is_skipped)).into());
            place.wants.extend(is_here.then(|| (key.to_vec(), want)));
        }
        out.push((ticket.is_none() && !self.has_room_for(&place)).into());
    }

    /// Gives a waiter the encoded place that a transaction has worked out. A waiter keeps the ticket that it has.
    pub fn join(&mut self, keys: &mut dyn Keyspace, place: &[u8]) {
        let Some(place) = Place::take(&mut Vec::new(), &mut Pack(place)) else { return };
        self.raise_epoch(place.waiter.home, 0);
        let ticket = self.remove(place.waiter).map_or_else(|| keys.draw(), |(ticket, _)| ticket);
        if self.has_room_for(&place) {
            self.enqueue(keys, ticket, place, &mut Vec::new());
        } else {
            self.news.push((place.waiter, News::Turn));
        }
    }
}

/// Runs an attempt on borrowed keys, and answers as a group would. `skips` has the joined [flags](Queues::lend_skips).
/// `change` gets each group in which the waiter takes an encoded place, or leaves its own.
pub(crate) fn attempt_across(
    keys: &mut dyn Keyspace,
    wait: &Wait<'_>,
    (map, skips): (&Ranges, &[u8]),
    mut change: impl FnMut(GroupId, Option<&[u8]>),
    out: &mut Vec<u8>,
) {
    let WaiterAction::Attempt(has_waited, call) = &wait.step else { return };
    let Some(wants) = wants_of(call) else { return };
    let is_set = |at: usize| skips.get(at).is_some_and(|flag| *flag != 0);
    attempt_call(call, keys, &(0..wants.keys.len()).map(is_set).collect::<Vec<_>>(), out);
    let mut waits = matches!(&out[..], b"*-1\r\n" | b"$-1\r\n");
    if waits {
        out.clear();
        waits = !is_set(wants.keys.len());
        if waits { out.extend([WAITS, 1]) } else { reply::error(out, format_args!("{TOO_MANY}")) }
    }
    let mut places = BTreeMap::<GroupId, Place>::new();
    for (key, mut want) in wants.keys.iter().cloned() {
        if let (true, Want::EntryBehind(id)) = (waits, &mut want) {
            id.get_or_insert_with(|| Stream::open(keys, (call.db, key)).unwrap_or_default().last_id).put(out);
        }
        let place =
            places.entry(map.group(key_slot(key))).or_insert_with(|| empty_place(wait.waiter, call.db));
        place.wants.push((key.to_vec(), want));
    }
    waits.then(|| wants.claims_in_ms(keys, call.db)).flatten().into_iter().for_each(|ms| put_number(out, ms));
    for (group, place) in places {
        if waits {
            let mut bytes = Vec::new();
            place.put(&mut BTreeMap::new(), &mut bytes);
            change(group, Some(&bytes));
        } else if *has_waited != 0 {
            change(group, None);
        }
    }
}
