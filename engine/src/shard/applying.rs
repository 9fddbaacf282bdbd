//! Applying what is committed, and answering reads, as far as what both look at is in memory.

use std::time::Duration;

use raft::{Check, Entry, EntryKind, Time};
use runtime::Disk;
use snapshot::{Lookups, Maintenance};

use super::Shard;
use super::answers::Answers;
use super::replica::{Applying, Replica};
use crate::level::Level;
use crate::state_machine::PREFETCHED_MAX;

/// When one must wait, so many behind it are looked at as well: what they need comes in the same round.
const LOOKED_AT_MAX: usize = 64;

impl<D: Disk> Shard<D> {
    /// Applies what is committed, publishes each group's line, and notes who owes messages.
    pub(super) fn apply(&mut self) {
        let dirty = std::mem::take(&mut self.dirty);
        if dirty.is_empty() {
            return self.load_entries();
        }
        let (began, tuning) = ((self.clock)(), self.tuning());
        for number in dirty.iter().copied() {
            let replica = &mut self.replicas[number];
            replica.dirty = false;
            #[cfg(feature = "simulation")]
            self.touched.push(replica.group);
            let goes_on = !replica.has_stopped() && !replica.loading && !replica.is_cold;
            if goes_on && !self.saves.holds(number) {
                replica.machine.change(|machine| machine.tune(tuning));
                let (is_held, before) = (self.saves.is_full(), replica.unsaved.bytes());
                let applying = replica.apply(
                    &self.log,
                    self.directory.level(),
                    is_held,
                    &mut self.answers,
                    &mut self.slices,
                );
                self.saves.applied_bytes += replica.unsaved.bytes() - before;
                match applying {
                    Applying::Done => {}
                    Applying::More => self.more = true,
                    Applying::Cold => self.blocks.wait(number),
                    Applying::NotCached(first) => {
                        let to = replica.raft.committed();
                        replica.loading = true;
                        self.loads.load_to_apply(&self.log, number, replica.group, first, to);
                    }
                }
            }
            self.follow_time(number);
            self.follow_dataset(number);
            self.follow_decisions(number);
            self.follow_notices(number);
            self.replicas[number].tell_replicas(self.now, &mut self.answers);
            self.tell_if_stopped(number);
            self.ask_if_held(number);
            let replica = &self.replicas[number];
            if replica.reads.has_tentative() {
                self.leased.push(number);
            }
            let has_work = replica.machine.maintenance() != Maintenance::Done;
            if has_work && (!replica.is_behind() || self.saves.is_full()) {
                self.saves.maintain_later(number);
            }
            self.log.applied(replica.group, replica.raft.applied_index(), replica.raft.held_everywhere());
            self.directory.publish(self.now, replica.group, &replica.raft);
            self.links.note(number, replica.group, &replica.raft);
            self.tell_followers(number);
            if self.more {
                self.mark_dirty(number);
            }
        }
        if self.has_memory_limit() {
            dirty.iter().for_each(|number| self.offer_eviction(*number));
        }
        self.measure_times(began, &dirty);
        self.load_entries();
    }

    /// How long writes and reads took that `replicas` have answered since `began`. Their deadlines tell when they came.
    fn measure_times(&mut self, began: Time, replicas: &[usize]) {
        let now = (self.clock)();
        let metrics = self.directory.metrics(self.shard);
        let patience_us = self.settings.deadline_us;
        let took = |deadline: Time| Duration::from_micros((now.0 + patience_us).saturating_sub(deadline.0));
        for number in replicas {
            let Replica { waiters, reads, .. } = &mut self.replicas[*number];
            waiters.take_answered().for_each(|deadline| metrics.commit.add(took(deadline)));
            reads.take_answered().for_each(|deadline| metrics.read.add(took(deadline)));
        }
        metrics.apply.add(Duration::from_micros(now.0.saturating_sub(began.0)));
    }
}

impl Replica {
    /// Lets the machine fetch ahead for the next entries, if there are several. Answers for how many of them the machine
    /// need not be asked again.
    pub(super) fn fetch_ahead<'a>(&self, next: impl Iterator<Item = Entry<'a>>) -> usize {
        let mut next = next.take(PREFETCHED_MAX);
        let (Some(first), Some(second)) = (next.next(), next.next()) else { return 1 };
        let mut count = 2;
        let next = [first, second].into_iter().chain(next.inspect(|_| count += 1));
        let commands = next.filter(|entry| entry.kind == EntryKind::Command);
        self.machine.look(|machine| machine.prefetch(&mut commands.map(|entry| entry.command)));
        count
    }

    /// Whether more of what it had before its start is there to be applied, and will be.
    pub(super) fn is_behind(&self) -> bool {
        !self.has_stopped() && self.raft.applied_index() < self.raft.committed().min(self.last_at_start)
    }

    /// Whether somebody waits for it to apply what it had before its start, and it comes on with that.
    pub(super) fn is_hurried(&self) -> bool {
        let comes_on = !self.is_cold && (self.loading || !self.loaded.is_empty());
        comes_on && self.is_behind() && self.has_waiting()
    }

    /// Whether all that an entry's command looks at is in memory. If not, that is asked for, and what the entries behind it in `bytes` need.
    pub(super) fn is_ready(
        &mut self,
        entry: &Entry<'_>,
        level: Level,
        bytes: &[u8],
        lookups: &Lookups,
    ) -> bool {
        let machine = &self.machine;
        let look_ahead =
            |entry: &Entry<'_>| machine.look(|machine| machine.look_ahead_at(entry.id, level, entry.command));
        let may_miss = entry.kind == EntryKind::Command && lookups.may_miss();
        if !may_miss || lookups.attempt(&mut self.attempts, 1, || look_ahead(entry)).is_ok() {
            return true;
        }
        runtime::mark!("apply.cold");
        self.is_cold = true;
        let behind = raft::entries(bytes, Check::Shape).filter_map(Result::ok);
        let behind =
            behind.filter(|other| other.id.index > entry.id.index && other.kind == EntryKind::Command);
        for other in behind.take(LOOKED_AT_MAX) {
            let _asked_for = lookups.probe(1, || look_ahead(&other));
        }
        false
    }

    /// Answers the reads that are proven and that the state already covers. False: the turn is full or what they look at is not in
    /// memory; some must wait.
    pub(super) fn serve_reads(&mut self, next_commits: bool, answers: &mut Answers) -> bool {
        let (machine, attempts, is_cold) = (&self.machine, &mut self.attempts, &mut self.is_cold);
        let prefetch = |queries: &mut dyn Iterator<Item = &[u8]>| {
            machine.look(|machine| machine.prefetch(queries));
        };
        let all = self.reads.serve(self.raft.applied_index(), next_commits, prefetch, |to, query| {
            if answers.are_full() {
                return None;
            }
            let place = answers.ask(to, attempts, machine, query);
            *is_cold |= place.is_none();
            place
        });
        if self.is_cold {
            runtime::mark!("read.cold");
            for query in self.reads.waiting().skip(1).take(LOOKED_AT_MAX) {
                answers.probe(machine, query);
            }
        }
        all
    }
}
