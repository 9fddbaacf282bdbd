//! The loans that a transaction has got. They only grow, and their bytes stay in place, so a command can wait for more.
//!
//! Each group has its own ids of parts, so a borrowed value gets its place in a list as its id. Each group also has its own distance
//! from the wall clock, so the deadlines of keys are kept by that clock.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::rc::Rc;

use foldhash::HashMap;
use net::steps::Grant;
use raft::GroupId;
use runtime::pulse;

use super::needs::{Need, Needs, Window};
use super::ranges::Ranges;
use crate::base::hash::Position;
use crate::base::pack::{Pack, numbered, take_db};
use crate::base::slot::SLOT_COUNT;
use crate::data::keyspace::{KeysAt, Sieve, Type, Usage, Value, Watched};
use crate::data::scripts::StoredScripts;
use crate::data::types::Extent;

/// The ids of new values begin here. Below it the low bits of an id are a place in [`Loans::large`], counted from 1, and the
/// others tell the copies of that value apart.
pub(super) const NEW_IDS: u64 = 1 << 62;
pub(super) const PLACE_BITS: u32 = 24;

/// What a loan takes in memory beside its bytes.
const LOAN_BYTES: usize = 96;

/// The bytes of one attempt's loans.
#[derive(Default)]
pub struct Arena(elsa::FrozenVec<Vec<u8>>);

impl Arena {
    pub(super) fn keep(&self, bytes: Vec<u8>) -> &[u8] {
        if bytes.is_empty() { &[] } else { self.0.push_get(bytes) }
    }
}

/// How much of a key a command reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Depth {
    /// Nothing: it replaces the value.
    Name,
    /// Its type and its deadline.
    Outline,
    Value,
}

/// A borrowed key.
#[derive(Clone, Copy)]
pub(super) struct Loan<'a> {
    /// With the transaction's id for its parts, and its deadline by the wall clock.
    pub(super) value: Value<'a>,
    /// The bytes of the value as its group has them.
    pub(super) stored: &'a [u8],
    pub(super) depth: Depth,
}

impl Loan<'_> {
    /// Whether its key has expired at a time of the wall clock.
    pub(super) fn ends_by(&self, wall_ms: u64) -> bool {
        self.value.expires.is_some_and(|at| at.get() <= wall_ms)
    }
}

/// A borrowed value that has parts.
pub(super) struct Large<'a> {
    pub(super) group: GroupId,
    /// Its id there.
    pub(super) id: u64,
    pub(super) key: (u8, &'a [u8]),
    pub(super) parts: Ranges<&'a [u8]>,
}

/// The keys at each cursor, and how many a sieve has left out before them.
pub(super) type Order<'a> = Ranges<(KeysAt<'a>, u32)>;

#[derive(Default)]
pub(super) struct Database<'a> {
    /// `None`: the key does not exist.
    pub(super) keys: HashMap<&'a [u8], Option<Loan<'a>>>,
    /// For each encoded sieve, and for no bytes without one.
    pub(super) orders: HashMap<Vec<u8>, Order<'a>>,
    pub(super) len: Option<usize>,
    pub(super) usages: HashMap<&'a [u8], Usage>,
}

/// A transaction's time, and how that of each of its groups differs from it.
#[derive(Clone, Debug, Default)]
pub struct Clocks {
    wall_ms: u64,
    /// For each group that has granted a lock: how far its time is ahead of the wall clock.
    aheads: BTreeMap<GroupId, u64>,
    /// The least and the greatest of those.
    ends: Option<(u64, u64)>,
}

impl Clocks {
    /// The transaction's time in the terms of a group.
    pub fn time_ms(&self, group: GroupId) -> u64 {
        self.wall_ms.saturating_add(self.ahead_of(group))
    }

    /// How far that is ahead of the wall clock.
    pub fn ahead_of(&self, group: GroupId) -> u64 {
        self.aheads.get(&group).copied().unwrap_or(0)
    }

    /// The time by the wall clock, and how far the time of its commands is ahead of that.
    pub(super) fn reading(&self) -> (u64, u64) {
        (self.wall_ms, self.ends.map_or(u64::MAX, |(least, _)| least))
    }

