//! Calls through the library that a shard has taken and not answered.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::turn::Turn;
use crate::request::CallAnswer;
use crate::request::calls::Call;
use crate::request::{Outcome, ReplyTo, Request, RequestHead};
use machine::call::Fallback;
use machine::call::completion::Completer;

/// The most open calls of a shard. Further ones wait in their queue.
const CALLS_MAX: usize = 16_384;

/// The most bytes of open calls. The last call taken may exceed it.
const CALL_BYTES_MAX: usize = 16 << 20;

/// A call waits this much longer for the level while group 0 has a leader, as a new cluster takes several steps to it.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(10);

/// The open calls, by number.
#[derive(Default)]
pub(super) struct Calls {
    first: u64,
    /// When a group has last served one.
    pub(super) served_at: raft::Time,
    waiting: VecDeque<Option<Waiting>>,
    bytes: usize,
    /// The calls that wait until the feature level decides their form, and those behind them.
    held: VecDeque<(Request, Option<Arc<Fallback>>)>,
}

struct Waiting {
    completer: Completer<CallAnswer>,
    /// The size of the request.
    bytes: usize,
    /// The request's buffer, reused for the answer.
    buffer: Vec<u8>,
}

/// Larger request buffers are not kept for the answer.
const BUFFER_BYTES_MAX: usize = 4 << 10;

impl Calls {
    /// How many more calls, and bytes of them, may be taken now.
    pub(super) fn room(&self) -> (usize, usize) {
        let bytes = CALL_BYTES_MAX.saturating_sub(self.bytes);
        let count = if bytes == 0 { 0 } else { CALLS_MAX.saturating_sub(self.waiting.len()) };
        (count, bytes)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Takes a call, and returns its request unless that is held.
    pub(super) fn take(
        &mut self,
        Call { group, kind, version, bytes, fallback, deadline, completer, .. }: Call,
    ) -> Option<Request> {
        let reply_to = ReplyTo::Handle { call: self.open(completer, bytes.len()) };
        let head = RequestHead { version, ..RequestHead::new(group, kind, reply_to, deadline) };
        let request = Request { head, bytes };
        if fallback.is_none() && self.held.is_empty() {
            return Some(request);
        }
        self.held.push_back((request, fallback));
        None
    }

    pub(super) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Gives the held calls their form once the cluster `has_level`, and ends those whose time is up.
    pub(super) fn release(&mut self, turn: &Turn, has_level: bool, requests: &mut Vec<Request>) {
        let takes_named = turn.directory.takes_named();
        let is_led = turn.directory.groups.get(raft::GroupId(0)).is_some_and(|facts| facts.leader.is_some());
        let timeout = if is_led { LEVEL_TIMEOUT } else { Duration::ZERO };
        while let Some((request, fallback)) = self.held.pop_front() {
            let ReplyTo::Handle { call } = request.head.reply_to else { unreachable!("`take` made it") };
            let head = RequestHead { deadline: turn.now + turn.settings.options.deadline, ..request.head };
            match fallback.as_ref().filter(|_| !takes_named || turn.directory.lacks_level_for(&request.bytes))
            {
                None => requests.push(Request { head, ..request }),
                Some(fallback) if has_level => match fallback.choose() {
                    Some(bytes) => requests.push(Request { head, bytes }),
                    None => self.complete(call, Outcome::NotKnown, Cow::default()),
                },
                Some(_) if turn.is_stopping || request.head.deadline + timeout <= turn.now => {
                    self.complete(call, Outcome::Refused, Cow::default());
                }
                Some(_) => return self.held.push_front((request, fallback)),
            }
        }
    }

    /// Opens a call, and returns its number.
    pub(super) fn open(&mut self, completer: Completer<CallAnswer>, bytes: usize) -> u64 {
        self.bytes += bytes;
        self.waiting.push_back(Some(Waiting { completer, bytes, buffer: Vec::new() }));
        self.first + self.waiting.len() as u64 - 1
    }

    fn find(&mut self, call: u64) -> Option<&mut Option<Waiting>> {
        let place = usize::try_from(call.checked_sub(self.first)?).ok()?;
        self.waiting.get_mut(place)
    }

    /// Keeps the buffer of a dispatched call for its answer, so that the thread that allocated it also frees
    /// it. Freeing another thread's memory is slow, and with glibc it makes both threads wait.
    pub(super) fn reuse_buffer(&mut self, Request { head, bytes }: Request) {
        if let ReplyTo::Handle { call } = head.reply_to
            && bytes.capacity() <= BUFFER_BYTES_MAX
            && let Some(Some(waiting)) = self.find(call)
        {
            waiting.buffer = bytes;
        }
    }

    pub(super) fn complete(&mut self, call: u64, outcome: Outcome, answer: Cow<'_, [u8]>) {
        if let Some(Waiting { completer, bytes, mut buffer }) = self.find(call).and_then(Option::take) {
            self.bytes -= bytes;
            match answer {
                Cow::Borrowed(answer) => answer.clone_into(&mut buffer),
                Cow::Owned(answer) => buffer = answer,
            }
            completer.complete((outcome, buffer));
        }
        while self.waiting.front().is_some_and(Option::is_none) {
            self.waiting.pop_front();
            self.first += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use raft::{GroupId, Time};

    use super::*;
    use crate::request::Kind;
    use machine::call::completion::completion;

    #[test]
    fn answers_reuse_the_buffers_of_their_calls() {
        let mut calls = Calls::default();
        let (completers, answers): (Vec<_>, Vec<_>) = (0..3).map(|_| completion()).unzip();
        let numbers: Vec<u64> = completers.into_iter().map(|completer| calls.open(completer, 10)).collect();
        let request = |call: u64, bytes: Vec<u8>| {
            let (group, reply_to) = (GroupId(1), ReplyTo::Handle { call });
            let head = RequestHead::new(group, Kind::Read, reply_to, Time(1));
            Request { head, bytes }
        };
        let small = b"question".to_vec();
        let place = small.as_ptr();
        calls.reuse_buffer(request(numbers[1], small));
        calls.reuse_buffer(request(numbers[2], vec![0; BUFFER_BYTES_MAX + 1]));
        calls.complete(numbers[1], Outcome::Done, Cow::Borrowed(b"answer"));
        calls.complete(numbers[2], Outcome::Done, Cow::Borrowed(b"other"));
        calls.complete(numbers[0], Outcome::Refused, Cow::Borrowed(b""));
        calls.reuse_buffer(request(numbers[0], Vec::new())); // too late
        assert!(calls.waiting.is_empty() && calls.bytes == 0);
        let mut answers = answers.into_iter().map(|answer| answer.wait().unwrap());
        assert_eq!(answers.next(), Some((Outcome::Refused, Vec::new())));
        let (_, answer) = answers.next().unwrap();
        assert_eq!((answer.as_ptr(), &answer[..]), (place, &b"answer"[..]));
        let (_, answer) = answers.next().unwrap();
        assert_eq!(answer, b"other");
        assert!(answer.capacity() < BUFFER_BYTES_MAX, "large commands are not kept");
    }
}
