//! INFO: the state of the server as text, in Redis's sections and under Redis's names.

use crate::DATABASES;
use crate::base::settings::policy_name;
use crate::exec::calls::CallStatistics;
use crate::front::plan::{Ask, Plan};
use crate::front::sentinel::replicas;
use crate::front::table::Row;
use crate::front::view::{ClusterView, Redirect, Statistics};
use net::resp::reply;
use std::fmt::Write;
use std::sync::LazyLock;
use std::time::Duration;

pub(super) const ROWS: &[Row] = &[Row::new("info", -1, info)
    .flags("loading stale")
    .hints("@dangerous", "nondeterministic_output request_policy:all_shards response_policy:special")
    .about("server", "1.0.0", "The state of the server")];

/// Section names in the order in which they come.
const SECTIONS: [&str; 13] = [
    "server",
    "clients",
    "memory",
    "persistence",
    "stats",
    "replication",
    "cpu",
    "commandstats",
    "errorstats",
    "latencystats",
    "cluster",
    "ringraft",
    "keyspace",
];

/// INFO answers at once, from what this node knows; DBSIZE asks every group.
fn info<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let Ask { args, view, session, out, .. } = ask;
    if session.is_sentinel {
        let text = format!("# Server\r\nredis_version:{}\r\nredis_mode:sentinel\r\n", view.redis_version());
        reply::verbatim(out, *b"txt", text.as_bytes(), session.proto);
        return Plan::Done;
    }
    let asked = |section: &str| {
        let is_default = !matches!(section, "commandstats" | "latencystats");
        let all = [section, "all", "everything", if is_default { "default" } else { section }];
        args.len() == 1 && is_default
            || args[1..].iter().any(|arg| all.iter().any(|name| arg.eq_ignore_ascii_case(name.as_bytes())))
    };
    let (statistics, calls) = (view.statistics(), view.call_statistics());
    let mut text = String::new();
    for section in SECTIONS.into_iter().filter(|section| asked(section)) {
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        let (first, rest) = section.split_at(1);
        let title = if section == "cpu" { "CPU".into() } else { first.to_ascii_uppercase() + rest };
        write!(text, "# {title}\r\n").expect("writing to memory cannot fail");
        for (name, value) in fields(section, &statistics, view) {
            write!(text, "{name}:{value}\r\n").expect("writing to memory cannot fail");
        }
        text.extend(call_lines(section, &calls));
        if section == "replication" {
            text.extend(replication(session, view).into_iter().map(|line| line + "\r\n"));
        }
    }
    reply::verbatim(out, *b"txt", text.as_bytes(), session.proto);
    Plan::Done
}

/// The lines of the section on replication.
fn replication(session: &crate::Session, view: &dyn ClusterView) -> Vec<String> {
    let followed = session.followed(view).filter(|_| !view.turns_clients_away());
    // Load balancers look for `role:master`.
    let role = if view.turns_clients_away() { "alone" } else { followed.map_or("master", |_| "slave") };
    let mut lines = vec![format!("role:{role}")];
    if let Some(master) = followed {
        lines.extend([
            format!("master_host:{}", session.host_of(master)),
            format!("master_port:{}", master.port),
        ]);
        lines.extend(
            [
                "master_link_status:up",
                "master_sync_in_progress:0",
                "slave_repl_offset:0",
                "slave_read_only:0",
            ]
            .map(String::from),
        );
    }
    let replicas = replicas(view).filter(|_| followed.is_none()).enumerate();
    lines.extend([
        format!("connected_slaves:{}", replicas.clone().count()),
        "master_failover_state:no-failover".to_owned(),
        format!("master_replid:{:040x}", u128::from_le_bytes(view.cluster_id()).swap_bytes()),
        "master_repl_offset:0".to_owned(),
    ]);
    lines.extend(replicas.map(|(at, node)| {
        format!("slave{at}:ip={},port={},state=online,offset=0,lag=0", node.host, node.port)
    }));
    lines
}

