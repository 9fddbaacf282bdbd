//! A backup or a stopped node as a source of keys and values, each once.

use node::backup::source::{Source, SourceGroup};
use node::backup::verify_file;
use redis::rdb::Element;

use crate::process::progress::Amount;
use server::kv::SavedKey;
use server::saves::{Code, Replayed, ValueParts, Visit, each_entry, each_value};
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
    /// A stream whose form depends on [`redis::rdb::ItemLengths`].
    pub(crate) disputed_stream: Option<Vec<u8>>,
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
    let mut content = Content::default();
    for group in &source.groups {
        for (path, reference) in &group.files {
            verify_file(path, reference)?;
            amount.done(reference.bytes);
        }
        let code = each_key(group, |saved, parts| {
            let mut has_deadlines = false;
            content.keys += 1;
            content.bytes += saved.key.len() as u64;
            parts.each_element::<Failure>(saved, &mut |element| {
                has_deadlines |= matches!(element, Element::Field(.., Some(_)));
                if element.is_disputed() {
                    content.disputed_stream = Some(saved.key.to_vec());
                }
                content.bytes += element.bytes() as u64;
                Ok(())
            })?;
            content.expiring += u64::from(saved.expires.is_some() || has_deadlines);
            content.expiring_hashes += u64::from(has_deadlines);
            Ok(())
        })?;
        content.code.libraries.extend(code.libraries);
        content.code.scripts.extend(code.scripts);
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
    let is_wanted = |saved: &SavedKey<'_>| {
        (saved.is_live || runtime::mutant!("restore.deleted_keys_come_back"))
            && (group.first_slots.is_none() || group.has_slot(redis::key_slot(saved.key)))
    };
    if group.log.is_empty() && group.due.is_empty() {
        let pass = |visit: &mut Visit<'_, Failure>| each_entry(group, |_, key, value| visit(key, value));
        return each_value(pass, is_wanted, take);
    }
    let state = Replayed::of(group)?;
    each_value(|visit| state.each_entry(visit), is_wanted, take)
}
