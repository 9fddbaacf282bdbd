//! Strings.

use net::resp::{parse_integer, reply};

use super::comparing::Comparison;
use super::expiry::{AskedTime, Unit, deadline};
use crate::base::answer::count;
use crate::base::args::{at_least, is};
use crate::base::dialect::Dialect;
use crate::base::errors::Stop;
use crate::base::limits::{VALUE_BYTES_MAX, check_string};
use crate::base::slot::key_slot;
use crate::data::keyspace::{Expires, Keyspace};
use crate::entry::command::{Command, Condition, List};
use crate::exec::strings::{
    answer, append_to, get_and_delete, get_each, length, put, put_new, read_range, store, write_range,
};
use crate::exec::work::Job;
use crate::front::gather::{Gather, Picked};
use crate::front::plan::{Ask, CROSSED, Plan, Request, across, key_too_long, on_keys, refuse, wrong_arity};
use crate::front::table::Row;
use crate::front::view::Redirect;
use crate::spec::Cost::{Edits, ExtendsBytes, GivesStrings, Light, MayGiveString, Unknown};
use crate::spec::{Keys, Mark};
use crate::{KEY_BYTES_MAX, NOT_AN_INTEGER, SYNTAX};
use raft::GroupId;

pub(super) const fn row(name: &'static str, arity: i8, flags: &'static str, key_flags: &'static str) -> Row {
    super::on_key(name, arity, flags, key_flags).family("string", "@string").mark(Mark::TakesLongStrings)
}

