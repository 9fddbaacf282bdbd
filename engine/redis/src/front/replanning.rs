//! Plans a request anew from its bytes, after slots have moved between the groups.

use std::collections::BTreeMap;

use raft::GroupId;

use crate::Ranges;
use crate::base::dialect::Dialect;
use crate::base::hash::Position;
use crate::base::sha::name_of;
use crate::base::slot::{SLOT_COUNT, key_slot};
use crate::data::rdb::REPLAY;
use crate::entry::command::{Call, Command, List};
use crate::exec::scripts::ScriptTexts;
use crate::front::table::find;
use net::steps::ACROSS;

/// What becomes of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Anew {
    /// It goes to this group, or [`ACROSS`].
    To(GroupId),
    /// These bytes go there in its place.
    Changed(GroupId, Vec<u8>),
    /// It is a WATCH, and these requests take its place.
    Parts(Vec<(GroupId, Vec<u8>)>),
    /// It is a part of a command for all groups, and each of them gets one.
    Everywhere,
    /// It gets this answer. A WATCH has no effect then, so its EXEC answers nil.
    Answer(&'static [u8]),
    /// It is a step of a suspended command, which plans its steps itself.
    Step,
}

/// Plans a request by new ranges. An EXEC watches keys in the slots `watched`.
pub fn plan_anew(request: &[u8], watched: &[u16], ranges: &Ranges) -> Anew {
    let Some(command) = Command::unwrapped(request) else { return Anew::Step };
    let owner = |cursor| ranges.group(Position::from_cursor(cursor).slot().min(SLOT_COUNT - 1));
    let of_keys = |watched| group_of_keys(&command, watched, ranges);
    match command.with_limits().0 {
        Command::Wait(_) | Command::Stage(_) | Command::Staged { .. } => Anew::Step,
        &Command::Watch { token, db, ref keys } => {
            let mut parts = BTreeMap::<_, Vec<_>>::new();
            keys.iter().for_each(|key| parts.entry(ranges.group(key_slot(key))).or_default().push(key));
            let part = |(group, keys): (_, Vec<_>)| {
                (group, Command::Watch { token, db, keys: List::slice(&keys) }.to_vec())
            };
            of_keys(&[])
                .filter(|group| *group != ACROSS)
                .map_or_else(|| Anew::Parts(parts.into_iter().map(part).collect()), Anew::To)
        }
        // Its keys could stand in for those that a move has lost.
        Command::WatchMore { .. } => Anew::Answer(b"+OK\r\n"),
        Command::Exec { watch: 1.., .. } if watched.len() != 1 => Anew::To(ACROSS),
        &Command::Scan { cursor, count, pattern, kind, .. } => {
            let end = ranges.slots(owner(cursor)).end;
            let then = if end < SLOT_COUNT { Position::slot_start(end).cursor() } else { 0 };
            Anew::Changed(owner(cursor), Command::Scan { cursor, then, count, pattern, kind }.to_vec())
        }
        Command::Call(call) if call.is_named("scan") => {
            let cursor = call.args.iter().next().and_then(|text| crate::base::args::cursor(text).ok());
            Anew::To(owner(cursor.unwrap_or(0)))
        }
        Command::SlotLen { slot } | Command::SlotKeys { slot, .. } => Anew::To(ranges.group(*slot)),
        Command::Keys { .. } | Command::DbSize | Command::RandomKey { .. } => Anew::Everywhere,
        Command::Call(call) | Command::Run(call)
            if ["keys", "dbsize", "randomkey", "script"].iter().any(|name| call.is_named(name)) =>
        {
            Anew::Everywhere
        }
        Command::Flush => {
            let (number, _) = find(b"flushdb").and_then(|row| row.work).expect("it stands in the table");
            Anew::Changed(
                ACROSS,
                Command::Call(Call::writing(Dialect::Redis8, 0, number, List::slice(&[]))).to_vec(),
            )
        }
        _ => Anew::To(of_keys(watched).unwrap_or_else(|| ranges.group(0))),
    }
}

/// An EVALSHA as it must go to a group: with its text, if the group may lack that. `None`: the request is no lone EVALSHA.
pub fn script_for(group: GroupId, request: &[u8], texts: &mut ScriptTexts) -> Option<Vec<u8>> {
    Some(match Command::decode(request).ok()? {
        Command::Monitored { command } => {
            Command::Monitored { command: &script_for(group, command, texts)? }.to_vec()
        }
        Command::Restricted { user, is_out_of_memory, command } => {
            Command::Restricted { user, is_out_of_memory, command: &script_for(group, command, texts)? }
                .to_vec()
        }
        Command::Run(call) if call.is_named("evalsha") || call.is_named("evalsha_ro") => {
            call_with_text(&call, |name| texts.text_for(group, name)).unwrap_or_else(|| request.to_vec())
        }
        _ => return None,
    })
}

/// The EVAL for an EVALSHA. `None`: `text_of` has no text for its name.
pub(crate) fn call_with_text(
    call: &Call<'_>,
    text_of: impl FnOnce(&[u8; 40]) -> Option<std::sync::Arc<[u8]>>,
) -> Option<Vec<u8>> {
    let text = text_of(&name_of(call.args.iter().next()?)?)?;
    let (number, _) = find(if call.is_named("evalsha") { b"eval" } else { b"eval_ro" })?.work?;
    let args: Vec<&[u8]> = std::iter::once(&text[..]).chain(call.args.iter().skip(1)).collect();
    Some(Command::Run(Call { number, args: List::slice(&args), ..call.clone() }).to_vec())
}

/// The group of a command's keys, or [`ACROSS`]. `None`: it has none.
fn group_of_keys(command: &Command<'_>, watched: &[u16], ranges: &Ranges) -> Option<GroupId> {
    let mut found = None;
    let mut add = |group| found = Some(if found.is_none_or(|known| known == group) { group } else { ACROSS });
    watched.iter().for_each(|slot| add(ranges.group(*slot)));
    command.for_each_key(|_, key| add(ranges.group(key_slot(key))));
    command.for_each_call(|call| {
        // These two keep to the group of their first argument.
        if call.reaches_all() && !call.is_named(REPLAY) && !call.is_named("clusterscan") {
            add(ACROSS);
        }
    });
    found
}
