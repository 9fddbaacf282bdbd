//! Commands whose effect the leader [decides](crate::app::App::decide): scripts and
//! transactions with watched keys.
//!
//! They wait until the whole log is applied, and so do later requests. Then the state machine runs several of
//! them without changing its state, in a task. Their writes are proposed in one piece. If the task
//! pauses, its requests stay held, and meet the decision when they are offered again.
//!
//! Plain requests between them share their *round*. The machine rehearses those that write, and all are led as they are.

use std::iter;

use raft::EntryId;
use runtime::{Disk, pulse};

use super::Intake;
use crate::app::{Ahead, Decided, Matter, PREFETCHED_MAX};
use crate::base::health::Doing;
use crate::request::{Kind, Offer, Outcome, RequestHead, encoded, offers};
use crate::shard::answers::WALK_BLOCKS;
use crate::shard::groups::replica::annexes::{self, Unlogged};
use crate::shard::groups::replica::decisions::Answer;
use crate::shard::groups::replica::leading::{Led, Writes};
use crate::shard::groups::replica::task::{Decision, Ended};
use crate::shard::groups::router::Cause;
use crate::shard::groups::{Output, Replica};
use crate::shard::turn::Turn;

/// A task takes no further command after this much work: about 10 ms. Answers then leave as the commands end.
const UNITS_PER_TASK_MAX: u64 = 200_000;

