//! The table of one connection's open requests. Their replies leave in the order of its commands, whatever the order of the answers.

mod speculative;

use std::collections::VecDeque;

use node::request::Form;
use redis::{Gather, LongReply};
use smallvec::SmallVec;

pub(crate) use self::speculative::SavedRead;
use self::speculative::SpeculativeReads;

/// The bytes of a reply that waits for earlier ones. Most are short (`+OK`, an integer).
type Waiting = SmallVec<u8, 32>;

/// The bytes of a long reply in one send.
pub(crate) const SLICE_BYTES: usize = 1 << 20;

/// A request that is not answered yet.
#[derive(Default)]
struct Open {
    /// The answers so far, if its reply is made of several.
    gather: Option<Box<Gather>>,
    /// The bytes of a large request, else 0.
    large_bytes: usize,
    /// CLIENT REPLY has turned its reply off.
    is_unwanted: bool,
}

/// The memory of the open requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct OpenBytes {
    large: usize,
    gathered: usize,
}

impl OpenBytes {
    /// Takes a request out of the sums, and returns whether its reply is wanted.
    #[inline]
    fn end(&mut self, open: &Open) -> bool {
        self.large -= open.large_bytes;
        if let Some(gather) = &open.gather {
            self.gathered -= gather.bytes();
        }
        !open.is_unwanted
    }
}

enum Pending {
    Open(Open),
    /// Answered, and waiting for an earlier reply.
    Ready(Waiting),
    /// Made by this node and waiting likewise. No group has done anything for it.
    Local(Waiting),
    /// Refused. The error is sent only if an answer follows it.
    Withheld(&'static [u8]),
    /// Answered, and leaving in slices once it is the front reply.
    Long(Box<LongReply>),
}

impl Pending {
    /// The bytes that count as unread.
    fn bytes(&self) -> usize {
        match self {
            Pending::Ready(reply) | Pending::Local(reply) => reply.len(),
            Pending::Long(reply) => reply.bytes(),
            Pending::Open(_) | Pending::Withheld(_) => 0,
        }
    }
}

/// The open requests, and the replies that wait behind them, by reply number.
#[derive(Default)]
pub(crate) struct ReplyQueue {
    /// The number of the front reply. Numbers never repeat on a connection.
    first: u64,
    pending: VecDeque<Pending>,
    /// Bytes of the answered replies. They count as unread.
    waiting_bytes: usize,
    open_bytes: OpenBytes,
    speculative: SpeculativeReads,
}

impl ReplyQueue {
    /// Reserves the next reply and returns its number.
    pub(crate) fn reserve(&mut self) -> u64 {
        self.reserve_large(0)
    }

    /// The same for a request whose bytes count until it is answered.
    #[inline]
    pub(crate) fn reserve_large(&mut self, large_bytes: usize) -> u64 {
        self.open_bytes.large += large_bytes;
        self.pending.push_back(Pending::Open(Open { large_bytes, ..Open::default() }));
        self.next() - 1
    }

    fn open(&mut self, number: u64) -> Option<(&mut Open, &mut OpenBytes)> {
        let place = usize::try_from(number.checked_sub(self.first)?).ok()?;
        let Pending::Open(open) = self.pending.get_mut(place)? else { return None };
        Some((open, &mut self.open_bytes))
    }

    /// Has an open reply made of several answers, unless it is so already.
    pub(crate) fn begin_gather(&mut self, number: u64, gather: Gather) {
        if let Some((Open { gather: place @ None, .. }, bytes)) = self.open(number) {
            bytes.gathered += gather.bytes();
            *place = Some(Box::new(gather));
        }
    }

    /// Changes the gathered answers of a reply. `None`: it has none.
    pub(crate) fn with_gather<T>(&mut self, number: u64, change: impl FnOnce(&mut Gather) -> T) -> Option<T> {
        let (open, bytes) = self.open(number)?;
        let gather = open.gather.as_mut()?;
        bytes.gathered -= gather.bytes();
        let result = change(gather);
        bytes.gathered += gather.bytes();
        Some(result)
    }

    pub(crate) fn take_gather(&mut self, number: u64) -> Option<Box<Gather>> {
        let (open, bytes) = self.open(number)?;
        open.gather.take().inspect(|gather| bytes.gathered -= gather.bytes())
    }

    /// Replaces an open request by its answer. `answer` is told whether the reply is wanted.
    fn answer(&mut self, number: u64, answer: impl FnOnce(bool) -> Pending) {
        let Some(is_wanted) = self.open(number).map(|(open, bytes)| bytes.end(open)) else { return };
        let answer = answer(is_wanted);
        self.waiting_bytes += answer.bytes();
        *self.find(number).expect("it was open") = answer;
    }

    /// The number of the reply that is to leave next.
    pub(crate) fn first(&self) -> u64 {
        self.first
    }

