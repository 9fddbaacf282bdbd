//! EVAL and SCRIPT. A node sends them to a group's leader, which [decides](crate::Decider) them.

mod deciding;
mod sending;

use net::resp::{parse_integer, reply};

use super::everywhere::everywhere;
use crate::base::errors::Stop;
use crate::base::slot::key_slot;
use crate::data::scripts::Origin;
use crate::entry::command::{Call, Command, List};
use crate::exec::deciding::STORE;
use crate::exec::operation::Decide;
use crate::exec::work::Job;
use crate::front::gather::Gather;
use crate::front::plan::{Ask, Plan, Request, across, key_too_long, refuse};
use crate::front::table::{Front, Row};
use crate::front::view::Redirect;
use crate::spec::Cost::Unknown;
use crate::spec::Keys;
use crate::{KEY_BYTES_MAX, NOT_AN_INTEGER};
pub use sending::missed_loads;
pub(super) use sending::prepare_transaction;
use sending::{by_name, by_text, on_scripts};

/// The subcommand that removes all stored scripts in a log. Clients cannot send it.
const DROP: &[u8] = b"drop";

/// The subcommand of [`Script::Confirm`]. Clients cannot send it.
const CONFIRM: &[u8] = b"confirm";

pub(crate) const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// A command that calls Lua.
pub(super) const fn lua(name: &'static str, front: Front) -> Row {
    Row::new(name, -3, front)
        .mark(crate::spec::Mark::TakesLongStrings)
        .flags("noscript stale skip_monitor no_mandatory_keys movablekeys")
        .keys(Keys::COUNTED, "RW access update")
        .family("scripting", "@scripting")
}

pub(super) const fn read_only_lua(name: &'static str, front: Front) -> Row {
    lua(name, front)
        .flags("readonly noscript stale skip_monitor no_mandatory_keys movablekeys")
        .keys(Keys::COUNTED, "RO access")
}

const fn script(full_name: &'static str, arity: i8, front: Front) -> Row {
    super::sub(full_name, arity, "noscript", front)
}

const EVAL: Decide = |decision, db, args, out| decision.eval(db, args, out);

pub(super) const ROWS: &[Row] = &[
    lua("eval", by_text).since("2.6.0", "Runs a script").decided(57, EVAL),
    lua("evalsha", by_name).since("2.6.0", "Runs a script by its name").decided(58, EVAL),
    read_only_lua("eval_ro", by_text).since("7.0.0", "Runs a script that changes nothing").decided(59, EVAL),
    read_only_lua("evalsha_ro", by_name)
        .since("7.0.0", "Runs a script that changes nothing, by its name")
        .decided(60, EVAL),
    Row::new("script", -2, crate::front::plan::container)
        .decided(61, |decision, _, args, out| decision.script(&args[1..], out))
        .about("scripting", "2.6.0", "Commands about the scripts that the server keeps")
        .work(61, Unknown, change_stored)
        .with(&[
            script("script|debug", 3, |ask| {
                if !ask.args[2].eq_ignore_ascii_case(b"NO") {
                    return refuse(ask.out, format_args!("ERR scripts cannot be debugged here"));
                }
                reply::ok(ask.out);
                Plan::Done
            })
            .hints("@scripting", "")
            .since("3.2.0", "Accepted with NO: scripts are not debugged here"),
            script("script|exists", -3, on_scripts)
                .hints("@scripting", "request_policy:all_shards response_policy:agg_logical_and")
                .since("2.6.0", "Which scripts the server keeps"),
            script("script|flush", -2, on_scripts)
                .hints("@scripting", super::ON_ALL)
                .since("2.6.0", "Forgets all scripts"),
            super::help("script|help", "5.0.0").hints("@scripting", ""),
            script("script|kill", 2, kill)
                .flags("noscript allow_busy")
                .hints("@scripting", "request_policy:all_shards response_policy:one_succeeded")
                .since("2.6.0", "Ends the scripts that run, on any node; they change nothing"),
            script("script|load", 3, on_scripts)
                .flags("noscript stale")
                .hints("@scripting", super::ON_ALL)
                .since("2.6.0", "Keeps a script and answers its name"),
            script("script|show", 3, on_scripts)
                .hints("@scripting", "")
                .level(3)
                .since("8.0.0", "The text of a script"),
        ]),
];

type Words<'s, 'a> = &'s [&'a [u8]];

/// The keys and the arguments behind a script and their number.
pub(crate) fn keys_and_args<'s, 'a>(
    args: Words<'s, 'a>,
) -> Result<(Words<'s, 'a>, Words<'s, 'a>), &'static str> {
    let is_function = args[0].get(..5).is_some_and(|name| name.eq_ignore_ascii_case(b"fcall"));
    let count = parse_integer(args[2]).ok_or(if is_function {
        "ERR Bad number of keys provided"
    } else {
        NOT_AN_INTEGER
    })?;
    let count = usize::try_from(count).map_err(|_| "ERR Number of keys can't be negative")?;
    args[3..].split_at_checked(count).ok_or("ERR Number of keys can't be greater than number of args")
}

