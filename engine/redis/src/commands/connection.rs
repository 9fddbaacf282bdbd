//! Commands about the connection, answered on the spot.

use std::time::Duration;

use net::resp::{Proto, parse_integer, reply};

use super::{acl, client};
use crate::base::args::{NOT_POSITIVE, at_least, database, integer, timeout_ms};
use crate::base::errors::Stop;
use crate::data::keyspace::Keyspace;
use crate::exec::deciding::{Caller, NOT_ALLOWED};
use crate::front::plan::{Ask, Plan, refuse, refuse_bytes, wrong_arity};
use crate::front::sentinel::replicas;
use crate::front::table::{InMulti, Row};
use crate::front::view::Redirect;
use crate::spec::Mark;

const fn row(name: &'static str, arity: i8, front: crate::front::table::Front) -> Row {
    Row::new(name, arity, front).family("connection", "@connection")
}

const fn waits(name: &'static str, arity: i8) -> Row {
    Row::new(name, arity, |ask| wait(ask.args, ask.out))
        .flags("blocking")
        .family("generic", "@connection")
        .tips("request_policy:all_shards response_policy:agg_min")
        .in_script(|_, args, out| {
            if let Plan::Wait { .. } = wait(args, out) {
                reply::integer(out, 0); // no replica has the script's writes yet
            }
            Ok(())
        })
}

pub(super) const ROWS: &[Row] = &[
    row("asking", 1, |ask| {
        ask.session.asking = true;
        ask.ok()
    })
    .flags("fast")
    .about("cluster", "3.0.0", "Announces that an -ASK redirect is being followed"),
    row("echo", 2, |ask| {
        reply::bulk(ask.out, ask.args[1]);
        Plan::Done
    })
    .flags("loading stale fast")
    .in_script(echo_in_script)
    .since("1.0.0", "Answers its argument"),
    row("hello", -1, hello)
        .flags("noscript loading stale fast no_auth allow_busy")
        .secrets(&[("auth", 2)])
        .since("6.0.0", "Chooses the protocol"),
    row("ping", -1, |ask| {
        match ask.args[1..] {
            [] | [_] if ask.session.only_listens() => {
                reply::array_header(ask.out, 2);
                reply::bulk(ask.out, b"pong");
                reply::bulk(ask.out, ask.args.get(1).copied().unwrap_or_default());
            }
            [] => reply::simple(ask.out, "PONG"),
            [text] => reply::bulk(ask.out, text),
            _ => return wrong_arity(ask.out, "ping"),
        }
        Plan::Done
    })
    .flags("fast")
    .hints("@connection", "request_policy:all_shards response_policy:all_succeeded")
    .mark(Mark::ForSubscribers)
    .in_script(echo_in_script)
    .since("1.0.0", "Answers"),
    row("quit", -1, |ask| {
        reply::ok(ask.out);
        Plan::Close
    })
    .flags("noscript loading stale fast no_auth allow_busy")
    .mark(Mark::ForSubscribers)
    .in_multi(InMulti::AtOnce)
    .since("1.0.0", "Closes the connection"),
    row("readonly", 1, |ask| {
        ask.session.readonly = true;
        ask.ok()
    })
    .flags("loading stale fast")
    .about("cluster", "3.0.0", "Accepted: reads are answered by leaders all the same"),
    row("readwrite", 1, |ask| {
        ask.session.readonly = false;
        ask.ok()
    })
    .flags("loading stale fast")
    .about("cluster", "3.0.0", "Takes READONLY back"),
    row("reset", 1, |ask| {
        ask.session.reset();
        ask.session.begin(ask.view.setup());
        reply::simple(ask.out, "RESET");
        Plan::Done
    })
    .flags("noscript loading stale fast no_auth allow_busy")
    .mark(Mark::ForSubscribers)
    .in_multi(InMulti::AtOnce)
    .since("6.2.0", "Makes the connection as good as new"),
    Row::new("role", 1, role).flags("noscript loading stale fast").hints("@admin @dangerous", "").about(
        "server",
        "2.8.12",
        "A master with the other nodes as its replicas, unless the node has --single-master",
    ),
    row("select", 2, select)
        .flags("loading stale fast")
        .short()
        .in_script(|caller, args, out| {
            caller.db = database(args[1]).map_err(|_| "ERR DB index is out of range")?;
            reply::ok(out);
            Ok(())
        })
        .since("1.0.0", "Chooses the database"),
    Row::new("time", 1, |ask| {
        time(ask.view.unix_time(), ask.out);
        Plan::Done
    })
    .flags("loading stale fast")
    .hints("", "nondeterministic_output")
    .in_script(|caller, _, out| {
        let keys = &caller.decision.keys;
        time(Duration::from_millis(keys.to_wall_ms(keys.now_ms())), out);
        Ok(())
    })
    .about("server", "2.6.0", "The time of day here"),
    waits("wait", 3).since("3.0.0", "Waits until replicas hold the writes of this connection"),
    waits("waitaof", 4).since("7.2.0", "Waits until replicas have synced the writes of this connection"),
];

