//! The answers of a turn. They are collected while replicas apply, and delivered at the turn's end.

use std::borrow::Cow;

use snapshot::{Attempts, Lookups, NotYet};

use crate::app::Ran;
use crate::request::{Offer, Outcome, ReplyTo, Retry, Source};

/// A scan of sorted files requests this many blocks at a time: 256 KiB. Most scans are short.
pub(super) const WALK_BLOCKS: usize = 16;

/// Reads are answered up to this many bytes a turn: more than the largest value, a few milliseconds of
/// copying.
const BYTES_PER_TURN_MAX: usize = 17 << 20;

/// The capacity that the arena keeps between turns: enough for an ordinary turn.
const ARENA_BYTES_KEPT_MAX: usize = 1 << 20;

/// An answer of this size or more has a buffer of its own, which is handed on without a copy.
pub const LONG_ANSWER_BYTES: usize = 1 << 20;

/// The longest answer to a speculative read. Those of a whole pipeline fit in the memory of one large value.
pub const SPECULATIVE_BYTES_MAX: usize = 16 << 10;

/// The answers of one turn: an arena of bytes and a list of ranges in it. It is reused from turn to turn.
#[derive(Default)]
pub(crate) struct Answers {
    bytes: Vec<u8>,
    list: Vec<Answer>,
    /// The long answers, in the order of the list, and their bytes.
    long: Vec<Vec<u8>>,
    long_bytes: usize,
    /// The connections and links that have got [`Outcome::TooLong`] in this turn.
    too_long: Vec<Source>,
    lookups: Lookups,
}

struct Answer {
    to: ReplyTo,
    outcome: Outcome,
    is_long: bool,
    start: usize,
    end: usize,
}

impl Answers {
    /// Has a request's origin retry it.
    #[cold]
    pub(crate) fn retry(&mut self, request: Offer<'_>, reason: Retry) {
        let (outcome, bytes) = reason.answer(request);
        self.push_bytes(request.0.reply_to, outcome, bytes.into());
    }

    /// The same for a request [whose bytes are gone](Retry::without_bytes).
    #[cold]
    pub(crate) fn retry_or_refuse(&mut self, to: ReplyTo) {
        self.fail(to, Retry::without_bytes(to, Outcome::Refused));
    }

    pub(crate) fn new(lookups: Lookups) -> Answers {
        Answers { lookups, ..Answers::default() }
    }

    /// The machines' access to their sorted files.
    pub(crate) fn lookups(&self) -> &Lookups {
        &self.lookups
    }

    /// Runs a query, and adds its answer unless the query needs a task or blocks. Those have been requested then.
    pub(crate) fn ask(
        &mut self,
        to: ReplyTo,
        attempts: &mut Attempts,
        query: impl Fn(&mut Vec<u8>) -> Option<Ran>,
    ) -> Ran {
        let (start, earlier) = (self.bytes.len(), *attempts);
        let bytes = &mut self.bytes;
        let query = || query(bytes);
        let is_answered = match self.lookups.attempt(attempts, WALK_BLOCKS, query) {
            Ok(Some(Ran::NeedsTask)) => {
                *attempts = earlier;
                return Ran::NeedsTask;
            }
            Ok(answer) => answer.is_some(),
            Err(NotYet) if runtime::mutant!("read.answers_what_it_missed") => true,
            Err(NotYet) => {
                self.bytes.truncate(start);
                return Ran::NeedsBlocks;
            }
        };
        if self.refuses_long(to, self.bytes.len() - start) {
            self.bytes.truncate(start);
        } else if is_answered {
            self.push_written(to, Outcome::Done, start);
        } else {
            runtime::mark!("read.panicked");
            self.bytes.truncate(start);
            self.fail(to, Outcome::Failed);
        }
        Ran::Done
    }

    /// Adds the answer to a query that has run elsewhere, and takes the buffer of a long one.
    pub(crate) fn push_read(&mut self, to: ReplyTo, answer: &mut Vec<u8>) {
        if !self.refuses_long(to, answer.len()) {
            let is_long = answer.len() >= LONG_ANSWER_BYTES;
            let bytes = if is_long { Cow::Owned(std::mem::take(answer)) } else { Cow::Borrowed(&answer[..]) };
            self.push_bytes(to, Outcome::Done, bytes);
        }
    }

