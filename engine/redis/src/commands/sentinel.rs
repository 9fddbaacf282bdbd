//! SENTINEL: all nodes name the same master to a client, under any name, and each other as Sentinels.
//!
//! A node that does not [serve](ClusterView::serves) answers each question in the way that makes clients ask their next Sentinel.

use net::resp::{Proto, reply};

use crate::front::plan::{Ask, Plan, container, refuse};
use crate::front::sentinel::{other_nodes, quorum, run_id};
use crate::front::session::Session;
use crate::front::table::{Front, Row};
use crate::front::view::{Node, Redirect};

const fn row(full_name: &'static str, arity: i8, front: Front) -> Row {
    super::sub(full_name, arity, "noscript loading stale", front).hints("@connection", super::RANDOM)
}

pub(super) const ROWS: &[Row] = &[Row::new("sentinel", -2, container)
    .about("server", "2.8.4", "Commands with which clients find a node")
    .with(&[
        row("sentinel|ckquorum", 3, |ask| {
            if !ask.view.serves() {
                return refuse(ask.out, format_args!("NOQUORUM {NOT_SERVING}"));
            }
            reply::simple(ask.out, "OK This node reaches a quorum");
            Plan::Done
        })
        .since("2.8.4", "Whether this node reaches a quorum"),
        row("sentinel|get-master-addr-by-name", 3, master_address)
            .since("2.8.4", "The address of the master for this client"),
        super::help("sentinel|help", "6.2.0"),
        row("sentinel|master", 3, master).since("2.8.4", "The master of a name for this client"),
        row("sentinel|masters", 2, masters).since("2.8.4", "The master of each name for this client"),
        row("sentinel|myid", 2, |ask| {
            reply::bulk(ask.out, run_id(ask.view, ask.view.own().node).as_bytes());
            Plan::Done
        })
        .since("6.2.0", "The identity of this node"),
        row("sentinel|replicas", 3, replicas).since("5.0.0", "The nodes that call themselves replicas"),
        row("sentinel|sentinels", 3, sentinels).since("2.8.4", "The other nodes as Sentinels"),
        row("sentinel|slaves", 3, replicas).since("2.8.0", "The nodes that call themselves replicas"),
    ])];

const NOT_SERVING: &str = "this node stops, or reaches no quorum: ask another node";
const CLUSTERED: &str = "ERR this node runs with --redirect moved, which needs a cluster client";

