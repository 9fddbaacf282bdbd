//! CLIENT: what a connection is called, and what is known about it.

use super::{client_filters, tracking};
use crate::base::args::is;
use crate::exec::broadcast::Broadcast;
use crate::front::channels::SubscriberCounts;
use crate::front::clients::{ClientFilter, ClientsAsk, Property, line};
use crate::front::gather::Gather;
use crate::front::plan::{Ask, Plan, container, refuse, refuse_bytes, syntax_error};
use crate::front::session::Session;
use crate::front::table::{Front, Row};
use crate::spec::Mark;
use net::resp::{parse_integer, reply};

/// Redis's words for a name that would not fit into CLIENT LIST.
pub(super) const BAD_NAME: &str = "ERR Client names cannot contain spaces, newlines or special characters.";

/// Whether bytes may be a connection's name: anything printable but blanks.
pub(super) fn is_valid_name(name: &[u8]) -> bool {
    name.iter().all(|byte| (b'!'..=b'~').contains(byte))
}

const fn row(full_name: &'static str, arity: i8, front: Front) -> Row {
    super::sub(full_name, arity, "noscript loading stale", front)
        .hints("@connection", "")
        .mark(Mark::KeepsCaching)
}

pub(super) const ROWS: &[Row] = &[Row::new("client", -2, container)
    .about("connection", "2.4.0", "Commands about the connection")
    .with(&[
        row("client|caching", 3, tracking::caching)
            .since("6.0.0", "Whether the keys of the next command are tracked"),
        row("client|capa", -3, |ask| {
            ask.session.follows_redirects |= ask.args.iter().any(|arg| is(arg, "redirect"));
            ask.ok()
        })
        .since("8.0.0", "Accepted: any node serves any command"),
        row("client|getredir", 2, |ask| {
            reply::integer(ask.out, ask.session.redirect());
            Plan::Done
        })
        .since("6.0.0", "Which connection gets this one's invalidations"),
        row("client|getname", 2, |ask| {
            match ask.session.name.as_slice() {
                b"" => reply::null(ask.out, ask.session.proto),
                name => reply::bulk(ask.out, name),
            }
            Plan::Done
        })
        .since("2.6.9", "The name of the connection"),
        super::help("client|help", "5.0.0").hints("@connection", "").mark(Mark::KeepsCaching),
        row("client|id", 2, |ask| {
            reply::integer(ask.out, ask.session.id.cast_signed());
            Plan::Done
        })
        .since("5.0.0", "The number of the connection"),
        row("client|info", 2, |ask| {
            (ask.session.is_blocked, ask.session.idle_seconds) = (false, 0);
            let line = line(ask.session, ask.view.unix_time());
            reply::verbatim(ask.out, *b"txt", line.as_bytes(), ask.session.proto);
            Plan::Done
        })
        .hints("@connection", "nondeterministic_output")
        .since("6.2.0", "A line about this connection"),
        row("client|kill", -3, about_clients)
            .flags("admin noscript loading stale")
            .since("2.4.0", "Ends connections, by their address, number, age or kind"),
        row("client|list", -2, about_clients)
            .flags("admin noscript loading stale")
            .hints("@connection", "nondeterministic_output")
            .since("2.4.0", "A line about each connection asked for"),
        row("client|no-evict", 3, on_or_off)
            .flags("admin noscript loading stale")
            .since("7.0.0", "Accepted: clients are never evicted"),
        row("client|no-touch", 3, on_or_off)
            .since("7.2.0", "Accepted without an effect: every access counts for eviction"),
        row("client|pause", -3, pause)
            .flags(super::ADMIN)
            .since("2.9.50", "Holds the commands, or the writes, of all clients for a time"),
        row("client|reply", 3, |ask| {
            let is = |word: &str| ask.args[2].eq_ignore_ascii_case(word.as_bytes());
            match () {
                () if is("on") => {
                    (ask.session.is_silent, ask.session.skipped_replies) = (false, 0);
                    reply::ok(ask.out);
                }
                () if is("off") => ask.session.is_silent = true,
                () if is("skip") => ask.session.skipped_replies = 2,
                () => return syntax_error(ask.out),
            }
            Plan::Done
        })
        .since("3.2.0", "Whether the connection gets replies"),
        row("client|setinfo", 4, |ask| set_info(ask.session, ask.args[2], ask.args[3], ask.out))
            .tips(super::ON_ALL)
            .since("7.2.0", "Tells which library the client uses"),
        row("client|setname", 3, |ask| {
            if !is_valid_name(ask.args[2]) {
                return refuse(ask.out, format_args!("{BAD_NAME}"));
            }
            ask.session.name = ask.args[2].to_vec();
            reply::ok(ask.out);
            Plan::Done
        })
        .tips(super::ON_ALL)
        .since("2.6.9", "Names the connection"),
        row("client|tracking", -3, tracking::switch)
            .since("6.0.0", "Whether the connection hears of keys that change"),
        row("client|trackinginfo", 2, tracking::describe).since("6.2.0", "How the connection tracks keys"),
        row("client|unblock", -3, about_clients)
            .flags("admin noscript loading stale")
            .since("5.0.0", "Ends the blocking command of a connection"),
        row("client|unpause", 2, |_| pause_all(0, false))
            .mark(Mark::EndsPause)
            .flags(super::ADMIN)
            .since("6.2.0", "Ends a pause"),
    ])];

