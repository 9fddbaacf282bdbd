//! Shard 0 reports its node's load to the leader of group 0, and runs the [balancer](crate::balance) while it leads.

use std::sync::atomic::Ordering;

use raft::{GroupId, Time};

use crate::balance::{Balancer, Basis, Report, Wish, interval};
use crate::base::level::SLOT_MOVES;
use crate::members::{Command, Members};
use crate::shard::groups::Groups;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// The times of a node's reports.
#[derive(Default)]
pub(super) struct Balancing {
    last: Time,
    next: Time,
}

impl Balancing {
    /// Sends the next report if it is due. Returns the balancer's commands for group 0.
    pub(super) fn review(
        &mut self,
        turn: &Turn,
        peers: &mut Peers,
        groups: &mut Groups,
        members: &Members,
    ) -> Vec<Command> {
        let (directory, settings, now) = (&turn.directory, &turn.settings, turn.now);
        let is_wanted = settings.wish != Wish::Silence || members.balance().is_some();
        if now < self.next
            || !is_wanted
            || directory.allows(&SLOT_MOVES).is_err()
            || !directory.knows_members()
        {
            return Vec::new();
        }
        let (patience, elapsed) = (settings.options.balance_after, now.saturating_sub(self.last));
        // Reviews come late by varying times, and none is to be left out for that.
        (self.last, self.next) = (now, now + interval(patience) * 19 / 20);
        if !directory.is_measured.load(Ordering::Relaxed)
            && directory.machine.of_data().of_program().is_some()
        {
            return Vec::new();
        }
        directory.is_measured.store(true, Ordering::Relaxed);
        let wants_balance = settings.wish == Wish::Balance
            || settings.wish == Wish::BalanceIfNew && settings.born >= SLOT_MOVES.needs;
        let report = Report::new(
            wants_balance,
            directory.shards.iter().map(|shard| shard.take_load()).collect(),
            elapsed,
        );
        if !groups.leads(GroupId(0)) {
            groups.balancer = Balancer::default();
            let leader = directory.groups.get(GroupId(0)).and_then(|facts| facts.leader);
            leader.into_iter().for_each(|leader| peers.report(now, leader, &report));
            return Vec::new();
        }
        let basis = Basis {
            members,
            table: &directory.table(),
            founded: directory.placement.founded(),
            sizes: &|group| directory.groups.bytes(group),
            patience,
            group_bytes_max: settings.options.group_mib.bytes(),
        };
        groups.balancer.hear(now, turn.node(), report);
        groups.balancer.review(now, &basis)
    }
}
