//! SORT.

use std::borrow::Cow;

use net::resp::reply;

use super::on_key;
use crate::SYNTAX;
use crate::base::answer::{count, value};
use crate::base::args::{Options, float, integer};
use crate::base::errors::Stop;
use crate::base::limits::pulsing;
use crate::base::pack::{self, Pack};
use crate::base::slot::key_slot;
use crate::data::keyspace::{Keyspace, Type};
use crate::data::types::{Collection, Hash, KeyIn, List, Set, SortedSet};
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::Unknown;
use crate::spec::{Keys, Movable, Places, Touches};

const CATEGORIES: &str = "@set @sortedset @list @dangerous";

pub(super) const ROWS: &[Row] = &[
    on_key("sort", -2, "write denyoom movablekeys", "RO access; RO access; OW update")
        .on(Keys::ONE.found_by(keys, &[Movable::Unknown; 2]))
        .family("generic", CATEGORIES)
        .since("1.0.0", "Sorts a list, set or sorted set, and may store the result")
        .reading_twin(170)
        .touches(Touches::AnyKey(option_with_keys))
        .work(169, Unknown, |job| sort(job, true)),
    on_key("sort_ro", -2, "readonly movablekeys", "RO access; RO access")
        .on(Keys::ONE.found_by(|_| Places::inline([1]), &[Movable::Unknown]))
        .family("generic", CATEGORIES)
        .since("7.0.0", "Sorts a list, set or sorted set")
        .touches(Touches::AnyKey(option_with_keys))
        .work(170, Unknown, |job| sort(job, false)),
];

/// What SORT stores is at most this many times the longest reply: GET can repeat a large value for each element.
const STORED_REPLIES_MAX: usize = 4;

/// What an element takes beside its bytes while it is sorted.
const SORTED_BYTES: u64 = 96;

fn keys(args: &[&[u8]]) -> Places {
    std::iter::once(1).chain(Sorting::parse(args, true).ok().and_then(|sorting| sorting.store_at)).collect()
}

/// The first option whose pattern names keys.
fn option_with_keys(args: &[&[u8]]) -> Option<&'static str> {
    let sorting = Sorting::parse(args, true).ok()?;
    sorting.by.map(|_| "BY").or(sorting.gets.iter().find(|pattern| pattern.contains(&b'*')).map(|_| "GET"))
}

#[derive(Default)]
struct Sorting<'a> {
    by: Option<&'a [u8]>,
    keeps_order: bool,
    gets: Vec<&'a [u8]>,
    skipped: usize,
    taken: Option<usize>,
    descends: bool,
    is_alphabetic: bool,
    /// The place of the key to store under.
    store_at: Option<usize>,
}

/// What a pattern leads to, if anything.
type Found<'k> = Option<Cow<'k, [u8]>>;

impl<'a> Sorting<'a> {
    fn parse(args: &[&'a [u8]], may_store: bool) -> Result<Sorting<'a>, Stop> {
        let (mut sorting, mut options) = (Sorting::default(), Options(args.get(2..).unwrap_or_default()));
        while !options.is_empty() {
            if options.flag("ASC") {
                sorting.descends = false;
            } else if options.flag("DESC") {
                sorting.descends = true;
            } else if options.flag("ALPHA") {
                sorting.is_alphabetic = true;
            } else if let Some([offset, count]) = options.take("LIMIT") {
                sorting.skipped = usize::try_from(integer(offset)?).unwrap_or(0);
                sorting.taken = usize::try_from(integer(count)?).ok();
            } else if may_store && options.take::<1>("STORE").is_some() {
                sorting.store_at = Some(args.len() - options.0.len() - 1);
            } else if let Some([pattern]) = options.take("BY") {
                sorting.by = Some(pattern).filter(|pattern| pattern.contains(&b'*'));
                sorting.keeps_order |= sorting.by.is_none();
            } else {
                sorting.gets.extend(options.take::<1>("GET").ok_or(SYNTAX)?);
            }
        }
        Ok(sorting)
    }

    /// The elements in their order, as far as LIMIT lets them through.
    fn order<'e>(&self, keys: &dyn Keyspace, db: u8, elements: Pack<'e>) -> Result<Vec<&'e [u8]>, Stop> {
        let (mut weighed, mut bytes, limits) = (Vec::new(), elements.0.len() as u64, keys.limits());
        for element in elements {
            let weight =
                if self.keeps_order { None } else { follow(keys, db, self.by.unwrap_or(b"#"), element)? };
            runtime::pulse::work(1);
            bytes += SORTED_BYTES + if let Some(Cow::Owned(copy)) = &weight { copy.len() as u64 } else { 0 };
            limits.reserve(bytes)?;
            weighed.push(match weight {
                weight if self.is_alphabetic => (0.0, weight, element),
                Some(weight) if !weight.is_empty() => {
                    let number = float(weight.trim_ascii_start());
                    (number.ok_or("ERR One or more scores can't be converted into double")?, None, element)
                }
                _ => (0.0, None, element),
            });
        }
        if !self.keeps_order {
            weighed.sort_unstable_by(pulsing::<(f64, Found<'_>, &[u8])>(|a, b| {
                a.partial_cmp(b).expect("no weight is NaN")
            }));
        }
        if self.descends {
            weighed.reverse();
        }
        let limited = weighed.into_iter().skip(self.skipped).take(self.taken.unwrap_or(usize::MAX));
        Ok(limited.map(|(.., element)| element).collect())
    }
}

