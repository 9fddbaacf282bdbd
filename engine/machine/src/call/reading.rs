//! Reads in a read snapshot. The same code answers them on a caller's thread and, for callers without a replica, at the leader.

use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::{put_sized, take, take_sized, token_floor};
use crate::state::{Ends, MISSING, Span};

/// A page ends with the key that brings it to this size.
pub const PAGE_BYTES: usize = 256 << 10;
/// It also ends after this many keys, deleted ones included. So no read holds up its thread for long.
pub const PAGE_KEYS: usize = 2048;

/// Why a read has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unread {
    /// It needs the disk, and may not wait.
    NotYet,
    /// The node has revoked the snapshot, to keep its snapshots within their bounds.
    Revoked,
    /// Its replica has stopped, or its files are damaged.
    Gone,
}

/// Whether a read may block its thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disk {
    Avoid,
    Wait,
}

/// The direction of a walk, and whether it needs values.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Course {
    pub descending: bool,
    pub has_values: bool,
}

/// Takes a key with its stored value. `None`: the key is deleted.
pub trait Visit: FnMut(&[u8], Option<&[u8]>) -> ControlFlow<()> {}

impl<F: FnMut(&[u8], Option<&[u8]>) -> ControlFlow<()>> Visit for F {}

/// The keys of a group at one revision, with their [stored values](split).
pub trait Readable {
    /// Shows `look` the value of a key, if it has one.
    fn get(&self, key: &[u8], disk: Disk, look: &mut dyn FnMut(&[u8])) -> Result<(), Unread>;

    /// Visits the keys of a range that is not empty.
    fn walk(&self, ends: Ends<'_>, course: Course, disk: Disk, visit: &mut dyn Visit) -> Result<(), Unread>;

    /// How the group stood as a range of a growing map.
    fn range(&self) -> RangeState {
        RangeState::default()
    }
}

/// How a range of a growing map stands at a snapshot. The default is that of a whole map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeState {
    pub version: u16,
    /// A transaction over ranges is prepared in it, so the snapshot may lack a write that is acknowledged.
    pub has_prepared: bool,
}

/// A read snapshot in this process: its revision and its keys.
pub type LocalSnapshot = (u64, std::sync::Arc<dyn Readable + Send + Sync>);

/// The revision and the value in a stored value. Its first byte is the place of the value, and the revision stands between them.
#[inline]
pub fn split(stored: &[u8]) -> (u64, &[u8]) {
    let (front, value) = stored.split_at(stored.len().min(stored[0].into()));
    (
        front.iter().skip(1).rfold(0, |revision, byte| revision << 8 | u64::from(*byte)).max(crate::UNDATED),
        value,
    )
}

/// The bytes in front of a value of this revision. The first says how many of them count.
pub fn front(revision: u64) -> [u8; 9] {
    let mut front = [9 - (revision.leading_zeros() / 8).to_le_bytes()[0]; 9];
    front[1..].copy_from_slice(&revision.to_le_bytes());
    front
}

/// The [floor](token_floor) of a map, which tells it from the maps that are restored from it.
pub fn floor_of(keys: &dyn Readable, disk: Disk) -> Result<u64, Unread> {
    let mut floor = 0;
    keys.get(token_floor::STORED_KEY, disk, &mut |stored| floor = token_floor::of(Some(split(stored).1)))
        .map(|()| floor)
}

/// One read.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Reading {
    /// The first of these keys. Their rows have no keys, and missing keys have rows too.
    Keys(Vec<ByteBuf>),
    /// The first keys of a span, at most this many.
    Range(Span, Course, usize),
}

/// The answer to a read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Page {
    /// Encoded [rows](Row).
    pub rows: ByteBuf,
    /// The range may have more keys beyond this one.
    pub last: Option<ByteBuf>,
}

/// A key of a page.
#[derive(Clone, Copy, Debug)]
pub struct Row<'p> {
    pub key: &'p [u8],
    pub value: &'p [u8],
    pub revision: u64,
}

impl<'p> Row<'p> {
    #[inline]
    pub fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.revision.to_le_bytes());
        put_sized(out, self.key);
        put_sized(out, self.value);
    }

    /// Takes a row from the front.
    #[inline]
    pub fn take(bytes: &mut &'p [u8]) -> Option<Row<'p>> {
        Some(Row {
            revision: u64::from_le_bytes(take(bytes)?),
            key: take_sized(bytes)?,
            value: take_sized(bytes)?,
        })
    }
}

impl Page {
    pub fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        let mut rest = &self.rows[..];
        std::iter::from_fn(move || Row::take(&mut rest))
    }
}

impl Reading {
    pub fn answer(&self, keys: &dyn Readable, disk: Disk) -> Result<Page, Unread> {
        let (mut page, mut result) = (Page::default(), Ok(()));
        match self {
            // It goes on after a miss, so that one round loads all blocks.
            Reading::Keys(wanted) => {
                for key in wanted.iter().take(PAGE_KEYS) {
                    let before = page.rows.len();
                    if before >= PAGE_BYTES {
                        break;
                    }
                    result = result.and(keys.get(key, disk, &mut |stored| {
                        let (revision, value) = split(stored);
                        Row { key: b"", value, revision }.encode(&mut page.rows);
                    }));
                    if page.rows.len() == before {
                        Row { key: b"", value: b"", revision: MISSING }.encode(&mut page.rows);
                    }
                }
            }
            Reading::Range(span, ..) if span.is_empty() => {}
            Reading::Range(span, course, limit) => {
                let (mut passed, mut found) = (0, 0);

                result = keys.walk(span.ends(), *course, disk, &mut |key: &[u8], stored: Option<&[u8]>| {
                    if let Some((revision, value)) = stored.map(split) {
                        Row { key, value: if course.has_values { value } else { b"" }, revision }
                            .encode(&mut page.rows);
                        found += 1;
                    }
                    passed += 1;
                    if found < *limit && passed < PAGE_KEYS && page.rows.len() < PAGE_BYTES {
                        return ControlFlow::Continue(());
                    }
                    page.last = Some(ByteBuf::from(key));
                    ControlFlow::Break(())
                });
            }
        }
        result.map(|()| page)
    }
}

/// Names a snapshot that a leader holds for one caller.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Hold {
    pub floor: u64,
    pub revision: u64,
    pub number: u64,
}

/// What a caller asks the leader about snapshots.
#[derive(Debug, Serialize, Deserialize)]
pub enum SnapshotQuery {
    /// Only the revision, which every answer has. The value is `()`.
    Revision,
    /// Has the leader hold its present state. The value is a [`Hold`].
    Open,
    /// The value is a [`Page`], or `None` if the snapshot is gone.
    Read(Hold, Reading),
    /// The value is `()`.
    Close(Hold),
}

/// Which of the snapshots that a replica offers a caller can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offered {
    /// The newest.
    Latest,
    /// Each, since it needs that of a revision which it does not know yet.
    Each,
}
