//! The commands on hashes that have a list of `FIELDS`: the deadlines of fields, and HGETDEL.

use std::collections::BTreeSet;
use std::num::NonZeroU64;

use net::resp::{parse_integer, reply};

use super::expiry::Unit::{self, Milliseconds, MillisecondsSince1970, Seconds, SecondsSince1970};
use super::expiry::{AskedTime, Conditions, invalid};
use super::{GROWS_FAST, RANDOM, READS_FAST, WRITES_FAST};
use crate::base::answer::{count, number, value};
use crate::base::args::{Options, at_least, element, integer, is, text};
use crate::base::errors::Stop;
use crate::base::events::Class;
use crate::base::limits::FIELD_DEADLINE_MS_MAX;
use crate::data::keyspace::Keyspace;
use crate::data::types::{Collection, Hash};
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{GivesEach, Light};

const fn row(name: &'static str, arity: i8, flags: &'static str, key_flags: &'static str) -> Row {
    super::hashes::row(name, arity, flags, key_flags).level(3)
}

const fn sets(name: &'static str, summary: &'static str) -> Row {
    row(name, -6, WRITES_FAST, "RW update").since("7.4.0", summary).on_field_at(3)
}

const fn tells(name: &'static str, tips: &'static str, summary: &'static str) -> Row {
    row(name, -5, READS_FAST, "RO access").tips(tips).since("7.4.0", summary).on_field_at(2)
}

pub(super) const ROWS: &[Row] = &[
    sets("hexpire", "Has fields expire after seconds").work(171, Light, |job| expire(job, Seconds)),
    sets("hexpireat", "Has fields expire at a time in seconds since 1970")
        .work(172, Light, |job| expire(job, SecondsSince1970)),
    sets("hpexpire", "Has fields expire after milliseconds")
        .work(173, Light, |job| expire(job, Milliseconds)),
    sets("hpexpireat", "Has fields expire at a time in milliseconds since 1970")
        .work(174, Light, |job| expire(job, MillisecondsSince1970)),
    tells("httl", RANDOM, "Seconds until fields expire").work(175, Light, |job| tell(job, Seconds)),
    tells("hpttl", RANDOM, "Milliseconds until fields expire")
        .work(176, Light, |job| tell(job, Milliseconds)),
    tells("hexpiretime", "", "When fields expire, in seconds since 1970")
        .work(177, Light, |job| tell(job, SecondsSince1970)),
    tells("hpexpiretime", "", "When fields expire, in milliseconds since 1970")
        .work(178, Light, |job| tell(job, MillisecondsSince1970)),
    row("hpersist", -5, WRITES_FAST, "RW update")
        .since("7.4.0", "Has fields never expire")
        .on_field_at(2)
        .work(179, Light, persist),
    row("hgetex", -5, WRITES_FAST, "RW access update")
        .since("8.0.0", "The values of fields, and sets when they expire")
        .on_field_at(4)
        .work(180, GivesEach, |job| {
            let asked = Extended::parse(job, 1)?;
            get(job, asked.words, asked.change.unwrap_or(Change::Keep))
        }),
    row("hsetex", -6, GROWS_FAST, "RW update")
        .since("8.0.0", "Sets fields, and when they expire")
        .short()
        .on_field_at(4)
        .work(181, Light, set),
    row("hgetdel", -5, WRITES_FAST, "RW access delete")
        .since("8.0.0", "The values of fields, which are removed")
        .on_field_at(2)
        .work(182, GivesEach, |job| get(job, only_fields(job)?, Change::Remove)),
];

/// The answers for a field that does not exist, and for one without a deadline.
const NO_FIELD: i64 = -2;
const NO_DEADLINE: i64 = -1;

const NO_FIELDS: &str = "ERR missing FIELDS argument";

type Words<'j> = &'j [&'j [u8]];

/// What becomes of a field's deadline. `T` is the time as it was asked for, or as the group has it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change<T> {
    Keep,
    Persist,
    At(T),
    /// The field goes.
    Remove,
}

impl Change<AskedTime> {
    fn in_group(self, keys: &dyn Keyspace, name: &str) -> Result<Change<NonZeroU64>, Stop> {
        Ok(match self {
            Change::Keep => Change::Keep,
            Change::Persist => Change::Persist,
            Change::Remove => Change::Remove,
            Change::At(asked) => Change::until(keys, deadline(asked, keys, name)?),
        })
    }
}

impl Change<NonZeroU64> {
    fn until(keys: &dyn Keyspace, at: NonZeroU64) -> Self {
        if at.get() > keys.now_ms() { Change::At(at) } else { Change::Remove }
    }

    /// Changes a field that exists. Answers whether that is an event.
    fn apply(self, hash: &mut Hash, keys: &mut dyn Keyspace, field: &[u8]) -> bool {
        match self {
            Change::Keep => false,
            Change::Persist => hash.set_deadline(keys, field, None).is_some(),
            Change::At(at) => {
                hash.set_deadline(keys, field, Some(at));
                true
            }
            Change::Remove => hash.remove(keys, field),
        }
    }

