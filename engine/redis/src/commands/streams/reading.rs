//! XREAD and XREADGROUP.

use std::collections::BTreeMap;
use std::time::Duration;

use net::resp::reply;

use super::{
    id, name, no_key_or_group, row, seen_consumer, write_entry, write_entry_or_gap, write_fields, write_id,
};
use crate::SYNTAX;
use crate::base::answer::{Room, header, no_array, number};
use crate::base::args::{Options, integer, is, timeout_ms};
use crate::base::dialect::Dialect;
use crate::base::errors::Stop;
use crate::base::pack::Pack;
use crate::base::proto::NAMED;
use crate::data::keyspace::{Expires, Keyspace};
use crate::data::types::{Collection, ConsumerGroup, End, KeyIn, Pending, Stream, StreamId};
use crate::exec::waiting::{Want, Wants};
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{Delivers, Shows};
use crate::spec::{Keys, Mark, Movable, Places};

const fn streams(from: i8) -> [Movable; 1] {
    [Movable::Keyword { word: "STREAMS", from, last: -1, limit: 2 }]
}

pub(in crate::commands) const ROWS: &[Row] = &[
    row("xread", -4, "readonly blocking movablekeys", "RO access")
        .on(Keys::NONE.found_by(keys, &streams(1)))
        .since("5.0.0", "The entries behind an id, of several streams; may wait for some")
        .blocks(wants)
        .mark(Mark::ReadsBacklog)
        .work(161, Shows, read),
    row("xreadgroup", -7, "write blocking movablekeys", "RO access")
        .on(Keys::NONE.found_by(keys, &streams(4)))
        .since("5.0.0", "Gives a consumer new entries of its group, or its pending ones; may wait")
        .blocks(wants)
        .mark(Mark::ReadsBacklog)
        .work(162, Delivers(entries_max), read),
];

const ONLY_IN_GROUPS: &str =
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.";

fn unbalanced(dialect: Dialect, has_group: bool) -> Stop {
    let (name, ids) = match dialect {
        Dialect::Redis7 => ("XREAD", "ID or '$'"),
        _ if has_group => ("'xreadgroup'", "ID or '>'"),
        _ => ("'xread'", "ID, '+', or '$'"),
    };
    format!("ERR Unbalanced {name} list of streams: for each stream key an {ids} must be specified.").into()
}

fn not_in_groups(sign: char) -> Stop {
    Stop::from(format!(
        "ERR The {sign} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
         specifying a proper ID, or use the > ID to get new messages. The {sign} ID would just return an empty result set."
    ))
}

/// Where a reader begins in a stream.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    /// Behind the last entry of the stream, or the last that its group was given.
    New,
    /// At the last entry.
    Last,
    /// Behind an id.
    Behind(StreamId),
    /// Behind an id, among the consumer's pending entries.
    History(StreamId),
}

/// The entries that a reader gets of one stream.
#[derive(Default)]
struct Shown {
    /// Those that were pending already.
    again: Vec<StreamId>,
    new: Vec<StreamId>,
    is_history: bool,
}

impl Shown {
    fn len(&self) -> usize {
        self.again.len() + self.new.len()
    }

    /// Whether the reply names the stream.
    fn is_answered(&self) -> bool {
        self.is_history || self.len() > 0
    }
}

/// The arguments of both commands.
#[derive(Default)]
struct Reading<'s, 'a> {
    /// The names of the group and of the consumer.
    member: Option<[&'a [u8]; 2]>,
    most: usize,
    timeout: Option<Duration>,
    skips_pending: bool,
    /// CLAIM: the consumer first gets the group's pending entries that are idle for this long.
    claims_after_ms: Option<u64>,
    dialect: Dialect,
    keys: &'s [&'a [u8]],
    ids: &'s [&'a [u8]],
}