fn pause<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let holds_reads = match ask.args[3..] {
        [] => true,
        [mode] if is(mode, "ALL") || is(mode, "WRITE") => is(mode, "ALL"),
        [_] => return refuse(ask.out, format_args!("ERR CLIENT PAUSE mode must be WRITE or ALL")),
        _ => return crate::front::plan::misused(ask),
    };
    match parse_integer(ask.args[2]).map(u64::try_from) {
        Some(Ok(0)) => ask.ok(),
        Some(Ok(ms)) => pause_all(ms, holds_reads),
        Some(Err(_)) => refuse(ask.out, format_args!("ERR timeout is negative")),
        None => refuse(ask.out, format_args!("ERR timeout is not an integer or out of range")),
    }
}

fn pause_all<'a>(ms: u64, holds_reads: bool) -> Plan<'a> {
    let gather = Gather::words(|_, out| {
        reply::ok(out);
        Some(())
    });
    Plan::Broadcast(Broadcast::Pause { ms, holds_reads }, gather)
}

/// CLIENT LIST, KILL and UNBLOCK: for the connections of all nodes, or else of this one.
fn about_clients<'a>(Ask { args, session, view, out, .. }: Ask<'a, '_>) -> Plan<'a> {
    let plan = on_node(session.id, args, out);
    let Plan::Clients(asked, _) = &plan else { return plan };
    if let ClientsAsk::Kill(filter) | ClientsAsk::List(filter) = asked
        && let Some(user) = filter.users().find(|user| view.setup().user(user).is_none())
    {
        return refuse_bytes(out, &[b"ERR No such user '", user, b"'"]);
    }
    let gather = match asked {
        _ if !view.shares_clients() => return plan,
        ClientsAsk::List(_) => Gather::listed(),
        ClientsAsk::Kill(_) if args.len() == 3 => Gather::words(SubscriberCounts::one_client),
        _ => Gather::words(SubscriberCounts::total),
    };
    let words = args.iter().map(|word| word.to_vec()).collect();
    Plan::Broadcast(Broadcast::Clients { asker: session.id, words }, gather)
}

fn on_node<'a>(asker: u64, args: &[&[u8]], out: &mut Vec<u8>) -> Plan<'a> {
    match args {
        [_, name, address] if is(name, "KILL") => Plan::Clients(
            ClientsAsk::Kill(ClientFilter::having(Property::Address(address.to_vec()))),
            Gather::killed,
        ),
        [_, name, rest @ ..] if is(name, "LIST") || is(name, "KILL") => {
            match client_filters::parse(asker, rest, is(name, "KILL")) {
                Ok(filter) if is(name, "KILL") => Plan::Clients(ClientsAsk::Kill(filter), Gather::sum),
                Ok(filter) => Plan::Clients(ClientsAsk::List(filter), Gather::lines),
                Err(stop) => refuse_bytes(out, &[stop.words().as_bytes()]),
            }
        }
        [_, _, id, rest @ ..] => unblock(id, rest, out),
        _ => syntax_error(out),
    }
}

/// What the words of a [`Broadcast::Clients`] ask of a shard.
pub fn clients_ask(asker: u64, words: &[Vec<u8>]) -> Option<ClientsAsk> {
    let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    if let Plan::Clients(ask, _) = on_node(asker, &args, &mut Vec::new()) { Some(ask) } else { None }
}

fn unblock<'a>(id: &[u8], args: &[&[u8]], out: &mut Vec<u8>) -> Plan<'a> {
    let reply = match *args {
        [] => crate::exec::waiting::Blocked::TIMED_OUT,
        [how] if is(how, "TIMEOUT") => crate::exec::waiting::Blocked::TIMED_OUT,
        [how] if is(how, "ERROR") => b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n",
        _ => return refuse(out, format_args!("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
    };
    match parse_integer(id) {
        Some(id) => {
            Plan::Clients(ClientsAsk::Unblock(ClientFilter::of(id.cast_unsigned()), reply), Gather::sum)
        }
        None => refuse(out, format_args!("{}", crate::NOT_AN_INTEGER)),
    }
}

fn on_or_off<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    if !ask.args[2].eq_ignore_ascii_case(b"on") && !ask.args[2].eq_ignore_ascii_case(b"off") {
        return syntax_error(ask.out);
    }
    reply::ok(ask.out);
    Plan::Done
}

fn set_info<'a>(session: &mut Session, name: &[u8], value: &[u8], out: &mut Vec<u8>) -> Plan<'a> {
    let field = if name.eq_ignore_ascii_case(b"LIB-NAME") {
        &mut session.lib_name
    } else if name.eq_ignore_ascii_case(b"LIB-VER") {
        &mut session.lib_version
    } else {
        return refuse_bytes(out, &[b"ERR Unrecognized option '", name, b"'"]);
    };
    if !is_valid_name(value) {
        let lower = name.to_ascii_lowercase();
        return refuse_bytes(
            out,
            &[b"ERR ", &lower, b" cannot contain spaces, newlines or special characters."],
        );
    }
    *field = value.to_vec();
    reply::ok(out);
    Plan::Done
}
