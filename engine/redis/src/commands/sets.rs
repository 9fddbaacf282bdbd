//! Sets.

use std::collections::{BTreeSet, HashSet};

use net::resp::{parse_integer, reply};

use super::sampling::{Sample, Scan};
use super::{GROWS, GROWS_FAST, RANDOM, READS, READS_FAST, UNORDERED, WRITES_FAST, length, no_ops, on_key};
use crate::SYNTAX;
use crate::base::answer::{BULK_BYTES_MIN, Room, count, header, value};
use crate::base::args::{NOT_POSITIVE, Options, at_least, element};
use crate::base::errors::Stop;
use crate::base::hash::sip13;
use crate::base::pack::{self, Pack};
use crate::data::keyspace::Keyspace;
use crate::data::types::{Collection, Set, Within};
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{Light, Pops, Shows, Stores, Unknown};
use crate::spec::{Keys, Mark};

const fn row(name: &'static str, arity: i8, flags: &'static str, key_flags: &'static str) -> Row {
    on_key(name, arity, flags, key_flags).family("set", "@set")
}

const fn combines(name: &'static str, summary: &'static str) -> Row {
    row(name, -2, READS, "RO access").on(Keys::ALL).tips(UNORDERED).since("1.0.0", summary)
}

const fn stores(name: &'static str, summary: &'static str) -> Row {
    row(name, -3, GROWS, "OW update; RO access").on(Keys::ALL).since("1.0.0", summary)
}

pub(super) const ROWS: &[Row] = &[
    row("sadd", -3, GROWS_FAST, "RW insert")
        .since("1.0.0", "Adds members")
        .on_field()
        .no_op(no_ops::add_members)
        .short()
        .work(102, Light, |job| change(job, Set::add)),
    row("scard", 2, READS_FAST, "RO").since("1.0.0", "How many members a set has").short().work(
        103,
        Light,
        length::<Set>,
    ),
    combines("sdiff", "The members that only the first set has")
        .work(104, Shows, |job| show(job, difference)),
    stores("sdiffstore", "Stores the difference of sets").work(105, Stores(0), |job| store(job, difference)),
    combines("sinter", "The members that all sets have").work(106, Shows, |job| show(job, intersection)),
    row("sintercard", -3, "readonly movablekeys", "RO access")
        .on(Keys::COUNTED_FIRST)
        .since("7.0.0", "How many members all sets have")
        .short()
        .work(107, Light, count_common),
    stores("sinterstore", "Stores the intersection of sets")
        .work(108, Stores(0), |job| store(job, intersection)),
    row("sismember", 3, READS_FAST, "RO")
        .since("1.0.0", "Whether a set has a member")
        .on_field()
        .short()
        .work(109, Light, |job| contains(job, false)),
    row("smembers", 2, READS, "RO access")
        .tips(UNORDERED)
        .since("1.0.0", "All members")
        .mark(Mark::ReadsLinearly)
        .work(110, Shows, |job| show(job, difference)),
    row("smismember", -3, READS_FAST, "RO access")
        .since("6.2.0", "Which of some members a set has")
        .on_field()
        .work(111, Light, |job| contains(job, true)),
    row("smove", 4, WRITES_FAST, "RW access delete; RW insert")
        .on(Keys::TWO)
        .since("1.0.0", "Moves a member to another set")
        .on_field_at(1)
        .work(112, Light, move_member),
    row("spop", -2, WRITES_FAST, "RW access delete")
        .tips(RANDOM)
        .since("1.0.0", "Takes random members")
        .no_op(no_ops::pop)
        .work(113, Pops, pop),
    row("srandmember", -2, READS, "RO access")
        .tips(RANDOM)
        .since("1.0.0", "Random members")
        .brief_up_to(1)
        .work(114, Unknown, random),
    row("srem", -3, WRITES_FAST, "RW delete").since("1.0.0", "Removes members").on_field().short().work(
        115,
        Light,
        |job| change(job, Set::remove),
    ),
    row("sscan", -3, READS, "RO access")
        .tips(RANDOM)
        .since("2.8.0", "Goes through a set")
        .work(116, Shows, scan),
    combines("sunion", "The members that any set has").work(117, Shows, |job| show(job, union)),
    stores("sunionstore", "Stores the union of sets").work(118, Stores(0), |job| store(job, union)),
];

