//! The file `log-end-N`: how far the log of shard N has been durable.
//!
//! A log that lacks its newest files is sound by itself, so the evidence stands outside of its folder. The file is a lower bound. It is
//! overwritten without a sync, and one that is missing or unreadable proves nothing.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use raft::{Index, Term};
use raftlog::{BatchSeq, Recovered};
use runtime::{Buffer, Disk, File};
use snapshot::{Manifest, SnapshotName, Stage};

pub(super) const PREFIX: &str = "log-end-";
const FILE_BYTES: usize = 4096;

/// The content of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogEnd {
    pub(crate) durable: BatchSeq,
    /// The shard was rolled back, and some replica has not recovered yet.
    pub(crate) is_rolled_back: bool,
}

/// The place of the file, and the log that it must be about.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogEndFile {
    pub(crate) path: PathBuf,
    /// The checksum covers this, so that the file of another log counts as unreadable.
    log: String,
}

impl LogEndFile {
    pub(crate) fn of(dir: &Path, log: &raftlog::Options) -> LogEndFile {
        let name = format!("{:032x} {} {}", u128::from_le_bytes(log.store_uuid), log.shard, log.shard_count);
        LogEndFile { path: dir.join(format!("{PREFIX}{:03}", log.shard)), log: name }
    }

    fn line(&self, LogEnd { durable, is_rolled_back }: LogEnd) -> String {
        let words = format!("{} {}", durable.0, if is_rolled_back { "rolled-back" } else { "sound" });
        format!("{words} {:08x}\n", crc32fast::hash(format!("{} {words}", self.log).as_bytes()))
    }

    pub(crate) async fn read<D: Disk>(&self, disk: &D) -> Option<LogEnd> {
        let bytes = disk.open(&self.path).await.ok()?.read_at(0, FILE_BYTES).await.ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let durable = BatchSeq(text.split(' ').next()?.parse().ok()?);
        [false, true]
            .map(|is_rolled_back| LogEnd { durable, is_rolled_back })
            .into_iter()
            .find(|end| text.starts_with(&self.line(*end)))
    }

    /// Writes the file. Only a rollback is synced.
    pub(crate) async fn write<D: Disk>(&self, disk: &D, end: LogEnd) -> io::Result<()> {
        let file = match disk.open(&self.path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                disk.create(&self.path, FILE_BYTES as u64).await
            }
            opened => opened,
        }?;
        let (line, mut block) = (self.line(end), vec![0; FILE_BYTES]);
        block[..line.len()].copy_from_slice(line.as_bytes());
        file.write_at(0, Buffer::copy_from(&block)).await?;
        if end.is_rolled_back { file.sync().await } else { Ok(()) }
    }
}

/// What a shard's other files say about its log.
pub(crate) struct Evidence {
    pub(crate) end: LogEnd,
    end_path: PathBuf,
    folder: PathBuf,
    /// The complete sorted files.
    files: Vec<SnapshotName>,
    /// The files that are missing because the node has set them aside.
    damaged: Vec<SnapshotName>,
}

/// How a log and the other files of its shard disagree.
#[derive(Debug)]
pub(crate) enum Mismatch {
    /// The log ends before the batch in this file.
    Shorter(PathBuf),
    /// This sorted file has entries that the log lacks.
    Older(PathBuf),
    /// The log names this sorted file.
    Missing(PathBuf),
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const CAUSE: &str = "its newest files slot-*.log are missing, or are older copies";
        match self {
            Mismatch::Shorter(path) => {
                write!(f, "the log has been longer, as {} shows: {CAUSE}", path.display())
            }
            Mismatch::Older(path) => write!(f, "the log is older than {}: {CAUSE}", path.display()),
            Mismatch::Missing(path) => {
                write!(f, "{}: the log names this file, and it is missing", path.display())
            }
        }
    }
}

impl Evidence {
    /// Reads it. The opening of the folder reports what is wrong with that.
    pub(crate) async fn gather<D: Disk>(disk: &D, end: &LogEndFile, folder: &Path) -> Evidence {
        let names = disk.list(folder).await.unwrap_or_default();
        let complete =
            names.iter().filter_map(|name| Stage::parse(name)).filter(|(_, stage)| *stage == Stage::Complete);
        let mut files = Vec::from_iter(complete.map(|(name, _)| name));
        files.sort_unstable();
        Evidence {
            end: end.read(disk).await.unwrap_or_default(),
            end_path: end.path.clone(),
            folder: folder.to_owned(),
            damaged: names
                .iter()
                .filter_map(|name| Some(Stage::parse(name.strip_suffix(snapshot::DAMAGED_SUFFIX)?)?.0))
                .collect(),
            files,
        }
    }

    /// The sorted files with entries beyond their group's log, but for those of destroyed replicas.
    pub(crate) fn newer_files(&self, log: &Recovered) -> impl Iterator<Item = PathBuf> {
        let is_newer =
            |name: &&SnapshotName| match log.groups.binary_search_by_key(&name.group, |known| known.group) {
                Ok(at) => {
                    let known = &log.groups[at];
                    name.id.index > known.last
                        && (known.last > Index::ZERO || known.hard_state.term == Term(0))
                }
                Err(_) => true,
            };
        self.files.iter().filter(is_newer).map(|name| self.folder.join(name.file_name()))
    }

    /// The gravest disagreement. With peers, a newer file alone is none: a crash may have ended its installation.
    pub(crate) fn mismatch(&self, log: &Recovered, has_peers: bool) -> Option<Mismatch> {
        if log.report.last_batch < self.end.durable && !runtime::mutant!("rollback.end_not_compared") {
            return Some(Mismatch::Shorter(self.end_path.clone()));
        }
        let manifests = log.groups.iter().filter_map(|known| Manifest::decode(known.snapshot.as_ref()?).ok());
        let missing = manifests
            .flat_map(|manifest| manifest.runs.concat())
            .find(|run| self.files.binary_search(&run.name).is_err());
        let newer = self
            .newer_files(log)
            .next()
            .filter(|_| !has_peers || missing.is_some_and(|run| !self.damaged.contains(&run.name)));
        newer
            .map(Mismatch::Older)
            .or(missing.map(|run| Mismatch::Missing(self.folder.join(run.name.file_name()))))
    }
}
