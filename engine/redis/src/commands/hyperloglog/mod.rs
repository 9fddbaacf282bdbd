//! PFADD, PFCOUNT, PFMERGE: counts of distinct elements, in strings.

mod sketch;

use net::resp::reply;

use crate::base::args::text;
use crate::base::errors::Stop;
use crate::base::events::Class;
use crate::data::keyspace::{Expires, Keyspace};
use crate::data::types::{KeyIn, StoredString};
use crate::exec::work::Job;
use crate::front::plan::{Ask, Plan, on_keys, refuse};
use crate::front::table::Row;
use crate::spec::Cost::{ExtendsSketch, Light, Stores, Unknown};
use crate::spec::{Keys, Mark};
use sketch::{CACHE, REGISTERS, Run, Sketch, estimate, place};

const fn row(name: &'static str, arity: i8, flags: &'static str, summary: &'static str) -> Row {
    Row::new(name, arity, on_keys).flags(flags).hints("@hyperloglog", "").about(
        "hyperloglog",
        "2.8.9",
        summary,
    )
}

pub(super) const ROWS: &[Row] = &[
    row("pfadd", -2, "write denyoom fast", "Adds elements to a HyperLogLog")
        .keys(Keys::ONE, "RW insert")
        .short()
        .brief_up_to(usize::MAX)
        .work(208, ExtendsSketch, add),
    row("pfcount", -2, "readonly", "Estimates the distinct elements of HyperLogLogs")
        .keys(Keys::ALL, "RW access")
        .mark(Mark::PausedAsWrite)
        .brief_up_to(1)
        .short()
        .work(209, Light, count),
    row("pfmerge", -2, "write denyoom", "Adds HyperLogLogs to another one")
        .keys(Keys::ALL, "RW access insert; RO access")
        .work(210, Stores(0), merge),
    row("pfdebug", 3, "write denyoom admin", "Shows or changes the encoding of a HyperLogLog")
        .keys(Keys::SECOND, "RW access")
        .work(211, Unknown, debug),
    Row { front: self_test, ..row("pfselftest", 1, "admin", "Tests the encodings and the estimate") },
];

/// Up to this many elements are added to a sparse sketch without unpacking all of its registers.
const FEW_ELEMENTS_MAX: usize = 16;

fn open<'k>(keys: &'k dyn Keyspace, (db, key): KeyIn<'_>) -> Result<Sketch<'k>, Stop> {
    Ok(Sketch::open(keys.string(db, key)?.map(StoredString::for_parsing))?)
}

/// The registers of the union of some keys, and whether all of them are sparse.
fn union(keys: &dyn Keyspace, db: u8, names: &[&[u8]]) -> Result<(Vec<u8>, bool), Stop> {
    let (mut registers, mut are_sparse) = (vec![0; REGISTERS], true);
    for name in names {
        let sketch = open(keys, (db, name))?;
        sketch.merge_into(&mut registers)?;
        are_sparse &= !sketch.is_dense();
    }
    Ok((registers, are_sparse))
}

fn put(keys: &mut dyn Keyspace, at: KeyIn<'_>, registers: &[u8], may_be_sparse: bool) -> Result<(), Stop> {
    let string = open(keys, at)?.with(registers, may_be_sparse);
    keys.put(at.0, at.1, &string, Expires::AsBefore);
    Ok(())
}

fn add(job: &mut Job<'_>) -> Result<(), Stop> {
    let (at @ (db, key), places) = (job.key_in(1)?, job.args[2..].iter().map(|element| place(element)));
    let (keys, out) = job.write()?;
    let (sketch, mut has_changed) = (open(keys, at)?, !keys.exists(db, key));
    if sketch.is_dense() {
        let cache = sketch.stale_cache();
        for place in places {
            if let Some((offset, bytes)) = open(keys, at)?.patch(place) {
                keys.write_at(db, key, offset, &bytes);
                has_changed = true;
            }
        }
        if has_changed {
            keys.write_at(db, key, CACHE.start, &cache);
        }
    } else if (1..=FEW_ELEMENTS_MAX).contains(&places.len()) {
        if let Some(string) = sketch.raised(places)? {
            keys.put(db, key, &string, Expires::AsBefore);
            has_changed = true;
        }
    } else {
        let (mut registers, _) = union(keys, db, &[key])?;
        for (index, rank) in places {
            has_changed |= rank > registers[index];
            registers[index] = registers[index].max(rank);
        }
        if has_changed {
            put(keys, at, &registers, true)?;
        }
    }
    if has_changed {
        keys.notify(Class::String, "pfadd", db, key);
    }
    reply::integer(out, has_changed.into());
    Ok(())
}

/// Does not write its result into the string's cache, because a write to the log costs more than the estimate.
fn count(job: &mut Job<'_>) -> Result<(), Stop> {
    let (at, names) = (job.key_in(1)?, &job.args[1..]);
    let (keys, out) = job.read()?;
    let count =
        if names.len() == 1 { open(keys, at)?.count()? } else { estimate(&union(keys, at.0, names)?.0) };
    reply::integer(out, count);
    Ok(())
}

fn merge(job: &mut Job<'_>) -> Result<(), Stop> {
    let (at @ (db, key), names) = (job.key_in(1)?, &job.args[1..]);
    let (keys, out) = job.write()?;
    let (registers, are_sparse) = union(keys, db, names)?;
    put(keys, at, &registers, are_sparse)?;
    keys.notify(Class::String, "pfadd", db, key);
    reply::ok(out);
    Ok(())
}

fn debug(job: &mut Job<'_>) -> Result<(), Stop> {
    let (at @ (db, key), subcommand) = (job.key_in(2)?, job.args[1]);
    let (keys, out) = job.write()?;
    let sketch = Sketch::open(Some(
        keys.string(db, key)?.ok_or("ERR The specified key does not exist")?.for_parsing(),
    ))?;
    match &subcommand.to_ascii_lowercase()[..] {
        b"encoding" => reply::simple(out, if sketch.is_dense() { "dense" } else { "sparse" }),
        b"decode" if sketch.is_dense() => return Err("ERR HLL encoding is not sparse".into()),
        b"decode" => {
            let show = |Run { rank, len }| match (rank, len) {
                (0, ..=64) => format!("z:{len}"),
                (0, _) => format!("Z:{len}"),
                _ => format!("v:{rank},{len}"),
            };
            reply::bulk(out, sketch.runs()?.into_iter().map(show).collect::<Vec<_>>().join(" ").as_bytes());
        }
        name @ (b"todense" | b"getreg") => {
            let (registers, was_sparse) = union(keys, db, &[key])?;
            if was_sparse {
                put(keys, at, &registers, false)?;
            }
            if name == b"todense" {
                reply::integer(out, was_sparse.into());
            } else {
                reply::array_header(out, REGISTERS);
                registers.into_iter().for_each(|rank| reply::integer(out, rank.into()));
            }
        }
        _ => return Err(format!("ERR Unknown PFDEBUG subcommand '{}'", text(subcommand)).into()),
    }
    Ok(())
}

fn self_test<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    if !sketch::self_test() {
        return refuse(ask.out, format_args!("ERR TESTFAILED an encoding or the estimate is wrong"));
    }
    reply::ok(ask.out);
    Plan::Done
}
