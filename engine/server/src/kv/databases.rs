//! The databases of a group, and the group's time.
//!
//! Each database has its own key space (see [`Position`]). So a swap takes constant time, and so does emptying a
//! database, which gets a new space while the old one is freed in the background. The assignment of spaces is local to
//! the replica: no entry or answer depends on it.

use std::num::NonZeroU64;
use std::rc::Rc;

use redis::pack::{self, Pack};
use redis::waiting::Queues;
use redis::{DATABASES, StoredScripts};
use snapshot::RangeTombstones;

use super::counting::Sizes;
use super::counts::Counts;
use super::drawing::Counters;
use super::hash::Position;
use super::moving::Moves;
use super::pruning::FirstField;
use super::stages::Stages;
use node::compat::RestoreError;
use node::transactions::Ledger;

/// The type byte of the saved databases, at the offset where an entry has its type.
const DATABASES_TYPE: u8 = 3;

/// Saved flag: a pack of the counter, the libraries and the queues follows, then a head without this flag.
const HAS_MORE: u8 = 1;

/// Saved flag, from feature level 3 on: the time's lead over the wall clock follows, then a head without this flag.
const IS_AHEAD: u8 = 2;

/// Saved flag, from feature level 3 on: the length and the stored scripts follow, then a head without this flag.
const HAS_SCRIPTS: u8 = 3;

/// Saved flag, from feature level 3 on: the lower bound of the fields' deadlines follows, then a head without this flag.
const HAS_FIELD_DEADLINES: u8 = 4;

/// Saved flag, from feature level 3 on: the length and the open stages follow, then a head without this flag.
const HAS_STAGES: u8 = 5;

/// Saved flag, from feature level 3 on: the length and the ledger of transactions follow, then a head without this flag.
const HAS_LEDGER: u8 = 6;

/// Saved flag, from feature level 3 on: the length and the state of slot moves follow, then a head without this flag.
const HAS_MOVES: u8 = 7;

/// Saved flag, from feature level 3 on: the length and the store's range tombstones follow, then a head without this flag.
const HAS_RANGE_TOMBSTONES: u8 = 8;

/// Saved flag, from feature level 4 on: the counters of the partitions follow, then a head without this flag.
const HAS_COUNTERS: u8 = 9;

/// Saved flag, from feature level 4 on: the sizes of the keys follow, then a head without this flag.
const HAS_SIZES: u8 = 10;

/// What stands in front of the rest of the head, if the store has range tombstones.
pub(super) fn save_range_tombstones(tombstones: &RangeTombstones) -> Vec<u8> {
    let (mut head, mut encoded) = (Vec::new(), Vec::new());
    tombstones.encode(&mut encoded);
    if !encoded.is_empty() && !runtime::mutant!("moving.range_tombstones_not_saved") {
        head.extend([DATABASES_TYPE, HAS_RANGE_TOMBSTONES]);
        pack::put(&mut head, &encoded);
    }
    head
}

/// The range tombstones in a head. The head of another machine has none.
pub fn range_tombstones(head: &[u8]) -> RangeTombstones {
    take_range_tombstones(&mut Pack(head)).unwrap_or_default()
}

fn take_range_tombstones(rest: &mut Pack<'_>) -> Result<RangeTombstones, RestoreError> {
    Ok(section(rest, HAS_RANGE_TOMBSTONES, |rest| RangeTombstones::decode(rest.next()?))?.unwrap_or_default())
}

/// What stands behind the range tombstones.
pub(super) fn sizes_section(sizes: &Sizes) -> Vec<u8> {
    let mut section = vec![DATABASES_TYPE, HAS_SIZES];
    sizes.encode(&mut section);
    section
}

/// The sizes in a head, if it has them.
pub(super) fn sizes(head: &[u8]) -> Option<Sizes> {
    let rest = &mut Pack(head);
    take_range_tombstones(rest).and_then(|_| section(rest, HAS_SIZES, Sizes::decode)).ok()?
}

