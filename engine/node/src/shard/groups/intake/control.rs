//! A leader's answers to [control requests](crate::request::control), and the shard's own commands to group 0.

use std::time::Duration;

use raft::{FollowerStatus, GroupId, Index, NodeId, Time, TransferError};
use runtime::Disk;

use super::Intake;
use crate::base::level::Level;
use crate::members::Command;
use crate::request::control::{Control, ControlAnswer, WritesEnd, fence_answer};
use crate::request::{Offer, Outcome, ReplyTo, RequestHead, encoded};
use crate::shard::groups::leader::AwaitedSuccessor;
use crate::shard::groups::replica::{Replica, ReplicasWaiter};

/// How long a command of the shard itself may take.
const OWN_DEADLINE: Duration = Duration::from_secs(2);

/// How long an operator's transfer waits for a node that is away or catches up.
const SUCCESSOR_WAIT_US: u64 = 60_000_000;

impl<D: Disk> Intake<'_, D> {
    /// Answers a control request at a replica that leads.
    pub(crate) fn control(&mut self, number: usize, (head, body): Offer<'_>) {
        let is_known = |request: &Control| {
            self.turn.settings.supports > Level::FIRST
                || !matches!(request, Control::RaiseLevel(_) | Control::Replicas { .. })
        };
        let (replica, to, now) = (&mut self.groups.replicas[number], head.reply_to, self.turn.now);
        let answer = match (Control::decode(&encoded(body)).filter(is_known), to) {
            (Some(Control::Replicas { wanted, millis }), _) => {
                let (index, until) = (replica.raft().last(), now + Duration::from_millis(millis.into()));
                return replica.add_replicas_waiter(ReplicasWaiter { to, index, wanted, until });
            }
            (Some(Control::Inquiry(inquiry)), ReplyTo::Peer { node, .. }) => {
                replica.as_leader().fence(to);
                Some(replica.outcomes(node, inquiry).encode())
            }
            (Some(Control::Fence), _) => {
                replica.as_leader().fence(to);
                Some(fence_answer(last_for(replica, to)))
            }
            (Some(Control::WritesEnd(grant)), _) => replica.newest_prepared(grant).map(|open| {
                open.map_or_else(|| WritesEnd::At(last_for(replica, to)), WritesEnd::BehindGrant).encode()
            }),
            // Until it has applied an entry of its own term, its state may lack acknowledged writes.
            (Some(Control::Serves), _) => {
                (replica.applied().term == replica.raft().term()).then(|| ControlAnswer::Begun.with(&[]))
            }
            (Some(Control::Transfer(node)), _) => self.transfer(number, node).map(|answer| answer.with(&[])),
            (Some(request), _) if head.group == GroupId(0) => self.control_cluster(request),
            _ => Some(ControlAnswer::NotUnderstood.with(&[])),
        };
        match answer {
            Some(answer) => self.turn.answers.push_bytes(to, Outcome::Done, answer.into()),
            None => self.turn.answers.fail(to, Outcome::Refused),
        }
        self.groups.mark_dirty(number);
    }

    /// Begins the transfer that an operator asks for, or leaves it to the placer while `node` is away or catches up.
    fn transfer(&mut self, number: usize, node: NodeId) -> Option<ControlAnswer> {
        let replica = &mut self.groups.replicas[number];
        let is_voter = |of: &FollowerStatus| of.node == node && !of.learner;
        let waits = self.peers.would_stall(node, replica.group())
            && replica.raft().status().followers.iter().any(is_voter);
        replica.as_leader().awaited_successor =
            waits.then_some(AwaitedSuccessor { node, lapses_at: Time(self.turn.now.0 + SUCCESSOR_WAIT_US) });
        if waits {
            tracing::info!(group = %replica.group(), to = %node, "a transfer waits until that node is there and has caught up");
            self.groups.preferences.add(number);
        }
        if waits || node == self.turn.node() {
            return Some(ControlAnswer::Begun);
        }
        match replica.raft_mut().transfer(self.turn.now, node) {
            Ok(()) => Some(ControlAnswer::Begun),
            Err(TransferError::NotAVoter { .. }) => Some(ControlAnswer::NotAVoter),
            Err(_) => None,
        }
    }

    /// Answers a request about the whole cluster, at the leader of group 0.
    fn control_cluster(&mut self, request: Control) -> Option<Vec<u8>> {
        Some(match request {
            Control::RaiseLevel(to) => match self.raise_level(to) {
                Ok(()) => ControlAnswer::Begun.with(&[]),
                Err(reason) => ControlAnswer::Refused.with(reason.as_bytes()),
            },
            Control::RaiseVersion => self.raise_version()?,
            Control::HoldBalancer => {
                self.groups.balancer.hold(self.turn.now);
                ControlAnswer::Begun.with(&[])
            }
            Control::Balance => {
                let (balancer, options) = (&self.groups.balancer, &self.turn.settings.options);
                ControlAnswer::Begun.with(
                    crate::observe::balance::json(balancer, &self.turn.directory, options, self.turn.now)
                        .as_bytes(),
                )
            }
            _ => ControlAnswer::NotUnderstood.with(&[]),
        })
    }

    /// Proposes to raise the cluster's feature level. The error says why that is impossible.
    fn raise_level(&mut self, to: Level) -> Result<(), String> {
        let members = self.groups.members().ok_or("only the node directory knows the level")?;
        if let Some(command) = members.raise_level(to, |node| self.peers.boot_of(node))? {
            self.propose_to_members(&command);
        }
        Ok(())
    }

    /// Proposes to put the version in force that all members run. `None`: that is not known yet.
    fn raise_version(&mut self) -> Option<Vec<u8>> {
        Some(match self.groups.members()?.raise_version(|node| self.peers.boot_of(node)) {
            Ok((version, command)) => {
                command.iter().for_each(|command| self.propose_to_members(command));
                ControlAnswer::Begun.with(&version.to_le_bytes())
            }
            Err(reason) => ControlAnswer::Refused.with(reason?.as_bytes()),
        })
    }

    /// Sends a command to group 0. Its answer is dropped.
    pub(crate) fn propose_to_members(&mut self, command: &Command) {
        tracing::info!(?command, "to the node directory");
        let head = RequestHead::own(GroupId(0), self.turn.now + OWN_DEADLINE);
        match self.turn.shard {
            0 => self.offer_one((&head, &command.encode())),
            _ => _ = self.turn.mesh.ask(0, (&head, &command.encode())),
        }
    }
}

/// The last index of a leader's log. The asker waits until it has applied that entry, so it learns of the
/// newest commit at once.
fn last_for(replica: &mut Replica, asker: ReplyTo) -> Index {
    if let ReplyTo::Peer { node, .. } = asker {
        replica.raft_mut().tell_commit(|follower| follower == node);
    }
    replica.raft().last()
}
