//! A backup or a stopped node as a source of keys and values, each once.

use std::ops::Range;

use net::ranges::{GroupRange, RangeVersion, Ranges};
use node::backup::source::{Source, SourceGroup};
use node::backup::verify_file;
use raft::GroupId;
use redis::rdb::Element;

use super::newer::Newer;
use crate::process::progress::Amount;
use server::kv::SavedKey;
use server::saves::{Code, ValueParts, Visit, each_entry, each_value};
use tool::terminal::exit::Failure;

/// The totals of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Content {
    pub(crate) keys: u64,
    /// The bytes of keys and values.
    pub(crate) bytes: u64,
    /// Keys that have a deadline, or a field with one.
    pub(super) expiring: u64,
    /// Hashes that have a field with a deadline.
    pub(crate) expiring_hashes: u64,
    /// The libraries and scripts of all groups.
    pub(crate) code: Code,
}

/// Checks every byte of every file, that each is the listed file, and that the files hold only valid keys and
/// values of their own groups.
///
/// # Errors
/// `Corruption`, with the file and the place in it, at the first damage. `Failed`: the disk does not answer.
pub(crate) fn verify(source: &Source, amount: &Amount) -> Result<Content, Failure> {
    amount.more(source.groups.iter().flat_map(|group| &group.files).map(|(_, file)| file.bytes).sum());
    let (mut content, mut ranges) = (Content::default(), Vec::new());
    for group in &source.groups {
        for (path, reference) in &group.files {
            verify_file(path, reference)?;
            amount.done(reference.bytes);
        }
        let (code, slots) = read_group(group, |saved, parts| {
            let mut has_deadlines = false;
            content.keys += 1;
            content.bytes += saved.key.len() as u64;
            parts.each_element::<Failure>(saved, &mut |element| {
                has_deadlines |= matches!(element, Element::Field(.., Some(_)));
                content.bytes += element.bytes() as u64;
                Ok(())
            })?;
            content.expiring += u64::from(saved.expires.is_some() || has_deadlines);
            content.expiring_hashes += u64::from(has_deadlines);
            Ok(())
        })?;
        content.code.libraries.extend(code.libraries);
        content.code.scripts.extend(code.scripts);
        ranges.extend(slots.map(|slots| GroupRange {
            group: GroupId(group.id),
            slots,
            version: RangeVersion::ANY,
        }));
    }
    if !ranges.is_empty() && Ranges::listed(ranges).is_none() {
        return Err(Failure::failed(
            "this node has only one half of a slot move, so keys would be missing or doubled: take another node, or a backup",
        ));
    }
    Ok(content)
}

/// Hands out each key once, with its value, and returns the group's code. Memory holds a megabyte of each
/// file, a few of one value, and what its log may change.
///
/// # Errors
/// As for [`verify`], and what `take` says.
pub(crate) fn each_key(
    group: &SourceGroup,
    take: impl FnMut(SavedKey<'_>, &ValueParts) -> Result<(), Failure>,
) -> Result<Code, Failure> {
    read_group(group, take).map(|(code, _)| code)
}

/// The same, with the group's slots if only its log tells them.
fn read_group(
    group: &SourceGroup,
    mut take: impl FnMut(SavedKey<'_>, &ValueParts) -> Result<(), Failure>,
) -> Result<(Code, Option<Range<u16>>), Failure> {
    let is_live = |saved: &SavedKey<'_>| saved.is_live || runtime::mutant!("restore.deleted_keys_come_back");
    let Some(mut newer) = Newer::of(group)? else {
        let pass = |visit: &mut Visit<'_, Failure>| each_entry(group, |_, key, value| visit(key, value));
        return each_value(pass, is_live, take).map(|code| (code, None));
    };
    each_entry(group, |saved, key, value| match newer.takes(saved, key, value)? {
        true => Ok(()),
        false => saved.filter(is_live).map_or(Ok(()), |saved| take(saved, &ValueParts::default())),
    })?;
    let (entries, slots) = newer.into_entries(group)?;
    // A group without slots hears of no change to the functions.
    let entries = if slots.is_empty() { Vec::new() } else { entries };
    let code =
        each_value(|visit| entries.iter().try_for_each(|(key, value)| visit(key, value)), is_live, take)?;
    Ok((code, group.first_slots.is_some().then_some(slots)))
}
