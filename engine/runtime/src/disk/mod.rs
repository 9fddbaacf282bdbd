//! Files: the traits that the log and the snapshots use (`seam`), the real file system on a shard's ring (`real`, `removal`,
//! `sync_probe`), and a blocking one for tools (`read_only`).

mod read_only;
mod real;
mod removal;
mod seam;
mod sync_probe;

pub use read_only::{ReadDisk, ReadFile};
pub use real::{RealDisk, RealFile, SyncMode};
pub use seam::{Disk, File, is_unreadable};
