//! Commands whose effect the leader of their group [decides](crate::state_machine::StateMachine::decide).
//!
//! They wait until all that the log has is applied, and what comes behind them waits, too. Then the machine finds out what several of them
//! come to, one after the other. What that writes is proposed in one piece; the answers are known, and wait for it to be applied.

use std::collections::VecDeque;

use raft::{EntryId, Index};
use runtime::Disk;

use super::Shard;
use super::answers::WALK_BLOCKS;
use super::no_ops::Writes;
use super::replica::{Led, Replica};
use super::request::{Encode, Kind, Outcome, RequestHead, encoded};
use crate::state_machine::Decided;

/// What is known of a command before it is applied.
struct Answer {
    entry: EntryId,
    reply: Vec<u8>,
    /// Messages to publish once it is applied.
    published: Vec<Vec<u8>>,
}

/// Answers that are known before their commands are applied.
#[derive(Default)]
pub(crate) struct Decisions {
    answers: VecDeque<Answer>,
    /// What may be published.
    published: Vec<Vec<u8>>,
    /// Somebody waits until all is applied.
    pub(super) is_awaited: bool,
}

impl Decisions {
    /// The answer to the command of an entry that is being applied, if it was known before.
    pub(super) fn take(&mut self, id: EntryId) -> Option<Vec<u8>> {
        // What stood here before was never applied.
        while self.answers.front().is_some_and(|first| first.entry.index < id.index) {
            self.answers.pop_front();
        }
        self.answers.front().filter(|first| first.entry == id)?;
        let answer = self.answers.pop_front()?;
        self.published.extend(answer.published);
        Some(answer.reply)
    }
}

impl Replica {
    /// Whether the machine is where the log is, and nobody else can have written.
    pub(super) fn has_settled(&self) -> bool {
        let applied = self.raft.applied_index();
        applied == self.raft.last() && self.raft.term_at(applied) == Some(self.raft.term())
    }
}

impl<D: Disk> Shard<D> {
    /// Leads requests of which some are to be decided on: those before the first of these, or, if there are none, those at the front. How many.
    pub(super) fn lead_and_decide(
        &mut self,
        number: usize,
        requests: &[(RequestHead, &dyn Encode)],
    ) -> usize {
        let is_run = |(head, _): &(RequestHead, &dyn Encode)| head.kind == Kind::Run;
        let mut led = 0;
        while led < requests.len() {
            let rest = &requests[led..];
            let runs = is_run(&rest[0]);
            let len = rest.iter().position(|request| is_run(request) != runs).unwrap_or(rest.len());
            let some = &rest[..len];
            let count =
                if runs { self.decide(number, some) } else { self.lead_plain(number, some.iter().copied()) };
            led += count;
            if count < len {
                break;
            }
        }
        led
    }

    fn decide(&mut self, number: usize, requests: &[(RequestHead, &dyn Encode)]) -> usize {
        let replica = &mut self.replicas[number];
        if !replica.has_settled() && !runtime::mutant!("decide.before_all_is_applied") {
            replica.decisions.is_awaited = true;
            return 0;
        }
        let is_stuck = self.log.is_stuck();
        let has_room = is_stuck || self.log.has_room() && self.log.has_room_for_entries();
        let Some(unix_ms) = self.clocks.unix_ms(self.now).filter(|_| has_room && !replica.is_cold) else {
            (self.lacked_room, replica.route.is_crowded) = (true, !has_room);
            return 0;
        };
        let (head, first) = &requests[0];
        if !replica.knows(*first) {
            self.answers.fail(head.reply_to, Outcome::NotKnown);
            return 1;
        }
        // A full log takes no entry: then each is looked at for itself, as what it would write is not there for the next.
        let some = &requests[..if is_stuck { 1 } else { requests.len() }];
        let commands: Vec<Vec<u8>> = some.iter().map(|(_, body)| encoded(*body)).collect();
        let (machine, lookups) = (&replica.machine, self.answers.lookups());
        let decide =
            || machine.look(|machine| machine.decide(unix_ms, &mut commands.iter().map(Vec::as_slice)));
        let Ok(decided) = lookups.attempt(&mut replica.attempts, WALK_BLOCKS, decide) else {
            replica.is_cold = true;
            self.blocks.wait(number);
            self.lacked_room = true;
            return 0;
        };
        let decided = decided.filter(|decided| !decided.is_empty() && decided.len() <= some.len());
        let Some(decided) = decided else {
            self.answers.fail(head.reply_to, Outcome::Failed);
            return 1;
        };
        if is_stuck && matches!(decided[0], Decided::Write { .. }) {
            self.answers.fail(head.reply_to, Outcome::NoSpace);
            return 1;
        }
        let count = self.propose_decided(number, unix_ms, some, decided);
        // A group that only runs scripts is never idle, and must free keys all the same.
        let replica = &self.replicas[number];
        let has_written = count > 0 && !replica.decisions.answers.is_empty();
        if has_written && let Some(time) = replica.timely(unix_ms, std::iter::once(None)) {
            self.lead_plain(
                number,
                std::iter::once((super::clocks::own_head(replica.group, self.now), &time as &dyn Encode)),
            );
        }
        count
    }

    /// Proposes what was decided on: all or, for lack of room, nothing.
    fn propose_decided(
        &mut self,
        number: usize,
        unix_ms: u64,
        requests: &[(RequestHead, &dyn Encode)],
        decided: Vec<Decided>,
    ) -> usize {
        let replica = &mut self.replicas[number];
        let (count, term) = (decided.len(), replica.raft.term());
        let (mut commands, mut answers, mut published) = (Vec::new(), Vec::new(), Vec::new());
        let (mut index, mut only_read) = (replica.raft.last(), Vec::new());
        for ((head, body), decided) in requests.iter().zip(decided) {
            let (kind, command) = match decided {
                Decided::Write { command, reply, published } => {
                    index = Index(index.0 + 1);
                    answers.push(Answer { entry: EntryId { term, index }, reply, published });
                    (Kind::Write, command)
                }
                Decided::Read { query, published: more } => {
                    published.extend(more);
                    only_read.push(encoded(*body));
                    (Kind::Read, query)
                }
            };
            commands.push((RequestHead { kind, ..*head }, command));
        }
        let commands = commands.iter().map(|(head, command)| (*head, command as &dyn Encode));
        if replica.lead(self.now, Some(unix_ms), &mut self.log, Writes::Logged, commands) != Led::All {
            (self.lacked_room, replica.route.is_crowded) = (true, true);
            return 0;
        }
        replica.reads.note_commands(only_read);
        // The machine may have left some for later.
        replica.decisions.is_awaited = count < requests.len();
        replica.decisions.answers.extend(answers);
        replica.decisions.published.extend(published);
        count
    }

    /// After `number` has applied something: publishes what came with it, and looks after those who wait until all is applied.
    pub(super) fn follow_decisions(&mut self, number: usize) {
        let replica = &mut self.replicas[number];
        let published = std::mem::take(&mut replica.decisions.published);
        if replica.decisions.is_awaited && (!replica.raft.is_leader() || replica.has_settled()) {
            replica.decisions.is_awaited = false;
            self.more = true;
            self.mark_dirty(number);
        }
        published.iter().for_each(|message| self.publish(message));
    }
}