    /// Refuses a speculative read whose answer of `bytes` bytes is too long, and returns whether it did.
    #[inline]
    fn refuses_long(&mut self, to: ReplyTo, bytes: usize) -> bool {
        if bytes <= SPECULATIVE_BYTES_MAX {
            return false;
        }
        let Some(source) = to.speculative_source() else { return false };
        self.too_long.push(source);
        self.list.push(Answer { to, outcome: Outcome::TooLong, is_long: false, start: 0, end: 0 });
        true
    }

    /// Refuses a speculative read that follows a refused one, and returns whether it did. Its connection repeats it
    /// anyway, so it need not run.
    #[inline]
    pub(crate) fn refuses_unasked(&mut self, to: ReplyTo) -> bool {
        let follows =
            |too_long: &[Source]| to.speculative_source().is_some_and(|from| too_long.contains(&from));
        let is_refused = !self.too_long.is_empty() && follows(&self.too_long);
        if is_refused {
            self.fail(to, Outcome::TooLong);
        }
        is_refused
    }

    /// The arena, for a machine that appends its reply to an entry. [`Answers::push_written`] or
    /// [`Answers::drop_written`] must follow, with the length that the arena has now.
    #[inline]
    pub(crate) fn arena(&mut self) -> (&mut Vec<u8>, &Lookups) {
        (&mut self.bytes, &self.lookups)
    }

    pub(crate) fn arena_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Drops the bytes in the arena from `start` on.
    pub(crate) fn drop_written(&mut self, start: usize) {
        self.bytes.truncate(start);
    }

    /// The position of the next answer, for [`Answers::cancel`].
    pub(crate) fn next(&self) -> usize {
        self.list.len()
    }

    /// Cancels an answer. Its request will be answered later.
    pub(crate) fn cancel(&mut self, place: usize) {
        if let Some(answer) = self.list.get_mut(place) {
            answer.to = ReplyTo::Nobody;
        }
    }

    /// Adds an answer whose bytes `fill` appends.
    /// `fill` also runs for [`ReplyTo::Nobody`], because a machine writes its answer as it applies.
    pub(crate) fn push(&mut self, to: ReplyTo, outcome: Outcome, fill: impl FnOnce(&mut Vec<u8>)) {
        let start = self.bytes.len();
        fill(&mut self.bytes);
        self.push_written(to, outcome, start);
    }

    /// Adds the answer that stands in the arena from `start` on.
    #[inline]
    pub(crate) fn push_written(&mut self, to: ReplyTo, outcome: Outcome, start: usize) {
        if matches!(to, ReplyTo::Nobody) {
            self.bytes.truncate(start);
        } else if self.bytes.len() - start < LONG_ANSWER_BYTES {
            self.list.push(Answer { to, outcome, is_long: false, start, end: self.bytes.len() });
        } else {
            self.push_long(to, outcome, start);
        }
    }

    /// Takes a long answer out of the arena, from `start` on. The shorter of the two pieces gets the new buffer.
    #[cold]
    #[inline(never)]
    fn push_long(&mut self, to: ReplyTo, outcome: Outcome, start: usize) {
        let long = if start > self.bytes.len() / 2 {
            self.bytes.split_off(start)
        } else {
            let earlier = self.bytes.drain(..start).collect();
            std::mem::replace(&mut self.bytes, earlier)
        };
        self.push_bytes(to, outcome, Cow::Owned(long));
    }

    /// Adds an answer that is complete. A long one keeps its buffer.
    pub(crate) fn push_bytes(&mut self, to: ReplyTo, outcome: Outcome, bytes: Cow<'_, [u8]>) {
        if bytes.len() < LONG_ANSWER_BYTES {
            return self.push(to, outcome, |out| out.extend_from_slice(&bytes));
        }
        self.long_bytes += bytes.len();
        self.long.push(bytes.into_owned());
        self.list.push(Answer { to, outcome, is_long: true, start: 0, end: 0 });
    }

    /// Whether this turn has answered enough, so that further reads wait for the next one.
    pub(crate) fn are_full(&self) -> bool {
        self.bytes.len() + self.long_bytes >= BYTES_PER_TURN_MAX
    }

