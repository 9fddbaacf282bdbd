//! Hashes.

use net::resp::{INTEGER_BYTES_MAX, format_integer, parse_integer, reply};

use super::numbers::Decimal;
use super::sampling::{Sample, Scan};
use super::{GROWS_FAST, RANDOM, READS, READS_FAST, UNORDERED, WRITES_FAST, length, on_key};
use crate::base::answer::{BULK_BYTES_MIN, count, header, value};
use crate::base::args::element;
use crate::base::errors::Stop;
use crate::base::proto::PAIRS;
use crate::data::types::{Collection, Hash};
use crate::exec::strings::OVERFLOW;
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{Gives, GivesEach, Light, Shows, Unknown};
use crate::spec::Mark;

pub(super) const fn row(name: &'static str, arity: i8, flags: &'static str, key_flags: &'static str) -> Row {
    on_key(name, arity, flags, key_flags).family("hash", "@hash")
}

pub(super) const ROWS: &[Row] = &[
    row("hdel", -3, WRITES_FAST, "RW delete")
        .since("2.0.0", "Removes fields")
        .on_field()
        .short()
        .work(64, Light, remove),
    row("hexists", 3, READS_FAST, "RO").since("2.0.0", "Whether a hash has a field").on_field().short().work(
        65,
        Light,
        |job| get(job, |found, out| count(out, found.is_some().into())),
    ),
    row("hget", 3, READS_FAST, "RO access").since("2.0.0", "The value of a field").on_field().work(
        66,
        Gives,
        |job| get(job, value),
    ),
    row("hgetall", 2, READS, "RO access")
        .tips(UNORDERED)
        .since("2.0.0", "All fields with their values")
        .mark(Mark::ReadsLinearly)
        .work(67, Shows, |job| all(job, b'%', write_pair)),
    row("hincrby", 4, GROWS_FAST, "RW access update")
        .since("2.0.0", "Adds an integer to a field")
        .on_field()
        .short()
        .work(68, Light, add),
    row("hincrbyfloat", 4, GROWS_FAST, "RW access update")
        .since("2.6.0", "Adds a number with a fraction to a field")
        .on_field()
        .work(69, Light, add_fraction),
    row("hkeys", 2, READS, "RO access")
        .tips(UNORDERED)
        .since("2.0.0", "All fields")
        .mark(Mark::ReadsLinearly)
        .work(70, Shows, |job| all(job, b'*', write_field)),
    row("hlen", 2, READS_FAST, "RO").since("2.0.0", "How many fields a hash has").short().work(
        71,
        Light,
        length::<Hash>,
    ),
    row("hmget", -3, READS_FAST, "RO access")
        .since("2.0.0", "The values of fields")
        .mark(Mark::ReadsLinearly)
        .on_field()
        .work(72, GivesEach, get_many),
    row("hmset", -4, GROWS_FAST, "RW update").since("2.0.0", "Sets fields").short().on_field().work(
        73,
        Light,
        |job| set(job, |out, _| reply::ok(out)),
    ),
    row("hrandfield", -2, READS, "RO access").tips(RANDOM).since("6.2.0", "Random fields").work(
        74,
        Unknown,
        |job| {
            let sample = Sample::parse(job.args, "WITHVALUES")?;
            random(job, &sample, |hash: Hash| hash)
        },
    ),
    row("hscan", -3, READS, "RO access")
        .tips(RANDOM)
        .since("2.8.0", "Goes through a hash")
        .work(75, Shows, scan),
    row("hset", -4, GROWS_FAST, "RW update").since("2.0.0", "Sets fields").on_field().short().work(
        76,
        Light,
        |job| set(job, count),
    ),
    row("hsetnx", 4, GROWS_FAST, "RW insert")
        .since("2.0.0", "Sets a field that is new")
        .short()
        .on_field()
        .work(77, Light, set_new),
    row("hstrlen", 3, READS_FAST, "RO")
        .since("3.2.0", "The length of a field's value")
        .on_field()
        .short()
        .work(78, Light, |job| get(job, |found, out| count(out, found.map_or(0, <[u8]>::len)))),
    row("hvals", 2, READS, "RO access")
        .tips(UNORDERED)
        .since("2.0.0", "All values")
        .mark(Mark::ReadsLinearly)
        .work(79, Shows, |job| all(job, b'*', |out, (_, value)| reply::bulk(out, value))),
];

fn write_field(out: &mut Vec<u8>, (field, _): (&[u8], &[u8])) {
    reply::bulk(out, field);
}

fn write_pair(out: &mut Vec<u8>, (field, value): (&[u8], &[u8])) {
    reply::bulk(out, field);
    reply::bulk(out, value);
}

