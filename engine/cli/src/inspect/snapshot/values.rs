//! Assembles the entries of a save into keys with whole values.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use redis::rdb::{Sink, each_element};
use redis::{Parts, Type, Value};

use server::kv::{SavedKey, SavedKeys};
use tool::terminal::exit::{Exit, ExitContext, Failure};

/// Takes the key and the value of each entry of a save, in order.
pub(crate) type Visit<'v> = dyn FnMut(&[u8], &[u8]) -> Result<(), Failure> + 'v;

/// The code of function libraries, by name.
pub(crate) type Libraries = BTreeMap<Vec<u8>, Vec<u8>>;

/// The parts of one value, by number.
#[derive(Default)]
pub(crate) struct ValueParts(BTreeMap<u64, Vec<u8>>);

impl Parts for ValueParts {
    fn part(&self, _id: u64, number: u64) -> Option<&[u8]> {
        self.0.get(&number).map(Vec::as_slice)
    }

    fn parts(&self, _id: u64, from: u64) -> Box<dyn Iterator<Item = (u64, &[u8])> + '_> {
        Box::new(self.0.range(from..).map(|(number, part)| (*number, &part[..])))
    }
}

impl ValueParts {
    /// Hands the elements of the key that has these parts to `sink`.
    pub(crate) fn each_element(
        &self,
        saved: SavedKey<'_>,
        sink: &mut Sink<'_, Failure>,
    ) -> Result<(), Failure> {
        each_element(value_of(saved), self, &mut |element| {
            sink(element.with_time(|at| at.saturating_sub(saved.ahead_ms)))
        })
    }
}

fn value_of(saved: SavedKey<'_>) -> Value<'_> {
    Value { kind: saved.kind, bytes: saved.value, expires: saved.expires }
}

/// A key that waits for its parts.
struct Large {
    db: u8,
    key: Vec<u8>,
    kind: Type,
    value: Vec<u8>,
    expires: Option<NonZeroU64>,
    ahead_ms: u64,
    parts: ValueParts,
}

/// Hands out the wanted keys of a save, and answers its libraries. `pass` goes through the entries.
///
/// A second pass collects the parts of large values. Memory holds the keys of those values, and one value's parts.
pub(crate) fn each_value(
    mut pass: impl FnMut(&mut Visit<'_>) -> Result<(), Failure>,
    is_wanted: impl Fn(&SavedKey<'_>) -> bool,
    mut take: impl FnMut(SavedKey<'_>, &ValueParts) -> Result<(), Failure>,
) -> Result<Libraries, Failure> {
    let (mut keys, mut waiting) = (SavedKeys::default(), BTreeMap::new());
    pass(&mut |key, value| {
        let Some(saved) = keys.read(key, value).exit(Exit::Corruption)?.filter(&is_wanted) else {
            return Ok(());
        };
        let (SavedKey { db, key, kind, value, expires, ahead_ms, .. }, parts) =
            (saved, ValueParts::default());
        match value_of(saved).extent().id {
            0 => take(saved, &parts)?,
            id => drop(waiting.insert(
                id,
                Large { db, key: key.to_vec(), kind, value: value.to_vec(), expires, ahead_ms, parts },
            )),
        }
        Ok(())
    })?;
    let mut finish = |Large { db, key, kind, value, expires, ahead_ms, parts }| {
        take(SavedKey { db, key: &key, kind, value: &value, expires, ahead_ms, is_live: true }, &parts)
    };
    if !waiting.is_empty() {
        let mut current = 0;
        pass(&mut |key, value| {
            let Some((id, number, part)) = SavedKeys::part(key, value) else { return Ok(()) };
            if id != current {
                waiting.remove(&std::mem::replace(&mut current, id)).map_or(Ok(()), &mut finish)?;
            }
            waiting.entry(id).and_modify(|large| drop(large.parts.0.insert(number, part.to_vec())));
            Ok(())
        })?;
    }
    waiting.into_values().try_for_each(finish)?;
    Ok(redis::rdb::library_codes(keys.libraries())?)
}
