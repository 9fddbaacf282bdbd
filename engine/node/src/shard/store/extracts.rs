//! The two stores' parts in an [extraction](crate::moves::extraction). One holds a checkpoint of the source group. The other writes the extract
//! in slices, at the pace of slot moves, and founds the new group on it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use raft::{EntryId, GroupId, Index, Term, Time};
use runtime::Disk;
use snapshot::{Extract, ExtractTerms, Guard, HeldCheckpoint, Manifest};

use super::context::Context;
use super::files::build_spec;
use super::installing;
use crate::directory::extraction::{Extraction, Stage};
use crate::shard::background::Spawner;
use crate::shard::groups::Machine;
use crate::shard::turn::Turn;

/// The entry at which an extract stands. The new group's log begins behind it.
const FIRST_ENTRY: EntryId = EntryId { term: Term(1), index: Index(1) };
/// An extractor's replica begins empty after this time without an extraction.
const AWAITED_MAX: Duration = Duration::from_secs(1);
/// An extract needs a disk with this many times its size free, so that it leaves room for flushes and compactions.
const ROOM_TIMES: u64 = 2;

/// The result of a job.
pub(in crate::shard) enum Written<D: Disk> {
    /// The extract after one slice of its writing, and the bytes of that slice.
    Slice(Box<Extract<D>>, u64),
    /// The whole extract, which is open in a new machine.
    All(Machine, Manifest, Vec<Guard>),
}

pub(super) type ExtractJob<D> = Result<Written<D>, String>;

/// The extract that a shard writes.
pub(super) struct Extracts<D: Disk> {
    /// Its extraction, from the first job until the last one has ended.
    writing: Option<Weak<Extraction>>,
    /// The extract between two jobs, and the bytes of its last slice.
    resting: Option<(Box<Extract<D>>, u64)>,
    /// The group that waits for an extraction, and since when.
    awaiting: Option<(GroupId, Time)>,
    jobs: Spawner<ExtractJob<D>>,
}

impl<D: Disk> Extracts<D> {
    pub(super) fn new(jobs: Spawner<ExtractJob<D>>) -> Extracts<D> {
        Extracts { writing: None, resting: None, awaiting: None, jobs }
    }

    pub(super) fn is_resting(&self) -> bool {
        self.resting.is_some()
    }

    /// Takes the next step for the groups of this shard, ten times a second.
    pub(super) fn review(&mut self, cx: &mut Context<'_, D>) {
        if cx.groups.table().extractor != Some(cx.turn.node()) {
            return;
        }
        let extraction = cx.turn.directory.extraction();
        extraction.iter().for_each(|extraction| hold_checkpoint(cx, extraction));
        let Some(number) = unfounded_replica(cx).filter(|_| self.writing.is_none()) else { return };
        let (group, now) = (cx.groups[number].group(), cx.turn.now);
        let is_installed = cx.groups[number].raft().last() >= FIRST_ENTRY.index;
        let is_over = match extraction.filter(|own| own.order.to == group) {
            _ if is_installed => !cx.checkpoints.is_under_way(number),
            Some(extraction) => self.begin(cx, number, &extraction).is_none(),
            None if cx.groups.table().moving().is_none() => false,
            None => {
                self.awaiting.take_if(|(other, _)| *other != group);
                now >= self.awaiting.get_or_insert((group, now)).1 + AWAITED_MAX
            }
        };
        if is_over {
            runtime::mark!("extract.begins_empty", !is_installed);
            tracing::info!(%group, on_extract = is_installed, "founds the group");
            cx.groups[number].raft_mut().found(now);
            cx.groups.mark_dirty(number);
        }
    }

    /// Begins to write once the source group has its checkpoint. `None`: the extraction has failed.
    fn begin(&mut self, cx: &Context<'_, D>, number: usize, extraction: &Arc<Extraction>) -> Option<()> {
        let (mut stage, replica) = (extraction.stage(), &cx.groups[number]);
        let (source, encoding, file_bytes) = match std::mem::replace(&mut *stage, Stage::Failed) {
            Stage::Flushed { source, encoding, file_bytes } => (source, encoding, file_bytes),
            Stage::Failed => return None,
            earlier => {
                *stage = earlier;
                return Some(());
            }
        };
        let moving = extraction.moving.clone();
        let sieve = replica.machine().inspect(|machine| machine.sieve(extraction.id, moving))??;
        let terms = ExtractTerms {
            group: replica.group(),
            id: FIRST_ENTRY,
            spec: build_spec(cx.turn, replica.config().encode(), encoding),
            file_bytes,
            spared_bytes: cx.checkpoints.space.spared_bytes(),
        };
        let extract = Extract::new(source, sieve, cx.files().folder(), terms);
        tracing::info!(from = %extraction.order.from, to = %replica.group(), "writes the keys of a split as files");
        *stage = Stage::Writing;
        (self.writing, self.resting) = (Some(Arc::downgrade(extraction)), Some((Box::new(extract), 0)));
        Some(())
    }

