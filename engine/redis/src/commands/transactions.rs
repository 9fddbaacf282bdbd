//! MULTI, EXEC, DISCARD, WATCH: several commands as one.
//!
//! The commands wait in the connection. EXEC sends those on keys to their group: as a [batch](crate::Batch)
//! for its log, or for its leader to [decide](crate::Decider). The node answers the others itself.

use std::collections::BTreeMap;

use net::resp::reply;

use crate::base::dialect::Dialect;
use crate::base::slot::key_slot;
use crate::entry::codec::{encode_batch, encode_exec};
use crate::entry::command::{Call, Command, List};
use crate::exec::work::check_at;
use crate::front::gather::{Answered, Gather, Picked};
use crate::front::plan::{Ask, Asked, CALLS, CROSSED, Plan, Request, Way, check_rights, plan, refuse};
use crate::front::session::Session;
use crate::front::table::{Front, InMulti, Row, find};
use crate::front::transaction::{Transaction, Watch, owners};
use crate::spec::{Flag, Keys, Mark};
use net::steps::ACROSS;

const fn row(name: &'static str, arity: i8, front: Front) -> Row {
    Row::new(name, arity, front)
        .flags("noscript loading stale fast allow_busy")
        .family("transactions", "@transaction")
}

pub(super) const ROWS: &[Row] = &[
    row("discard", 1, |ask| {
        if ask.session.transaction.take().is_none() {
            return refuse(ask.out, format_args!("ERR DISCARD without MULTI"));
        }
        ask.session.watch = None;
        reply::ok(ask.out);
        Plan::Done
    })
    .in_multi(InMulti::AtOnce)
    .since("2.0.0", "Forgets the commands since MULTI"),
    row("exec", 1, exec)
        .flags("noscript loading stale skip_slowlog")
        .in_multi(InMulti::Executes)
        .since("1.2.0", "Carries out the commands since MULTI as one"),
    row("multi", 1, |ask| {
        ask.session.transaction = Some(Transaction::default());
        reply::ok(ask.out);
        Plan::Done
    })
    .in_multi(InMulti::Refused("ERR MULTI calls can not be nested"))
    .mark(Mark::KeepsCaching)
    .short()
    .since("1.2.0", "Has the next commands wait for EXEC"),
    row("unwatch", 1, |ask| {
        ask.session.watch = None;
        reply::ok(ask.out);
        Plan::Done
    })
    .since("2.2.0", "Forgets what WATCH said"),
    row("watch", -2, watch)
        .keys(Keys::ALL, "RO")
        .in_multi(InMulti::Refused("ERR WATCH inside MULTI is not allowed"))
        .since("2.2.0", "Has the next EXEC do nothing if one of the keys changes before"),
];

/// WATCH. Each call takes a new token and names the one before, so the leader knows the last token only if it has
/// carried out every call. EXEC answers nil to an unknown token: after a WATCH that timed out, met another leader, or met
/// a leader of release 0.2.0, which refuses to continue a watch.
fn watch<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let keys = &ask.args[1..];
    let map = ask.view.ranges();
    let slot = key_slot(keys[0]);
    let group = map.group(slot);
    let is_elsewhere = |key: &&[u8]| map.group(key_slot(key)) != group;
    let token = ask.session.next_token();
    let previous = ask.session.watch().map(|watch| watch.token);
    let watch = ask.session.watch.get_or_insert_with(|| Watch::new(map.clone(), token));
    if let Err(too_low) = CALLS.allowed_at(ask.view.level()) {
        watch.is_broken = true; // the level may rise before EXEC
        return refuse(ask.out, format_args!("LEVEL {too_low}"));
    }
    let before = owners(&watch.slots, &map);
    let spans = keys.iter().any(is_elsewhere) || before.iter().any(|other| *other != group);
    if spans && !ask.view.spans_groups() {
        watch.is_broken = true;
        return refuse(ask.out, format_args!("{CROSSED}"));
    }
    watch.token = token;
    watch.add(keys, &map);
    let db = ask.session.db;
    let command = |previous, keys| match previous {
        Some(previous) => Command::WatchMore { previous, token, db, keys },
        None => Command::Watch { token, db, keys },
    };
    if !spans {
        return Plan::One(Request { group, slot, command: command(previous, List::slice(keys)) });
    }
    // The groups of the earlier calls get the new token too.
    let mut parts: BTreeMap<_, _> = before.iter().map(|group| (*group, (previous, Picked::new()))).collect();
    (0..).zip(keys).for_each(|(at, key)| parts.entry(map.group(key_slot(key))).or_default().1.push(at));
    let gather = Gather::ok(parts.len());
    let request = |(group, (previous, picked))| Request {
        group,
        slot: map.slots(group).start,
        command: command(previous, List::picked(keys, picked)),
    };
    Plan::Scatter(parts.into_iter().map(request).collect(), gather)
}

