//! Fires the timers that are due. The head keeps a key below all timers, so that no walk passes a fired one again.

use std::ops::Bound::{Excluded, Included};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use super::Halt;
use crate::definition::{Entry, Machine};
use crate::state::reserved::Reserved;
use crate::state::{Cursors, Keys, Tx, Writes};

/// A tick fires no further timer once it has written this many keys. The next tick follows at once.
const WRITES_MAX: usize = 2048;

pub(super) fn first_key() -> Arc<[u8]> {
    Reserved::Due.key(0, b"").into()
}

pub(super) fn due_ms(next: Option<&[u8]>) -> u64 {
    next.map_or(u64::MAX, |key| Reserved::parts(key).0)
}

/// Fires timers in the order of their times and names, and returns whether there were any. The timer with the key `dropped`
/// is only removed, and ends the tick.
pub(super) fn fire<M: Machine>(
    machine: &M,
    keys: &dyn Keys,
    entry: &Entry,
    next: &mut Option<Arc<[u8]>>,
    dropped: &[u8],
    tx: &mut Tx<'_>,
) -> Result<bool, Halt> {
    let Some(first) = next.take_if(|first| due_ms(Some(first)) <= entry.unix_ms) else { return Ok(false) };
    for timer in keys.walk((Included(&first), Excluded(&Reserved::Due.end())), false) {
        let (key, _) = timer?;
        let (unix_ms, name) = Reserved::parts(key);
        if unix_ms > entry.unix_ms
            || tx.writes.keys.len() >= WRITES_MAX
            || !dropped.is_empty() && key > dropped
        {
            *next = Some(key.into());
            break;
        }
        // An earlier timer of this tick may have moved or removed it.
        if tx.value(key)?.is_some() {
            tx.cancel_timer(name)?;
            if key == dropped {
                continue;
            }
            let cursors = Cursors::new(tx);
            let mut own = Tx::new(&cursors, tx.version(), entry.unix_ms);
            (own.dated, own.growth) = (tx.dated.as_ref().map(|dated| dated.dating.into()), tx.growth);
            catch_unwind(AssertUnwindSafe(|| machine.on_timer(entry, name, &mut own))).map_err(
                |panic| Halt::Timer { unix_ms, name: name.to_vec(), message: message_of(panic) },
            )??;
            let writes = own.writes;
            drop(cursors);
            tx.writes.append(writes);
        }
    }
    Ok(!tx.writes.keys.is_empty())
}

/// The text of a panic. One without a text goes on.
fn message_of(panic: Box<dyn std::any::Any + Send>) -> String {
    let text = panic
        .downcast_ref::<String>()
        .cloned()
        .or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
    text.unwrap_or_else(|| resume_unwind(panic))
}

/// Lowers `next` to the first timer that an entry has set.
pub(super) fn note(writes: &Writes, next: &mut Option<Arc<[u8]>>) {
    if writes.keys.last_key_value().is_none_or(|(key, _)| key[0] != u8::MAX) {
        return;
    }
    let mut timers = writes.keys.range(Reserved::Due.key(0, b"")..Reserved::Due.end());
    if let Some((key, _)) = timers.find(|(_, value)| value.is_some())
        && next.as_deref().is_none_or(|next| **key < *next)
    {
        *next = Some(key[..].into());
    }
}
