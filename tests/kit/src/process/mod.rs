//! Real processes: clusters of the `ringraft` binary, and Redis to compare with.
//!
//! Whatever is started here ends with the test: when its owner is dropped, also by a panic; and when the
//! test process itself is killed, because each node's standard input is a pipe that then closes
//! (`--until-stdin-closes`).

mod child;
mod cluster;
mod operator;
mod options;
mod pages;
mod ports;
mod redis;
mod status;
mod turns;
mod waits;

use std::path::{Path, PathBuf};

pub use child::{Process, Spec};
pub use cluster::Cluster;
pub use options::{Options, Place, Redirect};
pub use ports::free_ports;
pub use redis::{REDIS_8, Redis, VALKEY_9, find_program};
pub use status::{GroupStatus, NodeStatus};
pub use tempfile::TempDir;
pub use turns::Share;

/// The environment variable that names the binary under test.
pub const BINARY_VARIABLE: &str = "RINGRAFT_BIN";

/// Finds the server: `$RINGRAFT_BIN`, or the one that was built into the same target directory as the running
/// executable. A test gets `ringraft-tested`, which Cargo builds with the tests of `ringraft-tests`.
///
/// # Errors
///
/// A sentence that says where it was expected and how to build it.
pub fn find_ringraft() -> Result<PathBuf, String> {
    if let Some(path) = std::env::var_os(BINARY_VARIABLE) {
        let path = PathBuf::from(path);
        return if path.is_file() {
            Ok(path)
        } else {
            Err(format!("{BINARY_VARIABLE}={} is no file", path.display()))
        };
    }
    built_binary(if is_test() { "ringraft-tested" } else { "ringraft" })
        .map_err(|error| format!("{error}, or set {BINARY_VARIABLE}"))
}

/// Whether the running executable is a test, and no program.
fn is_test() -> bool {
    std::env::current_exe().is_ok_and(|this| profile_dir_of_test(&this).is_some())
}

/// The directory of a test's profile. Cargo puts a test into `PROFILE/build/PACKAGE/HASH/out`, and a program into `PROFILE`.
fn profile_dir_of_test(executable: &Path) -> Option<&Path> {
    let (out, build) = (executable.parent()?, executable.ancestors().nth(4)?);
    build.parent().filter(|_| out.ends_with("out") && build.ends_with("build"))
}

/// Finds a binary of the same build as the running executable.
///
/// # Errors
///
/// A sentence that says where it was expected and how to build it.
pub fn built_binary(name: &str) -> Result<PathBuf, String> {
    let built = build_dir()?.join(name);
    if built.is_file() {
        return Ok(built);
    }
    let build = if build_dir()?.ends_with("debug") { "cargo build" } else { "cargo build --release" };
    Err(format!("{} does not exist: run `{build}` first", built.display()))
}

/// A directory for a test's data, which removes itself: in the target directory, because temporary
/// directories may be in memory, where there is nothing to sync.
///
/// # Errors
///
/// A sentence, when it cannot be made.
pub fn data_dir() -> Result<TempDir, String> {
    let parent = build_dir()?.join("tmp");
    let made = std::fs::create_dir_all(&parent).and_then(|()| TempDir::with_prefix_in("ringraft-", &parent));
    made.map_err(|error| format!("{}: {error}", parent.display()))
}

/// Where Cargo puts this build's executables.
///
/// # Errors
///
/// A sentence, when the running executable is not found.
pub fn build_dir() -> Result<PathBuf, String> {
    let this = std::env::current_exe().map_err(|error| format!("the running executable: {error}"))?;
    Ok(profile_dir_of_test(&this).or(this.parent()).unwrap_or(Path::new(".")).to_path_buf())
}
