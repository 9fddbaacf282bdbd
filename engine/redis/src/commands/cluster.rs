//! CLUSTER: the cluster's [topology](Topology) in the forms that Redis Cluster clients read, and the keys of
//! a slot.

use crate::front::plan::{Ask, Plan, Request, container, refuse};
use crate::front::table::{Front, Row};
use crate::front::topology::{Endpoint, Topology};
use crate::front::view::{ClusterView, node_id};
use crate::{Command, NOT_AN_INTEGER, SLOT_COUNT, key_slot};
use net::resp::{Proto, parse_integer, reply};
use std::fmt::Write;

const fn row(full_name: &'static str, arity: i8, front: Front) -> Row {
    super::sub(full_name, arity, "loading stale", front)
}

const CHANGES: &str = "nondeterministic_output";
/// It begins with the words of a Redis that is no cluster.
const NO_CLUSTER: &str = "ERR This instance has cluster support disabled for StackExchange.Redis, and for \
    a connection that has sent SENTINEL MASTERS";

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
        row("cluster|info", 2, |ask| describe(ask, info))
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
        row("cluster|nodes", 2, |ask| describe(ask, nodes))
            .hints("", CHANGES)
            .since("3.0.0", "A line about each client port of each node"),
        row("cluster|shards", 2, |ask| describe(ask, shards))
            .hints("", CHANGES)
            .since("7.0.0", "Each master with its slots and replicas"),
        row("cluster|slots", 2, |ask| describe(ask, slots))
            .hints("", CHANGES)
            .since("3.0.0", "Each range of slots with its master and replicas"),
    ])];

/// Replies with one form of the topology, unless the client must not learn it.
fn describe<'a>(ask: Ask<'a, '_>, write: fn(&dyn ClusterView, &Topology, Proto, &mut Vec<u8>)) -> Plan<'a> {
    match Topology::for_client(ask.session, ask.view) {
        Some(topology) => write(ask.view, &topology, ask.session.proto, ask.out),
        None => return refuse(ask.out, format_args!("{NO_CLUSTER}")),
    }
    Plan::Done
}

fn my_id<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    reply::bulk(ask.out, node_id(ask.view.cluster_id(), ask.view.own_endpoint()).as_bytes());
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

fn slots(view: &dyn ClusterView, topology: &Topology, proto: Proto, out: &mut Vec<u8>) {
    reply::array_header(out, topology.ranges.len());
    for range in &topology.ranges {
        let listed = || {
            let is_listed = |endpoint: &&Endpoint| endpoint.is_reachable || endpoint.master.is_none();
            topology.with_replicas(range.master).filter(is_listed)
        };
        reply::array_header(out, 2 + listed().count());
        reply::integer(out, range.first.into());
        reply::integer(out, range.last.into());
        for endpoint in listed() {
            reply::array_header(out, 4);
            reply::bulk(out, endpoint.host.as_bytes());
            reply::integer(out, endpoint.port.into());
            reply::bulk(out, node_id(view.cluster_id(), endpoint.place).as_bytes());
            reply::map_header(out, 0, proto);
        }
    }
}

fn shards(view: &dyn ClusterView, topology: &Topology, proto: Proto, out: &mut Vec<u8>) {
    reply::array_header(out, topology.masters().count());
    for master in topology.masters() {
        reply::map_header(out, 2, proto);
        reply::bulk(out, b"slots");
        reply::array_header(out, 2 * topology.ranges_of(master).count());
        for range in topology.ranges_of(master) {
            reply::integer(out, range.first.into());
            reply::integer(out, range.last.into());
        }
        reply::bulk(out, b"nodes");
        reply::array_header(out, topology.with_replicas(master).count());
        for endpoint in topology.with_replicas(master) {
            reply::map_header(out, 7, proto);
            reply::bulk(out, b"id");
            reply::bulk(out, node_id(view.cluster_id(), endpoint.place).as_bytes());
            reply::bulk(out, b"port");
            reply::integer(out, endpoint.port.into());
            let (host, role) = (endpoint.host.as_str(), endpoint.master.map_or("master", |_| "replica"));
            for (name, value) in [("ip", host), ("endpoint", host), ("role", role)] {
                reply::bulk(out, name.as_bytes());
                reply::bulk(out, value.as_bytes());
            }
            reply::bulk(out, b"replication-offset");
            reply::integer(out, 0);
            reply::bulk(out, b"health");
            reply::bulk(out, if endpoint.is_reachable { b"online" } else { b"fail" });
        }
    }
}

/// Writes a line for each endpoint. The lines are the same at every port, but for `myself`.
fn nodes(view: &dyn ClusterView, topology: &Topology, proto: Proto, out: &mut Vec<u8>) {
    let mut text = String::new();
    for Endpoint { place, host, port, is_reachable, master } in &topology.endpoints {
        // The bus of Redis Cluster does not exist here; clients only want the number to be there.
        let bus_port = port.checked_add(10_000).unwrap_or(*port);
        let (role, master) = match master {
            Some(master) => ("slave", node_id(view.cluster_id(), *master)),
            None => ("master", "-".to_owned()),
        };
        let flags = match is_reachable {
            _ if *place == view.own_endpoint() => format!("myself,{role}"),
            true => role.to_owned(),
            false => format!("{role},fail"),
        };
        let link = if *is_reachable { "connected" } else { "disconnected" };
        let id = node_id(view.cluster_id(), *place);
        write!(text, "{id} {host}:{port}@{bus_port} {flags} {master} 0 0 {} {link}", view.epoch())
            .expect("writing to memory cannot fail");
        for range in topology.ranges_of(*place) {
            let written = if range.first == range.last {
                write!(text, " {}", range.first)
            } else {
                write!(text, " {}-{}", range.first, range.last)
            };
            written.expect("writing to memory cannot fail");
        }
        text.push('\n');
    }
    reply::verbatim(out, *b"txt", text.as_bytes(), proto);
}

fn info(view: &dyn ClusterView, topology: &Topology, proto: Proto, out: &mut Vec<u8>) {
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
    let leading = topology.masters().filter(|master| topology.ranges_of(*master).next().is_some()).count();
    let fields = [
        ("cluster_state", if ok == usize::from(SLOT_COUNT) { "ok".to_string() } else { "fail".to_string() }),
        ("cluster_slots_assigned", assigned.to_string()),
        ("cluster_slots_ok", ok.to_string()),
        ("cluster_slots_pfail", (assigned - ok - lost).to_string()),
        ("cluster_slots_fail", lost.to_string()),
        ("cluster_known_nodes", topology.endpoints.len().to_string()),
        ("cluster_size", leading.to_string()),
        ("cluster_current_epoch", view.epoch().to_string()),
        ("cluster_my_epoch", view.epoch().to_string()),
        ("cluster_stats_messages_sent", "0".to_string()),
        ("cluster_stats_messages_received", "0".to_string()),
        ("total_cluster_links_buffer_limit_exceeded", "0".to_string()),
    ];
    let text: String = fields.iter().map(|(name, value)| format!("{name}:{value}\r\n")).collect();
    reply::verbatim(out, *b"txt", text.as_bytes(), proto);
}
