//! Pending entries: listed, acknowledged, claimed.

use std::collections::BTreeSet;

use net::resp::{parse_integer, reply};

use super::{bound, id, ids, name, no_key_or_group, row, seen_consumer, write_entry_or_gap, write_id};
use crate::SYNTAX;
use crate::base::answer::{Room, count, number};
use crate::base::args::{Options, at_least, integer, magnitude, text};
use crate::base::dialect::Dialect;
use crate::base::errors::Stop;
use crate::commands::{RANDOM, READS, WRITES_FAST};
use crate::data::keyspace::{Expires, Keyspace};
use crate::data::types::End::{Back, Front};
use crate::data::types::{Collection, ConsumerGroup, KeyIn, Pending, Stream, StreamId};
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{Claims, Light, Unknown};

pub(in crate::commands) const ROWS: &[Row] = &[
    row("xack", -4, WRITES_FAST, "RW update").since("5.0.0", "Acknowledges entries").short().work(
        164,
        Light,
        acknowledge,
    ),
    row("xautoclaim", -6, WRITES_FAST, "RW delete")
        .tips(RANDOM)
        .since("6.2.0", "Gives a consumer entries that are pending for long")
        .work(165, Claims, claim_idle),
    row("xclaim", -6, WRITES_FAST, "RW update")
        .tips(RANDOM)
        .since("5.0.0", "Gives pending entries to a consumer")
        .work(166, Claims, claim_named),
    row("xpending", -3, READS, "RO access")
        .tips(RANDOM)
        .since("5.0.0", "The pending entries of a group")
        .work(167, Unknown, |job| if job.args.len() == 3 { summary(job) } else { list(job) }),
];

/// The group that the second argument names.
fn group_of(stream: &Stream, keys: &dyn Keyspace, args: &[&[u8]]) -> Result<ConsumerGroup, Stop> {
    stream.group(keys, args[2]).ok_or_else(|| no_key_or_group(args[1], args[2]).into())
}

fn acknowledge(job: &mut Job<'_>) -> Result<(), Stop> {
    let (name, ids) = (job.args[2], ids(&job.args[3..])?);
    let (mut stream, at, keys, out) = job.edit::<Stream>()?;
    let group = stream.group(keys, name);
    let done =
        group.map_or(0, |group| ids.into_iter().filter(|id| stream.acknowledge(keys, &group, *id)).count());
    if done > 0 {
        stream.put(keys, at, Expires::AsBefore);
    }
    count(out, done);
    Ok(())
}

fn summary(job: &mut Job<'_>) -> Result<(), Stop> {
    let (args, room) = (job.args, job.room);
    let (stream, keys, out) = job.view::<Stream>()?;
    let group = group_of(&stream, keys, args)?;
    reply::array_header(out, 4);
    count(out, stream.pending_len(keys, &group, None));
    let Some(ends) = stream.pending_ends(keys, &group) else {
        out.extend_from_slice(b"$-1\r\n$-1\r\n*-1\r\n");
        return Ok(());
    };
    room.each(out, ends, write_id)?;
    let all = stream.consumers(keys, &group).into_iter();
    let all = all.map(|consumer| (stream.pending_len(keys, &group, Some(&consumer)), consumer.name));
    let busy: Vec<_> = all.filter(|(len, _)| *len > 0).collect();
    reply::array_header(out, busy.len());
    room.each(out, busy, |out, (len, name)| {
        reply::array_header(out, 2);
        reply::bulk(out, &name);
        reply::bulk(out, len.to_string().as_bytes());
    })
}

