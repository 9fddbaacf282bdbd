//! Streams: what their commands share.

pub(super) mod deleting;
pub(super) mod entries;
pub(super) mod groups;
pub(super) mod info;
pub(super) mod pending;
pub(crate) mod reading;

use net::resp::reply;

use super::on_key;
use crate::base::answer::no_array;
use crate::base::args::text;
use crate::base::dialect::Dialect;
use crate::base::errors::Stop;
use crate::base::events::Class;
use crate::base::pack::Pack;
use crate::data::keyspace::Keyspace;
use crate::data::types::{Activity, Consumer, ConsumerGroup, End, KeyIn, Stream, StreamId};
use crate::front::table::Row;
use crate::spec::Keys;

const fn row(name: &'static str, arity: i8, flags: &'static str, key_flags: &'static str) -> Row {
    on_key(name, arity, flags, key_flags).family("stream", "@stream")
}

/// A subcommand on the key behind it.
const fn sub(full_name: &'static str, arity: i8, flags: &'static str, key_flags: &'static str) -> Row {
    super::sub(full_name, arity, flags, crate::front::plan::on_keys)
        .keys(Keys::SECOND, key_flags)
        .family("stream", "@stream")
}

const fn help(full_name: &'static str) -> Row {
    super::help(full_name, "5.0.0").family("stream", "@stream")
}

const INVALID_ID: &str = "ERR Invalid stream ID specified as stream command argument";

fn number(digits: &[u8]) -> Result<u64, Stop> {
    std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok()).ok_or(INVALID_ID.into())
}

/// An id whose number, if it is left out, is `seq`.
fn id_or(arg: &[u8], seq: u64) -> Result<StreamId, Stop> {
    match memchr::memchr(b'-', arg) {
        Some(at) => Ok(StreamId { ms: number(&arg[..at])?, seq: number(&arg[at + 1..])? }),
        None => Ok(StreamId { ms: number(arg)?, seq }),
    }
}

fn id(arg: &[u8]) -> Result<StreamId, Stop> {
    id_or(arg, 0)
}

fn ids(args: &[&[u8]]) -> Result<Vec<StreamId>, Stop> {
    args.iter().map(|arg| id(arg)).collect()
}

/// The first or the last id of an interval.
fn bound(arg: &[u8], end: End) -> Result<StreamId, Stop> {
    let seq = if end == End::Front { 0 } else { u64::MAX };
    Ok(match (arg, end) {
        (b"-", _) => StreamId::MIN,
        (b"+", _) => StreamId::MAX,
        ([b'(', id @ ..], End::Front) => {
            id_or(id, seq)?.successor().ok_or("ERR invalid start ID for the interval")?
        }
        ([b'(', id @ ..], End::Back) => {
            id_or(id, seq)?.predecessor().ok_or("ERR invalid end ID for the interval")?
        }
        _ => id_or(arg, seq)?,
    })
}

/// The name of a group or of a consumer.
fn name(arg: &[u8]) -> Result<&[u8], Stop> {
    let too_long = "ERR the name of a group or consumer has at most 65536 bytes";
    if arg.len() > crate::KEY_BYTES_MAX { Err(too_long.into()) } else { Ok(arg) }
}

fn write_id(out: &mut Vec<u8>, id: StreamId) {
    reply::bulk(out, id.to_string().as_bytes());
}

fn write_entry(out: &mut Vec<u8>, (id, fields): (StreamId, Pack<'_>)) {
    write_entry_or_gap(out, id, Some(fields));
}

fn write_entry_or_gap(out: &mut Vec<u8>, id: StreamId, fields: Option<Pack<'_>>) {
    reply::array_header(out, 2);
    write_id(out, id);
    match fields {
        Some(fields) => write_fields(out, fields),
        None => no_array(out),
    }
}

fn write_fields(out: &mut Vec<u8>, fields: Pack<'_>) {
    reply::array_header(out, fields.clone().count());
    fields.for_each(|field| reply::bulk(out, field));
}

fn no_key_or_group(key: &[u8], group: &[u8]) -> String {
    format!("NOGROUP No such key '{}' or consumer group '{}'", text(key), text(group))
}

fn no_group(key: &[u8], group: &[u8]) -> String {
    format!("NOGROUP No such consumer group '{}' for key name '{}'", text(group), text(key))
}

/// A consumer that asks for entries now, and is active if it `gets` some to acknowledge. It is created if it is new.
fn seen_consumer(
    stream: &mut Stream,
    keys: &mut dyn Keyspace,
    (db, key): KeyIn<'_>,
    group: &ConsumerGroup,
    name: &[u8],
    gets: bool,
    dialect: Dialect,
) -> Consumer {
    let seen_ms = keys.now_ms();
    let activity = |before: Option<Activity>| match dialect.probed("active_time") {
        dialect if dialect.is_8() && !gets => {
            Activity { seen_ms, active_ms: before.and_then(|before| before.active_ms) }
        }
        _ => Activity::at(seen_ms),
    };
    let (consumer, is_new) = stream.see_consumer(keys, group, name, activity);
    if is_new {
        keys.notify(Class::Stream, "xgroup-createconsumer", db, key);
    }
    consumer
}
