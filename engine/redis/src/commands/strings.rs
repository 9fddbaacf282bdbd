//! Strings.

use std::num::NonZeroU64;

use net::resp::{INTEGER_BYTES_MAX, Proto, format_integer, parse_integer, reply};
use smallvec::SmallVec;

use super::expiry::{Unit, deadline};
use crate::base::answer::count;
use crate::base::errors::Stop;
use crate::base::events::Class;
use crate::base::limits::VALUE_BYTES_MAX;
use crate::base::slot::key_slot;
use crate::command::{Call, Command, Condition, List};
use crate::data::keyspace::{Expires, Keyspace};
use crate::gather::Gather;
use crate::plan::{Ask, CROSSED, Plan, Request, key_too_long, on_keys, refuse, wrong_arity};
use crate::table::{Keys, Row};
use crate::view::Redirect;
use crate::work::{Job, value};
use crate::{KEY_BYTES_MAX, NOT_AN_INTEGER, TOO_LONG};
use raft::GroupId;

/// The longest string of Redis. Beyond it the error is in Redis's words.
const REDIS_BYTES_MAX: u64 = 512 << 20;

const PSETEX: u16 = 16;
const SET: u16 = 17;
const SETEX: u16 = 18;

pub(super) const ROWS: &[Row] = &[
    Row::new("append", 3, on_keys)
        .flags("write denyoom fast")
        .keys(Keys::ONE, "RW insert")
        .hints("@string", "")
        .about("string", "2.0.0", "Appends to the value of a key")
        .work(1, append)
        .plain(|args| plain_value(args[2]).map(|value| Command::Append { key: args[1], value })),
    Row::new("get", 2, on_keys)
        .flags("readonly fast")
        .keys(Keys::ONE, "RO access")
        .hints("@string", "")
        .about("string", "1.0.0", "The value of a key")
        .work(4, get)
        .plain(|args| Some(Command::Get { key: args[1] })),
    Row::new("getdel", 2, on_keys)
        .flags("write fast")
        .keys(Keys::ONE, "RW access delete")
        .hints("@string", "")
        .about("string", "6.2.0", "The value of a key, which is deleted")
        .work(5, get_del)
        .plain(|args| Some(Command::GetDel { key: args[1] })),
    Row::new("getex", -2, on_keys)
        .flags("write fast")
        .keys(Keys::ONE, "RW access update")
        .hints("@string", "")
        .about("string", "6.2.0", "The value of a key, and sets when it expires")
        .work(6, get_ex),
    Row::new("getrange", 4, on_keys)
        .flags("readonly")
        .keys(Keys::ONE, "RO access")
        .hints("@string", "")
        .about("string", "2.4.0", "A part of the value of a key")
        .work(7, get_range)
        .plain(plain_range),
    Row::new("getset", 3, on_keys)
        .flags("write denyoom fast")
        .keys(Keys::ONE, "RW access update")
        .hints("@string", "")
        .about("string", "1.0.0", "Sets a key and answers its old value")
        .work(8, get_set)
        .plain(|args| {
            let value = plain_value(args[2])?;
            Some(Command::Set { key: args[1], value, condition: Condition::Always, get: true })
        }),
    Row::new("lcs", -3, on_keys)
        .flags("readonly")
        .keys(Keys::TWO, "RO access")
        .hints("@string", "")
        .about("string", "7.0.0", "The longest sequence that two values have in common")
        .work(12, super::lcs::lcs),
    Row::new("mget", -2, on_many_keys)
        .flags("readonly fast")
        .keys(Keys::ALL, "RO access")
        .hints("@string", "request_policy:multi_shard")
        .about("string", "1.0.0", "The values of keys")
        .work(13, mget),
    Row::new("mset", -3, on_pairs)
        .flags("write denyoom")
        .keys(Keys::PAIRS, "OW update")
        .hints("@string", "request_policy:multi_shard response_policy:all_succeeded")
        .about("string", "1.0.1", "Sets keys")
        .work(14, mset)
        .plain(|args| {
            let is_plain = args[1..].iter().all(|arg| arg.len() <= VALUE_BYTES_MAX);
            is_plain.then(|| Command::MSet { pairs: List::slice(&args[1..]) })
        }),
    Row::new("msetnx", -3, on_pairs)
        .flags("write denyoom")
        .keys(Keys::PAIRS, "OW insert")
        .hints("@string", "request_policy:multi_shard response_policy:agg_min")
        .about("string", "1.0.1", "Sets keys if none of them exists")
        .work(15, msetnx),
    Row::new("psetex", 4, on_keys)
        .flags("write denyoom")
        .keys(Keys::ONE, "OW update")
        .hints("@string", "")
        .about("string", "2.6.0", "Sets a key that expires after milliseconds")
        .work(PSETEX, |job| set_ex(job, Unit::Milliseconds)),
    Row::new("set", -3, on_keys)
        .flags("write denyoom")
        .keys(Keys::ONE, "RW access update variable_flags")
        .hints("@string", "")
        .about("string", "1.0.0", "Sets a key")
        .work(SET, set)
        .plain(short_set),
    Row::new("setex", 4, on_keys)
        .flags("write denyoom")
        .keys(Keys::ONE, "OW update")
        .hints("@string", "")
        .about("string", "2.0.0", "Sets a key that expires after seconds")
        .work(SETEX, |job| set_ex(job, Unit::Seconds)),
    Row::new("setnx", 3, on_keys)
        .flags("write denyoom fast")
        .keys(Keys::ONE, "OW insert")
        .hints("@string", "")
        .about("string", "1.0.0", "Sets a key that does not exist")
        .work(19, set_nx)
        .plain(|args| plain_value(args[2]).map(|value| Command::SetNx { key: args[1], value })),
    Row::new("setrange", 4, on_keys)
        .flags("write denyoom")
        .keys(Keys::ONE, "RW update")
        .hints("@string", "")
        .about("string", "2.2.0", "Overwrites a part of the value of a key")
        .work(20, set_range)
        .plain(|args| {
            let (offset, value) = range_offset(args[2], args[3]).ok()?;
            Some(Command::SetRange { key: args[1], offset, value })
        }),
    Row::new("strlen", 2, on_keys)
        .flags("readonly fast")
        .keys(Keys::ONE, "RO")
        .hints("@string", "")
        .about("string", "2.2.0", "The length of the value of a key")
        .work(21, str_len)
        .plain(|args| Some(Command::StrLen { key: args[1] })),
    Row::new("substr", 4, on_keys)
        .flags("readonly")
        .keys(Keys::ONE, "RO access")
        .hints("@string", "")
        .about("string", "1.0.0", "A part of the value of a key")
        .work(22, get_range)
        .plain(plain_range),
];