pub(super) const ROWS: &[Row] = &[
    row("append", 3, "write denyoom fast", "RW insert")
        .since("2.0.0", "Appends to the value of a key")
        .short()
        .work(1, Edits, append)
        .plain(|args| plain_value(args[2]).map(|value| Command::Append { key: args[1], value })),
    row("get", 2, "readonly fast", "RO access")
        .since("1.0.0", "The value of a key")
        .work(4, GivesStrings, get)
        .plain(|args| Some(Command::Get { key: args[1] })),
    row("getdel", 2, "write fast", "RW access delete")
        .since("6.2.0", "The value of a key, which is deleted")
        .work(5, GivesStrings, get_del)
        .plain(|args| Some(Command::GetDel { key: args[1] })),
    row("getex", -2, "write fast", "RW access update")
        .since("6.2.0", "The value of a key, and sets when it expires")
        .reading_twin(4)
        .work(6, GivesStrings, get_ex),
    row("getrange", 4, "readonly", "RO access")
        .since("2.4.0", "A part of the value of a key")
        .work(7, GivesStrings, get_range)
        .plain(plain_range),
    row("getset", 3, "write denyoom fast", "RW access update")
        .since("1.0.0", "Sets a key and answers its old value")
        .work(8, GivesStrings, get_set)
        .plain(|args| {
            let value = plain_value(args[2])?;
            Some(Command::Set { key: args[1], value, condition: Condition::Always, get: true })
        }),
    row("lcs", -3, "readonly", "RO access")
        .on(Keys::TWO)
        .since("7.0.0", "The longest sequence that two values have in common")
        .work(12, Unknown, super::lcs::lcs),
    Row::new("mget", -2, on_many_keys)
        .flags("readonly fast")
        .keys(Keys::ALL, "RO access")
        .hints("@string", "request_policy:multi_shard")
        .about("string", "1.0.0", "The values of keys")
        .work(13, GivesStrings, mget),
    Row::new("mset", -3, on_pairs)
        .flags("write denyoom")
        .keys(Keys::PAIRS, "OW update")
        .mark(Mark::TakesLongStrings)
        .hints("@string", "request_policy:multi_shard response_policy:all_succeeded")
        .about("string", "1.0.1", "Sets keys")
        .short()
        .work(14, Light, mset)
        .plain(|args| {
            let is_plain = args[1..].iter().all(|arg| arg.len() <= VALUE_BYTES_MAX);
            is_plain.then(|| Command::MSet { pairs: List::slice(&args[1..]) })
        }),
    row("msetex", -4, "write denyoom movablekeys", "OW update")
        .on(Keys::COUNTED_PAIRS)
        .tips("request_policy:multi_shard response_policy:all_succeeded")
        .since("8.4.0", "Sets keys that expire together")
        .short()
        .level(3)
        .work(186, Light, mset_ex),
    Row::new("msetnx", -3, on_pairs)
        .flags("write denyoom")
        .keys(Keys::PAIRS, "OW insert")
        .mark(Mark::TakesLongStrings)
        .hints("@string", "")
        .about("string", "1.0.1", "Sets keys if none of them exists")
        .short()
        .work(15, Light, msetnx),
    row("psetex", 4, "write denyoom", "OW update")
        .since("2.6.0", "Sets a key that expires after milliseconds")
        .short()
        .overwrites(|_| true)
        .brief_up_to(3)
        .work(16, Light, |job| set_ex(job, Unit::Milliseconds)),
    row("set", -3, "write denyoom", "RW access update variable_flags")
        .since("1.0.0", "Sets a key")
        .narrower_key_flags(|args| {
            let compares = Options::of_set(args).is_some_and(|options| options.comparison.is_some());
            (!gets(args)).then_some(if compares { "RW update" } else { "OW update" })
        })
        .short_if(|args| !gets(args))
        .overwrites(overwrites)
        .work(17, MayGiveString, set)
        .plain(short_set),
    row("setex", 4, "write denyoom", "OW update")
        .since("2.0.0", "Sets a key that expires after seconds")
        .short()
        .overwrites(|_| true)
        .brief_up_to(3)
        .work(18, Light, |job| set_ex(job, Unit::Seconds)),
    row("setnx", 3, "write denyoom fast", "OW insert")
        .since("1.0.0", "Sets a key that does not exist")
        .short()
        .work(19, Light, set_nx)
        .plain(|args| plain_value(args[2]).map(|value| Command::SetNx { key: args[1], value })),
    row("setrange", 4, "write denyoom", "RW update")
        .since("2.2.0", "Overwrites a part of the value of a key")
        .short()
        .work(20, ExtendsBytes, set_range)
        .plain(|args| {
            let offset = range_offset(Dialect::Redis7, args[2], args[3]).ok()?;
            Some(Command::SetRange { key: args[1], offset, value: args[3] })
        }),
    row("strlen", 2, "readonly fast", "RO")
        .since("2.2.0", "The length of the value of a key")
        .short()
        .work(21, Light, str_len)
        .plain(|args| Some(Command::StrLen { key: args[1] })),
    row("substr", 4, "readonly", "RO access")
        .since("1.0.0", "A part of the value of a key")
        .work(22, GivesStrings, get_range)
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
    if args.len() == 3 {
        return Some(Command::Set { key: args[1], value, condition: Condition::Always, get: false });
    }
    let options =
        Options::of_set(args).filter(|options| options.expiry.is_none() && options.comparison.is_none())?;
    Some(Command::Set { key: args[1], value, condition: options.condition, get: options.get })
}