    pub(super) fn are_uneven(&self) -> bool {
        self.ends.is_some_and(|(least, greatest)| least < greatest)
    }

    /// Takes the time of a group's first grant, and of a later one if the time `follows` the groups.
    pub(super) fn note(&mut self, group: GroupId, Grant { time_ms, ahead_ms, .. }: Grant, follows: bool) {
        if self.aheads.insert(group, ahead_ms).is_none() || follows {
            self.wall_ms = self.wall_ms.max(time_ms.saturating_sub(ahead_ms));
        }
        let (least, greatest) = self.ends.unwrap_or((ahead_ms, ahead_ms));
        self.ends = Some((least.min(ahead_ms), greatest.max(ahead_ms)));
    }

    /// A deadline of a group by the wall clock.
    fn on_wall(&self, group: GroupId, at_ms: u64) -> Option<NonZeroU64> {
        NonZeroU64::new(at_ms.saturating_sub(self.ahead_of(group)).max(at_ms.min(1)))
    }
}

/// All loans of one attempt.
#[derive(Default)]
pub(super) struct Loans<'a> {
    pub(super) clocks: Clocks,
    pub(super) databases: BTreeMap<u8, Database<'a>>,
    pub(super) large: Vec<Large<'a>>,
    places: HashMap<(GroupId, u64), usize>,
    /// `None`: some group does not have the watch intact.
    pub(super) watches: HashMap<u64, Option<Vec<Watched>>>,
    /// The loans of [`Need::Skips`], joined.
    pub(super) skips: HashMap<&'a [u8], Vec<u8>>,
    /// The libraries, behind their digest.
    pub(super) libraries: (u64, Rc<[u8]>),
    pub(super) scripts: StoredScripts,
    /// About the memory of all this.
    pub(super) bytes: usize,
}

/// The group whose loans are taken.
pub(super) struct Source<'s, 'a> {
    pub(super) group: GroupId,
    pub(super) end_slot: u16,
    pub(super) arena: &'a Arena,
    /// Where a loan that is not complete asks for its rest.
    pub(super) needs: &'s mut Needs,
}

