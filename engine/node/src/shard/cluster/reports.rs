//! The commands by which shard 0 tells group 0 of this node. Each is repeated until group 0 has it.

use std::time::Duration;

use net::forming::{FOUNDERS_MAX, Former};
use raft::{GroupId, Time};

use super::reconfiguring::{REPEAT_AFTER, are_other_groups_done, is_group_0_done};
use crate::base::level::{FIRST_PASSWORDS, PASSWORDS, PLACING, SKIP};
use crate::members::{Command, MemberState, Members, Node, PasswordChange, PlacingChange, Stop};
use crate::shard::groups::Groups;
use crate::shard::turn::Turn;

/// When each kind of command may be sent again.
#[derive(Default)]
pub(super) struct Reports {
    progress: Time,
    news: Time,
    password: Time,
    placing: Time,
    late_founders: Time,
    stops: Time,
}

/// Whether the time `next` has come. If so, it moves on by `interval`.
fn take_due(next: &mut Time, now: Time, interval: Duration) -> bool {
    let is_due = now >= *next;
    if is_due {
        *next = now + interval;
    }
    is_due
}

impl Reports {
    /// The disks of added nodes that have connected. From the leader of group 0 also the completed changes.
    pub(super) fn progress(
        &mut self,
        turn: &Turn,
        groups: &Groups,
        members: &Members,
        former: Option<&Former>,
    ) -> Vec<Command> {
        if turn.now < self.progress || !members.is_changing() {
            return Vec::new();
        }
        let joiners = former.into_iter().flat_map(Former::joiners);
        let identified = joiners
            .filter(|birth| birth.group_count == turn.directory.placement.groups)
            .filter_map(|birth| {
                let node = members.node(birth.node).filter(|node| !node.is_identified())?;
                Some(Command::Identify {
                    node: node.node,
                    incarnation: birth.incarnation,
                    shards: birth.shard_count,
                    client: birth.client.clone(),
                })
            });
        let mut commands: Vec<Command> = identified.collect();

        let is_done = |node: &&Node| {
            node.is_identified()
                && is_group_0_done(turn, groups, members, node)
                && are_other_groups_done(turn, members, node)
        };
        let changing =
            members.nodes.iter().filter(|node| node.state != MemberState::Active && groups.leads(GroupId(0)));
        commands.extend(changing.filter(is_done).map(|&Node { node, incarnation, state, .. }| match state {
            MemberState::Joining => Command::Joined { node, incarnation },
            _ => Command::Left { node, incarnation },
        }));
        if !commands.is_empty() {
            self.progress = turn.now + REPEAT_AFTER;
        }
        commands
    }

    /// The additions of the nodes that wait with an empty disk, and that the first list names behind the founders.
    pub(super) fn late_founders(
        &mut self,
        turn: &Turn,
        members: &Members,
        former: Option<&Former>,
    ) -> Vec<Command> {
        let listed = &turn.settings.options.cluster;
        if listed.len() <= FOUNDERS_MAX || !take_due(&mut self.late_founders, turn.now, REPEAT_AFTER) {
            return Vec::new();
        }
        let is_late = |node: u16| {
            listed.iter().any(|peer| peer.node == node)
                && listed.iter().filter(|peer| peer.node < node).count() >= FOUNDERS_MAX
        };
        let waiting = former
            .into_iter()
            .flat_map(Former::joiners)
            .filter(|birth| is_late(birth.node.0) && members.node(birth.node).is_none());
        waiting
            .filter_map(|birth| Some(Command::Add { node: birth.node, peer: birth.peer()?.clone() }))
            .collect()
    }

    /// Whether the news of this node's shards or address may be sent again.
    pub(super) fn may_repeat_news(&mut self, now: Time) -> bool {
        take_due(&mut self.news, now, REPEAT_AFTER)
    }

    /// Whether this node's zone and number of replicas may be sent again.
    pub(super) fn may_repeat_placing(&mut self, now: Time) -> bool {
        take_due(&mut self.placing, now, REPEAT_AFTER)
    }

