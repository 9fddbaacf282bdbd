//! Opening a data directory: all checks first, then the lock, then the first write.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use raft::NodeId;
use runtime::{DirLock, LockError};
use snapshot::Stage;

use super::durable::{self, ASIDE_SUFFIX};
use super::error::DataDirError;
use super::held;
use super::identity::{self, ClusterId, Identity, Incarnation};
use super::lease::LEASE_FILE_NAME;
use super::machine::{self, MachineId};
use super::peers;
use super::provenance;
use super::record;
use super::restoring::{self, Restoring};
use super::seen;
use super::table;
use crate::app::{SharedSetup, Valid};
use crate::base::level::Level;
use crate::base::wire::Process;
use crate::members::{GroupEntry, Table};

/// The most nodes of a cluster: every group has a replica on every node.
pub const NODES_MAX: usize = net::forming::FOUNDERS_MAX;
/// The most shards a node can have.
pub const SHARDS_MAX: u32 = 256;
/// The most groups a cluster can have: one per hash slot.
pub const GROUPS_MAX: u32 = net::forming::GROUPS_MAX;
/// The fewest groups a cluster is given unless told otherwise.
pub const GROUPS_MIN: u32 = 16;

const LOCK_FILE_NAME: &str = "LOCK";
/// The entry that a file system may create by itself.
const TOLERATED: &str = "lost+found";
pub(super) const SHARD_PREFIX: &str = "shard-";
pub(super) const SHARD_FOLDERS: [&str; 2] = ["log", "snapshots"];

/// The settings that a data directory is opened with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The node.
    pub node: NodeId,
    /// How many shards; None: what the directory has, for a new one the number of allowed cores.
    pub shards: Option<u32>,
    /// How many groups; None: what the directory has, for a new one at least 16 and nodes times shards.
    pub groups: Option<u32>,
    /// The nodes to form a cluster with, this one among them; may be empty for a directory that exists.
    pub cluster: Vec<(NodeId, SocketAddr)>,
    /// The newest feature level that this program supports.
    pub supports: Level,
}

/// The operating system's random numbers.
pub fn system_random(bytes: &mut [u8]) -> io::Result<()> {
    getrandom::fill(bytes).map_err(|error| io::Error::other(error.to_string()))
}

/// Fills bytes with random numbers.
pub type Random<'a> = &'a mut dyn FnMut(&mut [u8]) -> io::Result<()>;

/// A data directory that this process owns. All methods block on the disk: not for shard threads.
#[derive(Debug)]
pub struct DataDir {
    dir: PathBuf,
    identity: Identity,
    record: Option<Vec<u8>>,
    boot: u64,
    /// Entries that are applied only as the node directory says.
    pub(super) held: Vec<GroupEntry>,
    /// A version of the members, and whether other nodes have the data in that version.
    pub(super) peers: Option<(u64, bool)>,
    pub(super) table: Option<Table>,
    /// The newest start of each peer.
    pub(super) seen: BTreeMap<NodeId, Process>,
    /// In a copy: the number of shards that have not recovered yet. Else 0.
    pub(super) copied_shards: u32,
    /// A version of the members, and its encoded setup.
    passwords: (u64, Vec<u8>),
    _lock: DirLock,
}

impl DataDir {
    /// Opens the node's directory, or creates it: a random incarnation and everything asked for are durable before this
    /// returns. Each successful call is one start: it raises the boot number, durably.
    ///
    /// # Errors
    /// [`DataDirError`]; show it and end. Nothing was changed, unless it is `Io`.
    pub fn open(dir: &Path, wanted: Wanted) -> Result<DataDir, DataDirError> {
        DataDir::open_with(dir, wanted, &mut system_random)
    }

