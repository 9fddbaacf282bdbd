//! CONFIG: the settings that Redis's clients and tools ask for.

use super::acl::change_passwords;
use crate::notice::Events;
use crate::password::{Password, PasswordChange};
use crate::plan::{Ask, Plan, container, refuse_bytes, syntax_error};
use crate::table::{Front, Row};
use crate::view::{ClusterView, Redirect};
use crate::{DATABASES, VALUE_BYTES_MAX, glob};
use net::resp::{Proto, reply};
use std::borrow::Cow;

/// Settings that are as they are: what tools decide on, answered truthfully.
const FIXED: [(&str, &str); 16] = [
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("bind", ""),
    ("dbfilename", ""),
    ("dir", ""),
    ("io-threads", "1"),
    ("maxmemory", "0"),
    ("maxmemory-policy", "noeviction"),
    ("maxmemory-samples", "5"),
    ("min-replicas-max-lag", "10"),
    ("min-replicas-to-write", "0"),
    ("protected-mode", "yes"),
    ("replica-read-only", "yes"),
    ("save", ""),
    ("timeout", "0"),
    ("unixsocket", ""),
];

/// The setting that holds for the whole cluster.
const PASSWORD: &str = "requirepass";

/// Settings of things that are not there, with Redis's values. Setting them is accepted and changes nothing.
const HARMLESS: [(&str, &str); 36] = [
    ("activedefrag", "no"),
    ("activerehashing", "yes"),
    ("auto-aof-rewrite-percentage", "100"),
    ("busy-reply-threshold", "5000"),
    ("client-query-buffer-limit", "1073741824"),
    ("dynamic-hz", "yes"),
    ("hash-max-listpack-entries", "512"),
    ("hash-max-listpack-value", "64"),
    ("hash-max-ziplist-entries", "512"),
    ("hash-max-ziplist-value", "64"),
    ("hll-sparse-max-bytes", "3000"),
    ("hz", "10"),
    ("latency-monitor-threshold", "0"),
    ("latency-tracking", "yes"),
    ("lazyfree-lazy-eviction", "no"),
    ("lazyfree-lazy-expire", "no"),
    ("lazyfree-lazy-server-del", "no"),
    ("lazyfree-lazy-user-del", "no"),
    ("lazyfree-lazy-user-flush", "no"),
    ("lfu-decay-time", "1"),
    ("lfu-log-factor", "10"),
    ("list-compress-depth", "0"),
    ("list-max-listpack-size", "-2"),
    ("list-max-ziplist-size", "-2"),
    ("loglevel", "notice"),
    ("lua-time-limit", "5000"),
    ("set-max-intset-entries", "512"),
    ("slowlog-log-slower-than", "10000"),
    ("slowlog-max-len", "128"),
    ("stream-node-max-bytes", "4096"),
    ("stream-node-max-entries", "100"),
    ("tracking-table-max-keys", "1000000"),
    ("zset-max-listpack-entries", "128"),
    ("zset-max-listpack-value", "64"),
    ("zset-max-ziplist-entries", "128"),
    ("zset-max-ziplist-value", "64"),
];

const fn row(name: &'static str, full_name: &'static str, arity: i8, front: Front) -> Row {
    Row::sub(name, full_name, arity, front).flags("admin noscript loading stale")
}

pub(super) const ROWS: &[Row] =
    &[Row::new("config", -2, container).about("server", "2.0.0", "Commands about settings").with(&[
        row("get", "config|get", -3, |ask| get(&ask.args[2..], ask.view, ask.session.proto, ask.out)).about(
            "",
            "2.0.0",
            "The values of settings",
        ),
        row("help", "config|help", 2, super::docs::help).flags("loading stale").about(
            "",
            "5.0.0",
            "Lists the subcommands",
        ),
        row("resetstat", "config|resetstat", 2, |ask| {
            reply::ok(ask.out);
            Plan::ResetStatistics
        })
        .about("", "2.0.0", "Starts the counters of INFO anew"),
        row("set", "config|set", -4, set)
            .hints("", "request_policy:all_nodes response_policy:all_succeeded")
            .about("", "2.0.0", "Changes settings"),
    ])];

