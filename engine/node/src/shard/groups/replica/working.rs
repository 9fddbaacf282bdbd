//! Starts and resumes the [task](super::task) of a replica.

use std::time::Duration;

use raft::Time;
use snapshot::Lookups;

use super::Replica;
use super::machine::Machine;
use super::states::TaskState;
use super::task::{self, Ended, Worker};
use crate::base::health::Doing;
use crate::shard::turn::Turn;

/// A task or a share that takes longer than this is logged.
const LOGGED_AFTER: Duration = Duration::from_secs(1);

pub(super) fn log_if_long(doing: Doing, took: Duration) {
    if took >= LOGGED_AFTER {
        tracing::warn!(?took, "{doing} took long, and the group's other requests waited");
    }
}

impl Replica {
    /// Whether a paused task or a round has its machine.
    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        self.task.is_paused() || self.round.is_some()
    }

    pub(crate) fn has_paused_task(&self) -> bool {
        self.task.is_paused()
    }

    /// Runs a call of the machine as a task. `None`: it has paused, and the replica is busy.
    #[inline]
    pub(crate) fn start_task(
        &mut self,
        lookups: &Lookups,
        doing: Doing,
        call: impl FnOnce(&mut Worker, &Lookups) -> Ended + 'static,
    ) -> Option<Ended> {
        let mut worker = self.spare_worker.take().unwrap_or_else(Worker::empty);
        (worker.machine, worker.attempts) = (self.machine.lend(doing), self.attempts);
        std::mem::swap(&mut worker.reply, &mut self.reply);
        match task::start(&self.pulse, lookups, doing, worker, call) {
            Ok(worker) => self.give_back(worker),
            Err(paused) => {
                self.task = TaskState::Paused(paused);
                None
            }
        }
    }

    /// Takes back what a task had, and returns its result. `None`: the state was replaced meanwhile, and the result is void.
    #[inline(always)] // its result would travel through memory
    fn give_back(&mut self, mut worker: Box<Worker>) -> Option<Ended> {
        if !self.machine.give_back(std::mem::replace(&mut worker.machine, Machine::ABSENT)) {
            runtime::mark!("task.replaced");
            return None;
        }
        (self.attempts, self.reply) = (worker.attempts, std::mem::take(&mut worker.reply));
        self.spare_worker.insert(worker).ended.take()
    }

    /// Runs a slice of the paused task. Returns the bytes of the entry that it has applied, if it has ended, and the present time.
    pub(crate) fn resume_task(&mut self, turn: &mut Turn) -> (Option<u64>, Time) {
        let TaskState::Paused(task) = &mut self.task else { unreachable!("a busy replica has a task") };
        if !self.raft.is_leader() {
            task.kill_script(); // the next leader runs it
        }
        let (doing, since) = (task.doing, *task.since.get_or_insert(turn.now));
        turn.health().does(doing);
        let (ended, now) = (task.resume(), turn.read_clock());
        let Some(worker) = ended else { return (None, now) };
        self.task = TaskState::Ended;
        let took = now.saturating_sub(since);
        log_if_long(doing, took);
        let before = self.unflushed.bytes();
        if let Some(ended) = self.give_back(worker) {
            self.end_task(ended, &mut turn.answers);
        } else {
            self.drop_round(&mut turn.answers);
        }
        let bytes = self.measure_memtable() - before;
        if bytes > 0 {
            self.unflushed.add_work(took);
        }
        (Some(bytes), now)
    }

    /// Ends the script of the paused task, and returns whether there is one.
    pub(crate) fn kill_script(&mut self) -> bool {
        let TaskState::Paused(task) = &mut self.task else { return false };
        task.kill_script()
    }
}
