//! The commands that make an RDB file: SAVE, BGSAVE and LASTSAVE, and the SYNC of `redis-cli --rdb`.

use net::resp::reply;

use crate::base::args::is;
use crate::front::plan::{Ask, Plan, SaveReply, refuse, syntax_error};
use crate::front::table::{Front, Row};

const fn admin(name: &'static str, arity: i8, front: Front) -> Row {
    Row::new(name, arity, front).flags("admin noscript no_async_loading no_multi").level(3)
}

pub(super) const ROWS: &[Row] = &[
    admin("bgsave", -1, save_in_background).flags("admin noscript no_async_loading").on_all_keys().about(
        "server",
        "1.0.0",
        "Begins to write all keys and functions to this node's dump.rdb",
    ),
    Row::new("lastsave", 1, |ask| {
        reply::integer(ask.out, ask.view.save_status().saved_at.as_secs().cast_signed());
        Plan::Done
    })
    .flags("loading stale fast")
    .hints("@admin @dangerous", super::RANDOM)
    .level(3)
    .about("server", "1.0.0", "When this node's dump.rdb was written; 0 without one"),
    admin("replconf", -1, configure).flags("admin noscript loading stale allow_busy").about(
        "server",
        "3.0.0",
        "Prepares the SYNC of redis-cli --rdb",
    ),
    admin("save", 1, |_| Plan::Save(SaveReply::AtEnd)).on_all_keys().about(
        "server",
        "1.0.0",
        "Writes all keys and functions to this node's dump.rdb",
    ),
    admin("sync", 1, |_| Plan::Sync).on_all_keys().about(
        "server",
        "1.0.0",
        "Sends all keys and functions as an RDB file",
    ),
];

fn save_in_background<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    if ask.args.len() > 2 || ask.args.get(1).is_some_and(|word| !is(word, "schedule")) {
        return syntax_error(ask.out);
    }
    Plan::Save(SaveReply::AtStart)
}

fn configure<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let (pairs, []) = ask.args[1..].as_chunks() else { return syntax_error(ask.out) };
    if pairs.iter().all(|[name, _]| is(name, "capa") || is(name, "rdb-only")) {
        return ask.ok();
    }
    refuse(
        ask.out,
        format_args!("ERR REPLCONF takes only CAPA and RDB-ONLY: `ringraft export --follow` feeds a Redis"),
    )
}