    /// The passwords that this node was started with: for a cluster that has none, or in place of the
    /// cluster's.
    pub(super) fn password(&mut self, turn: &Turn) -> Option<Command> {
        if let Some(change) = turn.directory.access.replacement() {
            return take_due(&mut self.password, turn.now, REPEAT_AFTER)
                .then_some(Command::Passwords(change));
        }
        let add = turn.directory.access.offer().filter(|_| turn.directory.allows(&PASSWORDS).is_ok())?;
        take_due(&mut self.password, turn.now, REPEAT_AFTER).then(|| {
            match turn.directory.allows(&FIRST_PASSWORDS) {
                Ok(()) => Command::FirstPasswords(add),
                Err(_) => Command::Passwords(PasswordChange { add, ..PasswordChange::default() }),
            }
        })
    }

    /// The entries at which replicas of this node have stopped.
    pub(super) fn stops(&mut self, turn: &Turn, members: &Members) -> Vec<Command> {
        if turn.shard != 0 || turn.directory.allows(&SKIP).is_err() {
            return Vec::new();
        }
        let (node, incarnation) = (turn.node(), turn.settings.incarnation);
        let mut stops = turn.directory.stops.all();
        stops.retain(|stop: &Stop| members.stop_of(node, stop.at.group) != Some(*stop));
        if stops.is_empty() || !take_due(&mut self.stops, turn.now, REPEAT_AFTER / 2) {
            return Vec::new();
        }
        stops.into_iter().map(|stop| Command::Stop { node, incarnation, stop }).collect()
    }
}

/// This node's number of shards, if the members have another one.
pub(super) fn shards(turn: &Turn, members: &Members) -> Option<Command> {
    let (node, incarnation, shards) =
        (turn.node(), turn.settings.incarnation, turn.directory.placement.shards);
    let is_other = |own: &&Node| {
        own.incarnation == incarnation && own.shards != shards && !runtime::mutant!("shards.not_told")
    };
    members.node(node).filter(is_other).map(|_| Command::Shards { node, incarnation, shards })
}

/// This node's zone, if the members have another one.
pub(super) fn zone(turn: &Turn, members: &Members) -> Option<PlacingChange> {
    let (node, name) = (turn.node(), turn.settings.options.zone.as_deref().unwrap_or_default());
    let is_other = members.placing().map_or("", |placing| placing.zone(node)) != name;
    is_other.then(|| PlacingChange::Zone {
        node,
        incarnation: turn.settings.incarnation,
        name: name.to_owned(),
    })
}

/// That zone, and the number of replicas that this node was started with, for a cluster that has none.
pub(super) fn placing(turn: &Turn, members: &Members, former: Option<&Former>) -> Vec<Command> {
    let settings = &turn.settings;
    // An updated cluster keeps a copy on each node: its founders are older, and no later node counts.
    let founded = former.and_then(Former::record).filter(|record| {
        let is_founder =
            record.member(turn.node()).is_some_and(|own| own.incarnation == settings.incarnation);
        settings.has_default_replicas && settings.born >= PLACING.needs && is_founder
    });
    // A growing map gets the default number of replicas in any cluster.
    let of_map = turn
        .directory
        .has_growing_map
        .load(std::sync::atomic::Ordering::Relaxed)
        .then(|| members.active().len());
    let default =
        founded.map(|record| record.members.len()).or(of_map).map(|nodes| if nodes < 5 { 3 } else { 5 });
    let own = settings.options.replicas.and_then(|count| u8::try_from(count).ok()).or(default);
    let first = own.filter(|_| members.placing().is_none_or(|placing| placing.replicas.is_none()));
    let changes = zone(turn, members)
        .into_iter()
        .chain(first.map(|count| PlacingChange::Replicas { count, is_first: true }));
    let founded = turn.directory.placement.founded();
    changes
        .filter(|_| turn.directory.allows(&PLACING).is_ok())
        .map(|change| Command::Placing { founded, change })
        .collect()
}

/// This node's address, if the members have another one.
pub(super) fn address(turn: &Turn, members: &Members) -> Option<Command> {
    let own = turn.directory.address_book.as_listed(turn.node())?;
    members.tell_where(turn.node(), turn.settings.incarnation, &own)
}
