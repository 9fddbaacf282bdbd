//! Lists.

use std::ops::Range;

use net::resp::reply;

use super::pops::{EndNames, Pop, end};
use super::{GROWS, GROWS_FAST, READS, READS_FAST, WRITES, WRITES_FAST, length, no_ops, on_key};
use crate::SYNTAX;
use crate::base::answer::{BULK_BYTES_MIN, Room, count, no_array, number, value};
use crate::base::args::{
    NOT_POSITIVE, Options, at_least, element, integer, magnitude, ranks, symmetric, timeout,
};
use crate::base::dialect::Dialect;
use crate::base::errors::Stop;
use crate::base::events::Class;
use crate::data::keyspace::{Expires, Keyspace, Type};
use crate::data::types::End::{self, Back, Front};
use crate::data::types::{Collection, KeyIn, List, Tip};
use crate::exec::waiting::{Want, Wants};
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{Filters, Gives, Light, Pops, Shifts, Shows, Takes, Trims};
use crate::spec::{Keys, Mark};

const ENDS: EndNames = ["LEFT", "RIGHT"];
const TAKES: &str = "RW access delete";

const fn row(name: &'static str, arity: i8, flags: &'static str, key_flags: &'static str) -> Row {
    on_key(name, arity, flags, key_flags).family("list", "@list")
}

const fn moves(name: &'static str, arity: i8) -> Row {
    row(name, arity, GROWS, "RW access delete; RW insert").on(Keys::TWO)
}

const fn moves_blocking(name: &'static str, arity: i8) -> Row {
    moves(name, arity).flags("write denyoom blocking").blocks(|args| {
        Ok(Some(Wants {
            claims_after_ms: None,
            keys: vec![(args[1], Want::Element)],
            timeout: timeout(Dialect::Redis8, args[args.len() - 1])?,
        }))
    })
}

const fn pops_blocking(name: &'static str) -> Row {
    row(name, -3, "write blocking", TAKES)
        .on(Keys::BEFORE_ONE)
        .blocks(|args| Ok(Pop::one(Dialect::Redis8, args, Front)?.wants(&Want::Element)))
}

