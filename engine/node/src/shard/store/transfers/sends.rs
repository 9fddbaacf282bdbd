//! Snapshots that leaders send, file by file, to followers that the log does not reach.

use std::collections::VecDeque;
use std::time::Duration;

use net::link::PeerShard;
use raft::{EntryId, NodeId, Time};
use runtime::{Disk, SocketId};
use snapshot::transfer::{Message, Offer, Sender, Step, TransferId};
use snapshot::{FileReference, Folder, Guard, Manifest, Refused, SnapshotError, Use};

use super::connection::Connection;
use super::numbers::Numbers;
use super::outgoing_file::{CHUNK_BYTES, Chunk, OutgoingFile};
use crate::base::io::Action;
use crate::directory::transfers::{Direction, TransferStatus};
use crate::metrics::milestones::Milestone;
use crate::shard::background::Spawner;
use crate::shard::pacer::Transfer;
use crate::shard::store::context::Context;
use crate::shard::store::files::count_milestone;

/// A send is given up when the follower is silent for this long. The core asks again once it is back.
const GIVE_UP_AFTER: Duration = Duration::from_secs(20);

/// The most snapshots that go to one node at a time under load. The second is sent while the first is opened
/// there. More would only take receive slots from other senders.
const SENDS_UNDER_LOAD_MAX: usize = 2;

/// The snapshots that this shard sends.
pub(super) struct Sends<D: Disk> {
    outgoing: Vec<Outgoing<D>>,
    /// Replicas and followers whose snapshot is sent when another has ended. Each pair is listed once.
    postponed: VecDeque<(usize, NodeId)>,
    numbers: Numbers,
    jobs: Spawner<SendEnd<D>>,
}

/// One snapshot on its way to one follower.
struct Outgoing<D: Disk> {
    number: u64,
    replica: usize,
    to: NodeId,
    id: EntryId,
    manifest: Manifest,
    /// The files that are still to be sent, with the guards that keep them.
    left: VecDeque<(FileReference, Guard)>,
    /// Counts this snapshot against the folder's limit on sends.
    _admission: Guard,
    connection: Connection,
    current: OutgoingFile<D::File>,
    received_at: Time,
    /// The size of the file that is being sent, and how much of it the receiver has.
    file: (u64, u64),
    /// The size of the files that are sent completely.
    complete_bytes: u64,
}

/// The result of a job that opens a file or reads a chunk.
pub(crate) struct SendEnd<D: Disk> {
    number: u64,
    result: Result<Read<D::File>, SnapshotError>,
}

/// The sender that a job returns, with the chunk it read.
struct Read<F> {
    sender: Sender<F>,
    chunk: Option<Chunk>,
}

impl<D: Disk> Outgoing<D> {
    fn status(&self) -> TransferStatus {
        let bytes = self.manifest.bytes();
        let (group, direction, bytes_done) =
            (self.manifest.group, Direction::To(self.to), self.complete_bytes + self.file.1);
        TransferStatus { group, id: self.id, direction, bytes_done, bytes }
    }

    /// Checks that the snapshot is still wanted where it goes. The error is the reason to cancel it.
    fn check_target(&self, cx: &Context<'_, D>) -> Result<(), &'static str> {
        let has_moved = target(cx, self.replica, self.to)? != self.connection.link.peer();
        if has_moved && !runtime::mutant!("transfer.stays_with_shard") {
            return Err("the follower has moved to another shard");
        }
        Ok(())
    }

    /// Takes a message of the receiver. False: it violates the protocol.
    fn handle_message(&mut self, message: Message) -> bool {
        if let Message::Resume { offset, .. } = message {
            self.file.1 = offset.min(self.file.0);
        }
        self.current.handle_message(message)
    }
}

/// The next action of a send.
enum Next {
    Continue,
    /// Read the next chunk.
    Read,
    /// The pacer allows the next read at this time.
    Later(Time),
    Over(Result<(), String>),
}

impl<D: Disk> Sends<D> {
    pub(super) fn new(numbers: Numbers, jobs: Spawner<SendEnd<D>>) -> Sends<D> {
        Sends { outgoing: Vec::new(), postponed: VecDeque::new(), numbers, jobs }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.outgoing.is_empty()
    }

