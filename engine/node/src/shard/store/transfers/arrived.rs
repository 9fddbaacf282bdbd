//! The complete files of a snapshot that is being received. They outlast a restart, so that its transfer resumes.

use std::time::Duration;

use raft::{GroupId, Time};
use runtime::Disk;
use snapshot::{Encoding, FileReference, FileStream, Guard, Use};

use super::super::files::Files;
use crate::shard::background::Spawner;
use crate::shard::groups::Groups;

/// A partial snapshot is kept this long without a sender.
pub(super) const KEEP_FOR: Duration = Duration::from_secs(60);

/// A complete and durable file, with the guard that keeps it.
pub(crate) struct File {
    /// It has the file's local name.
    pub(super) reference: FileReference,
    pub(super) encoding: Encoding,
    pub(super) guard: Guard,
}

/// The files that a start has found outside all checkpoints.
pub(super) enum Found {
    /// A job verifies them, which is faster than a transfer. Senders wait for it.
    Opening,
    /// They are kept until this time.
    Open(Vec<File>, Time),
}

impl Found {
    pub(super) fn new<D: Disk>(files: &Files<D>, jobs: &Spawner<Vec<File>>) -> Found {
        let (disk, folder) = (files.disk.clone(), files.folder().clone());
        let newer = folder
            .unnamed()
            .into_iter()
            .filter(|name| folder.manifest(name.group).is_none_or(|own| own.id.index < name.id.index));
        let guards = Vec::from_iter(newer.filter_map(|name| folder.hold(name, Use::Installing).ok()));
        if guards.is_empty() {
            return Found::Open(Vec::new(), Time(0));
        }
        jobs.spawn(async move {
            let mut found = Vec::new();
            for guard in guards {
                if let Ok(mut file) = FileStream::open(&disk, &folder.path(guard.name())).await
                    && file.verify().await.is_ok()
                {
                    let (reference, encoding) =
                        (file.summary().reference(guard.name()), file.summary().encoding);
                    found.push(File { reference, encoding, guard });
                }
            }
            found
        });
        Found::Opening
    }

    /// Takes those of a group.
    pub(super) fn take(&mut self, group: GroupId) -> Vec<File> {
        let Found::Open(files, _) = self else { return Vec::new() };
        files.extract_if(.., |file| file.reference.name.group == group).collect()
    }

    /// Lets go of the files that no transfer will ask for. While it `is_receiving`, their sender may wait for a place.
    pub(super) fn review(&mut self, now: Time, groups: &Groups, is_receiving: bool) {
        let Found::Open(files, until) = self else { return };
        if is_receiving {
            *until = now + KEEP_FOR;
        }
        files.retain(|File { reference: FileReference { name, .. }, .. }| {
            now < *until
                && groups
                    .number_of(name.group)
                    .is_some_and(|number| groups[number].raft().committed() < name.id.index)
        });
    }
}
