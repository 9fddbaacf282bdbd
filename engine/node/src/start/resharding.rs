//! The start of a node with another number of shards. Before the shards run, each group's log is written anew on its new shard, and
//! its files are linked there. [`change_shards`] makes the switch safe under a power cut.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use raft::Index;
use raftlog::{Log, Past, RecoveredGroup};
use runtime::{Disk, ShardSpec, spawn_shard};
use snapshot::Manifest;

use super::{Config, unusable, wanted};
use crate::backup::seeding::drain;
use crate::base::error::StartError;
use crate::base::placement::Placement;
use crate::data_dir::log_end::{Evidence, LogEndFile};
use crate::data_dir::{DataDirError, Identity, change_shards, has_peers, log_dir, past_of, snapshots_dir};

/// The bytes of entries that are copied at a time, and that each log keeps in memory.
const COPIED_BYTES: usize = 1 << 20;

/// The shards before or after the change.
pub(crate) struct Shards<D> {
    /// They stand below it as in a data directory.
    pub(crate) dir: PathBuf,
    /// The disk of each.
    pub(crate) disks: Vec<D>,
}

/// Gives a file of an old shard a second name on a new shard.
pub(crate) type LinkFile<'l, D> = &'l dyn Fn((&D, &Path), (&D, &Path)) -> io::Result<()>;

/// Changes the number of shards, if the settings ask for another one and `check` accepts it.
pub(super) fn on_real_disk(
    config: &Config,
    check: impl Fn(u16) -> Result<(), StartError>,
) -> Result<(), StartError> {
    let data = &config.options.data;
    let write = |identity: &Identity, shards: u32, stage: &Path| {
        let refused = |error: io::Error| DataDirError::Invalid {
            field: "shards",
            problem: format!("cannot change, and the node has the shards that it had: {error}"),
        };
        u16::try_from(shards)
            .map_err(failed)
            .and_then(|shards| check(shards).map_err(failed))
            .map_err(refused)?;
        tracing::info!(from = identity.shards, to = shards, "changes its number of shards");
        let (sender, copied) = mpsc::channel();
        let (dirs, identity, segment_bytes) =
            ([data.clone(), stage.to_owned()], identity.clone(), config.segment_bytes);
        let copy = async move |context: runtime::Context| {
            let ([old, new], disks) = (dirs, |count| vec![context.disk(); count as usize]);
            let (old, new) = (
                Shards { dir: old, disks: disks(identity.shards) },
                Shards { dir: new, disks: disks(shards) },
            );
            let options = raftlog::Options { segment_bytes, ..raftlog::Options::new(identity.store, 0, 1) };
            let link = |(_, from): (&_, &Path), (_, to): (&_, &Path)| std::fs::hard_link(from, to);
            drop(sender.send(copy_groups(&old, &new, &options, &link).await));
        };
        let thread =
            spawn_shard(ShardSpec { name: "ringraft-shards".to_owned(), cpu: None }, copy).map_err(failed);
        let outcome = thread
            .and_then(|thread| thread.join().map_err(failed))
            .and_then(|()| copied.recv().map_err(failed)?);
        outcome.map_err(refused)
    };
    change_shards(data, &wanted(config)?, write).map_err(unusable)
}

fn failed(error: impl ToString) -> io::Error {
    io::Error::other(error.to_string())
}

/// Copies all groups durably. A log that has lost entries is refused, because only a running node can heal.
pub(crate) async fn copy_groups<D: Disk>(
    old: &Shards<D>,
    new: &Shards<D>,
    options: &raftlog::Options,
    link: LinkFile<'_, D>,
) -> io::Result<()> {
    let open = async |shards: &Shards<D>, shard: u32, past: Past| {
        let shard_count = u32::try_from(shards.disks.len()).map_err(failed)?;
        let (cap_bytes, cache_bytes_max, seed) =
            (u64::MAX, COPIED_BYTES as u64, options.seed ^ u64::from(shard_count << 16 | shard));
        let options = raftlog::Options {
            shard,
            shard_count,
            heals: false,
            past,
            cap_bytes,
            cache_bytes_max,
            seed,
            ..options.clone()
        };
        let (dir, disk) = (&shards.dir, &shards.disks[shard as usize]);
        let evidence =
            Evidence::gather(disk, &LogEndFile::of(dir, &options), &snapshots_dir(dir, shard)).await;
        let accepts = |log: &_| match evidence.mismatch(log, has_peers(dir)) {
            Some(mismatch) => Err(mismatch.to_string()),
            None if evidence.end.is_rolled_back => Err("it still recovers from its peers".to_owned()),
            None => Ok(()),
        };
        Log::open_if(disk.clone(), &log_dir(dir, shard), options.growing(), &accepts).await.map_err(failed)
    };
    let (mut sources, identity) = (Vec::new(), Identity::read(&old.dir).map_err(failed)?);
    for (shard, disk) in (0..).zip(&old.disks) {
        let past = identity.as_ref().map_or(Past::HadLog, |identity| past_of(&old.dir, identity, shard));
        sources.push((disk, snapshots_dir(&old.dir, shard), open(old, shard, past).await?));
    }
    let placement = Placement { shards: u16::try_from(new.disks.len()).map_err(failed)?, groups: 0 };
    for (shard, disk) in (0..).zip(&new.disks) {
        let ((mut log, _), folder) = (open(new, shard, Past::Unknown).await?, snapshots_dir(&new.dir, shard));
        for (old_disk, old_folder, (source, recovered)) in &sources {
            for known in
                recovered.groups.iter().filter(|known| u32::from(placement.shard_of(known.group)) == shard)
            {
                if let Some(body) = &known.snapshot {
                    for name in
                        Manifest::decode(body).map_err(failed)?.files().map(|run| run.name.file_name())
                    {
                        let from = old_folder.join(&name);
                        link((old_disk, &from), (disk, &folder.join(name)))
                            .map_err(|error| failed(format!("{}: {error}", from.display())))?;
                    }
                    log.snapshot(known.group, known.snapshot_id, body, true);
                }
                copy_log(known, source, &mut log, disk).await?;
            }
        }
        drain(&mut log, disk).await.map_err(failed)?;
        log.close().await.map_err(failed)?;
        disk.sync_dir(&folder).await?;
    }
    Ok(())
}

/// Copies a group's entries behind its snapshot, and its term and vote.
async fn copy_log<D: Disk>(
    known: &RecoveredGroup,
    source: &Log<D>,
    log: &mut Log<D>,
    disk: &D,
) -> io::Result<()> {
    let (group, mut last): (_, Index) = (known.group, known.snapshot_id.index);
    let end =
        if runtime::mutant!("shards.uncommitted_dropped") { known.hard_state.commit } else { known.last };
    while last < end {
        for buffer in source.read(group, last.next(), end, COPIED_BYTES).await.map_err(failed)? {
            for entry in raft::entries(&buffer, raft::Check::Shape) {
                let entry = entry.map_err(failed)?;
                if !log.has_room() {
                    log.applied(group, last, last);
                    drain(log, disk).await.map_err(failed)?;
                }
                log.entries_space(group, known.incarnation, entry.id, 1, entry.bytes.len())
                    .copy_from_slice(entry.bytes);
                last = entry.id.index;
            }
        }
    }
    log.hard_state(group, known.hard_state);
    Ok(())
}
