//! Bounds the memory of a pipeline's replies, whose sizes are unknown until their commands have run.
//!
//! A connection has no more *firm* requests under way than its shard can hold replies of the longest value for. Beyond
//! that number it takes commands whose replies are always short, and reads, which are *speculative*: the leader sends only a
//! short answer. If one is long, the connection repeats that read and all later ones as firm requests, as fast as its
//! client reads. Only speculative reads follow a speculative read, so the commands still take effect in their order.

use std::collections::VecDeque;

use node::request::Form;
use raft::GroupId;

use redis::Command;

/// A speculative read whose reply has not left.
struct Read {
    reply: u64,
    group: GroupId,
    form: Form,
    /// The length of its encoding in [`SpeculativeReads::bytes`].
    bytes: usize,
}

/// A read to retry as a firm request.
pub(crate) struct SavedRead {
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
    stage: Stage,
}

/// How far the retry after a long answer has come. The number is that of the first reply to retry.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// All answers were short.
    #[default]
    Short,
    /// The other answers are awaited.
    Draining(u64),
    /// Those behind the long one are discarded, and their reads are sent again.
    Retrying(u64),
}

impl SpeculativeReads {
    /// Whether a read may still be repeated, so that no other request may follow.
    pub(crate) fn is_open(&self) -> bool {
        self.unanswered > 0 || self.is_retrying()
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

    pub(crate) fn is_retrying(&self) -> bool {
        self.stage != Stage::Short
    }

    pub(super) fn push(&mut self, reply: u64, group: GroupId, form: Form, query: &Command<'_>) {
        let (start, bytes) = (self.bytes.len(), query.encoded_bytes());
        self.bytes.resize(start + bytes, 0);
        query.encode(&mut self.bytes[start..]);
        self.reads.push_back(Read { reply, group, form, bytes });
        self.unanswered += 1;
    }

    /// Notes the answer to a speculative request. Returns whether it counts: if not, its read is repeated.
    pub(super) fn on_answer(&mut self, reply: u64, is_too_long: bool) -> bool {
        self.unanswered = self.unanswered.saturating_sub(1);
        let is_behind = matches!(self.stage, Stage::Draining(from) | Stage::Retrying(from) if reply >= from);
        if is_too_long && !is_behind {
            self.stage = Stage::Draining(reply);
        }
        !is_too_long && !is_behind
    }

    /// Forgets the reads whose replies are before `first`. Once all speculative requests are answered, it returns the replies from a
    /// long one on. Their answers are void, since they show an earlier state than its retry will.
    pub(super) fn settle(&mut self, first: u64) -> Vec<u64> {
        let keeps_from = match self.stage {
            _ if self.unanswered > 0 => first,
            Stage::Short => u64::MAX,
            Stage::Draining(from) | Stage::Retrying(from) => from,
        };
        while self.reads.front().is_some_and(|read| read.reply < keeps_from) {
            self.pop();
        }
        if self.reads.is_empty() {
            *self = SpeculativeReads::default();
        } else if self.start > self.bytes.len() / 2 {
            self.bytes.drain(..std::mem::take(&mut self.start));
        }
        let (Stage::Draining(from), 0) = (self.stage, self.unanswered) else { return Vec::new() };
        self.stage = Stage::Retrying(from);
        self.replies().collect()
    }

    fn pop(&mut self) -> Option<(Read, &[u8])> {
        let read = self.reads.pop_front()?;
        let query = &self.bytes[self.start..self.start + read.bytes];
        self.start += read.bytes;
        Some((read, query))
    }

    /// Takes the next read to retry, if it is fewer than `window` replies behind `first`. The long one goes alone, because the
    /// size of its answer sets the window.
    pub(super) fn next_retry(&mut self, first: u64, window: usize) -> Option<SavedRead> {
        let Stage::Retrying(from) = self.stage else { return None };
        self.reads
            .front()
            .filter(|next| next.reply < first + if first > from { window as u64 } else { 1 })?;
        let (Read { reply, group, form, .. }, query) = self.pop()?;
        let read = SavedRead { reply, group, form, query: query.to_vec() };
        if self.reads.is_empty() {
            *self = SpeculativeReads::default();
        }
        Some(read)
    }
}