fn list(job: &mut Job<'_>) -> Result<(), Stop> {
    let (args, room, now_ms, mut options) = (job.args, job.room, job.now_ms(), Options(&job.args[3..]));
    let least_ms = options.take("IDLE").map_or(Ok(0), |[ms]| integer(ms))?.max(0).unsigned_abs();
    let [first, last, most, name @ ..] = options.0 else { return Err(SYNTAX.into()) };
    Options(args.get(9..).unwrap_or_default()).end()?;
    let (most, ids) = (magnitude(integer(most)?.max(0)), bound(first, Front)?..=bound(last, Back)?);
    let (stream, keys, out) = job.view::<Stream>()?;
    let group = group_of(&stream, keys, args)?;
    let consumer = name.first().and_then(|name| stream.consumer(keys, &group, name));
    let most = if consumer.is_none() && !name.is_empty() { 0 } else { most };
    let idle_ms = |pending: &Pending| now_ms.saturating_sub(pending.delivered_ms);
    let all = stream.pending(keys, &group, consumer.as_ref(), ids);
    let found = all.filter(|pending| idle_ms(pending) >= least_ms).take(most);
    let found = room.collect(found, |pending| 2 * size_of::<Pending>() + pending.consumer.len())?;
    reply::array_header(out, found.len());
    room.each(out, &found, |out, pending| {
        reply::array_header(out, 4);
        write_id(out, pending.id);
        reply::bulk(out, &pending.consumer);
        number(out, Some(idle_ms(pending)));
        number(out, Some(pending.deliveries));
    })
}

/// What XCLAIM or XAUTOCLAIM is asked, and what it has found.
#[derive(Default)]
struct Claim<'j> {
    consumer: &'j [u8],
    dialect: Dialect,
    now_ms: u64,
    least_idle_ms: u64,
    /// What claimed entries get: the time of their delivery, and their count unless it just goes on.
    delivered_ms: u64,
    deliveries: Option<u64>,
    shows_ids: bool,
    /// Entries to claim, with their deliveries so far.
    claimed: Vec<(StreamId, u64)>,
    /// Pending entries that the stream has lost.
    gone: Vec<StreamId>,
}