impl<D: Disk> Intake<'_, D> {
    /// Decides on the requests at the front, and returns how many were taken. `is_plain` tells the places of the plain ones.
    pub(crate) fn decide(
        &mut self,
        number: usize,
        requests: &[Offer<'_>],
        is_plain: &dyn Fn(usize) -> bool,
    ) -> usize {
        let replica = &mut self.groups.replicas[number];
        if !replica.has_applied_all() && !runtime::mutant!("decide.before_all_is_applied") {
            replica.decisions.is_awaited = true;
            return 0;
        }
        let is_disk_full = replica.is_out_of_room(self.log);
        let has_room = is_disk_full || self.log.takes_entries();
        let Some(unix_ms) =
            replica.unix_ms(self.peers, self.turn.now).filter(|_| has_room && !replica.needs_blocks)
        else {
            self.groups.lacked_room = true;
            replica.router.set_cause(if has_room { Cause::NoLeader } else { Cause::NoRoom });
            return 0;
        };
        let (head, first) = &requests[0];
        if !replica.knows(*first) {
            self.turn.answers.fail(head.reply_to, Outcome::NotKnown);
            return 1;
        }
        // A full disk refuses most writes, so commands are decided singly: none may see a refused write.
        let some = &requests[..if is_disk_full { 1 } else { requests.len() }];
        let Some(Decision { unix_ms, commands, decided, .. }) = replica.decision(self.turn, unix_ms, some)
        else {
            self.groups.note_busy(number);
            return 0;
        };
        let Ok(decided) = decided else {
            replica.needs_blocks = true;
            self.groups.outputs.push_back(Output::NeedsBlocks(number));
            self.groups.lacked_room = true;
            return 0;
        };
        if decided.as_ref().is_some_and(Vec::is_empty) && replica.note_obstacle() {
            return 0;
        }
        let decided = decided.filter(|decided| !decided.is_empty() && decided.len() <= commands.len());
        let Some(decided) = decided else {
            self.turn.answers.fail(head.reply_to, Outcome::Failed);
            return 1;
        };
        if is_disk_full
            && matches!(&decided[0], Decided::Write { command, .. } if !replica.takes_removal(self.log, command, &mut 0))
        {
            self.turn.answers.fail(head.reply_to, Outcome::NoSpace);
            return 1;
        }
        let last = replica.raft.last();
        let count = self.propose_decided(number, unix_ms, (some, is_plain), iter::zip(commands, decided));
        // A group that only runs scripts is never idle, and must free keys all the same.
        let replica = &self.groups.replicas[number];
        let has_written = replica.raft.last() > last;
        if has_written && let Some(time) = replica.time_command(unix_ms, iter::once(None)) {
            self.lead_plain(number, &[(&replica.time_head(self.turn.now), &time)]);
        }
        count
    }

    /// Leads requests as far as they are decided: all of those or, for lack of room, none. `decided` has the bytes and the result
    /// of each that is no read.
    fn propose_decided(
        &mut self,
        number: usize,
        unix_ms: u64,
        (requests, is_plain): (&[Offer<'_>], &dyn Fn(usize) -> bool),
        mut decided: impl ExactSizeIterator<Item = (Vec<u8>, Decided)>,
    ) -> usize {
        let replica = &mut self.groups.replicas[number];
        let (count, term) = (decided.len(), replica.raft.term());
        let (mut commands, mut answers, mut published) =
            (Vec::with_capacity(requests.len()), Vec::with_capacity(count), Vec::new());
        let (mut index, mut only_read) = (replica.raft.last(), Vec::new());
        annexes::prune(&mut replica.decisions.unlogged, requests);
        let unlogged_before = replica.decisions.unlogged.len();
        for (at, (head, body)) in requests.iter().enumerate() {
            if head.kind == Kind::Read {
                only_read.extend((!head.reply_to.is_independent()).then_some(None));
                commands.push((**head, encoded(*body)));
                continue;
            }
            let Some((asked, decided)) = decided.next() else { break };
            if is_plain(at) {
                runtime::mark!("decide.plain_write_between");
                index = index.next();
                commands.push((**head, asked));
                continue;
            }
            let (Decided::Write { reply: answer, .. } | Decided::Read { query: answer, .. }) = &decided;
            replica
                .decisions
                .unlogged
                .extend(head.reply_to.origin().map(|origin| Unlogged::new(origin, answer)));
            let (kind, command) = match decided {
                Decided::Write { command, reply, published } => {
                    index = index.next();
                    let asked = if head.is_forwarded { Vec::new() } else { asked };
                    answers.push(Answer { entry: EntryId { term, index }, reply, published, command: asked });
                    (Kind::Write, command)
                }
                Decided::Read { query, published: more } => {
                    published.extend(more);
                    only_read.push(Some(asked));
                    (Kind::Read, query)
                }
            };
            commands.push((RequestHead { kind, ..**head }, command));
        }
        if replica.lead(self.turn.now, Some(unix_ms), self.log, Writes::Logged, &offers(&commands))
            != Led::All
        {
            replica.decisions.unlogged.truncate(unlogged_before);
            return self.no_room(number).into();
        }
        replica.reads.note_commands(only_read);
        // The machine may have left some for later.
        replica.decisions.is_awaited = commands.len() < requests.len();
        replica.decisions.proposed += count as u64;
        replica.decisions.answers.extend(answers);
        replica.decisions.published.extend(published);
        commands.len()
    }
}

impl Replica {
    /// Notes what has kept the machine from a decision, and returns whether anything has.
    fn note_obstacle(&mut self) -> bool {
        let obstacle = self.machine.with_locks(|locks| locks.obstacle()).flatten();
        self.as_leader().set_obstacle(obstacle);
        obstacle.is_some()
    }

    /// The decision on the first of `requests`: the one that is ready, or a new one. `None`: they must wait.
    fn decision(&mut self, turn: &mut Turn, unix_ms: u64, requests: &[Offer<'_>]) -> Option<Decision> {
        let commands: Vec<_> = requests
            .iter()
            .filter(|(head, _)| head.kind != Kind::Read)
            .map(|(_, body)| encoded(*body))
            .collect();
        let are_forwarded = requests.iter().any(|(head, _)| head.is_forwarded);
        let may_span =
            requests.iter().any(|(head, _)| head.kind == Kind::Decide && head.reply_to.lane().may_span());
        let (term, last) = (self.raft.term(), self.raft.last());
        if let Some(mut ready) = self.decisions.ready.take()
            && (ready.term, ready.last) == (term, last)
        {
            let same = ready.commands.iter().zip(&commands).take_while(|(old, new)| old == new).count();
            if let Ok(Some(decided)) = &mut ready.decided {
                decided.truncate(same);
            }
            if same > 0 {
                runtime::mark!("task.decided");
                return Some(*ready);
            }
        }
        if self.has_resumed {
            self.decisions.is_awaited = true;
            return None;
        }
        let (doing, group, proposed) = (Doing::Deciding(self.group), self.group, self.decisions.proposed);
        turn.health().does(doing);
        let began = turn.read_clock();
        let ended = self.start_task(turn.answers.lookups(), doing, move |worker, lookups| {
            let until = pulse::counted().saturating_add(UNITS_PER_TASK_MAX);
            let decide = || {
                worker.machine.inspect(|machine| {
                    let mut some =
                        (commands.chunks(PREFETCHED_MAX).map(|next| next.iter().map(Vec::as_slice)))
                            .inspect(|next| machine.look_ahead(Ahead::Caches(&mut next.clone())))
                            .flatten()
                            .take_while(|_| pulse::counted() < until);
                    machine.decide(
                        unix_ms,
                        Matter::Commands {
                            commands: &mut some,
                            are_forwarded,
                            may_span,
                            group,
                            term,
                            proposed,
                        },
                    )
                })
            };
            let decided = lookups.attempt(&mut worker.attempts, WALK_BLOCKS, decide);
            Ended::Decided(Decision { term, last, unix_ms, commands, decided })
        });
        turn.health().does(Doing::Turn);
        turn.count_machine_time(began, turn.read_clock());
        match ended? {
            Ended::Decided(decision) => Some(decision),
            _ => unreachable!("the task above decides"),
        }
    }
}