const DATABASE_NAMES: [&str; DATABASES as usize] = [
    "db0", "db1", "db2", "db3", "db4", "db5", "db6", "db7", "db8", "db9", "db10", "db11", "db12", "db13",
    "db14", "db15",
];

/// The lines of a section that come from the calls of commands.
fn call_lines(section: &str, statistics: &CallStatistics) -> Vec<String> {
    let commands = || statistics.by_name().into_iter();
    match section {
        "stats" => vec![format!("total_error_replies:{}\r\n", statistics.errors_total)],
        "errorstats" => {
            let line = |(code, count): (&Vec<u8>, _)| {
                format!(
                    "errorstat_{}:count={count}\r\n",
                    code.escape_ascii().to_string().replace([':', '#'], "_")
                )
            };
            statistics.errors.iter().map(line).collect()
        }
        "commandstats" => commands()
            .map(|(name, calls)| {
                let (count, us, rejected, failed) =
                    (calls.count(), calls.total_us, calls.rejected, calls.failed);
                let each = us.saturating_mul(100) / count.max(1);
                let times = format!("usec={us},usec_per_call={}.{:02}", each / 100, each % 100);
                format!(
                    "cmdstat_{name}:calls={count},{times},rejected_calls={rejected},failed_calls={failed}\r\n"
                )
            })
            .collect(),
        "latencystats" => commands()
            .filter_map(|(name, calls)| {
                let within = |permille| {
                    Some(calls.histogram().find(|(_, count)| count * 1000 >= calls.count() * permille)?.0)
                };
                let (half, most, nearly_all) = (within(500)?, within(990)?, within(999)?);
                Some(format!(
                    "latency_percentiles_usec_{name}:p50={half}.000,p99={most}.000,p99.9={nearly_all}.000\r\n"
                ))
            })
            .collect(),
        _ => Vec::new(),
    }
}

pub(super) fn number(statistics: &Statistics, name: &str) -> u64 {
    statistics.metrics.iter().find(|(known, _)| *known == name).map_or(0, |(_, value)| *value)
}

fn metric(statistics: &Statistics, name: &str) -> String {
    number(statistics, name).to_string()
}

fn stats(statistics: &Statistics) -> Fields {
    let kbps = |name| {
        let hundredths = number(statistics, name).saturating_mul(100) / 1024;
        format!("{}.{:02}", hundredths / 100, hundredths % 100)
    };
    vec![
        ("total_connections_received", statistics.connections_total.to_string()),
        ("total_commands_processed", statistics.commands_total.to_string()),
        ("instantaneous_ops_per_sec", statistics.commands_per_second.to_string()),
        ("total_net_input_bytes", statistics.received_bytes_total.to_string()),
        ("total_net_output_bytes", statistics.sent_bytes_total.to_string()),
        ("rejected_connections", statistics.rejected_total.to_string()),
        ("expired_subkeys", metric(statistics, "ringraft_expired_fields")),
        ("expired_keys", statistics.expired_keys.to_string()),
        // Both counts are of what the leader has removed by itself.
        ("expired_subkeys_active", metric(statistics, "ringraft_expired_fields")),
        ("expired_keys_active", statistics.expired_keys.to_string()),
        ("evicted_keys", metric(statistics, "ringraft_evicted_keys")),
        ("keyspace_hits", statistics.hits_total.to_string()),
        ("keyspace_misses", statistics.misses_total.to_string()),
        ("instantaneous_input_kbps", kbps("ringraft_received_bytes_per_second")),
        ("instantaneous_output_kbps", kbps("ringraft_sent_bytes_per_second")),
        ("pubsub_channels", metric(statistics, "ringraft_channels")),
        ("pubsub_patterns", metric(statistics, "ringraft_patterns")),
        ("pubsubshard_channels", metric(statistics, "ringraft_shard_channels")),
        ("tracking_total_keys", metric(statistics, "ringraft_tracked_keys")),
        ("tracking_total_items", metric(statistics, "ringraft_tracked_reads")),
        ("tracking_total_prefixes", metric(statistics, "ringraft_tracked_prefixes")),
    ]
}

