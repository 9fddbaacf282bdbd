//! Clients in a [blocking command](redis::waiting): when each tries again, and how its command ends.
//!
//! An element is offered to the oldest waiter, which among thousands is always about to time out. So a waiter whose turn has
//! come tries once more even after its time, and time-outs wait until the earlier ones have left the group's queues. Else
//! each turn would go to a waiter that has already left.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use net::steps::ACROSS;
use raft::{GroupId, Time};
use redis::waiting::{Blocked, Home, News, Waiter, WaiterAction};
use runtime::SocketId;

use crate::clients::connection::Connection;
use crate::clients::connection::errors::{STOPPING, UNKNOWN};
use crate::clients::connection::table::Connections;
use node::request::{Kind, Outcome, Purpose, ReplyTo, Ticket};

/// A fence is sent again after this long: it can be lost like the attempt before it.
const FENCE_US: u64 = 500_000;

/// A waiter whose keys have moved tries again with the next table of groups, or after this time.
const TABLE_WAIT: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// An attempt is in flight.
    Attempting,
    /// It waits for its turn.
    Parked,
    /// The outcome of its attempt is unknown. This node's replica reports it, at the latest when it applies
    /// the fence of this epoch.
    Uncertain { epoch: u64, fence_at: Time, until: Time },
}

/// One blocked client.
struct BlockedClient {
    /// The index of its connection.
    index: usize,
    socket: SocketId,
    command: Blocked,
    phase: Phase,
    ends_at: Option<Time>,
    /// When it tries again without a turn.
    retries_at: Option<Time>,
    /// The reply from CLIENT UNBLOCK. It ends the command as soon as no attempt can take an element.
    ending: Option<&'static [u8]>,
    /// Another attempt is due.
    is_due: bool,
    /// Its turn has come since its last attempt.
    has_turn: bool,
    /// The replica has skipped entries since the last attempt, so it cannot report an unknown outcome.
    has_missed_news: bool,
    /// The version of the table of groups by which its groups were chosen.
    table_version: u64,
}

impl BlockedClient {
    /// Chooses its groups by the newest table. It gives up the places that it has, which are for some of its keys only.
    fn regroup(&mut self, connections: &mut Connections, waiter: Waiter, epoch: u64) {
        if std::mem::replace(&mut self.table_version, connections.table.version) != connections.table.version
            && let Some(groups) = self.command.other_groups(&connections.table.ranges)
        {
            self.command.queued_in.retain(|group| !groups.contains(group));
            self.leave(connections, waiter, epoch);
            self.command.group = if let [group] = groups[..] { group } else { ACROSS };
            self.command.queued_in = groups;
            self.leave(connections, waiter, epoch);
        }
    }

    /// Gives up its places.
    fn leave(&self, connections: &mut Connections, waiter: Waiter, epoch: u64) {
        for group in &self.command.queued_in {
            connections.tell_group(
                self.socket,
                *group,
                Kind::Write,
                WaiterAction::Leave.entry(waiter, epoch),
            );
        }
    }
}

/// The blocked clients of a shard, by their waiters' numbers.
pub(crate) struct Blocking {
    home: Home,
    waiters: BTreeMap<u64, BlockedClient>,
    last_number: u64,
    /// Rises with every unknown outcome.
    epoch: u64,
    /// For each group: the turn of the last time-outs, and how many of their waiters are still in its queues.
    leaving: BTreeMap<GroupId, (Time, usize)>,
}

fn after(now: Time, span: Option<Duration>) -> Option<Time> {
    Some(Time(now.0.saturating_add(span?.as_micros().try_into().ok()?)))
}

impl Blocking {
    pub(crate) fn new(home: Home) -> Blocking {
        Blocking { home, waiters: BTreeMap::new(), last_number: 0, epoch: 0, leaving: BTreeMap::new() }
    }

    /// Adds a client's blocking command and returns its waiter's number.
    pub(crate) fn add(&mut self, connections: &Connections, index: usize, command: Blocked) -> u64 {
        let ends_at = after(connections.now, command.timeout);
        let blocked = BlockedClient {
            index,
            socket: connections[index].socket,
            command,
            phase: Phase::Parked,
            ends_at,
            retries_at: None,
            ending: None,
            is_due: true,
            has_turn: false,
            has_missed_news: false,
            table_version: connections.table.version,
        };
        self.last_number += 1;
        self.waiters.insert(self.last_number, blocked);
        connections.metrics().blocking_commands.set(self.waiters.len() as u64);
        self.last_number
    }