/// Encodes the head, which is saved under the empty key. It ends with the key counts; the databases and their length
/// precede them unless the databases are in their default state.
pub(super) fn save_head(counts: &Counts, databases: &Databases) -> Vec<u8> {
    let mut head = Vec::new();
    if let Some(counters) =
        databases.counters.as_ref().filter(|_| !runtime::mutant!("round.counters_not_saved"))
    {
        head.extend([DATABASES_TYPE, HAS_COUNTERS]);
        counters.encode(&mut head);
    }
    if let Some(moves) = &databases.moves {
        head.extend([DATABASES_TYPE, HAS_MOVES]);
        pack::put(&mut head, &moves.encode());
    }
    if databases.ledger != Ledger::default() && !runtime::mutant!("ledger.not_saved") {
        head.extend([DATABASES_TYPE, HAS_LEDGER]);
        pack::put(&mut head, &databases.ledger.encode());
    }
    if !databases.stages.is_empty() && !runtime::mutant!("stage.not_saved") {
        head.extend([DATABASES_TYPE, HAS_STAGES]);
        pack::put(&mut head, &databases.stages.encode());
    }
    if databases.first_field.ms < u64::MAX && !runtime::mutant!("fields.bound_not_saved") {
        head.extend([DATABASES_TYPE, HAS_FIELD_DEADLINES]);
        pack::put_number(&mut head, databases.first_field.ms);
    }
    if !databases.scripts.is_unused() {
        head.extend([DATABASES_TYPE, HAS_SCRIPTS]);
        pack::put(&mut head, &databases.scripts.encode());
    }
    if databases.ahead_ms > 0 {
        head.extend([DATABASES_TYPE, IS_AHEAD]);
        pack::put_number(&mut head, databases.ahead_ms);
    }
    if databases.drawn > 0 || !databases.libraries.is_empty() || databases.queues != Queues::default() {
        head.extend([DATABASES_TYPE, HAS_MORE]);
        pack::put_number(&mut head, databases.drawn);
        pack::put(&mut head, &databases.libraries);
        pack::put(&mut head, &databases.queues.encode());
    }
    head.extend(save_plain_head(counts, databases));
    head
}

fn save_plain_head(counts: &Counts, databases: &Databases) -> Vec<u8> {
    let counts = counts.save();
    let Some(databases) = databases.save() else { return counts };
    let len = u32::try_from(databases.len()).expect("there are at most 65,536 spaces");
    [&[DATABASES_TYPE, 0], &len.to_le_bytes()[..], &databases, &counts].concat()
}

/// Decodes the output of [`save_head`].
///
/// # Errors
/// This version does not know the head's form.
pub(super) fn restore_head(bytes: &[u8]) -> Result<(Counts, Databases), RestoreError> {
    let rest = &mut Pack(bytes);
    take_range_tombstones(rest)?;
    section(rest, HAS_SIZES, Sizes::decode)?;
    let counters = section(rest, HAS_COUNTERS, Counters::decode)?;
    let moves = section(rest, HAS_MOVES, |rest| Moves::decode(rest.next()?))?;
    let ledger = section(rest, HAS_LEDGER, |rest| Ledger::decode(rest.next()?))?.unwrap_or_default();
    let stages = section(rest, HAS_STAGES, |rest| Stages::decode(rest.next()?))?.unwrap_or_default();
    let first_field =
        section(rest, HAS_FIELD_DEADLINES, Pack::number)?.map_or(FirstField::NONE, FirstField::at);
    let scripts = section(rest, HAS_SCRIPTS, |rest| StoredScripts::decode(rest.next()?))?.unwrap_or_default();
    let ahead_ms = section(rest, IS_AHEAD, Pack::number)?.unwrap_or(0);
    let more = section(rest, HAS_MORE, |rest| {
        Some((rest.number()?, rest.next()?.into(), Queues::decode(rest.next()?)?))
    })?;
    let (drawn, libraries, queues) = more.unwrap_or_default();
    let (counts, databases) = restore_plain_head(rest.0)?;
    Ok((
        counts,
        Databases {
            counters,
            moves,
            ledger,
            stages,
            first_field,
            scripts,
            ahead_ms,
            drawn,
            libraries,
            queues,
            ..databases
        },
    ))
}