    fn event(self) -> &'static str {
        match self {
            Change::Keep | Change::Persist => "hpersist",
            Change::At(_) => "hexpire",
            Change::Remove => "hdel",
        }
    }
}

fn asked_time(unit: Unit, arg: &[u8], job: &Job<'_>) -> Result<AskedTime, Stop> {
    if integer(arg)? < 0 { Err("ERR invalid expire time, must be >= 0".into()) } else { unit.time(arg, job) }
}

fn deadline(asked: AskedTime, keys: &dyn Keyspace, name: &str) -> Result<NonZeroU64, Stop> {
    let at = asked.in_group(keys, name)?;
    if keys.to_wall_ms(at.get()) > FIELD_DEADLINE_MS_MAX { Err(invalid(name)) } else { Ok(at) }
}

/// The fields of a command that has no other option.
fn only_fields<'j>(job: &Job<'j>) -> Result<Words<'j>, Stop> {
    if !job.is(2, "FIELDS") {
        return Err("ERR Mandatory argument FIELDS is missing or not at the right position".into());
    }
    if at_least(job.args[3], 1, "ERR Number of fields must be a positive integer")? != job.args.len() - 4 {
        return Err("ERR The `numfields` parameter must match the number of arguments".into());
    }
    Ok(&job.args[4..])
}

/// Takes the word FIELDS. Any other word is refused, and so is a second list.
fn begin_fields(options: &mut Options<'_, '_>, known: Words<'_>) -> Result<(), Stop> {
    match options.flag("FIELDS") {
        true if known.is_empty() => Ok(()),
        true => Err("ERR FIELDS keyword specified multiple times".into()),
        false => Err(format!("ERR unknown argument: {}", text(options.0[0])).into()),
    }
}

/// Takes a count of fields, and `each` words for each of them.
fn take_fields<'j>(
    options: &mut Options<'j, 'j>,
    each: usize,
    bad_count: &'static str,
) -> Result<Words<'j>, Stop> {
    let len = options.0.split_off_first().and_then(|len| i32::try_from(parse_integer(len)?).ok());
    let len = len.filter(|len| *len > 0).ok_or(bad_count)?.unsigned_abs() as usize;
    Ok(options.0.split_off(..len * each).ok_or("ERR wrong number of arguments")?)
}

fn expire(job: &mut Job<'_>, unit: Unit) -> Result<(), Stop> {
    let (name, asked) = (job.name, asked_time(unit, job.args[2], job)?);
    let (mut options, mut fields, mut flags) = (Options(&job.args[3..]), Words::default(), Vec::new());
    while !options.is_empty() {
        if let Some(flag) = ["NX", "XX", "GT", "LT"].into_iter().find(|flag| options.flag(flag)) {
            flags.push(flag.as_bytes());
            continue;
        }
        begin_fields(&mut options, fields)?;
        if options.0.len() < 2 {
            return Err("ERR FIELDS requires at least numfields and one field argument".into());
        }
        fields = take_fields(&mut options, 1, "ERR Parameter `numFields` should be greater than 0")?;
    }
    fields.first().ok_or(NO_FIELDS)?;
    if flags.iter().any(|flag| *flag != flags[0]) {
        return Err("ERR Multiple condition flags specified".into());
    }
    let conditions = Conditions::parse(&flags)?;
    let (mut hash, key, keys, out) = job.edit::<Hash>()?;
    let at = deadline(asked, keys, name)?;
    let (change, mut has_changed) = (Change::until(keys, at), false);
    reply::array_header(out, fields.len());
    for field in fields {
        let answer = match hash.get(keys, field) {
            None => NO_FIELD,
            Some(_) if !conditions.hold(hash.deadline(keys, field), at) => 0,
            Some(_) => {
                has_changed |= change.apply(&mut hash, keys, field);
                if change == Change::Remove { 2 } else { 1 }
            }
        };
        reply::integer(out, answer);
    }
    if has_changed {
        hash.save(keys, key, change.event());
    }
    Ok(())
}

fn persist(job: &mut Job<'_>) -> Result<(), Stop> {
    let (fields, mut has_changed) = (only_fields(job)?, false);
    let (mut hash, key, keys, out) = job.edit::<Hash>()?;
    reply::array_header(out, fields.len());
    for field in fields {
        let answer = match hash.get(keys, field) {
            None => NO_FIELD,
            Some(_) => hash.set_deadline(keys, field, None).map_or(NO_DEADLINE, |_| 1),
        };
        has_changed |= answer == 1;
        reply::integer(out, answer);
    }
    if has_changed {
        hash.save(keys, key, Change::Persist.event());
    }
    Ok(())
}