    /// Whether this reply is reserved and not answered yet.
    pub(crate) fn is_open(&self, number: u64) -> bool {
        let index = number.checked_sub(self.first).and_then(|at| usize::try_from(at).ok());
        matches!(index.and_then(|index| self.pending.get(index)), Some(Pending::Open(_)))
    }

    /// The number that the next reply gets.
    pub(crate) fn next(&self) -> u64 {
        self.first + self.pending.len() as u64
    }

    /// Has the reply to the newest command discarded when it comes.
    pub(crate) fn drop_last(&mut self) {
        if let Some(Pending::Open(open)) = self.pending.back_mut() {
            open.is_unwanted = true;
        }
    }

    /// Adds a reply that is known at once.
    pub(crate) fn push(&mut self, reply: &[u8], out: &mut Vec<u8>) {
        if self.pending.is_empty() {
            self.first += 1;
            out.extend_from_slice(reply);
        } else {
            self.waiting_bytes += reply.len();
            self.pending.push_back(Pending::Local(Waiting::from(reply)));
        }
    }

    /// Fills a reply with the bytes that `write` appends, and moves the replies that can leave to `out`. An
    /// unknown or filled reply is ignored: a late answer may follow the error of its deadline.
    #[inline]
    pub(crate) fn fill_with(&mut self, number: u64, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
        if number != self.first || !matches!(self.pending.front(), Some(Pending::Open(_))) {
            return self.fill_waiting(number, out, write);
        }
        let Some(Pending::Open(open)) = self.pending.pop_front() else { unreachable!("it is the front") };
        self.first += 1;
        if self.open_bytes.end(&open) {
            write(out);
        }
        if matches!(self.pending.front(), Some(Pending::Ready(_) | Pending::Local(_))) {
            self.release(out);
        }
    }

    /// The same for a reply that cannot leave yet. `write` borrows the end of `out`.
    #[inline(never)]
    fn fill_waiting(&mut self, number: u64, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
        self.answer(number, |is_wanted| {
            let start = out.len();
            if is_wanted {
                write(out);
            }
            let reply = Waiting::from(&out[start..]);
            out.truncate(start);
            Pending::Ready(reply)
        });
    }

    fn find(&mut self, number: u64) -> Option<&mut Pending> {
        self.pending.get_mut(usize::try_from(number.checked_sub(self.first)?).ok()?)
    }

    /// Fills an open reply with a long one, which leaves by [`ReplyQueue::take_slice`].
    pub(crate) fn fill_long(&mut self, number: u64, reply: LongReply, out: &mut Vec<u8>) {
        self.answer(number, |is_wanted| {
            if is_wanted { Pending::Long(Box::new(reply)) } else { Pending::Ready(Waiting::new()) }
        });
        self.release(out);
    }

    /// Moves the next slice of a long front reply to `out`, and after its last one the replies that waited for it.
    pub(crate) fn take_slice(&mut self, out: &mut Vec<u8>) {
        let Some(Pending::Long(reply)) = self.pending.front_mut() else { return };
        self.waiting_bytes -= reply.bytes();
        out.reserve(SLICE_BYTES + (4 << 10)); // the last converted element may stick out
        if reply.append_slice(out, SLICE_BYTES) {
            self.pending.pop_front();
            self.first += 1;
            self.release(out);
        } else {
            self.waiting_bytes += reply.bytes();
        }
    }

    /// Drops the long replies at the front, which no client will read.
    #[cold]
    pub(crate) fn drop_long(&mut self, out: &mut Vec<u8>) {
        while let Some(Pending::Long(reply)) = self.pending.front() {
            self.waiting_bytes -= reply.bytes();
            self.pending.pop_front();
            self.first += 1;
            self.release(out);
        }
    }

    /// Discards the answer of a waiting reply. Returns whether the reply is open: one without bytes stays as it is.
    fn reopen(&mut self, number: u64) -> bool {
        let Some(pending) = self.find(number) else { return false };
        let bytes = match pending {
            Pending::Open(_) => return true,
            Pending::Ready(reply) if !reply.is_empty() => reply.len(),
            _ => return false,
        };
        *pending = Pending::Open(Open::default());
        self.waiting_bytes -= bytes;
        true
    }

    pub(crate) fn speculative(&self) -> &SpeculativeReads {
        &self.speculative
    }

    /// Makes an open read speculative, and saves it for a retry.
    pub(crate) fn speculate(&mut self, number: u64, form: Form, request: &redis::Request<'_>) {
        self.speculative.push(number, request.group, form, &request.command);
    }

    /// Notes the answer to a speculative read. Returns whether it counts: if not, the read is retried.
    pub(crate) fn on_speculative_answer(&mut self, number: u64, is_too_long: bool) -> bool {
        self.speculative.on_answer(number, is_too_long)
    }

    /// Forgets the saved reads that need no retry, and opens those again that do.
    pub(crate) fn settle_reads(&mut self) {
        if self.speculative.has_reads() {
            for number in self.speculative.settle(self.first) {
                self.reopen(number);
            }
        }
    }

