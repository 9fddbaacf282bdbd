//! Answers the reads that the state of a replica covers, between its entries.

use raft::EntryId;
use snapshot::{Lookups, NotYet};

use super::Replica;
use super::reads::{MISSES_MAX, Query};
use super::round::NextBundle;
use super::task::{Ended, Proof, ReadLine};
use crate::app::bundle::Bundle;
use crate::app::{Ahead, Matter, Ran};
use crate::base::health::Doing;
use crate::request::{Outcome, ReplyTo};
use crate::shard::answers::{Answers, WALK_BLOCKS};

/// A longer answer of a task is moved instead of copied, and its memory is not kept.
const REPLY_BYTES_KEPT_MAX: usize = 16 << 10;

/// The result of a task, for the first read that has its query.
type Ready = Option<(Query, Option<Ran>)>;

/// A group answers about this many bytes at a time, so that they are sent from the processor's caches.
pub(in crate::shard::groups) const SERVED_BYTES_MAX: usize = 384 << 10;

impl Replica {
    /// Answers the reads for which `proof` holds. False: some must wait, and so must the next entry, because the
    /// turn's answers are full, a block is missing, or the replica is busy.
    #[inline]
    pub(crate) fn serve_reads(&mut self, proof: Proof, answers: &mut Answers) -> bool {
        let has_none = match proof {
            Proof::Before(_) => self.deferred_reads.is_empty(),
            Proof::Confirmed | Proof::NextCommits => self.reads.is_empty(),
        };
        has_none || self.serve_from(None, proof, answers)
    }

    fn serve_from(&mut self, mut ready: Ready, proof: Proof, answers: &mut Answers) -> bool {
        let is_done = loop {
            let mut long = None;
            if self.serve_short(ready.take(), &mut long, proof, answers) {
                break true;
            }
            if long.as_ref().is_some_and(|(query, _)| self.awaits_round(query, proof)) {
                return false;
            }
            let is_long = long.is_some();
            match long.map(|(query, line)| self.start_query(query, line, proof, answers.lookups())) {
                Some(Some(Ended::Answered { query, answer: Ok(answer), .. })) => {
                    ready = Some((query, answer));
                    continue;
                }
                Some(Some(_)) => self.readiness.await_blocks(),
                Some(None) => return false,
                None if self.reads.is_behind_cold() => self.readiness.await_blocks(),
                None => {}
            }
            if !self.set_read_aside(proof, is_long) {
                break false;
            }
        };
        if (self.needs_blocks() || self.reads.has_cold()) && !self.reads.is_starved() {
            self.probe_reads(answers.lookups());
        }
        is_done && !self.is_busy()
    }

    /// Whether a long query is a bundle that is to be answered in a round.
    fn awaits_round(&mut self, query: &[u8], proof: Proof) -> bool {
        if Bundle::reading(query).is_some()
            && !matches!(proof, Proof::Before(_))
            && self.machine.has_bundles()
        {
            self.next_bundle =
                if self.next_bundle == NextBundle::LoneRead { NextBundle::None } else { NextBundle::Read };
        }
        self.next_bundle == NextBundle::Read
    }

    /// Lets the other requests go on without a read that waits for blocks. False: none waits, or they must wait too.
    fn set_read_aside(&mut self, proof: Proof, is_long: bool) -> bool {
        let is_aside = self.needs_blocks()
            && !matches!(proof, Proof::Before(_))
            && self.reads.set_aside(matches!(proof, Proof::NextCommits), is_long);
        if is_aside {
            self.blocks_are_loaded();
            *self.attempts.of_read(ReadLine::Independent) = Default::default();
        } else if self.needs_blocks() && self.reads.is_starved() {
            self.attempts.of_read(ReadLine::Independent).count_earlier(MISSES_MAX.into());
        }
        is_aside
    }

    /// Whether it has cold reads whose blocks no round loads yet. They wait for a paused probe, whose blocks would evict theirs.
    #[inline]
    pub(crate) fn has_new_cold_reads(&self) -> bool {
        self.reads.has_cold() && self.reads.lacks_load() && !self.is_busy()
    }

    /// Notes the round that loads the blocks which it has missed so far.
    pub(crate) fn await_load(&mut self, round: u64) {
        self.reads.await_load(round);
        self.leader.iter_mut().for_each(|leader| leader.cold_mut().await_load(round));
    }

    /// Ends a round. False: nothing has changed for it, and another of its rounds is under way.
    pub(crate) fn end_load(&mut self, round: u64) -> bool {
        let has_lanes = self.leader.as_mut().is_some_and(|leader| leader.cold_mut().end_load(round));
        // The answer of a paused query counts only if its read is still the first.
        if self.is_busy() {
            self.reads.forget_load(round);
            return true;
        }
        self.reads.end_load(round) || has_lanes || !self.reads.has_cold()
    }

