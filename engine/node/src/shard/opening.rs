//! Recovery before a shard's first turn: it reads the log and loads the snapshots that the log names.
//! This is the only long step of a restart.

use std::path::PathBuf;

use raft::Index;
use raftlog::{Log, Lost, OpenError, Recovered, RecoveredGroup};
use runtime::Disk;
use snapshot::{Loader, Pager};

use super::groups::{Machine, Machines};
use super::log::Watch;
use super::store::{ServingLimits, open_snapshots};
use crate::base::error::StartError;
use crate::data_dir::log_end::{Evidence, LogEndFile, Mismatch};
use crate::data_dir::remedy;

/// The directories of a shard, and the options to open them with.
#[derive(Clone)]
pub(crate) struct Places {
    pub(crate) shard: u16,
    pub(crate) log_dir: PathBuf,
    pub(crate) log_end: LogEndFile,
    pub(crate) log_options: raftlog::Options,
    pub(crate) snapshots_dir: PathBuf,
    pub(crate) serving: ServingLimits,
}

/// A shard's recovered log and snapshots.
pub(crate) struct Opened<D: Disk> {
    pub(crate) log: Log<D>,
    pub(crate) watch: Watch,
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

/// The error of a start, with the remedy if data is lost.
fn refusal(places: &Places, error: &dyn std::error::Error, corrupt: bool) -> StartError {
    let reason =
        if corrupt { format!("{error}. {}", remedy(places.log_options.heals)) } else { error.to_string() };
    StartError::Recovery { shard: places.shard, reason, corrupt }
}

/// Opens the log, and compares it with the shard's other files. Without peers, a mismatch refuses the start before the first write.
async fn open_log<D: Disk>(disk: &D, places: &Places) -> Result<(Log<D>, Recovered, Watch), StartError> {
    let (evidence, heals) =
        (Evidence::gather(disk, &places.log_end, &places.snapshots_dir).await, places.log_options.heals);
    let accepts = |log: &Recovered| {
        evidence.mismatch(log, heals).filter(|_| !heals).map_or(Ok(()), |mismatch| Err(mismatch.to_string()))
    };
    let opened = Log::open_if(disk.clone(), &places.log_dir, places.log_options.clone(), &accepts).await;
    let (log, recovered) = opened.map_err(|error| {
        let is_sound =
            matches!(error, OpenError::Options { .. } | OpenError::Io { .. } | OpenError::Unsupported { .. });
        refusal(places, &error, !is_sound)
    })?;
    let mut watch = Watch::new(places.log_end.clone(), evidence.end, recovered.report.last_batch);
    if let Some(mismatch @ (Mismatch::Shorter(_) | Mismatch::Older(_))) = evidence.mismatch(&recovered, heals)
    {
        tracing::error!(
            shard = places.shard,
            "{mismatch}. Its replicas do not vote until they have recovered from their peers"
        );
        watch.is_rolled_back = true;
        watch.write_end(disk, log.durable()).await;
        for path in evidence.newer_files(&recovered) {
            let aside = path.with_extension("run.newer");
            disk.rename(&path, &aside).await.map_err(|error| refusal(places, &error, false))?;
            tracing::warn!(file = %aside.display(), "keeps a file that its log does not know: delete it once this node has recovered");
        }
    }
    Ok((log, recovered, watch))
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
    let (mut log, recovered, watch) = open_log(disk, places).await?;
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
    let (loader, groups) = opened.map_err(|error| refusal(places, &error, error.is_corrupt()))?;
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
        watch,
        log,
        disk: disk.clone(),
        loader,
        groups,
        #[cfg(feature = "simulation")]
        losses: recovered.losses,
    })
}
