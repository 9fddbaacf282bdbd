//! Has a leader's machine decide commands, and proposes what they write.

use std::rc::Rc;

use raft::{EntryId, Time};
use raftlog::Log;
use runtime::{Disk, pulse};

use super::Replica;
use super::decisions::Answer;
use super::forking::is_bundle_of_scripts;
use super::leading::{Led, Writes};
use super::metadata::{self, Unlogged};
use super::states::TaskState;
use super::task::{Decision, Ended, Undecided, Void};
use crate::app::{Ahead, Decided, Matter, PREFETCHED_MAX};
use crate::base::health::Doing;
use crate::request::{Kind, Offer, ReplyTo, RequestHead, encoded, offers};
use crate::shard::answers::WALK_BLOCKS;
use crate::shard::turn::Turn;

/// A task takes no further command after this much work: about 10 ms. Answers then leave as the commands end.
const UNITS_PER_TASK_MAX: u64 = 200_000;

impl Replica {
    /// Notes what has kept the machine from a decision, and returns whether anything has.
    pub(crate) fn note_obstacle(&mut self) -> bool {
        let obstacle = self.machine.with_locks(|locks| locks.obstacle()).flatten();
        self.as_leader().set_obstacle(obstacle);
        obstacle.is_some()
    }

    /// The decision on the first of `requests`: the one that is ready, or a new one. `None`: they must wait.
    pub(crate) fn decision(
        &mut self,
        turn: &mut Turn,
        number: usize,
        unix_ms: u64,
        requests: &[Offer<'_>],
    ) -> Option<Decision> {
        // A killed request is decided alone, so that its kill can end no other.
        let killed = self.cold_lanes().first_killed(requests);
        let requests = &requests[..killed.map_or(requests.len(), |place| place.max(1))];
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
            match &mut ready.decided {
                Ok(decided) => decided.iter_mut().for_each(|decided| decided.truncate(same)),
                Err(Void { missed, killed }) => {
                    missed.retain(|place| *place < same);
                    killed.take_if(|place| *place >= same);
                }
            }
            if same > 0 {
                runtime::mark!("task.decided");
                return Some(*ready);
            }
        }
        if let TaskState::Ended = self.task {
            self.decisions.is_awaited = true;
            return None;
        }
        let (last, is_killed) = (EntryId::new(term, last), killed == Some(0));
        let undecided = Undecided { last, unix_ms, commands, are_forwarded, may_span, is_killed };
        let undecided = match is_bundle_of_scripts(requests[0]) && self.machine.has_bundles() {
            true => self.begin_deciding_round(turn, number, undecided),
            false => Some(undecided),
        };
        let decision = undecided.and_then(|undecided| self.start_deciding(turn, undecided));
        if decision.is_none() {
            let heads = requests.iter().map(|(head, _)| head).filter(|head| head.kind != Kind::Read);
            self.decisions.askers.clear();
            self.decisions.askers.extend(heads.map(|head| head.reply_to));
        }
        decision
    }

    /// The requests that a kill ends: the one whose script the paused task runs, if that `is_killed`, or the
    /// bundles of a deciding round, whose workers do not tell what they run.
    pub(crate) fn killed_requests(&self, is_killed: bool) -> &[ReplyTo] {
        let begun = self.decisions.begun.get();
        let places = match &self.round {
            Some(round) if round.undecided.is_some() => 0..round.bundles.len(),
            _ if is_killed => begun.saturating_sub(1)..begun,
            _ => 0..0,
        };
        self.decisions.askers.get(places).unwrap_or_default()
    }

