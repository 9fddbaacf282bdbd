//! One connection's replies. They leave in the order of its commands, whatever the order of the answers.

use std::collections::VecDeque;

use redis::LongReply;
use smallvec::SmallVec;

/// The bytes of a reply that waits for earlier ones. Most are short (`+OK`, an integer).
type Waiting = SmallVec<[u8; 32]>;

/// The bytes of a long reply in one send.
pub(crate) const SLICE_BYTES: usize = 1 << 20;

enum Pending {
    /// Reserved, not answered yet.
    Open,
    /// Answered, and waiting for an earlier reply.
    Ready(Waiting),
    /// Made by this node and waiting likewise. No group has done anything for it.
    Local(Waiting),
    /// Refused. The error is sent only if an answer follows it.
    Withheld(&'static [u8]),
    /// Answered, and leaving in slices once it is the front reply.
    Long(Box<LongReply>),
}

/// The replies that cannot be sent yet.
#[derive(Default)]
pub(crate) struct ReplyQueue {
    /// The number of the front reply. Numbers never repeat on a connection.
    first: u64,
    pending: VecDeque<Pending>,
    /// Bytes of the answered replies. They count as unread.
    waiting_bytes: usize,
}

impl ReplyQueue {
    /// Reserves the next reply and returns its number.
    pub(crate) fn reserve(&mut self) -> u64 {
        self.pending.push_back(Pending::Open);
        self.first + self.pending.len() as u64 - 1
    }

    /// The number of the reply that is to leave next.
    pub(crate) fn first(&self) -> u64 {
        self.first
    }

    /// Whether this reply is reserved and not answered yet.
    pub(crate) fn is_open(&self, number: u64) -> bool {
        let index = number.checked_sub(self.first).and_then(|at| usize::try_from(at).ok());
        matches!(index.and_then(|index| self.pending.get(index)), Some(Pending::Open))
    }

    /// The number that the next reply gets.
    pub(crate) fn next(&self) -> u64 {
        self.first + self.pending.len() as u64
    }

    /// The number of the newest reply, if it is not answered yet.
    pub(crate) fn last_open(&self) -> Option<u64> {
        let is_open = matches!(self.pending.back(), Some(Pending::Open));
        is_open.then(|| self.first + self.pending.len() as u64 - 1)
    }

    /// Adds a reply that is known at once.
    pub(crate) fn push(&mut self, reply: &[u8], out: &mut Vec<u8>) {
        if self.pending.is_empty() {
            self.first += 1;
            out.extend_from_slice(reply);
        } else {
            self.waiting_bytes += reply.len();
            self.pending.push_back(Pending::Local(Waiting::from_slice(reply)));
        }
    }

    /// Fills a reply with the bytes that `write` appends, and moves the replies that can leave to `out`. An
    /// unknown or filled reply is ignored: a late answer may follow the error of its deadline.
    pub(crate) fn fill_with(&mut self, number: u64, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(index) = number.checked_sub(self.first).and_then(|at| usize::try_from(at).ok()) else {
            return;
        };
        match self.pending.get_mut(index) {
            Some(open @ Pending::Open) if index > 0 => {
                let start = out.len();
                write(out);
                let reply = Waiting::from_slice(&out[start..]);
                out.truncate(start);
                self.waiting_bytes += reply.len();
                *open = Pending::Ready(reply);
            }
            Some(Pending::Open) => {
                write(out);
                self.pending.pop_front();
                self.first += 1;
                self.release(out);
            }
            _ => {}
        }
    }

    fn find(&mut self, number: u64) -> Option<&mut Pending> {
        self.pending.get_mut(usize::try_from(number.checked_sub(self.first)?).ok()?)
    }

    /// Fills an open reply with a long one, which leaves by [`ReplyQueue::take_slice`].
    pub(crate) fn fill_long(&mut self, number: u64, reply: LongReply) {
        let bytes = reply.bytes();
        if let Some(open @ Pending::Open) = self.find(number) {
            *open = Pending::Long(Box::new(reply));
            self.waiting_bytes += bytes;
        }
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

    /// Discards the answer of a waiting reply. Returns whether the reply is open: one without bytes stays as it is.
    pub(crate) fn reopen(&mut self, number: u64) -> bool {
        let Some(pending) = self.find(number) else { return false };
        let bytes = match pending {
            Pending::Open => 0,
            Pending::Ready(reply) if !reply.is_empty() => reply.len(),
            _ => return false,
        };
        *pending = Pending::Open;
        self.waiting_bytes -= bytes;
        true
    }

    /// Fills every open reply with `reply`.
    pub(crate) fn fill_all(&mut self, reply: &[u8], out: &mut Vec<u8>) {
        for pending in &mut self.pending {
            if let Pending::Open = pending {
                *pending = Pending::Ready(Waiting::from_slice(reply));
                self.waiting_bytes += reply.len();
            }
        }
        self.release(out);
    }

    /// Moves the messages behind the open front reply to `out`. No command may follow that reply.
    pub(crate) fn pass_front(&mut self, out: &mut Vec<u8>) {
        if !matches!(self.pending.front(), Some(Pending::Open)) {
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
        if let Some(open @ Pending::Open) = self.find(number) {
            *open = Pending::Withheld(error);
        }
    }

    /// The number of the oldest withheld reply.
    pub(crate) fn first_withheld(&self) -> Option<u64> {
        let at = self.pending.iter().position(|pending| matches!(pending, Pending::Withheld(_)))?;
        Some(self.first + at as u64)
    }

    /// Once no reply is open, releases the replies up to the last answer, and drops all from the next withheld one on. The
    /// client may then send every unanswered command again.
    pub(crate) fn drop_withheld(&mut self, out: &mut Vec<u8>) {
        if self.pending.iter().any(|pending| matches!(pending, Pending::Open)) {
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
                    *pending = Pending::Ready(Waiting::from_slice(error));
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
