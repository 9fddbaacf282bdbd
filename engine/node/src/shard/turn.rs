//! What all parts of a shard share in a turn: the time and the settings to read, and the outputs to add to.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft::{GroupId, NodeId, Time};
use runtime::pulse::Pulse;
use runtime::pulse::Task;
use snapshot::Lookups;

use super::answers::Answers;
use super::mesh::Mesh;
use super::message::{ShardMessage, ShareId};
use super::pacer::Pacer;
use super::settings::ShardSettings;
use super::workers::Workers;
use crate::app::Valid;
use crate::app::rounds::{Share, WorkerCache};
use crate::base::fatal::Fatal;
use crate::base::health::Health;
use crate::base::io::Action;
use crate::directory::Directory;
use crate::metrics::ShardMetrics;

/// Reads the boot clock.
pub(crate) type Clock = Rc<dyn Fn() -> Time>;

/// A share of a round on its worker.
pub(super) struct RunningShare {
    pub(super) id: ShareId,
    pub(super) task: Task<Result<Box<dyn Share>, String>>,
    /// The time at which the share has arrived at this shard.
    pub(super) since: Time,
    /// The time for which the task has run.
    pub(super) took: Duration,
}

/// The inputs and outputs that belong to no single part. It is reused from turn to turn.
pub(crate) struct Turn {
    /// When the turn began.
    pub(super) now: Time,
    pub(super) shard: u16,
    pub(super) settings: ShardSettings,
    pub(super) directory: Arc<Directory>,
    /// A planned stop is under way: no new work begins.
    pub(super) is_stopping: bool,
    /// Too many long answers wait for clients or links: no group but 0 makes further answers.
    pub(super) awaits_readers: bool,
    /// The users and settings that are in force on this shard.
    pub(super) setup: Rc<Valid>,
    /// That setup limits the sum of all keys.
    pub(super) has_dataset_limit: bool,
    /// The room on the disk: 0 while it counts as full, and the largest number while it is unknown.
    pub(super) free_bytes: u64,
    pub(super) pacer: Pacer,
    /// Pauses the long work of state machines.
    pub(super) pulse: Pulse,
    pub(super) workers: Workers,
    /// The shares that this shard runs, for its own rounds or for others.
    pub(super) shares: Vec<RunningShare>,
    worker_cache: Rc<WorkerCache>,
    clock: Clock,
    /// The time that state machines have worked since the last review.
    machine_us: u64,

    /// Answers to requests. They are delivered at the end of the turn.
    pub(super) answers: Answers,
    /// Work at the sockets. The driver does it after the turn.
    pub(super) actions: Vec<Action>,
    /// Messages to the other shards of this node.
    pub(super) mesh: Mesh,
    /// Work is left: the next turn begins at once.
    pub(super) has_more: bool,
    /// The next turn begins at this time at the latest.
    pub(super) wake_at: Time,
    /// Why the node cannot go on.
    pub(super) fatal: Option<Fatal>,
}

impl Turn {
    pub(super) fn new(
        now: Time,
        settings: ShardSettings,
        clock: Clock,
        pacer: Pacer,
        lookups: Lookups,
    ) -> Turn {
        let pulse_clock = Rc::clone(&clock);
        let setup = settings.directory.access.valid();
        Turn {
            has_dataset_limit: setup.setup.dataset_bytes_max() > 0,
            setup: Rc::new(setup),
            now,
            pulse: Pulse::new(move || Duration::from_micros(pulse_clock().0), settings.units_per_look),
            workers: Workers::new(&settings),
            shares: Vec::new(),
            worker_cache: Rc::default(),
            shard: settings.shard,
            directory: Arc::clone(&settings.directory),
            settings,
            is_stopping: false,
            awaits_readers: false,
            free_bytes: u64::MAX,
            pacer,
            clock,
            machine_us: 0,
            answers: Answers::new(lookups),
            actions: Vec::new(),
            mesh: Mesh::default(),
            has_more: false,
            wake_at: Time::NEVER,
            fatal: None,
        }
    }

    /// Has a shard run a share.
    pub(super) fn send_share(&mut self, worker: u16, id: ShareId, mut share: Box<dyn Share>) {
        if worker == self.shard {
            let cache = Rc::clone(&self.worker_cache);
            let task = self.pulse.task(move || snapshot::caught(|| share.run(&cache)).map(|()| share));
            self.shares.push(RunningShare { id, task, since: self.now, took: Duration::ZERO });
        } else {
            self.mesh.send(worker, ShardMessage::Share(id, share));
        }
    }

    /// Ends the scripts of the shares that have paused, and counts them.
    pub(super) fn kill_scripts(&mut self) -> u64 {
        self.shares.iter_mut().map(|share| u64::from(share.task.kill())).sum()
    }

    #[inline]
    pub(super) fn begin(&mut self, now: Time) {
        (self.now, self.has_more, self.wake_at) = (now, false, Time::NEVER);
        self.pulse.begin_turn();
        self.health().begin_turn();
    }

    /// Whether a group pauses until long answers have left.
    #[inline]
    pub(super) fn pauses(&self, group: GroupId) -> bool {
        self.awaits_readers && group != GroupId(0) && !runtime::mutant!("replies.groups_never_pause")
    }

    /// Asks for a turn that looks whether the long answers have left. No other shard would wake this one.
    pub(super) fn poll_backlog_soon(&mut self) {
        self.wake_by(self.now + Duration::from_millis(1));
    }

    /// Puts the node's newest setup in force.
    pub(super) fn adopt_setup(&mut self) {
        self.setup = Rc::new(self.directory.access.valid());
        self.has_dataset_limit = self.setup.setup.dataset_bytes_max() > 0;
    }

    /// On shard 0: stores a setup for the next start.
    pub(super) fn store_setup(&self, valid: &Valid) {
        if self.shard == 0
            && let Err(error) = self.settings.data_dir.store_passwords(valid)
        {
            tracing::warn!(%error, "the next start may serve clients before it knows their new passwords");
        }
    }

    /// The version of that setup, as heartbeats tell it.
    pub(super) fn setup_version(&self) -> u32 {
        u32::try_from(self.setup.version).unwrap_or(u32::MAX)
    }

    /// The present time, which is later than [`Turn::now`] by the work done since.
    pub(super) fn read_clock(&self) -> Time {
        (self.clock)()
    }

    /// Counts a time as work of the state machines, for the balancer.
    #[inline]
    pub(super) fn count_machine_time(&mut self, began: Time, ended: Time) {
        self.machine_us += ended.0.saturating_sub(began.0);
    }

    pub(super) fn publish_machine_time(&mut self) {
        self.directory
            .shard(self.shard)
            .machine_us
            .fetch_add(std::mem::take(&mut self.machine_us), Ordering::Relaxed);
    }

    /// Asks for a turn no later than `time`.
    pub(super) fn wake_by(&mut self, time: Time) {
        self.wake_at = self.wake_at.min(time);
    }

    pub(super) fn node(&self) -> NodeId {
        self.directory.node
    }

    pub(super) fn health(&self) -> &Health {
        &self.directory.shard(self.shard).health
    }

    pub(super) fn metrics(&self) -> &ShardMetrics {
        self.directory.metrics(self.shard)
    }
}
