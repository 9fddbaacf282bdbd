//! Commands on no key in particular: they ask every group, or walk from group to group.

use net::resp::{parse_integer, reply};
use raft::GroupId;

use super::keys::database;
use crate::SYNTAX;
use crate::base::answer::count;
use crate::base::errors::Stop;
use crate::base::glob;
use crate::base::hash::Position;
use crate::base::limits::Limits;
use crate::base::slot::SLOT_COUNT;
use crate::command::{Call, Command, List};
use crate::data::keyspace::Keyspace;
use crate::gather::Gather;
use crate::plan::{Ask, Plan, Request, refuse};
use crate::table::Row;
use crate::view::{ClusterView, Redirect};
use crate::work::Job;
use crate::{NOT_AN_INTEGER, plan};

const FLUSHES: &str = "request_policy:all_shards response_policy:all_succeeded";

pub(super) const ROWS: &[Row] = &[
    Row::new("dbsize", 1, |ask| on_all(ask, Gather::sum))
        .flags("readonly fast")
        .hints("@keyspace", "request_policy:all_shards response_policy:agg_sum")
        .about("server", "1.0.0", "How many keys there are")
        .work(51, |job| {
            let db = job.db;
            let (keys, out) = job.read()?;
            count(out, keys.len(db));
            Ok(())
        })
        .plain(|_| Some(Command::DbSize)),
    Row::new("flushall", -1, |ask| on_all(ask, Gather::ok))
        .flags("write")
        .hints("@keyspace @dangerous", FLUSHES)
        .about("server", "1.0.0", "Deletes all keys of all databases")
        .work(52, |job| flush(job, None)),
    Row::new("flushdb", -1, |ask| on_all(ask, Gather::ok))
        .flags("write")
        .hints("@keyspace @dangerous", FLUSHES)
        .about("server", "1.0.0", "Deletes all keys of the database")
        .work(53, |job| flush(job, Some(job.db)))
        .plain(|args| how_to_flush(&args[1..]).ok().map(|()| Command::Flush)),
    Row::new("keys", 2, |ask| on_all(ask, Gather::concat))
        .flags("readonly")
        .hints("@keyspace @dangerous", "request_policy:all_shards nondeterministic_output_order")
        .about("generic", "1.0.0", "All keys that match a pattern")
        .work(36, |job| {
            let (db, pattern) = (job.db, job.args[1]);
            let (found, out) = job.read()?;
            keys(found, db, pattern, out);
            Ok(())
        })
        .plain(|args| Some(Command::Keys { pattern: args[1] })),
    Row::new("randomkey", 1, on_any)
        .flags("readonly")
        .hints("@keyspace", "request_policy:all_shards nondeterministic_output")
        .about("generic", "1.0.0", "Any key")
        .work(43, |job| {
            let db = job.db;
            let (keys, out) = job.read()?;
            match pick(keys, db, keys.random()) {
                Some(key) => reply::bulk(out, key),
                None => out.extend_from_slice(b"$-1\r\n"),
            }
            Ok(())
        }),
    Row::new("scan", -2, on_next)
        .flags("readonly")
        .hints("@keyspace", "nondeterministic_output request_policy:special")
        .about("generic", "2.8.0", "Goes through the keys")
        .work(46, |job| {
            let (db, cursor, options) = (job.db, cursor(job.args[1])?, ScanOptions::parse(&job.args[2..])?);
            let (keys, out) = job.read()?;
            let slots = keys.slots();
            let from = cursor.max(Position::slot_start(slots.start).cursor());
            let then = if slots.end < SLOT_COUNT { Position::slot_start(slots.end).cursor() } else { 0 };
            scan(keys, db, (from, then), options.count, (options.pattern, options.kind), out);
            Ok(())
        }),
    Row::new("swapdb", 3, |ask| match ask.view.redirect() {
        Redirect::Moved => refuse(ask.out, format_args!("ERR SWAPDB is not allowed in cluster mode")),
        Redirect::Proxy => on_all(ask, Gather::ok),
    })
    .flags("write fast")
    .hints("@keyspace @dangerous", "")
    .about("server", "4.0.0", "Has two databases change their names")
    .work(54, |job| {
        parse_integer(job.args[1]).ok_or("ERR invalid first DB index")?;
        parse_integer(job.args[2]).ok_or("ERR invalid second DB index")?;
        let (a, b) = (database(job.args[1])?, database(job.args[2])?);
        let (keys, out) = job.write()?;
        keys.swap(a, b);
        reply::ok(out);
        Ok(())
    }),
];

