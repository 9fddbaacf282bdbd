//! Internals of the machine that the first release made public. They are kept for programs that name them.

use std::collections::BTreeMap;
use std::ops::RangeFrom;

use smallvec_1::SmallVec;

use super::entry::Kind;
use super::hash::Position;
use node::compat::PREFETCHED_MAX;

/// A key with the string under it, or the mark that it was deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Item {
    position: Position,
    key: Vec<u8>,
    value: Option<Vec<u8>>,
}

impl Item {
    /// A key with a string under it; `None`: the mark that it was deleted.
    pub fn new(position: Position, key: &[u8], value: Option<&[u8]>) -> Item {
        Item { position, key: key.to_vec(), value: value.map(<[u8]>::to_vec) }
    }

    /// The key's position.
    pub fn position(&self) -> Position {
        self.position
    }

    /// The key.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// The string; empty for a deleted key.
    pub fn value(&self) -> &[u8] {
        self.value.as_deref().unwrap_or_default()
    }

    /// The item's type.
    pub fn kind(&self) -> Kind {
        if self.is_live() { Kind::String } else { Kind::Tombstone }
    }

    /// Whether the key exists.
    pub fn is_live(&self) -> bool {
        self.value.is_some()
    }

    /// Puts a string under the key.
    pub fn set_string(&mut self, value: &[u8]) {
        self.value = Some(value.to_vec());
    }
}

/// Estimates the memory of `items` items that take `saved_bytes` in files.
pub fn bytes_of_saved(items: u64, saved_bytes: u64) -> u64 {
    saved_bytes.saturating_add(items.saturating_mul(72))
}

/// Some positions.
pub type Positions = SmallVec<[Position; PREFETCHED_MAX]>;

/// Items by position and key.
#[derive(Debug, Default)]
pub struct Table(BTreeMap<(Position, Vec<u8>), Item>);

impl Table {
    /// How many items there are.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// About how much memory the items take.
    pub fn bytes(&self) -> u64 {
        self.0.values().map(|item| 96 + (item.key().len() + item.value().len()) as u64).sum()
    }

    /// The approximate size of the items in a file.
    pub fn saved_bytes(&self) -> u64 {
        self.bytes() - 72 * self.len() as u64
    }

    /// The item of a key.
    pub fn get(&self, position: Position, key: &[u8]) -> Option<&Item> {
        self.0.get(&(position, key.to_vec()))
    }

    /// Keeps only the positions that have no items.
    pub fn touch(&self, positions: &mut Positions) {
        positions.retain(|position| self.at(*position).is_empty());
    }

    /// Changes the item of a key, if there is one.
    pub fn edit<R>(
        &mut self,
        position: Position,
        key: &[u8],
        edit: impl FnOnce(&mut Item) -> R,
    ) -> Option<R> {
        self.0.get_mut(&(position, key.to_vec())).map(edit)
    }

    /// Adds an item or replaces its key's item. Returns whether the key had an item.
    pub fn put(&mut self, item: Item) -> bool {
        self.0.insert((item.position, item.key.clone()), item).is_some()
    }

    /// Adds a key that is not there yet.
    pub fn insert(&mut self, item: Item) {
        self.put(item);
    }

    /// Takes a key out.
    pub fn remove(&mut self, position: Position, key: &[u8]) -> Option<Item> {
        self.0.remove(&(position, key.to_vec()))
    }

    /// Takes out the first item.
    pub fn pop_first(&mut self) -> Option<Item> {
        self.0.pop_first().map(|(_, item)| item)
    }

    /// Takes out the first item at a position or behind it.
    pub fn pop_from(&mut self, from: Position) -> Option<Item> {
        let place = self.0.range((from, Vec::new())..).next()?.0.clone();
        self.0.remove(&place)
    }

    /// The items from a position on, in order of position and key.
    pub fn walk(&self, from: RangeFrom<Position>) -> impl Iterator<Item = &Item> {
        self.0.range((from.start, Vec::new())..).map(|(_, item)| item)
    }

    /// The positions that hold items, from one on, ascending.
    pub fn positions(&self, from: RangeFrom<Position>) -> impl Iterator<Item = Position> {
        let mut last = None;
        self.walk(from).map(Item::position).filter(move |position| last.replace(*position) != Some(*position))
    }

    /// The items at one position, sorted by key.
    pub fn at(&self, position: Position) -> SmallVec<[&Item; 1]> {
        self.walk(position..).take_while(|item| item.position == position).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_has_its_items_in_order() {
        let mut table = Table::default();
        let (one, other) = (Position::of(b"x"), Position::of(b"y"));
        for (position, key) in [(one, b"b"), (other, b"y"), (one, b"a")] {
            assert!(!table.put(Item::new(position, key, Some(key))));
        }
        assert_eq!(table.at(one).iter().map(|item| item.key()).collect::<Vec<_>>(), [b"a", b"b"]);
        assert_eq!(table.positions(Position::slot_start(0)..).count(), 2);
        table.edit(other, b"y", |item| item.set_string(b"2"));
        assert_eq!(table.remove(other, b"y").map(|item| item.value().to_vec()), Some(b"2".to_vec()));
        assert_eq!((table.pop_from(one).map(|item| item.key), table.len()), (Some(b"a".to_vec()), 1));
    }
}
