//! XREAD and XREADGROUP.

use std::time::Duration;

use net::resp::reply;

use super::{active_consumer, id, name, no_key_or_group, row, write_entry, write_entry_or_gap};
use crate::SYNTAX;
use crate::base::answer::{Room, header, no_array};
use crate::base::args::{Options, integer, is, timeout_ms};
use crate::base::errors::Stop;
use crate::base::proto::NAMED;
use crate::data::keyspace::{Expires, Keyspace};
use crate::data::types::{Collection, End, KeyIn, Stream, StreamId};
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

const UNBALANCED: &str =
    "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.";
const ONLY_IN_GROUPS: &str =
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.";
const NOT_IN_GROUPS: &str = "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.";

/// The arguments of both commands.
#[derive(Default)]
struct Reading<'s, 'a> {
    /// The names of the group and of the consumer.
    member: Option<[&'a [u8]; 2]>,
    most: usize,
    timeout: Option<Duration>,
    skips_pending: bool,
    keys: &'s [&'a [u8]],
    ids: &'s [&'a [u8]],
}

impl<'s, 'a> Reading<'s, 'a> {
    fn parse(args: &'s [&'a [u8]], has_group: bool) -> Result<Reading<'s, 'a>, Stop> {
        let (mut asked, mut options) =
            (Reading { most: usize::MAX, ..Reading::default() }, Options(&args[1..]));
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
        if asked.keys.len() == asked.ids.len() { Ok(asked) } else { Err(UNBALANCED.into()) }
    }

    /// For each key the id to read behind; `None`: what is new.
    fn ids(&self) -> Result<Vec<Option<StreamId>>, Stop> {
        let parse = |arg: &&[u8]| match (*arg, self.member) {
            (b"$", None) | (b">", Some(_)) => Ok(None),
            (b"$", _) => Err(NOT_IN_GROUPS.into()),
            (b">", _) => Err(ONLY_IN_GROUPS.into()),
            _ => id(arg).map(Some),
        };
        self.ids.iter().map(parse).collect()
    }

    /// Writes the entries that a stream has for the reader, and answers their ids. `None`: it has no news.
    fn show(
        &self,
        keys: &dyn Keyspace,
        at: KeyIn<'_>,
        behind: Option<StreamId>,
        room: Room,
        out: &mut Vec<u8>,
    ) -> Result<Option<Vec<StreamId>>, Stop> {
        let (stream, mut shown) = (Stream::open(keys, at)?, Vec::new());
        let no_group = |name| no_key_or_group(at.1, name) + " in XREADGROUP with GROUP option";
        let group = self
            .member
            .map(|[name, _]| stream.group(keys, name).ok_or_else(|| no_group(name)))
            .transpose()?;
        if let (Some(group), Some([_, name]), Some(behind)) = (&group, self.member, behind) {
            if let Some((consumer, first)) = stream.consumer(keys, group, name).zip(behind.successor()) {
                let pending = stream.pending(keys, group, Some(&consumer), first..=StreamId::MAX);
                shown.extend(pending.take(self.most).map(|pending| pending.id));
            }
            reply::bulk(out, at.1);
            reply::array_header(out, shown.len());
            room.each(out, &shown, |out, id| write_entry_or_gap(out, *id, stream.entry(keys, *id).1))?;
            return Ok(Some(shown));
        }
        let ranks =
            stream.behind(keys, behind.or(group.map(|group| group.last_id)).unwrap_or(stream.last_id));
        let (ranks, start) = (ranks.start..ranks.start + ranks.len().min(self.most), out.len());
        // A reader comes again for the rest, so a long backlog is cut and not refused.
        for entry in stream.range(keys, ranks, End::Front) {
            if out.len() - start > room.limits.backlog_bytes() / self.keys.len() {
                break;
            }
            runtime::pulse::work(2);
            shown.push(entry.0);
            write_entry(out, entry);
        }
        if shown.is_empty() {
            return Ok(None);
        }
        insert(out, start, |head| {
            reply::bulk(head, at.1);
            reply::array_header(head, shown.len());
        });
        room.check(out).map(|()| Some(shown))
    }

    /// Notes that a consumer was given entries: new ones, or its pending ones again.
    fn deliver(&self, keys: &mut dyn Keyspace, at: KeyIn<'_>, ids: &[StreamId], are_new: bool) -> Option<()> {
        let (mut stream, [group, consumer], now_ms) =
            (Stream::open(keys, at).ok()?, self.member?, keys.now_ms());
        let mut group = stream.group(keys, group)?;
        let consumer = active_consumer(&mut stream, keys, at, &group, consumer);
        for &id in ids {
            let before = if are_new {
                group.entries_read = match group.entries_read {
                    Some(read) if !stream.has_gap_from(keys, id) => Some(read.saturating_add(1)),
                    _ => stream.added_up_to(keys, id),
                };
                group.last_id = id;
                (!self.skips_pending).then_some(0)
            } else {
                stream
                    .entry(keys, id)
                    .1
                    .and(stream.find_pending(keys, &group, id))
                    .map(|pending| pending.deliveries)
            };
            if let Some(before) = before {
                stream.deliver(keys, (&group, &consumer), id, now_ms, before.saturating_add(1));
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
    Reading::parse(args, true).map_or(0, |asked| asked.most.saturating_mul(asked.keys.len()) as u64)
}

fn keys(args: &[&[u8]]) -> Places {
    let len = Reading::parse(args, true).map_or(0, |asked| asked.keys.len());
    (args.len() - 2 * len..args.len() - len).collect()
}

fn wants<'a>(args: &[&'a [u8]]) -> Result<Option<Wants<'a>>, Stop> {
    let asked = Reading::parse(args, is(args[0], "XREADGROUP"))?;
    let ids = asked.ids()?;
    let reads_history = asked.member.is_some() && ids.iter().any(Option::is_some);
    let Some(timeout) = asked.timeout.filter(|_| !reads_history) else { return Ok(None) };
    let want = |id| asked.member.map_or(Want::EntryBehind(id), |[group, _]| Want::EntryFor(group.to_vec()));
    let keys = asked.keys.iter().copied().zip(ids.into_iter().map(want)).collect();
    Ok(Some(Wants { keys, timeout: Some(timeout).filter(|timeout| !timeout.is_zero()) }))
}

fn read(job: &mut Job<'_>) -> Result<(), Stop> {
    let has_group = job.name == "xreadgroup";
    let asked = Reading::parse(job.args, has_group)?;
    if has_group && asked.member.is_none() {
        return Err("ERR Missing GROUP option for XREADGROUP".into());
    }
    let (ids, db, room, skipped) = (asked.ids()?, job.db, job.room, job.skipped);
    let (keys, out) = job.read()?;
    let (start, mut shown, mut seen) = (out.len(), Vec::new(), std::collections::BTreeSet::new());
    for (place, (key, id)) in asked.keys.iter().zip(ids).enumerate() {
        // A key that is named twice gives its new entries once.
        if skipped.get(place) != Some(&true) && (id.is_some() || seen.insert(key)) {
            shown.extend(asked.show(keys, (db, key), id, room, out)?.map(|ids| (key, id.is_none(), ids)));
        }
    }
    match shown.len() {
        0 => no_array(out),
        len => insert(out, start, |head| header(head, NAMED, len)),
    }
    room.check(out)?;
    for (key, are_new, ids) in shown.into_iter().filter(|_| has_group) {
        asked.deliver(job.write()?.0, (db, key), &ids, are_new);
    }
    Ok(())
}