    /// Answers the read whose task was paused, if it still waits.
    pub(crate) fn end_query(
        &mut self,
        query: Query,
        proof: Proof,
        answer: Result<Option<Ran>, NotYet>,
        answers: &mut Answers,
    ) {
        runtime::mark!("task.answered");
        match answer {
            Ok(answer) => _ = self.serve_short(Some((query, answer)), &mut None, proof, answers),
            Err(NotYet) => self.readiness.await_blocks(),
        }
        self.set_read_aside(proof, true);
    }

    /// Answers reads up to the first that needs a task, whose query goes into `long`. True: none is left.
    fn serve_short(
        &mut self,
        mut ready: Ready,
        long: &mut Option<(Query, ReadLine)>,
        proof: Proof,
        answers: &mut Answers,
    ) -> bool {
        let Replica { machine, attempts, readiness, reply, reads, deferred_reads, raft, .. } = self;
        // The first line could take every portion from the second.
        let arena_bytes_max =
            if reads.has_both_lines() { usize::MAX } else { answers.arena_bytes() + SERVED_BYTES_MAX };
        let mut answer = |answers: &mut Answers, to: ReplyTo, query: &[u8]| {
            let (place, line) = (answers.next(), ReadLine::of(proof, to));
            match ready.take().filter(|(asked, _)| asked[..] == *query) {
                Some((_, Some(_))) => answers.push_read(to, reply),
                Some((_, None)) => answers.fail(to, Outcome::Failed),
                None if answers.refuses_unasked(to) => {}
                None if answers.are_full() || answers.arena_bytes() >= arena_bytes_max => return None,
                None => match answers.ask(to, attempts.of_read(line), |out| machine.query(query, false, out))
                {
                    Ran::NeedsTask => {
                        *long = Some((Query::from(query), line));
                        return None;
                    }
                    Ran::NeedsBlocks => {
                        readiness.await_blocks();
                        return None;
                    }
                    Ran::Done | Ran::Unknown => {}
                },
            }
            Some(place)
        };
        let all = match proof {
            Proof::Before(next) => serve_deferred(deferred_reads, next, answers, answer),
            Proof::Confirmed | Proof::NextCommits => {
                let prefetch = |queries: &mut dyn Iterator<Item = &[u8]>| {
                    machine.inspect(|machine| machine.look_ahead(Ahead::Caches(queries)));
                };
                let next_commits = matches!(proof, Proof::NextCommits);
                let expires = |query: &[u8], unix_ms| {
                    machine.inspect(|machine| machine.decide(unix_ms, Matter::Expiry(query)).is_empty())
                        != Some(true)
                };
                reads.serve((raft.applied_index(), next_commits), expires, prefetch, |to, query| {
                    answer(answers, to, query)
                })
            }
        };
        forget(reply);
        all
    }

    fn start_query(
        &mut self,
        query: Query,
        line: ReadLine,
        proof: Proof,
        lookups: &Lookups,
    ) -> Option<Ended> {
        self.start_task(lookups, Doing::Reading(self.group), move |worker, lookups| {
            worker.reply.clear();
            let ask = || worker.machine.query(&query, true, &mut worker.reply);
            let answer = lookups.attempt(worker.attempts.of_read(line), WALK_BLOCKS, ask);
            Ended::Answered { query, proof, answer }
        })
    }

    /// Runs the reads after the one that missed a block, only to request their blocks.
    fn probe_reads(&mut self, lookups: &Lookups) {
        runtime::mark!("read.cold");
        forget(&mut self.reply);
        let mut queries = self.reads.take_unprobed();
        if self.needs_blocks() {
            queries.extend(self.reads.next_probes());
        }
        if queries.is_empty() {
            return;
        }
        self.start_task(lookups, Doing::Reading(self.group), move |worker, lookups| {
            for query in queries {
                lookups.look_ahead(WALK_BLOCKS, || worker.machine.query(&query, true, &mut worker.reply));
                forget(&mut worker.reply);
            }
            Ended::Probed
        });
    }
}

/// Answers or refuses the deferred reads that precede the entry `next`. False: some must wait.
fn serve_deferred(
    reads: &mut super::deferred_reads::DeferredReads,
    next: EntryId,
    answers: &mut Answers,
    mut answer: impl FnMut(&mut Answers, ReplyTo, &[u8]) -> Option<usize>,
) -> bool {
    reads.settle(next, |request, is_same_term| {
        if !is_same_term {
            answers.retry_or_refuse(request.head.reply_to);
        }
        !is_same_term || answer(answers, request.head.reply_to, &request.bytes).is_some()
    })
}

/// Appends the answer of a task to `out`.
#[inline]
pub(crate) fn hand_over(reply: &mut Vec<u8>, out: &mut Vec<u8>) {
    if reply.len() > REPLY_BYTES_KEPT_MAX.max(out.len()) {
        reply.splice(..0, out.drain(..));
        std::mem::swap(reply, out);
    } else {
        out.extend_from_slice(reply);
    }
    forget(reply);
}

/// Empties the answer of a task.
#[inline]
pub(crate) fn forget(reply: &mut Vec<u8>) {
    reply.clear();
    if reply.capacity() > REPLY_BYTES_KEPT_MAX {
        *reply = Vec::new();
    }
}