    /// Adds an answer without bytes. The receiver makes the error text from `outcome`.
    pub(crate) fn fail(&mut self, to: ReplyTo, outcome: Outcome) {
        if !matches!(to, ReplyTo::Nobody) {
            self.list.push(Answer { to, outcome, is_long: false, start: 0, end: 0 });
        }
    }

    /// Delivers all answers in the order in which they were added, and empties the list.
    pub(crate) fn drain(&mut self, mut deliver: impl FnMut(ReplyTo, Outcome, Cow<'_, [u8]>)) {
        let mut long = self.long.drain(..);
        for answer in self.list.drain(..) {
            let bytes = match answer.is_long {
                true => Cow::Owned(long.next().expect("each long answer has its buffer")),
                false => Cow::Borrowed(&self.bytes[answer.start..answer.end]),
            };
            deliver(answer.to, answer.outcome, bytes);
        }
        self.long_bytes = 0;
        self.too_long.clear();
        self.bytes.clear();
        // A turn that answered huge values must not pin their memory for ever.
        self.bytes.shrink_to(ARENA_BYTES_KEPT_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_answers_keep_their_buffers_and_their_places() {
        let (mut answers, to) = (Answers::default(), ReplyTo::Handle { call: 1 });
        let (all, mut buffer) = ([3, 2 * LONG_ANSWER_BYTES, 5, LONG_ANSWER_BYTES], std::ptr::null());
        for (byte, bytes) in (0..).zip(all) {
            answers.push(to, Outcome::Done, |out| {
                out.resize(out.len() + bytes, byte);
                buffer = out.as_ptr();
            });
        }
        let mut seen = Vec::new();
        answers.drain(|_, _, bytes| seen.push(bytes.into_owned()));
        assert!(seen.iter().cloned().eq((0..).zip(all).map(|(byte, bytes)| vec![byte; bytes])));
        assert_eq!(seen[3].as_ptr(), buffer);
    }

    #[test]
    fn speculative_reads_behind_a_long_one_do_not_run() {
        let mut answers = Answers::default();
        let mut ask = |node, is_speculative, bytes: Option<usize>| {
            let to = ReplyTo::Peer {
                node: raft::NodeId(node),
                shard: 0,
                sequence: 0,
                is_speculative,
                routing: crate::request::Routing::default(),
            };
            if !answers.refuses_unasked(to) {
                answers.push_read(to, &mut vec![0; bytes.expect("it does not run")]);
            }
        };
        let (speculative, long) = (true, Some(SPECULATIVE_BYTES_MAX + 1));
        ask(1, speculative, Some(SPECULATIVE_BYTES_MAX));
        ask(1, speculative, long);
        ask(1, speculative, None);
        ask(1, false, long);
        ask(2, speculative, Some(1));
        let mut seen = Vec::new();
        answers.drain(|_, outcome, _| seen.push(outcome));
        assert_eq!(seen, [Outcome::Done, Outcome::TooLong, Outcome::TooLong, Outcome::Done, Outcome::Done]);
    }

    #[test]
    fn answers_come_out_in_order_with_their_bytes() {
        let mut answers = Answers::default();
        answers.push(ReplyTo::Handle { call: 1 }, Outcome::Done, |out| out.extend_from_slice(b"one"));
        answers.push(ReplyTo::Nobody, Outcome::Done, |out| out.extend_from_slice(b"dropped"));
        answers.fail(ReplyTo::Handle { call: 2 }, Outcome::Unknown);
        let mut seen = Vec::new();
        answers.drain(|to, outcome, bytes| seen.push((to, outcome, bytes.to_vec())));
        assert_eq!(
            seen,
            [
                (ReplyTo::Handle { call: 1 }, Outcome::Done, b"one".to_vec()),
                (ReplyTo::Handle { call: 2 }, Outcome::Unknown, Vec::new()),
            ]
        );
        answers.drain(|_, _, _| panic!("drained once"));
        answers.fail(ReplyTo::Handle { call: 3 }, Outcome::Done);
        let place = answers.next();
        answers.fail(ReplyTo::Handle { call: 4 }, Outcome::Done);
        answers.cancel(place);
        let mut seen = Vec::new();
        answers.drain(|to, _, _| seen.push(to));
        assert_eq!(seen, [ReplyTo::Handle { call: 3 }, ReplyTo::Nobody]);
    }
}