    /// Takes the reads to retry among the first `window` replies.
    pub(crate) fn take_retries(&mut self, window: usize) -> Vec<SavedRead> {
        let mut reads =
            Vec::from_iter(std::iter::from_fn(|| self.speculative.next_retry(self.first, window)));
        reads.retain(|read| self.is_open(read.reply));
        reads
    }

    /// Fills every open reply with `reply`.
    pub(crate) fn fill_all(&mut self, reply: &[u8], out: &mut Vec<u8>) {
        for number in self.first..self.next() {
            self.answer(number, |is_wanted| {
                Pending::Ready(Waiting::from(if is_wanted { reply } else { &[] }))
            });
        }
        self.release(out);
    }

    /// Moves the messages behind the open front reply to `out`. No command may follow that reply.
    pub(crate) fn pass_front(&mut self, out: &mut Vec<u8>) {
        if !matches!(self.pending.front(), Some(Pending::Open(_))) {
            return;
        }
        for pending in self.pending.drain(1..) {
            if let Pending::Local(message) = pending {
                out.extend_from_slice(&message);
                self.waiting_bytes -= message.len();
            }
        }
    }

    /// Withholds the `error` that would fill an open reply.
    pub(crate) fn withhold(&mut self, number: u64, error: &'static [u8]) {
        self.answer(number, |is_wanted| Pending::Withheld(if is_wanted { error } else { b"" }));
    }

    /// The number of the oldest withheld reply.
    pub(crate) fn first_withheld(&self) -> Option<u64> {
        let at = self.pending.iter().position(|pending| matches!(pending, Pending::Withheld(_)))?;
        Some(self.first + at as u64)
    }

    /// Once no reply is open, releases the replies up to the last answer, and drops all from the next withheld one on. The
    /// client may then send every unanswered command again.
    pub(crate) fn drop_withheld(&mut self, out: &mut Vec<u8>) {
        if self.pending.iter().any(|pending| matches!(pending, Pending::Open(_))) {
            return;
        }
        let last =
            self.pending.iter().rposition(|pending| matches!(pending, Pending::Ready(_) | Pending::Long(_)));
        let mut is_dropping = false;
        for (at, pending) in self.pending.iter_mut().enumerate() {
            match pending {
                Pending::Withheld(error) => {
                    is_dropping = last.is_none_or(|last| last < at);
                    let error = if is_dropping { &[] } else { *error };
                    self.waiting_bytes += error.len();
                    *pending = Pending::Ready(Waiting::from(error));
                }
                Pending::Local(reply) if is_dropping => self.waiting_bytes -= std::mem::take(reply).len(),
                _ => {}
            }
        }
        self.release(out);
    }

    fn release(&mut self, out: &mut Vec<u8>) {
        while let Some(Pending::Ready(reply) | Pending::Local(reply)) = self.pending.front() {
            out.extend_from_slice(reply);
            self.waiting_bytes -= reply.len();
            self.pending.pop_front();
            self.first += 1;
        }
    }

    /// The number of open replies and of replies that wait behind them.
    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Bytes of replies that wait for older ones.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Bytes of the large open requests.
    pub(crate) fn request_bytes(&self) -> usize {
        self.open_bytes.large
    }

    /// Bytes of the answers that open requests have gathered.
    pub(crate) fn gathered_bytes(&self) -> usize {
        self.open_bytes.gathered
    }

    /// Asserts that the sums are those of the table.
    pub(crate) fn check(&self) {
        let mut left = self.open_bytes;
        for pending in &self.pending {
            if let Pending::Open(open) = pending {
                left.end(open);
            }
        }
        assert_eq!(
            (left, self.waiting_bytes),
            (OpenBytes::default(), self.pending.iter().map(Pending::bytes).sum())
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_leave_in_the_order_of_commands() {
        let (mut queue, mut out) = (ReplyQueue::default(), Vec::new());
        queue.push(b"now;", &mut out);
        let (first, second) = (queue.reserve(), queue.reserve());
        queue.push(b"local;", &mut out);
        let fill = |queue: &mut ReplyQueue, number, reply: &[u8], out: &mut Vec<u8>| {
            queue.fill_with(number, out, |out| out.extend_from_slice(reply));
        };
        fill(&mut queue, second, b"second;", &mut out);
        assert_eq!(out, b"now;");
        assert_eq!(queue.waiting_bytes(), 13);
        fill(&mut queue, first, b"first;", &mut out);
        assert_eq!(out, b"now;first;second;local;");
        assert!(queue.is_empty());
        assert_eq!(queue.waiting_bytes(), 0);
        let third = queue.reserve();
        fill(&mut queue, first, b"late", &mut out);
        fill(&mut queue, third, b"third", &mut out);
        fill(&mut queue, third, b"again", &mut out);
        assert_eq!(out, b"now;first;second;local;third");
    }
}