/// A setting asked for by its very name is answered under the name as it was asked for, like Redis does.
fn get<'a>(patterns: &[&[u8]], view: &dyn ClusterView, proto: Proto, out: &mut Vec<u8>) -> Plan<'a> {
    let all = all(view);
    let found = all.iter().filter_map(|(name, value)| {
        let name = name.as_bytes();
        let exact = patterns.iter().find(|pattern| pattern.eq_ignore_ascii_case(name));
        let matches = || patterns.iter().any(|pattern| glob::matches(&pattern.to_ascii_lowercase(), name));
        let shown = exact.copied().or_else(|| matches().then_some(name))?;
        Some((shown, value))
    });
    reply::map_header(out, found.clone().count(), proto);
    for (name, value) in found {
        reply::bulk(out, name);
        reply::bulk(out, value.as_bytes());
    }
    Plan::Done
}

fn all(view: &dyn ClusterView) -> Vec<(&'static str, Cow<'static, str>)> {
    let cluster = if view.redirect() == Redirect::Moved { "yes" } else { "no" };
    let own = view.own();
    let port =
        view.nodes().iter().find(|node| node.id == own.node).map_or(0, |node| node.shard_port(own.shard));
    let fixed = FIXED.iter().chain(&HARMLESS).map(|&(name, value)| match name {
        "client-query-buffer-limit" => (name, view.input_bytes_max().to_string().into()),
        _ => (name, Cow::Borrowed(value)),
    });
    let databases = if view.redirect() == Redirect::Moved { 1 } else { DATABASES };
    let variable = [
        ("databases", Cow::from(databases.to_string())),
        ("cluster-enabled", Cow::Borrowed(cluster)),
        ("maxclients", view.statistics().clients_max.to_string().into()),
        (Events::SETTING, view.events().to_string().into()),
        ("port", port.to_string().into()),
        ("tcp-keepalive", runtime::KEEPALIVE.as_secs().to_string().into()),
        // Servers know digests only.
        (PASSWORD, if view.needs_login() { "(hidden)" } else { "" }.into()),
        ("proto-max-bulk-len", VALUE_BYTES_MAX.to_string().into()),
    ];
    fixed.chain(variable).collect()
}

const FAILED: &[u8] = b"ERR CONFIG SET failed (possibly related to argument '";

fn set<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let (pairs, out) = (&ask.args[2..], &mut *ask.out);
    if !pairs.len().is_multiple_of(2) {
        return syntax_error(out);
    }
    let all = all(ask.view);
    let find = |name: &[u8]| all.iter().find(|(known, _)| known.as_bytes().eq_ignore_ascii_case(name));
    let (mut password, mut events) = (None, None);
    for pair in pairs.chunks(2) {
        let Some((name, value)) = find(pair[0]) else {
            let text = b"ERR Unknown option or number of arguments for CONFIG SET - '";
            return refuse_bytes(out, &[text, pair[0], b"'"]);
        };
        let harmless = HARMLESS.iter().any(|(known, _)| known == name);
        if *name == PASSWORD {
            password = Some(pair[1]);
        } else if *name == Events::SETTING {
            events = Events::parse(&String::from_utf8_lossy(pair[1]));
            if events.is_none() {
                return refuse_bytes(
                    out,
                    &[FAILED, pair[0], b"') - Invalid event class character. Use 'Ag$lshzxeKEtmdn'."],
                );
            }
        } else if !harmless && value.as_bytes() != pair[1] {
            return refuse_bytes(out, &[FAILED, pair[0], b"') - can't set immutable config"]);
        }
    }
    // The first release accepts the setting's one value.
    let is_first = ask.view.level() == net::level::Level::FIRST;
    if let Some(events) = events.filter(|events| !is_first || *events != Events::default()) {
        let plan = match password {
            Some(_) => Err(format!("ERR set {PASSWORD} and {} one after the other", Events::SETTING)),
            None => ask.view.change_events(events),
        };
        return plan.unwrap_or_else(|reason| refuse_bytes(out, &[reason.as_bytes()]));
    }
    match password {
        Some(clear) if !clear.is_empty() || ask.view.needs_login() => {
            let add = if clear.is_empty() { Vec::new() } else { vec![Password::of(clear)] };
            change_passwords(ask, PasswordChange { clear: true, add, remove: Vec::new() })
        }
        _ => {
            reply::ok(out);
            Plan::Done
        }
    }
}
