//! Why a data directory is refused.

use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// Why a data directory could not be opened, or not be written later.
///
/// Each is one sentence that names the path and, where one is at fault, the field. Every refusal but `Io` comes
/// before anything in the directory was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DataDirError {
    /// The path is not a directory.
    #[error("{} is not a directory", path.display())]
    NotADirectory {
        /// The path that was given as the data directory.
        path: PathBuf,
    },
    /// The directory holds something other than a node's data.
    #[error(
        "{} is not empty and not a ringraft data directory (it holds {found:?}): name a new or empty one",
        path.display()
    )]
    Foreign {
        /// The path that was given as the data directory.
        path: PathBuf,
        /// One of the directory's entries.
        found: String,
    },
    /// The identity file is missing, but the directory holds data.
    #[error("{} is missing while {} holds data: restore the file, or start with an empty directory", path.display(), data.display())]
    IdentityLost {
        /// The missing file.
        path: PathBuf,
        /// The data found.
        data: PathBuf,
    },
    /// Another process is using the directory.
    #[error("{} is in use by {}", path.display(), holder(*pid))]
    InUse {
        /// The data directory.
        path: PathBuf,
        /// The id of that process, if it wrote one.
        pid: Option<u32>,
    },
    /// A newer program wrote the directory.
    #[error("{}: format is {found}, this program knows up to {known}: use the program that wrote it", path.display())]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u32,
        /// The newest one known.
        known: u32,
    },
    /// A setting contradicts the value that the directory was created with.
    #[error("{}: {field} is {stored}, not {wanted}: {meaning}", path.display())]
    Contradiction {
        /// The file that holds the field.
        path: PathBuf,
        /// The field.
        field: &'static str,
        /// Its value in the directory.
        stored: String,
        /// The value asked for.
        wanted: String,
        /// The consequence, or advice for the operator.
        meaning: &'static str,
    },
    /// A setting is invalid in itself.
    #[error("{field} {problem}")]
    Invalid {
        /// The setting.
        field: &'static str,
        /// The problem with the setting.
        problem: String,
    },
    /// A file is not what this program wrote.
    #[error("{}: {problem}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The problem with the file.
        problem: String,
    },
    /// A part of a formed node's data is missing, so the node cannot keep its promises to the cluster.
    #[error("{} is missing: a node that lost data must be removed and added again. If no other node has the data, `ringraft restore --from DIR --salvage` saves what is left", path.display())]
    Missing {
        /// The file or folder.
        path: PathBuf,
    },
    /// A formed directory never forms again.
    #[error("{} exists already with another content: a formed node never forms again", path.display())]
    FormedAlready {
        /// The forming record's file.
        path: PathBuf,
    },
    /// The data belong to another state machine, or to a newer version of this machine.
    #[error(
        "{}: the data are those of {stored}, and this program runs {started}: start the program that wrote them, or name another directory",
        path.display()
    )]
    Machine {
        /// The file that names the machine.
        path: PathBuf,
        /// The machine that wrote the data.
        stored: String,
        /// The machine that this program runs.
        started: String,
    },
    /// The node was removed from its cluster.
    #[error("{}: {reason}", path.display())]
    Removed {
        /// The data directory.
        path: PathBuf,
        /// The reason that the cluster gave.
        reason: String,
    },
    /// The file system refused an operation.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// A verb: "create", "read", ...
        action: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The file system's error.
        source: io::Error,
    },
}

impl DataDirError {
    /// Whether the error is harmless and a retry may succeed: the disk is full, or descriptors or memory ran out. Small
    /// files are rewritten whole, so a partial attempt does not matter.
    pub fn is_passing(&self) -> bool {
        use io::ErrorKind::{FileTooLarge, Interrupted, OutOfMemory, QuotaExceeded, StorageFull};
        let DataDirError::Io { source, .. } = self else { return false };
        let kinds = [StorageFull, QuotaExceeded, FileTooLarge, Interrupted, OutOfMemory];
        let descriptors = [Errno::MFILE, Errno::NFILE].map(Errno::raw_os_error);
        kinds.contains(&source.kind())
            || source.raw_os_error().is_some_and(|error| descriptors.contains(&error))
    }

    pub(super) fn io(action: &'static str, path: &Path, source: io::Error) -> DataDirError {
        DataDirError::Io { action, path: path.to_path_buf(), source }
    }

    pub(super) fn damaged(path: &Path, problem: impl Into<String>) -> DataDirError {
        DataDirError::Damaged { path: path.to_path_buf(), problem: problem.into() }
    }
}

fn holder(pid: Option<u32>) -> String {
    match pid {
        Some(pid) if pid == std::process::id() => {
            "this process: a node that was started before runs here".to_owned()
        }
        Some(pid) => format!("another process (pid {pid})"),
        None => "another process".to_owned(),
    }
}
