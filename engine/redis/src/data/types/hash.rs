//! Hashes and sets: a dictionary each. The fields of a hash may have deadlines.
//!
//! A field is hidden from its deadline on. It is stored until a command writes it or a [`Prune`](crate::Command::Prune)
//! removes it.

use std::num::NonZeroU64;

use super::deadlines::Deadlines;
use super::dictionary::{Dictionary, Pair, Within};
use super::extent::slice;
use super::{Collection, Extent, KeyIn};
use crate::base::dialect::Dialect;
use crate::base::errors::Stop;
use crate::base::hash::sip13;
use crate::base::pack::Pack;
use crate::data::keyspace::{Keyspace, Parts, Type};

/// A random pick gives up after this number of expired fields.
const PICKS_MAX: usize = 16;

/// Fields with values.
#[derive(Clone, Debug, Default)]
pub struct Hash {
    extent: Extent,
    fields: Dictionary,
    deadlines: Option<Box<Deadlines>>,
    /// The time at which it was found, and how many of its fields had expired then. Both are 0 for one that is only decoded.
    now_ms: u64,
    expired: usize,
}

impl Collection for Hash {
    const TYPE: Type = Type::Hash;

    #[inline]
    fn decode(pack: &mut Pack<'_>) -> Option<Hash> {
        let (extent, fields) = (Extent::decode(pack)?, Dictionary::decode(pack)?);
        let deadlines = if pack.0.is_empty() { None } else { Some(Box::new(Deadlines::decode(pack)?)) };
        Some(Hash { extent, fields, deadlines, now_ms: 0, expired: 0 })
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = self.extent.encode(self.fields.inline_bytes());
        self.fields.encode(&mut out);
        self.deadlines.iter().for_each(|deadlines| deadlines.encode(&mut out));
        out
    }

    fn len(&self) -> usize {
        self.fields.len().saturating_sub(self.expired)
    }

    #[inline]
    fn find(keys: &dyn Keyspace, (db, key): KeyIn<'_>) -> Result<Option<Hash>, Stop> {
        let mut found = keys.value(db, key).map(Hash::of).transpose();
        if let Ok(Some(hash)) = &mut found {
            hash.hide_expired(keys);
        }
        found
    }
}

impl Hash {
    /// The earliest deadline of a field in an encoded hash, whose extent has been read.
    #[inline]
    pub(crate) fn first_deadline(pack: &mut Pack<'_>) -> Option<NonZeroU64> {
        Dictionary::skip(pack).filter(|()| !pack.0.is_empty())?;
        pack.number()
    }

    #[inline]
    fn hide_expired(&mut self, keys: &dyn Keyspace) {
        if let Some(deadlines) = &self.deadlines {
            self.now_ms = keys.now_ms();
            self.expired = deadlines.passed(self.extent.reader(keys), self.now_ms);
        }
    }

    #[inline]
    fn has_expired(&self, parts: &dyn Parts, field: &[u8]) -> bool {
        self.expired > 0 && self.deadline(parts, field).is_some_and(|at| at.get() <= self.now_ms)
    }

    /// A lower bound of the bytes of its fields and values.
    pub(crate) fn least_bytes(&self) -> usize {
        // A part has a flag and the field's length before them.
        let beside = self.len() as u64 * (super::extent::PART_BYTES + 5);
        let of_fields = if self.deadlines.is_some() { 0 } else { self.extent.bytes };
        usize::try_from(of_fields.saturating_sub(beside)).unwrap_or(0)
    }

    /// The value of a field.
    pub fn get<'a>(&'a self, parts: &'a dyn Parts, field: &[u8]) -> Option<&'a [u8]> {
        self.fields.get(self.extent.reader(parts), field).filter(|_| !self.has_expired(parts, field))
    }

    /// When a field expires, by the group's time.
    pub fn deadline(&self, parts: &dyn Parts, field: &[u8]) -> Option<NonZeroU64> {
        self.deadlines.as_ref()?.of(self.extent.reader(parts), field)
    }

    /// Sets or removes the deadline of a field that exists, and answers the one before.
    pub fn set_deadline(
        &mut self,
        keys: &mut dyn Keyspace,
        field: &[u8],
        at: Option<NonZeroU64>,
    ) -> Option<NonZeroU64> {
        let deadlines =
            if at.is_some() { self.deadlines.get_or_insert_default() } else { self.deadlines.as_mut()? };
        deadlines.set(&mut self.extent.writer(keys), field, at)
    }

    /// Removes the deadline of a field that is replaced or removed, and answers whether it had passed.
    #[inline]
    fn end_deadline(&mut self, keys: &mut dyn Keyspace, field: &[u8]) -> bool {
        let had_passed = self.deadlines.is_some()
            && self.set_deadline(keys, field, None).is_some_and(|at| at.get() <= self.now_ms);
        self.expired = self.expired.saturating_sub(had_passed.into());
        had_passed
    }

    /// Sets a field without a deadline, and answers whether it is new. Field and value are one
    /// [element](crate::ELEMENT_BYTES_MAX).
    pub fn set(&mut self, keys: &mut dyn Keyspace, field: &[u8], value: &[u8]) -> bool {
        self.fields.set(&mut self.extent.writer(keys), field, value) || self.end_deadline(keys, field)
    }

