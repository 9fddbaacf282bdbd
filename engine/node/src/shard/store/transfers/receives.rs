//! Snapshots that peers send. Jobs write and verify their files and open them in a new state machine. One
//! turn installs it, and the sender gets its answer once the log's record is durable.

use std::collections::VecDeque;
use std::collections::{BTreeMap, BTreeSet};

use raft::{EntryId, GroupId, NodeId, Time};
use runtime::Disk;
use snapshot::Loader;
use snapshot::transfer::{
    Begin, CHUNKS_UNDER_WAY_MAX, ChunkHeader, Message, Progress, ReceiveError, Receiver,
};
use snapshot::{FileReference, Folder, Guard, Limits, Manifest, SnapshotError, Use};

use super::arrived::{File, Found, KEEP_FOR};
use super::numbers::Numbers;
use super::senders::Senders;
use crate::directory::transfers::{Direction, TransferStatus};
use crate::metrics::milestones::Milestone;
use crate::shard::background::Spawner;
use crate::shard::groups::Machine;
use crate::shard::pacer::Transfer;
use crate::shard::store::context::Context;
use crate::shard::store::files::count_milestone;
use crate::shard::store::installing;
use crate::shard::store::restore::check_files;

/// The most chunks that wait for the disk. A correct sender has no more in flight.
const INBOX_MAX: usize = CHUNKS_UNDER_WAY_MAX;

/// A transfer is given up after more damaged chunks than this.
const BAD_CHUNKS_MAX: u32 = 16;

/// The snapshots that this shard receives.
pub(super) struct Receives<D: Disk> {
    pub(super) senders: Senders,
    pub(super) found: Found,
    receives: Vec<Receive<D>>,
    numbers: Numbers,
    jobs: Spawner<ReceiveEnd<D>>,
}

/// One snapshot that is being received.
struct Receive<D: Disk> {
    group: GroupId,
    replica: usize,
    id: EntryId,
    /// Distinguishes this attempt from earlier ones, whose jobs may still finish.
    attempt: u64,
    /// The node whose files it takes.
    from: Option<NodeId>,
    /// The number of its current connection.
    sender: Option<u64>,
    /// When it last had a connection.
    connected: Time,
    manifest: Manifest,
    /// Its complete files.
    files: Vec<File>,
    /// The current or last file.
    begin: Begin,
    stage: Stage<D>,
    inbox: VecDeque<(ChunkHeader, Vec<u8>)>,
    bad_chunks: u32,
    /// The received bytes of the current file.
    file_bytes_done: u64,
}

/// The progress of a receive.
enum Stage<D: Disk> {
    /// A file is arriving. `None`: a job has the receiver.
    Receiving(Option<Box<Receiver<D>>>),
    /// A file is complete, and the sender has not begun the next.
    Between,
    /// A file is being verified. After the last one, all are opened in a new machine.
    Loading,
    /// The snapshot is installed, and its record is not yet durable.
    Recording,
}

/// The result of a receive job.
pub(crate) struct ReceiveEnd<D: Disk> {
    group: GroupId,
    attempt: u64,
    result: Result<Outcome<D>, String>,
}

enum Outcome<D: Disk> {
    Ready(Receiver<D>),
    Wrote(Receiver<D>, Progress),
    Refused(Receiver<D>),
    Complete(File),
    Loaded(Machine, Manifest, Vec<Guard>),
}