/// The string, or the field behind `->`, of the key that a pattern names with an element in the place of its `*`.
fn follow<'k>(keys: &'k dyn Keyspace, db: u8, pattern: &[u8], element: &'k [u8]) -> Result<Found<'k>, Stop> {
    let Some(star) = memchr::memchr(b'*', pattern) else {
        return Ok((pattern == b"#").then_some(element.into()));
    };
    let rest = &pattern[star + 1..];
    let arrow = memchr::memmem::find(rest, b"->").filter(|at| at + 2 < rest.len());
    let key = [&pattern[..star], element, &rest[..arrow.unwrap_or(rest.len())]].concat();
    if !keys.slots().contains(&key_slot(&key)) {
        return Err(
            "ERR a pattern of SORT names a key of another group: give it the hash tag of the sorted key"
                .into(),
        );
    }
    let Some(arrow) = arrow else {
        return match keys.get(db, &key) {
            Some(string) if string.length() > crate::VALUE_BYTES_MAX => {
                Err("ERR a pattern of SORT names a string of more than 16 MiB".into())
            }
            string => Ok(string.map(|string| string.bytes(keys))),
        };
    };
    let hash = Hash::open(keys, (db, &key)).unwrap_or_default();
    Ok(hash.get(keys, &rest[arrow + 2..]).map(|value| value.to_vec().into()))
}

/// The pack of a key's elements. Those of a set are in the order of their bytes.
fn elements(keys: &dyn Keyspace, (db, key): KeyIn<'_>) -> Result<Vec<u8>, Stop> {
    let Some(found) = keys.value(db, key) else { return Ok(Vec::new()) };
    let reserve = |len: usize| keys.limits().reserve(found.memory_bytes() + len as u64 * SORTED_BYTES);
    Ok(match found.kind {
        Type::Set => {
            let set = Set::of(found)?;
            reserve(set.len())?;
            let mut members: Vec<_> = set.iter(keys).collect();
            members.sort_unstable_by(pulsing(Ord::cmp));
            pack::of(members)
        }
        Type::SortedSet => {
            let set = SortedSet::of(found)?;
            reserve(set.len())?;
            pack::of(set.iter(keys).map(|(member, _)| member))
        }
        _ => {
            let list = List::of(found)?;
            reserve(list.len())?;
            pack::of(list.iter(keys))
        }
    })
}

fn sort(job: &mut Job<'_>, may_store: bool) -> Result<(), Stop> {
    let (at, sorting, room) = (job.key_in(1)?, Sorting::parse(job.args, may_store)?, job.room);
    let target = sorting.store_at.map(|at| job.key_in(at)).transpose()?;
    let (keys, out) = job.read()?;
    let elements = elements(keys, at)?;
    let sorted = sorting.order(keys, at.0, Pack(&elements))?;
    let gets = if sorting.gets.is_empty() { &[&b"#"[..]] } else { &sorting.gets[..] };
    let mut results =
        sorted.iter().flat_map(|element| gets.iter().map(|pattern| follow(keys, at.0, pattern, element)));
    let Some(target) = target else {
        reply::array_header(out, sorted.len() * gets.len());
        return results.try_for_each(|found| {
            runtime::pulse::work(1);
            value(found?.as_deref(), out);
            room.check(out)
        });
    };
    let (mut stored, mut list) = (Vec::new(), List::default());
    let stored_max = (STORED_REPLIES_MAX * (room.limits.reply_bytes >> 20)) << 20;
    for found in results {
        runtime::pulse::work(1);
        pack::put(&mut stored, &found?.unwrap_or_default());
        if stored.len() > stored_max {
            return Err(format!("ERR SORT stores at most {} MiB", stored_max >> 20).into());
        }
        // The list is packed, edited as one page, and written in pieces.
        room.reserve(stored.len(), 4)?;
    }
    let (keys, out) = job.write()?;
    list.splice(keys, 0..0, Pack(&stored));
    list.store(keys, target, "sortstore");
    count(out, list.len());
    Ok(())
}
