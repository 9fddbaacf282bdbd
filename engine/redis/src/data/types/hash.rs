//! Hashes and sets: a dictionary each.

use super::dictionary::{Dictionary, Pair};
use super::{Collection, Extent};
use crate::base::pack::Pack;
use crate::data::keyspace::{Keyspace, Parts, Type};

/// Fields with values.
#[derive(Clone, Debug, Default)]
pub struct Hash {
    extent: Extent,
    fields: Dictionary,
}

impl Collection for Hash {
    const TYPE: Type = Type::Hash;

    fn decode(pack: &mut Pack<'_>) -> Option<Hash> {
        Some(Hash { extent: Extent::decode(pack)?, fields: Dictionary::decode(pack)? })
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = self.extent.encode(self.fields.inline_bytes());
        self.fields.encode(&mut out);
        out
    }

    fn len(&self) -> usize {
        self.fields.len()
    }
}

impl Hash {
    /// A lower bound of the bytes of its fields and values.
    pub(crate) fn least_bytes(&self) -> usize {
        // A part has a flag and the field's length before them.
        let beside = self.len() as u64 * (super::extent::PART_BYTES + 5);
        usize::try_from(self.extent.bytes.saturating_sub(beside)).unwrap_or(0)
    }

    /// The value of a field.
    pub fn get<'a>(&'a self, parts: &'a dyn Parts, field: &[u8]) -> Option<&'a [u8]> {
        self.fields.get(self.extent.reader(parts), field)
    }

    /// Sets a field, and answers whether it is new. Field and value are one [element](crate::ELEMENT_BYTES_MAX).
    pub fn set(&mut self, keys: &mut dyn Keyspace, field: &[u8], value: &[u8]) -> bool {
        self.fields.set(&mut self.extent.writer(keys), field, value)
    }

    /// Removes a field, and answers whether it was there.
    pub fn remove(&mut self, keys: &mut dyn Keyspace, field: &[u8]) -> bool {
        self.fields.remove(&mut self.extent.writer(keys), field)
    }

    /// All fields with their values.
    pub fn iter<'a>(&'a self, parts: &'a dyn Parts) -> impl Iterator<Item = Pair<'a>> {
        self.fields.iter(self.extent.reader(parts))
    }

    /// The next cursor, and about `count` fields from this one on.
    pub fn scan<'a>(&'a self, parts: &'a dyn Parts, cursor: u64, count: usize) -> (u64, Vec<Pair<'a>>) {
        self.fields.scan(self.extent.reader(parts), cursor, count)
    }

    /// The field that a random number picks.
    pub fn pick<'a>(&'a self, parts: &'a dyn Parts, random: u64) -> Option<Pair<'a>> {
        self.fields.pick(self.extent.reader(parts), random)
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

    /// All members.
    pub fn iter<'a>(&'a self, parts: &'a dyn Parts) -> impl Iterator<Item = &'a [u8]> {
        self.0.iter(parts).map(|(member, _)| member)
    }
}