type Fields = Vec<(&'static str, Vec<u8>)>;

/// The fields that masters, replicas and Sentinels share, and `more`.
fn instance(
    name: &[u8],
    (host, port): (&str, u16),
    id: String,
    flags: String,
    more: &[(&'static str, &str)],
) -> Fields {
    let shared = [("ip", host.into()), ("port", port.to_string()), ("runid", id), ("flags", flags)];
    let rest = shared.into_iter().chain(more.iter().map(|(field, value)| (*field, (*value).into())));
    std::iter::once(("name", name.to_vec()))
        .chain(rest.map(|(field, value)| (field, value.into_bytes())))
        .collect()
}

fn flags(kind: &str, is_up: bool) -> String {
    if is_up { kind.to_owned() } else { format!("s_down,{kind},disconnected") }
}

fn write(fields: &Fields, proto: Proto, out: &mut Vec<u8>) {
    reply::map_header(out, fields.len(), proto);
    for (name, value) in fields {
        reply::bulk(out, name.as_bytes());
        reply::bulk(out, value);
    }
}

fn list<'a>(ask: Ask<'a, '_>, all: &[Fields]) -> Plan<'a> {
    if ask.view.redirect() == Redirect::Moved {
        return refuse(ask.out, format_args!("{CLUSTERED}"));
    }
    reply::array_header(ask.out, all.len());
    all.iter().for_each(|fields| write(fields, ask.session.proto, ask.out));
    Plan::Done
}

/// The client's master, under `name`.
fn as_master(ask: &Ask<'_, '_>, name: &[u8]) -> Option<Fields> {
    let (view, (host, port)) = (ask.view, ask.session.master_address(ask.view)?);
    let (others, quorum) = (other_nodes(view).count().to_string(), quorum(view).to_string());
    let more = [
        ("role-reported", "master"),
        ("config-epoch", "0"),
        ("num-slaves", if view.has_single_master() { &others } else { "0" }),
        ("num-other-sentinels", &others),
        ("quorum", &quorum),
    ];
    Some(instance(
        name,
        (&host, port),
        run_id(view, ask.session.master(view)?.id),
        flags("master", view.serves()),
        &more,
    ))
}

fn master_address<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    if ask.view.redirect() == Redirect::Moved {
        return refuse(ask.out, format_args!("{CLUSTERED}"));
    }
    match ask.session.master_address(ask.view).filter(|_| ask.view.serves()) {
        Some((host, port)) => {
            ask.view.note_master_name(ask.args[2]);
            reply::array_header(ask.out, 2);
            reply::bulk(ask.out, host.as_bytes());
            reply::bulk(ask.out, port.to_string().as_bytes());
        }
        None => crate::to_proto(b"*-1\r\n", ask.session.proto, ask.out),
    }
    Plan::Done
}

/// A master that is flagged as down would have node-redis ask the same Sentinel for ever, so the reply is an error then.
fn master<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    if ask.view.redirect() == Redirect::Moved {
        return refuse(ask.out, format_args!("{CLUSTERED}"));
    }
    let Some(fields) = as_master(&ask, ask.args[2]).filter(|_| ask.view.serves()) else {
        return refuse(ask.out, format_args!("ERR {NOT_SERVING}"));
    };
    ask.view.note_master_name(ask.args[2]);
    write(&fields, ask.session.proto, ask.out);
    Plan::Done
}

fn masters<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    ask.session.has_listed_masters = true;
    let all: Vec<Fields> =
        ask.view.master_names().iter().filter_map(|name| as_master(&ask, name.as_bytes())).collect();
    list(ask, &all)
}

/// Whether a client is StackExchange.Redis 2 with Sentinel settings, which names no library at this port.
///
/// It chooses one master among the nodes that it learns of at its start. Without them it keeps each former
/// master beside the new one, and spreads its commands over both, out of order. Version 3 speaks RESP3.
fn needs_all_nodes(session: &Session) -> bool {
    session.is_sentinel
        && session.has_listed_masters
        && session.lib_name.is_empty()
        && session.proto == Proto::Resp2
}

/// Most clients check the role of a replica, so to them a node that calls itself a master is none.
fn replicas<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let (view, (host, port)) = (ask.view, ask.session.master_address(ask.view).unwrap_or_default());
    let port = port.to_string();
    let replica = |node: &Node| {
        let more = [
            ("role-reported", "slave"),
            ("master-link-status", if node.reachable { "ok" } else { "err" }),
            ("master-host", &host),
            ("master-port", &port),
            ("slave-priority", "100"),
            ("slave-repl-offset", "0"),
        ];
        let name = format!("{}:{}", node.host, node.port);
        instance(
            name.as_bytes(),
            (&node.host, node.port),
            run_id(view, node.id),
            flags("slave", node.reachable),
            &more,
        )
    };
    let master = ask.session.master(view).map_or(view.own().node, |master| master.id);
    let lists_others = view.has_single_master() || needs_all_nodes(ask.session);
    let is_replica = |node: &&Node| lists_others && node.id != master && node.port != 0;
    let replicas = Vec::from_iter(view.nodes().iter().filter(is_replica).map(replica));
    list(ask, &replicas)
}

/// A client of the Sentinel port has no password, so it is told only the Sentinel ports of the other nodes.
fn sentinels<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let (view, is_sentinel) = (ask.view, ask.session.is_sentinel);
    let sentinel = |node: &Node| {
        let (port, id) =
            (if is_sentinel { view.sentinel_port(node.id)? } else { node.port }, run_id(view, node.id));
        Some(instance(id.as_bytes(), (&node.host, port), id.clone(), flags("sentinel", node.reachable), &[]))
    };
    list(ask, &other_nodes(view).filter_map(sentinel).collect::<Vec<_>>())
}
