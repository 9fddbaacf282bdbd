//! The pieces and replies of bundles, and what the workers of a round have made of them.
//!
//! A section is a pack of encoded [pieces](redis::pieces). In an answer each reply stands behind its length, in four bytes.

use std::collections::VecDeque;
use std::ops::Range;

use node::app::bundle::Bundle;
use node::base::serial::Serial;
use redis::pack::Pack;
use snapshot::PARTITIONS;

use super::decided_bundles::Draft;

/// The longest command that is bundled, and the longest reply that a worker gives to a read.
pub(crate) const SHORT_BYTES_MAX: usize = node::shard::answers::SPECULATIVE_BYTES_MAX;

const LENGTH_BYTES: usize = 4;

/// The encoded pieces of some partitions, each with its partition.
pub(crate) fn pieces<'b>(
    bundle: Bundle<'b>,
    partitions: &Range<usize>,
) -> impl Iterator<Item = (usize, &'b [u8])> + use<'b> {
    bundle
        .sections(partitions)
        .flat_map(|(partition, section)| Pack(section).map(move |piece| (partition, piece)))
}

/// The encoded commands of an entry, in the order of their effects. `None`: it is no bundle.
pub fn bundled_commands(entry: &[u8]) -> Option<Vec<&[u8]>> {
    let bundle = Bundle::logged(entry)?;
    let commands = Vec::from_iter(pieces(bundle, &(0..PARTITIONS)).map(|(_, piece)| piece));
    (commands.len() == bundle.commands).then_some(commands)
}

/// Appends the reply that `write` makes. After an error nothing is appended.
#[inline]
pub(super) fn put_reply<E>(
    out: &mut Vec<u8>,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    let start = out.len();
    out.extend_from_slice(&[0; LENGTH_BYTES]);
    write(out).inspect_err(|_| out.truncate(start))?;
    let bytes = out.len() - start - LENGTH_BYTES;
    out[start..][..LENGTH_BYTES]
        .copy_from_slice(&u32::try_from(bytes).expect("replies have a limit").to_le_bytes());
    Ok(())
}

/// The replies in an answer.
pub(crate) fn replies(mut answer: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = answer.split_off(..LENGTH_BYTES)?.try_into().ok()?;
        answer.split_off(..u32::from_le_bytes(length) as usize)
    })
}

/// A piece that the group's shard is to run.
#[derive(Clone, Debug)]
pub(super) struct Left {
    pub(super) partition: usize,
    /// Its place in the bytes of its bundle.
    pub(super) bytes: Range<usize>,
    /// The place of its reply among the bytes of the workers' replies.
    pub(super) at: usize,
}

impl Left {
    pub(super) fn new(bundle: &[u8], (partition, piece): (usize, &[u8]), at: usize) -> Left {
        let start = piece.as_ptr().addr() - bundle.as_ptr().addr();
        Left { partition, bytes: start..start + piece.len(), at }
    }
}

/// What one worker has done.
#[derive(Debug, Default)]
pub(super) struct Output {
    /// The number of all its pieces.
    pub(super) pieces: usize,
    pub(super) replies: Vec<u8>,
    /// Where the replies of each bundle end.
    pub(super) ends: Vec<usize>,
    /// Where those of the next bundle begin.
    taken: usize,
    /// Each with the number of its bundle, and the reason for which its partition has stopped.
    pub(super) left: VecDeque<(usize, Left, Serial)>,
}

/// One bundle while it is joined.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) is_awaited: bool,
    /// The beginning of its answer.
    pub(super) answer: Vec<u8>,
    /// The answer without the replies of the pieces that are left, and how much of it `answer` has.
    done: Vec<u8>,
    copied: usize,
    pub(super) left: VecDeque<Left>,
    /// The bytes of the long replies to its reads.
    pub(super) long_bytes: usize,
}

impl Progress {
    /// The next piece that is left. The answer then has all replies before it.
    pub(super) fn next_left(&mut self) -> Option<Left> {
        let left = self.left.front()?;
        self.answer.extend_from_slice(&self.done[std::mem::replace(&mut self.copied, left.at)..left.at]);
        Some(left.clone())
    }

    /// Appends the whole answer, if it is awaited.
    pub(super) fn finish(mut self, out: &mut Vec<u8>) {
        match self.answer.is_empty() {
            _ if !self.is_awaited => return,
            true => self.answer = self.done,
            false => self.answer.extend_from_slice(&self.done[self.copied..]),
        }
        if out.is_empty() { *out = self.answer } else { out.append(&mut self.answer) }
    }
}

/// A round at the group's shard.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// For each bundle that is still to come, whether it is awaited.
    pub(super) awaited: VecDeque<bool>,
    /// The number of the next one.
    next: usize,
    /// The room for its answer, judged by the one before.
    answer_bytes: usize,
    /// There is none if the round runs in series.
    pub(super) outputs: Vec<Output>,
    /// The bundle that waits for blocks.
    pub(super) interrupted: Option<Progress>,
    /// What the workers of a deciding round have made.
    pub(super) drafts: Vec<Draft>,
}

impl Round {
    pub(super) fn is_under_way(&self) -> bool {
        !self.awaited.is_empty() || self.interrupted.is_some()
    }

    /// Takes what is done of the next bundle. Outside of a round all its pieces are left.
    pub(super) fn take_next(&mut self, bytes: &[u8], bundle: Bundle<'_>) -> Progress {
        if let Some(progress) = self.interrupted.take() {
            return progress;
        }
        let (mut done, mut left) = (node::app::bundle::BundleAnswer::Served(&[]).to_vec(), VecDeque::new());
        if self.outputs.is_empty() {
            left.extend(pieces(bundle, &(0..PARTITIONS)).map(|piece| Left::new(bytes, piece, done.len())));
        }
        done.reserve(self.answer_bytes);
        for output in &mut self.outputs {
            let (start, end) = (output.taken, output.ends[self.next]);
            while output.left.front().is_some_and(|(number, ..)| *number == self.next)
                && let Some((_, piece, _)) = output.left.pop_front()
            {
                left.push_back(Left { at: done.len() + piece.at - start, ..piece });
            }
            if start < end {
                done.extend_from_slice(&output.replies[start..end]);
                output.taken = end;
            }
        }
        self.answer_bytes = done.len() + done.len() / 4;
        let is_awaited = self.awaited.pop_front().unwrap_or(true);
        self.next += 1;
        if self.awaited.is_empty() {
            *self = Round::default();
        }
        Progress { is_awaited, done, left, ..Progress::default() }
    }
}
