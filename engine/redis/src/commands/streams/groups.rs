//! XGROUP.

use net::resp::reply;

use super::{bound, help, id, name, no_group, seen_consumer, sub};
use crate::SYNTAX;
use crate::base::answer::count;
use crate::base::args::{Options, integer, text};
use crate::base::errors::Stop;
use crate::commands::{GROWS, WRITES};
use crate::data::keyspace::Expires;
use crate::data::types::{Collection, End, Stream};
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::Removes;

const XGROUP: u16 = 163;

pub(in crate::commands) const ROWS: &[Row] = &[Row::new("xgroup", -2, crate::front::plan::container)
    .about("stream", "5.0.0", "Commands on consumer groups")
    .work(XGROUP, Removes, change)
    .with(&[
        sub("xgroup|create", -5, GROWS, "RW insert")
            .since("5.0.0", "Adds a group")
            .work(XGROUP, Removes, change),
        sub("xgroup|createconsumer", 5, GROWS, "RW insert")
            .since("6.2.0", "Adds a consumer")
            .work(XGROUP, Removes, change),
        sub("xgroup|delconsumer", 5, WRITES, "RW delete")
            .since("5.0.0", "Removes a consumer")
            .work(XGROUP, Removes, change),
        sub("xgroup|destroy", 4, WRITES, "RW delete")
            .since("5.0.0", "Removes a group")
            .work(XGROUP, Removes, change),
        help("xgroup|help"),
        sub("xgroup|setid", -5, WRITES, "RW update")
            .since("5.0.0", "Sets where a group reads on")
            .work(XGROUP, Removes, change),
    ])];

const NO_KEY: &str = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.";

/// Whether to create the stream, and how many entries the group has read.
fn options(job: &Job<'_>) -> Result<(bool, Option<u64>), Stop> {
    let (mut options, mut creates, mut read) = (Options(job.args.get(5..).unwrap_or_default()), false, -1);
    while !options.is_empty() {
        if job.is(1, "CREATE") && options.flag("MKSTREAM") {
            creates = true;
        } else if let Some([arg]) = options
            .take("ENTRIESREAD")
            .filter(|_| job.args.len() <= 8 || !job.dialect().probed("group_options").is_8())
        {
            read = Some(integer(arg)?)
                .filter(|read| *read >= -1)
                .ok_or("ERR value for ENTRIESREAD must be positive or -1")?;
        } else {
            let sub = text(job.args[1]);
            return Err(format!(
                "ERR unknown subcommand or wrong number of arguments for '{sub}'. Try XGROUP HELP."
            )
            .into());
        }
    }
    Ok((creates, u64::try_from(read).ok()))
}

fn change(job: &mut Job<'_>) -> Result<(), Stop> {
    let sub = ROWS[0]
        .subcommand(job.args[1])
        .filter(|sub| sub.writes() && sub.takes(job.args.len()))
        .ok_or(SYNTAX)?;
    let (at, group_name, (creates, entries_read)) = (job.key_in(2)?, name(job.args[3])?, options(job)?);
    let arg = name(job.args.get(4).copied().unwrap_or_default())?;
    let dialect = job.dialect();
    let (keys, out) = job.write()?;
    let mut stream = Stream::find(keys, at)?.or_else(|| creates.then(Stream::default)).ok_or(NO_KEY)?;
    let entries_read = entries_read.map(|read| {
        if dialect.probed("entries_read").is_8() { read.min(stream.entries_added) } else { read }
    });
    match (sub.name, stream.group(keys, group_name)) {
        ("create", known) => {
            let last_id = if arg == b"$" { stream.last_id } else { id(arg)? };
            if known.is_some() {
                return Err("BUSYGROUP Consumer Group name already exists".into());
            }
            stream.add_group(keys, group_name, last_id, entries_read);
            stream.save(keys, at, "xgroup-create");
            reply::ok(out);
        }
        ("destroy", known) => {
            known.iter().for_each(|group| stream.remove_group(keys, group));
            stream.save_counted(keys, at, "xgroup-destroy", known.is_some().into(), out);
        }
        (_, None) => return Err(no_group(at.1, group_name).into()),
        ("setid", Some(mut group)) => {
            group.last_id = match arg {
                b"$" => stream.last_id,
                [b'(', ..] if dialect.probed("exclusive_id").is_8() => id(arg)?,
                _ => bound(arg, End::Front)?,
            };
            group.entries_read = entries_read;
            stream.put_group(keys, &group);
            stream.save(keys, at, "xgroup-setid");
            reply::ok(out);
        }
        (sub, Some(group)) => match (sub, stream.consumer(keys, &group, arg)) {
            ("createconsumer", None) => {
                seen_consumer(&mut stream, keys, at, &group, arg, false, dialect);
                stream.put(keys, at, Expires::AsBefore);
                count(out, 1);
            }
            ("delconsumer", Some(consumer)) => {
                count(out, stream.remove_consumer(keys, &group, &consumer));
                stream.save(keys, at, "xgroup-delconsumer");
            }
            _ => count(out, 0),
        },
    }
    Ok(())
}