fn plain_value(value: &[u8]) -> Option<&[u8]> {
    (value.len() <= VALUE_BYTES_MAX).then_some(value)
}

fn plain_range<'a>(args: &'a [&'a [u8]]) -> Option<Command<'a>> {
    Some(Command::GetRange { key: args[1], start: parse_integer(args[2])?, end: parse_integer(args[3])? })
}

fn short_set<'a>(args: &'a [&'a [u8]]) -> Option<Command<'a>> {
    let value = plain_value(args[2])?;
    let options = Options::parse(&args[3..], |_, _| None)?;
    Some(Command::Set { key: args[1], value, condition: options.condition, get: options.get })
}

/// The options of SET.
struct Options {
    condition: Condition,
    get: bool,
    expires: Expires,
}

impl Options {
    /// `expiry` reads an option with its number; `None`: they make no sense.
    fn parse<'a>(
        options: &[&'a [u8]],
        mut expiry: impl FnMut(&'a [u8], Option<&'a [u8]>) -> Option<Expires>,
    ) -> Option<Options> {
        let mut parsed = Options { condition: Condition::Always, get: false, expires: Expires::Never };
        let mut options = options.iter();
        while let Some(option) = options.next() {
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            if is("NX") && parsed.condition != Condition::Present {
                parsed.condition = Condition::Absent;
            } else if is("XX") && parsed.condition != Condition::Absent {
                parsed.condition = Condition::Present;
            } else if is("GET") {
                parsed.get = true;
            } else if parsed.expires != Expires::Never {
                return None;
            } else if is("KEEPTTL") {
                parsed.expires = expiry(option, None)?;
            } else {
                parsed.expires = expiry(option, Some(options.next()?))?;
            }
        }
        Some(parsed)
    }
}

fn set(job: &mut Job<'_>) -> Result<(), Stop> {
    let (key, value) = (job.key(1)?, job.value(2)?);
    // The time is the log's, which nobody knows before: now only whether the numbers make sense.
    let mut asked: Option<(Unit, &[u8])> = None;
    let options = Options::parse(&job.args[3..], |option, number| match number {
        None => Some(Expires::AsBefore),
        Some(number) => {
            asked = Some((Unit::of_option(option)?, number));
            Some(Expires::At(NonZeroU64::MIN))
        }
    });
    let options = options.ok_or("ERR syntax error")?;
    let asked = asked.map(|(unit, number)| unit.positive(number, job.name)).transpose()?;
    let (db, name) = (job.db, job.name);
    let (keys, out) = job.write()?;
    let expires = match asked {
        Some(asked) => Expires::At(asked.in_group(keys, name)?),
        None => options.expires,
    };
    put(keys, (db, key), value, options.condition, options.get, expires, out)
}

/// Whether a command puts a value under its key whatever is there.
pub(crate) fn overwrites(call: &Call<'_>) -> bool {
    let args: SmallVec<[&[u8]; 4]> = call.args.iter().collect();
    match (call.number, &args[..]) {
        (SET, [_, _, options @ ..]) => {
            // KEEPTTL has no number.
            let options = Options::parse(options, |_, number| number.map(|_| Expires::At(NonZeroU64::MIN)));
            options.is_some_and(|options| options.condition == Condition::Always && !options.get)
        }
        (SETEX | PSETEX, _) => true,
        _ => false,
    }
}

fn set_ex(job: &mut Job<'_>, unit: Unit) -> Result<(), Stop> {
    let (key, value) = (job.key(1)?, job.value(3)?);
    let asked = unit.positive(job.args[2], job.name)?;
    let (db, name) = (job.db, job.name);
    let (keys, out) = job.write()?;
    let at = asked.in_group(keys, name)?;
    store(keys, (db, key), value, Expires::At(at));
    reply::ok(out);
    Ok(())
}

/// Puts a string under a key, and tells of it.
pub(crate) fn store(
    keys: &mut (impl Keyspace + ?Sized),
    (db, key): (u8, &[u8]),
    value: &[u8],
    expires: Expires,
) {
    keys.put(db, key, value, expires);
    keys.notify(Class::String, "set", db, key);
    if let Expires::At(_) = expires {
        keys.notify(Class::Generic, "expire", db, key);
    }
}

/// What every SET does.
pub(crate) fn put(
    keys: &mut (impl Keyspace + ?Sized),
    (db, key): (u8, &[u8]),
    new: &[u8],
    condition: Condition,
    get: bool,
    expires: Expires,
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    if get {
        value(keys.string(db, key)?, out);
    }
    let holds = match condition {
        Condition::Always => true,
        Condition::Absent => !keys.exists(db, key),
        Condition::Present => keys.exists(db, key),
    };
    if holds {
        store(keys, (db, key), new, expires);
    }
    if !get {
        if holds { reply::ok(out) } else { reply::null(out, Proto::Resp2) }
    }
    Ok(())
}

fn set_nx(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key, value) = (job.db, job.key(1)?, job.value(2)?);
    let (keys, out) = job.write()?;
    put_new(keys, (db, key), value, out);
    Ok(())
}

pub(crate) fn put_new(
    keys: &mut (impl Keyspace + ?Sized),
    (db, key): (u8, &[u8]),
    value: &[u8],
    out: &mut Vec<u8>,
) {
    let absent = !keys.exists(db, key);
    if absent {
        store(keys, (db, key), value, Expires::Never);
    }
    reply::integer(out, i64::from(absent));
}

fn get(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    let (keys, out) = job.read()?;
    value(keys.string(db, key)?, out);
    Ok(())
}

fn get_set(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key, value) = (job.db, job.key(1)?, job.value(2)?);
    let (keys, out) = job.write()?;
    put(keys, (db, key), value, Condition::Always, true, Expires::Never, out)
}

