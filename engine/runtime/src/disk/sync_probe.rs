//! Measures which way to make a write durable is faster in a directory.

use std::{
    io,
    path::Path,
    time::{Duration, Instant},
};

use rustix::fs::FsWord;

use crate::{BLOCK_BYTES, BufferMut, Disk, File, RealDisk, SyncMode, clock::now, ring::blocking};

/// How long the probe may take in all.
const PROBE_FOR: Duration = Duration::from_millis(100);
/// How many writes of each kind are enough.
const WRITES: usize = 32;
/// fdatasync goes by way of a kernel thread for each write: it must be faster by a tenth to be worth that.
const FASTER_BY: u32 = 10;
/// The file the probe writes over and over.
const FILE_BYTES: u64 = 64 * BLOCK_BYTES as u64;
const NAME: &str = ".sync-probe";

/// Whether a file system of this type syncs a write with O_DSYNC before it calls the write done. That holds
/// for ext2 to 4, XFS and F2FS.
///
/// A FUSE program may ignore the flag, and an overlay may lie over such a program. On early Linux 6.0, btrfs
/// could skip the sync of a direct write through io_uring.
fn honours_dsync(file_system: FsWord) -> bool {
    matches!(file_system, 0xef53 | 0x5846_5342 | 0xf2f5_2010)
}

impl RealDisk {
    /// Chooses how writes in `dir` are made durable, and logs the choice. If the file system is known to honour
    /// O_DSYNC, the faster way wins, as measured for at most about 100 ms. Other file systems get fdatasync, which
    /// may double the time of a write.
    ///
    /// # Errors
    ///
    /// What the file system says of the probe's file. The mode is unchanged then.
    pub async fn probe(&self, dir: &Path) -> io::Result<SyncMode> {
        let honours = {
            let dir = dir.to_owned();
            blocking(self.ring(), move || Ok(honours_dsync(rustix::fs::statfs(&dir)?.f_type))).await?
        };
        if !honours {
            self.set_sync_mode(SyncMode::LinkedSync);
            tracing::info!(dir = %dir.display(), "writes are made durable by fdatasync: this file system may ignore O_DSYNC");
            return Ok(SyncMode::LinkedSync);
        }
        let path = dir.join(NAME);
        match self.remove(&path).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let before = self.sync_mode();
        let medians = self.measure(&path).await;
        self.set_sync_mode(before);
        let removed = self.remove(&path).await;
        let (dsync, linked) = medians?;
        removed?;
        let is_worth_it = linked < dsync - dsync / FASTER_BY;
        let mode = if is_worth_it { SyncMode::LinkedSync } else { SyncMode::Dsync };
        self.set_sync_mode(mode);
        tracing::info!(?mode, ?dsync, ?linked, dir = %dir.display(), "probed how to make writes durable");
        Ok(mode)
    }

    /// The median time of a durable write, by O_DSYNC and by fdatasync.
    async fn measure(&self, path: &Path) -> io::Result<(Duration, Duration)> {
        let file = self.create(path, FILE_BYTES).await?;
        let data = BufferMut::zeroed(BLOCK_BYTES).freeze();
        let (mut dsync, mut linked) = (Vec::new(), Vec::new());
        let end = now() + PROBE_FOR;
        // The two modes alternate, so that a slow moment of the device slows both.
        for write in 0..WRITES {
            for (mode, times) in [(SyncMode::Dsync, &mut dsync), (SyncMode::LinkedSync, &mut linked)] {
                self.set_sync_mode(mode);
                let began = Instant::now();
                file.write_durable(write as u64 * BLOCK_BYTES as u64, data.clone()).await?;
                times.push(began.elapsed());
            }
            if now() >= end {
                break;
            }
        }
        Ok((median(dsync), median(linked)))
    }
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_systems_that_can_skip_a_sync_get_fdatasync() {
        let trusted = [libc::EXT4_SUPER_MAGIC, libc::XFS_SUPER_MAGIC, libc::F2FS_SUPER_MAGIC];
        let doubted = [libc::BTRFS_SUPER_MAGIC, libc::FUSE_SUPER_MAGIC, libc::OVERLAYFS_SUPER_MAGIC];
        assert_eq!((trusted.map(honours_dsync), doubted.map(honours_dsync)), ([true; 3], [false; 3]));
    }
}
