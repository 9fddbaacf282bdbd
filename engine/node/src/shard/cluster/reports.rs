//! The commands by which shard 0 tells group 0 of this node. Each is repeated until group 0 has it.

use std::time::Duration;

use net::forming::Former;
use raft::{GroupId, Time};

use super::reconfiguring::are_other_groups_done;
use crate::base::level::{PASSWORDS, SKIP};
use crate::members::{Command, MemberState, Members, Node, Stop, is_done_with};
use crate::shard::groups::Groups;
use crate::shard::turn::Turn;

/// The time before a command is repeated. It takes a round trip and a sync.
pub(super) const REPEAT_AFTER: Duration = Duration::from_secs(1);

/// When each kind of command may be sent again.
#[derive(Default)]
pub(super) struct Reports {
    progress: Time,
    news: Time,
    password: Time,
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
                && turn.directory.groups.has_settled(GroupId(0), |config| is_done_with(config, node))
                && are_other_groups_done(turn, node)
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

    /// Whether the news of this node's shards or address may be sent again.
    pub(super) fn may_repeat_news(&mut self, now: Time) -> bool {
        take_due(&mut self.news, now, REPEAT_AFTER)
    }

    /// The password that this node was started with, for a cluster that has none.
    pub(super) fn password(&mut self, turn: &Turn) -> Option<Command> {
        let change = turn.directory.access.offer().filter(|_| turn.directory.allows(&PASSWORDS).is_ok())?;
        take_due(&mut self.password, turn.now, REPEAT_AFTER).then_some(Command::Passwords(change))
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

/// This node's address, if the members have another one.
pub(super) fn address(turn: &Turn, members: &Members) -> Option<Command> {
    let own = turn.directory.address_book.as_listed(turn.node())?;
    members.tell_where(turn.node(), turn.settings.incarnation, &own)
}
