//! DUMP, RESTORE, MIGRATE, and the batches of `ringraft import`: values on their way between servers.

use std::num::NonZeroU64;

use net::resp::reply;

use super::scripting::decided_for;
use crate::base::answer::{long_bulk, value};
use crate::base::args::{Options, integer};
use crate::base::errors::Stop;
use crate::base::events::Class;
use crate::data::keyspace::Expires;
use crate::data::rdb::stored::{self, Checked};
use crate::data::rdb::{DISPUTED, Payload, REPLAY};
use crate::exec::work::Job;
use crate::front::migrate;
use crate::front::plan::{Ask, Plan, refuse, syntax_error};
use crate::front::table::Row;
use crate::front::view::Redirect;
use crate::spec::Cost::Unknown;
use crate::spec::{Keys, Mark};

pub(super) const ROWS: &[Row] = &[
    super::on_key("dump", 2, "readonly", "RO access")
        .hints("@keyspace", "nondeterministic_output")
        .about("generic", "2.6.0", "A value as a payload for RESTORE")
        .work(203, Unknown, dump),
    super::on_key("restore", -4, "write denyoom", "OW update")
        .hints("@keyspace @dangerous", "")
        .about("generic", "2.6.0", "Makes a key of a payload")
        .short()
        .mark(Mark::TakesLongStrings)
        .work(204, Unknown, restore),
    super::on_key("restore-asking", -4, "write denyoom asking", "OW update")
        .hints("@keyspace @dangerous", "")
        .about("server", "3.0.0", "RESTORE, as MIGRATE of a Redis Cluster sends it")
        .mark(Mark::TakesLongStrings)
        .work(205, Unknown, restore),
    Row::new("migrate", -6, |ask| {
        migrate::Migration::plan(ask)
            .map_or(crate::Plan::Done, |migration| crate::Plan::Migrate(Box::new(migration)))
    })
    .flags("write movablekeys")
    .keys(migrate::KEYS, "RW access delete; RW access delete incomplete")
    .hints("@keyspace @dangerous", "nondeterministic_output")
    .about("generic", "2.6.0", "Moves keys to another server")
    .secrets(&[("auth", 1), ("auth2", 2)])
    .work(migrate::NUMBER, Unknown, migrate::work),
    Row::new(REPLAY, -3, replay)
        .for_tools()
        .flags("write denyoom admin noscript")
        .keys(Keys::ONE, "RW access update")
        .about(
            "server",
            "7.0.0",
            "Applies a numbered batch of commands once, for ringraft import and restore",
        )
        .mark(Mark::TakesLongStrings)
        .decided(207, |decision, _, args, out| decision.replay(args, out)),
];

fn dump(job: &mut Job<'_>) -> Result<(), Stop> {
    let ((db, key), dialect) = (job.key_in(1)?, job.dialect());
    let (keys, out) = job.read()?;
    let Some(found) = keys.value(db, key) else {
        value(None, out);
        return Ok(());
    };
    let encoder = stored::encode(found, keys)?;
    // In the older dialect a log can have DUMP in a transaction, whose effect depends on the room that the
    // reply takes. Since then the leader alone runs such a transaction.
    if encoder.is_disputed && dialect.is_8() {
        return Err(format!("ERR this stream {DISPUTED}: use MIGRATE, or `ringraft export --for`").into());
    }
    long_bulk(out, &encoder.payload());
    Ok(())
}

#[derive(Default)]
struct RestoreOptions {
    replaces: bool,
    is_absolute: bool,
    /// GROUPS, which Redis does not have: the payload adds counters and consumer groups to a stream.
    adds_groups: bool,
}

impl RestoreOptions {
    /// IDLETIME and FREQ are checked and have no effect: the use of a key is not replicated.
    fn parse(mut words: Options<'_, '_>) -> Result<RestoreOptions, Stop> {
        let (mut options, mut has_idle_time, mut has_frequency) = (RestoreOptions::default(), false, false);
        loop {
            if words.flag("replace") {
                options.replaces = true;
            } else if words.flag("absttl") {
                options.is_absolute = true;
            } else if words.flag("groups") {
                options.adds_groups = true;
            } else if !has_frequency && let Some([seconds]) = words.take("idletime") {
                u64::try_from(integer(seconds)?).map_err(|_| "ERR Invalid IDLETIME value, must be >= 0")?;
                has_idle_time = true;
            } else if !has_idle_time && let Some([frequency]) = words.take("freq") {
                u8::try_from(integer(frequency)?)
                    .map_err(|_| "ERR Invalid FREQ value, must be >= 0 and <= 255")?;
                has_frequency = true;
            } else {
                return words.end().map(|()| options);
            }
        }
    }
}

fn restore(job: &mut Job<'_>) -> Result<(), Stop> {
    let (args, now_ms, at @ (db, key)) = (job.args, job.now_ms(), job.key_in(1)?);
    let (options, dialect) = (RestoreOptions::parse(Options(&args[4..]))?, job.dialect());
    let ttl_start_ms = job.ttl_start_ms();
    let (keys, out) = job.write()?;
    if !options.replaces && !options.adds_groups && keys.exists(db, key) {
        return Err("BUSYKEY Target key name already exists.".into());
    }
    let ttl = u64::try_from(integer(args[2])?).map_err(|_| "ERR Invalid TTL value, must be >= 0")?;
    let start = match ttl {
        0 => 0,
        _ if options.is_absolute => keys.ahead_ms(),
        _ => ttl_start_ms,
    };
    let deadline = NonZeroU64::new(start.saturating_add(ttl).min(i64::MAX.cast_unsigned()));
    let value = Checked::new(Payload::open_in(dialect, args[3])?, dialect, keys.limits())?;
    let old = keys.replaced_type(db, key).filter(|_| !options.adds_groups);
    reply::ok(out);
    if options.adds_groups {
        value.store_groups(keys, at)?;
    } else if deadline.is_some_and(|deadline| deadline.get() <= now_ms) {
        keys.delete(db, key);
        return Ok(());
    } else {
        keys.notify_renewed(db, key);
        value.store(keys, at, deadline.map_or(Expires::Never, Expires::At));
    }
    keys.notify(Class::Generic, "restore", db, key);
    if let Some(old) = old {
        keys.notify_replaced(old, db, key);
    }
    Ok(())
}

fn replay<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let Some((_, steps)) = crate::data::rdb::replay::parse(ask.args) else { return syntax_error(ask.out) };
    if ask.view.redirect() == Redirect::Moved && steps.iter().any(|(db, _)| *db != 0) {
        return refuse(ask.out, format_args!("ERR there is only database 0 in cluster mode"));
    }
    let marker = &ask.args[1..2];
    decided_for(ask, marker)
}
