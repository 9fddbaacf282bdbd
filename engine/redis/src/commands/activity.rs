//! SLOWLOG, COMMANDLOG, LATENCY and MONITOR: what the clients of this node ask, and how long they wait.

use net::resp::{parse_integer, reply};

use super::{ADMIN, help, sub};
use crate::base::answer::{count, field, number};
use crate::base::args::{is, text};
use crate::base::pack::Pack;
use crate::front::activity::CommandLog;
use crate::front::plan::{Ask, Plan, container, misused, refuse};
use crate::front::table::Row;

const SLOWLOG: &str = "admin loading stale";
const LOG_OF_ALL: &str = "request_policy:all_nodes nondeterministic_output";
const SUM_OF_ALL: &str = "request_policy:all_nodes response_policy:agg_sum nondeterministic_output";
const OF_ALL: &str = "nondeterministic_output request_policy:all_nodes response_policy:special";

pub(super) const ROWS: &[Row] = &[
    Row::new("latency", -2, container)
        .about("server", "2.8.13", "Commands about how long clients wait")
        .with(&[
            sub("latency|doctor", 2, ADMIN, doctor).tips(OF_ALL).since("2.8.13", "The spikes, in words"),
            sub("latency|graph", 3, ADMIN, graph).tips(OF_ALL).since("2.8.13", "The spikes, as bars"),
            help("latency|help", "2.8.13"),
            sub("latency|histogram", -2, ADMIN, histogram)
                .tips(OF_ALL)
                .since("7.0.0", "How long the calls of commands took"),
            sub("latency|history", 3, ADMIN, history)
                .tips(OF_ALL)
                .since("2.8.13", "The spikes, second by second"),
            sub("latency|latest", 2, ADMIN, latest)
                .tips(OF_ALL)
                .since("2.8.13", "The last spike and the highest"),
            sub("latency|reset", -2, ADMIN, reset_spikes)
                .tips("request_policy:all_nodes response_policy:agg_sum")
                .since("2.8.13", "Forgets the spikes"),
        ]),
    Row::new("monitor", 1, monitor).flags(ADMIN).about(
        "server",
        "1.0.0",
        "Shows the commands that come to this node",
    ),
    Row::new("slowlog", -2, container).about("server", "2.2.12", "Commands about slow commands").with(&[
        sub("slowlog|get", -2, SLOWLOG, |ask| logged(ask, CommandLog::Slow))
            .tips(LOG_OF_ALL)
            .since("2.2.12", "The last slow commands"),
        help("slowlog|help", "6.2.0"),
        sub("slowlog|len", 2, SLOWLOG, |ask| log_len(ask, CommandLog::Slow))
            .tips(SUM_OF_ALL)
            .since("2.2.12", "How many are kept"),
        sub("slowlog|reset", 2, SLOWLOG, |ask| reset_log(ask, CommandLog::Slow))
            .tips(super::ON_ALL)
            .since("2.2.12", "Empties the log of slow commands"),
    ]),
    Row::new("commandlog", -2, container)
        .about("server", "8.1.0", "Commands about slow or large commands")
        .with(&[
            sub("commandlog|get", 4, SLOWLOG, |ask| on_log(ask, logged))
                .tips(LOG_OF_ALL)
                .since("8.1.0", "The last commands of a log"),
            help("commandlog|help", "8.1.0"),
            sub("commandlog|len", 3, SLOWLOG, |ask| on_log(ask, log_len))
                .tips(SUM_OF_ALL)
                .since("8.1.0", "How many entries a log of commands has"),
            sub("commandlog|reset", 3, SLOWLOG, |ask| on_log(ask, reset_log))
                .tips(super::ON_ALL)
                .since("8.1.0", "Empties a log of commands"),
        ]),
];

/// The one event of LATENCY.
const EVENT: &str = "command";

fn monitor<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    ask.session.is_monitor = true;
    ask.ok()
}

/// Answers a subcommand of SLOWLOG for the log that the last argument names.
fn on_log<'a>(ask: Ask<'a, '_>, answer: fn(Ask<'a, '_>, CommandLog) -> Plan<'a>) -> Plan<'a> {
    let (name, args) = ask.args.split_last().expect("the arity was checked");
    let log = match &name.to_ascii_lowercase()[..] {
        b"slow" => CommandLog::Slow,
        b"large-request" => CommandLog::LargeRequest,
        b"large-reply" => CommandLog::LargeReply,
        _ => {
            return refuse(
                ask.out,
                format_args!("ERR type should be one of the following: slow, large-request, large-reply"),
            );
        }
    };
    answer(Ask { args, ..ask }, log)
}

fn log_len<'a>(ask: Ask<'a, '_>, log: CommandLog) -> Plan<'a> {
    count(ask.out, ask.view.journal().commands(log).len());
    Plan::Done
}

fn reset_log<'a>(ask: Ask<'a, '_>, log: CommandLog) -> Plan<'a> {
    ask.view.journal().commands(log).clear();
    ask.ok()
}