pub(super) const ROWS: &[Row] =
    &[
        moves_blocking("blmove", 6)
            .since("6.2.0", "Moves an element to another list, or waits for one")
            .work(80, Shifts, move_as_told),
        row("blmpop", -5, "write blocking movablekeys", TAKES)
            .on(Keys::COUNTED)
            .since("7.0.0", "Takes elements from the first list that has some, or waits")
            .blocks(|args| Ok(Pop::many_blocking(Dialect::Redis8, args, ENDS)?.wants(&Want::Element)))
            .work(81, Takes, |job| pop_any(job, &Pop::many_blocking(job.dialect(), job.args, ENDS)?)),
        pops_blocking("blpop").since("2.0.0", "Takes the first element, or waits for one").work(
            82,
            Takes,
            |job| pop_any(job, &Pop::one(job.dialect(), job.args, Front)?),
        ),
        pops_blocking("brpop").since("2.0.0", "Takes the last element, or waits for one").work(
            83,
            Takes,
            |job| pop_any(job, &Pop::one(job.dialect(), job.args, Back)?),
        ),
        moves_blocking("brpoplpush", 4)
            .since("2.2.0", "Moves the last element to the front of a list, or waits for one")
            .work(84, Shifts, |job| move_element(job, (Back, Front), 3)),
        row("lindex", 3, READS, "RO access").since("1.0.0", "The element at an index").work(85, Gives, get),
        row("linsert", 5, GROWS, "RW insert")
            .since("2.2.0", "Inserts next to an element")
            .work(86, Light, insert),
        row("llen", 2, READS_FAST, "RO").since("1.0.0", "The length of a list").short().work(
            87,
            Light,
            length::<List>,
        ),
        moves("lmove", 5)
            .since("6.2.0", "Moves an element to another list")
            .no_op(no_ops::move_element::<4>)
            .work(88, Shifts, move_as_told),
        row("lmpop", -4, "write movablekeys", TAKES)
            .on(Keys::COUNTED_FIRST)
            .since("7.0.0", "Takes elements from the first list that has some")
            .brief_up_to(3)
            .work(89, Takes, |job| pop_any(job, &Pop::many(job.args, ENDS)?)),
        row("lpop", -2, WRITES_FAST, TAKES)
            .since("1.0.0", "Takes the first elements")
            .no_op(no_ops::pop)
            .work(90, Pops, |job| pop(job, Front)),
        row("lpos", -3, READS, "RO access")
            .since("6.0.6", "The indexes of an element")
            .mark(Mark::ReadsLinearly)
            .work(91, Shows, positions),
        row("lpush", -3, GROWS_FAST, "RW insert").since("1.0.0", "Prepends elements").short().work(
            92,
            Light,
            |job| push(job, Front, true),
        ),
        row("lpushx", -3, GROWS_FAST, "RW insert")
            .since("2.2.0", "Prepends elements to a list that exists")
            .work(93, Light, |job| push(job, Front, false)),
        row("lrange", 4, READS, "RO access")
            .since("1.0.0", "A range of elements")
            .mark(Mark::ReadsLinearly)
            .work(94, Shows, range),
        row("lrem", 4, WRITES, "RW delete")
            .since("1.0.0", "Removes elements by value")
            .short()
            .work(95, Filters, remove),
        row("lset", 4, GROWS, "RW update")
            .since("1.0.0", "Sets the element at an index")
            .brief_up_to(3)
            .work(96, Light, set),
        row("ltrim", 4, WRITES, "RW delete")
            .since("1.0.0", "Keeps only a range of elements")
            .short()
            .work(97, Trims, trim),
        row("rpop", -2, WRITES_FAST, TAKES)
            .since("1.0.0", "Takes the last elements")
            .no_op(no_ops::pop)
            .work(98, Pops, |job| pop(job, Back)),
        moves("rpoplpush", 3)
            .since("1.2.0", "Moves the last element to the front of a list")
            .no_op(no_ops::move_element::<2>)
            .work(99, Shifts, |job| move_element(job, (Back, Front), 3)),
        row("rpush", -3, GROWS_FAST, "RW insert").since("1.0.0", "Appends elements").short().work(
            100,
            Light,
            |job| push(job, Back, true),
        ),
        row("rpushx", -3, GROWS_FAST, "RW insert")
            .since("2.2.0", "Appends elements to a list that exists")
            .work(101, Light, |job| push(job, Back, false)),
    ];

fn push_event(end: End) -> &'static str {
    if end == Front { "lpush" } else { "rpush" }
}

fn pop_event(end: End) -> &'static str {
    if end == Front { "lpop" } else { "rpop" }
}

/// Puts back what a [`Tip`] has made.
fn put(keys: &mut dyn Keyspace, (db, key): KeyIn<'_>, list: &[u8], event: &'static str) {
    keys.put_value(db, key, Type::List, list, Expires::AsBefore);
    keys.notify(Class::List, event, db, key);
}

fn push(job: &mut Job<'_>, end: End, creates: bool) -> Result<(), Stop> {
    let elements = &job.args[2..];
    elements.chunks(1).try_for_each(element)?;
    let (at, (keys, out)) = (job.key_in(1)?, job.write()?);
    let found = keys.value(at.0, at.1);
    if let [element] = elements
        && let Some(tip) = found.and_then(|found| Tip::of(found, end))
        && let Some(pushed) = tip.pushed(element)
    {
        count(out, tip.total + 1);
        put(keys, at, &pushed, push_event(end));
        return Ok(());
    }
    let mut list = found.map(List::of).transpose()?.unwrap_or_default();
    if creates || !list.is_empty() {
        list.push(keys, end, elements);
        list.save(keys, at, push_event(end));
    }
    count(out, list.len());
    Ok(())
}

