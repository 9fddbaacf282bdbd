//! Clients whose request is larger than one entry, and travels through a [stage](redis::stages).

use net::steps::ACROSS;
use redis::stages::{LOST, STAGES, Staging, for_leader};
use redis::{Asked, ClusterView, Gather, Plan, Request, Way};
use runtime::SocketId;

use crate::clients::Clients;
use crate::clients::connection::Suspension;
use crate::clients::connection::limits;
use crate::clients::connection::table::{Connections, request_kind};
use node::request::Outcome;

/// The bytes of a piece. The writes of other clients wait for one piece at most.
const PIECE_BYTES: usize = 2 << 20;

impl Clients {
    /// Whether a plan goes through a stage.
    #[inline]
    pub(crate) fn needs_stage(&self, asked: &Asked) -> bool {
        asked.bytes.len() > self.entry_bytes_max
            && asked.way == Way::Run
            && asked.group != ACROSS
            && self.view.level() >= STAGES.needs
    }

    /// Gives the plan of a large command the form that a stage takes, or refuses it into `scratch`.
    #[cold]
    pub(crate) fn plan_large<'t>(
        &mut self,
        mut plan: Plan<'t>,
        words: &'t [&'t [u8]],
        bytes: usize,
    ) -> Plan<'t> {
        let spans = matches!(
            plan,
            Plan::One(Request { group: ACROSS, .. }) | Plan::Ask(Asked { group: ACROSS, .. }, _)
        );
        if !spans && limits::request_bytes(&plan) > self.entry_bytes_max && self.view.level() >= STAGES.needs
        {
            plan = for_leader(plan, words);
        }
        let is_staged = matches!(&plan, Plan::Ask(asked, _) if self.needs_stage(asked));
        let bytes_max =
            if is_staged || spans { self.view.request_bytes_max() } else { raft::COMMAND_BYTES_MAX };
        let Some(error) = limits::refusal(&plan, bytes, bytes_max) else { return plan };
        self.scratch = error;
        Plan::Done
    }

    /// Suspends a client whose command ends at `command_end` of its arrival, and opens a stage.
    #[cold]
    pub(crate) fn begin_staging(&mut self, index: usize, command_end: usize, asked: Asked, gather: Gather) {
        let staging = Staging::new(asked.group, asked.bytes, PIECE_BYTES.min(self.entry_bytes_max));
        let (client, step) = (&mut self.connections[index], staging.step());
        client.written.note_group(asked.group);
        let reply = client.replies.next();
        client.suspend(Suspension::Staging(Box::new(staging)), command_end);
        client.replies.begin_gather(reply, gather);
        self.connections.ask_for_step(index, step);
    }
}

impl Connections {
    fn ask_for_step(&mut self, index: usize, step: Asked) {
        self.ask_group(step.group, request_kind(step.way), self[index].suspended_reply_to(), step.bytes);
    }

    /// Takes the answer to a step. If that was the last one, it returns the outcome of the client's request.
    #[cold]
    pub(crate) fn on_stage_answer(
        &mut self,
        index: usize,
        outcome: Outcome,
        answer: &[u8],
    ) -> Option<Outcome> {
        let client = &mut self[index];
        let Some((_, Suspension::Staging(staging))) = &mut client.suspended else { return None };
        let goes_on = match outcome {
            Outcome::Done => staging.hear(answer),
            Outcome::Unknown | Outcome::Busy => staging.repeats(),
            _ => false,
        };
        if goes_on {
            let step = staging.step();
            self.ask_for_step(index, step);
            return None;
        }
        let is_unapplied = answer == LOST || outcome == Outcome::Unknown && !staging.is_deciding();
        let (socket, suspended) = (client.socket, client.suspended.take());
        self.close_stage(socket, suspended);
        Some(if is_unapplied { Outcome::Busy } else { outcome })
    }

    /// Frees the stage of a client that was suspended, if it has one.
    pub(crate) fn close_stage(&mut self, socket: SocketId, suspended: Option<(u64, Suspension)>) {
        if let Some((_, Suspension::Staging(staging))) = suspended
            && let Some(close) = staging.end()
        {
            self.tell_group(socket, close.group, request_kind(close.way), close.bytes);
        }
    }
}
