//! The order of a client's writes. A group keeps the number of the last write of each lane as it keeps a
//! command's id, and applies a write only at its [`Place`].

use super::ids;
use crate::call::reply::Misplaced;
use crate::call::request::Place;
use crate::state::{Keys, NotYet, Writes};

/// Why a command may not be applied now. `None`: it may.
#[inline]
pub(super) fn check(
    keys: &dyn Keys,
    unix_ms: u64,
    place: Option<&Place>,
) -> Result<Option<Misplaced>, NotYet> {
    let Some(Place { lane, number, after }) = place else { return Ok(None) };
    let last = ids::find(keys, unix_ms, lane)?.map_or(0, |(last, _)| last);
    Ok(if last >= *number { Some(Misplaced::Late) } else { (last < *after).then_some(Misplaced::Early) })
}

/// Moves a lane on to a command that has passed the check.
pub(super) fn advance(unix_ms: u64, Place { lane, number, .. }: &Place, writes: &mut Writes) {
    ids::remember(unix_ms, Some((&lane[..], *number)), &[], writes);
}