/// Takes elements from a list that has some: one, or an array of up to `count`.
fn take(
    (at, mut list): (KeyIn<'_>, List),
    (end, count): (End, Option<usize>),
    keys: &mut dyn Keyspace,
    room: Room,
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    let ranks = end.ranks(count.unwrap_or(1), list.len());
    if count.is_some() {
        reply::array_header(out, ranks.len());
    }
    room.each(out, list.range(keys, ranks.clone(), end), reply::bulk)?;
    if !ranks.is_empty() {
        list.remove(keys, ranks);
        list.save(keys, at, pop_event(end));
    }
    Ok(())
}

fn pop(job: &mut Job<'_>, end: End) -> Result<(), Stop> {
    if job.args.len() > 3 {
        return Err(job.wrong_arity());
    }
    let (count, room) =
        (job.args.get(2).map(|count| at_least(count, 0, NOT_POSITIVE)).transpose()?, job.room);
    let (at, (keys, out)) = (job.key_in(1)?, job.write()?);
    let found = keys.value(at.0, at.1);
    if let Some((element, popped)) =
        found.filter(|_| count.is_none()).and_then(|found| Tip::of(found, end)?.popped())
    {
        room.each(out, [element], reply::bulk)?;
        put(keys, at, &popped, pop_event(end));
        return Ok(());
    }
    let list = found.map(List::of).transpose()?.unwrap_or_default();
    match count {
        _ if !list.is_empty() => take((at, list), (end, count), keys, room, out)?,
        Some(_) => no_array(out),
        None => value(None, out),
    }
    Ok(())
}

fn pop_any(job: &mut Job<'_>, pop: &Pop<'_, '_>) -> Result<(), Stop> {
    let (db, room, skipped) = (job.db, job.room, job.skipped);
    let (keys, out) = job.write()?;
    let Some((at, list)) = pop.source(keys, db, skipped)? else {
        no_array(out);
        return Ok(());
    };
    reply::array_header(out, 2);
    reply::bulk(out, at.1);
    take((at, list), (pop.end, pop.count), keys, room, out)
}

fn move_as_told(job: &mut Job<'_>) -> Result<(), Stop> {
    move_element(job, (end(job.args[3], ENDS)?, end(job.args[4], ENDS)?), 5)
}

fn move_element(job: &mut Job<'_>, (from_end, to_end): (End, End), timeout_at: usize) -> Result<(), Stop> {
    job.args.get(timeout_at).map(|arg| timeout(job.dialect(), arg)).transpose()?;
    let (from, to, room, is_skipped) = (job.key_in(1)?, job.key_in(2)?, job.room, job.skipped == [true]);
    let (keys, out) = job.write()?;
    let mut source = if is_skipped { List::default() } else { List::open(keys, from)? };
    let ranks = from_end.ranks(1, source.len());
    let element = source.range(keys, ranks.clone(), from_end).next().map(<[u8]>::to_vec);
    value(element.as_deref(), out);
    room.check(out)?;
    let Some(element) = element else { return Ok(()) };
    let mut target = List::open(keys, to)?;
    source.remove(keys, ranks);
    if from == to {
        source.push(keys, to_end, &[element]);
        keys.notify(Class::List, push_event(to_end), to.0, to.1);
    } else {
        target.push(keys, to_end, &[element]);
        target.save(keys, to, push_event(to_end));
    }
    source.save(keys, from, pop_event(from_end));
    Ok(())
}

fn range(job: &mut Job<'_>) -> Result<(), Stop> {
    let (first, last, room) = (job.integer(2)?, job.integer(3)?, job.room);
    let (list, keys, out) = job.view::<List>()?;
    let ranks = ranks(first, last, list.len());
    room.expect(out, ranks.len().saturating_mul(BULK_BYTES_MIN))?;
    reply::array_header(out, ranks.len());
    room.each(out, list.range(keys, ranks, Front), reply::bulk)
}

/// The one rank that an index names, or none.
fn index(arg: &[u8], list: &List) -> Result<Range<usize>, Stop> {
    let index = if list.is_empty() { 0 } else { integer(arg)? };
    Ok(ranks(index, index, list.len()))
}

fn get(job: &mut Job<'_>) -> Result<(), Stop> {
    let arg = job.args[2];
    let (list, keys, out) = job.view::<List>()?;
    value(list.range(keys, index(arg, &list)?, Front).next(), out);
    Ok(())
}

fn set(job: &mut Job<'_>) -> Result<(), Stop> {
    let (arg, new) = (job.args[2], &job.args[3..]);
    element(new)?;
    let (mut list, at, keys, out) = job.edit::<List>()?;
    let ranks = index(arg, &list)?;
    if ranks.is_empty() {
        return Err(if list.is_empty() { "ERR no such key" } else { "ERR index out of range" }.into());
    }
    list.splice(keys, ranks, new);
    list.save(keys, at, "lset");
    reply::ok(out);
    Ok(())
}

fn insert(job: &mut Job<'_>) -> Result<(), Stop> {
    let (side, pivot, new) = (end(job.args[2], ["BEFORE", "AFTER"])?, job.args[3], &job.args[4..]);
    element(new)?;
    let (mut list, at, keys, out) = job.edit::<List>()?;
    let Some(rank) = matches(&list, keys, pivot, Front, usize::MAX).next() else {
        reply::integer(out, if list.is_empty() { 0 } else { -1 });
        return Ok(());
    };
    let rank = rank + usize::from(side == Back);
    list.splice(keys, rank..rank, new);
    list.save_counted(keys, at, "linsert", list.len(), out);
    Ok(())
}

/// The ranks of an element among the `depth` outermost, from that end on.
fn matches<'l>(
    list: &'l List,
    keys: &'l dyn Keyspace,
    sought: &'l [u8],
    from: End,
    depth: usize,
) -> impl Iterator<Item = usize> + 'l {
    let elements = list.range(keys, from.ranks(depth, list.len()), from).enumerate();
    let found = elements.filter(move |(_, element)| *element == sought);
    found.map(move |(step, _)| if from == Front { step } else { list.len() - 1 - step })
}

