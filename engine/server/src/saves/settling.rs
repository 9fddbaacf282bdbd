//! Works out what only the commands in a source's logs tell: where a flush stands, which transactions end, and who owns each slot.

use std::cmp::Reverse;

use node::backup::BackupError;
use node::backup::catalog::gaps;
use node::backup::source::{Cut, Source, SourceGroup};

use super::replayed::Replayed;
use super::unfinished::finish_transactions;

/// Makes a source of Redis's keys ready to be read.
pub fn settle(source: &mut Source) -> Result<(), BackupError> {
    finish_transactions(source)?;
    if source.reading.before == Some(Cut::Flush) {
        cut_before_flush(source)?;
    }
    source.groups.iter_mut().filter(|group| group.is_cut).for_each(|group| group.due.clear());
    if source.groups.iter().any(|group| group.first_slots.is_some()) {
        assign_slots(source)?;
    }
    for group in
        source.groups.iter().filter(|group| source.reading.before == Some(Cut::Flush) && !group.is_cut)
    {
        let what = format!(
            "the log of group {} has no flush behind its snapshot at entry {}, so its flushed keys are missing",
            group.id, group.entry.index
        );
        if !source.reading.salvages {
            return Err(BackupError::Directory(format!(
                "{what}: try another node, or `--salvage` for the other groups"
            )));
        }
        source.notes.push(what);
    }
    Ok(())
}

/// Whether the log of a replica has a flush behind its files.
pub fn has_flush(group: &SourceGroup) -> bool {
    Replayed::of(group).is_ok_and(|state| !state.flushes.is_empty())
}

fn cut_before_flush(source: &mut Source) -> Result<(), BackupError> {
    for group in &mut source.groups {
        let [ref earlier @ .., index] = Replayed::of(group)?.flushes[..] else { continue };
        source.notes.extend(earlier.last().map(|earlier| {
            format!("warning: an earlier flush is not undone: that is `--before {}:{earlier}`", group.id)
        }));
        group.cut_before(index)?;
        source.notes.push(format!(
            "group {} ends before the flush in entry {index}, without the writes that followed",
            group.id
        ));
    }
    Ok(())
}

/// Gives each slot to one group. Of two that claim it, one has missed a slot move, which has advanced the time of the other.
/// A group that is cut keeps the slots that it has given away since.
fn assign_slots(source: &mut Source) -> Result<(), BackupError> {
    let mut claims = Vec::new();
    for (place, group) in source.groups.iter().enumerate() {
        claims.push((Replayed::of(group)?.claim(), place));
    }
    claims.sort_by_key(|((time_ms, _), place)| Reverse((source.groups[*place].is_cut, *time_ms)));
    let mut taken = Vec::new();
    for ((_, slots), place) in claims {
        let free = gaps(taken.iter())
            .into_iter()
            .map(|(first, last)| first.max(slots.start)..slots.end.min(last + 1));
        source.groups[place].slots =
            free.filter(|own| !own.is_empty()).map(|own| (own.start, own.end - 1)).collect();
        taken.extend_from_slice(&source.groups[place].slots);
    }
    // A group without slots hears of no change to the functions.
    source.groups.retain(|group| !group.slots.is_empty());
    source.check_slots()
}
