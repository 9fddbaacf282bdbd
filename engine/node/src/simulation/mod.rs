//! A whole node without threads, sockets and a clock, for the simulator of `ringraft-tests`: the production shards,
//! log, snapshots and data directory, to which a simulated world gives time, connections and disks.
//!
//! The world visits a shard whenever something concerns it: input arrived, its deadline came, its disk finished
//! something, or it asked to be visited again ([`Node::wants_visit`]). A visit is what one pass of the production
//! driver's loop is.

mod calls;
mod looks;
mod slot;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use raft::{EntryId, EntryKind, GroupId, Index, Raft, Time};
use raftlog::Cached;
use runtime::{Disk, Doorbell, MailboxSender, SocketId, pulse};

pub use crate::address_book::{Answer, Names};
pub use crate::app;
pub use crate::balance::MERGED_APART_BYTES_MAX;
pub use crate::base::io::{Action, ClientData, Dialer, Input};
pub use crate::members::{Holders, Table};
pub use crate::shard::inspection::{Bound, Promise, Said, SnapshotLook};
pub use calls::Pending;

use crate::app::App;
use crate::base::error::StartError;
use crate::base::fatal::Fatal;
use crate::base::level::Level;
use crate::compat::Factory;
use crate::data_dir::{DataDir, Random};
use crate::directory::Directory;
use crate::members::level_needed;
use crate::shard::Shard;
use crate::shard::front::Fronts;
use crate::shard::groups::Machines;
use crate::shard::message::ShardMessage;
use crate::start::{Config, Prepared, places, resharding};
use slot::{Slot, Stage, open_on};

/// Bytes of entries looked at in one go; a single one may be larger.
const LOOK_BYTES: usize = 1 << 20;

/// Opens the data directory of the node that `builder` describes; `random` gives a new one its random numbers.
///
/// # Errors
/// [`StartError`] as in production.
pub fn open_data_dir(builder: &impl AsRef<Config>, random: Random<'_>) -> Result<DataDir, StartError> {
    crate::start::open_data_dir(builder.as_ref(), random)
}

/// Copies the groups of a stopped node from the disks of its shards to those of another number, and stores that number. `link` copies
/// a file. False: the node's feature level does not allow it.
///
/// # Errors
/// A disk has failed, or a log has lost entries.
pub async fn change_shards<D: Disk>(
    data_dir: DataDir,
    [old, new]: [Vec<D>; 2],
    segment_bytes: u64,
    link: impl Fn((&D, &std::path::Path), (&D, &std::path::Path)) -> std::io::Result<()>,
) -> std::io::Result<bool> {
    let (identity, dir) = (data_dir.identity(), data_dir.dir());
    if identity.cluster.is_none() || identity.level < crate::base::level::SLOT_MOVES.needs {
        return Ok(false);
    }
    for (shard, disk) in (0..).zip(&new) {
        slot::create_folders(
            disk,
            &crate::data_dir::log_dir(dir, shard),
            &crate::data_dir::snapshots_dir(dir, shard),
        )
        .await?;
    }
    let shards = u32::try_from(new.len()).expect("shards are counted in 16 bits");
    let options = raftlog::Options {
        segment_bytes,
        seed: data_dir.boot(),
        ..raftlog::Options::new(identity.store, 0, 1)
    };
    let [old, new] = [old, new].map(|disks| resharding::Shards { dir: dir.to_owned(), disks });
    resharding::copy_groups(&old, &new, &options, &link).await?;
    data_dir.store_shards(shards).map(|()| true).map_err(std::io::Error::other)
}

/// The feature level that the data directory `dir` is prepared for; `None`: there is none yet.
pub fn prepared_level(dir: &std::path::Path) -> Option<Level> {
    crate::data_dir::Identity::read(dir).ok().flatten().map(|identity| identity.prepared)
}

/// How a node ended by itself.
#[derive(Debug)]
pub enum End {
    /// It could not start.
    NotStarted(StartError),
    /// It could not go on.
    Fatal(Fatal),
}

/// An entry of a replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryLook {
    /// Which.
    pub id: EntryId,
    /// What it holds.
    pub kind: EntryKind,
    /// The checksum of its bytes.
    pub checksum: u32,
    /// The feature level that it needs.
    pub needs: Level,
}

/// Messages that a shard of a simulated node has waiting: far fewer than in production, where their places are made once, not for
/// every start of thousands of lives. Senders meet a full mailbox here as there.
const MAIL_MAX: usize = 1024;

