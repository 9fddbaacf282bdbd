//! The `StateMachine` whose data stands in `0.4.0.tar.xz`. Its maker and its test share this file.

use std::collections::{BTreeMap, BTreeSet};

use ringraft::{Applied, EntryId, Frozen, IsDeleted, Progress, RestoreError, SaveSink, StateMachine};

/// A count for each name. `+name` raises it, and `-name` deletes it. A save has only the names that have
/// changed.
#[derive(Default)]
pub struct Tally {
    counts: BTreeMap<Vec<u8>, u8>,
    /// The names that have changed since the newest save.
    changed: BTreeSet<Vec<u8>>,
    /// The next save must have all names.
    is_whole: bool,
}

impl StateMachine for Tally {
    fn name() -> &'static str {
        "tally"
    }

    fn apply(&mut self, _: EntryId, command: &[u8], _: &mut Vec<u8>) -> Applied {
        match command {
            [b'+', name @ ..] => *self.counts.entry(name.to_vec()).or_default() += 1,
            [b'-', name @ ..] => drop(self.counts.remove(name)),
            _ => return Applied::Unknown,
        }
        self.changed.insert(command[1..].to_vec());
        Applied::Done
    }

    fn query(&self, _: &[u8], reply: &mut Vec<u8>) {
        for (name, count) in &self.counts {
            reply.extend(format!("{}={count} ", name.escape_ascii()).bytes());
        }
    }

    fn freeze(&mut self) -> Box<dyn Frozen> {
        let (changed, is_whole) = (std::mem::take(&mut self.changed), std::mem::take(&mut self.is_whole));
        let names = if is_whole { self.counts.keys().cloned().collect() } else { changed };
        let counts = names.into_iter().map(|name| (self.counts.get(&name).copied(), name)).collect();
        Box::new(Save { counts, is_whole })
    }

    fn saved(&mut self, is_kept: bool) {
        self.is_whole |= !is_kept;
    }

    fn forget_saved(&mut self) {
        self.is_whole = true;
    }

    fn restore_entry(&mut self, name: &[u8], value: &[u8]) -> Result<(), RestoreError> {
        match value.first() {
            Some(count) => self.counts.insert(name.to_vec(), *count),
            None => self.counts.remove(name),
        };
        Ok(())
    }
}

struct Save {
    counts: Vec<(Option<u8>, Vec<u8>)>,
    is_whole: bool,
}

impl Frozen for Save {
    fn write(&mut self, sink: &mut dyn SaveSink, _: usize) -> Progress {
        self.counts.iter().for_each(|(count, name)| sink.entry(name, count.as_slice()));
        Progress::Done
    }

    fn changes(&self) -> Option<IsDeleted> {
        (!self.is_whole).then_some(<[u8]>::is_empty)
    }
}
