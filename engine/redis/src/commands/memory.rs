//! MEMORY, and MODULE.

use net::resp::reply;

use super::info::{human, number};
use super::{UNORDERED, help, sub};
use crate::base::answer::{self, field};
use crate::base::errors::Stop;
use crate::data::keyspace::Value;
use crate::exec::work::Job;
use crate::front::plan::{Ask, Plan, container};
use crate::front::table::{Front, Row};
use crate::spec::Cost::Light;

const fn report(full_name: &'static str, front: Front, summary: &'static str) -> Row {
    sub(full_name, 2, "", front)
        .tips("nondeterministic_output request_policy:all_shards response_policy:special")
        .since("4.0.0", summary)
}

pub(super) const ROWS: &[Row] = &[
    Row::new("memory", -2, container)
        .about("server", "4.0.0", "What takes memory")
        .brief_up_to(4)
        .work(56, Light, usage)
        .with(&[
            report("memory|doctor", doctor, "The memory of this node, in words"),
            help("memory|help", "4.0.0"),
            report(
                "memory|malloc-stats",
                |ask| text(ask, "Stats not supported for the current allocator"),
                "Says that the allocator keeps no statistics",
            ),
            report("memory|purge", |ask| ask.ok(), "Accepted: free memory goes back by itself")
                .tips("request_policy:all_shards response_policy:all_succeeded"),
            report("memory|stats", stats, "The memory of this node, in numbers"),
            super::keys::about_key("memory|usage", -3)
                .since("4.0.0", "About how many bytes of memory a key takes, its name aside")
                .work(56, Light, usage),
        ]),
    Row::new("module", -2, container).about("server", "4.0.0", "Commands about modules").with(&[
        help("module|help", "5.0.0"),
        sub("module|list", 2, "admin noscript", |ask| {
            reply::array_header(ask.out, 0);
            Plan::Done
        })
        .tips(UNORDERED)
        .since("4.0.0", "The loaded modules: there are none"),
    ]),
];

fn text<'a>(ask: Ask<'a, '_>, text: &str) -> Plan<'a> {
    reply::verbatim(ask.out, *b"txt", text.as_bytes(), ask.session.proto);
    Plan::Done
}

fn doctor<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let statistics = ask.view.statistics();
    let [now, peak, dataset] = [
        statistics.memory_bytes,
        statistics.memory_bytes_peak,
        number(&statistics, "ringraft_dataset_bytes"),
    ]
    .map(human);
    let state = match ask.view.is_out_of_memory() {
        true => "That is above maxmemory and no key can be evicted, so commands that add data are refused.",
        false => "Keys that do not fit in memory are read from the disk.",
    };
    text(
        ask,
        &format!(
            "This node takes {now} of memory, and took {peak} at most. Its keys count as {dataset}. {state}\n"
        ),
    )
}

fn stats<'a>(Ask { view, session, out, .. }: Ask<'a, '_>) -> Plan<'a> {
    let statistics = view.statistics();
    let (total, dataset) = (statistics.memory_bytes, number(&statistics, "ringraft_dataset_bytes"));
    let counts = [
        ("peak.allocated", statistics.memory_bytes_peak),
        ("total.allocated", total),
        ("overhead.total", total.saturating_sub(dataset)),
        ("keys.count", statistics.keys),
        ("keys.bytes-per-key", dataset.checked_div(statistics.keys).unwrap_or(0)),
        ("dataset.bytes", dataset),
    ];
    let shares =
        [("dataset.percentage", dataset, total), ("peak.percentage", total, statistics.memory_bytes_peak)];
    reply::map_header(out, counts.len() + shares.len(), session.proto);
    counts.into_iter().for_each(|(name, count)| answer::number(field(out, name), Some(count)));
    for (name, part, whole) in shares {
        let percent = u32::try_from(part.saturating_mul(100) / whole.max(1)).unwrap_or(u32::MAX);
        reply::double(field(out, name), percent.into(), session.proto);
    }
    Plan::Done
}

fn usage(job: &mut Job<'_>) -> Result<(), Stop> {
    let is_usage = job.is(1, "USAGE") && matches!(job.args.len(), 3 | 5);
    if !is_usage || job.args.len() == 5 && !job.is(3, "SAMPLES") {
        return Err("ERR syntax error".into());
    }
    if job.args.len() == 5 && job.integer(4)? < 0 {
        return Err("ERR syntax error".into());
    }
    let (db, key) = (job.db, job.key(2)?);
    let (keys, out) = job.read()?;
    answer::number(out, keys.peek(db, key).map(Value::memory_bytes));
    Ok(())
}