/// One node of a simulated cluster, from its start to its end. Dropping it is `kill -9`.
pub struct Node<D: Disk> {
    machines: Machines,
    fronts: Fronts,
    directory: Arc<Directory>,
    shards: Vec<Slot<D>>,
    senders: Vec<MailboxSender<ShardMessage>>,
    /// When the present visit began, and the thread's count of work then.
    now: Rc<Cell<(Time, u64)>>,
    /// What its wall clock shows, in milliseconds since 1970.
    wall_us: Rc<Cell<u64>>,
    meshed: bool,
    /// How long a unit of [work](pulse::work) takes on its processor.
    unit: Duration,
    /// The memory that its last shard reckons with.
    pub memory_bytes: u64,
}

impl<D: Disk> Drop for Node<D> {
    fn drop(&mut self) {
        runtime::mark!("stop.cut_short", self.is_closing());
        self.directory.shards.close_calls();
    }
}

impl<D: Disk> Node<D> {
    /// Starts a node with the settings of `builder` in its opened data directory; `disk` gives each shard's disk.
    /// `randomness` seeds elections, and names the cluster if this node founds it. Shards open in their first visits.
    ///
    /// # Errors
    /// [`StartError`] as in production.
    pub fn start(
        builder: &impl AsRef<Config>,
        data_dir: DataDir,
        randomness: [u8; 24],
        disk: impl Fn(u16) -> D,
        factory: Factory,
        now: Time,
    ) -> Result<Node<D>, StartError> {
        let builder = builder.as_ref();
        let prepared = Prepared::new(builder, data_dir)?;
        let mut node = Node {
            shards: Vec::new(),
            senders: Vec::new(),
            now: Rc::new(Cell::new((now, 0))),
            wall_us: Rc::default(),
            meshed: false,
            unit: Duration::ZERO,
            memory_bytes: 0,
            machines: prepared.machines(builder, Arc::new(move |group| factory(group).into_app())),
            fronts: Arc::clone(&prepared.fronts),
            directory: Arc::clone(&prepared.directory),
        };
        for shard in 0..prepared.shards {
            let mut settings = prepared.settings(shard, builder, randomness);
            // With little memory a connection has few firm requests, so short pipelines have speculative reads.
            if settings.seed.is_multiple_of(2) {
                settings.memory_bytes = 256 << 20;
            }
            node.memory_bytes = settings.memory_bytes;
            let places = places(builder, &prepared.identity, &settings, prepared.shards);
            let opening = Box::pin(open_on(disk(shard), places, node.machines.clone()));
            let doorbell = Doorbell::unheard().map_err(|error| StartError::Settings(error.to_string()))?;
            let (sender, mailbox) = runtime::mailbox(MAIL_MAX, doorbell);
            node.senders.push(sender);
            node.shards.push(Slot {
                stage: Stage::Opening(Box::new(settings), opening),
                mailbox,
                messages: Vec::new(),
                background: Vec::new(),
                losses: Vec::new(),
                again: Rc::new(Cell::new(true)),
            });
        }
        Ok(node)
    }

    /// Sets its wall clock, in microseconds since 1970. It stands still until it is set again.
    pub fn set_wall_clock(&self, unix_us: u64) {
        self.wall_us.set(unix_us);
    }

    /// Has each unit of work in a task take time, before the first visit. Its shards' clocks then run during a turn, and long
    /// work pauses.
    pub fn set_work_unit(&mut self, unit: Duration) {
        self.unit = unit;
    }

    /// Has longer requests of clients travel in pieces. It is called before the first visit.
    pub fn set_entry_bytes_max(&mut self, bytes: usize) {
        for slot in &mut self.shards {
            if let Stage::Opening(settings, _) = &mut slot.stage {
                settings.entry_bytes_max = bytes.min(settings.entry_bytes_max);
            }
        }
    }

    /// Has transactions wait for each key that they miss. It is called before the first visit.
    pub fn fetch_nothing_ahead(&mut self) {
        for slot in &mut self.shards {
            if let Stage::Opening(settings, _) = &mut slot.stage {
                settings.fetches_ahead = false;
            }
        }
    }

    /// Has splits of any size travel as files. It is called before the first visit.
    pub fn extract_all(&mut self) {
        for slot in &mut self.shards {
            if let Stage::Opening(settings, _) = &mut slot.stage {
                settings.extract_bytes_min = 0;
            }
        }
    }

    /// Has compactions end their files at this size. It is called before the first visit.
    pub fn set_file_bytes(&mut self, bytes: u64) {
        for slot in &mut self.shards {
            if let Stage::Opening(settings, _) = &mut slot.stage {
                settings.small_file_bytes = bytes;
            }
        }
    }