/// Reads what follows a flag, if that flag comes next.
fn section<'b, T>(
    rest: &mut Pack<'b>,
    flag: u8,
    read: impl FnOnce(&mut Pack<'b>) -> Option<T>,
) -> Result<Option<T>, RestoreError> {
    let Some(behind) = rest.0.strip_prefix(&[DATABASES_TYPE, flag]) else { return Ok(None) };
    rest.0 = behind;
    read(rest).map(Some).ok_or_else(wrong)
}

fn restore_plain_head(bytes: &[u8]) -> Result<(Counts, Databases), RestoreError> {
    let Some(([DATABASES_TYPE, 0, a, b, c, d], rest)) = bytes.split_first_chunk() else {
        return Ok((Counts::restore(bytes)?, Databases::default()));
    };
    let (databases, counts) =
        rest.split_at_checked(u32::from_le_bytes([*a, *b, *c, *d]) as usize).ok_or_else(wrong)?;
    Ok((Counts::restore(counts)?, Databases::restore(databases)?))
}

fn wrong() -> RestoreError {
    RestoreError::new("the databases are of an unknown form")
}

const COUNT: usize = DATABASES as usize;

/// The databases of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Databases {
    /// The time that the log has reached, in milliseconds since 1970.
    pub(super) now_ms: u64,
    /// How far that time is [ahead](redis::Keyspace::ahead_ms) of the wall clock.
    pub(super) ahead_ms: u64,
    /// A lower bound of all deadlines.
    pub(super) first_due: Position,
    pub(super) first_field: FirstField,
    /// The highest number that was [drawn](redis::Keyspace::draw).
    pub(super) drawn: u64,
    /// `None`: the group has applied no bundle.
    pub(super) counters: Option<Counters>,
    /// The libraries of functions, encoded.
    pub(super) libraries: Rc<[u8]>,
    pub(super) scripts: StoredScripts,
    /// The blocked clients.
    pub(super) queues: Queues,
    pub(super) stages: Stages,
    pub(super) ledger: Ledger,
    /// `None`: the group has taken part in no slot move.
    pub(super) moves: Option<Moves>,
    /// The space of each database.
    spaces: [u16; COUNT],
    /// Spaces whose keys are gone and not freed yet.
    dropped: Vec<u16>,
}

impl Default for Databases {
    fn default() -> Self {
        let mut spaces = [0; COUNT];
        spaces.iter_mut().zip(0..).for_each(|(space, db)| *space = db);
        Self {
            now_ms: 0,
            ahead_ms: 0,
            first_due: Position::END,
            first_field: FirstField::NONE,
            drawn: 0,
            counters: None,
            libraries: Rc::default(),
            scripts: StoredScripts::default(),
            queues: Queues::default(),
            stages: Stages::default(),
            ledger: Ledger::default(),
            moves: None,
            spaces,
            dropped: Vec::new(),
        }
    }
}

/// What the commands of a bundle read and change of the databases.
#[derive(Clone)]
pub(super) struct Excerpt {
    now_ms: u64,
    ahead_ms: u64,
    first_due: Position,
    first_field: FirstField,
    drawn: u64,
    counters: Option<Counters>,
    spaces: [u16; COUNT],
}

impl Databases {
    pub(super) fn excerpt(&self) -> Excerpt {
        let Databases { now_ms, ahead_ms, first_due, first_field, drawn, spaces, .. } = *self;
        Excerpt { now_ms, ahead_ms, first_due, first_field, drawn, spaces, counters: self.counters.clone() }
    }

    pub(super) fn of_excerpt(
        Excerpt { now_ms, ahead_ms, first_due, first_field, drawn, spaces, counters }: Excerpt,
    ) -> Databases {
        Databases {
            now_ms,
            ahead_ms,
            first_due,
            first_field,
            drawn,
            spaces,
            counters,
            ..Databases::default()
        }
    }

