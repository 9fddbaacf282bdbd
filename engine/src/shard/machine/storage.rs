//! What a shard does with a machine's state: open a checkpoint, begin and end a flush, and maintain it. This adapter is
//! the only caller of the storage methods of [`StateMachine`](crate::StateMachine), and keeps their order.

use runtime::Disk;
use snapshot::{
    Flush, Loader, Maintenance, Manifest, OpenMode, Progress, RestoreError, SLICE_BYTES, Saved, Slot,
    SnapshotError,
};

use super::Machine;

/// What became of a flush.
pub(crate) enum FlushEnd {
    /// It is the group's checkpoint. The files are for a machine that reads from them.
    Kept(Option<Saved>),
    /// The next flush must have its changes.
    Failed,
    /// An older file is lost, so the next flush must have the whole state.
    FilesLost,
}

impl Machine {
    /// Gives a fresh machine the state of a checkpoint: its files, or else every entry.
    pub(crate) async fn open<D: Disk>(
        &mut self,
        loader: &Loader<D>,
        manifest: &Manifest,
        mode: OpenMode,
    ) -> Result<(), SnapshotError> {
        if let Some(check) = self.look(|machine| machine.serves()).flatten() {
            let files = loader.open(manifest, check, mode).await?;
            if self.change(|machine| machine.serve(files)) == Some(true) {
                runtime::mark!("restore.served");
                return Ok(());
            }
        }
        let entries = loader.read_entries(manifest, |item| {
            let restored = self.change(|machine| machine.restore_entry(item.key, item.value));
            self.refusal(restored)
        });
        entries.await?;
        let restored = self.change(|machine| machine.restore_end());
        self.refusal(restored)
            .map_err(|reason| SnapshotError::Item { path: loader.folder.path(manifest.runs[0].name), reason })
    }

    /// What the machine said against a state, or that it panicked.
    fn refusal(&self, restored: Option<Result<(), RestoreError>>) -> Result<(), String> {
        let panicked = || self.stop().map(|stop| stop.reason.clone()).unwrap_or_default();
        restored.ok_or_else(panicked)?.map_err(|error| error.to_string())
    }

    /// Freezes the state for a flush into `slot`. `None`: the group has stopped.
    pub(crate) fn begin_flush<D: Disk>(&mut self, loader: &Loader<D>, slot: Slot<D>) -> Option<Flush<D>> {
        self.change(|machine| Flush::new(loader, slot, machine.freeze(), machine.serves()))
    }

    pub(crate) fn end_flush(&mut self, end: FlushEnd) {
        self.change(|machine| {
            machine.saved(matches!(end, FlushEnd::Kept(_)));
            match end {
                FlushEnd::Kept(Some(files)) => _ = machine.serve(files),
                FlushEnd::FilesLost => machine.forget_saved(),
                FlushEnd::Kept(None) | FlushEnd::Failed => {}
            }
        });
    }

    pub(crate) fn maintenance(&self) -> Maintenance {
        match self.look(|machine| machine.wants_thaw().then(|| machine.thaw_can_wait())).flatten() {
            None => Maintenance::Done,
            Some(true) => Maintenance::CanWait,
            Some(false) => Maintenance::Due,
        }
    }

    /// One slice of background work. `None`: the group has stopped.
    pub(crate) fn maintain(&mut self) -> Option<Progress> {
        self.change(|machine| machine.thaw(SLICE_BYTES))
    }
}
