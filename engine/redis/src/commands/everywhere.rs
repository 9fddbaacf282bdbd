//! Commands on no key in particular: they ask every group, or walk from group to group.

use net::resp::{parse_integer, reply};
use raft::GroupId;

use crate::base::answer::count;
use crate::base::args::{cursor, database};
use crate::base::errors::Stop;
use crate::base::hash::Position;
use crate::base::slot::SLOT_COUNT;
use crate::entry::command::{Call, Command, List};
use crate::exec::walks::{keys, pick, scan};
use crate::exec::work::Job;
use crate::front::gather::Gather;
use crate::front::plan;
use crate::front::plan::{Ask, Plan, Request, across, refuse};
use crate::front::table::Row;
use crate::front::view::{ClusterView, Redirect};
use crate::spec::Cost::{Light, Swaps, Unknown};
use crate::{NOT_AN_INTEGER, SYNTAX};

const FLUSHES: &str = "request_policy:all_shards response_policy:all_succeeded";

pub(super) const ROWS: &[Row] = &[
    Row::new("dbsize", 1, |ask| on_all(ask, Gather::sum))
        .flags("readonly fast")
        .short()
        .hints("@keyspace", "request_policy:all_shards response_policy:agg_sum")
        .about("server", "1.0.0", "How many keys there are")
        .work(51, Unknown, |job| {
            let db = job.db;
            let (keys, out) = job.read()?;
            keys.count_keys();
            count(out, keys.len(db));
            Ok(())
        })
        .plain(|_| Some(Command::DbSize)),
    Row::new("flushall", -1, |ask| on_all(ask, Gather::ok))
        .flags("write")
        .hints("@keyspace @dangerous", FLUSHES)
        .about("server", "1.0.0", "Deletes all keys of all databases")
        .work(52, Light, |job| flush(job, None)),
    Row::new("flushdb", -1, |ask| on_all(ask, Gather::ok))
        .flags("write")
        .hints("@keyspace @dangerous", FLUSHES)
        .about("server", "1.0.0", "Deletes all keys of the database")
        .work(53, Light, |job| flush(job, Some(job.db)))
        .plain(|args| how_to_flush(&args[1..]).ok().map(|()| Command::Flush)),
    Row::new("keys", 2, |ask| on_all(ask, Gather::concat))
        .flags("readonly")
        .hints("@keyspace @dangerous", "request_policy:all_shards nondeterministic_output_order")
        .about("generic", "1.0.0", "All keys that match a pattern")
        .work(36, Unknown, |job| {
            let (db, pattern) = (job.db, job.args[1]);
            let (found, out) = job.read()?;
            keys(found, db, pattern, out);
            Ok(())
        })
        .plain(|args| Some(Command::Keys { pattern: args[1] })),
    Row::new("randomkey", 1, on_any)
        .flags("readonly")
        .hints("@keyspace", "request_policy:all_shards response_policy:special nondeterministic_output")
        .about("generic", "1.0.0", "Any key")
        .work(43, Unknown, |job| {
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
        .hints("@keyspace", "nondeterministic_output request_policy:special response_policy:special")
        .about("generic", "2.8.0", "Goes through the keys")
        .work(46, Unknown, |job| {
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
    .about("server", "4.0.0", "Exchanges the keys of two databases")
    .work(54, Swaps, |job| {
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
    view.ranges().all().filter(move |&group| {
        view.redirect() == Redirect::Proxy
            || view.leader(group).is_some_and(|leader| leader.place == view.own())
    })
}

/// The groups that a walk over all keys finds at this port: as a node of a Redis Cluster also those that went to another one lately. Who
/// walks from node to node would miss a group that goes from one that is still to come to one that is done.
fn walked(view: &dyn ClusterView) -> impl Iterator<Item = GroupId> {
    let led: Vec<GroupId> = groups(view).collect();
    view.ranges().all().filter(move |group| led.contains(group) || view.has_led(*group))
}

/// The same command for each of them.
pub(super) fn everywhere<'a>(
    view: &dyn ClusterView,
    command: &Command<'a>,
    gather: impl FnOnce(usize) -> Gather,
) -> Plan<'a> {
    scatter(view, groups(view), command, gather)
}

/// The same for each of the [`served`] groups.
pub(super) fn wherever_served<'a>(
    view: &dyn ClusterView,
    command: &Command<'a>,
    gather: impl FnOnce(usize) -> Gather,
) -> Plan<'a> {
    scatter(view, served(view), command, gather)
}

/// The groups of this port without those that have lost their quorum, unless all have.
pub(super) fn served(view: &dyn ClusterView) -> impl Iterator<Item = GroupId> {
    let are_all_down = groups(view).all(|group| view.is_down(group));
    groups(view).filter(move |group| are_all_down || !view.is_down(*group))
}

fn scatter<'a>(
    view: &dyn ClusterView,
    groups: impl Iterator<Item = GroupId>,
    command: &Command<'a>,
    gather: impl FnOnce(usize) -> Gather,
) -> Plan<'a> {
    let map = view.ranges();
    let request = |group| Request { group, slot: map.slots(group).start, command: command.clone() };
    let parts: Vec<Request<'a>> = groups.map(request).collect();
    let gather = gather(parts.len());
    Plan::Scatter(parts, gather)
}

fn on_all<'a>(mut ask: Ask<'a, '_>, gather: fn(usize) -> Gather) -> Plan<'a> {
    if ask.row.writes() && ask.view.spans_groups() {
        return ask.call(List::slice(&ask.args[1..])).map_or(Plan::Done, |call| across(Command::Call(call)));
    }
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
    let map = view.ranges();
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
