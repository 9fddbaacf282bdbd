//! Segment files that another program deletes while the log has them open.

use std::{
    io,
    path::{Path, PathBuf},
};

use runtime::{BufferMut, Disk, File};

use super::Log;

/// The bytes that are copied at a time.
const PIECE_BYTES: usize = 1 << 20;
/// The most times that it looks for missing files.
const PASSES_MAX: usize = 4;

impl<D: Disk> Log<D> {
    /// The directory of the segment files.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The files that the next start needs.
    pub fn live_files(&self) -> impl Iterator<Item = &PathBuf> {
        self.segments.live().map(|segment| &segment.slot.path)
    }

    /// Copies each needed file that has lost its name back into the directory, and counts them. The log must write nothing more,
    /// since its writes would go to the deleted files.
    ///
    /// # Errors
    /// What the disk says.
    pub async fn put_back_deleted(&self, disk: &D) -> io::Result<usize> {
        let mut count = 0;
        // The other program may still be deleting, and may take a copy too.
        for _ in 1..PASSES_MAX {
            let before = count;
            match self.copy_missing(disk, &mut count).await {
                Ok(()) if count == before => return Ok(count),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        self.copy_missing(disk, &mut count).await.map(|()| count)
    }

    async fn copy_missing(&self, disk: &D, count: &mut usize) -> io::Result<()> {
        if disk.list(&self.dir).await.is_err() {
            for dir in Vec::from_iter(self.dir.ancestors()).into_iter().rev() {
                let _fails_again_below = disk.create_dir(dir).await;
            }
        }
        let names = disk.list(&self.dir).await?;
        for slot in self.segments.live().map(|segment| &segment.slot) {
            if names.iter().any(|name| slot.path.ends_with(name)) {
                continue;
            }
            let temporary = slot.path.with_extension("tmp");
            let copy = disk.create(&temporary, 0).await?;
            for offset in (0..slot.file_bytes).step_by(PIECE_BYTES) {
                let piece = slot.file.read_at(offset, PIECE_BYTES).await?;
                let mut blocks = BufferMut::zeroed(piece.len().next_multiple_of(crate::format::BLOCK));
                blocks[..piece.len()].copy_from_slice(&piece);
                copy.write_at(offset, blocks.freeze()).await?;
            }
            copy.sync().await?;
            disk.rename(&temporary, &slot.path).await?;
            disk.sync_dir(&self.dir).await?;
            *count += 1;
        }
        Ok(())
    }
}
