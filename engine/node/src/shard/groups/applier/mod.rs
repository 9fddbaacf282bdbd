//! Has the dirty replicas apply their committed entries, and passes on what follows from that.
//!
//! A replica whose next entry or read needs a block that is not resident waits for it, and so does one that is
//! [busy]. The others go on.

mod busy;
mod dataset;
mod read_snapshots;

use std::sync::atomic::Ordering;
use std::time::Duration;

use raft::Time;
use runtime::Disk;
use snapshot::Maintenance;

use super::replica::applying::Applying;
use super::{Groups, Output};
use crate::app::Conditions;
use crate::base::health::Doing;
use crate::base::level::HANDOVER;
use crate::metrics::{ShardMetrics, Times};
use crate::shard::log::ShardLog;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// The most rounds that a replica applies in series within one turn.
const ROUNDS_PER_TURN_MAX: u32 = 8;

/// Runs the applications of a shard's replicas. It borrows all that applying may reach.
pub(crate) struct Applier<'t, D: Disk> {
    pub(crate) turn: &'t mut Turn,
    pub(crate) log: &'t mut ShardLog<D>,
    pub(crate) peers: &'t mut Peers,
    pub(crate) groups: &'t mut Groups,
}

impl<D: Disk> Applier<'_, D> {
    /// Applies what the dirty replicas have committed. Returns the bytes of the entries.
    ///
    /// `held_replica` waits for its flush to begin. With `are_memtables_full` only reads are answered.
    pub(crate) fn apply(&mut self, held_replica: Option<usize>, are_memtables_full: bool) -> u64 {
        let dirty = self.groups.dirty.take();
        let mut bytes = 0;
        if !dirty.is_empty() {
            let began = self.turn.read_clock();
            self.tune(&dirty);
            for number in dirty.iter().copied() {
                let replica = &mut self.groups.replicas[number];
                self.groups.dirty.release(number);
                let is_paused = self.turn.pauses(replica.group());
                if replica.begin_applying()
                    && !is_paused
                    && held_replica != Some(number)
                    && (replica.group().0 == 0 || !self.turn.directory.machine.is_in_doubt())
                {
                    bytes += self.apply_one(number, are_memtables_full);
                } else {
                    replica.serve_passing(&mut self.turn.answers);
                }
                self.follow_applying(number, are_memtables_full);
                if is_paused {
                    self.await_readers(number);
                }
            }
            self.turn.health().does(Doing::Turn);
            self.offer_eviction(dirty.iter().copied());
            self.measure_times(began, &dirty);
        }
        self.groups.dirty.reuse(dirty);
        // A replica that a request waits for reads first. So a restarted node answers after one group is
        // applied.
        if self.log.has_queued_loads() {
            let is_urgent = |number: usize| {
                let replica = &self.groups.replicas[number];
                replica.is_reading_back()
                    && (replica.has_waiting()
                        || self.groups.router(replica.group()).is_some_and(|router| router.has_waiting()))
            };
            self.log.start_loads(self.groups.waiting.iter().copied().any(is_urgent), is_urgent);
        }
        bytes
    }

    /// Schedules the next visit of a paused replica. The pause counts as long work: a pop that timed out now
    /// would lose its element.
    #[cold]
    fn await_readers(&mut self, number: usize) {
        self.note_work(number, self.turn.now);
        self.groups.mark_dirty(number);
        self.turn.poll_backlog_soon();
    }

    /// Tells replicas the facts of their node.
    fn tune(&mut self, numbers: &[usize]) {
        let conditions = conditions(self.turn);
        for number in numbers {
            let (replica, router) = self.groups.with_router(*number);
            replica.tune(self.turn, &conditions);
            router.writers().wanted_on = conditions.tells_changes.then_some(self.turn.shard);
        }
    }

    fn apply_one(&mut self, number: usize, only_reads: bool) -> u64 {
        let replica = &mut self.groups.replicas[number];
        let router = &mut self.groups.hosted[replica.group()].router;
        let (before, next) = (replica.unflushed().bytes(), replica.raft().applied_index().next());
        let began = (next <= replica.raft().committed()).then(|| self.turn.read_clock());
        self.turn
            .health()
            .does(began.map_or(Doing::Reading(replica.group()), |_| Doing::Applying(replica.group(), next)));
        let mut rounds = 0;
        let applying = loop {
            let applying = replica.apply(
                router,
                self.log,
                self.turn.directory.level(),
                only_reads,
                &mut self.turn.answers,
                &mut self.groups.slices,
            );
            if applying != Applying::NeedsRound {
                break applying;
            }
            replica.begin_round(self.turn, self.log, (number, router), only_reads);
            rounds += 1;
            match () {
                () if replica.needs_blocks() => break Applying::NeedsBlocks,
                () if replica.is_busy() || replica.has_stopped() => break Applying::Done,
                // No entry may follow an answer that can be taken back.
                () if rounds == ROUNDS_PER_TURN_MAX || replica.has_tentative_reads() => break Applying::More,
                () => {}
            }
        };
        match applying {
            Applying::Done => {}
            Applying::More | Applying::NeedsRound => self.turn.has_more = true,
            Applying::NeedsBlocks => self.groups.outputs.push_back(Output::NeedsBlocks(number)),
            Applying::NotCached(first) => {
                self.log.load_to_apply(number, replica.group(), first, replica.raft().committed());
            }
        }
        if replica.raft().applied_index() >= next {
            replica.note_progress(router, self.turn);
        }
        let bytes = began.map_or(0, |began| {
            if self.turn.directory.has_remote_listeners.load(Ordering::Relaxed) {
                replica.raft_mut().tell_commit(|_| true);
            }
            replica.unflushed_mut().add_work(self.turn.read_clock().saturating_sub(began));
            replica.measure_memtable() - before
        });
        self.groups.note_busy(number);
        bytes
    }

    /// Publishes the changes of a dirty replica, and notes the peers that it owes messages.
    fn follow_applying(&mut self, number: usize, are_memtables_full: bool) {
        let status = self.groups[number].machine().status();
        if !self.groups[number].is_busy() {
            if self.groups[number].follow_time(&status, self.peers, self.turn.now) {
                self.groups.overdue.push(number);
                self.turn.has_more = true;
            }
            self.follow_dataset(number, status.dataset);
            self.groups[number].follow_locks(&status);
            if self.groups[number].follow_awaited_work(status.awaited_slices) {
                self.note_work(number, self.turn.now);
            }
        }
        self.follow_decisions(number);
        let is_fed = self.groups[number].holding().is_placed()
            && self.groups.follow_guests(self.turn, self.peers, number);
        let replica = &mut self.groups.replicas[number];
        if replica.has_new_cold_reads() {
            self.groups.outputs.push_back(Output::NeedsBlocks(number));
        }
        let events = replica.machine_mut().change(|machine| {
            machine.release_blocks();
            machine.take_events()
        });
        let hosted = &mut self.groups.hosted[replica.group()];
        // A machine that is lent to a task keeps its events until that ends.
        if events.is_some() {
            hosted.delivery.taken = replica.raft().applied_index();
        }
        if let Some(events) = events.flatten().filter(|_| !is_fed) {
            self.groups.outputs.push_back(Output::Events(replica.group(), events));
        }
        let router = &mut hosted.router;
        // The requests behind one that this turn has claimed may go on, too.
        let was_closed = router.take_claimed();
        self.turn.has_more |=
            (replica.settle_route(router, &mut self.turn.answers) || was_closed) && router.has_held();
        if let Some((to, handover)) = replica.take_handover()
            && self.turn.directory.allows(&HANDOVER).is_ok()
        {
            self.peers.hand_over(self.turn.now, to, &handover);
        }
        replica.answer_replicas_waiters(self.turn.now, &mut self.turn.answers);
        let is_guest = router.guest().is_some();
        if replica.follow_stop(self.turn) {
            self.groups.transfer_away(self.turn.now, self.peers, number, "the group has stopped here", false);
        }
        let replica = &self.groups.replicas[number];
        replica.request_held_entry(self.turn);
        #[cfg(feature = "simulation")]
        if runtime::probe::is_on() {
            self.groups.touched.push(replica.group());
        }
        if replica.has_tentative_reads() {
            self.groups.leased.push(number);
        }
        if replica.machine().inspect(|machine| machine.maintenance().max(status.maintenance))
            > Some(Maintenance::Done)
            && (!replica.is_replaying() || are_memtables_full)
        {
            self.groups.outputs.push_back(Output::NeedsMaintenance(number));
        }
        if !is_guest {
            self.turn.directory.groups.publish(self.turn.now, replica.group(), replica.raft());
        }
        self.log.applied(replica.group(), replica.raft().applied_index(), replica.raft().held_everywhere());
        self.peers.queue_messages(number, replica.group(), replica.raft());
        self.groups[number].publish_followers(self.turn);
        if self.turn.has_more {
            self.groups.mark_dirty(number);
        }
    }

    /// Records the latencies of the requests that `replicas` answered, and the time since `began`. A
    /// request's deadline gives its arrival.
    fn measure_times(&mut self, began: Time, replicas: &[usize]) {
        let now = self.turn.read_clock();
        let metrics = self.turn.metrics();
        let timeout_us = self.turn.settings.deadline_us;
        let took = |deadline: Time| Duration::from_micros((now.0 + timeout_us).saturating_sub(deadline.0));
        // The requests of one turn share their deadline.
        let record = |times: &Times, deadlines: &[Time]| {
            deadlines.chunk_by(Time::eq).for_each(|alike| times.add_many(took(alike[0]), alike.len() as u64));
            !deadlines.is_empty()
        };
        for number in replicas {
            let replica = &mut self.groups.replicas[*number];
            let (group, [writes, reads]) = (replica.group(), replica.take_answered());
            record(&metrics.commit, writes.as_slice());
            if record(&metrics.read, reads.as_slice()) {
                self.groups.hosted[group].router.note_progress(self.turn);
            }
        }
        metrics.apply.add(Duration::from_micros(now.0.saturating_sub(began.0)));
        self.turn.count_machine_time(began, now);
    }

    /// Publishes the messages of decided commands, and lets waiting ones go on.
    fn follow_decisions(&mut self, number: usize) {
        let replica = &mut self.groups.replicas[number];
        self.groups.outputs.extend(replica.take_published().map(Output::Published));
        if replica.end_log_wait() {
            self.turn.has_more = true;
            self.groups.mark_dirty(number);
        }
    }

    /// Reads the clock again, and takes back the answers whose lease has ended. The thread may have been
    /// suspended for longer than a lease since the turn began.
    pub(crate) fn check_leases(&mut self) {
        if self.groups.leased.is_empty() {
            return;
        }
        let now = self.turn.read_clock();
        for number in std::mem::take(&mut self.groups.leased) {
            let (replica, router) = self.groups.with_router(number);
            if !replica.check_lease(router, now, &mut self.turn.answers) {
                self.groups.mark_dirty(number);
                self.turn.has_more = true;
            }
        }
    }
}

/// The facts of this node that its applications go by.
fn conditions(turn: &Turn) -> Conditions<'_> {
    let directory = &turn.directory;
    let any_shard = |has: fn(&ShardMetrics) -> bool| directory.shards.iter().any(|shard| has(&shard.metrics));
    // After a start the limit may be out of date.
    let has_limit = turn.has_dataset_limit && directory.access.is_settled();
    // Another shard may raise the level at any time, and the limits must be those of the level.
    let (level, memory_bytes) = (directory.level(), turn.settings.memory_bytes);
    Conditions {
        now: turn.now,
        level,
        setup: &*turn.setup.setup,
        memory_bytes,
        shards: directory.placement.shards,
        founded_groups: directory.placement.groups,
        reply_bytes: crate::options::budget::reply_bytes_max(memory_bytes, level),
        dataset_bytes: if has_limit { directory.shards.dataset().bytes } else { 0 },
        some_can_spare: has_limit && any_shard(|metrics| metrics.groups_over_share.get() > 0),
        eviction_bar: if has_limit {
            directory.shards.iter().map(|shard| shard.dataset.eviction_bar()).fold(0, u64::max)
        } else {
            0
        },
        front: directory.for_apps.get(),
        tells_changes: directory.has_tracking_clients(),
    }
}
