//! Ends a [round](crate::app::rounds). Only then does the applied index move, and answers leave.

use std::sync::Arc;

use raft::Check;
use snapshot::NotYet;

use super::Replica;
use super::task::Ended;
use super::working::log_if_long;
use crate::app::bundle::BundleAnswer;
use crate::app::{Pass, Ran};
use crate::base::health::Doing;
use crate::base::serial::Serial;
use crate::request::{Outcome, ReplyTo};
use crate::shard::answers::{Answers, WALK_BLOCKS};
use crate::shard::message::RanShare;
use crate::shard::turn::Turn;

impl Replica {
    #[inline]
    pub(crate) fn is_in_round(&self) -> bool {
        self.round.is_some()
    }

    /// Whether its round waits for nothing but [`Replica::join`].
    pub(crate) fn can_join(&self) -> bool {
        self.round.as_ref().is_some_and(|round| round.away == 0 && round.machine.is_some())
            && !self.needs_blocks()
    }

    /// Takes a share from its worker. After a panic the group stops here.
    pub(crate) fn take_share(&mut self, RanShare { id, share, took }: RanShare) {
        let round = self.round.as_mut().expect("a round lasts until its shares are back");
        round.away -= 1;
        let doing = match round.entries.first() {
            Some(first) => {
                self.unflushed.add_work(took);
                Doing::Applying(self.group, first.index)
            }
            None if round.undecided.is_some() => Doing::Deciding(self.group),
            None => Doing::Reading(self.group),
        };
        log_if_long(doing, took);
        match (share, round.machine.as_mut().expect("a round with shares has the machine")) {
            (Ok(share), _) => round.shares[id.place] = Some(share),
            (Err(panic), machine) => machine.set_stopped(
                None,
                &format!("the state machine panicked in a round; a restart finds the entry: {panic}"),
            ),
        }
    }

    /// Joins the bundles of its round that are left, as a task.
    pub(crate) fn join(&mut self, turn: &mut Turn) {
        let round = self.round.as_mut().expect("the caller has seen it");
        if let Some(mut machine) = round.machine.take() {
            if !round.shares.is_empty() {
                machine.change(|machine| machine.take_back(round.shares.drain(..).flatten().collect()));
            }
            if !self.machine.give_back(machine) {
                return self.drop_round(&mut turn.answers);
            }
        }
        if self.machine.stop().is_some() {
            return self.drop_round(&mut turn.answers);
        }
        if let Some(undecided) = round.undecided.take() {
            self.round = None;
            return self.decisions.ready = self.start_deciding(turn, undecided).map(Box::new);
        }
        let (bundles, entries, mut answers) =
            (Arc::clone(&round.bundles), round.entries.clone(), std::mem::take(&mut round.answers));
        let (doing, level) =
            (Doing::Applying(self.group, self.raft.applied_index().next()), turn.directory.level());
        let ended = self.start_task(turn.answers.lookups(), doing, move |worker, lookups| {
            while let Some(bundle) = bundles.get(answers.len()) {
                let mut answer = Vec::new();
                if let Some(entry) = entries.get(answers.len()) {
                    let pass = Pass {
                        in_task: true,
                        level,
                        blocks: Some((lookups, &mut worker.attempts.entry)),
                        writer: None,
                    };
                    if worker.machine.apply(*entry, &bundle.bytes, pass, &mut answer) != Ran::Done {
                        break;
                    }
                } else {
                    match lookups
                        .probe(WALK_BLOCKS, || worker.machine.query(&bundle.bytes, true, &mut answer))
                    {
                        Ok(Some(_)) => {}
                        Ok(None) => answer = BundleAnswer::Returned(Serial::Commands).to_vec(),
                        Err(NotYet) => answer = BundleAnswer::Returned(Serial::ColdData).to_vec(),
                    }
                }
                answers.push(answer);
            }
            Ended::Joined(answers)
        });
        ended.into_iter().for_each(|ended| self.end_task(ended, &mut turn.answers));
    }

    /// Takes the answers to the first bundles of its round. If some are missing, the next entry needs blocks or has stopped the group.
    pub(super) fn end_join(&mut self, joined: Vec<Vec<u8>>, answers: &mut Answers) {
        let mut round = self.round.take().expect("a join belongs to a round");
        if joined.len() < round.bundles.len() && self.machine.stop().is_none() {
            runtime::mark!("round.needs_blocks");
            (round.answers, round.machine) = (joined, Some(self.machine.lend(Doing::Turn)));
            self.note_miss();
            self.readiness.await_blocks();
            return self.round = Some(round);
        }
        let (mut joined, mut entries) = (
            joined.into_iter(),
            round.slices.iter().flat_map(|slice| raft::entries(slice, Check::Shape)).flatten(),
        );
        for (id, bundle) in round.entries.iter().zip(&*round.bundles) {
            let to = self.take_waiter(*id, answers);
            let Some(answer) = joined.next() else {
                answers.fail(to, Outcome::Unknown);
                break;
            };
            if let Some(feed) = &mut self.feed {
                feed.begin(&entries.find(|entry| entry.id == *id).expect("it was taken from there"));
                feed.end(*id, &answer, &mut self.machine);
            }
            let answer = self.decisions.take(*id).unwrap_or(answer);
            answers.push_bytes(to, Outcome::Done, answer.into());
            self.note_applied(*id, bundle.bytes.len());
        }
        answer_readers(&round.readers, joined, answers);
    }

    /// Ends its round without effect, if it has one. A snapshot has replaced the state, or the group has stopped.
    pub(super) fn drop_round(&mut self, answers: &mut Answers) {
        self.round
            .take()
            .into_iter()
            .for_each(|round| answer_readers(&round.readers, std::iter::empty(), answers));
    }
}

/// Answers the reads of a round. Those that were not joined return to their origins.
fn answer_readers(readers: &[ReplyTo], mut joined: impl Iterator<Item = Vec<u8>>, answers: &mut Answers) {
    for to in readers {
        answers.push_bytes(
            *to,
            Outcome::Done,
            joined.next().unwrap_or_else(|| BundleAnswer::Returned(Serial::Commands).to_vec()).into(),
        );
    }
}
