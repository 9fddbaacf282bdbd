//! CONFIG: the settings that Redis's clients and tools ask for.

use crate::base::args::{is, text};
use crate::base::events::Events;
use crate::base::glob;
use crate::base::password::password_of;
use crate::base::settings::Settings;
use crate::front::plan::{Ask, CALLS, Plan, container, refuse, syntax_error};
use crate::front::setup::{Edit, SetupChange};
use crate::front::table::{Front, Row};
use crate::front::transfer::LAST_BACKUP;
use crate::front::view::{ClusterView, Redirect};
use crate::{DATABASES, VALUE_BYTES_MAX};
use net::level::{Feature, Level};
use net::resp::{Proto, reply};
use std::borrow::Cow;

/// Settings that are as they are: what tools decide on, answered truthfully.
const FIXED: [(&str, &str); 10] = [
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("bind", ""),
    ("io-threads", "1"),
    ("min-replicas-max-lag", "10"),
    ("min-replicas-to-write", "0"),
    ("protected-mode", "yes"),
    ("replica-read-only", "yes"),
    ("save", ""),
    ("unixsocket", ""),
];

/// The one setting that is each node's own.
const LOG_LEVEL: &str = "loglevel";

/// The password of the user `default`.
const PASSWORD: &str = "requirepass";
/// What CONFIG GET shows in its place.
const HIDDEN: &str = "(hidden)";

/// Other names of settings, each with the setting's own.
const ALIASES: [(&str, &str); 3] = [
    ("commandlog-execution-slower-than", "slowlog-log-slower-than"),
    ("commandlog-slow-execution-max-len", "slowlog-max-len"),
    ("lua-time-limit", "busy-reply-threshold"),
];

/// Below level 3, setting these is accepted and changes nothing, as in release 0.2.
const HARMLESS_BELOW_LEVEL_3: [&str; 2] = ["busy-reply-threshold", "tracking-table-max-keys"];

/// CONFIG GET shows the limit that is in force. The setting's own value is 0 until it is set.
const CLIENTS_MAX: &str = "maxclients";
/// The settings that release 0.2 cannot store, by the beginnings of their names.
const OF_LEVEL_3: [&str; 6] =
    [CLIENTS_MAX, "commandlog-", LAST_BACKUP, "redis-version", "tcp-keepalive", "timeout"];
const LEVEL_3_SETTINGS: Feature = Feature { what: "this setting", needs: Level(3) };

/// Settings of things that are not there, with Redis's values. Setting them is accepted and changes nothing.
const HARMLESS: [(&str, &str); 30] = [
    ("activedefrag", "no"),
    ("activerehashing", "yes"),
    ("auto-aof-rewrite-percentage", "100"),
    ("client-query-buffer-limit", "1073741824"),
    ("dynamic-hz", "yes"),
    ("hash-max-listpack-entries", "512"),
    ("hash-max-listpack-value", "64"),
    ("hash-max-ziplist-entries", "512"),
    ("hash-max-ziplist-value", "64"),
    ("hll-sparse-max-bytes", "3000"),
    ("hz", "10"),
    ("latency-tracking", "yes"),
    ("lazyfree-lazy-eviction", "no"),
    ("lazyfree-lazy-expire", "no"),
    ("lazyfree-lazy-server-del", "no"),
    ("lazyfree-lazy-user-del", "no"),
    ("lazyfree-lazy-user-flush", "no"),
    ("list-compress-depth", "0"),
    ("list-max-listpack-size", "-2"),
    ("list-max-ziplist-size", "-2"),
    ("sanitize-dump-payload", "yes"),
    ("set-max-intset-entries", "512"),
    ("set-max-listpack-entries", "128"),
    ("set-max-listpack-value", "64"),
    ("stream-node-max-bytes", "4096"),
    ("stream-node-max-entries", "100"),
    ("zset-max-listpack-entries", "128"),
    ("zset-max-listpack-value", "64"),
    ("zset-max-ziplist-entries", "128"),
    ("zset-max-ziplist-value", "64"),
];

const fn row(full_name: &'static str, arity: i8, front: Front) -> Row {
    super::sub(full_name, arity, "admin noscript loading stale", front)
}

const SECRETS: &[(&str, usize)] = &[("requirepass", 1), ("masterauth", 1)];

