//! A compaction as its shard sees it: what is left of its inputs, and the run that it has made so far.
//!
//! That run stands directly above the inputs. So it hides the keys that a half-read input still has.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use raft::{EntryId, GroupId};
use runtime::Disk;

use crate::compaction::step::{Step, Stepped, Terms};
use crate::folder::registry::Refused;
use crate::folder::{Folder, Guard, Slot};
use crate::format::manifest::{Manifest, Run};
use crate::format::name::SnapshotName;

/// A compaction under way.
pub struct Compaction<D: Disk> {
    folder: Folder<D>,
    group: GroupId,
    /// The entry at which its files stand.
    id: EntryId,
    terms: Arc<Terms>,
    is_oldest: bool,
    /// Its runs as the checkpoint has them.
    recorded: Vec<Run>,
    inputs: Vec<Run>,
    output: Run,
    /// The inputs that its last step has passed.
    spent: Vec<SnapshotName>,
    /// Where the next step begins. `None`: no step is left.
    next: Option<Vec<u8>>,
    /// The name and the inputs of the step that runs.
    running: Option<(Slot<D>, Vec<Guard>)>,
    /// The new files and the dropped bytes that no manifest has yet.
    guards: Vec<Guard>,
    dropped_bytes: u64,
    wanted: Option<Arc<()>>,
}

/// A checkpoint with the progress of a compaction.
pub struct Compacted {
    /// Its files. The dead bytes are left to the caller.
    pub manifest: Manifest,
    /// They keep the new ones.
    pub guards: Vec<Guard>,
    /// About how many dead bytes the steps have left behind.
    pub dropped_bytes: u64,
}

impl<D: Disk> Compaction<D> {
    /// A compaction of some runs of a published checkpoint.
    pub fn new(folder: &Folder<D>, manifest: &Manifest, runs: Range<usize>, terms: Terms) -> Compaction<D> {
        let inputs = manifest.runs[runs.clone()].to_vec();
        Compaction {
            folder: folder.clone(),
            group: manifest.group,
            id: inputs.iter().flatten().map(|file| file.name.id).max().unwrap_or(manifest.id),
            terms: Arc::new(terms),
            is_oldest: runs.end == manifest.runs.len(),
            recorded: inputs.clone(),
            inputs,
            output: Vec::new(),
            spent: Vec::new(),
            next: Some(Vec::new()),
            running: None,
            guards: Vec::new(),
            dropped_bytes: 0,
            wanted: Some(Arc::default()),
        }
    }

    /// Where its runs are in a checkpoint. `None`: they were replaced, or it is cancelled.
    pub fn place_in(&self, manifest: &Manifest) -> Option<Range<usize>> {
        let start = manifest.runs.iter().position(|run| Some(run) == self.recorded.first())?;
        (self.wanted.is_some() && manifest.runs[start..].starts_with(&self.recorded))
            .then_some(start..start + self.recorded.len())
    }

    /// The plain bytes that it has still to read.
    pub fn left_bytes(&self) -> u64 {
        self.inputs.iter().flatten().map(|file| file.plain_bytes).sum()
    }

    /// Whether a step runs.
    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Whether steps are left.
    pub fn has_steps(&self) -> bool {
        self.next.is_some() && self.wanted.is_some()
    }

    /// Whether inputs that its last step has passed still take room.
    pub fn has_spent_files(&self) -> bool {
        self.spent.iter().any(|name| self.folder.has(*name))
    }

    /// Whether it has progress that no manifest has.
    pub fn has_news(&self) -> bool {
        self.wanted.is_some() && !self.runs().eq(&self.recorded)
    }

    /// Whether it has merged all of its inputs.
    pub fn is_complete(&self) -> bool {
        self.next.is_none() && self.wanted.is_some()
    }

    /// Whether it was [cancelled](Self::cancel).
    pub fn is_cancelled(&self) -> bool {
        self.wanted.is_none()
    }

    /// The files that it has made or moved.
    pub fn output(&self) -> &Run {
        &self.output
    }

    /// Gives up what no manifest has. A running step ends soon, and must still be [ended](Self::end_step).
    pub fn cancel(&mut self) {
        self.wanted = None;
    }

    fn runs(&self) -> impl Iterator<Item = &Run> {
        [&self.output].into_iter().chain(&self.inputs).filter(|run| !run.is_empty())
    }

    /// Begins the next step.
    ///
    /// # Errors
    /// The folder has no place for the file yet.
    ///
    /// # Panics
    /// If no step is left, or one runs.
    pub fn begin_step(&mut self) -> Result<Step, Refused> {
        let (Some(from), Some(wanted), None) = (&self.next, &self.wanted, &self.running) else {
            panic!("no step is due")
        };
        let slot = self.folder.begin_build(self.group, self.id)?;
        let step = Step {
            terms: Arc::clone(&self.terms),
            dir: self.folder.dir().to_path_buf(),
            name: slot.name(),
            inputs: self.folder.located(&self.inputs),
            from: from.clone(),
            drops_tombstones: self.is_oldest || runtime::mutant!("compaction.forgets_deletes"),
            wanted: Arc::downgrade(wanted),
        };
        self.running = Some((slot, self.folder.hold_runs(&self.inputs)));
        Ok(step)
    }

    /// Takes the result of the running step. `None`: it has failed, and may be begun again.
    pub fn end_step(&mut self, stepped: Option<Stepped>) {
        let (Some((slot, _inputs)), Some(Stepped { moved, written, spent, next, dropped_bytes })) =
            (self.running.take(), stepped)
        else {
            return;
        };
        let gone = BTreeSet::from_iter(moved.iter().map(|file| file.name).chain(spent.iter().copied()));
        self.spent = spent;
        self.inputs.iter_mut().for_each(|run| run.retain(|file| !gone.contains(&file.name)));
        self.output.extend(moved.into_iter().chain(written));
        self.guards.extend(written.map(|_| slot.renamed()));
        (self.next, self.dropped_bytes) = (next, self.dropped_bytes + dropped_bytes);
    }

    /// A checkpoint with its progress. `None`: its runs are not in that checkpoint.
    pub fn applied_to(&self, manifest: &Manifest) -> Option<Manifest> {
        let mut new = manifest.clone();
        new.runs.splice(self.place_in(manifest)?, self.runs().cloned());
        Some(new)
    }

    /// Hands its progress over. The `manifest` [with it](Self::applied_to) must be the next one to be published.
    pub fn record(&mut self, manifest: Manifest) -> Compacted {
        self.recorded = self.runs().cloned().collect();
        Compacted {
            manifest,
            guards: std::mem::take(&mut self.guards),
            dropped_bytes: std::mem::take(&mut self.dropped_bytes),
        }
    }
}
