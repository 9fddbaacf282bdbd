//! Long answers on a link. They travel one after another in pieces, a piece a frame, so that heartbeats, appends
//! and short answers pass between them.
//!
//! Each piece but the last has no outcome, and begins with the answer's length in 4 bytes.

use std::borrow::Cow;
use std::collections::VecDeque;

use crate::base::wire::Reply;
use crate::request::Outcome;

/// The bytes of an answer in one piece.
pub(super) const PIECE_BYTES: usize = 512 << 10;

/// The long answers that wait for frames, oldest first.
#[derive(Default)]
pub(super) struct Leaving {
    answers: VecDeque<(u64, Outcome, Vec<u8>)>,
    /// The length of the prefix of the first answer that is in frames already.
    framed_bytes: usize,
    /// The bytes of all answers.
    bytes: usize,
}

impl Leaving {
    pub(super) fn push(&mut self, sequence: u64, outcome: Outcome, answer: Vec<u8>) {
        self.bytes += answer.len();
        self.answers.push_back((sequence, outcome, answer));
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends the next piece to a frame's tail, and returns its head.
    pub(super) fn next_piece(&mut self, tail: &mut Vec<u8>) -> Option<Reply> {
        let (sequence, outcome, answer) = self.answers.front()?;
        let (rest, start) = (&answer[self.framed_bytes..], tail.len());
        let mut head = Reply { sequence: *sequence, outcome: None, bytes: 0 };
        if rest.len() > PIECE_BYTES {
            tail.extend(u32::try_from(answer.len()).unwrap_or(u32::MAX).to_le_bytes());
            tail.extend_from_slice(&rest[..PIECE_BYTES]);
            self.framed_bytes += PIECE_BYTES;
        } else {
            tail.extend_from_slice(rest);
            head.outcome = Some(outcome.to_wire());
            (self.framed_bytes, self.bytes) = (0, self.bytes - answer.len());
            self.answers.pop_front();
        }
        head.bytes = u32::try_from(tail.len() - start).expect("a piece is short");
        Some(head)
    }
}

/// The long answer whose pieces are coming in.
#[derive(Default)]
pub(super) struct Arriving {
    sequence: Option<u64>,
    /// The announced length. `None`: the pieces are dropped, as they are too many for this node or malformed.
    total: Option<usize>,
    bytes: Vec<u8>,
}

impl Arriving {
    /// Takes a piece that others follow. The whole answer may have `bytes_max` bytes.
    pub(super) fn add(&mut self, sequence: u64, piece: &[u8], bytes_max: usize) {
        let (total, piece) = piece.split_first_chunk().unwrap_or((&[u8::MAX; 4], &[]));
        if self.sequence != Some(sequence) {
            let total = Some(u32::from_le_bytes(*total) as usize).filter(|total| *total <= bytes_max);
            *self =
                Arriving { sequence: Some(sequence), total, bytes: Vec::with_capacity(total.unwrap_or(0)) };
        }
        self.total = self.total.filter(|total| self.bytes.len() + piece.len() < *total);
        if self.total.is_some() {
            self.bytes.extend_from_slice(piece);
        }
    }

    /// The whole answer that ends with `last`. `None`: its pieces were dropped, or do not add up.
    #[inline]
    pub(super) fn finish<'a>(&mut self, sequence: u64, last: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        if self.sequence != Some(sequence) {
            return Some(Cow::Borrowed(last));
        }
        let Arriving { total, mut bytes, .. } = std::mem::take(self);
        (total == Some(bytes.len() + last.len())).then(|| {
            bytes.extend_from_slice(last);
            Cow::Owned(bytes)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends an answer in pieces, without piece number `lost`.
    fn carry(answer: &[u8], bytes_max: usize, lost: Option<usize>) -> Option<Vec<u8>> {
        let (mut leaving, mut arriving) = (Leaving::default(), Arriving::default());
        leaving.push(7, Outcome::Done, answer.to_vec());
        for number in 0.. {
            let mut tail = Vec::new();
            let head = leaving.next_piece(&mut tail)?;
            assert!(head.sequence == 7 && head.bytes as usize == tail.len() && tail.len() <= PIECE_BYTES + 4);
            assert_eq!(arriving.finish(8, b"short").as_deref(), Some(&b"short"[..]), "others pass");
            if head.outcome.is_some() {
                assert_eq!(leaving.bytes(), 0);
                return arriving.finish(7, &tail).map(Cow::into_owned);
            } else if lost != Some(number) {
                arriving.add(7, &tail, bytes_max);
            }
        }
        None
    }

    #[test]
    fn an_answer_arrives_whole_or_not_at_all() {
        for bytes in [3 * PIECE_BYTES, 3 * PIECE_BYTES + 1] {
            let answer: Vec<u8> = (0..=250).cycle().take(bytes).collect();
            assert!(carry(&answer, bytes, None) == Some(answer.clone()));
            assert!(carry(&answer, bytes - 1, None).is_none());
            assert!(carry(&answer, bytes, Some(1)).is_none());
        }
        let mut arriving = Arriving::default();
        arriving.add(7, b"ab", 100);
        assert!(arriving.finish(7, b"").is_none(), "a piece without a length");
    }
}
