//! The changes of a transaction in one group. They are values and not calls, because calls would read the keys of other groups, or a later time.
//!
//! Each is a [pack] of its number and its fields, in order.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use net::level::{Feature, Level};
use raft::GroupId;
use runtime::pulse;

use super::borrowed::Borrowed;
use super::loans::{Depth, PLACE_BITS};
use super::needs::{Lender, put_parts};
use super::patches;
use crate::base::pack::{self, Pack, put_number, put_numbers};
use crate::data::keyspace::{Expires, Keyspace, Type, Value};
use crate::data::types::{Extent, KeyIn, LargeString};
use crate::exec::rehearsal::Rehearsal;
use crate::exec::screen::Size;

/// The `source` of a value that keeps its id, and of one that gets a new id. Any other is that of its pieces, plus [`NEW`].
const KEPT: u32 = 0;
const NEW: u32 = 1;

const PATCHES: Feature = Feature { what: "a change of a part of a borrowed value", needs: Level(4) };

/// One change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants name their fields")]
pub enum Change<'a> {
    /// A key gets a value, whose deadline is by the wall clock, and that gets some parts.
    Put { db: u8, key: &'a [u8], value: Value<'a>, source: u32, parts: &'a [u8] },
    /// The same for a value that keeps its id. In the place of its bytes it has a patch of those that the key has.
    Patch { db: u8, key: &'a [u8], value: Value<'a>, parts: &'a [u8] },
    /// The same for a large string with a new id. It begins with the parts that the key's string makes.
    Divide { db: u8, key: &'a [u8], value: Value<'a>, parts: &'a [u8] },
    /// A key is removed.
    Remove { db: u8, key: &'a [u8] },
    /// A keyspace event, with its [place](crate::notice::Place).
    Event { db: u8, key: &'a [u8], name: &'a [u8], number: usize, is_last: bool },
    /// An encoded command that reads no key: a batch such as FLUSHALL, or the leaving of a waiter.
    Command(&'a [u8]),
    /// A waiter takes this place in the queues.
    Join(&'a [u8]),
    /// Slots change their group. It is the only change of its transaction, and the key-value machine knows its bytes.
    Slots(&'a [u8]),
}

impl<'a> Change<'a> {
    /// Appends its bytes.
    pub fn put(self, out: &mut Vec<u8>) {
        let (kind, db, key) = match self {
            Change::Put { db, key, .. } => (0, db, key),
            Change::Remove { db, key } => (1, db, key),
            Change::Event { db, key, .. } => (2, db, key),
            Change::Command(bytes) => (3, 0, bytes),
            Change::Join(bytes) => (4, 0, bytes),
            Change::Slots(bytes) => (5, 0, bytes),
            Change::Patch { db, key, .. } => (6, db, key),
            Change::Divide { db, key, .. } => (7, db, key),
        };
        out.extend([kind, db]);
        pack::put(out, key);
        match self {
            Change::Put { value, source, parts, .. } => {
                put_value(out, value);
                put_number(out, source.into());
                pack::put(out, parts);
            }
            Change::Patch { value, parts, .. } | Change::Divide { value, parts, .. } => {
                put_value(out, value);
                pack::put(out, parts);
            }
            Change::Event { name, number, is_last, .. } => {
                pack::put(out, name);
                put_numbers(out, [number as u64, is_last.into()]);
            }
            _ => {}
        }
    }

    /// Reads the next one.
    pub fn take(pack: &mut Pack<'a>) -> Option<Change<'a>> {
        let (kind, db, key) = (pack.number::<u8>()?, pack::take_db(pack)?, pack.next()?);
        Some(match kind {
            0 => {
                Change::Put { db, key, value: take_value(pack)?, source: pack.number()?, parts: pack.next()? }
            }
            1 => Change::Remove { db, key },
            2 => Change::Event { db, key, name: pack.next()?, number: pack.number()?, is_last: pack.flag()? },
            3 => Change::Command(key),
            4 => Change::Join(key),
            5 => Change::Slots(key),
            6 => Change::Patch { db, key, value: take_value(pack)?, parts: pack.next()? },
            7 => Change::Divide { db, key, value: take_value(pack)?, parts: pack.next()? },
            _ => return None,
        })
    }

    /// The key that gets another value, or none.
    pub fn key(self) -> Option<(u8, &'a [u8])> {
        match self {
            Change::Put { db, key, .. }
            | Change::Patch { db, key, .. }
            | Change::Divide { db, key, .. }
            | Change::Remove { db, key } => Some((db, key)),
            _ => None,
        }
    }

    /// Makes a change that gives a key a value, in a group that was `ahead_ms` ahead of the wall clock. `pieces` has the ids of
    /// the values that came ahead.
    ///
    /// # Panics
    /// If a patch does not fit its key. That stops the group, which would else lose a write.
    pub fn make(self, keys: &mut impl Lender, ahead_ms: u64, pieces: &BTreeMap<u32, u64>) {
        match self {
            Change::Put { db, key, value, source, parts } => {
                let expires =
                    value.expires.map_or(Expires::Never, |at| Expires::At(at.saturating_add(ahead_ms)));
                if source == KEPT {
                    put_parts(keys, value.extent().id, parts);
                    return keys.put_value(db, key, value.kind, value.bytes, expires);
                }
                let id = pieces.get(&(source - NEW)).filter(|_| source > NEW).copied();
                keys.aim_ids(db, key);
                let id = id.unwrap_or_else(|| keys.draw_id());
                let id =
                    if runtime::mutant!("borrowing.ids_not_renumbered") { value.extent().id } else { id };
                put_parts(keys, id, parts);
                keys.put_value(db, key, value.kind, &Extent::renumbered(value.bytes, id), expires);
            }
            Change::Patch { db, key, value, parts } => {
                runtime::mark!("borrowing.patched");
                let patched = keys.locked_bytes(db, key).and_then(|old| patches::apply(old, value.bytes));
                let value = Value { bytes: &patched.expect("a locked key keeps its value"), ..value };
                Change::Put { db, key, value, source: KEPT, parts }.make(keys, ahead_ms, pieces);
            }
            Change::Divide { db, key, value, parts } => {
                let old = keys.locked_bytes(db, key).expect("a locked key keeps its value").to_vec();
                keys.aim_ids(db, key);
                let id = Some(LargeString::new(keys, &old).extent.id).filter(|id| *id != 0);
                let bytes = &Extent::renumbered(value.bytes, id.unwrap_or_else(|| keys.draw_id()));
                Change::Put { db, key, value: Value { bytes, ..value }, source: KEPT, parts }
                    .make(keys, ahead_ms, pieces);
            }
            Change::Remove { .. }
            | Change::Event { .. }
            | Change::Command(_)
            | Change::Join(_)
            | Change::Slots(_) => {}
        }
    }
}

fn put_value(out: &mut Vec<u8>, value: Value<'_>) {
    put_numbers(out, [value.kind as u64, value.expires.map_or(0, u64::from)]);
    pack::put(out, value.bytes);
}

/// Appends the change of a value that keeps its id, as a patch if there is one.
fn put_kept(out: &mut Vec<u8>, (db, key): KeyIn<'_>, value: Value<'_>, patch: Option<Vec<u8>>, parts: &[u8]) {
    match &patch {
        Some(bytes) => Change::Patch { db, key, value: Value { bytes, ..value }, parts }.put(out),
        None => Change::Put { db, key, value, source: KEPT, parts }.put(out),
    }
}

/// The parts of a [`Change::Divide`], if a rehearsal has made a new large string in the place of the small string `old`.
fn divided(old: Option<Value<'_>>, new: Value<'_>, rehearsal: &Rehearsal<'_>) -> Option<Vec<u8>> {
    let old = old.filter(|old| (old.kind, new.kind) == (Type::String, Type::LargeString))?;
    let mut parts = Vec::new();
    LargeString::parts_beyond(old.bytes, rehearsal.changed_parts(new.extent().id), |part| {
        put_part(&mut parts, part)
    });
    Some(parts)
}

fn put_part(out: &mut Vec<u8>, (number, part): (u64, &[u8])) {
    pulse::work(1 + part.len() as u64 / 64);
    put_number(out, number);
    pack::put(out, part);
}

/// A changed value of `keys` with its deadline by the wall clock. Its size raises `growth`.
fn on_wall<'v>(keys: &impl Keyspace, value: Value<'v>, growth: &mut u64) -> Value<'v> {
    pulse::work(4 + value.bytes.len() as u64 / 64);
    *growth = Size::of(value).all.max(*growth);
    Value { expires: value.expires.and_then(|at| NonZeroU64::new(keys.to_wall_ms(at.get()).max(1))), ..value }
}

fn take_value<'a>(pack: &mut Pack<'a>) -> Option<Value<'a>> {
    Some(Value {
        kind: Type::of(pack.number()?)?,
        expires: NonZeroU64::new(pack.number()?),
        bytes: pack.next()?,
    })
}

/// A value whose parts must be copied to another key, as pieces.
#[derive(Clone, Copy, Debug)]
pub struct Copied {
    /// The group that has the parts.
    pub from: GroupId,
    /// Their id there.
    pub id: u64,
    /// The group that gets them.
    pub to: GroupId,
    /// The number of the pieces' value there.
    pub value: u32,
}

/// The changes of all groups.
#[derive(Debug, Default)]
pub struct Changes {
    /// Each group's, encoded.
    pub by_group: BTreeMap<GroupId, Vec<u8>>,
    /// The parts that they lack.
    pub copied: Vec<Copied>,
    /// The most that they add to the size of a key.
    pub growth: u64,
}

impl Changes {
    pub(crate) fn add(&mut self, group: GroupId, change: Change<'_>) {
        change.put(self.by_group.entry(group).or_default());
    }

    /// Adds a short string of database 0 without a deadline.
    pub(super) fn add_string(&mut self, group: GroupId, key: &[u8], bytes: &[u8]) {
        pulse::work(4 + bytes.len() as u64 / 64);
        let value = Value { kind: Type::String, bytes, expires: None };
        self.growth = Size::of(value).all.max(self.growth);
        self.add_kept(group, (0, key), value, None, &[]);
    }

    /// Adds a value that keeps its id, as a patch if there is one.
    fn add_kept(
        &mut self,
        group: GroupId,
        at: KeyIn<'_>,
        value: Value<'_>,
        patch: Option<Vec<u8>>,
        parts: &[u8],
    ) {
        put_kept(self.by_group.entry(group).or_default(), at, value, patch, parts);
    }

    /// The growth and the changes of a rehearsal on a group's own keys at a time. None of its commands has used two keys.
    pub(super) fn of_own_keys(
        keys: &impl Keyspace,
        time_ms: u64,
        rehearsal: &Rehearsal<'_>,
    ) -> (u64, Vec<u8>) {
        let (mut growth, mut out, mut parts) = (0, Vec::new(), Vec::new());
        for (db, _, key, value) in rehearsal.changed_keys() {
            let Some(value) = value else {
                Change::Remove { db, key }.put(&mut out);
                continue;
            };
            let (value, id) = (on_wall(keys, value, &mut growth), value.extent().id);
            let is_long = value.bytes.len() >= patches::VALUE_BYTES_MIN;
            // No lock keeps a key that has expired already from being removed.
            let old = (is_long || id != 0).then(|| keys.peek(db, key)).flatten();
            let old = old.filter(|old| old.expires.is_none_or(|at| at.get() > time_ms));
            if let Some(parts) = divided(old.filter(|_| id != 0), value, rehearsal) {
                Change::Divide { db, key, value, parts: &parts }.put(&mut out);
                continue;
            }
            parts.clear();
            rehearsal.changed_parts(id).for_each(|part| put_part(&mut parts, part));
            if id == 0 || old.is_some_and(|old| old.extent().id == id) {
                let patch = old.filter(|_| is_long).and_then(|old| patches::between(old.bytes, value.bytes));
                put_kept(&mut out, (db, key), value, patch, &parts);
            } else {
                Change::Put { db, key, value, source: NEW, parts: &parts }.put(&mut out);
            }
        }
        (growth, out)
    }

    /// Adds the changed keys of a rehearsal on `borrowed`, and its events.
    pub(super) fn add_rehearsed(&mut self, borrowed: &Borrowed<'_>, rehearsal: &Rehearsal<'_>) {
        let loans = borrowed.loans.borrow();
        for (db, base, key, value) in rehearsal.changed_keys() {
            let group = borrowed.group_of(key);
            let Some(value) = value else {
                self.add(group, Change::Remove { db, key });
                continue;
            };
            let value = on_wall(borrowed, value, &mut self.growth);
            let (id, mut parts) = (value.extent().id, Vec::new());
            let old = || {
                let loan = loans.key(base.filter(|_| borrowed.level >= PATCHES.needs)?, key)??;
                // No lock keeps a key that has expired already from being removed.
                let stays = loan.depth == Depth::Value && !loan.ends_by(loans.clocks.reading().0);
                stays.then_some(Value { bytes: loan.stored, ..loan.value })
            };
            let patch_to = |bytes: &[u8]| {
                patches::between((bytes.len() >= patches::VALUE_BYTES_MIN).then(old)??.bytes, bytes)
            };
            if id == 0 {
                self.add_kept(group, (db, key), value, patch_to(value.bytes), &[]);
                continue;
            }
            if let Some(parts) = divided(old().filter(|_| loans.place_of(id).is_none()), value, rehearsal) {
                let value = Value { bytes: &Extent::renumbered(value.bytes, 1), ..value };
                self.add(group, Change::Divide { db, key, value, parts: &parts });
                continue;
            }
            let mut add_part = |part| put_part(&mut parts, part);
            let (source, own_id) = match loans.place_of(id).map(|place| &loans.large[place]) {
                None => (NEW, 1),
                Some(large) if id >> PLACE_BITS == 0 && (base, key) == (Some(large.key.0), large.key.1) => {
                    (KEPT, large.id)
                }
                Some(large) if large.parts.gap(0).is_none() => {
                    large.parts.items.iter().for_each(|(number, part)| add_part((*number, part)));
                    (NEW, 1)
                }
                Some(large) => {
                    let value = self.copied.last().map_or(1, |last| last.value + 1);
                    self.copied.push(Copied { from: large.group, id: large.id, to: group, value });
                    (NEW + value, 1)
                }
            };
            rehearsal.changed_parts(id).for_each(add_part);
            let value = Value { bytes: &Extent::renumbered(value.bytes, own_id), ..value };
            match source {
                KEPT => self.add_kept(group, (db, key), value, patch_to(value.bytes), &parts),
                _ => self.add(group, Change::Put { db, key, value, source, parts: &parts }),
            }
        }
        for (number, (name, db, key)) in rehearsal.events.iter().enumerate() {
            let (name, is_last) = (name.as_bytes(), number + 1 == rehearsal.events.len());
            self.add(borrowed.group_of(key), Change::Event { db: *db, key, name, number, is_last });
        }
    }
}