    /// [`DataDir::open`] with another source of random numbers for a new directory, for the simulator.
    ///
    /// # Errors
    /// As [`DataDir::open`].
    pub fn open_with(dir: &Path, wanted: Wanted, random: Random<'_>) -> Result<DataDir, DataDirError> {
        check(dir, &wanted)?;
        durable::create_dirs(dir)?;
        let lock = lock(dir)?;
        // Another process may have worked here until the lock was ours.
        let found = survey(dir)?;
        found.check(dir, &wanted)?;
        write_pid(dir);
        let (identity, record, boot) = match found {
            Found::Unborn => (bear(dir, &wanted, random)?, None, 0),
            Found::Node { identity, record, boot } => (identity, record, boot),
        };
        let mut opened = DataDir {
            dir: dir.to_path_buf(),
            identity,
            record: None,
            boot,
            held: held::read(dir)?,
            peers: peers::read(dir)?,
            table: table::read_table(dir)?,
            seen: seen::read(dir),
            copied_shards: 0,
            passwords: read_passwords(dir)?,
            _lock: lock,
        };
        if let Err(error) = super::dump::remove_work_dir(dir) {
            tracing::warn!(%error, "the remains of an unfinished SAVE cannot be removed");
        }
        remove_partial_files(dir, opened.identity.shards);
        opened.finish_forming(record)?;
        opened.adopt_corrections(&wanted)?;
        if opened.identity.cluster.is_none() {
            create_shards(dir, opened.identity.shards)?;
        }
        opened.examine_provenance()?;
        opened.boot += 1;
        record::write_boot(dir, opened.boot)?;
        opened.store_provenance()?;
        Ok(opened)
    }