/// Redis keeps up to so many integers in their order, and programs have come to expect that.
pub(super) const INTEGERS_MAX: usize = 512;

fn change(job: &mut Job<'_>, change: fn(&mut Set, &mut dyn Keyspace, &[u8]) -> bool) -> Result<(), Stop> {
    let (members, event) = (&job.args[2..], job.name);
    members.chunks(1).try_for_each(element)?;
    let (mut set, at, keys, out) = job.edit::<Set>()?;
    let changed = members.iter().filter(|member| change(&mut set, keys, member)).count();
    set.save_counted(keys, at, event, changed, out);
    Ok(())
}

fn contains(job: &mut Job<'_>, in_array: bool) -> Result<(), Stop> {
    let members = &job.args[2..];
    let (set, keys, out) = job.view::<Set>()?;
    if in_array {
        reply::array_header(out, members.len());
    }
    members.iter().for_each(|member| count(out, set.contains(keys, member).into()));
    Ok(())
}

fn move_member(job: &mut Job<'_>) -> Result<(), Stop> {
    let (to, member) = (job.key_in(2)?, job.args[3]);
    let (mut source, from, keys, out) = job.edit::<Set>()?;
    let mut target = if source.is_empty() { Set::default() } else { Set::open(keys, to)? };
    count(out, source.contains(keys, member).into());
    if from != to && source.remove(keys, member) {
        source.save(keys, from, "srem");
        if target.add(keys, member) {
            target.save(keys, to, "sadd");
        }
    }
    Ok(())
}

fn pop(job: &mut Job<'_>) -> Result<(), Stop> {
    Options(job.args.get(3..).unwrap_or_default()).end()?;
    let (asked, room) =
        (job.args.get(2).map(|count| at_least(count, 0, NOT_POSITIVE)).transpose()?, job.room);
    let (mut set, at, keys, out) = job.edit::<Set>()?;
    let len = asked.unwrap_or(1).min(set.len());
    match asked {
        Some(_) => header(out, b'~', len),
        None if len == 0 => value(None, out),
        None => {}
    }
    if len == 0 {
        return Ok(());
    }
    room.reserve(set.len().min(3 * len), 2 * size_of::<(u64, &[u8])>())?;
    let seed = keys.draw() ^ keys.now_ms().rotate_left(24);
    let chosen = choose(&set, keys, len, seed);
    room.each(out, chosen.iter().copied(), reply::bulk)?;
    let taken = pack::of(chosen);
    for member in Pack(&taken) {
        set.remove(keys, member);
    }
    set.save(keys, at, "spop");
    Ok(())
}

/// Different members, by a seed alone: every replica of every release must choose the same.
fn choose<'s>(set: &'s Set, keys: &'s dyn Keyspace, count: usize, seed: u64) -> Vec<&'s [u8]> {
    let mut random =
        (0..=u64::MAX).map(|step| sip13([seed.to_le_bytes(), step.to_le_bytes()].as_flattened()));
    if count == 1 {
        return random
            .next()
            .and_then(|random| set.0.pick(keys, random))
            .map(|(member, _)| member)
            .into_iter()
            .collect();
    }
    if count > set.len() / 3 {
        let mut all: Vec<_> = random.zip(set.iter(keys)).collect();
        all.sort_unstable_by(crate::base::limits::pulsing(Ord::cmp));
        return all.into_iter().take(count).map(|(_, member)| member).collect();
    }
    let mut seen = HashSet::with_capacity(count);
    let picked = random.take(8 * count).map_while(|random| Some(set.0.pick(keys, random)?.0));
    picked.chain(set.iter(keys)).filter(|member| seen.insert(*member)).take(count).collect()
}

fn random(job: &mut Job<'_>) -> Result<(), Stop> {
    Options(job.args.get(3..).unwrap_or_default()).end()?;
    super::hashes::random(job, &Sample::parse(job.args, "")?, |set: Set| set.0)
}

fn scan(job: &mut Job<'_>) -> Result<(), Stop> {
    let (scan, dialect) = (Scan::parse(job, None)?, job.dialect());
    let (set, keys, out) = job.view::<Set>()?;
    scan.answer(set.0.scan(keys, scan.cursor, scan.count, dialect), None, out);
    Ok(())
}

/// What a member takes while sets are combined, and beside its bytes in a set that is stored.
const COMBINED_BYTES: usize = 64;
const STORED_BYTES: usize = 96;