impl<'s, 'a> Reading<'s, 'a> {
    fn parse(args: &'s [&'a [u8]], has_group: bool, dialect: Dialect) -> Result<Reading<'s, 'a>, Stop> {
        let (mut asked, mut options) =
            (Reading { most: usize::MAX, dialect, ..Reading::default() }, Options(&args[1..]));
        let in_group = |word: &str| match has_group {
            true => Ok(()),
            false => Err(format!(
                "ERR The {word} option is only supported by XREADGROUP. You called XREAD instead."
            )),
        };
        while options.0.len() < 2 || !options.flag("STREAMS") {
            if let Some([ms]) = options.take("BLOCK") {
                asked.timeout = Some(timeout_ms(ms)?);
            } else if let Some([count]) = options.take("COUNT") {
                asked.most =
                    usize::try_from(integer(count)?).ok().filter(|count| *count > 0).unwrap_or(usize::MAX);
            } else if let Some([ms]) = options.take("CLAIM") {
                in_group("CLAIM")?;
                let ms = integer(ms).map_err(|_| "ERR min-idle-time is not an integer or out of range")?;
                asked.claims_after_ms =
                    Some(u64::try_from(ms).map_err(|_| "ERR min-idle-time must be a positive integer")?);
            } else if options.flag("NOACK") {
                in_group("NOACK")?;
                asked.skips_pending = true;
            } else {
                let [group, consumer] = options.take("GROUP").ok_or(SYNTAX)?;
                in_group("GROUP")?;
                asked.member = Some([name(group)?, name(consumer)?]);
            }
        }
        (asked.keys, asked.ids) = options.0.split_at(options.0.len() / 2);
        if asked.keys.len() == asked.ids.len() { Ok(asked) } else { Err(unbalanced(dialect, has_group)) }
    }

    fn starts(&self) -> Result<Vec<Start>, Stop> {
        let parse = |arg: &&[u8]| match (*arg, self.member) {
            (b"$", None) | (b">", Some(_)) => Ok(Start::New),
            (b"+", None) => Ok(Start::Last),
            (b"$" | b"+", _) => Err(not_in_groups(arg[0].into())),
            (b">", _) => Err(ONLY_IN_GROUPS.into()),
            (_, None) => id(arg).map(Start::Behind),
            (_, Some(_)) => id(arg).map(Start::History),
        };
        self.ids.iter().map(parse).collect()
    }

    /// Writes what a stream has for the reader, if anything. It changes nothing, so a reply that is too long loses no entry.
    fn show(
        &self,
        keys: &dyn Keyspace,
        at: KeyIn<'_>,
        start: Start,
        room: Room,
        out: &mut Vec<u8>,
    ) -> Result<Shown, Stop> {
        let (stream, mut shown, front) = (Stream::open(keys, at)?, Shown::default(), out.len());
        let no_group = |name| no_key_or_group(at.1, name) + " in XREADGROUP with GROUP option";
        let group = self
            .member
            .map(|[name, _]| stream.group(keys, name).ok_or_else(|| no_group(name)))
            .transpose()?;
        // A reader comes again for the rest, so a long backlog is cut and not refused.
        let end = front + room.limits.backlog_bytes() / self.keys.len();
        let ranks = match (start, &group) {
            (Start::Behind(id), _) => stream.behind(keys, id),
            (Start::Last, _) => End::Back.ranks(1, stream.len()),
            (_, None) => 0..0,
            (Start::New, Some(group)) => {
                shown.again = self.show_idle(&stream, keys, group, end, out);
                stream.behind(keys, group.last_id)
            }
            (Start::History(behind), Some(group)) => {
                let consumer = self.member.and_then(|[_, name]| stream.consumer(keys, group, name));
                if let Some((consumer, first)) = consumer.zip(behind.successor()) {
                    let pending = stream.pending(keys, group, Some(&consumer), first..=StreamId::MAX);
                    shown.again.extend(pending.take(self.most).map(|pending| pending.id));
                }
                room.each(out, &shown.again, |out, id| {
                    write_entry_or_gap(out, *id, stream.entry(keys, *id).1)
                })?;
                shown.is_history = true;
                0..0
            }
        };
        let ranks = ranks.start..ranks.start + ranks.len().min(self.most - shown.len());
        for entry in stream.range(keys, ranks, End::Front) {
            if out.len() > end {
                break;
            }
            shown.new.push(entry.0);
            self.write(out, entry, [0, 0]);
        }
        if !shown.is_answered() {
            return Ok(shown);
        }
        insert(out, front, |head| {
            reply::bulk(head, at.1);
            reply::array_header(head, shown.len());
        });
        room.check(out).map(|()| shown)
    }

    /// Writes the entries that CLAIM takes, until `out` is longer than `end`.
    fn show_idle(
        &self,
        stream: &Stream,
        keys: &dyn Keyspace,
        group: &ConsumerGroup,
        end: usize,
        out: &mut Vec<u8>,
    ) -> Vec<StreamId> {
        let Some(least_ms) = self.claims_after_ms else { return Vec::new() };
        let claim = |(pending, fields): (Pending, _)| {
            let idle_ms = keys.now_ms().saturating_sub(pending.delivered_ms);
            (idle_ms >= least_ms && out.len() <= end).then(|| {
                self.write(out, (pending.id, fields), [idle_ms, pending.deliveries]);
                pending.id
            })
        };
        stream.claimable(keys, group).take(self.most).map_while(claim).collect()
    }

    /// Writes an entry. Under CLAIM it ends with its `past`: how long it was idle, and how often it was delivered.
    fn write(&self, out: &mut Vec<u8>, entry: (StreamId, Pack<'_>), past: [u64; 2]) {
        runtime::pulse::work(2);
        if self.claims_after_ms.is_none() {
            return write_entry(out, entry);
        }
        reply::array_header(out, 4);
        write_id(out, entry.0);
        write_fields(out, entry.1);
        past.into_iter().for_each(|count| number(out, Some(count)));
    }

    /// Notes that a consumer has asked, and which entries it was given.
    fn deliver(&self, keys: &mut dyn Keyspace, at: KeyIn<'_>, shown: &Shown) -> Option<()> {
        let ([group, consumer], now_ms) = (self.member?, keys.now_ms());
        let mut stream = Stream::open(keys, at).ok()?;
        let mut group = stream.group(keys, group)?;
        if self.claims_after_ms.is_some() {
            stream.keep_by_time(keys, &mut group);
        }
        let gets =
            !shown.is_history && !shown.again.is_empty() || !self.skips_pending && !shown.new.is_empty();
        let consumer = seen_consumer(&mut stream, keys, at, &group, consumer, gets, self.dialect);
        for &id in &shown.again {
            if let Some(pending) = stream.entry(keys, id).1.and(stream.find_pending(keys, &group, id)) {
                stream.deliver(keys, (&group, &consumer), id, now_ms, pending.deliveries.saturating_add(1));
            }
        }
        let ends = stream.ends(keys, self.dialect);
        for &id in &shown.new {
            (group.entries_read, group.last_id) = (ends.read_with(&group, id), id);
            if !self.skips_pending {
                stream.deliver(keys, (&group, &consumer), id, now_ms, 1);
            }
        }
        stream.put_group(keys, &group);
        stream.put(keys, at, Expires::AsBefore);
        Some(())
    }
}

