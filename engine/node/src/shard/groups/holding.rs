//! Follows the [placing](crate::members::Placing): which groups this shard holds, and what it tells and hears as a holder and as a guest.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::{EntryId, GroupId, HardState, Index, NodeId, Standing, Term, Time};
use raftlog::RecoveredGroup;
use runtime::Disk;

use super::replica::Holding;
use super::replica::feed::Feed;
use super::router::Gate;
use super::{Groups, Output};
use crate::app::Dataset;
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
    /// Has a replica take the part that the table gives this node.
    pub(super) fn follow_holders(&mut self, turn: &Turn, number: usize) {
        let (replica, me) = (&self.replicas[number], turn.node());
        let Some(holders) = self.table.placing.of(replica.group).filter(|_| replica.group != GroupId(0))
        else {
            return;
        };
        let is_untouched = replica.raft.term() == Term(0);
        let is_held = if holders.has(me) {
            replica.holding.is_held() || !self.follows_retired(number)
        } else {
            replica.holding.is_held() && !is_untouched
        };
        let holding = match is_held {
            false => Holding::Absent,
            true if holders.keeps(me) => Holding::Lasting,
            true => Holding::Transient,
        };
        let replica = &mut self.replicas[number];
        replica.receiver = holders.order.and_then(|order| order.to);
        if std::mem::replace(&mut replica.holding, holding) == holding {
            return;
        }
        // The entry of a paused task is in no feed.
        let after = if replica.is_busy() {
            EntryId::new(replica.raft.term(), replica.raft.applied_index().next())
        } else {
            replica.applied()
        };
        replica.feed = is_held.then(|| replica.feed.take().unwrap_or_else(|| Box::new(Feed::new(after))));
        self.mark_dirty(number);
    }

    /// The nodes whose replicas may rest on this shard's, or the other way round. `None`: all nodes.
    pub(in crate::shard) fn partners(&self, turn: &Turn) -> Option<BTreeSet<NodeId>> {
        let (placing, me) = (&self.table.placing, turn.node());
        let facts = placing.is_placed().then(|| turn.directory.groups.get(GroupId(0)))??;
        // Every node has a copy of group 0, and rests on its leader.
        let leader = facts.leader.filter(|leader| *leader != me || turn.shard != 0)?;
        let groups =
            self.numbers().map(|number| self.replicas[number].group).filter(|group| *group != GroupId(0));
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
        let table = std::sync::Arc::clone(&self.table);
        for number in self.numbers().filter(|_| table.placing.is_placed()) {
            self.follow_holders(turn, number);
            let replica = &mut self.replicas[number];
            replica.router.review_leader(turn);
            replica.poll(turn, peers);
            replica.serve_guests(turn.now, peers, true);
            if let Some(holders) = table
                .placing
                .of(replica.group)
                .filter(|_| replica.holding.is_placed() && replica.holding.is_held())
            {
                self.drop_if_moved(turn, log, number, holders);
            }
        }
    }

    /// Puts an empty replica in the place of one that no configuration names any more. It keeps term and vote, and will recover.
    fn drop_if_moved<D: Disk>(
        &mut self,
        turn: &mut Turn,
        log: &mut ShardLog<D>,
        number: usize,
        holders: &Holders,
    ) {
        let raft = &mut self.replicas[number].raft;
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
        let old = &mut self.replicas[number];
        if old.has_writes() || old.is_busy() || old.router.guest().is_none() {
            return;
        }
        runtime::mark!("placing.dropped");
        tracing::info!(group = %old.group, "has moved to other nodes");
        old.router.lose_track(&mut turn.answers);
        old.router.set_gate(Gate::Open);
        let (group, router, share) =
            (old.group, std::mem::take(&mut old.router), std::mem::take(&mut old.share));
        let standing =
            if old.raft.standing() == Standing::Faulted { Standing::Faulted } else { Standing::Recovering };
        let mut hard_state =
            HardState { term: old.raft.term(), vote: old.raft.vote(), commit: Index::ZERO, standing };
        runtime::mutant!("placing.vote_forgotten" => hard_state = HardState::default());
        runtime::mutant!("placing.returning_votes" => hard_state.standing = HardState::default().standing);
        (old.dataset, old.feed) = (Dataset::default(), None);
        self.retire(turn, number);
        self.recovered.push((
            RecoveredGroup { group, hard_state, ..RecoveredGroup::default() },
            self.new_machine(group),
        ));
        let number = self.start_replica(turn, group, false);
        let empty = &mut self.replicas[number];
        (empty.router, empty.share) = (router, share);
        self.list_live();
    }

    /// After a replica of a placed group has applied: serves its guests, and begins or ends this node's time as one. True: the node's
    /// clients have had the events that its machine has.
    pub(super) fn follow_guests(&mut self, turn: &Turn, peers: &mut Peers, number: usize) -> bool {
        let replica = &mut self.replicas[number];
        replica.serve_guests(turn.now, peers, false);
        let (was_guest, leads) = (replica.router.guest().is_some(), replica.raft.is_leader());
        // A leader is announced once it can serve, and can answer inquiries.
        if leads
            && replica.announced < replica.applied().term
            && replica.applied().term == replica.raft.term()
        {
            replica.announced = replica.raft.term();
            self.posting.due.push(number);
        }
        match (was_guest, replica.holding.stays() || leads) {
            _ if replica.is_busy() => {}
            (false, false) => replica.become_guest(turn),
            (true, true) => {
                self.outputs.extend(replica.end_as_guest(turn).map(|fed| Output::Fed(replica.group, fed)))
            }
            _ => {}
        }
        replica.poll(turn, peers);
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
            .filter(|replica| replica.holding.is_placed() && replica.raft.is_leader());
        peers.post(turn.now, &Vec::from_iter(leaders.map(|replica| (replica.group, replica.bulletin(turn)))));
    }

    /// Repeats the bulletins and the polls that a link may have lost.
    pub(in crate::shard) fn greet_guests(&mut self, peers: &Peers, link: usize) {
        self.posting.all_at = Time(0);
        for replica in self
            .replicas
            .iter_mut()
            .filter(|replica| replica.router.guest().is_some() && peers.carries(link, replica.group))
        {
            replica.router.forget_poll(peers.peer(link).node);
        }
    }

    pub(in crate::shard) fn hear_bulletin(
        &mut self,
        turn: &Turn,
        peers: &mut Peers,
        leader: NodeId,
        (group, bulletin): (GroupId, Bulletin),
    ) {
        if let Some(number) =
            self.number_of(group).filter(|number| self.replicas[*number].router.guest().is_some())
        {
            self.replicas[number].router.hear(turn, leader, bulletin);
            self.replicas[number].poll(turn, peers);
            self.mark_dirty(number);
        }
    }

    /// Takes the poll of a guest. Without a feed it is dropped, and the guest repeats it.
    pub(in crate::shard) fn hear_poll(&mut self, now: Time, guest: NodeId, poll: Poll) {
        if let Some(number) = self.number_of(poll.group) {
            self.replicas[number].feed.iter_mut().for_each(|feed| feed.add_poll(now, guest, poll));
            self.mark_dirty(number);
        }
    }

    pub(in crate::shard) fn hear_portion(&mut self, turn: &Turn, peers: &mut Peers, portion: Portion) {
        if let Some(number) = self.number_of(portion.poll.group) {
            let replica = &mut self.replicas[number];
            self.outputs
                .extend(replica.router.take_events(turn, portion).map(|fed| Output::Fed(replica.group, fed)));
            replica.poll(turn, peers);
        }
    }
}