    /// What a new group needs for an extract of this one: the time, the spaces, and the numbers that were drawn.
    pub(super) fn for_extract(&self) -> Databases {
        Databases::of_excerpt(Excerpt {
            first_due: Position::END,
            first_field: FirstField::NONE,
            ..self.excerpt()
        })
    }

    /// Takes the changes of the worker that has had some partitions. The time advances only as the bundles are joined.
    pub(super) fn merge(&mut self, other: &Excerpt, partitions: std::ops::Range<usize>) {
        if !runtime::mutant!("round.deadline_lost") {
            self.note_due(other.first_due);
        }
        if runtime::mutant!("round.joins_at_last_time") {
            self.now_ms = other.now_ms;
        }
        (self.first_field, self.drawn) =
            (self.first_field.min(other.first_field), self.drawn.max(other.drawn));
        if let Some((own, other)) = self.counters.as_mut().zip(other.counters.as_ref()) {
            own.0[partitions.clone()].copy_from_slice(&other.0[partitions]);
        }
    }

    /// Gives each partition a counter, unless it has one.
    pub(super) fn divide_counter(&mut self) {
        self.counters.get_or_insert_with(|| Counters::at(self.drawn));
    }

    /// The position of a key of a database.
    pub(super) fn position(&self, db: u8, key: &[u8]) -> Position {
        Position::of(key).within(self.space(db))
    }

    /// The space of a database.
    pub(super) fn space(&self, db: u8) -> u16 {
        self.spaces[usize::from(db)]
    }

    /// The spaces of all databases.
    pub(super) fn spaces(&self) -> [u16; COUNT] {
        self.spaces
    }

    /// The database that a position belongs to. `None`: that database was emptied.
    pub(super) fn of(&self, position: Position) -> Option<u8> {
        let space = position.space()?;
        let db = self.spaces.iter().position(|known| *known == space)?;
        u8::try_from(db).ok()
    }

    /// Whether a key with this deadline has not expired yet.
    pub(super) fn is_alive(&self, expires: Option<NonZeroU64>) -> bool {
        expires.is_none_or(|at| at.get() > self.now_ms)
    }

    /// Whether any value may [own](super::parts::Owned) entries of the store.
    pub(super) fn may_have_owners(&self) -> bool {
        self.drawn > 0 || self.first_field.ms < u64::MAX
    }

    /// Records the position of a new deadline.
    pub(super) fn note_due(&mut self, deadline: Position) {
        self.first_due = self.first_due.min(deadline);
    }

    /// Resets the spaces and the first deadline after all keys were deleted.
    pub(super) fn clear(&mut self) {
        Self { first_due: self.first_due, spaces: self.spaces, dropped: self.dropped, .. } = Self::default();
        self.first_field = FirstField::NONE;
        self.moves.iter_mut().for_each(Moves::clear);
    }

    /// Gives a database an empty space, and queues its old space to be freed.
    pub(super) fn drop_space(&mut self, db: u8) {
        let is_free = |space: &u16| !self.spaces.contains(space) && !self.dropped.contains(space);
        let free = (0..=u16::MAX).find(is_free).expect("spaces are freed faster than databases are emptied");
        self.dropped.push(std::mem::replace(&mut self.spaces[usize::from(db)], free));
    }

    /// Swaps the spaces of two databases.
    pub(super) fn swap(&mut self, a: u8, b: u8) {
        self.spaces.swap(a.into(), b.into());
    }

    /// A space that is to be freed.
    pub(super) fn dropped(&self) -> Option<u16> {
        self.dropped.last().copied()
    }

    /// Records that a dropped space has been freed.
    pub(super) fn freed(&mut self, space: u16) {
        self.dropped.retain(|dropped| *dropped != space);
    }

    /// The saved form: the time, the first deadline, the spaces and the dropped spaces. `None` in the default state.
    fn save(&self) -> Option<Vec<u8>> {
        if *self == Self::default() {
            return None;
        }
        let mut out = Vec::new();
        out.extend_from_slice(&self.now_ms.to_le_bytes());
        out.extend_from_slice(&self.first_due.cursor().to_le_bytes());
        self.spaces.iter().chain(&self.dropped).for_each(|space| out.extend_from_slice(&space.to_le_bytes()));
        Some(out)
    }