    /// Opens a directory that holds no node, and marks it as being restored. What an unfinished restore has left goes.
    pub(crate) fn open_to_restore(dir: &Path, wanted: Wanted) -> Result<DataDir, DataDirError> {
        check_wanted(&wanted)?;
        let check = || match Restoring::read(dir)? == Some(Restoring::Begun)
            || matches!(survey(dir)?, Found::Unborn)
        {
            true => Ok(()),
            false => Err(invalid(
                "data",
                format!("{} holds a node, and a restore needs an empty directory", dir.display()),
            )),
        };
        check().and_then(|()| durable::create_dirs(dir))?;
        let lock = lock(dir)?;
        check().and_then(|()| Restoring::Begun.write(dir))?;
        for name in names(dir)? {
            let path = dir.join(&name);
            let removed = match name.trim_end_matches(ASIDE_SUFFIX) {
                identity::FILE_NAME | machine::FILE_NAME => fs::remove_file(&path),
                _ if name.starts_with(SHARD_PREFIX) => fs::remove_dir_all(&path),
                _ => Ok(()),
            };
            removed.map_err(|error| DataDirError::io("remove", &path, error))?;
        }
        check_unborn(dir)?;
        let identity = bear(dir, &wanted, &mut system_random)?;
        let (held, passwords) = Default::default();
        Ok(DataDir {
            dir: dir.to_path_buf(),
            identity,
            record: None,
            boot: 0,
            held,
            peers: None,
            table: None,
            seen: BTreeMap::new(),
            copied_shards: 0,
            passwords,
            _lock: lock,
        })
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The node's identity.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The number of this start: 1 for the first, and one more each time.
    pub fn boot(&self) -> u64 {
        self.boot
    }

    /// The forming record, once there is one.
    pub fn record(&self) -> Option<&[u8]> {
        self.record.as_deref()
    }

    /// Where shard `shard` keeps its `log` and its `snapshots`; both exist.
    ///
    /// # Panics
    ///
    /// When there is no such shard.
    pub fn shard_dir(&self, shard: u32) -> PathBuf {
        assert!(shard < self.identity.shards, "shard {shard} of {}", self.identity.shards);
        self.dir.join(shard_name(shard))
    }

    /// Makes the node a member of `cluster`, durably: to be done before its first vote. Storing the same record
    /// again changes nothing.
    ///
    /// # Errors
    /// `FormedAlready` when another record is stored; `Io` when it is unknown whether the record is durable: store
    /// it again if the error [is passing](DataDirError::is_passing), else end the process.
    ///
    /// # Panics
    /// When the record is longer than [`RECORD_BYTES_MAX`](super::RECORD_BYTES_MAX).
    pub fn store_record(&mut self, cluster: ClusterId, record: &[u8]) -> Result<(), DataDirError> {
        assert!(record.len() <= record::RECORD_BYTES_MAX, "a forming record is small");
        let same = self.record.as_deref().is_none_or(|stored| stored == record);
        if !same || self.identity.cluster.is_some_and(|known| known != cluster) {
            return Err(DataDirError::FormedAlready { path: self.dir.join(record::RECORD_FILE_NAME) });
        }
        if self.record.is_none() {
            record::write_record(&self.dir, cluster, record)?;
        }
        self.finish_forming(Some((cluster, record.to_vec())))
    }

    /// Stores the number of groups of the cluster that this node will join, for the next start.
    ///
    /// # Errors
    /// `Io`.
    pub(crate) fn store_groups(&mut self, groups: u32) -> Result<(), DataDirError> {
        let identity = Identity { groups, ..self.identity.clone() };
        identity.write(&self.dir)
    }

    /// Stores another number of shards. The simulator has their folders on disks of its own.
    #[cfg(feature = "simulation")]
    pub(crate) fn store_shards(self, shards: u32) -> Result<(), DataDirError> {
        super::resharding::note_change(&self.dir)?;
        create_shards(&self.dir, shards).and_then(|()| Identity { shards, ..self.identity }.write(&self.dir))
    }

    /// Stores both levels durably. From then on, programs that do not support `prepared` refuse the directory.
    ///
    /// # Errors
    /// `Io`: the file has either the old levels or the new ones.
    pub fn store_level(&mut self, prepared: Level, level: Level) -> Result<(), DataDirError> {
        let prepared = self.identity.prepared.max(prepared);
        let level = self.identity.level.max(level).min(prepared);
        let identity = Identity { prepared, level, ..self.identity.clone() };
        if identity != self.identity {
            identity.write(&self.dir)?;
            self.identity = identity;
        }
        Ok(())
    }

    /// The cluster's users and passwords, as this node's last run stored them.
    pub(crate) fn passwords(&self, like: &SharedSetup) -> Result<Valid, DataDirError> {
        if let Err(error) = durable::make_private(&self.dir, PASSWORDS_FILE_NAME) {
            tracing::warn!(%error, "other users of this machine can read the digests of the passwords");
        }
        let setup = like.decode(&self.passwords.1).ok_or_else(|| no_passwords(&self.dir))?;
        Ok(Valid { version: self.passwords.0, setup })
    }

    /// Stores the passwords, so that the next start requires them before it has contact with the cluster.
    ///
    /// # Errors
    /// `Io`.
    pub(crate) fn store_passwords(&mut self, valid: &Valid) -> Result<(), DataDirError> {
        let newer = (self.passwords.0 < valid.version).then(|| valid.setup.encode());
        if let Some(setup) = newer.filter(|setup| *setup != self.passwords.1) {
            let lines = [format!("{}\n", valid.version).as_bytes(), &setup].concat();
            durable::replace(&self.dir, PASSWORDS_FILE_NAME, &lines)?;
            self.passwords = (valid.version, setup);
        }
        Ok(())
    }

    /// Records that the cluster has removed this node, with the cluster's reason. Later starts refuse the directory.
    ///
    /// # Errors
    /// `Io`.
    pub fn mark_removed(&mut self, reason: &str) -> Result<(), DataDirError> {
        durable::replace(&self.dir, record::REMOVED_FILE_NAME, format!("{reason}\n").as_bytes())
    }

    /// Records that the data belong to `machine`. Call it after all data were read: a program that cannot read them
    /// must not claim them.
    pub(crate) fn belongs_to(&mut self, machine: &MachineId) -> Result<(), DataDirError> {
        machine.write(&self.dir)
    }

    /// Writes the cluster's id to `node.toml` once the record is durable. After a crash in between, a start does so.
    fn finish_forming(&mut self, record: Option<(ClusterId, Vec<u8>)>) -> Result<(), DataDirError> {
        let Some((cluster, record)) = record else { return Ok(()) };
        self.record = Some(record);
        if self.identity.cluster.is_none() {
            let identity = Identity { cluster: Some(cluster), ..self.identity.clone() };
            identity.write(&self.dir)?;
            self.identity = identity;
        }
        Ok(())
    }

    /// Until a cluster has formed, its list and its number of groups can be corrected.
    fn adopt_corrections(&mut self, wanted: &Wanted) -> Result<(), DataDirError> {
        if self.identity.cluster.is_some() {
            return Ok(());
        }
        let mut corrected = self.identity.clone();
        if !wanted.cluster.is_empty() {
            corrected.members.clone_from(&wanted.cluster);
        }
        corrected.groups = wanted.groups.unwrap_or(corrected.groups);
        if corrected != self.identity {
            corrected.write(&self.dir)?;
            self.identity = corrected;
        }
        Ok(())
    }
}

/// A line with a version of the node directory, and the users and settings of that version.
const PASSWORDS_FILE_NAME: &str = "passwords";

/// Twice the limit of a setup.
const PASSWORDS_BYTES_MAX: u64 = 2 << 20;

pub(crate) fn read_passwords(dir: &Path) -> Result<(u64, Vec<u8>), DataDirError> {
    let Some(text) = durable::read(dir, PASSWORDS_FILE_NAME, PASSWORDS_BYTES_MAX)? else {
        return Ok((0, Vec::new()));
    };
    let mut halves = text.splitn(2, |byte| *byte == b'\n');
    let version = halves.next().and_then(|line| String::from_utf8_lossy(line).parse().ok());
    version.zip(halves.next().map(<[u8]>::to_vec)).ok_or_else(|| no_passwords(dir))
}

fn no_passwords(dir: &Path) -> DataDirError {
    DataDirError::damaged(&dir.join(PASSWORDS_FILE_NAME), "it holds no passwords".to_owned())
}

/// The content of a directory, found without changing it.
enum Found {
    /// The directory is empty, or its creation was interrupted.
    Unborn,
    /// A node.
    Node { identity: Identity, record: Option<(ClusterId, Vec<u8>)>, boot: u64 },
}

impl Found {
    /// Checks the content against `wanted`.
    fn check(&self, dir: &Path, wanted: &Wanted) -> Result<(), DataDirError> {
        let Found::Node { identity, record, .. } = self else {
            return match wanted.cluster.is_empty() {
                false => Ok(()),
                true => Err(invalid("cluster", "is needed to start a new node".to_string())),
            };
        };
        let contradiction = |field, stored: String, wanted: String, meaning| DataDirError::Contradiction {
            path: dir.join(identity::FILE_NAME),
            field,
            stored,
            wanted,
            meaning,
        };
        if identity.prepared > wanted.supports {
            let format = |level: Level| u32::from(level.0 - Level::FIRST.0);
            let (found, known) = (format(identity.prepared), format(wanted.supports));
            return Err(DataDirError::NewerFormat { path: dir.join(identity::FILE_NAME), found, known });
        }
        if identity.node != wanted.node {
            let (stored, wanted) = (identity.node.to_string(), wanted.node.to_string());
            return Err(contradiction("node", stored, wanted, "this is the data directory of another node"));
        }
        let counts = [
            (
                "shards",
                identity.shards,
                wanted.shards,
                "it can change once the node is in a cluster of feature level 3 (`ringraft upgrade`)",
            ),
            (
                "groups",
                identity.groups,
                wanted.groups,
                "it is the number that the cluster began with; `ringraft group` splits and merges groups",
            ),
        ];
        let formed = identity.cluster.is_some() || record.is_some();
        for (field, stored, wanted, meaning) in counts {
            if field == "groups" && !formed {
                continue; // a joining node must adopt its cluster's number
            }
            if let Some(wanted) = wanted.filter(|wanted| *wanted != stored) {
                return Err(contradiction(field, stored.to_string(), wanted.to_string(), meaning));
            }
        }
        Ok(())
    }
}

/// Checks that a start with `wanted` may use the directory, and changes nothing.
pub(super) fn check(dir: &Path, wanted: &Wanted) -> Result<(), DataDirError> {
    check_wanted(wanted)?;
    survey(dir)?.check(dir, wanted)
}

/// Checks the small files and the folders of a node's directory as a start does, and changes nothing.
///
/// # Errors
/// What is missing or damaged.
pub fn check_files(dir: &Path) -> Result<(), DataDirError> {
    match survey(dir) {
        Ok(_) | Err(DataDirError::Removed { .. }) => {}
        Err(error) => return Err(error),
    }
    held::read(dir)?;
    table::read_table(dir)?;
    MachineId::read(dir)?;
    read_passwords(dir).map(drop)
}

fn invalid(field: &'static str, problem: String) -> DataDirError {
    DataDirError::Invalid { field, problem }
}

fn check_wanted(wanted: &Wanted) -> Result<(), DataDirError> {
    let counts = [("shards", wanted.shards, SHARDS_MAX), ("groups", wanted.groups, GROUPS_MAX)];
    for (field, count, max) in counts {
        if let Some(count) = count.filter(|count| !(1..=max).contains(count)) {
            return Err(invalid(field, format!("is {count}, but must be between 1 and {max}")));
        }
    }
    if wanted.cluster.len() > NODES_MAX {
        return Err(invalid("cluster", format!("lists {} nodes, at most {NODES_MAX}", wanted.cluster.len())));
    }
    let listed = wanted.cluster.iter().any(|(node, _)| *node == wanted.node);
    if !wanted.cluster.is_empty() && !listed {
        return Err(invalid("cluster", format!("does not list node {} itself", wanted.node)));
    }
    Ok(())
}

pub(super) fn shard_name(shard: u32) -> String {
    format!("{SHARD_PREFIX}{shard:03}")
}

fn survey(dir: &Path) -> Result<Found, DataDirError> {
    match fs::metadata(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found::Unborn),
        Err(error) => return Err(DataDirError::io("read", dir, error)),
        Ok(metadata) if !metadata.is_dir() => {
            return Err(DataDirError::NotADirectory { path: dir.to_path_buf() });
        }
        Ok(_) => {}
    }
    let Some(identity) = Identity::read(dir)? else {
        return check_unborn(dir).map(|()| Found::Unborn);
    };
    if let Some(reason) = durable::read(dir, record::REMOVED_FILE_NAME, record::REMOVED_BYTES_MAX)? {
        let reason = String::from_utf8_lossy(&reason).trim().to_string();
        return Err(DataDirError::Removed { path: dir.to_path_buf(), reason });
    }
    let record = record::read_record(dir)?;
    check_formed(dir, &identity, record.as_ref())?;
    let boot = record::read_boot(dir)?;
    Ok(Found::Node { identity, record, boot })
}

