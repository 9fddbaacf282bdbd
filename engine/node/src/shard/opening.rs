//! Recovery before a shard's first turn: it reads the log and loads the snapshots that the log names.
//! This is the only long step of a restart.

use std::path::PathBuf;

use raft::Index;
use raftlog::{Log, Lost, OpenError, RecoveredGroup};
use runtime::Disk;
use snapshot::{Loader, Pager};

use super::groups::{Machine, Machines};
use super::store::{ServingLimits, open_snapshots};
use crate::base::error::StartError;

/// The directories of a shard, and the options to open them with.
#[derive(Clone)]
pub(crate) struct Places {
    pub(crate) shard: u16,
    pub(crate) log_dir: PathBuf,
    pub(crate) log_options: raftlog::Options,
    pub(crate) snapshots_dir: PathBuf,
    pub(crate) serving: ServingLimits,
}

/// A shard's recovered log and snapshots.
pub(crate) struct Opened<D: Disk> {
    pub(crate) log: Log<D>,
    pub(crate) disk: D,
    pub(crate) loader: Loader<D>,
    /// Each group's state in the log, and its machine as loaded from the snapshot.
    pub(crate) groups: Vec<(RecoveredGroup, Machine)>,
    /// The parts of the log that could not be read, for the simulator's checks.
    #[cfg(feature = "simulation")]
    pub(crate) losses: Vec<raftlog::Loss>,
}

/// The most lost ranges that are logged at a start, one a line.
const LOGGED_RANGES_MAX: usize = 20;

/// Logs the ranges of damaged entries, which the groups will fetch from their peers.
fn log_lost_ranges(shard: u16, lost: &[Lost]) {
    for range in lost.iter().take(LOGGED_RANGES_MAX) {
        tracing::error!(shard, "lost, and to come from its peers: {range}");
    }
    if lost.len() > LOGGED_RANGES_MAX {
        tracing::error!(
            shard,
            "lost, and to come from their peers: {} more ranges of entries",
            lost.len() - LOGGED_RANGES_MAX
        );
    }
}

/// Opens the log and loads the snapshots it names.
///
/// # Errors
/// [`StartError::Recovery`], which says whether acknowledged data is damaged.
pub(crate) async fn open<D: Disk>(
    disk: &D,
    places: &Places,
    machines: &Machines,
    pager: Pager,
) -> Result<Opened<D>, StartError> {
    let shard = places.shard;
    let opened = Log::open(disk.clone(), &places.log_dir, places.log_options.clone()).await;
    let (mut log, recovered) = opened.map_err(|error| {
        let corrupt = matches!(
            error,
            OpenError::Damaged { .. }
                | OpenError::Foreign { .. }
                | OpenError::Gone { .. } | OpenError::Missing { .. }
                | OpenError::Truncated { .. }
        );
        let remedy = match (&error, places.log_options.heals) {
(OpenError::Gone { .. }, true) => ". Put them back, or run `ringraft member remove` for this node and add it again with an empty directory",
(OpenError::Gone { .. }, false) => ". Put them back, or restore a backup into a new directory",
_ => "",
};
StartError::Recovery { shard, reason: format!("{error}{remedy}"), corrupt }
    })?;
    log_lost_ranges(shard, &recovered.lost);
    let machine = |group| machines.make(group);
    let opened = open_snapshots(
        disk,
        &places.snapshots_dir,
        recovered.groups,
        &machine,
        (pager, places.serving),
        places.log_options.heals,
    )
    .await;
    let (loader, groups) = opened.map_err(|error| StartError::Recovery {
        shard,
        reason: error.to_string(),
        corrupt: error.is_corrupt(),
    })?;
    if let Some((group, reason)) =
        groups.iter().find_map(|(known, machine)| Some((known.group, machine.objection()?)))
        && !runtime::mutant!("machine.starts_without_reader")
    {
        return Err(StartError::DataDir(format!("group {group}: {reason}")));
    }
    for (known, _) in groups.iter().filter(|(known, _)| known.is_lost) {
        if log.last(known.group).index > known.last {
            log.lose(known.group, Index::ZERO); // its snapshot is gone
        }
    }
    Ok(Opened {
        log,
        disk: disk.clone(),
        loader,
        groups,
        #[cfg(feature = "simulation")]
        losses: recovered.losses,
    })
}