    pub(super) fn has(&self, replica: usize) -> bool {
        self.outgoing
            .iter()
            .map(|outgoing| outgoing.replica)
            .chain(self.postponed.iter().map(|(of, _)| *of))
            .any(|of| of == replica)
    }

    #[cfg(feature = "simulation")]
    pub(super) fn postponed(&self) -> usize {
        self.postponed.len()
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = TransferStatus> {
        self.outgoing.iter().map(Outgoing::status)
    }

    pub(super) fn connections(&mut self) -> impl Iterator<Item = &mut Connection> {
        self.outgoing.iter_mut().map(|outgoing| &mut outgoing.connection)
    }

    /// Takes the socket that the driver dialed for transfer `number`. False: that transfer has ended.
    pub(super) fn dialed(&mut self, number: u64, socket: SocketId) -> bool {
        let outgoing = self.outgoing.iter_mut().find(|outgoing| outgoing.number == number);
        outgoing.map(|outgoing| outgoing.connection.link.dialed(socket)).is_some()
    }

    /// Whether a send may read its next chunk. One chunk is read at a time, because many large reads delay
    /// the log's writes. The oldest send goes first, so that receivers do not verify and open all at once.
    fn may_read(&self, at: usize) -> bool {
        let number = self.outgoing[at].number;
        let is_first = |other: &Outgoing<D>| other.current.bytes_to_read() == 0 || other.number >= number;
        self.outgoing.iter().all(|other| !other.current.is_reading() && is_first(other))
    }

    /// Offers the newest checkpoint of a replica to `to`, and begins to send it.
    pub(super) fn begin(&mut self, cx: &mut Context<'_, D>, replica: usize, to: NodeId) {
        self.postponed.retain(|postponed| *postponed != (replica, to));
        let Ok(peer) = target(cx, replica, to) else { return };
        let running = self.outgoing.iter().find(|out| out.replica == replica && out.to == to);
        if let Some(id) = running.map(|outgoing| outgoing.id) {
            cx.groups[replica].raft_mut().offer_snapshot(cx.turn.now, to, id);
            return;
        }
        if !cx.turn.directory.nodes.is_reachable(to) {
            return; // the core asks again once the follower is back
        }
        let group = cx.groups[replica].group();
        let compacted = cx.groups[replica].raft().compacted().index;
        let reaches = |manifest: &Manifest| manifest.id.index >= compacted;
        let Some(manifest) = cx.files().folder().manifest(group).filter(reaches) else {
            return cx.checkpoints.request(cx.turn, cx.groups, replica); // the core asks again
        };
        let under_way = self.outgoing.iter().filter(|outgoing| outgoing.to == to).count();
        if under_way >= SENDS_UNDER_LOAD_MAX && cx.turn.pacer.load().is_some() {
            return self.postpone(replica, to);
        }
        let (admission, left) = match hold_files(cx.files().folder(), &manifest) {
            Ok(held) => held,
            Err(Refused::Busy { .. }) => return self.postpone(replica, to),
            Err(error) => return tracing::warn!(%group, %error, "cannot send a snapshot"),
        };
        let number = self.numbers.next();
        let bytes: u64 = manifest.bytes();
        tracing::info!(%group, %to, id = %manifest.id, bytes, files = left.len(), "sending a snapshot");
        let id = manifest.id;
        self.outgoing.push(Outgoing {
            number,
            replica,
            to,
            id,
            manifest,
            left,
            _admission: admission,
            connection: Connection::new(
                cx.turn.now,
                cx.turn.directory.node,
                peer,
                cx.turn.settings.seed ^ number,
            ),
            current: OutgoingFile::new(TransferId(number)),
            received_at: cx.turn.now,
            file: (0, 0),
            complete_bytes: 0,
        });
        self.send_next_file(cx, self.outgoing.len() - 1);
        count_milestone(cx.turn, Milestone::Offered, cx.groups[replica].group(), id);
        cx.groups[replica].raft_mut().offer_snapshot(cx.turn.now, to, id);
        cx.turn.has_more = true;
    }

    /// Starts the job that opens the next file. False: none is left.
    fn send_next_file(&mut self, cx: &mut Context<'_, D>, at: usize) -> bool {
        let transfer = TransferId(self.numbers.next());
        let outgoing = &mut self.outgoing[at];
        let Some((reference, guard)) = outgoing.left.pop_front() else { return false };
        let number = outgoing.number;
        outgoing.complete_bytes += outgoing.file.0;
        outgoing.file = (reference.bytes, 0);
        let offer = Offer { transfer, chunk_bytes: CHUNK_BYTES, meta: outgoing.manifest.encode() };
        outgoing.current = OutgoingFile::new(transfer);
        let (disk, path) = (cx.files().disk.clone(), cx.files().folder().path(reference.name));
        let pager = cx.files().loader.pager.clone();
        self.jobs.spawn(async move {
            let opened = Sender::open((&disk, &pager), &path, guard, &reference, offer).await;
            SendEnd { number, result: opened.map(|sender| Read { sender, chunk: None }) }
        });
        true
    }

    /// Takes the result of a job.
    pub(super) fn finish_read(&mut self, cx: &mut Context<'_, D>, end: SendEnd<D>) {
        let at = self.outgoing.iter().position(|outgoing| outgoing.number == end.number);
        let Some(at) = at else { return cx.files().delete_unused() }; // given up meanwhile
        match end.result {
            Ok(read) => {
                if read.chunk.is_none() {
                    let Outgoing { replica, id, .. } = self.outgoing[at];
                    count_milestone(cx.turn, Milestone::Sending, cx.groups[replica].group(), id);
                }
                let outgoing = &mut self.outgoing[at];
                if !outgoing.current.return_sender(read.sender, read.chunk) {
                    outgoing.connection.hang_up(cx.turn.now);
                }
            }
            Err(error) => {
                tracing::error!(group = %cx.groups[self.outgoing[at].replica].group(), %error,
                    "cannot read a snapshot that is to be sent");
                self.end_send(cx, at, false);
            }
        }
    }

    /// Advances all sends, and cancels those that have lost their target.
    pub(super) fn advance(&mut self, cx: &mut Context<'_, D>) {
        self.postponed.retain(|&(replica, to)| target(cx, replica, to).is_ok());
        let mut at = 0;
        while at < self.outgoing.len() {
            self.handle_messages(cx, at);
            match self.send_next(cx, at) {
                Next::Continue => {}
                Next::Read => self.read_chunk(at),
                Next::Later(time) => cx.turn.wake_by(time),
                Next::Over(Ok(())) if self.send_next_file(cx, at) => {}
                Next::Over(outcome) => {
                    let outgoing = &self.outgoing[at];
                    let group = cx.groups[outgoing.replica].group();
                    match &outcome {
                        Ok(()) => {
                            tracing::info!(%group, to = %outgoing.to, id = %outgoing.id, "sent a snapshot")
                        }
                        Err(reason) => {
                            tracing::warn!(%group, to = %outgoing.to, "snapshot not sent: {reason}");
                            let leader = cx.groups[outgoing.replica].leader_mut();
                            leader.into_iter().for_each(|own| _ = own.failed_snapshots.insert(outgoing.to));
                        }
                    }
                    self.end_send(cx, at, outcome.is_ok());
                    continue;
                }
            }
            self.drive_link(cx, at);
            at += 1;
        }
    }

    /// Takes the receiver's messages and the connection's events.
    fn handle_messages(&mut self, cx: &mut Context<'_, D>, at: usize) {
        let outgoing = &mut self.outgoing[at];
        let incoming = outgoing.connection.receive(cx.turn.now);
        if incoming.has_frames {
            outgoing.received_at = cx.turn.now;
        }
        let mut is_valid = true;
        for (message, _) in incoming.messages {
            is_valid &= outgoing.handle_message(message);
        }
        if !is_valid {
            outgoing.connection.hang_up(cx.turn.now);
        }
        self.drive_link(cx, at);
    }

    fn drive_link(&mut self, cx: &mut Context<'_, D>, at: usize) {
        let outgoing = &mut self.outgoing[at];
        let dial = Some((outgoing.number, &cx.turn.directory.address_book));
        if outgoing.connection.drive_link(cx.turn.now, dial, &mut cx.turn.actions) {
            outgoing.current.disconnected();
        }
    }

    /// Sends the next chunk or message, if the connection has room.
    fn send_next(&mut self, cx: &mut Context<'_, D>, at: usize) -> Next {
        let (now, durable) = (cx.turn.now, cx.log.durable().0);
        let outgoing = &mut self.outgoing[at];
        if let Err(reason) = outgoing.check_target(cx) {
            return Next::Over(Err(reason.to_owned()));
        }
        if now.saturating_sub(outgoing.received_at) >= GIVE_UP_AFTER {
            return Next::Over(Err("the follower is silent".to_owned()));
        }
        if outgoing.connection.link.can_send()
            && let Some((message, data)) = outgoing.current.send_chunk()
        {
            outgoing.connection.send(now, durable, &message, Some(data));
        }
        let bytes = outgoing.current.bytes_to_read();
        if bytes > 0 && self.may_read(at) {
            return match cx.turn.pacer.take(now, Transfer::Send, bytes) {
                Ok(()) => Next::Read,
                Err(time) => Next::Later(time),
            };
        }
        let outgoing = &mut self.outgoing[at];
        if !outgoing.connection.link.can_send() {
            return Next::Continue;
        }
        match outgoing.current.step() {
            Step::Send(message) => outgoing.connection.send(now, durable, &message, None),
            Step::SendChunk | Step::Wait => outgoing.connection.send_heartbeat(now, durable),
            Step::Over(outcome) => return Next::Over(outcome),
        }
        Next::Continue
    }

    fn read_chunk(&mut self, at: usize) {
        let outgoing = &mut self.outgoing[at];
        let number = outgoing.number;
        let Some(mut sender) = outgoing.current.lend_sender() else { return };
        self.jobs.spawn(async move {
            let read = sender.next_chunk().await;
            SendEnd { number, result: read.map(|chunk| Read { sender, chunk }) }
        });
    }

    /// Ends a transfer and tells the core.
    fn end_send(&mut self, cx: &mut Context<'_, D>, at: usize, ok: bool) {
        let outgoing = self.outgoing.swap_remove(at);
        if let Some(socket) = outgoing.connection.link.socket() {
            cx.turn.actions.push(Action::Close { socket });
        }
        cx.groups[outgoing.replica].raft_mut().snapshot_sent(cx.turn.now, outgoing.to, outgoing.id, ok);
        cx.groups.mark_dirty(outgoing.replica);
        cx.files().delete_unused();
        self.send_postponed(cx);
    }

    /// Queues a send until another ends. The core would ask again only after an election timeout.
    fn postpone(&mut self, replica: usize, to: NodeId) {
        if !self.outgoing.is_empty() {
            self.postponed.push_back((replica, to));
        }
    }

    /// Begins one postponed send, after another has ended.
    fn send_postponed(&mut self, cx: &mut Context<'_, D>) {
        let under_way = self.outgoing.len();
        for _ in 0..self.postponed.len() {
            let Some((replica, to)) = self.postponed.pop_front() else { break };
            self.begin(cx, replica, to);
            if self.outgoing.len() > under_way {
                break;
            }
        }
    }
}

/// The shard of node `to` that takes the snapshots of a replica, or the reason why none does.
fn target<D: Disk>(cx: &Context<'_, D>, replica: usize, to: NodeId) -> Result<PeerShard, &'static str> {
    let replica = &cx.groups[replica];
    if !replica.leads() && !runtime::mutant!("transfer.outlives_leadership") {
        return Err("this node leads the group no more");
    }
    if !replica.raft().is_member(to) && !runtime::mutant!("transfer.outlives_follower") {
        return Err("the follower has left the group");
    }
    let link = cx.peers.for_group(to, replica.group()).ok_or("no link leads to the follower")?;
    Ok(cx.peers.peer(link))
}

/// Takes a send slot and a guard for each file of a snapshot, the oldest file first.
fn hold_files<D: Disk>(
    folder: &Folder<D>,
    manifest: &Manifest,
) -> Result<(Guard, VecDeque<(FileReference, Guard)>), Refused> {
    let newest = manifest.files().next().expect("a snapshot has a file").name;
    let admission = folder.hold(newest, Use::Sending)?;
    let hold = |run: &FileReference| Ok((*run, folder.hold(run.name, Use::SendingBeside)?));
    Ok((admission, manifest.files().rev().map(hold).collect::<Result<_, Refused>>()?))
}
