//! Values: how they are stored, read and changed. docs/internals/types.md has the formats.
//!
//! A small value stands whole under its key. A large one keeps its elements in [parts](crate::Parts), and its key has
//! their id. All collections are made of two structures: a dictionary and a sequence.
//!
//! A part that is not in memory reads as absent. The command then comes to some end, its result is dropped, and it runs
//! again.

mod consumers;
mod deadlines;
mod dictionary;
mod extent;
mod hash;
mod list;
mod sequence;
mod sorted_set;
mod stream;
mod string;
#[cfg(test)]
mod tests;

pub use consumers::{Activity, Consumer, ConsumerGroup, Pending};
pub(crate) use dictionary::Within;
pub use dictionary::first_number;
pub use extent::Extent;
pub use hash::{Hash, Set};
pub(crate) use list::Tip;
pub use list::{End, List};
pub use sorted_set::SortedSet;
pub use stream::{Stream, StreamId};
pub use string::{LargeString, StoredString};
pub(crate) use string::{SMALL_STRING_BYTES_MAX, STRING_PART_BYTES, WINDOW_BYTES};

use crate::base::errors::Stop;
use crate::base::pack::Pack;
use crate::data::keyspace::{Expires, Keyspace, Type, Value};

const UNKNOWN_FORM: &str = "ERR the stored value has an unknown form";

/// A database and a key in it.
pub type KeyIn<'k> = (u8, &'k [u8]);

/// A copy of what stands under a key. Its methods change parts at once, so a changed one must be [saved](Self::save).
pub trait Collection: Default {
    /// Its type.
    const TYPE: Type;

    /// Reads what [`encode`](Self::encode) wrote.
    fn decode(pack: &mut Pack<'_>) -> Option<Self>;

    /// What stands under its key, beginning with its [`Extent`].
    fn encode(&self) -> Vec<u8>;

    /// How many elements it has.
    fn len(&self) -> usize;

    /// Whether it has no element.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The collection that a value is.
    ///
    /// # Errors
    /// The value has another type.
    fn of(value: Value<'_>) -> Result<Self, Stop> {
        let bytes = value.bytes_of(Self::TYPE)?;
        Self::decode(&mut Pack(bytes)).ok_or(UNKNOWN_FORM.into())
    }

    /// The collection under a key, if the key exists.
    ///
    /// # Errors
    /// The key has another type.
    fn find(keys: &dyn Keyspace, (db, key): KeyIn<'_>) -> Result<Option<Self>, Stop> {
        keys.value(db, key).map(Self::of).transpose()
    }

    /// The collection under a key, or an empty one.
    ///
    /// # Errors
    /// The key has another type.
    #[inline(always)] // the caller decodes into its own variable
    fn open(keys: &dyn Keyspace, at: KeyIn<'_>) -> Result<Self, Stop> {
        Ok(Self::find(keys, at)?.unwrap_or_default())
    }

    /// Puts it under a key, without an event.
    fn put(&self, keys: &mut dyn Keyspace, (db, key): KeyIn<'_>, expires: Expires) {
        keys.put_value(db, key, Self::TYPE, &self.encode(), expires);
    }

    /// Puts it back under its key, and tells of the event. Only a stream outlives its last element.
    fn save(&self, keys: &mut dyn Keyspace, (db, key): KeyIn<'_>, event: &'static str) {
        let is_gone = self.is_empty() && Self::TYPE != Type::Stream;
        if !is_gone {
            self.put(keys, (db, key), Expires::AsBefore);
        }
        keys.notify(Self::TYPE.class(), event, db, key);
        if is_gone {
            keys.delete(db, key);
        }
    }

    /// Answers how many elements have changed, and saves it if any has.
    fn save_counted(
        &self,
        keys: &mut dyn Keyspace,
        at: KeyIn<'_>,
        event: &'static str,
        count: usize,
        out: &mut Vec<u8>,
    ) {
        if count > 0 {
            self.save(keys, at, event);
        }
        crate::base::answer::count(out, count);
    }

    /// Puts a new one in the place of whatever a key has, as the commands that store a result do.
    fn store(&self, keys: &mut dyn Keyspace, (db, key): KeyIn<'_>, event: &'static str) {
        if self.is_empty() {
            keys.delete(db, key);
        } else {
            let old = keys.replaced_type(db, key);
            self.put(keys, (db, key), Expires::Never);
            if let Some(old) = old {
                keys.notify_replaced(old, db, key);
            }
            keys.notify(Self::TYPE.class(), event, db, key);
        }
    }
}