    /// Starts the job for the next slice, once the pace allows it.
    pub(super) fn advance(&mut self, cx: &mut Context<'_, D>) {
        if self.wanted(cx).is_none() {
            return self.give_up(cx, "its step has ended");
        }
        if cx.log.is_disk_full() {
            return self.give_up(cx, "the disk is full");
        }
        let Some((mut extract, _)) = self.resting.take_if(|(_, bytes)| is_paced(cx.turn, *bytes)) else {
            return;
        };
        let (machines, loader) = (cx.groups.machines().clone(), cx.files().loader.clone());
        self.jobs.spawn(async move {
            if let Some(bytes) = extract.write_slice().await.map_err(|error| error.to_string())? {
                return Ok(Written::Slice(extract, bytes as u64));
            }
            let (manifest, guards) = extract.finish().await.map_err(|error| error.to_string())?;
            let machine = installing::open(machines.make(manifest.group), &loader, &manifest).await?;
            Ok(Written::All(machine, manifest, guards))
        });
    }

    /// Takes the result of a job.
    pub(super) fn finish_job(&mut self, cx: &mut Context<'_, D>, job: ExtractJob<D>) {
        match (job, self.wanted(cx)) {
            (Err(reason), _) => self.give_up(cx, &reason),
            (Ok(_), None) => self.give_up(cx, "its step has ended"),
            (Ok(Written::Slice(extract, bytes)), _) => self.resting = Some((extract, bytes)),
            (Ok(Written::All(machine, manifest, guards)), Some((extraction, number))) => {
                let bytes = manifest.bytes();
                if let Err(reason) = installing::install(cx, number, (machine, manifest, guards)) {
                    return self.give_up(cx, reason);
                }
                runtime::mark!("extract.installed");
                cx.turn.metrics().extracted_bytes_total.add(bytes);
                (*extraction.stage(), self.writing) = (Stage::Installed, None);
            }
        }
    }

    /// The extraction that is being written, with its replica, while both last.
    fn wanted(&self, cx: &Context<'_, D>) -> Option<(Arc<Extraction>, usize)> {
        let (extraction, number) = (self.writing.as_ref()?.upgrade()?, unfounded_replica(cx)?);
        (extraction.order.to == cx.groups[number].group()).then_some((extraction, number))
    }

    fn give_up(&mut self, cx: &Context<'_, D>, reason: &str) {
        runtime::mark!("extract.given_up");
        tracing::info!(%reason, "no longer writes the keys of a split as files");
        self.writing.take().and_then(|own| own.upgrade()).inspect(|own| *own.stage() = Stage::Failed);
        self.resting = None;
        cx.files().delete_unused();
    }
}

/// Whether the pace lets an extract go on after a slice of `bytes`. If not, a turn begins when it will.
fn is_paced(turn: &mut Turn, bytes: u64) -> bool {
    turn.pacer.take_slots(turn.now, bytes).map_err(|time| turn.wake_by(time)).is_ok()
}

/// The replica on this shard that is to found its group, until it has.
fn unfounded_replica<D: Disk>(cx: &Context<'_, D>) -> Option<usize> {
    let table = cx.groups.table();
    let group =
        table.unfounded().filter(|_| table.extractor == Some(cx.turn.node()) && !cx.turn.is_stopping)?;
    let number = cx.groups.number_of(group).filter(|_| cx.groups.is_founder(cx.turn, group))?;
    cx.groups[number].raft().may_found().then_some(number)
}

/// Has the source group take a checkpoint after its survey, and holds that.
fn hold_checkpoint<D: Disk>(cx: &mut Context<'_, D>, extraction: &Extraction) {
    let Some(number) = cx.groups.number_of(extraction.order.from) else { return };
    let mut stage = extraction.stage();
    let index = match *stage {
        Stage::Surveyed if runtime::mutant!("extract.of_old_checkpoint") => Index(1),
        Stage::Surveyed => cx.groups[number].raft().applied_index(),
        Stage::Flushing(index) => index,
        _ => return,
    };
    let folder = cx.files().folder();
    if let Some(manifest) = folder.manifest(extraction.order.from).filter(|own| own.id.index >= index) {
        let (moving, all) = (&extraction.order.slots, cx.groups.table().ranges.slots(extraction.order.from));
        let bytes = manifest.bytes() / all.len().max(1) as u64 * moving.len() as u64;
        if !cx.checkpoints.space.holds(cx.turn.now, ROOM_TIMES * bytes) {
            tracing::info!(bytes, "a split takes steps, as the disk has too little room for its files");
            *stage = Stage::Failed;
            return;
        }
        let form = cx.files().form(cx.turn, Some(&manifest));
        *stage = Stage::Flushed {
            source: HeldCheckpoint::new(folder, &manifest),
            encoding: form.of_compaction(manifest.bytes(), manifest.bytes()),
            file_bytes: form.file_bytes(&manifest, cx.turn.settings.file_bytes_min()),
        };
        return;
    }
    *stage = Stage::Flushing(index);
    cx.turn.pacer.note_awaited_flush();
    cx.checkpoints.note_awaited(cx.groups, number);
    if !cx.checkpoints.is_under_way(number) {
        cx.checkpoints.request(cx.turn, cx.groups, number);
    }
}
