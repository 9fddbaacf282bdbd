//! Keys, whatever stands under them.

use net::resp::{parse_integer, reply};

use super::strings::on_many_keys;
use crate::base::answer::{count, number, value};
use crate::base::args::database;
use crate::base::dialect::Dialect;
use crate::base::errors::Stop;
use crate::base::events::Class;
use crate::data::keyspace::{Expires, Keyspace, Type, Usage, Value};
use crate::data::types::{Collection, Extent, KeyIn, Set};
use crate::entry::command::Command;
use crate::exec::walks::type_name;
use crate::exec::work::Job;
use crate::front::plan::{Ask, Plan, on_keys, refuse};
use crate::front::table::Row;
use crate::front::view::Redirect;
use crate::spec::Cost::{Light, Renames, Stores};
use crate::spec::{Keys, Mark};

const fn on_many(name: &'static str, flags: &'static str, key_flags: &'static str) -> Row {
    Row::new(name, -2, on_many_keys)
        .flags(flags)
        .keys(Keys::ALL, key_flags)
        .family("generic", "@keyspace")
        .tips("request_policy:multi_shard response_policy:agg_sum")
}

/// A subcommand about the key behind it.
pub(super) const fn about_key(full_name: &'static str, arity: i8) -> Row {
    super::sub(full_name, arity, "readonly", on_keys).keys(Keys::SECOND, "RO")
}

const fn of_object(full_name: &'static str, since: &'static str, summary: &'static str) -> Row {
    about_key(full_name, 3)
        .hints("@keyspace", "nondeterministic_output")
        .since(since, summary)
        .work(55, Light, object)
}

pub(super) const ROWS: &[Row] = &[
    Row::new("copy", -3, on_two_databases)
        .flags("write denyoom")
        .keys(Keys::TWO, "RO access; OW update")
        .hints("@keyspace", "")
        .about("generic", "6.2.0", "Sets a key to the value of another one")
        .other_database(target_of_copy)
        .work(30, Stores(1), copy),
    on_many("del", "write", "RM delete")
        .since("1.0.0", "Deletes keys")
        .short()
        .mark(Mark::IgnoresMissingKeys)
        .work(31, Light, del),
    on_many("exists", "readonly fast", "RO")
        .since("1.0.0", "How many of the keys exist")
        .short()
        .work(32, Light, exists),
    Row::new("move", 3, on_two_databases)
        .flags("write fast")
        .keys(Keys::ONE, "RW access update")
        .hints("@keyspace", "")
        .about("generic", "1.0.0", "Moves a key to another database")
        .other_database(|args| database(args.get(2)?).ok())
        .work(37, Renames, move_key),
    Row::new("object", -2, crate::front::plan::container)
        .brief_up_to(2)
        .about("generic", "2.2.3", "How a key is stored")
        .work(55, Light, object)
        .with(&[
            of_object(
                "object|encoding",
                "2.2.3",
                "What Redis calls the way in which it would store the value",
            ),
            of_object("object|freq", "4.0.0", "How often the key is used, under an LFU policy"),
            super::help("object|help", "6.2.0").hints("@keyspace", ""),
            of_object("object|idletime", "2.2.3", "Seconds since the key was used, under an LRU policy"),
            of_object("object|refcount", "2.2.3", "How many keys share the value"),
        ]),
    Row::new("rename", 3, on_keys)
        .flags("write")
        .keys(Keys::TWO, "RW access delete; OW update")
        .hints("@keyspace", "")
        .about("generic", "1.0.0", "Gives a key another name")
        .work(44, Renames, |job| {
            rename(job, false)?;
            reply::ok(job.write()?.1);
            Ok(())
        }),
    Row::new("renamenx", 3, on_keys)
        .flags("write fast")
        .keys(Keys::TWO, "RW access delete; OW insert")
        .hints("@keyspace", "")
        .about("generic", "1.0.0", "Gives a key another name, if there is no such key")
        .work(45, Renames, |job| {
            let is_renamed = rename(job, true)?;
            reply::integer(job.write()?.1, is_renamed.into());
            Ok(())
        }),
    on_many("touch", "readonly fast", "RO")
        .since("3.2.1", "How many of the keys exist")
        .short()
        .work(47, Light, exists),
    super::on_key("type", 2, "readonly fast", "RO")
        .hints("@keyspace", "")
        .about("generic", "1.0.0", "The type of a key")
        .short()
        .work(49, Light, |job| {
            let (db, key) = (job.db, job.key(1)?);
            let (keys, out) = job.read()?;
            reply::simple(out, type_name(keys.peek(db, key)));
            Ok(())
        })
        .plain(|args| Some(Command::Type { key: args[1] })),
    on_many("unlink", "write fast", "RM delete")
        .since("4.0.0", "Deletes keys")
        .short()
        .mark(Mark::IgnoresMissingKeys)
        .work(50, Light, del),
];

