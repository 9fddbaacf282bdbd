//! Clients in a [blocking command](redis::waiting): when each tries again, and how its command ends.

use std::collections::BTreeMap;

use raft::{GroupId, Time};
use redis::waiting::{Blocked, Home, News, Step, Waiter};

use super::{Clients, STOPPING, UNKNOWN};
use crate::shard::request::{Kind, Outcome, ReplyTo};

/// A fence is sent again after so long: it may be lost as its attempt was.
const FENCE_US: u64 = 500_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// An attempt is under way.
    Asking,
    /// It waits for its turn.
    Parked,
    /// The outcome of its attempt is unknown. This node's replica tells it, at the latest with the fence of this epoch.
    Doubting { epoch: u64, fence_at: Time, until: Time },
}

struct Entry {
    /// The client's place in the table.
    slot: usize,
    command: Blocked,
    phase: Phase,
    ends_at: Option<Time>,
    /// The reply that ends it as soon as no attempt can take an element.
    ending: Option<&'static [u8]>,
    /// Its turn has come since its last attempt.
    is_called: bool,
    /// The replica has passed over entries since its last attempt, and so cannot end a doubt.
    has_missed_news: bool,
}

/// The blocked clients of a shard, by their waiters' numbers.
pub(super) struct Blocking {
    home: Home,
    entries: BTreeMap<u64, Entry>,
    last_number: u64,
    epoch: u64,
}

impl Blocking {
    pub(super) fn new(home: Home) -> Blocking {
        Blocking { home, entries: BTreeMap::new(), last_number: 0, epoch: 0 }
    }
}

impl Clients {
    /// Takes in a client's blocking command, and answers its waiter's number.
    pub(super) fn block(&mut self, slot: usize, command: Blocked) -> u64 {
        let timeout_us = command.timeout.and_then(|timeout| u64::try_from(timeout.as_micros()).ok());
        let ends_at = timeout_us.map(|us| Time(self.now.0.saturating_add(us)));
        let entry = Entry {
            slot,
            command,
            phase: Phase::Parked,
            ends_at,
            ending: None,
            is_called: true,
            has_missed_news: false,
        };
        self.blocking.last_number += 1;
        self.blocking.entries.insert(self.blocking.last_number, entry);
        self.directory.metrics(self.shard).blocking_commands.set(self.blocking.entries.len() as u64);
        self.blocking.last_number
    }

    /// Takes the next step of a waiter, if one is due.
    pub(super) fn advance_waiter(&mut self, number: u64) {
        let (waiter, epoch, now) =
            (Waiter { home: self.blocking.home, number }, self.blocking.epoch, self.now);
        let Some(entry) = self.blocking.entries.get_mut(&number) else { return };
        let (slot, group) = (entry.slot, entry.command.group);
        let Some(client) = &self.table[slot] else { return };
        let is_over = entry.ends_at.is_some_and(|at| at < now) || client.ended && entry.command.is_queued();
        let ending =
            entry.ending.or(self.is_stopping.then_some(STOPPING)).or(is_over.then_some(Blocked::TIMED_OUT));
        match (&mut entry.phase, ending) {
            (Phase::Parked, Some(reply)) => self.abandon(number, reply),
            (Phase::Parked, None) if entry.is_called => {
                (entry.phase, entry.is_called, entry.has_missed_news) = (Phase::Asking, false, false);
                let (reply_to, attempt) = (client.suspended_reply_to(), entry.command.attempt(waiter, epoch));
                self.ask_group(group, Kind::Write, reply_to, attempt);
            }
            (Phase::Doubting { until, .. }, _) if *until <= now || entry.has_missed_news => {
                self.abandon(number, UNKNOWN)
            }
            (Phase::Doubting { fence_at, .. }, _) if *fence_at <= now => {
                *fence_at = Time(now.0 + FENCE_US);
                self.ask_group(group, Kind::Write, ReplyTo::Nobody, Step::Fence.entry(waiter, epoch));
            }
            _ => {}
        }
    }