/// The groups that this port answers for: all, or, as a node of a Redis Cluster, those led by this shard.
fn groups(view: &dyn ClusterView) -> impl Iterator<Item = GroupId> {
    view.slot_map().all().filter(move |&group| {
        view.redirect() == Redirect::Proxy
            || view.leader(group).is_some_and(|leader| leader.place == view.own())
    })
}

/// The groups that a walk over all keys finds at this port: as a node of a Redis Cluster also those that went to another one lately. Who
/// walks from node to node would miss a group that goes from one that is still to come to one that is done.
fn walked(view: &dyn ClusterView) -> impl Iterator<Item = GroupId> {
    let led: Vec<GroupId> = groups(view).collect();
    view.slot_map().all().filter(move |group| led.contains(group) || view.has_led(*group))
}

/// The same command for each of them.
pub(super) fn everywhere<'a>(
    view: &dyn ClusterView,
    command: &Command<'a>,
    gather: impl FnOnce(usize) -> Gather,
) -> Plan<'a> {
    let map = view.slot_map();
    let request = |group| Request { group, slot: map.slots(group).start, command: command.clone() };
    let parts: Vec<Request<'a>> = groups(view).map(request).collect();
    let gather = gather(parts.len());
    Plan::Scatter(parts, gather)
}

fn on_all<'a>(mut ask: Ask<'a, '_>, gather: fn(usize) -> Gather) -> Plan<'a> {
    // A cluster of the first release has one database, and all there is in it.
    let is_only = ask.row.name == "flushall" && ask.view.level() == net::level::Level::FIRST;
    let command = match how_to_flush(&ask.args[1..]) {
        Ok(()) if is_only => Some(Command::Flush),
        _ => ask.command(),
    };
    match command {
        Some(command) => everywhere(ask.view, &command, gather),
        None => Plan::Done,
    }
}

fn on_any<'a>(mut ask: Ask<'a, '_>) -> Plan<'a> {
    let seed = ask.session.next_random();
    if ask.session.db == 0 {
        let command = Command::RandomKey { seed };
        return everywhere(ask.view, &command, |parts| Gather::random_key(parts, seed));
    }
    let Some(command) = ask.command() else { return Plan::Done };
    everywhere(ask.view, &command, |parts| Gather::any_key(parts, seed))
}

fn how_to_flush(how: &[&[u8]]) -> Result<(), Stop> {
    match how {
        [] => Ok(()),
        [how] if how.eq_ignore_ascii_case(b"ASYNC") || how.eq_ignore_ascii_case(b"SYNC") => Ok(()),
        _ => Err("ERR syntax error".into()),
    }
}

fn flush(job: &mut Job<'_>, db: Option<u8>) -> Result<(), Stop> {
    how_to_flush(&job.args[1..])?;
    let (keys, out) = job.write()?;
    keys.clear(db);
    reply::ok(out);
    Ok(())
}