    /// Sets a field, which keeps its deadline.
    pub fn update(&mut self, keys: &mut dyn Keyspace, field: &[u8], value: &[u8]) {
        if self.has_expired(keys, field) {
            self.end_deadline(keys, field);
        }
        self.fields.set(&mut self.extent.writer(keys), field, value);
    }

    /// Removes a field, and answers whether it was there.
    pub fn remove(&mut self, keys: &mut dyn Keyspace, field: &[u8]) -> bool {
        !self.has_expired(keys, field) && self.remove_stored(keys, field)
    }

    fn remove_stored(&mut self, keys: &mut dyn Keyspace, field: &[u8]) -> bool {
        self.end_deadline(keys, field);
        self.fields.remove(&mut self.extent.writer(keys), field)
    }

    /// Removes up to `most` expired fields of the hash under a key, and answers how many. A hash without another field goes whole.
    pub(crate) fn prune(keys: &mut dyn Keyspace, at: KeyIn<'_>, most: usize) -> usize {
        let found = (most > 0).then(|| Hash::of(keys.peek(at.0, at.1)?).ok());
        let Some(mut hash) = found.flatten() else { return 0 };
        hash.hide_expired(keys);
        let Some(deadlines) = hash.deadlines.as_ref().filter(|_| hash.expired > 0) else { return 0 };
        let earliest = deadlines.earliest(hash.extent.reader(keys), most.min(hash.expired));
        let fields: Vec<_> = slice(earliest, |field| field.len()).map(<[u8]>::to_vec).collect();
        if hash.is_empty() {
            keys.note_expired_fields(hash.expired);
        } else {
            keys.note_expired_fields(fields.len());
            fields.iter().for_each(|field| _ = hash.remove_stored(keys, field));
        }
        hash.save(keys, at, "hexpired");
        fields.len()
    }

    /// All fields with their values.
    pub fn iter<'a>(&'a self, parts: &'a dyn Parts) -> impl Iterator<Item = Pair<'a>> {
        self.fields.iter(self.extent.reader(parts)).filter(move |(field, _)| !self.has_expired(parts, field))
    }

    /// The next cursor, and about `count` fields from this one on.
    pub fn scan<'a>(
        &'a self,
        parts: &'a dyn Parts,
        cursor: u64,
        count: usize,
        dialect: Dialect,
    ) -> (u64, Vec<Pair<'a>>) {
        let long = dialect.probed("long_scan").is_8().then(|| self.fields.scan_long(cursor, count)).flatten();
        let (next, mut found) =
            long.unwrap_or_else(|| self.fields.scan(self.extent.reader(parts), cursor, count));
        found.retain(|(field, _)| !self.has_expired(parts, field));
        (next, found)
    }

    /// The field that a random number picks. `None` also if nearly all fields have expired.
    pub fn pick<'a>(&'a self, parts: &'a dyn Parts, mut random: u64) -> Option<Pair<'a>> {
        for _ in 0..PICKS_MAX {
            let picked = self.fields.pick(self.extent.reader(parts), random)?;
            if !self.has_expired(parts, picked.0) {
                return Some(picked);
            }
            random = sip13(&random.to_le_bytes());
        }
        None
    }
}

/// Members: the fields of a hash whose values are empty.
#[derive(Clone, Debug, Default)]
pub struct Set(pub(crate) Hash);

impl Collection for Set {
    const TYPE: Type = Type::Set;

    fn decode(pack: &mut Pack<'_>) -> Option<Set> {
        Hash::decode(pack).map(Set)
    }

    fn encode(&self) -> Vec<u8> {
        self.0.encode()
    }

    fn len(&self) -> usize {
        self.0.len()
    }
}

impl Set {
    /// Whether it has a member.
    pub fn contains(&self, parts: &dyn Parts, member: &[u8]) -> bool {
        self.0.get(parts, member).is_some()
    }

    /// Adds a member, and answers whether it is new.
    pub fn add(&mut self, keys: &mut dyn Keyspace, member: &[u8]) -> bool {
        !self.contains(keys, member) && self.0.set(keys, member, b"")
    }

    /// Removes a member, and answers whether it was there.
    pub fn remove(&mut self, keys: &mut dyn Keyspace, member: &[u8]) -> bool {
        self.0.remove(keys, member)
    }

    /// Its members that are in all of `others`, or in none.
    pub(crate) fn filter<'a>(
        &'a self,
        parts: &'a dyn Parts,
        within: Within,
        others: impl IntoIterator<Item = &'a Set>,
    ) -> Box<dyn Iterator<Item = &'a [u8]> + 'a> {
        let others = others.into_iter().map(|Set(other)| (&other.fields, other.extent.reader(parts)));
        self.0.fields.filter(self.0.extent.reader(parts), within, others)
    }

    /// All members.
    pub fn iter<'a>(&'a self, parts: &'a dyn Parts) -> impl Iterator<Item = &'a [u8]> {
        self.0.iter(parts).map(|(member, _)| member)
    }
}