    /// Decodes the saved form.
    ///
    /// # Errors
    /// The bytes are malformed.
    fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        let (now_ms, rest) = bytes.split_first_chunk().ok_or_else(wrong)?;
        let (first_due, rest) = rest.split_first_chunk().ok_or_else(wrong)?;
        let (spaces, odd) = rest.as_chunks();
        let all: Vec<u16> = spaces.iter().map(|space| u16::from_le_bytes(*space)).collect();
        let (spaces, dropped) = all.split_first_chunk().filter(|_| odd.is_empty()).ok_or_else(wrong)?;
        let mut seen = all.clone();
        seen.sort_unstable();
        seen.dedup();
        if seen.len() != all.len() {
            return Err(RestoreError::new("two databases have one space"));
        }
        let first_due = Position::from_cursor(u64::from_le_bytes(*first_due));
        Ok(Self {
            now_ms: u64::from_le_bytes(*now_ms),
            first_due,
            spaces: *spaces,
            dropped: dropped.to_vec(),
            ..Self::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn databases_come_back_with_their_spaces() {
        let mut databases = Databases::default();
        assert_eq!(databases.save(), None);
        databases.drop_space(0);
        databases.swap(0, 3);
        databases.drop_space(3);
        assert_eq!((databases.space(0), databases.space(3), databases.dropped()), (3, 17, Some(16)));
        (databases.now_ms, databases.first_due) = (258, Position::deadline(7, Position::of(b"a")));
        let saved = databases.save().unwrap();
        assert_eq!(saved[..8], *b"\x02\x01\0\0\0\0\0\0");
        let counts = Counts::new(0..2);
        let head = save_head(&counts, &databases);
        assert_eq!(head[..7], *b"\x03\0\x34\0\0\0\x02");
        assert_eq!(restore_head(&head), Ok((counts.clone(), databases.clone())));
        let ahead = Databases { ahead_ms: 5, ..databases.clone() };
        assert_eq!(save_head(&counts, &ahead), [b"\x03\x02\x05", &head[..]].concat());
        assert_eq!(restore_head(&save_head(&counts, &ahead)), Ok((counts.clone(), ahead)));
        let plain = save_head(&counts, &Databases::default());
        assert_eq!((&plain, restore_head(&plain)), (&counts.save(), Ok((counts, Databases::default()))));
        assert_eq!(databases.of(Position::of(b"x").within(3)), Some(0));
        assert_eq!(databases.of(Position::of(b"x")), None, "its keys are gone");
        databases.freed(0);
        databases.drop_space(5);
        assert_eq!(databases.space(5), 0, "a free space is used again");
        let twice = [&saved[..], &3_u16.to_le_bytes()].concat();
        assert!(
            Databases::restore(&twice).is_err() && Databases::restore(&saved[..saved.len() - 1]).is_err()
        );
    }

    #[test]
    fn the_bytes_of_sizes_stay_as_they_are_in_checkpoints() {
        let mut saved = Sizes { are_exact: true, ..Sizes::UNKNOWN };
        (saved.own[0], saved.arriving[15]) = (300, 7);
        let (section, counts) = (sizes_section(&saved), Counts::new(0..2));
        assert_eq!(section, [&b"\x03\x0a\x01\xac\x02"[..], &[0; 30], b"\x07"].concat());
        let head = [section, counts.save()].concat();
        assert_eq!((sizes(&head), sizes(&counts.save())), (Some(saved), None));
        assert_eq!(restore_head(&head), Ok((counts, Databases::default())));
    }

    proptest! {
        #[test]
        fn any_bytes_restore_or_are_refused(bytes: Vec<u8>) {
            let _ = restore_head(&bytes);
            let _ = restore_head(&[&[DATABASES_TYPE, HAS_SIZES][..], &bytes].concat());
            let _ = restore_head(&[&b"\x03\0\x30\0\0\0"[..], &bytes].concat());
        }
    }
}
