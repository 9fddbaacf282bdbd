//! CLUSTER: the shape of the cluster as Redis Cluster clients want it. Every shard of every node is a master with
//! the slots it leads. Without `--redirect moved`, a node that leads nothing is a [replica](replicas), so that clients keep its
//! address: they learn their nodes from the masters with slots and from their replicas.

use crate::front::plan::{Ask, Plan, Request, container, refuse};
use crate::front::table::{Front, Row};
use crate::front::view::{ClusterView, Node, Place, Redirect, node_id};
use crate::{Command, NOT_AN_INTEGER, SLOT_COUNT, key_slot};
use net::resp::{Proto, parse_integer, reply};
use std::fmt::Write;

const fn row(full_name: &'static str, arity: i8, front: Front) -> Row {
    super::sub(full_name, arity, "loading stale", front)
}

const CHANGES: &str = "nondeterministic_output";

pub(super) const ROWS: &[Row] =
    &[Row::new("cluster", -2, container).about("cluster", "3.0.0", "Commands about the cluster").with(&[
        row("cluster|countkeysinslot", 3, count_keys_in_slot)
            .flags("stale")
            .since("3.0.0", "How many keys a slot has"),
        row("cluster|getkeysinslot", 4, get_keys_in_slot)
            .hints("", CHANGES)
            .flags("stale")
            .since("3.0.0", "Some keys of a slot"),
        super::help("cluster|help", "5.0.0"),
        row("cluster|info", 2, |ask| {
            reply::verbatim(ask.out, *b"txt", info(ask.view).as_bytes(), ask.session.proto);
            Plan::Done
        })
        .hints("", CHANGES)
        .since("3.0.0", "The state of the cluster"),
        row("cluster|keyslot", 3, |ask| {
            reply::integer(ask.out, key_slot(ask.args[2]).into());
            Plan::Done
        })
        .since("3.0.0", "The slot of a key"),
        row("cluster|myid", 2, my_id).since("3.0.0", "The identity of this port"),
        row("cluster|myshardid", 2, my_id)
            .tips(CHANGES)
            .since("7.2.0", "The identity of this port, which counts as a shard of its own"),
        row("cluster|nodes", 2, |ask| {
            reply::verbatim(ask.out, *b"txt", nodes(ask.view).as_bytes(), ask.session.proto);
            Plan::Done
        })
        .hints("", CHANGES)
        .since("3.0.0", "A line about each shard of each node"),
        row("cluster|shards", 2, |ask| {
            shards(ask.view, ask.session.proto, ask.out);
            Plan::Done
        })
        .hints("", CHANGES)
        .since("7.0.0", "Each shard with the slots it leads"),
        row("cluster|slots", 2, |ask| {
            slots(ask.view, ask.session.proto, ask.out);
            Plan::Done
        })
        .hints("", CHANGES)
        .since("3.0.0", "Each range of slots with its leader"),
    ])];

fn my_id<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    reply::bulk(ask.out, node_id(ask.view.cluster_id(), ask.view.own()).as_bytes());
    Plan::Done
}

fn count_keys_in_slot<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let Some(slot) = parse_integer(ask.args[2]) else {
        return refuse(ask.out, format_args!("{NOT_AN_INTEGER}"));
    };
    match valid_slot(slot) {
        Some(slot) => in_slot(ask.view, slot, Command::SlotLen { slot }),
        None => refuse(ask.out, format_args!("ERR Invalid slot")),
    }
}

fn get_keys_in_slot<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let (Some(slot), Some(count)) = (parse_integer(ask.args[2]), parse_integer(ask.args[3])) else {
        return refuse(ask.out, format_args!("{NOT_AN_INTEGER}"));
    };
    let (Some(slot), Ok(count)) = (valid_slot(slot), u64::try_from(count)) else {
        return refuse(ask.out, format_args!("ERR Invalid slot or number of keys"));
    };
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    in_slot(ask.view, slot, Command::SlotKeys { slot, count })
}

fn valid_slot(slot: i64) -> Option<u16> {
    u16::try_from(slot).ok().filter(|&slot| slot < SLOT_COUNT)
}