/// SCAN goes through one group after the other, in the order of slots; the cursor says where it is, and the group
/// that comes to its end answers where the next one starts.
fn on_next<'a>(mut ask: Ask<'a, '_>) -> Plan<'a> {
    let (args, view) = (ask.args, ask.view);
    let parsed = cursor(args[1]).and_then(|cursor| Ok((cursor, ScanOptions::parse(&args[2..])?)));
    let (cursor, options) = match parsed {
        Ok(parsed) => parsed,
        Err(Stop::Refused(words)) => return refuse(ask.out, format_args!("{words}")),
        Err(Stop::Checked) => return plan::syntax_error(ask.out),
    };
    let map = view.slot_map();
    let slot = Position::from_cursor(cursor).slot();
    let mut ahead =
        walked(view).map(|group| (group, map.slots(group))).skip_while(|(_, slots)| slots.end <= slot);
    let Some((group, slots)) = ahead.next().filter(|_| slot < SLOT_COUNT) else {
        reply::array_header(ask.out, 2);
        reply::bulk(ask.out, b"0");
        reply::array_header(ask.out, 0);
        return Plan::Done;
    };
    let then = ahead.next().map_or(0, |(_, slots)| Position::slot_start(slots.start).cursor());
    let slot = slot.max(slots.start);
    if ask.session.db != 0 {
        let call = ask.call(List::slice(&args[1..]));
        return call.map_or(Plan::Done, |call: Call<'a>| {
            Plan::One(Request { group, slot, command: Command::Call(call) })
        });
    }
    let cursor = cursor.max(Position::slot_start(slots.start).cursor());
    let ScanOptions { count, pattern, kind } = options;
    Plan::One(Request { group, slot, command: Command::Scan { cursor, then, count, pattern, kind } })
}

pub(super) struct ScanOptions<'a> {
    pub(super) count: u32,
    pub(super) pattern: Option<&'a [u8]>,
    pub(super) kind: Option<&'a [u8]>,
}

