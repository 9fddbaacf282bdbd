//! The entries of a group's files, each key once.

use node::app::HEAD_KEY;
use node::backup::source::SourceGroup;
use node::backup::{BackupError, open_file};
use runtime::ReadDisk;
use snapshot::{Merge, RangeTombstones, SnapshotError};

use crate::kv::saved::range_tombstones;
use crate::kv::{SavedKey, SavedKeys, key_slot};

/// Visits the newest entry of each key in a group's files, which are given newest first. It leaves deleted ranges out.
pub fn each_merged<E>(
    files: &[snapshot::Located],
    failed: impl Fn(SnapshotError) -> E,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let runs = ReadDisk::answer(snapshot::runs_of(&ReadDisk, files)).map_err(&failed)?;
    let (mut merge, mut deleted) =
        (ReadDisk::answer(Merge::open(&ReadDisk, runs, b"")).map_err(&failed)?, RangeTombstones::default());
    while let Some((item, file)) = ReadDisk::answer(merge.peek_with_file()).map_err(&failed)? {
        if item.key == HEAD_KEY {
            deleted = range_tombstones(item.value);
        }
        if !deleted.hide(item.key, file) {
            visit(item.key, item.value)?;
        }
        merge.pass();
    }
    Ok(())
}

/// Visits the entries of the group's files, each with its decoded key if it is one.
pub fn each_entry<E: From<BackupError>>(
    group: &SourceGroup,
    mut visit: impl FnMut(Option<SavedKey<'_>>, &[u8], &[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let mut keys = SavedKeys::default();
    group.files.iter().try_for_each(|(path, reference)| open_file(path, reference).map(drop))?;
    each_merged(
        &group.files,
        |error| BackupError::from(error).into(),
        |key, value| {
            let odd = |what: &dyn std::fmt::Display| {
                BackupError::Damaged(format!("{}: {what}", group.dir.display()))
            };
            let saved = keys.read(key, value).map_err(|error| odd(&error))?;
            let is_other = |own: &std::ops::Range<u16>| group.slots != [(own.start, own.end.wrapping_sub(1))];
            if group.first_slots.is_none() && keys.slots.as_ref().is_some_and(is_other) {
                return Err(odd(&node::backup::SLOTS_HAVE_MOVED).into());
            }
            if let Some(slot) = saved.map(|saved| key_slot(saved.key))
                && group.first_slots.is_none()
                && !group.has_slot(slot)
            {
                return Err(odd(&format!("a key of slot {slot}, which is not of group {}", group.id)).into());
            }
            visit(saved, key, value)
        },
    )
}