/// PING and ECHO in a script.
fn echo_in_script(_: &mut Caller<'_, '_, '_>, args: &[&[u8]], out: &mut Vec<u8>) -> Result<(), &'static str> {
    match args {
        [_] => reply::simple(out, "PONG"),
        [_, text] => reply::bulk(out, text),
        _ => return Err(NOT_ALLOWED),
    }
    Ok(())
}

fn role<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let Ask { session, view, out, .. } = ask;
    if session.is_sentinel {
        reply::array_header(out, 2);
        reply::bulk(out, b"sentinel");
        reply::array_header(out, view.master_names().len());
        view.master_names().iter().for_each(|name| reply::bulk(out, name.as_bytes()));
        return Plan::Done;
    }
    if let Some(master) = session.followed(view) {
        reply::array_header(out, 5);
        reply::bulk(out, b"slave");
        reply::bulk(out, session.host_of(master).as_bytes());
        reply::integer(out, master.port.into());
        reply::bulk(out, b"connected");
        reply::integer(out, 0);
        return Plan::Done;
    }
    reply::array_header(out, 3);
    reply::bulk(out, b"master");
    reply::integer(out, 0);
    let replicas = replicas(view);
    reply::array_header(out, replicas.clone().count());
    for node in replicas {
        reply::array_header(out, 3);
        [&node.host, &node.port.to_string(), "0"].iter().for_each(|word| reply::bulk(out, word.as_bytes()));
    }
    Plan::Done
}

fn time(now: Duration, out: &mut Vec<u8>) {
    reply::array_header(out, 2);
    reply::bulk(out, now.as_secs().to_string().as_bytes());
    reply::bulk(out, now.subsec_micros().to_string().as_bytes());
}

fn hello<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let Ask { args, session, view, out, .. } = ask;
    let proto = match args.get(1).map(|version| parse_integer(version)) {
        None => session.proto,
        Some(Some(2)) => Proto::Resp2,
        Some(Some(3)) => Proto::Resp3,
        Some(Some(_)) => return refuse(out, format_args!("NOPROTO unsupported protocol version")),
        Some(None) => {
            return refuse(out, format_args!("ERR Protocol version is not an integer or out of range"));
        }
    };
    let (mut options, mut login, mut name) = (args.get(2..).unwrap_or_default(), None, None);
    while let [option, rest @ ..] = options {
        options = match rest {
            [user, password, rest @ ..] if option.eq_ignore_ascii_case(b"AUTH") => {
                login = Some((user, password));
                rest
            }
            [given, rest @ ..] if option.eq_ignore_ascii_case(b"SETNAME") => {
                if !client::is_valid_name(given) {
                    return refuse(out, format_args!("{}", client::BAD_NAME));
                }
                name = Some(given);
                rest
            }
            _ => return refuse_bytes(out, &[b"ERR Syntax error in HELLO option '", option, b"'"]),
        };
    }
    if let Some(Err(words)) = login.map(|(user, password)| acl::log_in(session, view, user, password)) {
        return refuse(out, format_args!("{words}"));
    }
    if session.lacks_login(view.setup()) {
        return refuse(
            out,
            format_args!(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass> \
                 option can be used to authenticate the client and select the RESP protocol version at the same time"
            ),
        );
    }
    session.proto = proto;
    name.inspect(|name| session.name = name.to_vec());
    reply::map_header(out, 7, proto);
    let mode = match view.redirect() {
        _ if session.is_sentinel => "sentinel",
        Redirect::Moved => "cluster",
        Redirect::Proxy => "standalone",
    };
    for (key, value) in [("server", "redis"), ("version", &view.redis_version())] {
        reply::bulk(out, key.as_bytes());
        reply::bulk(out, value.as_bytes());
    }
    reply::bulk(out, b"proto");
    reply::integer(out, if proto == Proto::Resp3 { 3 } else { 2 });
    reply::bulk(out, b"id");
    reply::integer(out, session.id.cast_signed());
    for (key, value) in [("mode", mode), ("role", session.followed(view).map_or("master", |_| "replica"))] {
        reply::bulk(out, key.as_bytes());
        reply::bulk(out, value.as_bytes());
    }
    reply::bulk(out, b"modules");
    reply::array_header(out, 0);
    Plan::Done
}

fn select<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    match database(ask.args[1]) {
        Ok(db) if db != 0 && ask.view.redirect() == Redirect::Moved => {
            refuse(ask.out, format_args!("ERR SELECT is not allowed in cluster mode"))
        }
        Ok(db) => {
            ask.session.db = db;
            ask.ok()
        }
        Err(stop) => refuse(ask.out, format_args!("{}", stop.words())),
    }
}

/// WAIT and WAITAOF. An acknowledged write is always synced, and replicas count only what they have synced.
fn wait<'a>(args: &[&[u8]], out: &mut Vec<u8>) -> Plan<'a> {
    let parse = || -> Result<_, Stop> {
        match (integer(args[1])?, args.len()) {
            (replicas, 3) => Ok((replicas.try_into().unwrap_or(0), timeout_ms(args[2])?)),
            (0 | 1, _) => Ok((at_least(args[2], 0, NOT_POSITIVE)? as u64, timeout_ms(args[3])?)),
            _ => Err("ERR value is out of range, value must between 0 and 1".into()),
        }
    };
    let (replicas, timeout) = match parse() {
        Ok(parsed) => parsed,
        Err(stop) => return refuse(out, format_args!("{}", stop.words())),
    };
    if args.len() == 4 {
        reply::array_header(out, 2);
        reply::integer(out, 1);
    }
    Plan::Wait { replicas, timeout: Some(timeout).filter(|timeout| !timeout.is_zero()) }
}