fn denials(view: &dyn ClusterView) -> Fields {
    let reasons = [
        ("acl_access_denied_auth", "auth"),
        ("acl_access_denied_cmd", "command"),
        ("acl_access_denied_key", "key"),
        ("acl_access_denied_channel", "channel"),
    ];
    let totals = &view.journal().denied_totals;
    reasons.map(|(name, reason)| (name, totals.get(reason.as_bytes()).unwrap_or(&0).to_string())).into()
}

fn memory(statistics: &Statistics, view: &dyn ClusterView) -> Fields {
    static SYSTEM_BYTES: LazyLock<u64> = LazyLock::new(|| runtime::Limits::of_process().memory_bytes);
    let settings = &view.setup().settings;
    vec![
        ("used_memory", statistics.memory_bytes.to_string()),
        ("used_memory_human", human(statistics.memory_bytes)),
        ("used_memory_rss", statistics.memory_bytes.to_string()),
        ("used_memory_peak", statistics.memory_bytes_peak.to_string()),
        ("used_memory_peak_human", human(statistics.memory_bytes_peak)),
        ("used_memory_dataset", metric(statistics, "ringraft_dataset_bytes")),
        ("total_system_memory", SYSTEM_BYTES.to_string()),
        ("total_system_memory_human", human(*SYSTEM_BYTES)),
        ("mem_fragmentation_ratio", "1.00".into()), // `used_memory` is the resident memory itself
        ("number_of_cached_scripts", view.script_texts().map_or(0, |texts| texts.count()).to_string()),
        ("number_of_functions", metric(statistics, "ringraft_functions")),
        ("number_of_libraries", metric(statistics, "ringraft_libraries")),
        ("maxmemory", settings.dataset_bytes_max.to_string()),
        ("maxmemory_human", human(settings.dataset_bytes_max)),
        ("maxmemory_policy", policy_name(&settings.policy)),
    ]
}

