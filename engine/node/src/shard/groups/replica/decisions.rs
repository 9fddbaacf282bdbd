//! The answers of decided commands. They are known when the command is proposed, and leave when it is
//! applied.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

use raft::{EntryId, Term};

use super::metadata::Unlogged;
use super::task::Decision;
use crate::request::ReplyTo;

/// The answer of a decided command, and the command's entry.
pub(crate) struct Answer {
    pub(crate) entry: EntryId,
    pub(crate) reply: Vec<u8>,
    /// Messages to publish once it is applied.
    pub(crate) published: Vec<Vec<u8>>,
    /// The command that was decided. The next leader gets it if the entry is lost.
    pub(crate) command: Vec<u8>,
}

impl Answer {
    /// The answer that a committed entry has brought for this node.
    pub(crate) fn claimed(entry: EntryId, reply: &[u8]) -> Answer {
        Answer { entry, reply: reply.to_vec(), published: Vec::new(), command: Vec::new() }
    }
}

/// The decided commands of one replica.
#[derive(Default)]
pub(crate) struct Decisions {
    pub(crate) answers: VecDeque<Answer>,
    /// The answers to identified requests that no entry has yet, by their numbers.
    pub(crate) unlogged: Vec<Unlogged>,
    /// Messages that are ready to be published.
    pub(crate) published: Vec<Vec<u8>>,
    /// The count of all that were proposed.
    pub(crate) proposed: u64,
    /// The held requests that are left of those from which bundles of scripts were gathered.
    pub(crate) gathered: usize,
    /// A request waits until the whole log is applied.
    pub(crate) is_awaited: bool,
    /// The askers of the last commands whose decision has had to wait.
    pub(crate) askers: Vec<ReplyTo>,
    /// The number of commands that the deciding task has begun.
    pub(crate) begun: Rc<Cell<usize>>,
    /// The result of a task that has ended in this turn. Its requests are held, and take it when they are offered.
    pub(crate) ready: Option<Box<Decision>>,
}

impl Decisions {
    /// Takes the answer for the entry `id`, which is being applied. `None`: it was not decided here.
    #[inline(always)]
    pub(crate) fn take(&mut self, id: EntryId) -> Option<Vec<u8>> {
        if self.answers.is_empty() { None } else { self.take_front(id) }
    }

    /// Takes out the answers for entries of the terms before `term`.
    pub(crate) fn take_before(&mut self, term: Term) -> Vec<Answer> {
        let count = self.answers.partition_point(|answer| answer.entry.term < term);
        self.answers.drain(..count).collect()
    }

    fn take_front(&mut self, id: EntryId) -> Option<Vec<u8>> {
        // Earlier answers belong to entries that a snapshot has replaced.
        while self.answers.front().is_some_and(|first| first.entry < id) {
            self.answers.pop_front();
        }
        self.answers.front().filter(|first| first.entry == id)?;
        let answer = self.answers.pop_front()?;
        self.published.extend(answer.published);
        Some(answer.reply)
    }
}