fn get_del(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    let (keys, out) = job.write()?;
    take(keys, (db, key), out)
}

pub(crate) fn take(
    keys: &mut (impl Keyspace + ?Sized),
    (db, key): (u8, &[u8]),
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    value(keys.string(db, key)?, out);
    keys.delete(db, key);
    Ok(())
}

fn get_ex(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key, name) = (job.db, job.key(1)?, job.name);
    let asked = match job.args[2..] {
        [] => None,
        [persist] if persist.eq_ignore_ascii_case(b"PERSIST") => Some(None),
        [option, number] => {
            let unit = Unit::of_option(option).ok_or("ERR syntax error")?;
            Some(Some(unit.positive(number, name)?))
        }
        _ => return Err("ERR syntax error".into()),
    };
    let (keys, out) = job.write()?;
    value(keys.string(db, key)?, out);
    if let Some(asked) = asked {
        let at = asked.map(|asked| asked.in_group(keys, name)).transpose()?;
        deadline(keys, (db, key), at);
    }
    Ok(())
}

fn mget(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, args, room) = (job.db, job.args, job.room);
    (1..args.len()).try_for_each(|at| job.key(at).map(drop))?;
    let (keys, out) = job.read()?;
    reply::array_header(out, args.len() - 1);
    room.each(out, &args[1..], |out, key| value(keys.get(db, key), out))
}

