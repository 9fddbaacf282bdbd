//! What a node does with the [texts of scripts](crate::ScriptTexts): it keeps them, and sends them where a leader may lack them.

use std::collections::HashSet;
use std::sync::Arc;

use net::level::{Feature, Level};
use net::resp::reply;

use super::{CONFIRM, NO_SCRIPT, Script, as_container, decided_by_all, eval};
use crate::base::sha::name_of;
use crate::base::slot::key_slot;
use crate::commands::everywhere::{everywhere, served, wherever_served};
use crate::entry::command::{Call, Command, List};
use crate::exec::broadcast::Broadcast;
use crate::exec::deciding::STORED;
use crate::front::gather::Gather;
use crate::front::plan::{Ask, Asked, Plan, Request, Way, refuse};
use crate::front::replanning::call_with_text;
use crate::front::session::Session;
use crate::front::table::{Row, find};
use crate::front::view::ClusterView;
use crate::spec::Flag;
use net::steps::ACROSS;

const CONFIRMING: Feature = Feature { what: "loading the scripts of SCRIPT EXISTS", needs: Level(4) };

/// The most text that one SCRIPT EXISTS loads. It answers 0 for further scripts, so the client loads those.
const CONFIRMED_BYTES_MAX: usize = 1 << 20;

/// EVAL and EVAL_RO.
pub(super) fn by_text<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    ask.view.keep_script(ask.args[1]);
    eval(ask)
}

/// EVALSHA and EVALSHA_RO.
pub(super) fn by_name<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let view = ask.view;
    let plan = eval(ask);
    let Plan::One(Request { group, command: Command::Run(call), .. }) = &plan else { return plan };
    let text_of = |name: &_| (*group != ACROSS).then(|| view.script_text_for(*group, name))?;
    let Some(bytes) = call_with_text(call, text_of) else {
        return plan;
    };
    Plan::Ask(Asked { group: *group, way: Way::Run, bytes }, Gather::only())
}

/// The command that takes a text where `row` takes a name.
fn with_text(row: &Row) -> &'static [u8] {
    if row.name == "evalsha" { b"eval" } else { b"eval_ro" }
}

fn is_stored(view: &dyn ClusterView) -> bool {
    STORED.allowed_at(view.level()).is_ok()
}

/// The node's own part of a SCRIPT command.
fn follow(script: &Script<'_>, session: &mut Session, view: &dyn ClusterView) {
    match script {
        Script::Load(text) if !is_stored(view) || view.ranges().all().any(|group| view.is_down(group)) => {
            view.keep_script(text)
        }
        Script::Flush => {
            view.script_texts().iter_mut().for_each(|texts| texts.flush());
            session.broadcast =
                is_stored(view).then(|| Box::new(Broadcast::FlushScripts { from: view.own().node.0.into() }));
        }
        _ => {}
    }
}

/// SCRIPT LOAD, EXISTS, SHOW and FLUSH, which go to the leaders of all groups.
pub(super) fn on_scripts<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let (view, args) = (ask.view, ask.args);
    let Some(script) = Script::parse(&args[1..]) else {
        return refuse(ask.out, format_args!("ERR SCRIPT FLUSH only support SYNC|ASYNC option"));
    };
    follow(&script, ask.session, view);
    if let Script::Show(name) = script
        && let Some(text) = name_of(name).and_then(|sha| view.script_texts()?.text(&sha))
    {
        reply::bulk(ask.out, &text);
        return Plan::Done;
    }
    let mut known = Vec::new();
    if let Script::Exists(names) = script
        && CONFIRMING.allowed_at(view.level()).is_ok()
        && view.script_texts().is_some()
        && names.iter().any(|name| unstored_text(view, name).is_some())
        && !runtime::mutant!("scripts.confirmed_by_one_node")
    {
        return confirm(as_container(ask), names);
    }
    if let (Script::Exists(names), Some(mut texts)) = (&script, view.script_texts()) {
        known.extend(names.iter().map(|name| name_of(name).is_some_and(|sha| texts.has(&sha))));
        // Without stored scripts only this node's own outlast a leader.
        if !is_stored(view) && crate::CALLS.allowed_at(view.level()).is_ok() {
            reply::array_header(ask.out, known.len());
            known.iter().for_each(|is| reply::integer(ask.out, i64::from(*is)));
            return Plan::Done;
        }
    }
    let gather = if matches!(script, Script::Flush) { Gather::ok } else { Gather::alike };
    let mut ask = as_container(ask);
    if !is_stored(view) {
        return decided_by_all(ask, gather);
    }
    let Some(call) = ask.call(List::slice(args)) else { return Plan::Done };
    let gather = |parts| if known.is_empty() { gather(parts) } else { Gather::exists(parts, known) };
    // A group that misses a script gets it when it returns.
    let send = if matches!(script, Script::Flush) { everywhere } else { wherever_served };
    send(view, &Command::Run(Call { writes: true, ..call }), gather)
}

