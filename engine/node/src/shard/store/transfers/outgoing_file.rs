//! One file that is being sent to a follower: its chunks that are read, sent and acknowledged.

use runtime::{File, Part};
use snapshot::transfer::{CHUNKS_UNDER_WAY_MAX, Message, Sender, Step, TransferId, Window};

/// The most messages that may queue while a chunk is read. A correct receiver rewinds once, or ends the
/// transfer.
const INBOX_MAX: usize = CHUNKS_UNDER_WAY_MAX;

/// The size of a chunk: large enough for the disk, small enough for a turn to check.
pub(super) const CHUNK_BYTES: u32 = 512 << 10;

/// A chunk's message and its data.
pub(super) type Chunk = (Message, Part);

/// A file, and its chunks in flight.
pub(super) struct OutgoingFile<F> {
    /// `None` while a job has it, to open the file or to read a chunk.
    sender: Option<Sender<F>>,
    /// Messages that came during the job.
    inbox: Vec<Message>,
    /// The connection broke during the job.
    was_disconnected: bool,
    /// The next chunk, read and not yet sent.
    chunk: Option<Chunk>,
    /// The chunks that are sent and not acknowledged.
    window: Window,
}

impl<F: File> OutgoingFile<F> {
    /// A file that a job is still opening.
    pub(super) fn new(transfer: TransferId) -> OutgoingFile<F> {
        let window = Window::new(transfer);
        OutgoingFile { sender: None, inbox: Vec::new(), was_disconnected: false, chunk: None, window }
    }

    /// Takes a message of the receiver. False: it violates the protocol.
    pub(super) fn handle_message(&mut self, message: Message) -> bool {
        self.window.heard(message).is_none_or(|message| self.pass_to_sender(message))
    }

    /// Gives the sender a rewind or the end of the transfer, and drops the chunk that was read ahead. False:
    /// the message violates the protocol.
    fn pass_to_sender(&mut self, message: Message) -> bool {
        match &mut self.sender {
            Some(sender) => {
                if message.transfer() == sender.transfer() {
                    self.chunk = None;
                }
                sender.receive(message).is_ok()
            }
            None => {
                self.inbox.push(message);
                self.inbox.len() <= INBOX_MAX
            }
        }
    }

    /// Forgets the chunks of a lost connection. On the next one the receiver says where to resume.
    pub(super) fn disconnected(&mut self) {
        self.chunk = None;
        self.window.disconnected();
        self.inbox.clear();
        match &mut self.sender {
            Some(sender) => sender.disconnected(),
            None => self.was_disconnected = true,
        }
    }

    /// Takes the sender back from a job, with its chunk. False: a queued message violates the protocol.
    pub(super) fn return_sender(&mut self, sender: Sender<F>, chunk: Option<Chunk>) -> bool {
        (self.sender, self.chunk) = (Some(sender), chunk);
        if std::mem::take(&mut self.was_disconnected) {
            self.disconnected();
        }
        std::mem::take(&mut self.inbox).into_iter().all(|message| self.pass_to_sender(message))
    }

    /// Takes the chunk that is ready, and counts it as sent.
    pub(super) fn send_chunk(&mut self) -> Option<Chunk> {
        let chunk = self.chunk.take()?;
        self.window.sent(&chunk.0);
        runtime::mark!("snapshot.send.several_under_way", self.window.under_way() > 1);
        Some(chunk)
    }

    /// The size of the chunk to read now, or 0. Only one is read ahead, so at most two are in memory.
    pub(super) fn bytes_to_read(&self) -> u64 {
        match &self.sender {
            Some(sender) if self.chunk.is_none() && !self.window.is_full() => {
                u64::from(sender.next_chunk_bytes())
            }
            _ => 0,
        }
    }

    /// Whether a job is opening the file or reading a chunk.
    pub(super) fn is_reading(&self) -> bool {
        self.sender.is_none()
    }

    /// Lends the sender to the job that reads the next chunk.
    pub(super) fn lend_sender(&mut self) -> Option<Sender<F>> {
        self.sender.take()
    }

    /// The sender's next step besides chunks.
    pub(super) fn step(&mut self) -> Step {
        self.sender.as_mut().map_or(Step::Wait, Sender::step)
    }
}