fn pairs<'j>(job: &Job<'j>) -> Result<impl Iterator<Item = (&'j [u8], &'j [u8])> + Clone + use<'j>, Stop> {
    let args = job.args;
    if args.len().is_multiple_of(2) {
        return Err(job.wrong_arity());
    }
    for at in 1..args.len() {
        if at % 2 == 1 {
            job.key(at)?
        } else {
            job.value(at)?
        };
    }
    Ok(args[1..].chunks_exact(2).map(|pair| (pair[0], pair[1])))
}

fn mset(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, pairs) = (job.db, pairs(job)?);
    let (keys, out) = job.write()?;
    pairs.for_each(|(key, value)| store(keys, (db, key), value, Expires::Never));
    reply::ok(out);
    Ok(())
}

fn msetnx(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, mut pairs) = (job.db, pairs(job)?);
    let (keys, out) = job.write()?;
    let is_free = pairs.clone().all(|(key, _)| !keys.exists(db, key));
    if is_free {
        pairs.by_ref().for_each(|(key, value)| store(keys, (db, key), value, Expires::Never));
    }
    reply::integer(out, is_free.into());
    Ok(())
}

fn append(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key, value) = (job.db, job.key(1)?, job.value(2)?);
    let (keys, out) = job.write()?;
    append_to(keys, (db, key), value, out)
}

