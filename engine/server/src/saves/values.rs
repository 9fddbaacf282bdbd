//! Assembles the entries of a save into keys with whole values.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;

use node::backup::BackupError;
use redis::rdb::{Element, Encoded, Format, RdbError, Sink, each_element};
use redis::{Type, Value};

use super::parts::ValueParts;
use crate::kv::{SavedKey, SavedKeys};

/// Takes the key and the value of each entry of a save, in order.
pub type Visit<'v, E> = dyn FnMut(&[u8], &[u8]) -> Result<(), E> + 'v;

/// The Lua code of a save.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Code {
    /// The function libraries, by name.
    pub libraries: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The scripts of SCRIPT LOAD.
    pub scripts: BTreeSet<Vec<u8>>,
}

impl ValueParts {
    /// Hands the elements of the key that has these parts to `sink`.
    pub fn each_element<E: From<RdbError>>(
        &self,
        saved: SavedKey<'_>,
        sink: &mut Sink<'_, E>,
    ) -> Result<(), E> {
        each_element(value_of(saved), self, &mut |element| {
            sink(element.with_time(|at| at.saturating_sub(saved.ahead_ms)))
        })
    }

    /// Hands the key's value to `write` as RDB data, without what has expired at `now_ms`. Returns false if that is all of it.
    pub fn encode<E: From<RdbError>>(
        &self,
        saved: SavedKey<'_>,
        format: Format,
        now_ms: u64,
        write: impl FnOnce(&Encoded<'_, E>) -> Result<(), E>,
    ) -> Result<bool, E> {
        if saved.expires.is_some_and(|at| at.get() <= now_ms) {
            return Ok(false);
        }
        let elements = |sink: &mut Sink<'_, E>| {
            self.each_element(saved, &mut |element| match element {
                Element::Field(.., Some(at)) if at.get() <= now_ms => Ok(()),
                _ => sink(element),
            })
        };
        Encoded::new(format, &elements)?.map_or(Ok(false), |value| write(&value).map(|()| true))
    }
}

fn damaged(error: impl ToString) -> BackupError {
    BackupError::Damaged(error.to_string())
}

fn no_room(error: std::io::Error) -> BackupError {
    node::backup::disk_failed(&super::scratch::usual_place())(error)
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
}

/// Hands out the wanted keys of a save, and answers its code. `pass` goes through the entries.
///
/// A second pass collects the parts of large values. Memory holds the keys of those values.
pub fn each_value<E: From<RdbError> + From<BackupError>>(
    mut pass: impl FnMut(&mut Visit<'_, E>) -> Result<(), E>,
    is_wanted: impl Fn(&SavedKey<'_>) -> bool,
    mut take: impl FnMut(SavedKey<'_>, &ValueParts) -> Result<(), E>,
) -> Result<Code, E> {
    let (mut keys, mut waiting) = (SavedKeys::default(), BTreeMap::new());
    pass(&mut |key, value| {
        let Some(saved) = keys.read(key, value).map_err(damaged)?.filter(&is_wanted) else {
            return Ok(());
        };
        let SavedKey { db, key, kind, value, expires, ahead_ms, .. } = saved;
        match value_of(saved).extent().id {
            0 => take(saved, &ValueParts::default())?,
            id => {
                drop(waiting.insert(
                    id,
                    Large { db, key: key.to_vec(), kind, value: value.to_vec(), expires, ahead_ms },
                ))
            }
        }
        Ok(())
    })?;
    let mut finish = |(Large { db, key, kind, value, expires, ahead_ms }, mut parts): (Large, ValueParts)| {
        parts.seal().map_err(no_room)?;
        take(SavedKey { db, key: &key, kind, value: &value, expires, ahead_ms, is_live: true }, &parts)
    };
    let (mut current_id, mut current) = (0, None::<(Large, ValueParts)>);
    if !waiting.is_empty() {
        pass(&mut |key, value| {
            let Some((id, number, part)) = SavedKeys::part(key, value) else { return Ok(()) };
            if std::mem::replace(&mut current_id, id) != id {
                current.take().map_or(Ok(()), &mut finish)?;
                current = waiting.remove(&id).map(|large| (large, ValueParts::default()));
            }
            current.as_mut().map_or(Ok(()), |(_, parts)| Ok(parts.push(number, part).map_err(no_room)?))
        })?;
    }
    let without_parts = waiting.into_values().map(|large| (large, ValueParts::default()));
    current.into_iter().chain(without_parts).try_for_each(finish)?;
    let scripts = keys.scripts().loaded().map(<[u8]>::to_vec).collect();
    Ok(Code { libraries: redis::rdb::library_codes(keys.libraries())?, scripts })
}