/// A limit of which 0 is none.
fn or_all(limit: usize) -> usize {
    if limit == 0 { usize::MAX } else { limit }
}

fn remove(job: &mut Job<'_>) -> Result<(), Stop> {
    let (asked, sought, room) = (job.integer(2)?, job.args[3], job.room);
    let (mut list, at, keys, out) = job.edit::<List>()?;
    let found = matches(&list, keys, sought, if asked < 0 { Back } else { Front }, usize::MAX);
    let mut found = room.collect(found.take(or_all(magnitude(asked))), size_of_val)?;
    found.sort_unstable();
    for run in found.chunk_by(|a, b| a + 1 == *b).rev() {
        list.remove(keys, run[0]..run[0] + run.len());
    }
    list.save_counted(keys, at, "lrem", found.len(), out);
    Ok(())
}

fn trim(job: &mut Job<'_>) -> Result<(), Stop> {
    let (first, last) = (job.integer(2)?, job.integer(3)?);
    let (mut list, at, keys, out) = job.edit::<List>()?;
    if !list.is_empty() {
        let kept = ranks(first, last, list.len());
        list.remove(keys, kept.end..list.len());
        list.remove(keys, 0..kept.start);
        list.save(keys, at, "ltrim");
    }
    reply::ok(out);
    Ok(())
}

const RANK_ZERO: &str = "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list";

fn positions(job: &mut Job<'_>) -> Result<(), Stop> {
    let (sought, mut options, room) = (job.args[2], Options(&job.args[3..]), job.room);
    let (mut nth, mut most, mut depth) = (1, None, 0);
    while !options.is_empty() {
        if let Some([arg]) = options.take("RANK") {
            nth = Some(symmetric(arg)?).filter(|nth| *nth != 0).ok_or(RANK_ZERO)?;
        } else if let Some([arg]) = options.take("COUNT") {
            most = Some(at_least(arg, 0, "ERR COUNT can't be negative")?);
        } else {
            let [arg] = options.take("MAXLEN").ok_or(SYNTAX)?;
            depth = at_least(arg, 0, "ERR MAXLEN can't be negative")?;
        }
    }
    let (list, keys, out) = job.view::<List>()?;
    let mut found = matches(&list, keys, sought, if nth < 0 { Back } else { Front }, or_all(depth))
        .skip(magnitude(nth) - 1);
    let Some(most) = most else {
        number(out, found.next());
        return Ok(());
    };
    let found = room.collect(found.take(or_all(most)), size_of_val)?;
    reply::array_header(out, found.len());
    room.each(out, found, count)
}