impl<'a> ScanOptions<'a> {
    pub(super) fn parse(args: &[&'a [u8]]) -> Result<ScanOptions<'a>, Stop> {
        let mut options = ScanOptions { count: 10, pattern: None, kind: None };
        for option in args.chunks(2) {
            let &[name, value] = option else { return Err(SYNTAX.into()) };
            if name.eq_ignore_ascii_case(b"COUNT") {
                let count = parse_integer(value).ok_or(NOT_AN_INTEGER)?;
                if count < 1 {
                    return Err(SYNTAX.into());
                }
                options.count = u32::try_from(count).unwrap_or(u32::MAX);
            } else if name.eq_ignore_ascii_case(b"MATCH") {
                options.pattern = Some(value);
            } else if name.eq_ignore_ascii_case(b"TYPE") {
                options.kind = Some(value);
            } else {
                return Err(SYNTAX.into());
            }
        }
        Ok(options)
    }
}

/// A cursor as Redis reads it, which is as C's `strtoul` does: a sign is welcome, and nothing at all is 0.
pub(super) fn cursor(text: &[u8]) -> Result<u64, Stop> {
    const INVALID: &str = "ERR invalid cursor";
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        [] => return Ok(0),
        digits => (false, digits),
    };
    if digits.is_empty() {
        return Err(INVALID.into());
    }
    let value = digits.iter().try_fold(0_u64, |value, &digit| {
        let digit = digit.is_ascii_digit().then(|| u64::from(digit - b'0'))?;
        value.checked_mul(10)?.checked_add(digit)
    });
    let value = value.ok_or(INVALID)?;
    Ok(if negative { value.wrapping_neg() } else { value })
}

/// How many keys one SCAN looks at, whatever COUNT it asks for, so that no scan holds up the shard.
pub(super) const SCAN_COUNT_MAX: u32 = 16_384;

/// Some keys from a cursor on; after the last one the next cursor is `then`.
pub(crate) fn scan(
    keys: &(impl Keyspace + ?Sized),
    db: u8,
    (cursor, then): (u64, u64),
    count: u32,
    (pattern, kind): (Option<&[u8]>, Option<&[u8]>),
    out: &mut Vec<u8>,
) {
    let pattern = pattern.filter(|pattern| pattern != b"*");
    let is_of_kind =
        |key| kind.is_none_or(|kind| crate::base::args::is(kind, super::keys::type_name(keys.peek(db, key))));
    let mut left = count.clamp(1, SCAN_COUNT_MAX) as usize;
    let mut next = then;
    let mut found = Array::new(keys.limits());
    for (position, keys) in keys.walk(db, Position::from_cursor(cursor)) {
        if left == 0 {
            next = position.cursor();
            break;
        }
        left = left.saturating_sub(keys.len().max(1));
        for key in keys {
            if pattern.is_none_or(|pattern| glob::matches(pattern, key)) && is_of_kind(key) {
                found.push(key);
            }
        }
    }
    if found.is_too_long() && found.limits != Limits::RELEASED {
        return found.write(out);
    }
    reply::array_header(out, 2);
    reply::bulk(out, next.to_string().as_bytes());
    found.write(out);
}

/// All keys that match a pattern.
pub(crate) fn keys(keys: &(impl Keyspace + ?Sized), db: u8, pattern: &[u8], out: &mut Vec<u8>) {
    let all = pattern == b"*";
    let mut found = Array::new(keys.limits());
    for (_, keys) in keys.walk(db, Position::slot_start(0)) {
        keys.into_iter().filter(|key| all || glob::matches(pattern, key)).for_each(|key| found.push(key));
        if found.is_too_long() {
            break;
        }
    }
    found.write(out);
}

/// Some keys of a slot of database 0.
pub(crate) fn slot_keys(keys: &(impl Keyspace + ?Sized), slot: u16, count: u32, out: &mut Vec<u8>) {
    let mut found = Array::new(keys.limits());
    let in_slot =
        keys.walk(0, Position::slot_start(slot)).take_while(|(position, _)| position.slot() == slot);
    in_slot.flat_map(|(_, keys)| keys).take(count as usize).for_each(|key| found.push(key));
    found.write(out);
}

/// How many keys there are and, if any, one of them.
pub(crate) fn random_key(keys: &(impl Keyspace + ?Sized), db: u8, seed: u64, out: &mut Vec<u8>) {
    match pick(keys, db, seed) {
        Some(key) => {
            reply::array_header(out, 2);
            count(out, keys.len(db).max(1));
            reply::bulk(out, key);
        }
        None => {
            reply::array_header(out, 1);
            reply::integer(out, 0);
        }
    }
}

/// Picks a slot by how many keys it has, then the first key from a random hash on. So every key can come, though not all equally
/// often. Of databases whose slots are not counted any slot may be picked.
fn pick(keys: &(impl Keyspace + ?Sized), db: u8, seed: u64) -> Option<&[u8]> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let slots = keys.slots();
    let mut slot = slots.start;
    if db == 0 {
        let mut nth = rng.usize(..keys.len(db).max(1));
        for candidate in slots {
            slot = candidate;
            match nth.checked_sub(keys.slot_len(candidate)) {
                None => break,
                Some(rest) => nth = rest,
            }
        }
    } else if !slots.is_empty() {
        slot = rng.u16(slots);
    }
    let start = Position::slot_start(slot);
    let from = Position::from_cursor(start.cursor() | u64::from(rng.u32(..)));
    let in_slot = keys.walk(db, from).take_while(|(position, _)| position.slot() == slot);
    let found = in_slot
        .chain(keys.walk(db, start))
        .chain(keys.walk(db, Position::slot_start(0)))
        .map(|(_, keys)| keys)
        .find(|keys| !keys.is_empty());
    // What is not in memory seems not to be there, and then this is asked again; and keys that have expired are still counted.
    found.map(|keys| keys[rng.usize(..keys.len())])
}

/// An array reply whose length is known at its end.
struct Array {
    limits: Limits,
    len: usize,
    body: Vec<u8>,
}

impl Array {
    fn new(limits: Limits) -> Array {
        Array { limits, len: 0, body: Vec::new() }
    }

    fn is_too_long(&self) -> bool {
        self.body.len() > self.limits.reply_bytes.saturating_sub(64)
    }

    fn push(&mut self, bulk: &[u8]) {
        self.len += 1;
        if !self.is_too_long() {
            reply::bulk(&mut self.body, bulk);
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        if self.is_too_long() {
            return reply::error(out, format_args!("{}", self.limits.too_long()));
        }
        reply::array_header(out, self.len);
        out.extend_from_slice(&self.body);
    }
}
