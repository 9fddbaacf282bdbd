//! The walks over a group's keys that the forms of release 0.1 and the commands of the table share.

use net::resp::reply;

use crate::base::answer::count;
use crate::base::glob;
use crate::base::hash::Position;
use crate::base::limits::Limits;
use crate::data::keyspace::{Keyspace, Sieve, Sifted, Value};

/// What TYPE answers.
pub(crate) fn type_name(value: Option<Value<'_>>) -> &'static str {
    value.map_or("none", |value| value.kind.name())
}

/// How many keys one SCAN looks at, whatever COUNT it asks for, so that no scan holds up the shard.
pub(crate) const SCAN_COUNT_MAX: u32 = 16_384;
/// How many positions without a key it passes. Each stands for an expired key, or for several deleted ones.
const SCAN_VACANT_MAX: usize = 1024;

/// The keys from a position on. Those that do not pass a sieve may be left out.
fn walk_for<'k>(
    keys: &'k (impl Keyspace + ?Sized),
    db: u8,
    from: Position,
    sieve: Option<Sieve<'_>>,
) -> impl Iterator<Item = Sifted<'k>> {
    let mut walk = sieve.and_then(|sieve| keys.sift(db, from, sieve)).ok_or_else(|| keys.walk(db, from));
    std::iter::from_fn(move || match &mut walk {
        Ok(sifted) => sifted.next(),
        Err(all) => all.next().map(|(position, keys)| Sifted { position, keys, passed: 0 }),
    })
}

/// Some keys from a cursor on; after the last one the next cursor is `then`.
pub(crate) fn scan(
    keys: &(impl Keyspace + ?Sized),
    db: u8,
    (cursor, then): (u64, u64),
    count: u32,
    filters: (Option<&[u8]>, Option<&[u8]>),
    out: &mut Vec<u8>,
) {
    scan_range(keys, db, cursor..u64::MAX, count, filters, |next| next.unwrap_or(then).to_string(), out);
}

/// Some keys from the start of a range of cursors. `next_cursor` gets the place where the scan goes on, if keys are left.
pub(crate) fn scan_range(
    keys: &(impl Keyspace + ?Sized),
    db: u8,
    cursors: std::ops::Range<u64>,
    count: u32,
    (pattern, kind): (Option<&[u8]>, Option<&[u8]>),
    next_cursor: impl FnOnce(Option<u64>) -> String,
    out: &mut Vec<u8>,
) {
    let pattern = pattern.filter(|pattern| pattern != b"*");
    let is_of_kind = |key| kind.is_none_or(|kind| crate::base::args::is(kind, type_name(keys.peek(db, key))));
    let mut left = count.clamp(1, SCAN_COUNT_MAX) as usize;
    let (mut next, mut vacant) = (None, 0);
    let mut found = Array::new(keys.limits());
    let vacant_max = if found.limits == Limits::RELEASED { usize::MAX } else { SCAN_VACANT_MAX };
    let sieve = pattern.map(|pattern| Sieve { pattern, count: Some(count.clamp(1, SCAN_COUNT_MAX)) });
    for Sifted { position, keys, passed } in walk_for(keys, db, Position::from_cursor(cursors.start), sieve)
        .take_while(|found| found.position.cursor() < cursors.end)
    {
        // What was passed before the first position is the work of an earlier call.
        if position.cursor() > cursors.start {
            left = left.saturating_sub(passed as usize);
        }
        if left == 0 || vacant == vacant_max {
            next = Some(position.cursor());
            break;
        }
        (left, vacant) =
            (left.saturating_sub(keys.len().max(1)), vacant + usize::from(keys.is_empty() && passed == 0));
        for key in keys {
            if pattern.is_none_or(|pattern| glob::matches(pattern, key)) && is_of_kind(key) {
                found.push(key);
            }
        }
    }
    if found.is_too_long() && found.limits != Limits::RELEASED {
        return found.write(out);
    }
    reply::array_header(out, 2);
    reply::bulk(out, next_cursor(next).as_bytes());
    found.write(out);
}

/// All keys that match a pattern.
pub(crate) fn keys(keys: &(impl Keyspace + ?Sized), db: u8, pattern: &[u8], out: &mut Vec<u8>) {
    let all = pattern == b"*";
    let mut found = Array::new(keys.limits());
    for Sifted { keys, .. } in
        walk_for(keys, db, Position::slot_start(0), Some(Sieve { pattern, count: None }))
    {
        keys.into_iter().filter(|key| all || glob::matches(pattern, key)).for_each(|key| found.push(key));
        if found.is_too_long() {
            break;
        }
    }
    found.write(out);
}

/// Some keys of a slot of database 0.
pub(crate) fn slot_keys(keys: &(impl Keyspace + ?Sized), slot: u16, count: u32, out: &mut Vec<u8>) {
    let mut found = Array::new(keys.limits());
    let in_slot =
        keys.walk(0, Position::slot_start(slot)).take_while(|(position, _)| position.slot() == slot);
    in_slot.flat_map(|(_, keys)| keys).take(count as usize).for_each(|key| found.push(key));
    found.write(out);
}

/// How many keys there are and, if any, one of them.
pub(crate) fn random_key(keys: &(impl Keyspace + ?Sized), db: u8, seed: u64, out: &mut Vec<u8>) {
    match pick(keys, db, seed) {
        Some(key) => {
            reply::array_header(out, 2);
            count(out, keys.len(db).max(1));
            reply::bulk(out, key);
        }
        None => {
            reply::array_header(out, 1);
            reply::integer(out, 0);
        }
    }
}

/// Picks a slot by how many keys it has, then the first key from a random hash on. So every key can come, though not all equally
/// often. Of databases whose slots are not counted any slot may be picked.
pub(crate) fn pick(keys: &(impl Keyspace + ?Sized), db: u8, seed: u64) -> Option<&[u8]> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let slots = keys.slots();
    let slot = match slots.clone().next_back() {
        Some(last) if db == 0 => keys.slot_of_nth(rng.usize(..keys.len(db).max(1))).unwrap_or(last),
        Some(_) => rng.u16(slots),
        None => slots.start,
    };
    let start = Position::slot_start(slot);
    let from = Position::from_cursor(start.cursor() | u64::from(rng.u32(..)));
    let in_slot = keys.walk(db, from).take_while(|(position, _)| position.slot() == slot);
    let found = in_slot
        .chain([start, Position::slot_start(0)].into_iter().flat_map(|from| keys.walk(db, from)))
        .map(|(_, keys)| keys)
        .find(|keys| !keys.is_empty());
    // What is not in memory seems not to be there, and then this is asked again; and keys that have expired are still counted.
    found.map(|keys| keys[rng.usize(..keys.len())])
}

/// An array reply whose length is known at its end.
struct Array {
    limits: Limits,
    len: usize,
    body: Vec<u8>,
}

impl Array {
    fn new(limits: Limits) -> Array {
        Array { limits, len: 0, body: Vec::new() }
    }

    fn is_too_long(&self) -> bool {
        self.body.len() > self.limits.reply_bytes.saturating_sub(64)
    }

    fn push(&mut self, bulk: &[u8]) {
        self.len += 1;
        if !self.is_too_long() {
            reply::bulk(&mut self.body, bulk);
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        if self.is_too_long() {
            return reply::error(out, format_args!("{}", self.limits.too_long()));
        }
        reply::array_header(out, self.len);
        out.extend_from_slice(&self.body);
    }
}
