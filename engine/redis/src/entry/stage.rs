//! The entries of a request that is larger than one entry.
//!
//! The client's node opens a *stage* in the group, and fills it piece by piece. Then the leader [decides](crate::Decider) the
//! request. Its writes take effect in one short entry, a *splice*, which names ranges of the stage in the place of their bytes.

use std::ops::Range;

use crate::base::limits::REQUEST_BYTES_MAX;
use crate::base::pack::{self, Pack, put_number};
use crate::data::keyspace::Parts;
use crate::data::types::StoredString;

/// The answer if a stage is gone: it was not used for too long, or a database was emptied. No script can give this reply.
pub const LOST: &[u8] = b"|lost\r\n";

/// An entry about a stage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stage<'a> {
    /// The time, in milliseconds since 1970, that the leader stamped.
    pub time_ms: u64,
    /// The stage; 0 for a new one.
    pub id: u64,
    /// What is done with it.
    pub action: StageAction<'a>,
}

/// What an entry does with a stage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StageAction<'a> {
    /// Makes an empty one, and answers its id.
    Open,
    /// Adds the piece that begins at an offset. A repetition changes nothing.
    Add(usize, &'a [u8]),
    /// Applies the command that a splice [expands](expand) to.
    Apply(&'a [u8]),
    /// Frees it.
    Close,
}

/// Bytes that are written one after the other, without those that the staged `request` has.
#[derive(Debug, Default)]
pub(crate) struct Splice<'r> {
    request: &'r [u8],
    /// The other bytes.
    pub(super) own: Vec<u8>,
    /// The ranges of the request, each with its place among the own bytes.
    ranges: Vec<(usize, Range<usize>)>,
}

impl<'r> Splice<'r> {
    /// The most bytes of an encoded range, with the length of the own bytes before it.
    const RANGE_BYTES: usize = 14;

    pub(crate) fn of(request: &'r [u8]) -> Splice<'r> {
        Splice { request, ..Splice::default() }
    }

    /// Appends bytes. They become a range if they go on as the last range does, or are borrowed from the request.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        let borrowed = bytes.as_ptr().addr().checked_sub(self.request.as_ptr().addr());
        let borrowed = borrowed.filter(|start| start + bytes.len() <= self.request.len());
        match (self.ranges.last_mut().filter(|(place, _)| *place == self.own.len()), borrowed) {
            (Some((_, last)), _)
                if borrowed == Some(last.end) || self.request[last.end..].starts_with(bytes) =>
            {
                last.end += bytes.len();
            }
            (_, Some(start)) => self.ranges.push((self.own.len(), start..start + bytes.len())),
            (_, None) => self.own.extend_from_slice(bytes),
        }
    }

    /// Whether there is no request, so that all bytes are its own.
    pub(super) fn is_plain(&self) -> bool {
        self.request.is_empty()
    }

    /// The most bytes that it takes in an entry.
    pub(super) fn bytes(&self) -> usize {
        self.own.len() + Self::RANGE_BYTES * self.ranges.len()
    }

    /// Encodes it with a `command` that ends with its own bytes: a string, a start and a length, again and again.
    pub(super) fn encode(&self, command: &[u8]) -> Vec<u8> {
        let (head_bytes, mut written, mut out) = (command.len() - self.own.len(), 0, Vec::new());
        for (place, range) in self.ranges.iter().chain([&(self.own.len(), 0..0)]) {
            pack::put(&mut out, &command[written..head_bytes + place]);
            written = head_bytes + place;
            [range.start, range.len()].into_iter().for_each(|number| put_number(&mut out, number as u64));
        }
        out
    }
}

/// The command that a splice makes of a staged request. `None`: the splice does not fit the request.
pub fn expand(splice: &[u8], request: StoredString<'_>, parts: &dyn Parts) -> Option<Vec<u8>> {
    let (mut rest, mut command) = (Pack(splice), Vec::with_capacity(request.length() + splice.len()));
    while !rest.0.is_empty() {
        command.extend_from_slice(rest.next()?);
        let start: usize = rest.number()?;
        let end = start.checked_add(rest.number()?).filter(|end| *end <= request.length())?;
        (command.len() <= 2 * REQUEST_BYTES_MAX).then_some(())?;
        request.read(parts, start..end, |window| command.extend_from_slice(window));
    }
    Some(command)
}