/// A union of up to this many sets compares each with those before it, and remembers no member.
pub(super) const FEW_SETS_MAX: usize = 4;

type Members<'s> = Box<dyn Iterator<Item = &'s [u8]> + 's>;
type Combine = for<'s> fn(&'s [Set], &'s dyn Keyspace) -> Members<'s>;

fn difference<'s>(sets: &'s [Set], keys: &'s dyn Keyspace) -> Members<'s> {
    sets[0].filter(keys, Within::None, &sets[1..])
}

fn intersection<'s>(sets: &'s [Set], keys: &'s dyn Keyspace) -> Members<'s> {
    let mut others: Vec<&Set> = sets.iter().collect();
    others.sort_by_key(|set| set.len());
    others.remove(0).filter(keys, Within::All, others)
}

fn union<'s>(sets: &'s [Set], keys: &'s dyn Keyspace) -> Members<'s> {
    if sets.len() <= FEW_SETS_MAX {
        return Box::new(
            (0..sets.len()).flat_map(move |at| sets[at].filter(keys, Within::None, &sets[..at])),
        );
    }
    // A hash table of millions would grow in one step, without a pulse.
    let mut seen = BTreeSet::new();
    let members = sets.iter().flat_map(move |set| set.iter(keys)).inspect(|_| runtime::pulse::work(8));
    Box::new(members.filter(move |member| seen.insert(*member)))
}

fn open_all(keys: &dyn Keyspace, db: u8, names: &[&[u8]]) -> Result<Vec<Set>, Stop> {
    names.iter().map(|key| Set::open(keys, (db, key))).collect()
}

fn show(job: &mut Job<'_>, combine: Combine) -> Result<(), Stop> {
    let (db, names, room) = (job.db, &job.args[1..], job.room);
    let (keys, out) = job.read()?;
    let sets = open_all(keys, db, names)?;
    if let [set] = &sets[..]
        && set.len() > INTEGERS_MAX
    {
        room.expect(out, set.0.least_bytes() + set.len() * BULK_BYTES_MIN)?;
        header(out, b'~', set.len());
        return room.each(out, set.iter(keys), reply::bulk);
    }
    write_members(room.collect(combine(&sets, keys), |_| COMBINED_BYTES)?, room, out)
}

fn write_members(mut members: Vec<&[u8]>, room: Room, out: &mut Vec<u8>) -> Result<(), Stop> {
    if members.len() <= INTEGERS_MAX && members.iter().all(|member| parse_integer(member).is_some()) {
        members.sort_by_cached_key(|member| parse_integer(member));
    }
    header(out, b'~', members.len());
    room.each(out, members, reply::bulk)
}

fn store(job: &mut Job<'_>, combine: Combine) -> Result<(), Stop> {
    let (at, names, event) = (job.key_in(1)?, &job.args[2..], job.name);
    let (room, (keys, out)) = (job.room, job.write()?);
    let sets = open_all(keys, at.0, names)?;
    let bytes_of = |member: &&[u8]| COMBINED_BYTES + STORED_BYTES + 2 * member.len();
    let (members, mut set) = (pack::of(room.collect(combine(&sets, keys), bytes_of)?), Set::default());
    count(out, Pack(&members).filter(|member| set.0.set(keys, member, b"")).count());
    set.store(keys, at, event);
    Ok(())
}

fn count_common(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, len) = (job.db, at_least(job.args[1], 1, "ERR numkeys should be greater than 0")?);
    let too_many = "ERR Number of keys can't be greater than number of args";
    let (names, options) = job.args[2..].split_at_checked(len).ok_or(too_many)?;
    let limit = limit(Options(options))?;
    let (keys, out) = job.read()?;
    count(out, intersection(&open_all(keys, db, names)?, keys).take(limit).count());
    Ok(())
}

/// The options of SINTERCARD and ZINTERCARD: how far to count.
pub(super) fn limit(mut options: Options<'_, '_>) -> Result<usize, Stop> {
    let mut limit = 0;
    while !options.is_empty() {
        let [asked] = options.take("LIMIT").ok_or(SYNTAX)?;
        limit = at_least(asked, 0, "ERR LIMIT can't be negative")?;
    }
    Ok(if limit == 0 { usize::MAX } else { limit })
}