    /// Takes the next step of a waiter, if one is due.
    pub(crate) fn advance(&mut self, connections: &mut Connections, number: u64) {
        let (waiter, epoch, now) = (Waiter { home: self.home, number }, self.epoch, connections.now);
        let Some(blocked) = self.waiters.get_mut(&number) else { return };
        let (index, group) = (blocked.index, blocked.command.group);
        let Some(client) = connections.get(index) else { return };
        let is_held = |(at, _): &(Time, usize)| *at < now && now.0 < at.0 + connections.deadline_us;
        let is_over = blocked.ends_at.is_some_and(|at| at < now)
            && !blocked.has_turn
            && !self.leaving.get(&group).is_some_and(is_held);
        blocked.is_due |=
            blocked.retries_at.take_if(|at| *at < now).is_some() && !runtime::mutant!("waiting.never_claims");
        // A client that has only ended its input may still read, so it gets what is there already.
        let has_left = client.has_ended() && blocked.command.is_queued()
            || client.is_gone() && !runtime::mutant!("close.gone_client_pops");
        let ending = blocked
            .ending
            .or_else(|| blocked.is_due.then(|| client.session.denial_of(&blocked.command))?)
            .or(client.is_dismissed().then_some(STOPPING))
            .or(has_left.then_some(Blocked::TIMED_OUT));
        match (&mut blocked.phase, ending) {
            (Phase::Parked, Some(reply)) => self.abandon(connections, number, reply),
            // Its turn goes to the next waiter, and the stop closes its connection.
            (Phase::Parked, None) if connections.service.holds_pops && blocked.has_turn => {
                blocked.has_turn = false;
                blocked.leave(connections, waiter, epoch);
            }
            (Phase::Parked, None) if connections.service.holds_pops => {}
            (Phase::Parked, None) if is_over && group == ACROSS => {
                self.abandon(connections, number, Blocked::TIMED_OUT)
            }
            (Phase::Parked, None) if is_over => self.time_out(connections, waiter),
            (Phase::Parked, None) if blocked.is_due => {
                let (client, room) = connections.with_reply_room(index);
                if !room.reserve_attempt(client, !blocked.command.is_queued()) {
                    return;
                }
                (blocked.phase, blocked.is_due, blocked.has_missed_news) = (Phase::Attempting, false, false);
                blocked.has_turn = false;
                let (reply_to, attempt) =
                    (client.suspended_reply_to(), blocked.command.attempt(waiter, epoch));
                connections.touch(index); // its reservation counts from the next flush on
                blocked.regroup(connections, waiter, epoch);
                let group = blocked.command.group;
                connections.ask_by(
                    (group, connections.table.ranges.version(group)),
                    Kind::Write,
                    reply_to,
                    attempt,
                );
            }
            // A transaction has asked its groups already.
            (Phase::Uncertain { until, .. }, _)
                if *until <= now || blocked.has_missed_news || group == ACROSS =>
            {
                // A refusal stands in for the error, and is withheld.
                let reply = if connections.service.withholds_from(client) { STOPPING } else { UNKNOWN };
                self.abandon(connections, number, reply)
            }
            (Phase::Uncertain { fence_at, .. }, _) if *fence_at <= now => {
                *fence_at = Time(now.0 + FENCE_US);
                connections.tell_group(
                    client.socket,
                    group,
                    Kind::Write,
                    WaiterAction::Fence.entry(waiter, epoch),
                );
            }
            _ => {}
        }
    }

    /// Handles the answer to a waiter's attempt.
    pub(crate) fn on_answer(
        &mut self,
        connections: &mut Connections,
        number: u64,
        outcome: Outcome,
        reply: &[u8],
    ) {
        let Some(blocked) = self.waiters.get_mut(&number) else { return };
        let was_queued = blocked.command.is_queued();
        blocked.phase = Phase::Parked;
        connections[blocked.index].reservation.end_at(0);
        connections.touch(blocked.index); // messages may have waited for this answer
        match outcome {
            Outcome::Done if blocked.command.waits_on(reply) => {
                blocked.retries_at = after(connections.now, blocked.command.retries_after);
                let gauge = &connections.metrics().blocked_clients;
                gauge.set(gauge.get() + u64::from(blocked.command.is_queued() && !was_queued));
            }
            Outcome::Done => return self.end(connections, number, reply),
            Outcome::Unknown => {
                self.epoch += 1;
                let until = Time(connections.now.0 + connections.deadline_us);
                blocked.phase = Phase::Uncertain { epoch: self.epoch, fence_at: connections.now, until };
            }
            Outcome::Outdated => blocked.is_due = true,
            // It keeps its place through an election, and tries again with the next tick.
            Outcome::NotLeader | Outcome::Refused | Outcome::Busy if was_queued => {
                return blocked.is_due = true;
            }
            _ => return self.abandon(connections, number, reply),
        }
        self.advance(connections, number);
    }

    /// Handles news of a waiter from this node's replica.
    pub(crate) fn on_news(&mut self, connections: &mut Connections, waiter: Waiter, news: &News) {
        let Some(blocked) = self.waiters.get_mut(&waiter.number).filter(|_| waiter.home == self.home) else {
            return;
        };
        match (news, blocked.phase) {
            (News::Served(reply), _) => return self.end(connections, waiter.number, reply),
            (News::Turn, _) => (blocked.is_due, blocked.has_turn) = (true, true),
            // The old group may be gone, and would leave the outcome of an attempt unknown.
            (News::Moved, Phase::Parked) => {
                (blocked.retries_at, blocked.has_turn) = (Some(connections.now + TABLE_WAIT), true)
            }
            (News::Moved, _) => blocked.is_due = true,
            (News::Fenced(fenced), Phase::Uncertain { epoch, .. }) if *fenced >= epoch => {
                (blocked.phase, blocked.is_due) = (Phase::Parked, true);
            }
            (News::Fenced(_), _) => {}
            (News::TooLong, _) => blocked.has_missed_news = true,
        }
        self.advance(connections, waiter.number);
    }