    /// Has the machine decide in a task. `None`: that has paused.
    pub(super) fn start_deciding(&mut self, turn: &mut Turn, undecided: Undecided) -> Option<Decision> {
        let Undecided { last, unix_ms, commands, are_forwarded, may_span, is_killed } = undecided;
        let EntryId { term, index: last } = last;
        let (doing, group, proposed) = (Doing::Deciding(self.group), self.group, self.decisions.proposed);
        turn.health().does(doing);
        let (began, begun) = (turn.read_clock(), Rc::clone(&self.decisions.begun));
        begun.set(0);
        let ended = self.start_task(turn.answers.lookups(), doing, move |worker, lookups| {
            if is_killed {
                pulse::kill_next();
            }
            let until = pulse::counted().saturating_add(UNITS_PER_TASK_MAX);
            // The count of misses before each command, and behind the last.
            let (mut misses, may_miss) = (Vec::new(), lookups.may_miss());
            let decide = || {
                worker.machine.inspect(|machine| {
                    let mut some =
                        (commands.chunks(PREFETCHED_MAX).map(|next| next.iter().map(Vec::as_slice)))
                            .inspect(|next| machine.look_ahead(Ahead::Caches(&mut next.clone())))
                            .flatten()
                            .take_while(|_| pulse::counted() < until)
                            .inspect(|_| begun.set(begun.get() + 1))
                            .inspect(|_| misses.extend(may_miss.then(|| lookups.misses())));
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
            let decided = lookups.attempt(&mut worker.attempts.decision, WALK_BLOCKS, decide).map_err(|_| {
                // A killed command is the last of its decision.
                let killed = misses.len().checked_sub(1).filter(|_| pulse::has_killed());
                misses.push(lookups.misses());
                let missed = (0..misses.len() - 1).filter(|place| misses[*place] < misses[place + 1]);
                Void { missed: missed.collect(), killed }
            });
            Ended::Decided(Decision { term, last, unix_ms, commands, decided })
        });
        turn.health().does(Doing::Turn);
        turn.count_machine_time(began, turn.read_clock());
        match ended? {
            Ended::Decided(decision) => Some(decision),
            _ => unreachable!("the task above decides"),
        }
    }

    /// Leads requests as far as they are decided, and counts them. `None`: there is no room. `decided` has the bytes and the result
    /// of each that is no read.
    pub(crate) fn propose_decided<D: Disk>(
        &mut self,
        (now, unix_ms): (Time, u64),
        log: &mut Log<D>,
        (requests, is_plain): (&[Offer<'_>], &dyn Fn(usize) -> bool),
        mut decided: impl ExactSizeIterator<Item = (Vec<u8>, Decided)>,
    ) -> Option<usize> {
        let (count, term) = (decided.len(), self.raft.term());
        let (mut commands, mut answers, mut published) =
            (Vec::with_capacity(requests.len()), Vec::with_capacity(count), Vec::new());
        let (mut index, mut only_read) = (self.raft.last(), Vec::new());
        metadata::prune(&mut self.decisions.unlogged, requests);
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
            self.decisions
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
        metadata::sort(&mut self.decisions.unlogged);
        if self.lead(now, Some(unix_ms), log, Writes::Logged, &offers(&commands)) != Led::All {
            metadata::withdraw(&mut self.decisions.unlogged, requests);
            return None;
        }
        self.reads.note_commands(only_read);
        self.cold_lanes().forget_kill(requests[0].0.reply_to);
        // The machine may have left some for later.
        self.decisions.is_awaited = commands.len() < requests.len();
        self.decisions.proposed += count as u64;
        self.decisions.answers.extend(answers);
        self.decisions.published.extend(published);
        Some(commands.len())
    }

    /// Drops the decision that is ready.
    pub(crate) fn forget_decision(&mut self) {
        self.decisions.ready = None;
    }

    /// Takes the messages that are ready to be published.
    #[inline]
    pub(crate) fn take_published(&mut self) -> std::vec::Drain<'_, Vec<u8>> {
        self.decisions.published.drain(..)
    }

    /// Notes that a request waits until the whole log is applied.
    pub(crate) fn await_log(&mut self) {
        self.decisions.is_awaited = true;
    }

    pub(crate) fn is_log_awaited(&self) -> bool {
        self.decisions.is_awaited
    }

    /// Ends that wait if the request can go on, and returns whether it has.
    #[inline]
    pub(crate) fn end_log_wait(&mut self) -> bool {
        let is_over = self.decisions.is_awaited && (!self.raft.is_leader() || self.has_applied_all());
        self.decisions.is_awaited &= !is_over;
        is_over
    }
}
