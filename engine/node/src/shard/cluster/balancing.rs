//! Shard 0 reports its node's load to the leader of group 0, and runs the [balancer](crate::balance) while it leads.

use std::sync::atomic::Ordering;

use raft::{GroupId, Time};

use super::reports;
use crate::balance::{Balancer, Basis, Outlook, Report, Wish, interval};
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
        let grows = directory.has_growing_map.load(Ordering::Relaxed);
        let is_wanted = grows || settings.wish != Wish::Silence || members.balance().is_some();
        let is_placed = members.is_placed();
        if now < self.next
            || !is_wanted && !is_placed
            || directory.allows(&SLOT_MOVES).is_err()
            || !directory.knows_members()
        {
            return Vec::new();
        }
        let (hold_time, elapsed) = (settings.options.balance_after, now.saturating_sub(self.last));
        // Reviews come late by varying times, and none is to be left out for that.
        (self.last, self.next) = (now, now + interval(hold_time) * 19 / 20);
        // Only groups of Redis's keys and of a growing map split.
        let is_measured = is_wanted
            && (grows
                || directory.is_measured.load(Ordering::Relaxed)
                || directory.machine.of_data().of_program().is_none());
        directory.is_measured.fetch_or(is_measured, Ordering::Relaxed);
        // A node gets no replica before its zone is known.
        if !is_measured && !is_placed || is_placed && reports::zone(turn, members).is_some() {
            return Vec::new();
        }
        let wants_balance = grows
            || settings.wish == Wish::Balance
            || settings.wish == Wish::BalanceIfNew && settings.born >= SLOT_MOVES.needs;
        let loads = directory.shards.iter().map(|shard| shard.take_load()).collect();
        let report = Report { free_bytes: turn.free_bytes, ..Report::new(wants_balance, loads, elapsed) };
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
            hold_time,
            reclaim_after: settings.options.reclaim_after,
            group_bytes_max: settings.options.group_mib.bytes(),
        };
        groups.balancer.hear(now, turn.node(), report);
        let mut commands = if is_measured { groups.balancer.review(now, &basis) } else { Vec::new() };
        // The last orders must count before the next ones are given.
        if is_placed
            && commands.is_empty()
            && groups.number_of(GroupId(0)).is_some_and(|number| groups[number].has_applied_all())
        {
            let leaders = &|group| directory.groups.get(group)?.leader;
            let outlook =
                Outlook { leaders, replace_after: settings.options.replace_after, can_split: is_measured };
            commands = groups.balancer.place(now, &basis, &outlook);
        }
        commands
    }
}

/// Adds what only the leaders of a shard know to its next report. A busy leader keeps its last profile until a later review.
pub(crate) fn survey_leaders(turn: &Turn, groups: &Groups) {
    if !turn.directory.is_measured.load(Ordering::Relaxed) {
        return;
    }
    let mut load = turn.directory.shard(turn.shard).load();
    let is_placed = groups.table().placing.is_placed();
    load.profiles.retain(|group, _| groups.leads(*group));
    for replica in groups.numbers().map(|number| &groups[number]).filter(|own| own.leads() && !own.is_busy())
    {
        let (group, machine) = (replica.group(), replica.machine());
        let slots = groups.table().bounds.as_ref().map(|_| groups.table().ranges.slots(group));
        match &slots {
            Some(slots) if slots.is_empty() => continue,
            Some(slots) => load.clients.add(machine.take_traffic().narrowed(slots)),
            None => load.decided.add(machine.take_traffic()),
        }
        let is_due = is_placed && load.surveyed.insert(group);
        let profile = || slots.map_or_else(|| machine.profile(), |slots| machine.profile_of_keys(slots));
        if let Some(mut profile) = is_due.then(profile).flatten() {
            profile.bytes = turn.directory.groups.bytes(group);
            load.profiles.insert(group, profile);
        }
    }
}
