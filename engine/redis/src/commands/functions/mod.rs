//! FUNCTION and FCALL. Every group stores all libraries, and its leader [decides](crate::Decider) their
//! calls.

mod deciding;

use net::resp::reply;

use super::scripting::{as_container, decided_by_all, decided_for, eval, kill, lua, read_only_lua};
use crate::base::args::is;
use crate::base::errors::Stop;
use crate::exec::operation::Decide;
use crate::exec::work::Job;
use crate::front::gather::Gather;
use crate::front::plan::{Ask, Plan, container};
use crate::front::table::{Front, Row};
use crate::spec::Cost::Unknown;

const ON_ALL: &str = "request_policy:all_shards response_policy:all_succeeded";

/// The subcommand that stands in logs, with all libraries behind it. Clients cannot send it.
pub(crate) const STORE: &[u8] = b"store";

const fn sub(
    full_name: &'static str,
    arity: i8,
    front: Front,
    tips: &'static str,
    summary: &'static str,
) -> Row {
    super::sub(full_name, arity, "noscript", front).hints("@scripting", tips).since("7.0.0", summary)
}

const FCALL: Decide = |decision, db, args, out| decision.fcall(db, args, out);

pub(super) const ROWS: &[Row] = &[
    lua("fcall", eval).since("7.0.0", "Calls a function").decided(200, FCALL),
    read_only_lua("fcall_ro", eval)
        .since("7.0.0", "Calls a function that changes nothing")
        .decided(201, FCALL),
    Row::new("function", -2, container)
        .decided(202, |decision, _, args, out| decision.function(args, out))
        .about("scripting", "7.0.0", "Commands about function libraries")
        .work(202, Unknown, store)
        .with(SUBCOMMANDS),
];

const SUBCOMMANDS: &[Row] = &[
    sub("function|delete", 3, change, ON_ALL, "Removes a library").flags("write noscript"),
    sub("function|dump", 2, look, "", "All libraries as a payload for FUNCTION RESTORE"),
    sub("function|flush", -2, change, ON_ALL, "Removes all libraries").flags("write noscript"),
    sub("function|help", 2, super::docs::help, "", "Lists the subcommands").flags("loading stale"),
    sub(
        "function|kill",
        2,
        kill,
        "request_policy:all_shards response_policy:one_succeeded",
        "Ends the functions and scripts that run, on any node; they change nothing",
    )
    .flags("noscript allow_busy"),
    sub("function|list", -2, look, "nondeterministic_output_order", "The libraries and their functions"),
    sub("function|load", -3, change, ON_ALL, "Adds or replaces a library").flags("write denyoom noscript"),
    sub("function|restore", -3, change, ON_ALL, "Adds the libraries of a payload")
        .flags("write denyoom noscript"),
    sub(
        "function|stats",
        2,
        look,
        "nondeterministic_output request_policy:all_shards response_policy:special",
        "Counts libraries and functions",
    )
    .flags("noscript allow_busy"),
];

fn change<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    // The first release has no functions, and flushes them.
    let is_mode = |arg: &&[u8]| is(arg, "sync") || is(arg, "async");
    if ask.row.name == "flush"
        && ask.args[2..].iter().all(is_mode)
        && crate::CALLS.allowed_at(ask.view.level()).is_err()
    {
        return ask.ok();
    }
    let gather = if ask.row.name == "load" { Gather::alike } else { Gather::ok };
    decided_by_all(as_container(ask), gather)
}

fn look<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    decided_for(as_container(ask), &[])
}

/// Stores the libraries that the leader has decided on.
fn store(job: &mut Job<'_>) -> Result<(), Stop> {
    let &[_, STORE, libraries] = job.args else {
        job.read()?;
        return Err("ERR syntax error".into());
    };
    let (keys, out) = job.write()?;
    keys.set_libraries(libraries);
    reply::ok(out);
    Ok(())
}
