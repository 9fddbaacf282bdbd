//! Fires the timers that are due. The head keeps a key below all timers, so that no walk passes a fired one again.

use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use crate::definition::{Entry, Machine};
use crate::state::reserved::Reserved;
use crate::state::{Cursors, Keys, NotYet, Tx, Writes};

/// A tick fires no further timer once it has written this many keys. The next tick follows at once.
const WRITES_MAX: usize = 2048;

pub(super) fn first_key() -> Arc<[u8]> {
    Reserved::Due.key(0, b"").into()
}

pub(super) fn due_ms(next: Option<&[u8]>) -> u64 {
    next.map_or(u64::MAX, |key| Reserved::parts(key).0)
}

/// Fires timers in the order of their times and names, and returns whether there were any.
pub(super) fn fire<M: Machine>(
    machine: &M,
    keys: &dyn Keys,
    entry: &Entry,
    next: &mut Option<Arc<[u8]>>,
    tx: &mut Tx<'_>,
) -> Result<bool, NotYet> {
    let Some(first) = next.take_if(|first| due_ms(Some(first)) <= entry.unix_ms) else { return Ok(false) };
    for timer in keys.walk((Included(&first), Excluded(&Reserved::Due.end())), false) {
        let (key, _) = timer?;
        let (unix_ms, name) = Reserved::parts(key);
        if unix_ms > entry.unix_ms || tx.writes.keys.len() >= WRITES_MAX {
            *next = Some(key.into());
            break;
        }
        // An earlier timer of this tick may have moved or removed it.
        if tx.value(key)?.is_some() {
            tx.cancel_timer(name)?;
            let cursors = Cursors::new(tx);
            let mut own = Tx::new(&cursors, tx.version(), entry.unix_ms);
            machine.on_timer(entry, name, &mut own)?;
            let writes = own.writes;
            drop(cursors);
            tx.writes.append(writes);
        }
    }
    Ok(!tx.writes.keys.is_empty())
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
