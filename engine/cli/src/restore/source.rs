//! A backup or a stopped node as a source of keys and values, each once.

use node::backup::source::{Source, SourceGroup};
use node::backup::{BackupError, open_file, verify_file};
use runtime::{ReadDisk, ReadFile};
use snapshot::{Merge, SnapshotError};

use super::newer::Newer;
use crate::inspect::snapshot::values::{Libraries, ValueParts, Visit, each_value};
use crate::process::progress::Amount;
use server::kv::{SavedKey, SavedKeys, key_slot};
use tool::terminal::exit::{Exit, Failure};

/// The totals of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Content {
    pub(crate) keys: u64,
    /// The bytes of keys and values.
    pub(crate) bytes: u64,
    /// Keys that have a deadline.
    pub(super) expiring: u64,
    /// The function libraries of all groups.
    pub(super) libraries: Libraries,
}

/// Checks every byte of every file, that each is the listed file, and that the files hold only valid keys and
/// values of their own groups.
///
/// # Errors
/// [`Exit::Corruption`], with the file and the place in it, at the first damage. [`Exit::Failed`]: the disk does not answer.
pub(crate) fn verify(source: &Source, amount: &Amount) -> Result<Content, Failure> {
    amount.more(source.groups.iter().flat_map(|group| &group.files).map(|(_, file)| file.bytes).sum());
    let mut content = Content::default();
    for group in &source.groups {
        for (path, reference) in &group.files {
            verify_file(path, reference)?;
            amount.done(reference.bytes);
        }
        let libraries = each_key(group, |saved, parts| {
            content.keys += 1;
            content.expiring += u64::from(saved.expires.is_some());
            content.bytes += saved.key.len() as u64;
            parts.each_element(saved, &mut |element| {
                content.bytes += element.bytes() as u64;
                Ok(())
            })
        })?;
        content.libraries.extend(libraries);
    }
    Ok(content)
}

/// Hands out each key once, with its value, and returns the group's libraries. Memory holds a megabyte of each
/// file, one value, and what its log may change.
///
/// # Errors
/// As for [`verify`], and what `take` says.
pub(crate) fn each_key(
    group: &SourceGroup,
    mut take: impl FnMut(SavedKey<'_>, &ValueParts) -> Result<(), Failure>,
) -> Result<Libraries, Failure> {
    let is_live = |saved: &SavedKey<'_>| saved.is_live || runtime::mutant!("restore.deleted_keys_come_back");
    let Some(mut newer) = Newer::of(group)? else {
        let pass = |visit: &mut Visit<'_>| each_entry(group, |_, key, value| visit(key, value));
        return each_value(pass, is_live, take);
    };
    each_entry(group, |saved, key, value| match newer.takes(saved, key, value)? {
        true => Ok(()),
        false => saved.filter(is_live).map_or(Ok(()), |saved| take(saved, &ValueParts::default())),
    })?;
    let entries = newer.into_entries(group)?;
    each_value(|visit| entries.iter().try_for_each(|(key, value)| visit(key, value)), is_live, take)
}

/// Visits the entries of the group's files, each with its decoded key if it is one.
fn each_entry(
    group: &SourceGroup,
    mut visit: impl FnMut(Option<SavedKey<'_>>, &[u8], &[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut keys = SavedKeys::default();
    let mut scans = Vec::new();
    for (path, reference) in &group.files {
        scans.push(ReadDisk::answer(open_file(path, reference)?.scan()).map_err(failure)?);
    }
    let mut merge: Merge<ReadFile> = ReadDisk::answer(Merge::new(scans)).map_err(failure)?;
    while let Some(item) = ReadDisk::answer(merge.peek()).map_err(failure)? {
        let odd = |what: &dyn std::fmt::Display| corrupt(format!("{}: {what}", group.dir.display()));
        let saved = keys.read(item.key, item.value).map_err(|error| odd(&error))?;
        let slot = saved.map_or(group.slots[0].0, |saved| key_slot(saved.key));
        if !group.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot)) {
            return Err(odd(&format!("a key of slot {slot}, which is not of group {}", group.id)));
        }
        visit(saved, item.key, item.value)?;
        merge.pass();
    }
    Ok(())
}

fn failure(error: SnapshotError) -> Failure {
    BackupError::from(error).into()
}

fn corrupt(what: String) -> Failure {
    Failure::new(Exit::Corruption, anyhow::anyhow!(what))
}
