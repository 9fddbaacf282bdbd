//! Follows the [placing](crate::members::Placing): which groups this shard holds, and what it tells and hears as a holder and as a guest.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use raft::{EntryId, GroupId, HardState, Index, NodeId, Standing, Term, Time};
use runtime::Disk;

use super::replica::Holding;
use super::router::Gate;
use super::{Groups, Output};
use crate::members::Holders;
use crate::request::bulletin::Bulletin;
use crate::request::feed::{Poll, Portion};
use crate::shard::log::ShardLog;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// The time between two bulletins, and the same while the sum of all keys has a limit.
const INTERVAL: Duration = Duration::from_secs(1);
const LIMITED_INTERVAL: Duration = Duration::from_millis(100);

impl Groups {
    /// Starts, keeps or gives up a group's replica, as the table says.
    pub(super) fn follow_holders(&mut self, turn: &mut Turn, group: GroupId) {
        let (table, me) = (Arc::clone(&self.table), turn.node());
        let Some(holders) = table.placing.of(group).filter(|_| group != GroupId(0)) else { return };
        if holders.has(me) {
            self.gain_replica(turn, group);
        }
        let Some(number) = self.number_of(group) else { return };
        let replica = &mut self.replicas[number];
        let holding = if holders.keeps(me) { Holding::Lasting } else { Holding::Transient };
        // A replica that recovers from a rollback first makes its standing durable.
        let is_settled = || {
            replica.raft().standing() != Standing::Recovering
                || !self.dirty.has(number) && !replica.has_writes()
        };
        if !holders.has(me) && replica.raft().term() == Term(0) && is_settled() {
            let untouched = HardState { standing: replica.raft().standing(), ..HardState::default() };
            self.retire(turn, number);
            self.set_absent(turn, group, untouched);
        } else if replica.set_holding(holding, holders.order.and_then(|order| order.to)) {
            self.mark_dirty(number);
        }
    }

    /// The nodes whose replicas may rest on this shard's, or the other way round. `None`: all nodes.
    pub(in crate::shard) fn partners(&self, turn: &Turn) -> Option<BTreeSet<NodeId>> {
        let (placing, me) = (&self.table.placing, turn.node());
        let facts = placing.is_placed().then(|| turn.directory.groups.get(GroupId(0)))??;
        // Every node has a copy of group 0, and rests on its leader.
        let leader = facts.leader.filter(|leader| *leader != me || turn.shard != 0)?;
        let groups = self.hosted.iter().map(|(group, _)| group).filter(|group| *group != GroupId(0));
        let shared = groups.filter_map(|group| placing.of(group)).filter(|holders| holders.has(me));
        let nodes = shared.flat_map(|holders| {
            holders.voters.iter().copied().chain(holders.order.and_then(|order| order.to))
        });
        Some(nodes.chain([leader]).collect())
    }

