//! Reads of sorted files for backups. The files that were listed for a client are kept until it is done.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering::Relaxed;

use raft::{GroupId, Time};
use runtime::{Buffer, Disk, File, SocketId};
use snapshot::transfer::FilesAsk;
use snapshot::{FileReference, Guard, Refused, SnapshotName, Use};

use super::moments::{Moments, Pinned};
use crate::request::Outcome;
use crate::request::files::{Asker, FilesAnswer, FilesRequest, IDLE_MAX, MomentStep};
use crate::shard::background::Spawner;
use crate::shard::groups::Groups;
use crate::shard::pacer::Transfer;
use crate::shard::store::checkpoints::Checkpoints;
use crate::shard::store::files::Files;
use crate::shard::store::mutants;
use crate::shard::turn::Turn;

/// The most groups whose files are kept at a time. Each may keep a superseded checkpoint on the disk. A
/// backup takes one group at a time, so this is also the number of concurrent backups.
const GROUPS_HELD_MAX: usize = 4;

/// Reads that run at a time: one on the disk while another is on its way to a client.
const READS_RUNNING_MAX: usize = 2;

/// The most queued reads: four for each client whose files are kept. Further ones are refused.
const READS_WAITING_MAX: usize = 16;

/// The files of a group that are kept for a client.
struct Held<D: Disk> {
    client: Asker,
    group: GroupId,
    files: Vec<HeldFile<D>>,
    used: Time,
    /// The end of its last file has been read.
    is_read: bool,
}

struct HeldFile<D: Disk> {
    reference: FileReference,
    _guard: Guard,
    /// Only the file of the last read is open.
    file: Option<D::File>,
}

impl FilesRequest {
    pub(in crate::shard) fn answer(&self, turn: &mut Turn, answer: FilesAnswer<'_>) {
        turn.answers.push(self.reply_to, Outcome::Done, |out| (self.encode)(answer, out));
    }
}

/// A request for a part of a file.
struct Read {
    request: FilesRequest,
    name: SnapshotName,
    offset: u64,
    bytes: u32,
}

/// The result of a read job.
pub(crate) struct ReadEnd<D: Disk> {
    read: Read,
    result: io::Result<(D::File, Buffer)>,
}

/// The backups in progress on one shard.
pub(super) struct Backups<D: Disk> {
    held: Vec<Held<D>>,
    moments: Moments,
    waiting: VecDeque<Read>,
    running: usize,
    jobs: Spawner<ReadEnd<D>>,
}

impl<D: Disk> Backups<D> {
    pub(super) fn new(jobs: Spawner<ReadEnd<D>>) -> Backups<D> {
        Backups { held: Vec::new(), moments: Moments::default(), waiting: VecDeque::new(), running: 0, jobs }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty() && self.moments.0.is_empty() && self.waiting.is_empty()
    }

    #[cfg(feature = "simulation")]
    pub(super) fn bounds(&self) -> [crate::shard::inspection::Bound; 2] {
        use crate::shard::inspection::Bound;
        [
            Bound::new("groups held for backups", self.held.len(), GROUPS_HELD_MAX),
            Bound::new("reads for backups", self.waiting.len(), READS_WAITING_MAX),
        ]
    }

    fn file(&mut self, client: Asker, name: SnapshotName) -> Option<&mut HeldFile<D>> {
        let held = self.held.iter_mut().find(|held| held.client == client)?;
        held.files.iter_mut().find(|file| file.reference.name == name)
    }

    /// Whether a moment or a list of the request's group is kept for its client.
    pub(super) fn keeps_files_for(&self, request: &FilesRequest) -> bool {
        let is_read = |held: &Held<D>| matches!(request.ask, FilesAsk::Read { name, .. } if held.files.iter().any(|file| file.reference.name == name));
        self.moments.0.contains_key(&(request.asker(), request.ask.group()))
            || self.held.iter().any(|held| held.client == request.asker() && is_read(held))
    }