/// SCRIPT EXISTS, which also loads the scripts that only this node may have. A client that gets 1 will call them at any node.
fn confirm<'a>(mut ask: Ask<'a, '_>, names: &[&[u8]]) -> Plan<'a> {
    let (view, mut room) = (ask.view, CONFIRMED_BYTES_MAX);
    let groups = Vec::from_iter(served(view));
    let text_of = |name: &&[u8]| {
        let text = unstored_text(view, name)?;
        room = room.checked_sub(text.len())?;
        Some(text)
    };
    let texts = Vec::from_iter(names.iter().map(text_of));
    let pairs =
        names.iter().zip(&texts).flat_map(|(name, text)| [*name, text.as_deref().unwrap_or_default()]);
    let args = Vec::from_iter([ask.args[0], CONFIRM].into_iter().chain(pairs));
    let Some(call) = ask.call(List::slice(&[])) else { return Plan::Done };
    let request = Command::Run(Call { writes: true, args: List::slice(&args), ..call }).to_vec();
    let gather = Gather::exists(groups.len(), vec![false; names.len()]);
    Plan::RunInEach(groups, request, gather)
}

/// The text of a script that this node has, and that some group may lack.
fn unstored_text(view: &dyn ClusterView, name: &[u8]) -> Option<Arc<[u8]>> {
    let sha = name_of(name)?;
    served(view).find_map(|group| view.script_text_for(group, &sha))
}

/// The SCRIPT LOADs that a group has missed while it had no quorum. Its leader decides them.
pub fn missed_loads(group: raft::GroupId, texts: &crate::ScriptTexts) -> Vec<Vec<u8>> {
    let (number, _) = find(b"script").and_then(|row| row.work).expect("it stands in the table");
    let load = |text| {
        Command::Run(Call::writing(
            crate::Dialect::Redis8,
            0,
            number,
            List::slice(&[b"script", b"load", text]),
        ))
        .to_vec()
    };
    texts.missed_by(group).into_iter().map(load).collect()
}

/// Keeps the texts in a transaction, and rewrites its commands for its leader. An error refuses all of it.
pub(crate) fn prepare_transaction(
    session: &mut Session,
    view: &dyn ClusterView,
    queued: &mut [(&'static Row, Vec<Vec<u8>>)],
) -> Result<(), String> {
    // The scripts whose texts stand in the transaction. Its leader keeps them for the later commands.
    let mut sent = HashSet::new();
    for (row, words) in queued.iter_mut().filter(|(row, _)| row.has(Flag::NoScript)) {
        let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        if session.user.denial(row, &args).is_some() {
            continue;
        }
        match row.full_name {
            "eval" | "eval_ro" => view.keep_script(args[1]),
            "evalsha" | "evalsha_ro" => {
                let Some(sha) = name_of(args[1]) else { continue };
                // Its leader may lack it, and would carry out the other commands.
                if !is_stored(view) && view.script_texts().is_some_and(|mut texts| !texts.has(&sha)) {
                    return Err(format!("{NO_SCRIPT} Nothing of the transaction was applied."));
                }
                let group = view.group_of(row.keys.of(&args).next().map_or(0, key_slot));
                if let Some(text) = view.script_text_for(group, &sha).filter(|_| sent.insert(sha)) {
                    (words[0], words[1]) = (with_text(row).to_vec(), text.to_vec());
                }
            }
            "script|load" | "script|exists" | "script|flush" => {
                let Some(script) = Script::parse(&args[1..]) else { continue };
                follow(&script, session, view);
                if matches!(script, Script::Flush) {
                    sent.clear();
                }
                if is_stored(view) {
                    words.insert(0, words[0].clone());
                }
            }
            _ => {}
        }
    }
    Ok(())
}