pub(crate) fn append_to(
    keys: &mut (impl Keyspace + ?Sized),
    (db, key): (u8, &[u8]),
    value: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    let before = keys.read_at(db, key, 0, &mut [])?.unwrap_or(0);
    if before + value.len() > VALUE_BYTES_MAX {
        return Err(TOO_LONG.into());
    }
    if keys.write_at(db, key, before, value).is_none() {
        keys.put(db, key, value, Expires::Never);
    }
    keys.notify(Class::String, "append", db, key);
    count(out, before + value.len());
    Ok(())
}

fn range_offset<'a>(offset: &[u8], value: &'a [u8]) -> Result<(u64, &'a [u8]), Stop> {
    let offset = parse_integer(offset).ok_or(NOT_AN_INTEGER)?;
    let offset = u64::try_from(offset).map_err(|_| "ERR offset is out of range")?;
    let end = offset.saturating_add(value.len() as u64);
    if !value.is_empty() && end > REDIS_BYTES_MAX {
        return Err("ERR string exceeds maximum allowed size (proto-max-bulk-len)".into());
    }
    if value.len() > VALUE_BYTES_MAX || !value.is_empty() && end > VALUE_BYTES_MAX as u64 {
        return Err(TOO_LONG.into());
    }
    Ok((offset, value))
}

fn set_range(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    let (offset, value) = range_offset(job.args[2], job.args[3])?;
    let (keys, out) = job.write()?;
    write_range(keys, (db, key), offset, value, out)
}

pub(crate) fn write_range(
    keys: &mut (impl Keyspace + ?Sized),
    (db, key): (u8, &[u8]),
    offset: u64,
    value: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    let before = keys.read_at(db, key, 0, &mut [])?;
    if value.is_empty() {
        count(out, before.unwrap_or(0));
        return Ok(());
    }
    let end = usize::try_from(offset).ok().and_then(|offset| offset.checked_add(value.len()));
    let end = end.filter(|&end| end <= VALUE_BYTES_MAX).ok_or(TOO_LONG)?;
    if before.is_none() {
        keys.put(db, key, b"", Expires::Never);
    }
    let len = keys.write_at(db, key, end - value.len(), value);
    keys.notify(Class::String, "setrange", db, key);
    count(out, len.expect("the key was put above"));
    Ok(())
}

fn get_range(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key, start, end) = (job.db, job.key(1)?, job.integer(2)?, job.integer(3)?);
    let (keys, out) = job.read()?;
    let wanted = offsets(keys.read_at(db, key, 0, &mut [])?.unwrap_or(0), start, end);
    let mut part = vec![0; wanted.len()];
    keys.read_at(db, key, wanted.start, &mut part)?;
    reply::bulk(out, &part);
    Ok(())
}

/// The bytes `start..=end` of a value; negative numbers count from its end, and what lies outside is cut.
pub(crate) fn range(value: &[u8], start: i64, end: i64) -> &[u8] {
    &value[offsets(value.len(), start, end)]
}

/// Where those bytes stand in a value of `len` bytes.
fn offsets(len: usize, start: i64, end: i64) -> std::ops::Range<usize> {
    let len = i64::try_from(len).expect("a value is far below 2^63 bytes");
    if start < 0 && end < 0 && start > end {
        return 0..0;
    }
    let from_front = |at: i64| if at < 0 { (len + at).max(0) } else { at };
    let (start, end) = (from_front(start.max(-len)), from_front(end.max(-len)).min(len - 1));
    if start > end {
        return 0..0;
    }
    let at = |at: i64| usize::try_from(at).expect("within the value");
    at(start)..at(end) + 1
}

fn str_len(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    let (keys, out) = job.read()?;
    count(out, keys.read_at(db, key, 0, &mut [])?.unwrap_or(0));
    Ok(())
}

/// What every command does that adds an integer.
pub(crate) fn add(
    keys: &mut (impl Keyspace + ?Sized),
    (db, key): (u8, &[u8]),
    by: i64,
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    let before = match keys.string(db, key)? {
        None => 0,
        Some(value) => parse_integer(value).ok_or(NOT_AN_INTEGER)?,
    };
    let after = before.checked_add(by).ok_or(super::numbers::OVERFLOW)?;
    keys.put(db, key, format_integer(after, &mut [0; INTEGER_BYTES_MAX]), Expires::AsBefore);
    keys.notify(Class::String, "incrby", db, key);
    reply::integer(out, after);
    Ok(())
}

