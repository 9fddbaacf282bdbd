//! The snapshot files of one shard, beside what its log says of them.

use std::path::PathBuf;

use raft::GroupId;
use runtime::{Disk, ReadDisk, ReadFile};
use serde::Serialize;
use snapshot::{FileReference, FileStream, Manifest, SnapshotError, SnapshotName, Stage};

use crate::inspect::stopped::Stopped;
use node::data_dir::snapshots_dir;
use tool::terminal::exit::{Exit, Failure};

/// The state of a file, as a start would judge it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    /// The log names the file, which holds all or part of its group's state.
    Live,
    /// The log names the file, but the file does not exist.
    Missing,
    /// The file is complete, but the log names another. A start deletes it.
    Unnamed,
    /// The file was being built. A start deletes it.
    Building,
    /// The file was being received. A start deletes it.
    Receiving,
}

/// One file.
pub(super) struct Found {
    pub(super) name: SnapshotName,
    pub(super) path: PathBuf,
    pub(super) state: State,
    pub(super) file_bytes: u64,
    /// The log's reference to the file, if there is one.
    pub(super) reference: Option<FileReference>,
}

impl Found {
    /// Opens a live file, and checks that it is the one that the log names.
    pub(super) fn open(&self) -> Result<FileStream<ReadFile>, SnapshotError> {
        let run = ReadDisk::answer(FileStream::open(&ReadDisk, &self.path))?;
        match &self.reference {
            Some(reference) => run.expect(reference).map(|()| run),
            None => Ok(run),
        }
    }
}

/// The files of a shard.
pub(super) struct Files {
    /// By group. Its live files come last, in the order of its manifest.
    pub(super) files: Vec<Found>,
    /// Records of the log that do not say which files are a group's state.
    pub(super) problems: Vec<String>,
}

impl Files {
    /// # Errors
    /// [`Exit::Corruption`]: the log cannot be read as a start would read it. [`Exit::Failed`]: the disk does not answer.
    pub(super) fn of(stopped: &Stopped<'_>, shard: u32) -> Result<Files, Failure> {
        let log = stopped.inspect(shard)?;
        let (mut live, mut problems) = (Vec::new(), Vec::new());
        for group in &log.recovered().groups {
            let Some(record) = &group.snapshot else { continue };
            match Manifest::decode(record) {
                Ok(manifest) => live.extend(manifest.runs.concat()),
                Err(error) => problems.push(format!("group {}: {error}", group.group)),
            }
        }
        let dir = snapshots_dir(stopped.dir, shard);
        let failed = |error: std::io::Error, what: &std::path::Path| {
            Failure::new(Exit::Failed, anyhow::Error::new(error).context(what.display().to_string()))
        };
        let mut files = Vec::new();
        for file_name in ReadDisk::answer(ReadDisk.list(&dir)).map_err(|error| failed(error, &dir))? {
            let Some((name, stage)) = Stage::parse(&file_name) else { continue };
            let path = dir.join(&file_name);
            let data = std::fs::metadata(&path).map_err(|error| failed(error, &path))?;
            let reference = live.iter().find(|run| run.name == name).filter(|_| stage == Stage::Complete);
            let state = match (stage, reference) {
                (Stage::Building, _) => State::Building,
                (Stage::Receiving, _) => State::Receiving,
                (Stage::Complete, Some(_)) => State::Live,
                (Stage::Complete, None) => State::Unnamed,
            };
            files.push(Found { name, path, state, file_bytes: data.len(), reference: reference.copied() });
        }
        for &run in &live {
            if !files.iter().any(|file| file.name == run.name && file.state == State::Live) {
                let path = dir.join(run.name.file_name());
                let (name, reference) = (run.name, Some(run));
                files.push(Found { name, path, state: State::Missing, file_bytes: 0, reference });
            }
        }
        let place = |file: &Found| live.iter().position(|run| Some(*run) == file.reference);
        files.sort_by_cached_key(|file| {
            (file.name.group, place(file), std::cmp::Reverse(file.name), file.path.clone())
        });
        Ok(Files { files, problems })
    }

    /// The files that are the state of groups: of `group`, or of all.
    pub(super) fn live(&self, group: Option<u32>) -> impl Iterator<Item = &Found> {
        let wanted = move |name: &SnapshotName| group.is_none_or(|group| name.group == GroupId(group));
        self.files.iter().filter(move |file| file.reference.is_some() && wanted(&file.name))
    }
}

/// The failure for a file that cannot be read to its end.
pub(super) fn failure(error: SnapshotError) -> Failure {
    let exit = if error.is_corrupt() { Exit::Corruption } else { Exit::Failed };
    Failure::new(exit, error)
}

/// The failure for a missing file.
pub(super) fn missing(file: &Found) -> Failure {
    let missing = std::io::Error::from(std::io::ErrorKind::NotFound);
    let place = format!("{}: the log names it", file.path.display());
    Failure::new(Exit::Corruption, anyhow::Error::new(missing).context(place))
}