    /// Makes the waiters of `group` try again: its replica has installed a snapshot and skipped their news.
    pub(crate) fn on_restored(&mut self, connections: &mut Connections, group: GroupId) {
        for blocked in self.waiters.values_mut().filter(|blocked| blocked.command.queued_in.contains(&group))
        {
            (blocked.is_due, blocked.has_missed_news) = (true, true);
        }
        self.advance_all(connections);
    }

    /// The numbers of the waiters that have a place in the queues of a selected group.
    pub(crate) fn queued_in(&self, is_selected: impl Fn(GroupId) -> bool) -> BTreeSet<u64> {
        let waits =
            |command: &Blocked| command.is_queued() && command.queued_in.iter().copied().any(&is_selected);
        self.waiters
            .iter()
            .filter(|(_, blocked)| waits(&blocked.command))
            .map(|(number, _)| *number)
            .collect()
    }

    /// Makes the waiters try again whose keys have gone to other groups.
    pub(crate) fn follow_table(&mut self, connections: &mut Connections) {
        for blocked in self.waiters.values_mut() {
            blocked.is_due |= blocked.command.other_groups(&connections.table.ranges).is_some();
        }
        self.advance_all(connections);
    }

    /// Lets the messages for a client pass its blocking command, if that is parked and the earlier replies have left. An
    /// attempt under way is waited for, so that its reply precedes the invalidations that it causes.
    #[cold]
    pub(crate) fn pass_messages(&self, client: &mut Connection) {
        let is_parked =
            |number| self.waiters.get(&number).is_some_and(|blocked| blocked.phase == Phase::Parked);
        let is_front = client.suspended.as_ref().is_some_and(|(reply, _)| *reply == client.replies.first());
        if is_front && client.waiter().is_some_and(is_parked) {
            client.replies.pass_front(&mut client.out);
        }
    }

    pub(crate) fn advance_all(&mut self, connections: &mut Connections) {
        let numbers: Vec<u64> = self.waiters.keys().copied().collect();
        numbers.into_iter().for_each(|number| self.advance(connections, number));
    }

    /// CLIENT UNBLOCK. Returns whether the client was blocked.
    pub(crate) fn unblock(
        &mut self,
        connections: &mut Connections,
        index: usize,
        reply: &'static [u8],
    ) -> bool {
        if let Some(wait) = connections[index].replica_wait() {
            wait.ending = Some(reply);
            connections.touch(index);
            return true;
        }
        let Some(number) = connections[index].waiter() else { return false };
        self.waiters.entry(number).and_modify(|blocked| blocked.ending = Some(reply));
        self.advance(connections, number);
        true
    }

    fn time_out(&mut self, connections: &mut Connections, waiter: Waiter) {
        let (blocked, now) = (&self.waiters[&waiter.number], connections.now);
        let group = blocked.command.group;
        let earlier = self.leaving.get(&group).filter(|(at, _)| *at == now).map_or(0, |(_, count)| *count);
        self.leaving.insert(group, (now, earlier + 1));
        let reply_to = ReplyTo::Client(Ticket::unawaited(blocked.socket, Purpose::Departure(group)));
        connections.ask_group(group, Kind::Write, reply_to, WaiterAction::Leave.entry(waiter, self.epoch));
        self.end(connections, waiter.number, Blocked::TIMED_OUT);
    }

    /// Notes that a waiter which has timed out has left a group's queues.
    #[cold]
    pub(crate) fn on_departure(&mut self, group: GroupId) {
        if let Some((at, count @ 2..)) = self.leaving.remove(&group) {
            self.leaving.insert(group, (at, count - 1));
        }
    }

    /// Ends a waiter that was not served, and removes it from the group's queues.
    pub(crate) fn abandon(&mut self, connections: &mut Connections, number: u64, reply: &[u8]) {
        let Some(blocked) = self.waiters.get(&number) else { return };
        blocked.leave(connections, Waiter { home: self.home, number }, self.epoch);
        self.end(connections, number, reply);
    }

    fn end(&mut self, connections: &mut Connections, number: u64, reply: &[u8]) {
        let Some(blocked) = self.waiters.remove(&number) else { return };
        let metrics = connections.metrics();
        metrics.blocking_commands.set(self.waiters.len() as u64);
        metrics.blocked_clients.set(metrics.blocked_clients.get() - u64::from(blocked.command.is_queued()));
        connections.resume(blocked.index, reply);
    }
}