pub(super) const ROWS: &[Row] = &[Row::new("config", -2, container)
    .secrets(SECRETS)
    .about("server", "2.0.0", "Commands about settings")
    .with(&[
        row("config|get", -3, |ask| get(&ask.args[2..], ask.view, ask.session.proto, ask.out))
            .since("2.0.0", "The values of settings"),
        super::help("config|help", "5.0.0"),
        row("config|resetstat", 2, |ask| {
            ask.view.journal().denied_totals.clear();
            reply::ok(ask.out);
            Plan::ResetStatistics
        })
        .tips(super::ON_ALL)
        .since("2.0.0", "Starts the counters of INFO anew"),
        row("config|rewrite", 2, |ask| ask.ok())
            .tips(super::ON_ALL)
            .since("2.8.0", "Accepted: each change is saved"),
        row("config|set", -4, set).hints("", super::ON_ALL).since("2.0.0", "Changes settings"),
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
    let fixed = FIXED.iter().chain(&HARMLESS).map(|&(name, value)| match name {
        "client-query-buffer-limit" => (name, view.input_bytes_max().to_string().into()),
        "protected-mode" if !view.is_protected() => (name, "no".into()),
        _ => (name, Cow::Borrowed(value)),
    });
    let databases = if view.redirect() == Redirect::Moved { 1 } else { DATABASES };
    let bulk_bytes_max = match crate::LONG_STRINGS.allowed_at(view.level()) {
        Ok(()) => view.request_bytes_max().min(crate::STRING_BYTES_MAX),
        Err(_) => VALUE_BYTES_MAX,
    };
    let (dir, file_name) = view.save_place();
    let variable = [
        ("databases", Cow::from(databases.to_string())),
        ("dbfilename", file_name.into()),
        ("dir", dir.into()),
        ("cluster-enabled", Cow::Borrowed(cluster)),
        (LOG_LEVEL, view.log_level().into()),
        (CLIENTS_MAX, view.statistics().clients_max.to_string().into()),
        ("port", view.own_port().to_string().into()),
        // Servers know digests only.
        (PASSWORD, if view.setup().default_user().passwords().is_empty() { "" } else { HIDDEN }.into()),
        ("proto-max-bulk-len", bulk_bytes_max.to_string().into()),
    ];
    let replicated =
        view.setup().settings.all().into_iter().filter(|(name, _)| *name != CLIENTS_MAX).flat_map(
            |(name, value)| {
                let aliases =
                    ALIASES.into_iter().filter(move |(_, own)| *own == name).map(|(alias, _)| alias);
                aliases.chain([name]).map(move |name| (name, value.clone().into()))
            },
        );
    fixed.chain(variable).chain(replicated).collect()
}

fn set<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let (pairs, []) = ask.args[2..].as_chunks() else { return syntax_error(ask.out) };
    let change = change(pairs, ask.view).and_then(|change| {
        let level =
            pairs.iter().find(|[name, level]| is(name, LOG_LEVEL) && !is(level, ask.view.log_level()));
        let changed = level
            .map_or(Ok(()), |[name, level]| ask.view.set_log_level(level).map_err(|why| failed(name, why)));
        changed.map(|()| change)
    });
    match change {
        Ok(change) if change.0.is_empty() => ask.ok(),
        Ok(change) => ask.change_setup(change),
        Err(words) => refuse(ask.out, format_args!("{words}")),
    }
}

fn failed(name: &[u8], why: &str) -> String {
    format!("ERR CONFIG SET failed (possibly related to argument '{}') - {why}", text(name))
}

fn change(pairs: &[[&[u8]; 2]], view: &dyn ClusterView) -> Result<SetupChange, String> {
    let (all, mut change) = (all(view), SetupChange::default());
    let is_first_level = CALLS.allowed_at(view.level()).is_err();
    for (at, [asked, value]) in pairs.iter().enumerate() {
        let failed = |why: &str| failed(asked, why);
        let Some((name, current)) = all.iter().find(|(name, _)| is(asked, name)) else {
            return Err(format!(
                "ERR Unknown option or number of arguments for CONFIG SET - '{}'",
                text(asked)
            ));
        };
        if pairs[..at].iter().any(|[before, _]| is(before, name)) {
            return Err(failed("duplicate parameter"));
        }
        let is_current = current.as_bytes() == *value;
        // The first release accepts these, without an effect.
        if is_first_level
            && (is_current || ["latency-", "lfu-", "slowlog-"].iter().any(|start| name.starts_with(start)))
        {
            continue;
        }
        let name = ALIASES.iter().find(|(alias, _)| alias == name).map_or(name, |(_, own)| own);
        if HARMLESS_BELOW_LEVEL_3.contains(name) && view.level() < Level(3) {
            continue;
        }
        let events = Events::parse(&text(value)).filter(|_| *name == "notify-keyspace-events");
        if (OF_LEVEL_3.iter().any(|start| name.starts_with(start))
            || events.is_some_and(Events::has_replacements))
            && let Err(too_low) = LEVEL_3_SETTINGS.allowed_at(view.level())
        {
            if is_current {
                continue;
            }
            return Err(format!("LEVEL {too_low}"));
        }
        if *name == PASSWORD && *value == HIDDEN.as_bytes() {
            continue; // a tool writes back what it has read
        }
        if *name == PASSWORD {
            let rule =
                if value.is_empty() { "nopass".to_owned() } else { format!("#{}", password_of(value)) };
            change = change.and(Edit::SetUser, ["default", "resetpass", &rule]);
        } else if let Some(tried) = Settings::default().set(name, &text(value)) {
            tried.map_err(|why| failed(&why))?;
            change = change.and(Edit::Set, [name.as_bytes(), value]);
        } else if !is_current && *name != LOG_LEVEL && HARMLESS.iter().all(|(known, _)| known != name) {
            return Err(failed("can't set immutable config"));
        }
    }
    Ok(change)
}