    /// Answers a client of any shard, and of any node.
    pub(super) fn answer(
        &mut self,
        turn: &mut Turn,
        groups: &mut Groups,
        checkpoints: &mut Checkpoints<D>,
        request: FilesRequest,
    ) {
        let replica = |group| {
            groups
                .number_of(group)
                .ok_or_else(|| FilesAnswer::Later(format!("group {group} has not started here")))
        };
        turn.directory.backup_asked_us[usize::from(request.asker().0.is_some())]
            .fetch_max(turn.now.0, Relaxed);
        let answered = match request.ask {
            ask if request.moment.is_some() => replica(ask.group())
                .and_then(|replica| self.step_moment(turn, groups, checkpoints, replica, request)),
            FilesAsk::Save(group) => replica(group).map(|replica| {
                checkpoints.note_awaited(groups, replica);
                if !self.moments.0.contains_key(&(request.asker(), group)) {
                    checkpoints.request(turn, groups, replica);
                }
                request.answer(turn, FilesAnswer::Requested);
            }),
            FilesAsk::List(group) => {
                replica(group).and_then(|_| self.list_files(turn, checkpoints.files(), request))
            }
            FilesAsk::Read { name, offset, bytes } => self.queue_read(Read { request, name, offset, bytes }),
        };
        answered.unwrap_or_else(|refusal| request.answer(turn, refusal));
    }

