//! A leader's answers to [control requests](crate::request::control), and the shard's own commands to group 0.

use std::time::Duration;

use raft::{GroupId, TransferError};
use runtime::Disk;

use super::Intake;
use crate::base::level::Level;
use crate::members::Command;
use crate::request::control::{
    BALANCE_REQUEST, ControlAnswer, FENCE_REQUEST, HOLD_REQUEST, VERSION_REQUEST, fence_answer, raise_target,
    replicas_wanted, serves_request, transfer_target,
};
use crate::request::feed::Inquiry;
use crate::request::{Offer, Outcome, ReplyTo, RequestHead, encoded};
use crate::shard::groups::replica::ReplicasWaiter;

/// How long a command of the shard itself may take.
const OWN_DEADLINE: Duration = Duration::from_secs(2);

impl<D: Disk> Intake<'_, D> {
    /// Answers a control request at a replica that leads.
    pub(crate) fn control(&mut self, replica: usize, (head, body): Offer<'_>) {
        let bytes = encoded(body);
        if let Some(to) = raise_target(&bytes)
            .filter(|_| head.group == GroupId(0) && self.turn.settings.supports > Level::FIRST)
        {
            let (handover, reason) = match self.raise_level(to) {
                Ok(()) => (ControlAnswer::Begun, String::new()),
                Err(reason) => (ControlAnswer::Refused, reason),
            };
            let answer = [&[handover as u8], reason.as_bytes()].concat();
            return self
                .turn
                .answers
                .push(head.reply_to, Outcome::Done, |out| out.extend_from_slice(&answer));
        }
        if bytes == VERSION_REQUEST && head.group == GroupId(0) {
            return self.raise_version(head.reply_to);
        }
        if (bytes == BALANCE_REQUEST || bytes == HOLD_REQUEST) && head.group == GroupId(0) {
            let mut answer = vec![ControlAnswer::Begun as u8];
            if bytes == HOLD_REQUEST {
                self.groups.balancer.hold(self.turn.now);
            } else {
                let (balancer, options) = (&self.groups.balancer, &self.turn.settings.options);
                answer.extend(
                    crate::observe::balance::json(balancer, &self.turn.directory, options, self.turn.now)
                        .bytes(),
                );
            }
            return self.turn.answers.push_bytes(head.reply_to, Outcome::Done, answer.into());
        }
        if let Some((wanted, timeout)) =
            replicas_wanted(&bytes).filter(|_| self.turn.settings.supports > Level::FIRST)
        {
            let (to, until) = (head.reply_to, self.turn.now + timeout);
            let replica = &mut self.groups.replicas[replica];
            let index = replica.raft.last();
            return replica.replicas_waiters.push(ReplicasWaiter { to, index, wanted, until });
        }
        if let (Some(inquiry), ReplyTo::Peer { node, .. }) = (Inquiry::decode(&bytes), head.reply_to) {
            let replica = &mut self.groups.replicas[replica];
            replica.parked().fence(head.reply_to);
            return self.turn.answers.push_bytes(
                head.reply_to,
                Outcome::Done,
                replica.outcomes(node, inquiry).encode().into(),
            );
        }
        self.answer_in_raft(replica, head, &bytes);
    }

    /// Answers a control request that concerns only the replica's core.
    fn answer_in_raft(&mut self, replica: usize, head: &RequestHead, bytes: &[u8]) {
        if bytes == FENCE_REQUEST {
            self.groups[replica].parked().fence(head.reply_to);
            return self.turn.answers.push_bytes(
                head.reply_to,
                Outcome::Done,
                fence_answer(self.groups[replica].raft.last()).into(),
            );
        }
        let raft = &mut self.groups.replicas[replica].raft;
        // Until it has applied an entry of its own term, its state may lack acknowledged writes.
        if bytes == serves_request() && raft.term_at(raft.applied_index()) != Some(raft.term()) {
            return self.turn.answers.fail(head.reply_to, Outcome::Refused);
        }
        let handover = match transfer_target(bytes) {
            None if bytes == serves_request() => ControlAnswer::Begun,
            None => ControlAnswer::NotUnderstood,
            Some(to) if to == self.turn.node() => ControlAnswer::Begun,
            Some(to) => match raft.transfer(self.turn.now, to) {
                Ok(()) => ControlAnswer::Begun,
                Err(TransferError::NotAVoter { .. }) => ControlAnswer::NotAVoter,
                Err(_) => return self.turn.answers.fail(head.reply_to, Outcome::Refused),
            },
        };
        self.turn.answers.push(head.reply_to, Outcome::Done, |out| out.push(handover as u8));

        self.groups.mark_dirty(replica);
    }

    /// Proposes to raise the cluster's feature level. The error says why that is impossible.
    fn raise_level(&mut self, to: Level) -> Result<(), String> {
        let members = self.groups.members().ok_or("only the node directory knows the level")?;
        if let Some(command) = members.raise_level(to, |node| self.peers.boot_of(node))? {
            self.propose_to_members(&command);
        }
        Ok(())
    }

    /// Proposes to put the version in force that all members run.
    fn raise_version(&mut self, to: ReplyTo) {
        let answer =
            match self.groups.members().map(|members| members.raise_version(|node| self.peers.boot_of(node)))
            {
                Some(Ok((version, command))) => {
                    command.iter().for_each(|command| self.propose_to_members(command));
                    [&[ControlAnswer::Begun as u8][..], &version.to_le_bytes()].concat()
                }
                Some(Err(Some(reason))) => [&[ControlAnswer::Refused as u8], reason.as_bytes()].concat(),
                _ => return self.turn.answers.fail(to, Outcome::Refused),
            };
        self.turn.answers.push_bytes(to, Outcome::Done, answer.into());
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