/// Questions about a slot go to its group wherever it is led.
fn in_slot<'a>(view: &dyn ClusterView, slot: u16, command: Command<'a>) -> Plan<'a> {
    Plan::One(Request { group: view.group_of(slot), slot, command })
}

/// A range of slots, both ends included, and the shard that leads it.
struct Led {
    first: u16,
    last: u16,
    place: Place,
}

/// The ranges of slots in ascending order, each with its present or last leader. Adjacent ranges of one leader are joined.
/// This shard stands in for an unknown leader, because some clients never ask again after an answer that lacks slots.
fn led(view: &dyn ClusterView) -> Vec<Led> {
    let map = view.ranges();
    let mut ranges: Vec<Led> = Vec::new();
    for group in map.all() {
        let is_member = |place: &Place| view.nodes().iter().any(|node| node.id == place.node);
        let place = view.leader(group).map(|leader| leader.place).filter(is_member).unwrap_or(view.own());
        let slots = map.slots(group);
        match ranges.last_mut() {
            Some(range) if range.place == place && range.last + 1 == slots.start => {
                range.last = slots.end - 1;
            }
            _ => ranges.push(Led { first: slots.start, last: slots.end - 1, place }),
        }
    }
    ranges
}

/// Every shard of every node.
fn places(view: &dyn ClusterView) -> impl Iterator<Item = (&Node, Place)> {
    let of_node = |node: &Node| {
        let id = node.id;
        (0..node.shards).map(move |shard| Place { node: id, shard })
    };
    view.nodes().iter().flat_map(move |node| of_node(node).map(move |place| (node, place)))
}

/// The shared ports of the nodes that lead nothing, if `master` is their master: the leader of the first range.
fn replicas<'v>(view: &'v dyn ClusterView, led: &[Led], master: Place) -> Vec<(&'v Node, Place)> {
    let has_replicas =
        view.redirect() == Redirect::Proxy && led.first().is_some_and(|range| range.place == master);
    let follows =
        |node: &&Node| has_replicas && node.port != 0 && led.iter().all(|range| range.place.node != node.id);
    view.nodes().iter().filter(follows).map(|node| (node, Place { node: node.id, shard: 0 })).collect()
}

/// The master of a shard that is listed as a replica.
fn master_of(view: &dyn ClusterView, led: &[Led], place: Place) -> Option<Place> {
    let master = led.first()?.place;
    replicas(view, led, master).iter().any(|(_, replica)| *replica == place).then_some(master)
}

fn slots(view: &dyn ClusterView, proto: Proto, out: &mut Vec<u8>) {
    let (led, known) = (led(view), |place: Place| view.nodes().iter().find(|node| node.id == place.node));
    let ranges: Vec<(&Led, &Node)> =
        led.iter().filter_map(|range| known(range.place).map(|node| (range, node))).collect();
    reply::array_header(out, ranges.len());
    for (range, node) in ranges {
        let mut replicas = replicas(view, &led, range.place);
        replicas.retain(|(node, _)| node.reachable);
        reply::array_header(out, 3 + replicas.len());
        reply::integer(out, range.first.into());
        reply::integer(out, range.last.into());
        for (node, place) in [(node, range.place)].into_iter().chain(replicas) {
            reply::array_header(out, 4);
            reply::bulk(out, node.host.as_bytes());
            reply::integer(out, node.shard_port(place.shard).into());
            reply::bulk(out, node_id(view.cluster_id(), place).as_bytes());
            reply::map_header(out, 0, proto);
        }
    }
}

