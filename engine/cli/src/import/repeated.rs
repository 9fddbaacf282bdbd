//! An import from a server into a cluster that has the keys of an unfinished one.
//!
//! The cluster would keep the keys that the server has deleted in between, so a finished job would run again.

use crate::link::{Server, info_field};
use crate::restore::replayer::Replayer;
use tool::terminal::exit::Failure;

/// The way out after an unfinished import from a server.
pub(super) const REMEDY: &str = "run FLUSHALL on the cluster, and import again";

/// Refuses a cluster that has the markers of another import from this server.
pub(super) fn refuse(server: &Server, target: &mut Replayer<'_>) -> Result<(), Failure> {
    let markers = target.foreign_markers()?;
    if markers.is_empty() {
        return Ok(());
    }
    let names = Vec::from_iter(markers.iter().map(|key| key.escape_ascii().to_string())).join(" ");
    Err(Failure::usage(format!(
        "another import from {server} still runs or was interrupted, and keys that were deleted there since then would come back: \
        {REMEDY}. To keep the cluster's keys nevertheless, first delete {names}"
    )))
}

/// Warns of the cluster's keys, since an import that has ended with an error leaves no markers. The primaries of a Redis Cluster
/// get no warning, as each finds the keys of the others.
pub(super) fn warn(server: &Server) {
    let info = server.connect().ok().and_then(|mut link| link.info("cluster").ok()).unwrap_or_default();
    if info_field(&info, "cluster_enabled") != Some("1") {
        eprintln!(
            "ringraft: the cluster keeps those of its keys that {server} lacks. If they are from an earlier import of it, keys that \
            were deleted since then come back: end this import, {REMEDY}"
        );
    }
}