    fn step_moment(
        &mut self,
        turn: &mut Turn,
        groups: &mut Groups,
        checkpoints: &mut Checkpoints<D>,
        replica: usize,
        request: FilesRequest,
    ) -> Result<(), FilesAnswer<'static>> {
        let (group, applied) = (groups[replica].group(), groups[replica].raft().applied_index());
        match request.moment {
            _ if groups[replica].has_stopped() || turn.is_stopping => {
                return Err(FilesAnswer::Failed(format!("group {group} has stopped on this node")));
            }
            Some(MomentStep::Pause) if checkpoints.pause(turn.now, groups, replica) => {}
            Some(MomentStep::Freeze(index)) if checkpoints.flush_at(turn, groups, replica, index) => {
                self.moments.0.insert((request.asker(), group), Pinned::Awaited(applied));
            }
            _ => return Err(FilesAnswer::Requested),
        }
        request.answer(turn, FilesAnswer::Frozen(applied));
        Ok(())
    }

    /// Lists the files of a group, and keeps them for the client in place of its earlier ones.
    fn list_files(
        &mut self,
        turn: &mut Turn,
        all: &Files<D>,
        request: FilesRequest,
    ) -> Result<(), FilesAnswer<'static>> {
        let (group, client) = (request.ask.group(), request.asker());
        // A node of an older release does not say that its client has gone.
        let is_full = self.held.len() >= GROUPS_HELD_MAX;
        self.release(all, |held| held.client == client || is_full && held.is_read && held.client.0.is_some());
        if self.held.len() >= GROUPS_HELD_MAX {
            return Err(FilesAnswer::Later(format!(
                "files of {GROUPS_HELD_MAX} groups are kept for backups already"
            )));
        }
        self.moments.keep_published(all);
        if let Some(Pinned::Awaited(_)) = self.moments.0.get(&(client, group)) {
            return Err(FilesAnswer::Later(format!("group {group} is being saved")));
        }
        let (manifest, _guards) = match self.moments.0.remove(&(client, group)) {
            Some(Pinned::Kept(manifest, guards)) => (manifest, guards),
            _ => (all.folder().manifest(group).ok_or(FilesAnswer::NoCheckpoint(group))?, Vec::new()),
        };
        let hold = |run: &FileReference| {
            let guard = all.folder().hold(run.name, Use::BackingUp)?;
            Ok(HeldFile { reference: *run, _guard: guard, file: None })
        };
        let files = manifest.files().map(hold).collect::<Result<Vec<_>, Refused>>();
        let files = files.map_err(|refused| FilesAnswer::Later(format!("{refused}")))?;
        self.held.push(Held { client, group, is_read: files.is_empty(), files, used: turn.now });
        request.answer(turn, FilesAnswer::Listed(&manifest));
        Ok(())
    }

    fn queue_read(&mut self, read: Read) -> Result<(), FilesAnswer<'static>> {
        let Some(held) = self.file(read.request.asker(), read.name) else {
            return Err(FilesAnswer::NotKept(read.name));
        };
        let file_bytes = held.reference.bytes;
        if read.offset > file_bytes {
            return Err(FilesAnswer::Failed(format!("{} has {file_bytes} bytes", read.name.file_name())));
        }
        if self.waiting.len() >= READS_WAITING_MAX {
            return Err(FilesAnswer::Later(format!("{READS_WAITING_MAX} reads wait already")));
        }
        self.waiting.push_back(read);
        Ok(())
    }

    /// Starts the reads that the pacer allows, and releases the files of clients that are gone or silent.
    pub(super) fn advance(
        &mut self,
        turn: &mut Turn,
        files: &Files<D>,
        is_connected: impl Fn(SocketId) -> bool,
    ) {
        while self.running < READS_RUNNING_MAX
            && let Some(next) = self.waiting.front()
        {
            if let Err(time) = turn.pacer.take(turn.now, Transfer::Backup, u64::from(next.bytes)) {
                turn.wake_by(time);
                break;
            }
            self.waiting.pop_front().into_iter().for_each(|read| self.start_read(turn, files, read));
        }
        let is_gone = |asker: &Asker| match *asker {
            (None, Some((shard, socket))) if shard == turn.shard => !is_connected(socket),
            (None, Some(client)) => !turn.directory.backup_clients.has(client),
            _ => false,
        };
        let is_expired =
            |held: &Held<D>| turn.now.saturating_sub(held.used) >= IDLE_MAX || is_gone(&held.client);
        runtime::mark!("backup.let_go", self.held.iter().any(is_expired));
        self.release(files, is_expired);
        // A backup may be busy with the groups of another shard.
        let is_idle = |(node, _): &Asker| {
            turn.now
                >= Time(turn.directory.backup_asked_us[usize::from(node.is_some())].load(Relaxed)) + IDLE_MAX
        };
        if self.moments.0.extract_if(|(client, _), _| is_idle(client) || is_gone(client)).count() > 0 {
            files.delete_unused();
        }
        self.moments.keep_published(files);
        self.held.iter().for_each(|held| turn.wake_by(held.used + IDLE_MAX));
    }

    fn start_read(&mut self, turn: &mut Turn, files: &Files<D>, read: Read) {
        let Some(held) = self.file(read.request.asker(), read.name) else {
            return read.request.answer(turn, FilesAnswer::Released(read.name));
        };
        let (mut file, mut name) = (held.file.clone(), read.name);
        runtime::mark!("backup.reads_superseded", mutants::newer_file(files, name).is_some());
        runtime::mutant!("backup.reads_newest_file" => mutants::read_newest(files, &mut file, &mut name));
        let (disk, path) = (files.disk.clone(), files.folder().path(name));
        self.running += 1;
        self.jobs.spawn(async move {
            let opened = match file {
                Some(file) => Ok(file),
                None => disk.open(&path).await,
            };
            let result = match opened {
                Ok(file) => file.read_at(read.offset, read.bytes as usize).await.map(|data| (file, data)),
                Err(error) => Err(error),
            };
            ReadEnd { read, result }
        });
    }

    /// Sends the result of a read job to its client.
    pub(super) fn finish_read(&mut self, turn: &mut Turn, end: ReadEnd<D>) {
        let ReadEnd { read, result } = end;
        let now = turn.now;
        self.running -= 1;
        if let Some(held) = self.held.iter_mut().find(|held| held.client == read.request.asker()) {
            held.used = now;
            held.files.iter_mut().for_each(|held| held.file = None);
            let is_end = |last: &HeldFile<D>| {
                last.reference.name == read.name
                    && read.offset + u64::from(read.bytes) >= last.reference.bytes
            };
            held.is_read = held.files.last().is_none_or(is_end);
        }
        match result {
            Ok((file, data)) => {
                if let Some(held) = self.file(read.request.asker(), read.name) {
                    held.file = Some(file);
                }
                read.request.answer(turn, FilesAnswer::Read(&data));
            }
            Err(error) => {
                runtime::mark!("backup.cannot_read");
                let file = read.name.file_name();
                tracing::warn!(file, %error, "cannot read a snapshot for a backup");
                read.request.answer(turn, FilesAnswer::Failed(format!("{file} cannot be read: {error}")));
            }
        }
    }

    /// Releases the files and moments of the backups that have ended.
    pub(super) fn end(&mut self, files: &Files<D>, has_ended: &dyn Fn(Asker, GroupId) -> bool) {
        self.release(files, |held| has_ended(held.client, held.group));
        if self.moments.0.extract_if(|(client, group), _| has_ended(*client, *group)).count() > 0 {
            files.delete_unused();
        }
    }

    fn release(&mut self, files: &Files<D>, is_expired: impl Fn(&Held<D>) -> bool) {
        let before = self.held.len();
        self.held.retain(|held| !is_expired(held));
        if self.held.len() < before {
            files.delete_unused();
        }
    }
}