    /// Ten times a second: drops the replicas that have moved away, and keeps feeds and polls going.
    pub(in crate::shard) fn review_holding<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        peers: &mut Peers,
    ) {
        if !self.table.placing.is_placed() {
            return;
        }
        let table = Arc::clone(&self.table);
        for group in self.hosted.ids() {
            self.follow_holders(turn, group);
            self.hosted[group].router.review_leader(turn);
            self.poll(turn, peers, group);
            if let Some(number) =
                self.number_of(group).filter(|number| self.replicas[*number].holding().is_placed())
            {
                self.replicas[number].serve_guests(turn.now, peers, true);
                table
                    .placing
                    .of(group)
                    .into_iter()
                    .for_each(|holders| self.drop_if_moved(turn, log, number, holders));
            }
        }
    }

    /// Has a guest poll its leader.
    pub(super) fn poll(&mut self, turn: &Turn, peers: &mut Peers, group: GroupId) {
        let (replica, router) = self.parts(group);
        router.poll(turn, peers, replica.is_some_and(|replica| replica.holding().stays()));
    }

    /// Drops a replica that no configuration names any more. The group keeps its term and vote, and a later replica will recover.
    fn drop_if_moved<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        number: usize,
        holders: &Holders,
    ) {
        let raft = self.replicas[number].raft_mut();
        // A longer log is that of a member of a later configuration.
        let is_named =
            holders.has(turn.node()) || EntryId::new(raft.last_term(), raft.last()) > holders.as_of;
        let goes = || holders.order.is_some_and(|order| order.from == Some(turn.node()));
        if is_named && !(goes() && runtime::mutant!("placing.named_copy_dropped")) {
            return;
        }
        if raft.is_leader() {
            raft.recover(turn.now);
            self.follow_core(log, number);
            return self.mark_dirty(number);
        }
        self.persist(log, number);
        let (old, router) = self.with_router(number);
        if old.has_writes() || old.is_busy() || router.guest().is_none() {
            return;
        }
        runtime::mark!("placing.dropped");
        tracing::info!(group = %old.group(), "has moved to other nodes");
        router.lose_track(&mut turn.answers);
        router.set_gate(Gate::Open);
        let group = old.group();
        let standing =
            if old.raft().standing() == Standing::Faulted { Standing::Faulted } else { Standing::Recovering };
        let mut hard_state =
            HardState { term: old.raft().term(), vote: old.raft().vote(), commit: Index::ZERO, standing };
        runtime::mutant!("placing.vote_forgotten" => hard_state = HardState::default());
        runtime::mutant!("placing.returning_votes" => hard_state.standing = HardState::default().standing);
        self.retire(turn, number);
        self.set_absent(turn, group, hard_state);
    }

    /// After a replica of a placed group has applied: serves its guests, and begins or ends this node's time as one. True: the node's
    /// clients have had the events that its machine has.
    pub(super) fn follow_guests(&mut self, turn: &Turn, peers: &mut Peers, number: usize) -> bool {
        let replica = &mut self.replicas[number];
        replica.serve_guests(turn.now, peers, false);
        let (group, leads) = (replica.group(), replica.raft().is_leader());
        let router = &mut self.hosted[group].router;
        let was_guest = router.guest().is_some();
        // A leader is announced once it can serve, and can answer inquiries.
        if leads && replica.applied().term == replica.raft().term() && replica.as_leader().announce() {
            self.posting.due.push(number);
        }
        match (was_guest, replica.holding().stays() || leads) {
            _ if replica.is_busy() => {}
            (false, false) => {
                router.become_guest(turn, group, replica.raft().leader(), replica.bulletin(turn))
            }
            (true, true) => {
                let fed = router
                    .end_as_guest(turn, replica.raft().applied_index(), |poll| replica.own_portion(poll));
                self.outputs.extend(fed.map(|fed| Output::Fed(group, fed)));
            }
            _ => {}
        }
        self.poll(turn, peers, group);
        was_guest
    }

    /// Sends the bulletins that are due.
    #[inline]
    pub(in crate::shard) fn post_bulletins(&mut self, turn: &Turn, peers: &mut Peers) {
        if self.table.placing.is_placed() && (turn.now >= self.posting.all_at || !self.posting.due.is_empty())
        {
            self.post_due(turn, peers);
        }
    }

    fn post_due(&mut self, turn: &Turn, peers: &mut Peers) {
        let mut due = std::mem::take(&mut self.posting.due);
        if turn.now >= self.posting.all_at {
            // They fall on the times of heartbeats, and share their frames.
            let interval = if turn.has_dataset_limit { LIMITED_INTERVAL } else { INTERVAL };
            let interval_us = u64::try_from(interval.as_micros()).expect("a second at most");
            (self.posting.all_at, due) =
                (Time((turn.now.0 / interval_us + 1) * interval_us), self.numbers().collect());
        }
        let leaders = due
            .into_iter()
            .map(|number| &self.replicas[number])
            .filter(|replica| replica.holding().is_placed() && replica.raft().is_leader());
        peers.post(
            turn.now,
            &Vec::from_iter(leaders.map(|replica| (replica.group(), replica.bulletin(turn)))),
        );
    }

    /// Repeats the bulletins and the polls that a link may have lost.
    pub(in crate::shard) fn greet_guests(&mut self, peers: &Peers, link: usize) {
        self.posting.all_at = Time(0);
        for group in self.hosted.ids().into_iter().filter(|group| peers.carries(link, *group)) {
            self.hosted[group].router.forget_poll(peers.peer(link).node);
        }
    }

    pub(in crate::shard) fn hear_bulletin(
        &mut self,
        turn: &Turn,
        peers: &mut Peers,
        leader: NodeId,
        (group, bulletin): (GroupId, Bulletin),
    ) {
        if let Some(hosted) = self.hosted.get_mut(group).filter(|hosted| hosted.router.guest().is_some()) {
            hosted.router.hear(turn, leader, bulletin);
            self.poll(turn, peers, group);
            self.mark_group(group);
        }
    }

    /// Takes the poll of a guest. Without a feed it is dropped, and the guest repeats it.
    pub(in crate::shard) fn hear_poll(&mut self, now: Time, guest: NodeId, poll: Poll) {
        if let Some(number) = self.number_of(poll.group) {
            self.replicas[number].add_poll(now, guest, poll);
            self.mark_dirty(number);
        }
    }

    pub(in crate::shard) fn hear_portion(&mut self, turn: &Turn, peers: &mut Peers, portion: Portion) {
        let group = portion.poll.group;
        if let Some(hosted) = self.hosted.get_mut(group) {
            self.outputs.extend(hosted.router.take_events(turn, portion).map(|fed| Output::Fed(group, fed)));
            self.poll(turn, peers, group);
        }
    }
}