fn get(job: &mut Job<'_>, answer: fn(Option<&[u8]>, &mut Vec<u8>)) -> Result<(), Stop> {
    let field = job.args[2];
    let (hash, keys, out) = job.view::<Hash>()?;
    answer(hash.get(keys, field), out);
    Ok(())
}

fn get_many(job: &mut Job<'_>) -> Result<(), Stop> {
    let (fields, room) = (&job.args[2..], job.room);
    let (hash, keys, out) = job.view::<Hash>()?;
    reply::array_header(out, fields.len());
    room.each(out, fields, |out, field| value(hash.get(keys, field), out))
}

fn all(job: &mut Job<'_>, kind: u8, write: impl Fn(&mut Vec<u8>, (&[u8], &[u8]))) -> Result<(), Stop> {
    let room = job.room;
    let (hash, keys, out) = job.view::<Hash>()?;
    // A map has all bytes of the fields and of their values.
    let bytes = if kind == b'%' { hash.least_bytes() } else { 0 };
    room.expect(out, bytes + hash.len() * BULK_BYTES_MIN)?;
    header(out, kind, hash.len());
    room.each(out, hash.iter(keys), write)
}

fn set(job: &mut Job<'_>, answer: fn(&mut Vec<u8>, usize)) -> Result<(), Stop> {
    let (pairs, []) = job.args[2..].as_chunks::<2>() else { return Err(job.wrong_arity()) };
    pairs.iter().try_for_each(|pair| element(pair))?;
    let (mut hash, at, keys, out) = job.edit::<Hash>()?;
    answer(out, pairs.iter().filter(|[field, value]| hash.set(keys, field, value)).count());
    hash.save(keys, at, "hset");
    Ok(())
}

fn set_new(job: &mut Job<'_>) -> Result<(), Stop> {
    let (field, value) = (job.args[2], job.args[3]);
    element(&[field, value])?;
    let (mut hash, at, keys, out) = job.edit::<Hash>()?;
    let is_new = hash.get(keys, field).is_none() && hash.set(keys, field, value);
    hash.save_counted(keys, at, "hset", is_new.into(), out);
    Ok(())
}

fn remove(job: &mut Job<'_>) -> Result<(), Stop> {
    let fields = &job.args[2..];
    let (mut hash, at, keys, out) = job.edit::<Hash>()?;
    let removed = fields.iter().filter(|field| hash.remove(keys, field)).count();
    hash.save_counted(keys, at, "hdel", removed, out);
    Ok(())
}

fn add(job: &mut Job<'_>) -> Result<(), Stop> {
    let (field, by) = (job.field(2)?, job.integer(3)?);
    let (mut hash, at, keys, out) = job.edit::<Hash>()?;
    let before = hash.get(keys, field).map_or(Some(0), parse_integer);
    let sum = before.ok_or("ERR hash value is not an integer")?.checked_add(by).ok_or(OVERFLOW)?;
    hash.update(keys, field, format_integer(sum, &mut [0; INTEGER_BYTES_MAX]));
    hash.save(keys, at, "hincrby");
    reply::integer(out, sum);
    Ok(())
}

fn add_fraction(job: &mut Job<'_>) -> Result<(), Stop> {
    let (field, by) =
        (job.field(2)?, Decimal::increment(job.dialect(), job.args[3], "ERR value is NaN or Infinity")?);
    let (mut hash, at, keys, out) = job.edit::<Hash>()?;
    let sum = by.added_to(hash.get(keys, field), "ERR hash value is not a float")?;
    hash.update(keys, field, sum.as_bytes());
    hash.save(keys, at, "hincrbyfloat");
    reply::bulk(out, sum.as_bytes());
    Ok(())
}

/// HRANDFIELD, and SRANDMEMBER.
pub(super) fn random<C: Collection>(
    job: &mut Job<'_>,
    sample: &Sample,
    fields: fn(C) -> Hash,
) -> Result<(), Stop> {
    let room = job.room;
    let (found, keys, out) = job.view::<C>()?;
    let hash = fields(found);
    let (len, mut picked) =
        sample.take((keys, room), (hash.len(), hash.iter(keys)), |random| hash.pick(keys, random))?;
    if sample.count.is_none() {
        value(picked.next().map(|(field, _)| field), out);
        return Ok(());
    }
    header(out, if sample.with_values { PAIRS } else { b'*' }, len);
    room.each(out, picked, if sample.with_values { write_pair } else { write_field })
}

fn scan(job: &mut Job<'_>) -> Result<(), Stop> {
    let (scan, dialect) = (Scan::parse(job, Some("NOVALUES"))?, job.dialect());
    let (hash, keys, out) = job.view::<Hash>()?;
    scan.answer(hash.scan(keys, scan.cursor, scan.count, dialect), Some(reply::bulk), out);
    Ok(())
}
