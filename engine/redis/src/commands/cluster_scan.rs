//! Valkey's CLUSTERSCAN. Its cursor has a hash tag, so a cluster's client sends each call to the right node.

use std::sync::LazyLock;

use net::resp::parse_integer;

use super::everywhere::ScanOptions;
use crate::base::args::{cursor, is};
use crate::base::errors::Stop;
use crate::base::hash::Position;
use crate::base::slot::{SLOT_COUNT, key_slot};
use crate::exec::walks::scan_range;
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::Unknown;

pub(super) const ROWS: &[Row] = &[super::on_key("clusterscan", -2, "readonly", "not_key")
    .hints("@keyspace", "nondeterministic_output request_policy:special response_policy:special")
    .about("cluster", "9.1.0", "Goes through the keys of all nodes")
    .level(3)
    .work(189, Unknown, scan)];

/// For each slot, a number whose digits hash to it.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let (mut tags, mut missing, mut tag) = (vec![0; SLOT_COUNT.into()], SLOT_COUNT, 0_u32);
    while missing > 0 {
        tag += 1;
        missing -= u16::from(
            std::mem::replace(&mut tags[usize::from(key_slot(tag.to_string().as_bytes()))], tag) == 0,
        );
    }
    tags
});

fn scan(job: &mut Job<'_>) -> Result<(), Stop> {
    let (slots, others): (Vec<_>, Vec<_>) =
        job.args[2..].chunks(2).partition(|pair| pair.len() == 2 && is(pair[0], "SLOT"));
    let wanted = match slots.last().map(|pair| parse_integer(pair[1]).map(u16::try_from)) {
        None => 0..SLOT_COUNT,
        Some(Some(Ok(slot @ ..SLOT_COUNT))) => slot..slot + 1,
        Some(_) => return Err("ERR Invalid or out of range slot".into()),
    };
    let (db, options) = (job.db, ScanOptions::parse(&others.concat())?);
    let place = job.args[1].rsplit(|byte| *byte == b'-').next().and_then(|place| cursor(place).ok());
    let start_of = |slot| Position::slot_start(slot).cursor();
    let from = place.ok_or("ERR Invalid cursor")?.max(start_of(wanted.start));
    let (keys, out) = job.read()?;
    // The first cursor comes to any group, which answers where the scan begins.
    let here = start_of(keys.slots().start)..start_of(keys.slots().end.min(wanted.end));
    let end = if here.contains(&from) { here.end } else { from };
    let next_cursor = |next: Option<u64>| match next.unwrap_or(end) {
        next if next >= start_of(wanted.end) => "0".to_owned(),
        next => format!("0-{{{}}}-{next}", TAGS[usize::from(Position::from_cursor(next).slot())]),
    };
    scan_range(keys, db, from..end, options.count, (options.pattern, options.kind), next_cursor, out);
    Ok(())
}