/// Checks that a directory without `node.toml` holds at most the remains of an interrupted creation.
fn check_unborn(dir: &Path) -> Result<(), DataDirError> {
    let lost = |data: PathBuf| DataDirError::IdentityLost { path: dir.join(identity::FILE_NAME), data };
    for name in names(dir)? {
        let small = name.strip_suffix(ASIDE_SUFFIX).unwrap_or(&name);
        match small {
            LOCK_FILE_NAME
            | record::BOOT_FILE_NAME
            | provenance::FILE_NAME
            | TOLERATED
            | identity::FILE_NAME
            | restoring::FILE_NAME => continue,
            record::RECORD_FILE_NAME
            | super::claimed::FILE_NAME
            | LEASE_FILE_NAME
            | machine::FILE_NAME
            | held::FILE_NAME
            | peers::FILE_NAME
            | seen::FILE_NAME
            | table::FILE_NAME => {
                return Err(lost(dir.join(&name)));
            }
            _ if name.starts_with(super::log_end::PREFIX) => continue,
            _ if !name.starts_with(SHARD_PREFIX) => {
                return Err(DataDirError::Foreign { path: dir.to_path_buf(), found: name });
            }
            _ => {}
        }
        let shard = dir.join(&name);
        for folder in names(&shard)? {
            let folder = shard.join(folder);
            if !folder.is_dir() || !names(&folder)?.is_empty() {
                return Err(lost(folder));
            }
        }
    }
    Ok(())
}

