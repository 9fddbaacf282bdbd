//! The answers of a turn. They are collected while replicas apply, and delivered at the turn's end.

use snapshot::{Attempts, Lookups, NotYet};

use super::request::{Outcome, ReplyTo};

/// A scan of sorted files requests this many blocks at a time: 256 KiB. Most scans are short.
pub(super) const WALK_BLOCKS: usize = 16;

/// Reads are answered up to this many bytes a turn: more than the largest value, a few milliseconds of
/// copying.
const BYTES_PER_TURN_MAX: usize = 17 << 20;

/// The capacity that the arena keeps between turns: enough for an ordinary turn.
const ARENA_BYTES_KEPT_MAX: usize = 1 << 20;

/// The answers of one turn: an arena of bytes and a list of ranges in it. It is reused from turn to turn.
#[derive(Default)]
pub(crate) struct Answers {
    bytes: Vec<u8>,
    list: Vec<Answer>,
    lookups: Lookups,
}

struct Answer {
    to: ReplyTo,
    outcome: Outcome,
    start: usize,
    end: usize,
}

impl Answers {
    pub(crate) fn new(lookups: Lookups) -> Answers {
        Answers { lookups, ..Answers::default() }
    }

    /// The machines' access to their sorted files.
    pub(crate) fn lookups(&self) -> &Lookups {
        &self.lookups
    }

    /// Runs a query, adds its answer and returns the answer's position.
    /// `None`: the query needs blocks that are not resident, and they have been requested.
    pub(crate) fn ask(
        &mut self,
        to: ReplyTo,
        attempts: &mut Attempts,
        query: impl Fn(&mut Vec<u8>) -> Option<()>,
    ) -> Option<usize> {
        let (start, place) = (self.bytes.len(), self.next());
        let bytes = &mut self.bytes;
        let query = || query(bytes);
        let is_answered = match self.lookups.attempt(attempts, WALK_BLOCKS, query) {
            Ok(answer) => answer.is_some(),
            Err(NotYet) if runtime::mutant!("read.answers_what_it_missed") => true,
            Err(NotYet) => {
                self.bytes.truncate(start);
                return None;
            }
        };
        if is_answered {
            self.push_written(to, Outcome::Done, start);
        } else {
            runtime::mark!("read.panicked");
            self.bytes.truncate(start);
            self.fail(to, Outcome::Failed);
        }
        Some(place)
    }

    /// Runs a query only to request the blocks that it misses. Its answer is dropped.
    pub(crate) fn probe(&mut self, query: impl Fn(&mut Vec<u8>) -> Option<()>) {
        let (start, bytes) = (self.bytes.len(), &mut self.bytes);
        let query = || query(bytes);
        self.lookups.look_ahead(WALK_BLOCKS, query);
        self.bytes.truncate(start);
    }

    /// Runs `apply` and adds its answer. False: the command was not applied here.
    /// Its outcome is unknown then, because other replicas may have applied it.
    pub(crate) fn push_applied(&mut self, to: ReplyTo, apply: impl FnOnce(&mut Vec<u8>) -> bool) -> bool {
        let start = self.bytes.len();
        let is_applied = apply(&mut self.bytes);
        if is_applied {
            self.push_written(to, Outcome::Done, start);
        } else {
            self.bytes.truncate(start);
            self.fail(to, Outcome::Unknown);
        }
        is_applied
    }

    /// Like [`Answers::push_applied`], but answers with `decided` and drops the machine's answer.
    pub(crate) fn push_decided(
        &mut self,
        to: ReplyTo,
        decided: &[u8],
        apply: impl FnOnce(&mut Vec<u8>) -> bool,
    ) -> bool {
        let is_applied = self.push_applied(ReplyTo::Nobody, apply);
        if is_applied {
            self.push(to, Outcome::Done, |out| out.extend_from_slice(decided));
        } else {
            self.fail(to, Outcome::Unknown);
        }
        is_applied
    }

    /// The position of the next answer, for [`Answers::take_back`].
    pub(crate) fn next(&self) -> usize {
        self.list.len()
    }

    /// Cancels an answer. Its request will be answered later.
    pub(crate) fn take_back(&mut self, place: usize) {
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

    fn push_written(&mut self, to: ReplyTo, outcome: Outcome, start: usize) {
        if to == ReplyTo::Nobody {
            self.bytes.truncate(start);
        } else {
            self.list.push(Answer { to, outcome, start, end: self.bytes.len() });
        }
    }

    /// Whether this turn has answered enough, so that further reads wait for the next one.
    pub(crate) fn are_full(&self) -> bool {
        self.bytes.len() >= BYTES_PER_TURN_MAX
    }

    /// Adds an answer without bytes. The receiver makes the error text from `outcome`.
    pub(crate) fn fail(&mut self, to: ReplyTo, outcome: Outcome) {
        self.push(to, outcome, |_| {});
    }

    /// Delivers all answers in the order in which they were added, and empties the list.
    pub(crate) fn drain(&mut self, mut deliver: impl FnMut(ReplyTo, Outcome, &[u8])) {
        for answer in self.list.drain(..) {
            deliver(answer.to, answer.outcome, &self.bytes[answer.start..answer.end]);
        }
        self.bytes.clear();
        // A turn that answered huge values must not pin their memory for ever.
        self.bytes.shrink_to(ARENA_BYTES_KEPT_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        answers.take_back(place);
        let mut seen = Vec::new();
        answers.drain(|to, _, _| seen.push(to));
        assert_eq!(seen, [ReplyTo::Handle { call: 3 }, ReplyTo::Nobody]);
    }
}
