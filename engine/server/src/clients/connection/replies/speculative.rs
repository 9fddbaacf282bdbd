//! Bounds the memory of a pipeline's replies, whose sizes are unknown until their commands have run.
//!
//! A connection has no more *firm* requests under way than its shard can hold replies of the longest value for. Beyond
//! that number it takes commands whose replies are always short, and reads, which are *speculative*: the leader sends only a
//! short answer. If one is long, the connection repeats that read and all later ones as firm requests, as fast as its
//! client reads. Only speculative reads follow a speculative read, so the commands still take effect in their order.

use std::collections::VecDeque;

use node::request::Form;
use raft::GroupId;

use super::replies::ReplyQueue;
use redis::Command;

/// A speculative read whose reply has not left.
struct Read {
    reply: u64,
    group: GroupId,
    form: Form,
    /// The length of its encoding in [`SpeculativeReads::bytes`].
    bytes: usize,
}

/// A read to repeat as a firm request.
pub(crate) struct Repetition {
    pub(crate) reply: u64,
    pub(crate) group: GroupId,
    pub(crate) form: Form,
    pub(crate) query: Vec<u8>,
}

/// The speculative reads of a connection, oldest first.
#[derive(Default)]
pub(crate) struct SpeculativeReads {
    reads: VecDeque<Read>,
    /// Their encodings, from the offset `start` on.
    bytes: Vec<u8>,
    start: usize,
    /// Speculative requests without an answer.
    unanswered: usize,
    /// The reads from this reply number on are to be repeated.
    repeats_from: Option<u64>,
    /// Their earlier answers are discarded.
    has_reopened: bool,
}

impl SpeculativeReads {
    /// Whether a read may still be repeated, so that no other request may follow.
    pub(crate) fn is_open(&self) -> bool {
        self.unanswered > 0 || self.is_repeating()
    }

    /// Whether a command with a short reply may go to its group.
    pub(crate) fn lets_writes_pass(&self) -> bool {
        !self.is_open() || runtime::mutant!("speculative.write_passes")
    }

    pub(crate) fn has_reads(&self) -> bool {
        !self.reads.is_empty()
    }

    /// The numbers of the replies that may still be asked for again.
    pub(crate) fn replies(&self) -> impl Iterator<Item = u64> {
        self.reads.iter().map(|read| read.reply)
    }

    pub(crate) fn is_repeating(&self) -> bool {
        self.repeats_from.is_some()
    }

    pub(crate) fn push(&mut self, reply: u64, group: GroupId, form: Form, query: &Command<'_>) {
        let (start, bytes) = (self.bytes.len(), query.encoded_bytes());
        self.bytes.resize(start + bytes, 0);
        query.encode(&mut self.bytes[start..]);
        self.reads.push_back(Read { reply, group, form, bytes });
        self.unanswered += 1;
    }

    /// Notes the answer to a speculative request. Returns whether it counts: if not, its read is repeated.
    pub(crate) fn on_answer(&mut self, reply: u64, is_too_long: bool) -> bool {
        self.unanswered = self.unanswered.saturating_sub(1);
        if is_too_long {
            self.repeats_from = Some(self.repeats_from.map_or(reply, |from| from.min(reply)));
        }
        self.repeats_from.is_none_or(|from| reply < from)
    }

    /// Forgets the reads whose replies have left. Once all speculative requests are answered, it discards the answers
    /// behind a long one: they show an earlier state than its repetition will.
    pub(crate) fn settle(&mut self, replies: &mut ReplyQueue) {
        if self.reads.is_empty() {
            return;
        }
        let from = self.repeats_from.filter(|_| self.unanswered == 0);
        let keeps_from = from.unwrap_or(if self.is_open() { replies.first() } else { u64::MAX });
        while self.reads.front().is_some_and(|read| read.reply < keeps_from) {
            self.pop();
        }
        if from.is_some() && !std::mem::replace(&mut self.has_reopened, true) {
            for read in &self.reads {
                replies.reopen(read.reply);
            }
        }
        if self.reads.is_empty() {
            *self = SpeculativeReads::default();
        } else if self.start > self.bytes.len() / 2 {
            self.bytes.drain(..std::mem::take(&mut self.start));
        }
    }

    fn pop(&mut self) -> Option<(Read, &[u8])> {
        let read = self.reads.pop_front()?;
        let query = &self.bytes[self.start..self.start + read.bytes];
        self.start += read.bytes;
        Some((read, query))
    }

    /// Takes the next read to repeat, if fewer than `window` replies are before it. The first goes alone, because the
    /// size of its answer sets the window. [`SpeculativeReads::settle`] comes first.
    pub(crate) fn next_repetition(&mut self, replies: &ReplyQueue, window: usize) -> Option<Repetition> {
        let from = self.repeats_from.filter(|_| self.unanswered == 0)?;
        let window = if replies.first() > from { window } else { 1 };
        loop {
            let next = self.reads.front()?.reply;
            if next >= replies.first() + window as u64 {
                return None;
            }
            let (Read { reply, group, form, .. }, query) = self.pop()?;
            let repetition = Repetition { reply, group, form, query: query.to_vec() };
            if self.reads.is_empty() {
                *self = SpeculativeReads::default();
            }
            if replies.is_open(reply) {
                return Some(repetition);
            }
        }
    }
}