fn shards(view: &dyn ClusterView, proto: Proto, out: &mut Vec<u8>) {
    let led = led(view);
    let masters: Vec<_> = places(view).filter(|(_, place)| master_of(view, &led, *place).is_none()).collect();
    reply::array_header(out, masters.len());
    for (node, master) in masters {
        let ranges = || led.iter().filter(|range| range.place == master);
        reply::map_header(out, 2, proto);
        reply::bulk(out, b"slots");
        reply::array_header(out, 2 * ranges().count());
        for range in ranges() {
            reply::integer(out, range.first.into());
            reply::integer(out, range.last.into());
        }
        reply::bulk(out, b"nodes");
        let replicas = replicas(view, &led, master);
        reply::array_header(out, 1 + replicas.len());
        for (node, place) in [(node, master)].into_iter().chain(replicas) {
            reply::map_header(out, 7, proto);
            reply::bulk(out, b"id");
            reply::bulk(out, node_id(view.cluster_id(), place).as_bytes());
            reply::bulk(out, b"port");
            reply::integer(out, node.shard_port(place.shard).into());
            let role = if place == master { "master" } else { "replica" };
            for (name, value) in [("ip", node.host.as_str()), ("endpoint", &node.host), ("role", role)] {
                reply::bulk(out, name.as_bytes());
                reply::bulk(out, value.as_bytes());
            }
            reply::bulk(out, b"replication-offset");
            reply::integer(out, 0);
            reply::bulk(out, b"health");
            reply::bulk(out, if node.reachable { b"online" } else { b"fail" });
        }
    }
}

/// A line per shard of each node: the same from every port, but for `myself`.
fn nodes(view: &dyn ClusterView) -> String {
    let led = led(view);
    let mut text = String::new();
    for (node, place) in places(view) {
        let port = node.shard_port(place.shard);
        // The bus of Redis Cluster does not exist here; clients only want the number to be there.
        let bus_port = port.checked_add(10_000).unwrap_or(port);
        let (role, master) = match master_of(view, &led, place) {
            Some(master) => ("slave", node_id(view.cluster_id(), master)),
            None => ("master", "-".to_owned()),
        };
        let flags = match node.reachable {
            _ if place == view.own() => format!("myself,{role}"),
            true => role.to_owned(),
            false => format!("{role},fail"),
        };
        let link = if node.reachable { "connected" } else { "disconnected" };
        let id = node_id(view.cluster_id(), place);
        write!(text, "{id} {}:{port}@{bus_port} {flags} {master} 0 0 {} {link}", node.host, view.epoch())
            .expect("writing to memory cannot fail");
        for range in led.iter().filter(|range| range.place == place) {
            let written = if range.first == range.last {
                write!(text, " {}", range.first)
            } else {
                write!(text, " {}-{}", range.first, range.last)
            };
            written.expect("writing to memory cannot fail");
        }
        text.push('\n');
    }
    text
}

fn info(view: &dyn ClusterView) -> String {
    let map = view.ranges();
    let (mut assigned, mut ok, mut lost) = (0, 0, 0);
    for group in map.all() {
        let Some(leader) = view.leader(group) else { continue };
        assigned += map.slots(group).len();
        let is_there = view.nodes().iter().any(|node| node.id == leader.place.node && node.reachable);
        match leader.current {
            true => ok += map.slots(group).len(),
            false if !is_there => lost += map.slots(group).len(),
            false => {}
        }
    }
    let leading = {
        let mut places: Vec<Place> = led(view).iter().map(|range| range.place).collect();
        places.sort_unstable();
        places.dedup();
        places.len()
    };
    let fields = [
        ("cluster_state", if ok == usize::from(SLOT_COUNT) { "ok".to_string() } else { "fail".to_string() }),
        ("cluster_slots_assigned", assigned.to_string()),
        ("cluster_slots_ok", ok.to_string()),
        ("cluster_slots_pfail", (assigned - ok - lost).to_string()),
        ("cluster_slots_fail", lost.to_string()),
        ("cluster_known_nodes", places(view).count().to_string()),
        ("cluster_size", leading.to_string()),
        ("cluster_current_epoch", view.epoch().to_string()),
        ("cluster_my_epoch", view.epoch().to_string()),
        ("cluster_stats_messages_sent", "0".to_string()),
        ("cluster_stats_messages_received", "0".to_string()),
        ("total_cluster_links_buffer_limit_exceeded", "0".to_string()),
    ];
    fields.iter().map(|(name, value)| format!("{name}:{value}\r\n")).collect()
}
