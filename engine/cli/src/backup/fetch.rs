//! One group's files, from its leader into the backup.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use snapshot::FileReference;

use super::copying::{GroupCopy, Next};
use crate::cluster::leaders::Leader;
use crate::cluster::status::{self, Role};
use crate::process::progress::Amount;
use node::backup::catalog::Group;
use redis::READ_BYTES_MAX;
use tool::connection::client::{Client, ClientError};
use tool::terminal::exit::{Exit, Failure};

/// A node answers at once, unless its disk or its core is very busy.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the node is asked whether it still leads. Only a leader is sure to save its log to the end.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait while the leader refuses because other backups are running.
const BUSY_MAX: Duration = Duration::from_secs(60);

/// Why a group's files were not fetched.
pub(crate) enum FetchError {
    /// Start the group again, at its current leader.
    Again(Failure),
    /// A retry would not help.
    Failed(Failure),
}

impl From<ClientError> for FetchError {
    fn from(error: ClientError) -> FetchError {
        match error {
            ClientError::Refused(words) if words.starts_with("NOPERM") => {
                FetchError::Failed(Failure::failed(format!("{words}: a backup's user needs %R~* +ringraft")))
            }
            error => FetchError::Again(Failure::new(Exit::Unavailable, error)),
        }
    }
}

fn disk_failed(path: &Path) -> impl FnOnce(std::io::Error) -> FetchError {
    let path = path.display().to_string();
    move |error| FetchError::Failed(Failure::new(Exit::Failed, anyhow::Error::new(error).context(path)))
}

/// Saves and fetches `group` from its leader into the backup `out`: when this returns, its files are durable and sound.
/// `patience` bounds the wait for the save.
pub(super) fn fetch(
    group: u32,
    leader: &Leader,
    out: &Path,
    patience: Duration,
    amount: &Amount,
) -> Result<Group, FetchError> {
    let mut client = Client::connect(leader.address, ANSWER_TIMEOUT)?;
    let (group, arriving) =
        copy(&mut client, group, leader, out, (patience, &|| still_leads(group, leader)), amount)?;
    // The leader keeps the files only while they are read, so all are copied before any is synced.
    drop(client);
    arriving.map_or(Ok(()), |arriving| arriving.keep(&group, leader.node))?;
    Ok(group)
}

/// How long a save may take, and the check that it can still come.
type Patience<'p> = (Duration, &'p dyn Fn() -> Result<(), FetchError>);

/// Copies the files of a group's checkpoint at or behind `leader.last`, without a sync.
pub(super) fn copy(
    client: &mut Client,
    group: u32,
    leader: &Leader,
    out: &Path,
    patience: Patience<'_>,
    amount: &Amount,
) -> Result<(Group, Option<Arriving>), FetchError> {
    let mut copy = GroupCopy::new(group, leader.slots.clone(), leader.last, READ_BYTES_MAX);
    let mut waits = Waits { begun: Instant::now(), looked: Instant::now(), busy_since: None };
    let mut arriving: Option<Arriving> = None;
    while let Some(words) = copy.question() {
        let words: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
        let mut written = Ok(0);
        let answer = client.ask(&words, |reply| {
            copy.handle_reply(reply, |file, piece| {
                written = arriving.as_mut().map_or(Ok(0), |arriving| arriving.write(file, piece));
            })
        });
        amount.done(written?);
        let next = match answer {
            Ok(next) => next,
            Err(ClientError::Refused(text)) => match copy.refused(&text) {
                Some(next) => next,
                None => return Err(ClientError::Refused(text).into()),
            },
            Err(error) => return Err(error.into()),
        };
        if let (None, Some(group)) = (&arriving, copy.named()) {
            group.files.iter().for_each(|file| amount.more(file.bytes));
            arriving = Some(Arriving::begin(group, out)?);
        }
        waits.before(next, group, leader, patience)?;
    }
    Ok((copy.into_group(), arriving))
}

/// How long the leader has been waited for.
struct Waits {
    begun: Instant,
    looked: Instant,
    busy_since: Option<Instant>,
}