/// Checks that a formed node still has its record and all its shard folders.
fn check_formed(
    dir: &Path,
    identity: &Identity,
    record: Option<&(ClusterId, Vec<u8>)>,
) -> Result<(), DataDirError> {
    let Some(cluster) = identity.cluster.or(record.map(|record| record.0)) else { return Ok(()) };
    match record {
        None => return Err(DataDirError::Missing { path: dir.join(record::RECORD_FILE_NAME) }),
        Some((recorded, _)) if *recorded != cluster => {
            let path = dir.join(record::RECORD_FILE_NAME);
            return Err(DataDirError::damaged(&path, "its cluster is not the one in node.toml"));
        }
        Some(_) => {}
    }
    for shard in 0..identity.shards {
        for folder in SHARD_FOLDERS {
            let path = dir.join(shard_name(shard)).join(folder);
            if !path.is_dir() {
                return Err(DataDirError::Missing { path });
            }
        }
    }
    Ok(())
}

pub(super) fn names(dir: &Path) -> Result<Vec<String>, DataDirError> {
    let listed = fs::read_dir(dir).and_then(|entries| {
        entries
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect::<io::Result<Vec<_>>>()
    });
    let mut names = listed.map_err(|source| DataDirError::io("read", dir, source))?;
    names.sort();
    Ok(names)
}