impl<D: Disk> Receive<D> {
    /// Checks that this node still holds the snapshot's replica. The error is the reason to cancel it.
    fn check_held(&self, cx: &Context<'_, D>) -> Result<(), &'static str> {
        let is_held = cx.groups.number_of(self.group) == Some(self.replica);
        if !is_held && !runtime::mutant!("transfer.outlives_replica") {
            return Err("its replica has left this node");
        }
        Ok(())
    }

    /// Checks that the replica is held, and still lacks the snapshot's entry.
    fn check_wanted(&self, cx: &Context<'_, D>) -> Result<(), &'static str> {
        self.check_held(cx)?;
        if self.id.index <= cx.groups[self.replica].raft().committed() {
            return Err("the log has overtaken it");
        }
        Ok(())
    }

    fn status(&self, from: Option<NodeId>) -> TransferStatus {
        let of = |runs: &mut dyn Iterator<Item = &FileReference>| runs.map(|run| run.bytes).sum::<u64>();
        let bytes = of(&mut self.manifest.files());
        let complete_bytes = of(&mut self.files.iter().map(|file| &file.reference));
        let bytes_done = match self.stage {
            Stage::Receiving(_) | Stage::Between => (complete_bytes + self.file_bytes_done).min(bytes),
            Stage::Loading | Stage::Recording => bytes,
        };
        TransferStatus { group: self.group, id: self.id, direction: Direction::From(from), bytes_done, bytes }
    }
}

impl<D: Disk> Receives<D> {
    pub(super) fn new(numbers: Numbers, found: Found, jobs: Spawner<ReceiveEnd<D>>) -> Receives<D> {
        Receives { senders: Senders::new(numbers.clone()), found, receives: Vec::new(), numbers, jobs }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.receives.is_empty()
    }

    fn has_slot(&self) -> bool {
        self.receives.len() < Limits::default().receives_max && !matches!(self.found, Found::Opening)
    }

    pub(super) fn has(&self, replica: usize) -> bool {
        self.receives.iter().any(|receive| receive.replica == replica)
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = TransferStatus> {
        self.receives
            .iter()
            .map(|receive| receive.status(receive.sender.and_then(|sender| self.senders.node_of(sender))))
    }

    /// Takes the senders' messages, writes their chunks, and answers them.
    pub(super) fn advance(&mut self, cx: &mut Context<'_, D>) {
        self.handle_messages(cx);
        self.write_chunks(cx);
        self.admit_senders(cx);
        let now = cx.turn.now;
        self.senders.flush(cx.turn, cx.log.durable().0, |closed| {
            if let Some(receive) = self.receives.iter_mut().find(|receive| receive.sender == Some(closed)) {
                (receive.sender, receive.connected) = (None, now);
            }
        });
    }

    fn handle_messages(&mut self, cx: &mut Context<'_, D>) {
        for (sender, message, data) in self.senders.take_messages(cx.turn.now) {
            match message {
                Message::Begin(begin) => {
                    let transfer = begin.transfer;
                    if let Err(reason) = self.begin_receive(cx, sender, begin, Vec::new()) {
                        self.senders.refuse(cx.turn.now, sender, transfer, reason);
                    }
                }
                Message::Chunk(header) => self.handle_chunk(cx, sender, header, data),
                Message::Abort { reason, .. } => {
                    tracing::info!(%reason, "the sender gave its snapshot up");
                    let of_sender = |receive: &Receive<D>| receive.sender == Some(sender);
                    if let Some(at) = self.receives.iter().position(of_sender) {
                        self.drop_receive(cx, at, "the sender gave it up");
                    }
                }
                Message::Resume { transfer, .. } | Message::Done { transfer, .. } => {
                    self.senders.refuse(cx.turn.now, sender, transfer, "out of place".to_owned());
                }
            }
        }
    }

    /// Takes a sender's offer of a file. The files that have `arrived` are of a snapshot that it replaces.
    fn begin_receive(
        &mut self,
        cx: &mut Context<'_, D>,
        sender: u64,
        begin: Begin,
        mut arrived: Vec<File>,
    ) -> Result<(), String> {
        let (group, transfer) = (begin.name.group, begin.transfer);
        let replica = cx.groups.number_of(group).ok_or("this shard has no such group")?;
        let manifest = manifest_of(&begin)?;
        if let Some(at) = self.receives.iter().position(|receive| receive.group == group) {
            return self.resume_or_replace(cx, at, sender, begin, manifest);
        }
        let id = manifest.id;
        if id.index <= cx.groups[replica].raft().committed() {
            self.senders.acknowledge(sender, transfer);
            return Ok(()); // the log has caught up
        }
        if !self.has_slot() {
            self.senders.wait_for_slot(cx.turn.now, sender, begin);
            return Ok(());
        }
        arrived.extend(self.found.take(group));
        // A snapshot that cannot fit would take the disk's reserve anew with each try.
        let files = known_files(&cx.files().loader, &manifest, arrived);
        let bytes = manifest.bytes() - files.iter().map(|file| file.reference.bytes).sum::<u64>();
        let free_bytes = cx.checkpoints.space.free_bytes;
        if bytes > free_bytes {
            return Err(format!("it has {bytes} bytes, and the receiver's disk has {free_bytes} free"));
        }
        let receive = Receive {
            group,
            replica,
            id,
            attempt: self.numbers.next(),
            from: self.senders.node_of(sender),
            sender: None,
            connected: cx.turn.now,
            manifest: manifest.clone(),
            files,
            begin: begin.clone(),
            stage: Stage::Between,
            inbox: VecDeque::new(),
            bad_chunks: 0,
            file_bytes_done: 0,
        };
        self.receives.push(receive);
        let at = self.receives.len() - 1;
        if let Err(busy) = self.resume_or_replace(cx, at, sender, begin, manifest) {
            self.receives.pop();
            return Err(busy);
        }
        tracing::info!(%group, %id, bytes, "receiving a snapshot");
        count_milestone(cx.turn, Milestone::Receiving, cx.groups[replica].group(), id);
        Ok(())
    }

    /// Gives free slots to the senders that wait, and refuses those that have waited too long.
    fn admit_senders(&mut self, cx: &mut Context<'_, D>) {
        loop {
            let has_slot = self.has_slot();
            let Some((sender, begin)) = self.senders.take_waiting(cx.turn, has_slot) else { return };
            let transfer = begin.transfer;
            let refused = match has_slot {
                true => self.begin_receive(cx, sender, begin, Vec::new()).err(),
                false => Some("as many snapshots as may come at a time are on their way here".to_owned()),
            };
            refused.into_iter().for_each(|reason| self.senders.refuse(cx.turn.now, sender, transfer, reason));
        }
    }

    /// Starts the job that creates the next file of a snapshot.
    fn begin_file(
        &mut self,
        cx: &mut Context<'_, D>,
        at: usize,
        sender: u64,
        begin: Begin,
    ) -> Result<(), String> {
        let slot = cx.files().folder().begin_receive(begin.name.group, begin.name.id);
        let slot = slot.map_err(|busy| busy.to_string())?;
        let receive = &mut self.receives[at];
        receive.begin = begin.clone();
        receive.stage = Stage::Receiving(None);
        receive.file_bytes_done = 0;
        let (group, attempt) = (receive.group, receive.attempt);
        self.set_sender(cx, at, sender);
        self.jobs.spawn(async move {
            let created = Receiver::create(slot, begin).await;
            let result = created.map(Outcome::Ready).map_err(|error| error.to_string());
            ReceiveEnd { group, attempt, result }
        });
        Ok(())
    }

    /// Moves a receive to the connection `sender`, and dismisses its earlier one.
    fn set_sender(&mut self, cx: &mut Context<'_, D>, at: usize, sender: u64) {
        let receive = &mut self.receives[at];
        receive.connected = cx.turn.now;
        receive.inbox.clear();
        let before = receive.sender.replace(sender).filter(|before| *before != sender);
        before.into_iter().for_each(|before| self.senders.dismiss(cx.turn.now, before));
        self.senders.keep(sender);
    }

    /// Takes an offer for a group that is receiving already. The same snapshot of the same node goes on; another may
    /// replace it.
    fn resume_or_replace(
        &mut self,
        cx: &mut Context<'_, D>,
        at: usize,
        sender: u64,
        begin: Begin,
        manifest: Manifest,
    ) -> Result<(), String> {
        let (receive, from) = (&mut self.receives[at], self.senders.node_of(sender));
        if (receive.from, receive.id) != (from, manifest.id)
            || !contents(&receive.manifest).eq(contents(&manifest))
        {
            // A snapshot whose sender is gone gives way to any other, even to an older one.
            let has_other_sender = receive.sender.is_some_and(|before| before != sender)
                || runtime::mutant!("transfer.abandoned_keeps_place");
            if !matches!(receive.stage, Stage::Receiving(_) | Stage::Between) {
                return Err("another one is being installed".to_owned());
            }
            if has_other_sender && manifest.id.index < receive.id.index {
                return Err("a newer one is on its way".to_owned());
            }
            let arrived = std::mem::take(&mut receive.files);
            self.drop_receive(cx, at, "another one took its place");
            return self.begin_receive(cx, sender, begin, arrived);
        }
        let transfer = begin.transfer;
        let is_complete = receive.files.iter().any(|file| content(&file.reference) == content_of(&begin));
        let is_same_file = content_of(&receive.begin) == content_of(&begin);
        match &mut receive.stage {
            Stage::Receiving(_) | Stage::Between if is_complete => {
                self.set_sender(cx, at, sender);
                self.senders.acknowledge(sender, transfer);
                Ok(())
            }
            Stage::Between => self.begin_file(cx, at, sender, begin),
            Stage::Receiving(_) if !is_same_file => {
                let arrived = std::mem::take(&mut receive.files);
                self.drop_receive(cx, at, "its files come in another order");
                self.begin_receive(cx, sender, begin, arrived)
            }
            stage => {
                receive.begin = begin;
                let mut resume = None;
                if let Stage::Receiving(Some(receiver)) = stage {
                    receiver.resumes(&receive.begin);
                    resume = receiver.resume();
                }
                self.set_sender(cx, at, sender);
                self.senders.send(sender, resume);
                Ok(())
            }
        }
    }

    fn handle_chunk(&mut self, cx: &mut Context<'_, D>, sender: u64, header: ChunkHeader, data: Vec<u8>) {
        let receive = self.receives.iter_mut().find(|receive| receive.sender == Some(sender));
        match receive {
            Some(receive) if receive.inbox.len() < INBOX_MAX => receive.inbox.push_back((header, data)),
            _ => self.senders.refuse(
                cx.turn.now,
                sender,
                header.transfer,
                "a chunk nobody asked for".to_owned(),
            ),
        }
    }

    /// Writes the queued chunks as the pacer allows, and drops the receives that cannot or need not go on.
    fn write_chunks(&mut self, cx: &mut Context<'_, D>) {
        let mut at = 0;
        while at < self.receives.len() {
            let receive = &mut self.receives[at];
            if receive.sender.is_some() {
                receive.connected = cx.turn.now;
            }
            let is_arriving = matches!(receive.stage, Stage::Receiving(_) | Stage::Between);
            let abandoned = is_arriving && cx.turn.now.saturating_sub(receive.connected) >= KEEP_FOR;
            if abandoned || receive.bad_chunks > BAD_CHUNKS_MAX {
                self.drop_receive(cx, at, "its sender is gone, or sends garbage");
                continue;
            }
            if is_arriving && let Err(reason) = receive.check_wanted(cx) {
                self.drop_receive(cx, at, reason);
                continue;
            }
            self.write_chunk(cx, at);
            at += 1;
        }
    }

    fn write_chunk(&mut self, cx: &mut Context<'_, D>, at: usize) {
        let receive = &mut self.receives[at];
        let Stage::Receiving(place @ Some(_)) = &mut receive.stage else { return };
        let Some((_, data)) = receive.inbox.front() else { return };
        if let Err(time) = cx.turn.pacer.take(cx.turn.now, Transfer::Receive, data.len() as u64) {
            return cx.turn.wake_by(time);
        }
        let (group, attempt) = (receive.group, receive.attempt);
        let (header, data) = receive.inbox.pop_front().expect("just seen");
        let mut receiver = *place.take().expect("just seen");
        receive.file_bytes_done = header.offset + u64::from(header.data_bytes);
        self.jobs.spawn(async move {
            let result = match receiver.chunk(header, &data).await {
                Ok(progress) => Ok(Outcome::Wrote(receiver, progress)),
                Err(ReceiveError::BadChunk { .. }) => Ok(Outcome::Refused(receiver)),
                Err(error) => Err(error.to_string()),
            };
            ReceiveEnd { group, attempt, result }
        });
    }

    /// Takes the result of a job.
    pub(super) fn finish_step(&mut self, cx: &mut Context<'_, D>, end: ReceiveEnd<D>) {
        let ReceiveEnd { group, attempt, result } = end;
        let of_attempt = |receive: &Receive<D>| receive.group == group && receive.attempt == attempt;
        let Some(at) = self.receives.iter().position(of_attempt) else { return cx.files().delete_unused() };
        match result {
            Err(reason) => self.drop_receive(cx, at, &reason),
            Ok(Outcome::Ready(receiver) | Outcome::Wrote(receiver, Progress::More)) => {
                self.request_chunk(at, receiver)
            }
            Ok(Outcome::Refused(receiver)) => {
                self.receives[at].bad_chunks += 1;
                self.request_chunk(at, receiver);
            }
            Ok(Outcome::Wrote(receiver, Progress::Complete)) => self.load(cx, at, receiver),
            Ok(Outcome::Complete(file)) => self.finish_file(at, file),
            Ok(Outcome::Loaded(machine, manifest, guards)) => self.install(cx, at, machine, manifest, guards),
        }
    }

    /// Asks for the next chunk.
    fn request_chunk(&mut self, at: usize, mut receiver: Receiver<D>) {
        let receive = &mut self.receives[at];
        if receiver.transfer() != receive.begin.transfer {
            receiver.resumes(&receive.begin); // the sender reconnected meanwhile
        }
        let (resume, sender) = (receiver.resume(), receive.sender);
        receive.stage = Stage::Receiving(Some(Box::new(receiver)));
        if let Some(sender) = sender {
            self.senders.send(sender, resume);
        }
    }

    /// Starts the job that verifies a complete file. After the last file it opens all in a new machine.
    fn load(&mut self, cx: &mut Context<'_, D>, at: usize, receiver: Receiver<D>) {
        let receive = &mut self.receives[at];
        receive.stage = Stage::Loading;
        let (group, attempt, manifest) = (receive.group, receive.attempt, receive.manifest.clone());
        let is_last = receive.files.len() + 1 == manifest.files().count();
        let mut files = if is_last { std::mem::take(&mut receive.files) } else { Vec::new() };
        let machine = cx.groups.new_machine(group);
        let loader = cx.files().loader.clone();
        self.jobs.spawn(async move {
            let work = async {
                let file = finish(receiver, &loader.folder).await.map_err(|error| error.to_string())?;
                if !is_last {
                    return Ok(Outcome::Complete(file));
                }
                files.push(file);
                let manifest = local_manifest(manifest, &files)?;
                let machine = installing::open(machine, &loader, &manifest).await?;
                let guards = files.into_iter().map(|file| file.guard).collect();
                Ok(Outcome::Loaded(machine, manifest, guards))
            };
            let result = work.await;
            ReceiveEnd { group, attempt, result }
        });
    }

    /// Acknowledges a durable file that is not the last.
    fn finish_file(&mut self, at: usize, file: File) {
        runtime::mark!("install.one_of_several_files");
        let receive = &mut self.receives[at];
        receive.files.push(file);
        receive.file_bytes_done = 0;
        receive.stage = Stage::Between;
        receive.inbox.clear();
        if let Some(sender) = receive.sender {
            let transfer = receive.begin.transfer;
            self.senders.acknowledge(sender, transfer);
        }
    }

    /// Replaces the replica's state by the loaded one.
    fn install(
        &mut self,
        cx: &mut Context<'_, D>,
        at: usize,
        machine: Machine,
        manifest: Manifest,
        guards: Vec<Guard>,
    ) {
        let (number, loaded) = (self.receives[at].replica, (machine, manifest, guards));
        match self.receives[at].check_held(cx).and_then(|()| installing::install(cx, number, loaded)) {
            Ok(()) => self.receives[at].stage = Stage::Recording,
            Err(reason) => self.drop_receive(cx, at, reason),
        }
    }

    /// Answers the sender of an installed snapshot whose record is durable.
    pub(super) fn confirm(&mut self, now: Time, replica: usize, id: EntryId) {
        let of_snapshot = |receive: &Receive<D>| receive.replica == replica && receive.id == id;
        let Some(at) = self.receives.iter().position(of_snapshot) else { return };
        let receive = self.receives.swap_remove(at);
        if let Some(sender) = receive.sender {
            let transfer = receive.begin.transfer;
            self.senders.acknowledge(sender, transfer);
            self.senders.dismiss(now, sender);
        }
    }

    /// Gives up a snapshot. Its sender gets the reason, or success if the log has caught up meanwhile.
    fn drop_receive(&mut self, cx: &mut Context<'_, D>, at: usize, reason: &str) {
        let receive = self.receives.swap_remove(at);
        let is_committed = receive.id.index <= cx.groups[receive.replica].raft().committed();
        tracing::info!(group = %receive.group, id = %receive.id, %reason, "no longer receiving a snapshot");
        if let Some(sender) = receive.sender {
            let transfer = receive.begin.transfer;
            if is_committed {
                self.senders.acknowledge(sender, transfer);
                self.senders.dismiss(cx.turn.now, sender);
            } else {
                self.senders.refuse(cx.turn.now, sender, transfer, reason.to_owned());
            }
        }
        drop(receive);
        cx.files().delete_unused();
    }
}

/// Verifies a received file, gives it its final name, and keeps it for the install. It no longer counts
/// against the folder's limit on receives.
async fn finish<D: Disk>(receiver: Receiver<D>, folder: &Folder<D>) -> Result<File, SnapshotError> {
    let received = receiver.finish().await?;
    let reference = received.reference;
    let guard =
        folder.hold(reference.name, Use::Installing).expect("it was just completed and is still kept");
    drop(received.guard);
    Ok(File { reference, encoding: received.encoding, guard })
}

/// Identifies a file by entry, size and checksum. Among those of several nodes that needs an encoding that [names the content](snapshot::Encoding::names_content).
fn content(run: &FileReference) -> (EntryId, u64, u32) {
    (run.name.id, run.bytes, run.checksum)
}

/// The manifest with the files' local names.
fn local_manifest(mut manifest: Manifest, files: &[File]) -> Result<Manifest, String> {
    let names = BTreeMap::from_iter(files.iter().map(|file| (content(&file.reference), file.reference.name)));
    for file in manifest.runs.iter_mut().flatten() {
        file.name =
            *names.get(&content(file)).ok_or_else(|| format!("{} is not here", file.name.file_name()))?;
    }
    Ok(manifest)
}

/// The files of a snapshot that need not be sent, because they have `arrived` or are in the replica's checkpoint. The newest is never
/// among them: its arrival starts the install.
fn known_files<D: Disk>(loader: &Loader<D>, manifest: &Manifest, arrived: Vec<File>) -> Vec<File> {
    let folder = &loader.folder;
    let mut wanted = BTreeSet::from_iter(contents(manifest).skip(1));
    // A file that is not open would be verified again, and its rot would fail each attempt.
    let hold = |reference: FileReference| {
        let encoding = loader.encoding_of(&reference)?;
        Some(File { reference, encoding, guard: folder.hold(reference.name, Use::Installing).ok()? })
    };
    let own = folder.manifest(manifest.group).into_iter().flat_map(|own| own.runs.concat()).filter_map(hold);
    let is_wanted = |file: &File| file.encoding.names_content() && wanted.remove(&content(&file.reference));
    let known = Vec::from_iter(arrived.into_iter().chain(own).filter(is_wanted));
    runtime::mark!("install.keeps_files", !known.is_empty());
    known
}

/// The same as [`content`], for an offered file.
fn content_of(begin: &Begin) -> (EntryId, u64, u32) {
    (begin.name.id, begin.file_bytes, begin.checksum)
}

fn contents(manifest: &Manifest) -> impl Iterator<Item = (EntryId, u64, u32)> {
    manifest.files().map(content)
}

/// Decodes and checks the manifest that comes with an offered file.
fn manifest_of(begin: &Begin) -> Result<Manifest, String> {
    let manifest = Manifest::decode(&begin.meta).map_err(|error| error.to_string())?;
    check_files(&manifest)?;
    let is_in_it = |run: &FileReference| run.name == begin.name && content(run) == content_of(begin);
    if manifest.group != begin.name.group || !manifest.files().any(is_in_it) {
        return Err("the manifest is about another snapshot".to_owned());
    }
    Ok(manifest)
}