impl Waits {
    /// Waits before the next request if `next` asks for it. Fails when a time limit is reached.
    fn before(
        &mut self,
        next: Next,
        group: u32,
        leader: &Leader,
        (patience, can_come): Patience<'_>,
    ) -> Result<(), FetchError> {
        match next {
            Next::Now => {
                self.busy_since = None;
                return Ok(());
            }
            Next::Saving if self.begun.elapsed() >= patience => {
                let what = format!("group {group}: node {} has not saved it after {patience:?}", leader.node);
                return Err(FetchError::Failed(Failure::timeout(what)));
            }
            Next::Saving if self.looked.elapsed() >= LOOK_INTERVAL => {
                self.looked = Instant::now();
                can_come()?;
            }
            Next::Saving => {}
            Next::Busy => {
                if self.busy_since.get_or_insert_with(Instant::now).elapsed() >= BUSY_MAX {
                    let what = format!(
                        "{}: for {BUSY_MAX:?} others back up, or no holder of group {group} answers",
                        leader.address
                    );
                    return Err(FetchError::Again(Failure::unavailable(what)));
                }
            }
        }
        std::thread::sleep(node::backup::pause_after(self.busy_since.unwrap_or(self.begun).elapsed()));
        Ok(())
    }
}

/// The files of a group on their way to the disk.
pub(crate) struct Arriving {
    dir: PathBuf,
    files: Vec<(PathBuf, fs::File)>,
}

impl Arriving {
    /// Makes the directory of a group in the backup `out`, and its files, empty.
    pub(crate) fn begin(group: &Group, out: &Path) -> Result<Arriving, FetchError> {
        group.references().map_err(|what| FetchError::Again(Failure::failed(what)))?;
        let dir = group.dir(out);
        node::backup::create_dir(&dir).map_err(disk_failed(&dir))?;
        let create = |file: &node::backup::catalog::File| {
            let path = dir.join(&file.name);
            let created = node::backup::create_file(&path).map_err(disk_failed(&path))?;
            Ok((path, created))
        };
        let files = group.files.iter().map(create).collect::<Result<_, FetchError>>()?;
        Ok(Arriving { dir, files })
    }

    /// Appends to the file with this index, without a sync. Returns the number of bytes written.
    pub(crate) fn write(&mut self, file: usize, piece: &[u8]) -> Result<u64, FetchError> {
        if let Some((path, file)) = self.files.get_mut(file) {
            file.write_all(piece).map_err(disk_failed(path))?;
        }
        Ok(piece.len() as u64)
    }

    /// Makes all files durable, and verifies each. Errors name `node` as the sender.
    pub(crate) fn keep(self, group: &Group, node: u16) -> Result<(), FetchError> {
        let references = group.references().map_err(|what| FetchError::Again(Failure::failed(what)))?;
        for ((path, file), reference) in self.files.into_iter().zip(references) {
            file.sync_all().map_err(disk_failed(&path))?;
            verify(&path, &reference, node)?;
        }
        let dir = &self.dir;
        fs::File::open(dir).and_then(|open| open.sync_all()).map_err(disk_failed(dir))
    }
}

/// Verifies a received file on this disk: every block, and that it is the file that the leader listed.
fn verify(path: &Path, reference: &FileReference, node: u16) -> Result<(), FetchError> {
    node::backup::verify_file(path, reference).map_err(|error| {
        let Failure { exit, error } = error.into();
        FetchError::Again(Failure::new(exit, error.context(format!("as node {node} sent it"))))
    })
}

/// Fails if the node has lost the leadership: its last entries may never commit, so the wait for them would not end.
fn still_leads(group: u32, leader: &Leader) -> Result<(), FetchError> {
    let status = status::fetch(&[leader.address]).map_err(FetchError::Again)?;
    let leads = |known: &&status::GroupStatus| known.id == group && known.role == Role::Leader;
    match status.groups.iter().find(leads) {
        Some(_) => Ok(()),
        None => {
            let what = format!("node {} leads group {group} no more", leader.node);
            Err(FetchError::Again(Failure::unavailable(what)))
        }
    }
}