fn error(words: &str) -> Option<Vec<u8>> {
    let mut answer = Vec::new();
    reply::error(&mut answer, format_args!("{words}"));
    Some(answer)
}

fn exec<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let Ask { session, view, out, .. } = ask;
    let Some(mut transaction) = session.transaction.take() else {
        return refuse(out, format_args!("ERR EXEC without MULTI"));
    };
    let watch = session.watch.take();
    if transaction.is_broken {
        return refuse(out, format_args!("EXECABORT Transaction discarded because of previous errors."));
    }
    if watch.as_ref().is_some_and(|watch| {
        watch.is_broken || view.redirect() != crate::Redirect::Proxy && watch.is_in_doubt(&view.ranges())
    }) && CALLS.allowed_at(view.level()).is_ok()
    {
        reply::null_array(out, session.proto);
        return Plan::Done;
    }
    if let Err(words) = super::scripting::prepare_transaction(session, view, &mut transaction.queued) {
        return refuse(out, format_args!("{words}"));
    }
    plan_queued(&transaction, watch.as_ref(), session, view, out)
}

/// Answers the commands of a transaction that need no group, and sends the others to theirs.
fn plan_queued<'a>(
    transaction: &Transaction,
    watch: Option<&Watch>,
    session: &mut Session,
    view: &dyn crate::ClusterView,
    out: &mut Vec<u8>,
) -> Plan<'a> {
    let map = view.ranges();
    let mut group = watch.and_then(|watch| match owners(&watch.slots, &map)[..] {
        [] => None,
        [group] if !watch.is_in_doubt(&map) => Some(group),
        _ => Some(ACROSS),
    });
    let (mut answered, mut calls, mut needs_leader) = (Answered::new(), Vec::new(), watch.is_some());
    for (called, words) in &transaction.queued {
        let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        if let Err(denial) = check_rights(session, called, &args, view, "multi") {
            answered.push(error(&denial.to_exec()));
            continue;
        }
        let row = find(args[0]).filter(|row| row.is_decided()).unwrap_or(called);
        let Some((number, work)) = row.work else {
            let mut answer = Vec::new();
            answered.push(match plan(session, &args, view, &mut answer) {
                Plan::Done => Some(answer),
                Plan::Wait { .. } => Some([&answer[..], b":0\r\n"].concat()),
                _ => error("ERR this command is not carried out within a transaction"),
            });
            continue;
        };
        if let Err(words) = check_at(view.level(), row.name, work, &args) {
            answered.push(error(&words));
            continue;
        }
        // A command on no key is on all. Any group can send a message.
        let mut places = row.keys.places(&args).map(|at| map.group(key_slot(args[at]))).peekable();
        let is_on_all = places.peek().is_none() && map.groups() > 1 && !row.has(Flag::PubSub);
        let is_crossed = places.any(|other| *group.get_or_insert(other) != other);
        if view.spans_groups() || group == Some(ACROSS) {
            group = if is_crossed || row.reaches_all(&args) { Some(ACROSS) } else { group };
        } else if is_on_all || is_crossed {
            return refuse(out, format_args!("EXECABORT {CROSSED}: nothing was applied"));
        }
        session.tracking.iter_mut().for_each(|tracking| tracking.note(row, &args));
        needs_leader |= row.is_decided();
        calls.push((number, session.db, words));
        answered.push(None);
    }
    if calls.is_empty() && !needs_leader {
        Gather::transaction(answered, 0).finish(session.proto, out);
        return Plan::Done;
    }
    if let Err(too_low) = CALLS.allowed_at(view.level()) {
        return refuse(out, format_args!("EXECABORT {too_low}"));
    }
    let words: Vec<Vec<&[u8]>> =
        calls.iter().map(|(_, _, words)| words[1..].iter().map(Vec::as_slice).collect()).collect();
    let calls = calls.iter().zip(&words).map(|((number, db, _), args)| {
        Call::writing(Dialect::at(view.level()), *db, *number, List::slice(args))
    });
    let (way, bytes) = match needs_leader || transaction.is_large() {
        true => (Way::Run, encode_exec(watch.map_or(0, |watch| watch.token), calls)),
        false => (Way::Write, encode_batch(calls)),
    };
    if bytes.len() > view.request_bytes_max() {
        let mib = view.request_bytes_max() >> 20;
        return refuse(out, format_args!("EXECABORT the commands of one transaction have at most {mib} MiB"));
    }
    let group = group.unwrap_or_else(|| map.group(0));
    Plan::Ask(Asked { group, way, bytes }, Gather::transaction(answered, 1))
}