pub(super) fn eval<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let (keys, _) = match keys_and_args(ask.args) {
        Ok(split) => split,
        Err(words) => return refuse(ask.out, format_args!("{words}")),
    };
    decided_for(ask, keys)
}

/// Plans a command that the leader of the group of `keys` decides.
pub(super) fn decided_for<'a>(mut ask: Ask<'a, '_>, keys: &[&[u8]]) -> Plan<'a> {
    if keys.iter().any(|key| key.len() > KEY_BYTES_MAX) {
        return key_too_long(ask.out);
    }
    if let Some(group) = ask.view.sole_group() {
        let Some(call) = ask.call(List::slice(&ask.args[1..])) else { return Plan::Done };
        return Plan::One(Request { group, slot: 0, command: Command::Run(Call { writes: true, ..call }) });
    }
    let map = ask.view.ranges();
    // Without a key any group will do; as a node of a Redis Cluster one that is led here.
    let is_ours = |group: &_| {
        ask.view.redirect() == Redirect::Proxy
            || ask.view.leader(*group).is_some_and(|leader| leader.place == ask.view.own())
    };
    let any = || map.all().find(is_ours).map_or(0, |group| map.slots(group).start);
    let slot = keys.first().map_or_else(any, |key| key_slot(key));
    let Some(spans) = ask.spans(slot, keys.iter().copied()) else { return Plan::Done };
    match ask.call(List::slice(&ask.args[1..])) {
        Some(call) if spans => across(Command::Run(Call { writes: true, ..call })),
        Some(call) => ask.at_slot(slot, Command::Run(Call { writes: true, ..call })),
        None => Plan::Done,
    }
}

/// What SCRIPT asks of a group's leader.
pub(crate) enum Script<'s> {
    Load(&'s [u8]),
    Exists(&'s [&'s [u8]]),
    /// EXISTS, with a text or an empty word behind each name. The texts are loaded first.
    Confirm(&'s [[&'s [u8]; 2]]),
    Show(&'s [u8]),
    Flush,
}

impl<'s> Script<'s> {
    /// From the arguments that a node has sent, with whether it means the stored scripts. The node says so by the command's name
    /// in front of them, because its leader may learn the cluster's level later.
    pub(crate) fn parse_sent(args: &'s [&'s [u8]]) -> Option<(Script<'s>, bool)> {
        let is_stored = args.first()?.eq_ignore_ascii_case(b"script");
        Some((Script::parse(&args[usize::from(is_stored)..])?, is_stored))
    }

    /// From the subcommand and what stands behind it.
    pub(crate) fn parse(args: &'s [&'s [u8]]) -> Option<Script<'s>> {
        let (name, rest) = args.split_first()?;
        let is = |word: &str| name.eq_ignore_ascii_case(word.as_bytes());
        match rest {
            [text] if is("load") => Some(Script::Load(text)),
            [_, ..] if is("exists") => Some(Script::Exists(rest)),
            [_, ..] if *name == CONFIRM => Some(Script::Confirm(rest.as_chunks().0)),
            [name] if is("show") => Some(Script::Show(name)),
            [] if is("flush") => Some(Script::Flush),
            [how] if is("flush") => {
                let is_known = how.eq_ignore_ascii_case(b"ASYNC") || how.eq_ignore_ascii_case(b"SYNC");
                is_known.then_some(Script::Flush)
            }
            _ => None,
        }
    }
}

/// Changes the stored scripts as the leader has decided.
fn change_stored(job: &mut Job<'_>) -> Result<(), Stop> {
    let added = match *job.args {
        [_, STORE, &[origin], text] => Some((Origin::from_number(origin).ok_or(crate::SYNTAX)?, text)),
        [_, DROP] => None,
        _ => {
            job.read()?;
            return Err(crate::SYNTAX.into());
        }
    };
    let (keys, out) = job.write()?;
    let mut scripts = keys.scripts().clone();
    match added {
        Some((origin, text)) => scripts.add(origin, text),
        None => scripts.flush(),
    }
    keys.set_scripts(scripts);
    reply::ok(out);
    Ok(())
}

/// SCRIPT KILL and FUNCTION KILL.
pub(super) fn kill<'a>(_ask: Ask<'a, '_>) -> Plan<'a> {
    Plan::Broadcast(crate::Broadcast::KillScripts, Gather::words(crate::SubscriberCounts::killed))
}

/// A subcommand with the row of its container, which has the number.
pub(super) fn as_container<'a, 's>(ask: Ask<'a, 's>) -> Ask<'a, 's> {
    Ask { row: crate::front::table::find(ask.args[0]).expect("it stands in the table"), ..ask }
}

/// Plans a command that the leader of each group decides.
pub(super) fn decided_by_all<'a>(mut ask: Ask<'a, '_>, gather: fn(usize) -> Gather) -> Plan<'a> {
    match ask.call(List::slice(&ask.args[1..])) {
        Some(call) if ask.view.spans_groups() => across(Command::Run(Call { writes: true, ..call })),
        Some(call) => everywhere(ask.view, &Command::Run(Call { writes: true, ..call }), gather),
        None => Plan::Done,
    }
}