fn tell(job: &mut Job<'_>, unit: Unit) -> Result<(), Stop> {
    let (fields, start_ms, room) = (only_fields(job)?, job.ttl_start_ms(), job.room);
    let (hash, keys, out) = job.view::<Hash>()?;
    reply::array_header(out, fields.len());
    room.each(out, fields, |out, field| match hash.get(keys, field).map(|_| hash.deadline(keys, field)) {
        None => reply::integer(out, NO_FIELD),
        Some(None) => reply::integer(out, NO_DEADLINE),
        Some(Some(at)) => number(out, Some(unit.shown_ms(keys, at, start_ms).div_ceil(unit.ms().into()))),
    })
}

/// The options of HGETEX and HSETEX.
#[derive(Default)]
struct Extended<'j> {
    /// The fields; for HSETEX each with its value.
    words: Words<'j>,
    change: Option<Change<AskedTime>>,
    /// Whether all fields must exist, or none.
    fields_exist: Option<bool>,
    /// Whether the key must exist. Only Valkey has this option.
    key_exists: Option<bool>,
}

impl<'j> Extended<'j> {
    /// A field has `each` words: 1 for HGETEX, 2 for HSETEX.
    fn parse(job: &Job<'j>, each: usize) -> Result<Extended<'j>, Stop> {
        let (mut asked, mut options, sets) = (Extended::default(), Options(&job.args[2..]), each == 2);
        let (timeless, its_change) =
            if sets { ("KEEPTTL", Change::Keep) } else { ("PERSIST", Change::Persist) };
        let only_one = |of: &str| Stop::from(format!("ERR Only one of {of} arguments can be specified"));
        while let Some(&word) = options.0.first() {
            let unit = Unit::of_option(word);
            if (unit.is_some() || is(word, timeless)) && asked.change.is_some() {
                return Err(only_one(&format!("EX, PX, EXAT, PXAT or {timeless}")));
            } else if let Some(unit) = unit {
                let time = options.0.split_off(..2).ok_or("ERR missing expire time")?[1];
                asked.change = Some(Change::At(asked_time(unit, time, job)?));
            } else if options.flag(timeless) {
                asked.change = Some(its_change);
            } else if sets && (options.flag("FXX") || options.flag("FNX")) {
                if asked.fields_exist.replace(is(word, "FXX")).is_some() {
                    return Err(only_one("FXX or FNX"));
                }
            } else if sets && asked.key_exists.is_none() && (options.flag("XX") || options.flag("NX")) {
                asked.key_exists = Some(is(word, "XX"));
            } else {
                begin_fields(&mut options, asked.words)?;
                options.0.first().ok_or_else(|| job.wrong_arity())?;
                asked.words = take_fields(&mut options, each, "ERR invalid number of fields")?;
            }
        }
        if asked.words.is_empty() { Err(NO_FIELDS.into()) } else { Ok(asked) }
    }
}

/// HGETEX and HGETDEL.
fn get(job: &mut Job<'_>, fields: Words<'_>, change: Change<AskedTime>) -> Result<(), Stop> {
    let (name, room) = (job.name, job.room);
    let (mut hash, key, keys, out) = job.edit::<Hash>()?;
    let (change, mut found) = (change.in_group(keys, name)?, BTreeSet::new());
    reply::array_header(out, fields.len());
    room.each(out, fields, |out, field| {
        value(hash.get(keys, field).filter(|_| found.insert(*field) || change != Change::Remove), out);
    })?;
    if found.into_iter().filter(|field| change.apply(&mut hash, keys, field)).count() > 0 {
        hash.save(keys, key, change.event());
    }
    Ok(())
}

fn set(job: &mut Job<'_>) -> Result<(), Stop> {
    let (asked, name) = (Extended::parse(job, 2)?, job.name);
    let (pairs, _) = asked.words.as_chunks::<2>();
    pairs.iter().try_for_each(|pair| element(pair))?;
    let (mut hash, key, keys, out) = job.edit::<Hash>()?;
    let change = asked.change.unwrap_or(Change::Persist).in_group(keys, name)?;
    let have_it = |exist| pairs.iter().all(|[field, _]| hash.get(keys, field).is_some() == exist);
    let holds = asked.key_exists != Some(hash.is_empty()) && asked.fields_exist.is_none_or(have_it);
    count(out, holds.into());
    if !holds {
        return Ok(());
    }
    for [field, value] in pairs {
        if change != Change::Remove {
            hash.update(keys, field, value);
        }
        change.apply(&mut hash, keys, field);
    }
    if change == Change::Remove {
        keys.notify(Class::Hash, "hset", key.0, key.1);
        hash.save(keys, key, change.event());
        return Ok(());
    }
    hash.save(keys, key, "hset");
    if let Change::At(_) = change {
        keys.notify(Class::Hash, change.event(), key.0, key.1);
    }
    Ok(())
}