/// The options of SET, MSETEX and GETEX.
#[derive(Default)]
struct Options<'a> {
    condition: Condition,
    comparison: Option<(Comparison, &'a [u8])>,
    get: bool,
    /// The option about the deadline. KEEPTTL and PERSIST have no time.
    expiry: Option<Option<(Unit, &'a [u8])>>,
    /// That option stands twice, which release 0.2 refuses.
    is_repeated: bool,
}

impl<'a> Options<'a> {
    /// `timeless` is the command's option about the deadline that has no time. `None`: the options make no sense.
    #[inline]
    fn parse(mut words: &[&'a [u8]], timeless: &str) -> Option<Options<'a>> {
        let mut parsed = Options::default();
        while let Some(&word) = words.split_off_first() {
            let unit = Unit::of_option(word);
            if unit.is_some() || is(word, timeless) {
                let time = if let Some(unit) = unit { Some((unit, *words.split_off_first()?)) } else { None };
                let before = parsed.expiry.replace(time);
                parsed.is_repeated = before.is_some();
                before.is_none_or(|before| before.map(|(unit, _)| unit) == unit).then_some(())?;
            } else if is(word, "NX") && parsed.condition != Condition::Present {
                parsed.condition = Condition::Absent;
            } else if is(word, "XX") && parsed.condition != Condition::Absent {
                parsed.condition = Condition::Present;
            } else if is(word, "GET") {
                parsed.get = true;
            } else {
                let comparison =
                    Comparison::of_option(word).filter(|_| parsed.condition == Condition::Always)?;
                let before = parsed.comparison.replace((comparison, words.split_off_first()?));
                before.is_none_or(|(before, _)| before == comparison).then_some(())?;
            }
        }
        Some(parsed)
    }

    #[inline]
    fn of_set(args: &[&'a [u8]]) -> Option<Options<'a>> {
        Options::parse(args.get(3..)?, "KEEPTTL")
    }

    /// Whether they ask nothing about the key's present value.
    fn are_blind(&self) -> bool {
        self.condition == Condition::Always && self.comparison.is_none() && !self.get
    }

    /// Checks them for the cluster's level, and answers their time.
    fn check(&self, job: &Job<'_>) -> Result<Option<AskedTime>, Stop> {
        if self.is_repeated || self.comparison.is_some() {
            job.needs(3)?;
        }
        self.expiry.flatten().map(|(unit, number)| unit.positive(number, job)).transpose()
    }

    fn expires(&self, asked: Option<AskedTime>, keys: &dyn Keyspace, name: &str) -> Result<Expires, Stop> {
        match asked {
            Some(asked) => asked.in_group(keys, name).map(Expires::At),
            None => Ok(if self.expiry.is_some() { Expires::AsBefore } else { Expires::Never }),
        }
    }
}

fn set(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, name, key, new) = (job.db, job.name, job.key(1)?, job.string(2)?);
    let options = Options::of_set(job.args).ok_or(SYNTAX)?;
    let asked = options.check(job)?;
    let (keys, out) = job.write()?;
    let expires = options.expires(asked, keys, name)?;
    if let Some((comparison, given)) = options.comparison {
        let old = keys.string(db, key)?;
        if !comparison.holds(keys, old, given)? {
            return answer(keys, old.filter(|_| options.get), out);
        }
    }
    put(keys, (db, key), new, options.condition, options.get, expires, out)
}

fn mset_ex(job: &mut Job<'_>) -> Result<(), Stop> {
    const BAD_COUNT: &str = "ERR invalid numkeys value";
    let (db, name, len) = (job.db, job.name, at_least(job.args[1], 1, BAD_COUNT)?);
    i32::try_from(len).map_err(|_| BAD_COUNT)?;
    let (words, options) =
        job.args[2..].split_at_checked(2 * len).ok_or("ERR wrong number of key-value pairs")?;
    let options =
        Options::parse(options, "KEEPTTL").filter(|options| options.comparison.is_none() && !options.get);
    let options = options.ok_or(SYNTAX)?;
    (1..=len).try_for_each(|pair| job.key(2 * pair).and(job.string(2 * pair + 1)).map(drop))?;
    let (asked, (pairs, _)) = (options.check(job)?, words.as_chunks());
    let (keys, out) = job.write()?;
    let (expires, must_exist) =
        (options.expires(asked, keys, name)?, options.condition == Condition::Present);
    let holds = options.are_blind() || pairs.iter().all(|[key, _]| keys.exists(db, key) == must_exist);
    if holds {
        pairs.iter().for_each(|[key, value]| store(keys, (db, key), value, expires));
    }
    count(out, holds.into());
    Ok(())
}

/// Whether a SET stores its value whatever the key holds.
fn overwrites(args: &[&[u8]]) -> bool {
    Options::of_set(args).is_some_and(|options| options.are_blind() && options.expiry != Some(None))
}

/// Whether a SET has the option GET.
fn gets(args: &[&[u8]]) -> bool {
    args.iter().skip(3).any(|arg| arg.eq_ignore_ascii_case(b"GET"))
}

fn set_ex(job: &mut Job<'_>, unit: Unit) -> Result<(), Stop> {
    let (key, value) = (job.key(1)?, job.string(3)?);
    let asked = unit.positive(job.args[2], job)?;
    let (db, name) = (job.db, job.name);
    let (keys, out) = job.write()?;
    let at = asked.in_group(keys, name)?;
    store(keys, (db, key), value, Expires::At(at));
    reply::ok(out);
    Ok(())
}

fn set_nx(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key, value) = (job.db, job.key(1)?, job.string(2)?);
    let (keys, out) = job.write()?;
    put_new(keys, (db, key), value, out);
    Ok(())
}

fn get(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    let (keys, out) = job.read()?;
    answer(keys, keys.string(db, key)?, out)
}

fn get_set(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key, value) = (job.db, job.key(1)?, job.string(2)?);
    let (keys, out) = job.write()?;
    put(keys, (db, key), value, Condition::Always, true, Expires::Never, out)
}

fn get_del(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    let (keys, out) = job.write()?;
    get_and_delete(keys, (db, key), out)
}

fn get_ex(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key, name) = (job.db, job.key(1)?, job.name);
    let options = Options::parse(&job.args[2..], "PERSIST").filter(Options::are_blind).ok_or(SYNTAX)?;
    let asked = options.check(job)?;
    let (keys, out) = job.write()?;
    answer(keys, keys.string(db, key)?, out)?;
    if options.expiry.is_some() {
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
    get_each(keys, db, args[1..].iter().copied(), room, out)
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
            job.string(at)?
        };
    }
    Ok(args[1..].as_chunks().0.iter().map(|&[key, value]| (key, value)))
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
    let (dialect, at, value) = (job.dialect(), job.key_in(1)?, job.string(2)?);
    let (keys, out) = job.write()?;
    append_to(keys, dialect, at, value, out)
}

