//! The transactions that are prepared in a source and not ended. Their clients may have had their replies.

use std::collections::{BTreeMap, BTreeSet};

use net::steps::{Step, StepAction, TransactionId, decode_groups};
use node::app::HEAD_KEY;
use node::backup::BackupError;
use node::backup::source::{Source, SourceGroup, entries};
use node::transactions::ledger::State;
use raft::{EntryKind, GroupId};

use super::each_entry;
use crate::kv::ledger::saved_ledger;

/// The prepared transactions of a group, each with all of its groups.
type Prepared = BTreeMap<TransactionId, Vec<GroupId>>;

/// Makes the Commits [due](SourceGroup::due) that a recovery would send.
pub(super) fn finish_transactions(source: &mut Source) -> Result<(), BackupError> {
    let (mut prepared, mut committed) = (BTreeMap::new(), BTreeSet::new());
    for group in source.groups.iter().filter(|_| source.group_count > 1) {
        prepared.insert(GroupId(group.id), prepared_in(group, &mut committed)?);
    }
    for group in &mut source.groups {
        for (id, groups) in prepared.get(&GroupId(group.id)).into_iter().flatten() {
            let has_it = |other| prepared.get(other).is_some_and(|all| all.contains_key(id));
            if committed.contains(id) || groups.iter().all(has_it) {
                group.due.push(Step::new(*id, StepAction::Commit { forgotten: &[] }).to_vec());
            }
        }
    }
    Ok(())
}

fn prepared_in(
    group: &SourceGroup,
    committed: &mut BTreeSet<TransactionId>,
) -> Result<Prepared, BackupError> {
    let (mut prepared, mut ledger) = (Prepared::new(), None);
    // The head is the first entry, and an empty error ends the walk.
    let walked: Result<(), Option<BackupError>> = each_entry(group, |_, key, value| {
        ledger = (key == HEAD_KEY).then(|| saved_ledger(value)).flatten();
        Err(None)
    });
    walked.or_else(|error| error.map_or(Ok(()), Err))?;
    for (&id, record) in ledger.unwrap_or_default().records() {
        prepared.extend((record.state == State::Prepared).then(|| (id, decode_groups(&record.groups))));
        committed.extend((record.state == State::Committed).then_some(id));
    }
    for record in &group.log {
        for entry in entries(record)?.iter().filter(|entry| entry.kind == EntryKind::Command) {
            let Some(Step { id, action, .. }) = Step::decode(&entry.command) else { continue };
            match action {
                StepAction::Prepare { groups, .. } => _ = prepared.insert(id, decode_groups(groups)),
                StepAction::Commit { .. } => committed.extend(prepared.remove(&id).map(|_| id)),
                StepAction::Abort => _ = prepared.remove(&id),
                _ => {}
            }
        }
    }
    // A group may have refused a Prepare that its log has.
    if !prepared.is_empty() && !group.log.is_empty() {
        let ledger = saved_ledger(&super::replayed::Replayed::of(group)?.head()).unwrap_or_default();
        prepared.retain(|id, _| ledger.is_prepared(*id));
    }
    Ok(prepared)
}