impl<'a> Loans<'a> {
    /// The loan of a key. `None`: nothing is known of it. `Some(None)`: it does not exist.
    #[inline]
    pub(super) fn key(&self, db: u8, key: &[u8]) -> Option<Option<Loan<'a>>> {
        self.databases.get(&db)?.keys.get(key).copied()
    }

    /// The place of the borrowed value that has an id, or whose copy has it.
    pub(super) fn place_of(&self, id: u64) -> Option<usize> {
        let place = usize::try_from(id % (1 << PLACE_BITS)).ok()?.checked_sub(1)?;
        (place < self.large.len() && id < NEW_IDS).then_some(place)
    }

    pub(super) fn order(&mut self, db: u8, sieve: &[u8]) -> &mut Order<'a> {
        let orders = &mut self.databases.entry(db).or_default().orders;
        if !orders.contains_key(sieve) {
            orders.insert(sieve.to_vec(), Order::default());
        }
        orders.get_mut(sieve).expect("it has been added")
    }

    /// Takes the loan for a need. `None`: it is malformed.
    pub(super) fn take(&mut self, source: &mut Source<'_, 'a>, need: Need<'a>, loan: &'a [u8]) -> Option<()> {
        pulse::work(4);
        self.bytes += LOAN_BYTES + loan.len();
        let (pack, group) = (&mut Pack(loan), source.group);
        match need {
            Need::Key { db, key, .. } if loan.is_empty() => {
                self.databases.entry(db).or_default().keys.insert(key, None);
            }
            Need::Key { db, key, .. } => {
                let id = self.take_value(source, db, key, pack)?;
                if !pack.0.is_empty() {
                    self.take_parts((group, id), 0, Window::decode(pack.0)?)?;
                }
            }
            Need::Parts { id, from, .. } => self.take_parts((group, id), from, Window::decode(loan)?)?,
            Need::Walk { db, from, bytes, sieve } => {
                let window = Window::decode(loan)?;
                self.take_walk(source, (db, from, sieve), window)?;
                let goes_on = Sieve::decode(sieve).is_some_and(|sieve| sieve.count.is_none());
                if let Some(from) = window.last.checked_add(1).filter(|_| goes_on) {
                    source.needs.add(group, Need::Walk { db, from, bytes, sieve });
                }
            }
            Need::Len { db } => {
                let len = self.databases.entry(db).or_default().len.get_or_insert(0);
                *len = len.saturating_add(pack.number()?);
            }
            Need::Usage { db, key } => {
                self.databases.entry(db).or_default().usages.insert(key, Usage::take(pack)?);
            }
            Need::Watch { token } => self.take_watch(group, token, pack)?,
            Need::Libraries { .. } if loan.is_empty() => {}
            Need::Libraries { .. } => self.libraries = (pack.number()?, pack.0.into()),
            Need::Scripts { .. } => self.scripts.add_encoded(pack)?,
            Need::Skips { attempt } => {
                let joined = self.skips.entry(attempt).or_insert_with(|| loan.to_vec());
                joined.iter_mut().zip(loan).for_each(|(all, one)| *all |= one);
            }
            Need::Answer { .. } | Need::Run { .. } => return None,
        }
        Some(())
    }

    /// Returns the id that the value's parts have in its group.
    fn take_value(
        &mut self,
        source: &Source<'_, 'a>,
        db: u8,
        key: &'a [u8],
        pack: &mut Pack<'a>,
    ) -> Option<u64> {
        let group = source.group;
        let (kind, expires) = (Type::of(pack.number()?)?, self.clocks.on_wall(group, pack.number()?));
        let (depth, stored) = (if pack.flag()? { Depth::Outline } else { Depth::Value }, pack.next()?);
        let mut value = Value { kind, bytes: stored, expires };
        let id = value.extent().id;
        if id != 0 {
            let place = *self.places.entry((group, id)).or_insert(self.large.len());
            let large = || Large { group, id, key: (db, key), parts: Ranges::default() };
            self.large.extend((place == self.large.len()).then(large));
            value.bytes = source.arena.keep(Extent::renumbered(stored, place as u64 + 1));
            self.bytes += stored.len();
        }
        let known = self.databases.entry(db).or_default().keys.entry(key).or_default();
        if known.is_none_or(|known| known.depth < depth) {
            *known = Some(Loan { value, stored, depth });
        }
        Some(id)
    }

    fn take_parts(&mut self, value: (GroupId, u64), from: u64, window: Window<'a>) -> Option<()> {
        let parts = &mut self.large[*self.places.get(&value)?].parts;
        for (number, part) in numbered(window.items) {
            pulse::work(2);
            parts.items.insert(number, part);
        }
        parts.cover(from, window.last);
        Some(())
    }

    fn take_walk(
        &mut self,
        source: &Source<'_, 'a>,
        (db, from, sieve): (u8, u64, &[u8]),
        window: Window<'a>,
    ) -> Option<()> {
        let mut order = std::mem::take(self.order(db, sieve));
        for (cursor, item) in numbered(window.items) {
            let (pack, mut keys) = (&mut Pack(item), KeysAt::new());
            let passed = if sieve.is_empty() { 0 } else { pack.number()? };
            while let Some(key) = pack.next() {
                pulse::work(8);
                self.bytes += LOAN_BYTES;
                self.take_value(source, db, key, pack)?;
                keys.push(key);
            }
            self.bytes += LOAN_BYTES;
            order.items.insert(cursor, (keys, passed));
        }
        let last = match source.end_slot {
            SLOT_COUNT => window.last,
            end => window.last.min(Position::slot_start(end).cursor() - 1),
        };
        order.cover(from, last);
        *self.order(db, sieve) = order;
        Some(())
    }

    fn take_watch(&mut self, group: GroupId, token: u64, pack: &mut Pack<'_>) -> Option<()> {
        let mut all =
            self.watches.remove(&token).unwrap_or(Some(Vec::new())).filter(|_| pack.flag().is_some());
        while let Some(all) = all.as_mut().filter(|_| !pack.0.is_empty()) {
            let (db, expires) = (take_db(pack)?, self.clocks.on_wall(group, pack.number()?));
            all.push(Watched { db, key: pack.next()?.to_vec(), expires });
        }
        self.watches.insert(token, all);
        Some(())
    }
}
