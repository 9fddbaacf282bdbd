//! Messages to who has subscribed, on whatever node.

use net::resp::reply;

use crate::exec::broadcast::{Broadcast, Sort};
use crate::front::channels::{SubscriberCounts, push_header};
use crate::front::gather::Gather;
use crate::front::plan::{Ask, Plan, refuse};
use crate::front::sentinel;
use crate::front::table::{Front, Row};
use crate::spec::{Keys, Mark, Touches};

const fn subscribing(name: &'static str, arity: i8, front: Front) -> Row {
    Row::new(name, arity, front)
        .flags("pubsub noscript loading stale")
        .family("pubsub", "@pubsub")
        .mark(Mark::ForSubscribers)
}

const fn asking(full_name: &'static str, arity: i8, front: Front) -> Row {
    super::sub(full_name, arity, "pubsub loading stale", front).hints("@pubsub", "")
}

pub(super) const ROWS: &[Row] = &[
    subscribing("psubscribe", -2, |ask| subscribe(ask, Sort::Pattern))
        .touches(Touches::Patterns)
        .since("2.0.0", "Gets the messages of all channels that match patterns"),
    Row::new("publish", 3, |ask| publish(ask, Sort::Channel))
        .flags("pubsub loading stale fast")
        .hints("@pubsub", "")
        .about("pubsub", "2.0.0", "Sends a message to who has subscribed to a channel")
        .touches(Touches::Channel)
        .short()
        .decided(62, |decision, _, args, out| decision.publish(Sort::Channel, args, out)),
    Row::new("pubsub", -2, crate::front::plan::container)
        .about("pubsub", "2.8.0", "Commands about channels")
        .with(&[
            asking("pubsub|channels", -2, |ask| names(ask, Sort::Channel))
                .since("2.8.0", "The channels that somebody has subscribed to"),
            super::help("pubsub|help", "6.2.0"),
            asking("pubsub|numpat", 2, |_| {
                let broadcast = Broadcast::Names { sort: Sort::Pattern, pattern: None };
                Plan::Broadcast(broadcast, Gather::words(SubscriberCounts::number))
            })
            .since("2.8.0", "How many patterns somebody has subscribed to"),
            asking("pubsub|numsub", -2, |ask| counts(ask, Sort::Channel))
                .since("2.8.0", "How many have subscribed to each of some channels"),
            asking("pubsub|shardchannels", -2, |ask| names(ask, Sort::Shard))
                .since("7.0.0", "The channels of SPUBLISH that somebody has subscribed to"),
            asking("pubsub|shardnumsub", -2, |ask| counts(ask, Sort::Shard))
                .since("7.0.0", "How many have subscribed to each of some channels of SPUBLISH"),
        ]),
    subscribing("punsubscribe", -1, |ask| unsubscribe(ask, Sort::Pattern))
        .since("2.0.0", "Ends subscriptions to patterns"),
    Row::new("spublish", 3, |ask| publish(ask, Sort::Shard))
        .flags("pubsub loading stale fast")
        .keys(Keys::ONE, "not_key")
        .hints("@pubsub", "")
        .about("pubsub", "7.0.0", "Sends a message to who has subscribed with SSUBSCRIBE")
        .touches(Touches::Channel)
        .short()
        .decided(63, |decision, _, args, out| decision.publish(Sort::Shard, args, out)),
    subscribing("ssubscribe", -2, |ask| subscribe(ask, Sort::Shard))
        .touches(Touches::Channels)
        .keys(Keys::ALL, "not_key")
        .since("7.0.0", "Gets the messages that SPUBLISH sends to channels"),
    subscribing("subscribe", -2, |ask| subscribe(ask, Sort::Channel))
        .touches(Touches::Channels)
        .since("2.0.0", "Gets the messages of channels"),
    subscribing("sunsubscribe", -1, |ask| unsubscribe(ask, Sort::Shard))
        .keys(Keys::ALL, "not_key")
        .since("7.0.0", "Ends subscriptions of SSUBSCRIBE"),
    subscribing("unsubscribe", -1, |ask| unsubscribe(ask, Sort::Channel))
        .since("2.0.0", "Ends subscriptions to channels"),
];

/// One connection subscribes to at most so many channels and patterns.
const SUBSCRIPTIONS_MAX: usize = 100_000;

fn subscribe<'a>(ask: Ask<'a, '_>, sort: Sort) -> Plan<'a> {
    let most = if ask.session.is_sentinel { sentinel::SUBSCRIPTIONS_MAX } else { SUBSCRIPTIONS_MAX };
    if ask.session.subscriptions.count(sort) + ask.args[1..].len() > most {
        return refuse(ask.out, format_args!("ERR one connection has at most {most} subscriptions"));
    }
    for name in &ask.args[1..] {
        ask.session.subscriptions.change(sort, name, true);
        told(ask.session, sort, 1, Some(name), ask.out);
    }
    if ask.session.is_sentinel {
        ask.session.subscriptions.take_changes(); // the shard's channels carry the applications' messages
    }
    Plan::Push
}

fn unsubscribe<'a>(ask: Ask<'a, '_>, sort: Sort) -> Plan<'a> {
    let all = ask.session.subscriptions.names(sort);
    let names: Vec<&[u8]> =
        if ask.args.len() > 1 { ask.args[1..].to_vec() } else { all.iter().map(Vec::as_slice).collect() };
    for name in &names {
        ask.session.subscriptions.change(sort, name, false);
        told(ask.session, sort, 2, Some(name), ask.out);
    }
    if names.is_empty() {
        told(ask.session, sort, 2, None, ask.out);
    }
    Plan::Push
}

/// Tells a client that it has subscribed to something, or does no longer, and how many subscriptions it has.
fn told(session: &crate::Session, sort: Sort, word: usize, name: Option<&[u8]>, out: &mut Vec<u8>) {
    push_header(3, session.proto, out);
    reply::bulk(out, sort.words()[word].as_bytes());
    match name {
        Some(name) => reply::bulk(out, name),
        None => reply::null(out, session.proto),
    }
    reply::integer(out, i64::try_from(session.subscriptions.count(sort)).unwrap_or(i64::MAX));
}

fn publish<'a>(ask: Ask<'a, '_>, sort: Sort) -> Plan<'a> {
    let (channel, message) = (ask.args[1].to_vec(), ask.args[2].to_vec());
    Plan::Broadcast(Broadcast::Publish { sort, channel, message }, Gather::words(SubscriberCounts::total))
}

fn names<'a>(ask: Ask<'a, '_>, sort: Sort) -> Plan<'a> {
    match ask.args[2..] {
        [] => {
            Plan::Broadcast(Broadcast::Names { sort, pattern: None }, Gather::words(SubscriberCounts::names))
        }
        [pattern] => {
            let pattern = Some(pattern.to_vec());
            Plan::Broadcast(Broadcast::Names { sort, pattern }, Gather::words(SubscriberCounts::names))
        }
        _ => crate::front::plan::wrong_arity(ask.out, ask.row.full_name),
    }
}

fn counts<'a>(ask: Ask<'a, '_>, sort: Sort) -> Plan<'a> {
    let names = ask.args[2..].iter().map(|name| name.to_vec()).collect();
    Plan::Broadcast(Broadcast::Counts { sort, names }, Gather::words(SubscriberCounts::counts))
}