fn range_offset(dialect: Dialect, offset: &[u8], value: &[u8]) -> Result<u64, Stop> {
    let offset = parse_integer(offset).ok_or(NOT_AN_INTEGER)?;
    let offset = usize::try_from(offset).map_err(|_| "ERR offset is out of range")?;
    if !value.is_empty() {
        // Beyond Redis's own limit the error has Redis's words.
        check_string(Dialect::Redis8, offset + value.len())?;
        check_string(dialect, offset + value.len())?;
    }
    Ok(offset as u64)
}

fn set_range(job: &mut Job<'_>) -> Result<(), Stop> {
    let (dialect, at, value) = (job.dialect(), job.key_in(1)?, job.args[3]);
    let offset = range_offset(dialect, job.args[2], value)?;
    let (keys, out) = job.write()?;
    write_range(keys, dialect, at, offset, value, out)
}

fn get_range(job: &mut Job<'_>) -> Result<(), Stop> {
    let (at, start, end) = (job.key_in(1)?, job.integer(2)?, job.integer(3)?);
    let (keys, out) = job.read()?;
    read_range(keys, at, start, end, out)
}

fn str_len(job: &mut Job<'_>) -> Result<(), Stop> {
    let at = job.key_in(1)?;
    let (keys, out) = job.read()?;
    count(out, length(keys, at)?);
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
    let map = ask.view.ranges();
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
    if ask.row.writes() && ask.view.spans_groups() {
        return ask.on_list(List::slice(&args[1..])).map_or(Plan::Done, across);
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

/// The keys behind the command's name by group, groups ascending.
fn by_group(args: &[&[u8]], group: impl Fn(&[u8]) -> GroupId) -> Vec<(GroupId, Picked)> {
    let mut keys: Vec<(GroupId, u32)> =
        args.iter().zip(0..).skip(1).map(|(key, at)| (group(key), at)).collect();
    keys.sort_unstable();
    let groups = keys.chunk_by(|a, b| a.0 == b.0);
    groups.map(|keys| (keys[0].0, keys.iter().map(|&(_, at)| at).collect())).collect()
}
