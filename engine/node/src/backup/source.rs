//! Backups and stopped nodes as one source: the most advanced replica of each group.
//!
//! Stopped nodes are for a cluster that has lost the majority of a group for good. What only the lost nodes had is missing; what
//! these nodes had, committed or not, is in it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use net::slot::SLOT_COUNT;
use runtime::DirLock;

use super::BackupError;
use super::catalog::{Catalog, CatalogError, gaps, slots_text};
pub use super::group::{SourceGroup, entries};
use super::map_ranges;
pub use super::reading::{Cut, Reading};
use super::reading::{Offer, damaged};
use crate::data_dir::MachineId;

/// What is restored.
pub struct Source {
    /// Its description, which the cluster's id follows in reports.
    pub name: String,
    /// The cluster's id, in hex.
    pub cluster: String,
    /// The machine of a program. `None`: the data is Redis's, or of release 0.1.0.
    pub machine: Option<MachineId>,
    /// The number of the cluster's groups.
    pub group_count: u32,
    /// Its groups have split or merged.
    pub has_moved_slots: bool,
    /// The table of a growing map. Its `group_count` is that of the groups that it began with.
    pub(super) table: Option<crate::members::Table>,
    /// The groups, by id.
    pub groups: Vec<SourceGroup>,
    /// Notes about data that is known to be missing or in doubt.
    pub notes: Vec<String>,
    /// How it is read.
    pub reading: Reading,
    /// They keep nodes from starting on their directories.
    _locks: Vec<DirLock>,
}

pub(super) fn is_of_node(dir: &Path) -> bool {
    dir.join("node.toml").exists()
}

impl Offer {
    fn of_backup(dir: &Path, reading: &Reading) -> Result<Offer, BackupError> {
        let catalog = Catalog::read(dir).map_err(|error| match error {
            CatalogError::Missing(_) | CatalogError::Newer { .. } => {
                BackupError::Directory(error.to_string())
            }
            CatalogError::Damaged { .. } => damaged(error),
            CatalogError::Io { .. } => BackupError::Disk(error.to_string()),
        })?;
        if reading.before.is_some() {
            return Err(BackupError::Directory(format!(
                "{} is a backup, and only the log of a node can be cut",
                dir.display()
            )));
        }
        let unfit = || damaged("the ranges in the catalog do not fit its groups");
        let founded = catalog.map.as_ref().map(|map| map.founded);
        let table = catalog.map.map(|map| map.table(&catalog.groups).ok_or_else(unfit)).transpose()?;
        let mut groups = Vec::new();
        for group in catalog.groups {
            let saved = SourceGroup::of_files(
                group.id,
                group.entry(),
                group.dir(dir),
                group.references().map_err(damaged)?,
            );
            groups.push(SourceGroup { slots: group.slots, ..saved });
        }
        let Catalog { cluster, machine, has_moved_slots, .. } = catalog;
        let group_count = founded.unwrap_or_else(|| groups.iter().map(|group| group.id).max().unwrap_or(0));
        Ok(Offer {
            name: "backup".to_owned(),
            // Stating the boundaries of a spread map changes its table, and moves nothing.
            has_moved_slots: has_moved_slots && machine.is_none(),
            cluster,
            machine,
            group_count,

            table,
            groups,
            ..Offer::default()
        })
    }
}

/// The replicas of one group, each with the name of its source, and why others are of no use.
#[derive(Default)]
struct Candidates {
    replicas: Vec<(SourceGroup, String)>,
    errors: Vec<BackupError>,
}

impl Source {
    /// The number of its groups, which for a growing map is that of its ranges.
    pub fn present_group_count(&self) -> usize {
        self.table.as_ref().map_or(self.group_count as usize, |table| table.key_ranges().count())
    }

    /// Opens a backup, or the data directory of a stopped node. Nothing in it is changed.
    pub fn open(dir: &Path) -> Result<Source, BackupError> {
        Source::open_all(&[dir.to_owned()], Reading::default())
    }