    /// The answer to a waiter's attempt.
    pub(super) fn attempted(&mut self, number: u64, outcome: Outcome, reply: &[u8]) {
        let Some(entry) = self.blocking.entries.get_mut(&number) else { return };
        let was_queued = entry.command.is_queued();
        entry.phase = Phase::Parked;
        match outcome {
            Outcome::Done if entry.command.waits_on(reply) => {
                let blocked = &self.directory.metrics(self.shard).blocked_clients;
                blocked.set(blocked.get() + u64::from(entry.command.is_queued() && !was_queued));
            }
            Outcome::Done => return self.end_waiter(number, reply),
            Outcome::Unknown => {
                self.blocking.epoch += 1;
                let until = Time(self.now.0 + self.deadline_us);
                entry.phase = Phase::Doubting { epoch: self.blocking.epoch, fence_at: self.now, until };
            }
            // It keeps its place through an election, and tries again with the next tick.
            Outcome::NotLeader | Outcome::Refused | Outcome::Busy if was_queued => {
                return entry.is_called = true;
            }
            _ => return self.abandon(number, reply),
        }
        self.advance_waiter(number);
    }

    /// What this node's replica says of a waiter.
    pub(super) fn hear_news(&mut self, waiter: Waiter, news: &News) {
        let Blocking { home, entries, .. } = &mut self.blocking;
        let Some(entry) = entries.get_mut(&waiter.number).filter(|_| waiter.home == *home) else { return };
        match (news, entry.phase) {
            (News::Served(reply), _) => return self.end_waiter(waiter.number, reply),
            (News::Turn, _) => entry.is_called = true,
            (News::Fenced(fenced), Phase::Doubting { epoch, .. }) if *fenced >= epoch => {
                (entry.phase, entry.is_called) = (Phase::Parked, true);
            }
            (News::Fenced(_), _) => {}
        }
        self.advance_waiter(waiter.number);
    }

    /// A group's replica has taken a snapshot in the place of entries.
    pub(super) fn missed_news(&mut self, group: GroupId) {
        for entry in self.blocking.entries.values_mut().filter(|entry| entry.command.group == group) {
            (entry.is_called, entry.has_missed_news) = (true, true);
        }
        self.advance_waiters();
    }

    pub(super) fn advance_waiters(&mut self) {
        let numbers: Vec<u64> = self.blocking.entries.keys().copied().collect();
        numbers.into_iter().for_each(|number| self.advance_waiter(number));
    }

    /// CLIENT UNBLOCK. Answers whether the client was blocked.
    pub(super) fn unblock(&mut self, slot: usize, reply: &'static [u8]) -> bool {
        let Some(number) = self.table[slot].as_ref().and_then(|client| client.waiter()) else { return false };
        self.blocking.entries.entry(number).and_modify(|entry| entry.ending = Some(reply));
        self.advance_waiter(number);
        true
    }

    /// Ends a waiter that was not served, and gives up its place.
    pub(super) fn abandon(&mut self, number: u64, reply: &[u8]) {
        let Some(entry) = self.blocking.entries.get(&number) else { return };
        let leave = Step::Leave.entry(Waiter { home: self.blocking.home, number }, self.blocking.epoch);
        self.ask_group(entry.command.group, Kind::Write, ReplyTo::Nobody, leave);
        self.end_waiter(number, reply);
    }

    fn end_waiter(&mut self, number: u64, reply: &[u8]) {
        let Some(entry) = self.blocking.entries.remove(&number) else { return };
        let metrics = self.directory.metrics(self.shard);
        metrics.blocking_commands.set(self.blocking.entries.len() as u64);
        metrics.blocked_clients.set(metrics.blocked_clients.get() - u64::from(entry.command.is_queued()));
        self.resume(entry.slot, reply);
    }
}