pub(super) fn lock(dir: &Path) -> Result<DirLock, DataDirError> {
    runtime::lock_dir(dir).map_err(|error| match error {
        LockError::InUse(_) => {
            let holder = fs::read_to_string(dir.join(LOCK_FILE_NAME)).unwrap_or_default();
            DataDirError::InUse { path: dir.to_path_buf(), pid: holder.trim().parse().ok() }
        }
        LockError::Io { path, source } => DataDirError::io("lock", &path, source),
        other => DataDirError::io("lock", dir, io::Error::other(other)),
    })
}

/// Writes the pid for a second process's error message. It is not synced, and a full disk only causes a warning.
fn write_pid(dir: &Path) {
    let path = dir.join(LOCK_FILE_NAME);
    if let Err(error) = fs::write(&path, format!("{}\n", std::process::id())) {
        tracing::warn!(path = %path.display(), %error, "cannot write which process works here");
    }
}

/// Removes the snapshot files that a crash has left half written, if they may have taken the room that the start needs.
fn remove_partial_files(dir: &Path, shards: u32) {
    if rustix::fs::statvfs(dir).is_ok_and(|disk| {
        disk.f_bavail.saturating_mul(disk.f_frsize) >= super::START_ROOM_BYTES * u64::from(shards)
    }) {
        return;
    }
    let is_partial = |file: &fs::DirEntry| {
        Stage::parse(&file.file_name().to_string_lossy()).is_some_and(|(_, stage)| stage != Stage::Complete)
    };
    // A shard reports what is wrong with its folder.
    let files =
        (0..shards).flat_map(|shard| fs::read_dir(super::snapshots_dir(dir, shard))).flatten().flatten();
    files.filter(is_partial).for_each(|file| drop(fs::remove_file(file.path())));
}

/// The default number of shards of a new node.
fn cores() -> u32 {
    let cores = runtime::Limits::of_process().cpus(runtime::allowed_cpus().len());
    u32::try_from(cores).unwrap_or(SHARDS_MAX).clamp(1, SHARDS_MAX)
}

/// The number of shards that a start with `wanted` in `dir` will have. Changes nothing, and ignores errors.
pub fn shards_of(dir: &Path, wanted: Option<u32>) -> u32 {
    let stored = || Identity::read(dir).ok().flatten().map(|identity| identity.shards);
    wanted.or_else(stored).unwrap_or_else(cores)
}

/// Whether `dir` holds no node yet.
pub fn is_new(dir: &Path) -> bool {
    matches!(Identity::read(dir), Ok(None))
}

/// Creates a node's directory: the folders first, the identity last.
fn bear(dir: &Path, wanted: &Wanted, random: Random<'_>) -> Result<Identity, DataDirError> {
    let shards = wanted.shards.unwrap_or_else(cores);
    let nodes = u32::try_from(wanted.cluster.len()).expect("at most NODES_MAX");
    let groups = wanted.groups.unwrap_or((nodes * shards).clamp(GROUPS_MIN, GROUPS_MAX));
    let mut random = |bytes: &mut [u8]| {
        random(bytes).map_err(|error| DataDirError::io("draw random numbers for", dir, error))
    };
    let (mut incarnation, mut store) = ([0; 8], [0; 16]);
    random(&mut incarnation)?;
    random(&mut store)?;
    let identity = Identity {
        cluster: None,
        node: wanted.node,
        incarnation: Incarnation(u64::from_le_bytes(incarnation).max(1)),
        store,
        shards,
        groups,
        members: wanted.cluster.clone(),
        born: wanted.supports,
        prepared: Level::FIRST,
        level: Level::FIRST,
    };
    durable::sync_parent(dir)?; // the directory's creator may not have synced it
    create_shards(dir, shards)?;
    record::write_boot(dir, 0)?;
    identity.write(dir)?;
    Ok(identity)
}

pub(super) fn create_shards(dir: &Path, shards: u32) -> Result<(), DataDirError> {
    for shard in 0..shards {
        for folder in SHARD_FOLDERS {
            durable::create_dirs(&dir.join(shard_name(shard)).join(folder))?;
        }
    }
    Ok(())
}