fn del(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, args) = (job.db, job.args);
    (1..args.len()).try_for_each(|at| job.key(at).map(drop))?;
    let (keys, out) = job.write()?;
    let removed = args[1..].iter().filter(|key| keys.delete(db, key)).count();
    count(out, removed);
    Ok(())
}

fn exists(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, args) = (job.db, job.args);
    (1..args.len()).try_for_each(|at| job.key(at).map(drop))?;
    let is_use = job.name == "touch";
    let (keys, out) = job.read()?;
    let is_there = |key| if is_use { keys.value(db, key).is_some() } else { keys.exists(db, key) };
    count(out, args[1..].iter().filter(|key| is_there(key)).count());
    Ok(())
}

/// The database that the option DB of COPY names.
fn target_of_copy(args: &[&[u8]]) -> Option<u8> {
    database(args.iter().skip(3).skip_while(|arg| !arg.eq_ignore_ascii_case(b"DB")).nth(1)?).ok()
}

/// COPY and MOVE: a Redis Cluster has one database.
fn on_two_databases<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let names_another =
        ask.row.name == "move" || ask.args[3..].iter().any(|arg| arg.eq_ignore_ascii_case(b"DB"));
    if names_another && ask.view.redirect() == Redirect::Moved {
        let what = if ask.row.name == "move" { "MOVE" } else { "Copying to another database" };
        return refuse(ask.out, format_args!("ERR {what} is not allowed in cluster mode"));
    }
    on_keys(ask)
}

const SAME: &str = "ERR source and destination objects are the same";

/// Puts the value of a key under another one. With an event for the first key the value moves; without, it is copied.
fn transfer(
    keys: &mut dyn Keyspace,
    from: KeyIn<'_>,
    to: KeyIn<'_>,
    (leaves, arrives): (Option<&'static str>, &'static str),
) {
    let Some(Value { kind, bytes, expires }) = keys.value(from.0, from.1) else { return };
    let mut bytes = bytes.to_vec();
    if leaves.is_some() {
        keys.detach(from.0, from.1);
    } else if kind != Type::String {
        bytes = Extent::duplicate(keys, &bytes);
    }
    let replaced = keys.replaced_type(to.0, to.1);
    keys.notify_renewed(to.0, to.1);
    keys.put_value(to.0, to.1, kind, &bytes, expires.map_or(Expires::Never, Expires::At));
    leaves.into_iter().for_each(|event| keys.notify(Class::Generic, event, from.0, from.1));
    keys.notify(Class::Generic, arrives, to.0, to.1);
    if let Some(replaced) = replaced {
        keys.notify_replaced(replaced, to.0, to.1);
    }
}

fn copy(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, from, to) = (job.db, job.key(1)?, job.key(2)?);
    let (mut into, mut replaces, mut at) = (db, false, 3);
    while at < job.args.len() {
        if job.is(at, "REPLACE") {
            replaces = true;
        } else if job.is(at, "DB") && at + 1 < job.args.len() {
            at += 1;
            into = database(job.args[at])?;
        } else {
            return Err("ERR syntax error".into());
        }
        at += 1;
    }
    let (keys, out) = job.write()?;
    if into == db && from == to {
        return Err(SAME.into());
    }
    let copies = keys.exists(db, from) && (replaces || !keys.exists(into, to));
    if copies {
        keys.limits().reserve(keys.peek(db, from).map_or(0, Value::memory_bytes))?;
        transfer(keys, (db, from), (into, to), (None, "copy_to"));
    }
    reply::integer(out, copies.into());
    Ok(())
}