    /// Sets what the system would say of the core of a shard.
    pub fn set_core_load(&self, shard: u16, load: runtime::CoreLoad) {
        self.directory.shard(shard).set_core_load(load);
        self.directory.shard(shard).set_recent_load(Some(load));
    }

    /// How long the work of the last visit has taken. It is asked before any other node is visited.
    pub fn worked(&self) -> Duration {
        pulse::duration_of(pulse::counted_in_tasks() - self.now.get().1, self.unit)
    }

    /// How many shards it has.
    pub fn shards(&self) -> u16 {
        u16::try_from(self.shards.len()).expect("shards are counted in 16 bits")
    }

    /// Whether every shard has recovered: its listeners are bound then.
    pub fn is_ready(&self) -> bool {
        self.meshed
    }

    /// Whether all shards have handed over and stopped, after [`Node::shut_down`].
    pub fn is_over(&self) -> bool {
        self.shards.iter().all(|slot| matches!(slot.stage, Stage::Over))
    }

    /// Whether some shard closes its log, after [`Node::shut_down`].
    pub fn is_closing(&self) -> bool {
        self.shards.iter().any(|slot| matches!(slot.stage, Stage::Closing(_)))
    }

    /// Whether `shard` is to be visited without anything from outside.
    pub fn wants_visit(&self, shard: u16) -> bool {
        let slot = &self.shards[usize::from(shard)];
        match slot.stage {
            Stage::Opening(..) | Stage::Running(_) => slot.again.get() || !slot.mailbox.is_empty(),
            Stage::Closing(_) => slot.again.get(), // nobody opens its mail
            Stage::Over => false,
        }
    }

    /// When `shard` is to be visited even if nothing happens.
    pub fn deadline(&self, shard: u16) -> Time {
        match &self.shards[usize::from(shard)].stage {
            Stage::Running(running) => running.deadline(),
            Stage::Opening(..) | Stage::Closing(_) | Stage::Over => Time::NEVER,
        }
    }

    /// One pass of the driver's loop: opening goes on, or `inputs` (emptied) are turned into what is to be done at the
    /// sockets, appended to `actions`. Of a dial that was carried out, [`Node::dialing`] tells the shard.
    ///
    /// # Errors
    /// [`End`]: the node is over, all of its shards; nothing of `actions` may be carried out.
    pub fn visit(
        &mut self,
        shard: u16,
        now: Time,
        inputs: &mut Vec<Input>,
        actions: &mut Vec<Action>,
    ) -> Result<(), End> {
        self.now.set((now, pulse::counted_in_tasks()));
        let slot = &mut self.shards[usize::from(shard)];
        slot.again.set(false);
        if matches!(slot.stage, Stage::Opening(..)) {
            let clocks = (Rc::clone(&self.now), Rc::clone(&self.wall_us));
            slot.go_on_opening((&self.machines, &self.fronts), now, self.unit, clocks)?;
        }
        if !self.meshed && self.shards.iter().all(|slot| matches!(slot.stage, Stage::Running(_))) {
            self.meshed = true;
            for sender in &self.senders {
                let _full = sender.try_send(ShardMessage::Mesh(self.senders.clone())); // the first of an empty mailbox
            }
        }
        self.shards[usize::from(shard)].turn(now, inputs, actions, (shard, &self.senders))
    }

    /// Ends a visit once the checks have seen it. The last turn of a shard may still acknowledge entries.
    pub fn end_visit(&mut self, shard: u16) {
        self.shards[usize::from(shard)].close_if_stopped();
    }

    /// The world carried out an [`Action::Dial`] of `shard`.
    pub fn dialing(&mut self, shard: u16, dialer: Dialer, socket: SocketId) {
        if let Stage::Running(running) = &mut self.shards[usize::from(shard)].stage {
            running.dialing(dialer, socket);
        }
    }

    /// Has every shard save its groups' states.
    pub fn take_snapshots(&self) {
        self.tell_all(|| ShardMessage::TakeSnapshots);
    }

    /// Has every shard hand over its leaderships, close its log and stop.
    pub fn shut_down(&self) {
        self.tell_all(|| ShardMessage::Shutdown);
    }

    fn tell_all(&self, message: impl Fn() -> ShardMessage) {
        for sender in &self.senders {
            let _full = sender.try_send(message()); // a simulated mailbox is never that full: see MAIL_MAX
        }
    }

    /// The cluster's feature level, as far as this node knows.
    pub fn level(&self) -> Level {
        self.directory.level()
    }

    /// The metrics of a shard.
    pub fn metrics(&self, shard: u16) -> &crate::metrics::ShardMetrics {
        self.directory.metrics(shard)
    }

