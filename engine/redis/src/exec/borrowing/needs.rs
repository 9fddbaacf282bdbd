//! What a transaction needs of a group, and the *loan* with which the group answers each need.

use std::collections::BTreeMap;

use net::steps::Claim;
use raft::GroupId;

use crate::base::glob;
use crate::base::hash::Position;
use crate::base::limits::pulsing_slices;
use crate::base::pack::{self, Pack, put_number, put_numbers};
use crate::data::keyspace::{Keyspace, Sieve, Type, Value};
use crate::entry::command::Command;
use crate::exec::waiting::Queues;

/// A Lock takes no further need beyond these bytes, and its answer no further loan.
pub(super) const STEP_BYTES: usize = 1 << 20;

/// A value whose parts take no more is lent with them.
const WHOLE_BYTES_MAX: u64 = 4 << 10;

/// What a key that a sieve leaves out counts for in the bytes of a window, and the most such keys between two items.
pub(super) const PASSED_KEY_BYTES: usize = 16;
const PASSED_KEYS_MAX: u32 = 1024;

/// A longer string is left out of an outline.
const OUTLINE_BYTES_MAX: usize = 32;

/// One thing that a transaction reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants name their fields")]
pub enum Need<'a> {
    /// What stands under a key. An outline lacks the bytes of a long string, and its loan is no use of the key.
    Key { db: u8, is_outline: bool, key: &'a [u8] },
    /// About `bytes` of a value's parts from a number on, as a [`Window`]. With 0 bytes it is that part alone.
    Parts { id: u64, from: u64, bytes: usize },
    /// The same of the outlines of a database's keys, from a cursor on. An encoded sieve needs feature level 4.
    Walk { db: u8, from: u64, bytes: usize, sieve: &'a [u8] },
    /// How a key is used. Needs feature level 4.
    Usage { db: u8, key: &'a [u8] },
    /// The number of a database's keys.
    Len { db: u8 },
    /// The keys of a watch, if it is intact. The Lock covers them.
    Watch { token: u64 },
    /// The libraries of functions, unless they have this digest.
    Libraries { digest: u64 },
    /// The stored script of a name, or all for an empty name.
    Scripts { name: &'a [u8] },
    /// The keys that a waiter's encoded attempt must leave to earlier waiters.
    Skips { attempt: &'a [u8] },
    /// The answer to a query, or nothing if it exceeds `bytes_max`. The coordinator knows the query by its `place`.
    Answer { place: usize, bytes_max: usize, query: &'a [u8] },
    /// The result of a pack of commands, which the group rehearses, or nothing if it exceeds `bytes_max`. Needs feature level 4.
    Run { bytes_max: usize, commands: &'a [u8] },
}

impl<'a> Need<'a> {
    fn put(self, out: &mut Vec<u8>) {
        let (numbers, bytes): ([u64; 4], &[u8]) = match self {
            Need::Key { db, is_outline, key } => ([0, db.into(), is_outline.into(), 0], key),
            Need::Parts { id, from, bytes } => ([1, id, from, bytes as u64], &[]),
            Need::Walk { db, from, bytes, sieve } => ([2, db.into(), from, bytes as u64], sieve),
            Need::Usage { db, key } => ([9, db.into(), 0, 0], key),
            Need::Len { db } => ([3, db.into(), 0, 0], &[]),
            Need::Watch { token } => ([4, token, 0, 0], &[]),
            Need::Libraries { digest } => ([5, digest, 0, 0], &[]),
            Need::Scripts { name } => ([6, 0, 0, 0], name),
            Need::Skips { attempt } => ([7, 0, 0, 0], attempt),
            Need::Answer { place, bytes_max, query } => ([8, place as u64, 0, bytes_max as u64], query),
            Need::Run { bytes_max, commands } => ([10, 0, 0, bytes_max as u64], commands),
        };
        put_numbers(out, numbers);
        pack::put(out, bytes);
    }

    /// Reads the next one of a Lock's needs.
    pub fn take(pack: &mut Pack<'a>) -> Option<Need<'a>> {
        let (kind, db, first) =
            (pack.number::<u8>()?, pack::take_db(&mut pack.clone()), pack.number::<u64>()?);
        let (from, bytes, string) = (pack.number::<u64>()?, pack.number()?, pack.next()?);
        Some(match kind {
            0 => Need::Key { db: db?, is_outline: from != 0, key: string },
            1 => Need::Parts { id: first, from, bytes },
            2 => Need::Walk { db: db?, from, bytes, sieve: string },
            3 => Need::Len { db: db? },
            4 => Need::Watch { token: first },
            5 => Need::Libraries { digest: first },
            6 => Need::Scripts { name: string },
            7 => Need::Skips { attempt: string },
            8 => Need::Answer { place: first.try_into().ok()?, bytes_max: bytes, query: string },
            9 => Need::Usage { db: db?, key: string },
            10 => Need::Run { bytes_max: bytes, commands: string },
            _ => return None,
        })
    }
}

/// The claims and needs that a transaction has not sent yet, by group.
#[derive(Debug, Default)]
pub struct Needs(BTreeMap<GroupId, (Claim, Vec<u8>)>);

impl Needs {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The claim on a group.
    pub fn claim(&mut self, group: GroupId) -> &mut Claim {
        &mut self.0.entry(group).or_default().0
    }

    /// Adds a need, whose keys must be claimed.
    pub fn add(&mut self, group: GroupId, need: Need<'_>) {
        need.put(&mut self.0.entry(group).or_default().1);
    }

    /// Puts back the needs of a Lock that its answer had no room for.
    pub fn put_back(&mut self, group: GroupId, needs: &[u8]) {
        if !needs.is_empty() {
            self.0.entry(group).or_default().1.extend_from_slice(needs);
        }
    }

    /// Takes out the claim and the needs for the next Lock of each group. No need goes before the last of its group's claim.
    pub fn take_round(&mut self) -> Vec<(GroupId, Claim, Vec<u8>)> {
        let mut round = Vec::with_capacity(self.0.len());
        for (group, (mut claim, mut needs)) in std::mem::take(&mut self.0) {
            if claim.numbers.len() > STEP_BYTES / 8 {
                self.claim(group).numbers = claim.numbers.drain(STEP_BYTES / 8..).collect();
            }
            // A walk takes long, and the other groups should not seem to wait for a lock meanwhile.
            let bytes_max = if claim.is_whole || self.0.contains_key(&group) { 0 } else { STEP_BYTES };
            if needs.len() > bytes_max {
                let mut rest = Pack(&needs);
                while needs.len() - rest.0.len() < bytes_max && Need::take(&mut rest).is_some() {}
                self.put_back(group, rest.0);
                needs.truncate(needs.len() - rest.0.len());
            }
            round.push((group, claim, needs));
        }
        round
    }
}

/// A loan of numbered items, which lacks none up to `last`.
#[derive(Clone, Copy, Debug)]
pub struct Window<'a> {
    /// The last number that it covers.
    pub last: u64,
    /// Each item's number and bytes.
    pub items: &'a [u8],
}

impl<'a> Window<'a> {
    /// Reads a loan.
    pub fn decode(loan: &'a [u8]) -> Option<Window<'a>> {
        loan.split_last_chunk().map(|(items, last)| Window { last: u64::from_le_bytes(*last), items })
    }

    fn put<B: AsRef<[u8]>>(items: impl Iterator<Item = (u64, B)>, bytes: usize, out: &mut Vec<u8>) {
        Window::put_weighed(items.map(|(number, item)| (number, item, 0)), bytes, out);
    }

    /// The same for items that count for some more bytes than they have.
    fn put_weighed<B: AsRef<[u8]>>(
        items: impl Iterator<Item = (u64, B, usize)>,
        bytes: usize,
        out: &mut Vec<u8>,
    ) {
        let (mut end, mut last) = (out.len() + bytes.clamp(1, STEP_BYTES), u64::MAX);
        for (number, item, more_bytes) in items {
            if out.len() >= end {
                last = number - 1;
                break;
            }
            put_number(out, number);
            pack::put(out, item.as_ref());
            end = end.saturating_sub(more_bytes);
        }
        out.extend_from_slice(&last.to_le_bytes());
    }
}

/// Gives each of a Lock's needs with its loan to `take`, and returns the needs that are left. `None`: something is malformed.
pub fn for_each_loan<'a>(
    needs: &'a [u8],
    mut loans: Pack<'a>,
    mut take: impl FnMut(Need<'a>, &'a [u8]) -> Option<()>,
) -> Option<&'a [u8]> {
    let mut needs = Pack(needs);
    loans.try_for_each(|loan| take(Need::take(&mut needs)?, loan))?;
    Some(needs.0)
}

/// Stores numbered parts under an id. An empty part is an absent one.
pub(super) fn put_parts(keys: &mut impl Keyspace, id: u64, parts: &[u8]) {
    pack::numbered(parts)
        .for_each(|(number, part)| keys.put_part(id, number, Some(part).filter(|part| !part.is_empty())));
}

/// A group that lends.
pub trait Lender: Keyspace {
    /// Its blocked clients.
    fn queues(&self) -> &Queues;

    /// A hash of its libraries, which is not 0.
    fn libraries_digest(&self) -> u64;

    /// The bytes of a key that a transaction has locked. Its deadline may have passed since it was lent.
    fn locked_bytes(&self, db: u8, key: &[u8]) -> Option<&[u8]>;

    /// Answers a query at a time.
    fn answer(&self, query: &[u8], time_ms: u64, out: &mut Vec<u8>);
}

/// Appends the loans for the first of some needs.
pub fn lend(keys: &impl Lender, needs: &[u8], time_ms: u64, out: &mut Vec<u8>) {
    let (mut needs, mut loan, end) = (Pack(needs), Vec::new(), out.len() + STEP_BYTES);
    while let Some(need) = Need::take(&mut needs).filter(|_| out.len() < end) {
        loan.clear();
        lend_one(keys, need, time_ms, &mut loan);
        put_number(out, loan.len() as u64);
        copy_loan(&loan, out);
    }
}

/// Reads the blocks that [`lend`] will read, for about `units_max`, and counts no use of a key. It leaves queries and commands to `look_at_query`.
pub fn look_at_loans(keys: &impl Lender, needs: &[u8], units_max: u64, look_at_query: impl Fn(&[u8])) {
    let until = runtime::pulse::counted().saturating_add(units_max);
    let (mut needs, mut loans, mut value_bytes) = (Pack(needs), Vec::new(), 0);
    while let Some(need) = Need::take(&mut needs)
        && loans.len() + value_bytes < STEP_BYTES
        && runtime::pulse::counted() < until
    {
        match need {
            Need::Key { db, is_outline, key } => {
                if let Some(value) = keys.peek(db, key).filter(|_| !is_outline) {
                    value_bytes += value.bytes.len();
                    lend_small_parts(keys, value, &mut loans);
                }
            }
            Need::Parts { .. } | Need::Walk { .. } | Need::Len { .. } => lend_one(keys, need, 0, &mut loans),
            Need::Answer { query, .. } => look_at_query(query),
            Need::Run { commands, .. } => {
                Pack(commands).take_while(|_| runtime::pulse::counted() < until).for_each(&look_at_query)
            }
            _ => {}
        }
    }
}

/// Appends all parts of a value, unless they are too many.
fn lend_small_parts(keys: &impl Lender, value: Value<'_>, out: &mut Vec<u8>) {
    let extent = value.extent();
    if extent.id != 0 && extent.bytes <= WHOLE_BYTES_MAX {
        Window::put(keys.parts(extent.id, 0), STEP_BYTES, out);
    }
}

/// Appends a loan a slice at a time, so that its task can pause. The answer to a query may have hundreds of MiB.
pub fn copy_loan(loan: &[u8], out: &mut Vec<u8>) {
    out.reserve(loan.len());
    pulsing_slices(loan).for_each(|slice| out.extend_from_slice(slice));
}

fn lend_one(keys: &impl Lender, need: Need<'_>, time_ms: u64, out: &mut Vec<u8>) {
    match need {
        Need::Key { db, is_outline, key } => {
            let found = if is_outline { keys.peek(db, key) } else { keys.value(db, key) };
            let Some(value) = found else { return };
            put_value(value, is_outline, out);
            if !is_outline {
                lend_small_parts(keys, value, out);
            }
        }
        Need::Parts { id, from, bytes: 0 } => {
            if let Some(part) = keys.part(id, from) {
                put_number(out, from);
                pack::put(out, part);
            }
            out.extend_from_slice(&from.to_le_bytes());
        }
        Need::Parts { id, from, bytes } => Window::put(keys.parts(id, from), bytes, out),
        Need::Walk { db, from, bytes, sieve } => {
            Window::put_weighed(
                outlines(keys, db, Position::from_cursor(from), Sieve::decode(sieve)),
                bytes,
                out,
            );
        }
        Need::Usage { db, key } => keys.usage(db, key).put(out),
        Need::Len { db } => {
            keys.count_keys();
            put_number(out, keys.len(db) as u64);
        }
        Need::Watch { token } => {
            for watched in keys.watched(token).inspect(|_| out.push(1)).into_iter().flatten() {
                put_numbers(out, [watched.db.into(), watched.expires.map_or(0, u64::from)]);
                pack::put(out, &watched.key);
            }
        }
        Need::Libraries { digest } if digest == keys.libraries_digest() => {}
        Need::Libraries { .. } => {
            put_number(out, keys.libraries_digest());
            out.extend_from_slice(keys.libraries());
        }
        Need::Scripts { name } => keys.scripts().lend(name, out),
        Need::Skips { attempt } => {
            if let Ok(Command::Wait(wait)) = Command::decode(attempt) {
                keys.queues().lend_skips(keys, &wait, out);
            }
        }
        Need::Run { bytes_max, commands } => {
            _ = super::sending::run(keys, (commands, bytes_max), time_ms, out)
        }
        Need::Answer { bytes_max, query, .. } => {
            keys.answer(query, time_ms, out);
            if out.len() > bytes_max {
                out.clear();
            }
        }
    }
}

/// The items of a walk. With a sieve each begins with the number of the keys that were left out before it, and may have no key.
fn outlines(
    keys: &impl Lender,
    db: u8,
    from: Position,
    sieve: Option<Sieve<'_>>,
) -> impl Iterator<Item = (u64, Vec<u8>, usize)> {
    let (mut passed, passed_max) =
        (0, sieve.and_then(|sieve| sieve.count).unwrap_or(u32::MAX).min(PASSED_KEYS_MAX));
    keys.walk(db, from).filter_map(move |(position, mut names)| {
        let mut item = Vec::new();
        if let Some(sieve) = sieve {
            names.retain(|name| glob::matches(sieve.pattern, name));
            if names.is_empty() && passed + 1 < passed_max {
                passed += 1;
                return None;
            }
            put_number(&mut item, passed.into());
        }
        for (key, value) in names.into_iter().filter_map(|key| Some((key, keys.peek(db, key)?))) {
            pack::put(&mut item, key);
            put_value(value, true, &mut item);
        }
        Some((position.cursor(), item, PASSED_KEY_BYTES * std::mem::take(&mut passed) as usize))
    })
}

/// Writes the type, the deadline, whether the bytes are left out, and the bytes.
fn put_value(value: Value<'_>, is_outline: bool, out: &mut Vec<u8>) {
    let is_cut = is_outline && value.kind == Type::String && value.bytes.len() > OUTLINE_BYTES_MAX;
    put_numbers(out, [value.kind as u64, value.expires.map_or(0, u64::from), is_cut.into()]);
    pack::put(out, if is_cut { &[] } else { value.bytes });
}