    /// Opens one or more of them, which are of one cluster.
    pub fn open_all(dirs: &[PathBuf], reading: Reading) -> Result<Source, BackupError> {
        let open = |dir: &PathBuf| {
            if is_of_node(dir) { Offer::of_node(dir, &reading) } else { Offer::of_backup(dir, &reading) }
        };
        let offers: Vec<Offer> = dirs.iter().map(open).collect::<Result<_, _>>()?;
        if let Some(other) = offers.iter().position(|offer| offer.cluster != offers[0].cluster) {
            return Err(BackupError::Directory(format!(
                "{} and {} are of different clusters",
                dirs[0].display(),
                dirs[other].display()
            )));
        }
        let newest =
            offers.iter().filter(|offer| offer.table.is_some()).max_by_key(|offer| offer.table_version);
        // The table of a growing map stands for all sources.
        let counted = || offers.iter().filter(|offer| newest.is_none() || offer.table.is_some());
        let mut source = Source {
            name: Vec::from_iter(offers.iter().map(|offer| &*offer.name)).join(" and ") + " of cluster",
            cluster: offers[0].cluster.clone(),
            machine: offers
                .iter()
                .filter_map(|offer| offer.machine.clone())
                .max_by_key(|machine| machine.version),
            group_count: counted().map(|offer| offer.group_count).max().unwrap_or(0),
            has_moved_slots: counted().any(|offer| offer.has_moved_slots),
            table: newest.and_then(|offer| offer.table.clone()),
            groups: Vec::new(),
            notes: Vec::new(),
            reading,
            _locks: Vec::new(),
        };
        let mut all = BTreeMap::<u32, Candidates>::new();
        for Offer { name, groups, unusable, notes, lock, .. } in offers {
            groups
                .into_iter()
                .for_each(|group| all.entry(group.id).or_default().replicas.push((group, name.clone())));
            unusable.into_iter().for_each(|(id, error)| all.entry(id).or_default().errors.push(error));
            source.notes.extend(notes);
            source._locks.extend(lock);
        }
        if let Some(Cut::Entries(cuts)) = &source.reading.before
            && let Some(id) = cuts.keys().find(|id| !all.contains_key(id))
        {
            return Err(BackupError::Directory(format!("there is no group {id} to cut")));
        }
        all.into_values().try_for_each(|candidates| source.choose(candidates, dirs.len() > 1))?;
        source
            .notes
            .extend((dirs.len() > 1).then(|| "a write is missing if only other nodes had it".to_owned()));
        map_ranges::fit(&mut source)?;
        // The replicas of a stopped node may lag differently.
        let is_uneven = dirs.len() > 1
            || source.table.is_some() && is_of_node(&dirs[0])
            || source.groups.iter().any(|group| group.is_cut || group.is_doubtful);
        source.notes.extend(
            (is_uneven && source.groups.len() > 1)
                .then(|| "a transaction over several groups may be torn".to_owned()),
        );
        // A whole backup is of one moment, so its catalog has the slots right.
        if source.has_moved_slots && (dirs.len() > 1 || is_of_node(&dirs[0]) || source.reading.salvages) {
            for group in &mut source.groups {
                group.first_slots = Some(group.slots.first().map_or(0..0, |(first, last)| *first..last + 1));
                group.slots = vec![(0, SLOT_COUNT - 1)];
            }
        }
        source.check_slots().map(|()| source)
    }

    /// Takes the most advanced replica that is of use. Where there is a choice, its bytes are checked here.
    fn choose(
        &mut self,
        Candidates { mut replicas, mut errors }: Candidates,
        names_it: bool,
    ) -> Result<(), BackupError> {
        let is_preferred = |group: &SourceGroup| self.reading.prefers.is_some_and(|prefers| prefers(group));
        replicas.sort_by_cached_key(|(group, _)| {
            Reverse((
                is_preferred(group),
                !group.is_doubtful && group.last().index.0 > 0,
                group.last().term,
                group.last().index,
            ))
        });
        let has_choice = replicas.len() > 1 || self.reading.salvages;
        for (mut group, name) in replicas {
            let cut =
                if let Some(Cut::Entries(cuts)) = &self.reading.before { cuts.get(&group.id) } else { None };
            let checked = cut
                .map_or(Ok(()), |index| group.cut_before(*index))
                .and_then(|()| if has_choice { group.verify() } else { Ok(()) });
            if let Err(error) = checked {
                errors.push(error);
                continue;
            }
            self.notes.extend(errors.iter().map(|error| format!("passed over: {error}")));
            if names_it
                || group.is_doubtful
                || matches!(self.reading.before, Some(Cut::Entries(_) | Cut::Time(_)))
            {
                self.notes.push(format!(
                    "group {} is that of {name}, up to entry {}",
                    group.id,
                    group.last()
                ));
            }
            self.groups.push(group);
            return Ok(());
        }
        self.notes.extend(errors.iter().map(|error| format!("left out: {error}")));
        errors.into_iter().next().filter(|_| !self.reading.salvages).map_or(Ok(()), Err)
    }

    /// Refuses a source that lacks some slots, or names them if the reader salvages.
    pub fn check_slots(&mut self) -> Result<(), BackupError> {
        let missing = gaps(self.groups.iter().flat_map(|group| &group.slots));
        let what = format!("the keys of the slots {} are missing", slots_text(&missing));
        if !missing.is_empty() && !self.reading.salvages {
            let advice = "give `--from` once for each node that is left, or `--salvage` to go without those";
            return Err(BackupError::Directory(format!(
                "this is only a part of the keys, as {what}: {advice}"
            )));
        }
        self.notes.extend((!missing.is_empty()).then_some(what));
        Ok(())
    }

    /// Checks every byte of every file and entry.
    pub fn verify(&self) -> Result<(), BackupError> {
        self.groups.iter().try_for_each(SourceGroup::verify)
    }
}