    /// The newest table of groups that this node knows.
    pub fn table(&self) -> Arc<Table> {
        self.directory.table()
    }

    /// Whether every member has said that a group has stopped at an entry on it, as far as this node knows.
    pub fn knows_all_stops(&self, group: GroupId, index: Index) -> bool {
        self.directory.members().not_stopped(group, index).is_empty()
    }

    /// The groups of `shard` that something happened to since this was last asked, in no order and perhaps twice.
    pub fn touched(&mut self, shard: u16) -> Vec<GroupId> {
        match &mut self.shards[usize::from(shard)].stage {
            Stage::Running(running) => std::mem::take(&mut running.groups.touched),
            Stage::Opening(..) | Stage::Closing(_) | Stage::Over => Vec::new(),
        }
    }

    /// The groups that have started on `shard`.
    pub fn groups(&self, shard: u16) -> Vec<GroupId> {
        let routers = self.running(shard).map(|running| running.groups.routers());
        routers.into_iter().flatten().map(|(group, _)| group).collect()
    }

    /// The number of members that do not leave, as far as this node knows.
    pub fn staying(&self) -> usize {
        self.directory.members().staying()
    }

    /// Whether this node knows that it has joined.
    pub fn is_active(&self) -> bool {
        self.directory.members().active().contains(&self.directory.node)
    }

    /// The leader of a group, as far as this node knows.
    pub fn leader(&self, group: GroupId) -> Option<raft::NodeId> {
        self.directory.groups.get(group)?.leader
    }

    /// The core of a replica. `None`: the node does not hold the group.
    pub fn raft(&self, shard: u16, group: GroupId) -> Option<&Raft> {
        let running = self.running(shard)?;
        running.groups.number_of(group).map(|number| running.groups[number].raft())
    }

    /// Whether a replica's machine is in a paused task.
    pub fn is_busy(&self, shard: u16, group: GroupId) -> bool {
        let running = self.running(shard);
        running.is_some_and(|running| running.groups.iter().any(|one| one.group() == group && one.is_busy()))
    }

    /// The size of a group, as its balancer would judge it.
    pub fn group_bytes(&self, group: GroupId) -> u64 {
        self.directory().groups.bytes(group)
    }

    /// The user's machine of a replica. `None`: it has stopped, or is busy.
    pub fn machine(&mut self, shard: u16, group: GroupId) -> Option<&mut dyn App> {
        let Stage::Running(running) = &mut self.shards[usize::from(shard)].stage else { return None };
        let number = running.groups.number_of(group)?;
        running.groups[number].machine_mut().user()
    }

    /// Whether a shard has looked at all blocks of its snapshot files since it started.
    pub fn has_seen_files(&self, shard: u16) -> bool {
        self.running(shard).is_some_and(Shard::has_seen_files)
    }

    /// Has the system take back all pages of its mapped files, as it does when memory is short.
    pub fn take_pages_back(&self) {
        (0..self.shards()).filter_map(|shard| self.running(shard)).for_each(Shard::take_pages_back);
    }

    /// The log of a shard.
    pub fn log(&self, shard: u16) -> Option<&raftlog::Log<D>> {
        Some(&self.running(shard)?.log)
    }

    /// The entries `first..=last` of a replica that are in memory, in order.
    pub fn entries(&self, shard: u16, group: GroupId, first: Index, last: Index) -> Vec<EntryLook> {
        let (mut looks, mut first) = (Vec::new(), first);
        let Some(log) = self.log(shard) else { return looks };
        while first <= last {
            let mut buffers = Vec::new();
            let Cached::Hit { last: reached, .. } = log.cached(group, first, last, LOOK_BYTES, &mut buffers)
            else {
                break;
            };
            for entry in buffers.iter().flat_map(|buffer| raft::entries(buffer, raft::Check::Shape)).flatten()
            {
                looks.push(EntryLook {
                    id: entry.id,
                    kind: entry.kind,
                    checksum: crc32fast::hash(entry.bytes),
                    needs: match entry.kind {
                        EntryKind::Command if group == GroupId(0) => level_needed(entry.command),
                        _ => Level::FIRST,
                    }
                    .max(if entry.metadata.is_empty() {
                        Level::FIRST
                    } else {
                        crate::base::level::REQUEST_IDS.needs
                    }),
                });
            }
            first = reached.next();
        }
        looks
    }

    fn running(&self, shard: u16) -> Option<&Shard<D>> {
        match &self.shards.get(usize::from(shard))?.stage {
            Stage::Running(running) => Some(running),
            Stage::Opening(..) | Stage::Closing(_) | Stage::Over => None,
        }
    }
}