fn on_pairs<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    if ask.args.len().is_multiple_of(2) {
        return wrong_arity(ask.out, ask.row.name);
    }
    on_keys(ask)
}

/// A command on any number of keys: for one group if they are all there, else in parts.
pub(super) fn on_many_keys<'a>(mut ask: Ask<'a, '_>) -> Plan<'a> {
    let args = ask.args;
    if args[1..].iter().any(|key| key.len() > KEY_BYTES_MAX) {
        return key_too_long(ask.out);
    }
    let map = ask.view.slot_map();
    let slot = key_slot(args[1]);
    let one_slot = args[1..].iter().all(|key| key_slot(key) == slot);
    if !one_slot && ask.view.redirect() == Redirect::Moved && map.groups() > 1 {
        return refuse(ask.out, format_args!("{CROSSED}"));
    }
    let group = map.group(slot);
    if one_slot || args[1..].iter().all(|key| map.group(key_slot(key)) == group) {
        let Some(command) = ask.on_list(List::slice(&args[1..])) else { return Plan::Done };
        return ask.at_slot(slot, command);
    }
    let parts = by_group(args, |key| map.group(key_slot(key)));
    let gather = match ask.row.name {
        "mget" => Gather::values(parts.iter().map(|(_, picked)| picked.clone()).collect()),
        _ => Gather::sum(parts.len()),
    };
    let mut requests = Vec::with_capacity(parts.len());
    for (group, picked) in parts {
        let slot = key_slot(args[picked[0] as usize]);
        let Some(command) = ask.on_list(List::picked(args, picked)) else { return Plan::Done };
        requests.push(Request { group, slot, command });
    }
    Plan::Scatter(requests, gather)
}

impl<'a> Ask<'a, '_> {
    fn on_list(&mut self, keys: List<'a>) -> Option<Command<'a>> {
        Some(match self.row.name {
            _ if self.session.db != 0 => Command::Call(self.call(keys)?),
            "touch" if self.view.setup().settings.policy.is_some() => Command::Call(self.call(keys)?),
            "mget" => Command::MGet { keys },
            "del" | "unlink" => Command::Del { keys },
            _ => Command::Exists { keys },
        })
    }
}

/// Which arguments go to a group.
pub(crate) type Picked = SmallVec<[u32; 4]>;

/// The keys behind the command's name by group, groups ascending.
fn by_group(args: &[&[u8]], group: impl Fn(&[u8]) -> GroupId) -> Vec<(GroupId, Picked)> {
    let mut keys: Vec<(GroupId, u32)> =
        args.iter().zip(0..).skip(1).map(|(key, at)| (group(key), at)).collect();
    keys.sort_unstable();
    let groups = keys.chunk_by(|a, b| a.0 == b.0);
    groups.map(|keys| (keys[0].0, keys.iter().map(|&(_, at)| at).collect())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_cut_to_the_value() {
        let cases: [(i64, i64, &[u8]); 12] = [
            (0, 3, b"This"),
            (0, -1, b"This is"),
            (-2, -1, b"is"),
            (5, 100, b"is"),
            (7, 100, b""),
            (3, 2, b""),
            (-1, -2, b""),
            (-100, 3, b"This"),
            (-100, -100, b"T"),
            (i64::MIN, i64::MAX, b"This is"),
            (i64::MAX, i64::MIN, b""),
            (0, i64::MIN, b"T"),
        ];
        for (start, end, expected) in cases {
            assert_eq!(range(b"This is", start, end), expected, "{start}..={end}");
            assert_eq!(range(b"", start, end), b"");
        }
    }
}