fn logged<'a>(ask: Ask<'a, '_>, log: CommandLog) -> Plan<'a> {
    let wanted = match ask.args[2..] {
        [] => 10,
        [count] => match parse_integer(count).filter(|count| *count >= -1) {
            Some(count) => usize::try_from(count).unwrap_or(usize::MAX),
            None => return refuse(ask.out, format_args!("ERR count should be greater than or equal to -1")),
        },
        _ => return misused(ask),
    };
    let (mut journal, out) = (ask.view.journal(), ask.out);
    reply::array_header(out, wanted.min(journal.commands(log).len()));
    for entry in journal.commands(log).iter().take(wanted) {
        reply::array_header(out, 6);
        numbers(out, [entry.id, entry.at.as_secs(), entry.amount]);
        reply::array_header(out, Pack(&entry.words).count());
        Pack(&entry.words).for_each(|word| reply::bulk(out, word));
        reply::bulk(out, entry.address.to_string().as_bytes());
        reply::bulk(out, &entry.client_name);
    }
    Plan::Done
}

fn numbers<const N: usize>(out: &mut Vec<u8>, numbers: [u64; N]) {
    numbers.into_iter().for_each(|one| number(out, Some(one)));
}

fn latest<'a>(Ask { view, out, .. }: Ask<'a, '_>) -> Plan<'a> {
    let journal = view.journal();
    reply::array_header(out, journal.spikes.len().min(1));
    if let Some(&(second, ms)) = journal.spikes.front() {
        reply::array_header(out, 4);
        numbers(field(out, EVENT), [second, ms, journal.highest_spike_ms]);
    }
    Plan::Done
}

/// The spikes of the event that is named, the oldest first.
fn spikes(ask: &Ask<'_, '_>) -> Vec<(u64, u64)> {
    let is_named = ask.args.len() == 2 || ask.args.contains(&EVENT.as_bytes());
    ask.view.journal().spikes.iter().rev().copied().filter(|_| is_named).collect()
}

fn history<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let spikes = spikes(&ask);
    reply::array_header(ask.out, spikes.len());
    for spike in spikes {
        reply::array_header(ask.out, 2);
        numbers(ask.out, spike.into());
    }
    Plan::Done
}

fn reset_spikes<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let has_spikes = !spikes(&ask).is_empty();
    if has_spikes {
        let mut journal = ask.view.journal();
        (journal.spikes, journal.highest_spike_ms) = Default::default();
    }
    count(ask.out, has_spikes.into());
    Plan::Done
}

fn graph<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let spikes = spikes(&ask);
    let times = spikes.iter().map(|(_, ms)| *ms);
    let Some((high, low)) = times.clone().max().zip(times.min()) else {
        return refuse(ask.out, format_args!("ERR No samples available for event '{}'", text(ask.args[2])));
    };
    let (now, highest) = (ask.view.unix_time().as_secs(), ask.view.journal().highest_spike_ms);
    let mut lines = format!("{EVENT} - high {high} ms, low {low} ms (all time high {highest} ms)\n");
    for (second, ms) in spikes {
        let bar: String = (0..(ms * 60).div_ceil(high.max(1))).map(|_| '#').collect();
        lines += &format!("{:>6} s ago {bar} {ms}\n", now.saturating_sub(second));
    }
    reply::verbatim(ask.out, *b"txt", lines.as_bytes(), ask.session.proto);
    Plan::Done
}

fn doctor<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let (spikes, threshold) = (spikes(&ask), ask.view.setup().settings.spike_ms);
    let report = match spikes.iter().map(|(_, ms)| ms).max() {
        None if threshold == 0 => {
            "No spikes are noted: CONFIG SET latency-monitor-threshold MILLISECONDS starts that.\n".into()
        }
        None => format!("No command has taken {threshold} ms.\n"),
        Some(highest) => format!(
            "{EVENT}: {} spikes, the highest of {highest} ms.\nSLOWLOG GET names the commands. In INFO ringraft, \
             ringraft_sync_us_p99 is the time of the disk and ringraft_apply_us_p99 that of the commands' work.\n",
            spikes.len()
        ),
    };
    reply::verbatim(ask.out, *b"txt", report.as_bytes(), ask.session.proto);
    Plan::Done
}

fn histogram<'a>(Ask { args, view, session, out, .. }: Ask<'a, '_>) -> Plan<'a> {
    let statistics = view.call_statistics();
    let is_named = |name: &str| args.len() == 2 || args[2..].iter().any(|arg| is(arg, name));
    let mut found = statistics.by_name();
    found
        .retain(|name, calls| calls.count() > 0 && (is_named(name) || name.split('|').take(1).any(is_named)));
    reply::map_header(out, found.len(), session.proto);
    for (name, calls) in found {
        reply::map_header(field(out, name), 2, session.proto);
        numbers(field(out, "calls"), [calls.count()]);
        reply::map_header(field(out, "histogram_usec"), calls.histogram().count(), session.proto);
        calls.histogram().for_each(|bucket| numbers(out, bucket.into()));
    }
    Plan::Done
}