/// Writes a header in front of the elements from `start` on. A long reply so needs its memory once.
fn insert(out: &mut Vec<u8>, start: usize, write: impl FnOnce(&mut Vec<u8>)) {
    let end = out.len();
    write(out);
    let len = out.len() - end;
    out[start..].rotate_right(len);
}

/// How many entries an XREADGROUP gives at most.
fn entries_max(args: &[&[u8]]) -> u64 {
    Reading::parse(args, true, Dialect::Redis8)
        .map_or(0, |asked| asked.most.saturating_mul(asked.keys.len()) as u64)
}

fn keys(args: &[&[u8]]) -> Places {
    let len = Reading::parse(args, true, Dialect::Redis8).map_or(0, |asked| asked.keys.len());
    (args.len() - 2 * len..args.len() - len).collect()
}

fn wants<'a>(args: &[&'a [u8]]) -> Result<Option<Wants<'a>>, Stop> {
    let asked = Reading::parse(args, is(args[0], "XREADGROUP"), Dialect::Redis8)?;
    let want = |start| match (start, asked.member) {
        (Start::History(_), _) => None,
        (Start::Behind(id), _) => Some(Want::EntryBehind(Some(id))),
        (_, None) => Some(Want::EntryBehind(None)),
        (_, Some([group, _])) => Some(Want::EntryFor(group.to_vec())),
    };
    let keys = asked.keys.iter().zip(asked.starts()?).map(|(key, start)| Some((*key, want(start)?)));
    Ok(asked.timeout.zip(keys.collect()).map(|(timeout, keys)| Wants {
        keys,
        timeout: Some(timeout).filter(|timeout| !timeout.is_zero()),
        claims_after_ms: asked.claims_after_ms,
    }))
}

fn read(job: &mut Job<'_>) -> Result<(), Stop> {
    let (has_group, dialect) = (job.name == "xreadgroup", job.dialect());
    let asked = Reading::parse(job.args, has_group, dialect)?;
    if has_group && asked.member.is_none() {
        return Err("ERR Missing GROUP option for XREADGROUP".into());
    }
    let (starts, db, room, skipped) = (asked.starts()?, job.db, job.room, job.skipped);
    if asked.claims_after_ms.is_some() || starts.contains(&Start::Last) {
        job.needs(3)?;
    }
    let (keys, out) = job.read()?;
    // For each key that was asked for new entries: the last one that it gave.
    let (front, mut all, mut given) = (out.len(), Vec::new(), BTreeMap::new());
    for (place, (key, start)) in asked.keys.iter().zip(starts).enumerate() {
        let from = match given.get(key).filter(|_| start == Start::New) {
            // A waiter leaves a key to the waiters before it, unless it claims: idle entries have no queue.
            _ if skipped.get(place) == Some(&true) && asked.claims_after_ms.is_none() => None,
            Some(&Some(last)) if dialect.probed("same_stream").is_8() => Some(Start::Behind(last)),
            Some(_) => None,
            None => Some(start),
        };
        let shown =
            from.map(|from| asked.show(keys, (db, key), from, room, out)).transpose()?.unwrap_or_default();
        given.extend(from.filter(|_| start == Start::New).map(|_| (key, shown.new.last().copied())));
        all.push((key, shown));
    }
    match all.iter().filter(|(_, shown)| shown.is_answered()).count() {
        0 => no_array(out),
        len => insert(out, front, |head| header(head, NAMED, len)),
    }
    room.check(out)?;
    for (key, shown) in all
        .iter()
        .filter(|(_, shown)| has_group && (dialect.probed("empty_read").is_8() || shown.is_answered()))
    {
        asked.deliver(job.write()?.0, (db, key), shown);
    }
    Ok(())
}