fn move_key(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key, into) = (job.db, job.key(1)?, database(job.args[2])?);
    let (keys, out) = job.write()?;
    if into == db {
        return Err(SAME.into());
    }
    let moves = keys.exists(db, key) && !keys.exists(into, key);
    if moves {
        transfer(keys, (db, key), (into, key), (Some("move_from"), "move_to"));
    }
    reply::integer(out, moves.into());
    Ok(())
}

fn rename(job: &mut Job<'_>, only_new: bool) -> Result<bool, Stop> {
    let (db, from, to) = (job.db, job.key(1)?, job.key(2)?);
    let (keys, _) = job.write()?;
    keys.peek(db, from).ok_or("ERR no such key")?;
    let renames = from != to && !(only_new && keys.exists(db, to));
    if renames {
        transfer(keys, (db, from), (db, to), (Some("rename_from"), "rename_to"));
    }
    Ok(renames)
}

/// Redis keeps strings up to here in one piece with their header, and calls that so.
const EMBEDDED_BYTES_MAX: usize = 44;

/// Integers from 0 on that all keys share, in Redis, and what it says then.
const SHARED_INTEGERS: i64 = 10_000;
const SHARED: i64 = i32::MAX as i64;

/// Redis's name for the form that comes closest to a value's.
fn encoding(keys: &dyn Keyspace, value: Value<'_>, dialect: Dialect) -> &'static str {
    let is_small = value.extent().id == 0;
    let are_integers = |set: Set| {
        set.len() <= super::sets::INTEGERS_MAX && set.iter(keys).all(|member| parse_integer(member).is_some())
    };
    match value.kind {
        Type::String if parse_integer(value.bytes).is_some() => "int",
        Type::String if value.bytes.len() <= EMBEDDED_BYTES_MAX => "embstr",
        Type::Set if Set::of(value).is_ok_and(are_integers) => "intset",
        Type::List | Type::Set if is_small && dialect.probed("encoding").is_8() => "listpack",
        Type::Hash if is_small && value.field_deadline().is_some() => "listpackex",
        kind => kind.encoding(!is_small),
    }
}

fn object(job: &mut Job<'_>) -> Result<(), Stop> {
    let asked = ["encoding", "refcount", "freq", "idletime"].into_iter().find(|word| job.is(1, word));
    let asked = asked.filter(|_| job.args.len() == 3).ok_or(crate::SYNTAX)?;
    let (db, key, dialect) = (job.db, job.key(2)?, job.dialect());
    let (keys, out) = job.read()?;
    match (keys.peek(db, key), asked) {
        (None, ..) => value(None, out),
        (Some(found), "encoding") => reply::bulk(out, encoding(keys, found, dialect).as_bytes()),
        (Some(found), "refcount") => {
            let integer = found.bytes_of(Type::String).ok().and_then(parse_integer);
            reply::integer(
                out,
                if !dialect.probed("shared_integer").is_8()
                    && integer.is_some_and(|number| (0..SHARED_INTEGERS).contains(&number))
                {
                    SHARED
                } else {
                    1
                },
            );
        }
        _ => match (keys.usage(db, key), asked) {
            (Usage::Frequency(counter), "freq") => reply::integer(out, counter.into()),
            (Usage::Idle(ms), "idletime") => number(out, Some(ms / 1000)),
            (_, "freq") => {
                return Err(
                    "ERR An LFU maxmemory policy is not selected, access frequency not tracked.".into()
                );
            }
            _ => return Err("ERR An LRU maxmemory policy is not selected, idle time not tracked.".into()),
        },
    }
    Ok(())
}