impl<'j> Claim<'j> {
    fn new(job: &Job<'j>) -> Result<Claim<'j>, Stop> {
        let invalid = || format!("ERR Invalid min-idle-time argument for {}", job.name.to_ascii_uppercase());
        let least_idle_ms = parse_integer(job.args[4]).ok_or_else(invalid)?.max(0).unsigned_abs();
        let (consumer, now_ms) = (name(job.args[3])?, job.now_ms());
        Ok(Claim {
            consumer,
            dialect: job.dialect(),
            now_ms,
            least_idle_ms,
            delivered_ms: now_ms,
            ..Claim::default()
        })
    }

    fn consider(&mut self, stream: &Stream, keys: &dyn Keyspace, pending: &Pending) {
        if stream.entry(keys, pending.id).1.is_none() {
            self.gone.push(pending.id);
        } else if self.now_ms.saturating_sub(pending.delivered_ms) >= self.least_idle_ms {
            self.claimed.push((pending.id, pending.deliveries));
        }
    }

    fn show(&self, stream: &Stream, keys: &dyn Keyspace, room: Room, out: &mut Vec<u8>) -> Result<(), Stop> {
        reply::array_header(out, self.claimed.len());
        room.each(out, &self.claimed, |out, (id, _)| match self.shows_ids {
            true => write_id(out, *id),
            false => write_entry_or_gap(out, *id, stream.entry(keys, *id).1),
        })
    }

    fn apply(self, mut stream: Stream, keys: &mut dyn Keyspace, at: KeyIn<'_>, group: &ConsumerGroup) {
        for id in self.gone {
            stream.acknowledge(keys, group, id);
        }
        let gets = !self.claimed.is_empty();
        if gets || self.dialect.probed("empty_claim").is_8() {
            let consumer = seen_consumer(&mut stream, keys, at, group, self.consumer, gets, self.dialect);
            for (id, before) in self.claimed {
                let deliveries = self.deliveries.unwrap_or(before.saturating_add((!self.shows_ids).into()));
                stream.deliver(keys, (group, &consumer), id, self.delivered_ms, deliveries);
            }
        }
        stream.put(keys, at, Expires::AsBefore);
    }
}

fn claim_named(job: &mut Job<'_>) -> Result<(), Stop> {
    let (args, room, now_ms, mut claim) = (job.args, job.room, job.now_ms(), Claim::new(job)?);
    let ids: Vec<StreamId> = args[5..].iter().map_while(|arg| id(arg).ok()).collect();
    let (mut options, mut forces, mut last_id) = (Options(&args[5 + ids.len()..]), false, StreamId::MIN);
    let mut wall_ms = None;
    let number = |arg, word: &str| {
        let number =
            parse_integer(arg).ok_or_else(|| format!("ERR Invalid {word} option argument for XCLAIM"));
        number.map(|number| u64::try_from(number).ok())
    };
    while let Some(word) = options.0.first() {
        if options.flag("FORCE") {
            forces = true;
        } else if options.flag("JUSTID") {
            claim.shows_ids = true;
        } else if let Some([ms]) = options.take("IDLE") {
            wall_ms = None;
            claim.delivered_ms = number(ms, "IDLE")?.and_then(|ms| now_ms.checked_sub(ms)).unwrap_or(now_ms);
        } else if let Some([ms]) = options.take("TIME") {
            (claim.delivered_ms, wall_ms) = (now_ms, number(ms, "TIME")?);
        } else if let Some([count]) = options.take("RETRYCOUNT") {
            claim.deliveries = number(count, "RETRYCOUNT")?;
        } else {
            let [arg] = options
                .take("LASTID")
                .ok_or_else(|| format!("ERR Unrecognized XCLAIM option '{}'", text(word)))?;
            last_id = id(arg)?;
        }
    }
    let (mut stream, at, keys, out) = job.edit::<Stream>()?;
    claim.delivered_ms = wall_ms.map_or(claim.delivered_ms, |ms| keys.to_group_ms(ms).min(now_ms));
    let (mut group, mut seen) = (group_of(&stream, keys, args)?, BTreeSet::new());
    for id in ids.into_iter().filter(|id| seen.insert(*id)) {
        match stream.find_pending(keys, &group, id) {
            Some(pending) => claim.consider(&stream, keys, &pending),
            None if forces && stream.entry(keys, id).1.is_some() => claim.claimed.push((id, 1)),
            None => {}
        }
    }
    claim.show(&stream, keys, room, out)?;
    if last_id > group.last_id {
        group.last_id = last_id;
        stream.put_group(keys, &group);
    }
    claim.apply(stream, keys, at, &group);
    Ok(())
}

/// XAUTOCLAIM looks at so many pending entries for each that it may claim.
const LOOKS: usize = 10;

fn claim_idle(job: &mut Job<'_>) -> Result<(), Stop> {
    const BAD_COUNT: &str = "ERR COUNT must be > 0";
    let (args, room, mut claim) = (job.args, job.room, Claim::new(job)?);
    let (first, mut options, mut most) = (bound(args[5], Front)?, Options(&args[6..]), 100);
    while !options.is_empty() {
        if options.flag("JUSTID") {
            claim.shows_ids = true;
        } else {
            let [count] = options.take("COUNT").ok_or(SYNTAX)?;
            most = Some(at_least(count, 1, BAD_COUNT)?)
                .filter(|most| *most <= usize::MAX / 32)
                .ok_or(BAD_COUNT)?;
        }
    }
    let (stream, at, keys, out) = job.edit::<Stream>()?;
    let (group, mut next) = (group_of(&stream, keys, args)?, StreamId::MIN);
    for (looked, pending) in stream.pending(keys, &group, None, first..=StreamId::MAX).enumerate() {
        if looked == most * LOOKS || claim.claimed.len() + claim.gone.len() == most {
            next = pending.id;
            break;
        }
        room.reserve(claim.claimed.len() + claim.gone.len(), 2 * size_of::<(StreamId, u64)>())?;
        claim.consider(&stream, keys, &pending);
    }
    reply::array_header(out, 3);
    write_id(out, next);
    claim.show(&stream, keys, room, out)?;
    reply::array_header(out, claim.gone.len());
    room.each(out, claim.gone.iter().copied(), write_id)?;
    claim.apply(stream, keys, at, &group);
    Ok(())
}
