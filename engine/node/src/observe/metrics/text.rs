//! Metrics as text: for Prometheus and others that read OpenMetrics, and for people.

use std::fmt::{self, Write};

use raftlog::Spread;

use crate::directory::Directory;
use crate::metrics::{Distribution, Row, Value};
use crate::observe::metrics::{of_node, of_serial};

/// The text formats of `/metrics`. They have the same samples, and differ in the lines that describe them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// OpenMetrics 1.0.
    OpenMetrics,
    /// Prometheus's classic format, 0.0.4.
    Prometheus,
}

/// Which names a text has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Naming {
    /// Those that follow Prometheus's conventions, which measure time in seconds.
    Standard,
    /// Also the released ones with `_us` and `_ms`.
    All,
}

impl Format {
    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Format::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
        }
    }

    /// All metrics of a node as text, with separate samples for each shard.
    pub(crate) fn text(self, directory: &Directory, naming: Naming) -> String {
        let mut out = String::new();
        write_all(&mut out, (self, naming), directory).expect("writing into a string cannot fail");
        out
    }
}

fn write_all(out: &mut String, style: (Format, Naming), directory: &Directory) -> fmt::Result {
    let version = env!("CARGO_PKG_VERSION");
    out.push_str(
        "# TYPE ringraft_build_info gauge\n# HELP ringraft_build_info the release of this node, as a label\n",
    );
    writeln!(out, "ringraft_build_info{{version=\"{version}\"}} 1")?;
    for row in of_node(directory).rows.into_iter().chain(of_serial(directory).rows) {
        write_metric(out, style, &[row], &[""])?;
    }
    let shards: Vec<Vec<Row>> = directory
        .shards
        .iter()
        .map(|shard| shard.metrics.sections().into_iter().flat_map(|section| section.rows).collect())
        .collect();
    let labels: Vec<String> = (0..shards.len()).map(|shard| format!("shard=\"{shard}\"")).collect();
    let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
    let mut shards: Vec<_> = shards.into_iter().map(Vec::into_iter).collect();
    loop {
        let family: Vec<Row> = shards.iter_mut().filter_map(Iterator::next).collect();
        if family.is_empty() {
            break;
        }
        write_metric(out, style, &family, &labels)?;
    }
    out.write_str("# EOF\n")
}

/// One metric under each of its names.
fn write_metric(
    out: &mut String,
    (format, naming): (Format, Naming),
    rows: &[Row],
    labels: &[&str],
) -> fmt::Result {
    let name = rows[0].names.plain;
    let units = [
        ("_us_total", "_seconds_total", 1),
        ("_us_max", "_max_seconds", 1),
        ("_ms_max", "_max_seconds", 1000),
    ];
    let in_seconds = units
        .into_iter()
        .find_map(|(short, long, us)| Some((format!("{}{long}", name.strip_suffix(short)?), us)));
    // The buckets with `_us_le_` in their names are those of the histogram of syncs.
    if naming == Naming::All || in_seconds.is_none() && !name.contains("_us_le_") {
        write_family(out, format, name, rows, labels, &|value| value.to_string())?;
    }
    match in_seconds {
        Some((name, us)) => {
            write_family(out, format, &name, rows, labels, &|value| seconds(value.saturating_mul(us)))
        }
        None => Ok(()),
    }
}

/// One name of a metric, with a line or a histogram for each of its labels. `shown` writes a number in the name's unit.
fn write_family(
    out: &mut String,
    format: Format,
    name: &str,
    rows: &[Row],
    labels: &[&str],
    shown: &dyn Fn(u64) -> String,
) -> fmt::Result {
    let first = &rows[0];
    let (name, kind) = match first.value {
        Value::Counter(_) => (name.trim_end_matches("_total"), "counter"),
        Value::Gauge(_) | Value::Greatest(_) => (name, "gauge"),
        Value::Times(_) => (first.names.seconds, "histogram"),
    };
    let help = first.help.replace('\\', "\\\\");
    let (suffix, help) = match format {
        Format::OpenMetrics => ("", help.replace('"', "\\\"")),
        Format::Prometheus => (if kind == "counter" { "_total" } else { "" }, help),
    };
    writeln!(out, "# TYPE {name}{suffix} {kind}\n# HELP {name}{suffix} {help}")?;
    for (row, label) in rows.iter().zip(labels) {
        let in_braces = if label.is_empty() { String::new() } else { format!("{{{label}}}") };
        match row.value {
            Value::Counter(value) => writeln!(out, "{name}_total{in_braces} {}", shown(value))?,
            Value::Gauge(value) | Value::Greatest(value) => {
                writeln!(out, "{name}{in_braces} {}", shown(value))?
            }
            Value::Times(times) => write_histogram(out, name, label, &times)?,
        }
    }
    Ok(())
}

fn write_histogram(out: &mut String, name: &str, label: &str, times: &Distribution) -> fmt::Result {
    let mut within = 0;
    for (place, count) in times.buckets.iter().enumerate() {
        within += count;
        match Spread::BOUNDS_US.get(place) {
            Some(us) => writeln!(out, "{name}_bucket{{{label},le=\"{}\"}} {within}", seconds(*us))?,
            None => writeln!(out, "{name}_bucket{{{label},le=\"+Inf\"}} {within}")?,
        }
    }
    writeln!(out, "{name}_count{{{label}}} {within}\n{name}_sum{{{label}}} {}", seconds(times.total_us))
}

/// Microseconds as seconds, exactly.
fn seconds(us: u64) -> String {
    format!("{}.{:06}", us / 1_000_000, us % 1_000_000)
}