type Fields = Vec<(&'static str, String)>;

fn fields(section: &str, statistics: &Statistics, view: &dyn ClusterView) -> Fields {
    let clustered = view.redirect() == Redirect::Moved;
    match section {
        "server" => server(statistics, view),
        "clients" => vec![
            ("connected_clients", statistics.clients.to_string()),
            ("cluster_connections", "0".into()),
            ("maxclients", statistics.clients_max.to_string()),
            ("blocked_clients", statistics.blocked_clients.to_string()),
            ("total_blocking_keys", metric(statistics, "ringraft_awaited_keys")),
            ("total_blocking_keys_on_nokey", metric(statistics, "ringraft_awaited_streams")),
            ("tracking_clients", metric(statistics, "ringraft_tracking_clients")),
        ],
        "memory" => memory(statistics, view),
        "persistence" => persistence(view),
        "stats" => [stats(statistics), denials(view)].concat(),
        "cpu" => vec![
            ("used_cpu_sys", seconds(statistics.cpu_system)),
            ("used_cpu_user", seconds(statistics.cpu_user)),
        ],
        "cluster" => vec![("cluster_enabled", u8::from(clustered).to_string())],
        "ringraft" => ringraft(statistics, view),
        "keyspace" => {
            let first = [(0, statistics.keys, 0)];
            let databases = if statistics.databases.is_empty() { &first[..] } else { &statistics.databases };
            let with_keys = databases.iter().filter(|(_, keys, _)| *keys > 0);
            let line = |(db, keys, expires): &(u8, u64, u64)| {
                (DATABASE_NAMES[usize::from(*db)], format!("keys={keys},expires={expires},avg_ttl=0"))
            };
            with_keys.map(line).collect()
        }
        _ => Vec::new(),
    }
}

fn persistence(view: &dyn ClusterView) -> Fields {
    let status = view.save_status();
    let running_for = status.running_since.map(|since| view.unix_time().saturating_sub(since));
    let whole_seconds = |time: Option<Duration>| time.map_or("-1".into(), |time| time.as_secs().to_string());
    vec![
        ("loading", "0".into()),
        ("rdb_changes_since_last_save", status.unsaved_entries.to_string()),
        ("rdb_bgsave_in_progress", u8::from(running_for.is_some()).to_string()),
        ("rdb_last_save_time", status.saved_at.as_secs().to_string()),
        ("rdb_last_bgsave_status", if status.has_failed { "err" } else { "ok" }.into()),
        ("rdb_last_bgsave_time_sec", whole_seconds(status.last_took)),
        ("rdb_current_bgsave_time_sec", whole_seconds(running_for)),
        ("rdb_saves", status.saves_total.to_string()),
        ("aof_enabled", "1".into()),
        ("aof_rewrite_in_progress", "0".into()),
        ("aof_last_write_status", "ok".into()),
    ]
}

fn ringraft(statistics: &Statistics, view: &dyn ClusterView) -> Fields {
    let mut fields: Fields = vec![
        ("ringraft_version", env!("CARGO_PKG_VERSION").into()),
        ("ringraft_node", view.own().node.0.to_string()),
        ("ringraft_shard", view.own().shard.to_string()),
        ("ringraft_nodes", view.nodes().len().to_string()),
        ("ringraft_groups", view.ranges().groups().to_string()),
    ];
    fields.extend(statistics.metrics.iter().map(|(name, value)| (*name, value.to_string())));
    fields
}

fn server(statistics: &Statistics, view: &dyn ClusterView) -> Fields {
    let uptime = statistics.uptime.as_secs();
    let mode = if view.redirect() == Redirect::Moved { "cluster" } else { "standalone" };
    vec![
        ("redis_version", view.redis_version()),
        ("redis_git_sha1", "00000000".into()),
        ("redis_git_dirty", "0".into()),
        ("redis_mode", mode.into()),
        ("ringraft_version", env!("CARGO_PKG_VERSION").into()),
        ("os", "Linux".into()),
        ("arch_bits", usize::BITS.to_string()),
        ("multiplexing_api", "io_uring".into()),
        ("process_id", std::process::id().to_string()),
        ("run_id", crate::node_id(view.cluster_id(), view.own_endpoint())),
        ("tcp_port", view.own_port().to_string()),
        ("server_time_usec", view.unix_time().as_micros().to_string()),
        ("uptime_in_seconds", uptime.to_string()),
        ("uptime_in_days", (uptime / 86_400).to_string()),
        ("hz", "10".into()),
    ]
}

fn seconds(time: Duration) -> String {
    format!("{}.{:06}", time.as_secs(), time.subsec_micros())
}

/// Bytes for people: `1.50M`.
pub(super) fn human(bytes: u64) -> String {
    let units = ["K", "M", "G", "T"];
    let mut unit_bytes = 1024_u64;
    let mut name = None;
    for unit in units {
        if bytes < unit_bytes {
            break;
        }
        name = Some((unit, unit_bytes));
        unit_bytes *= 1024;
    }
    match name {
        None => format!("{bytes}B"),
        Some((unit, unit_bytes)) => {
            let hundredths = u128::from(bytes) * 100 / u128::from(unit_bytes);
            format!("{}.{:02}{unit}", hundredths / 100, hundredths % 100)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_shown_with_units() {
        let cases = [(0, "0B"), (1023, "1023B"), (1024, "1.00K"), (1_572_864, "1.50M"), (1 << 30, "1.00G")];
        for (bytes, text) in cases {
            assert_eq!(human(bytes), text);
        }
        assert_eq!(human(u64::MAX), "16777215.99T");
        assert_eq!(seconds(Duration::from_micros(1_000_001)), "1.000001");
    }
}
