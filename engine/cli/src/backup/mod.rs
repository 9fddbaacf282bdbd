//! `ringraft backup`: the snapshot files of every group of a running cluster, and its users and settings, as a directory or a stream.

pub(crate) mod archive;
pub mod copying;
pub mod fetch;
mod moment;
pub(crate) mod setup;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use clap::Args;
use serde::Serialize;

use crate::arguments::settings::Address;
use crate::cluster::leaders::{Leader, Look};
use crate::cluster::{member, status};
use crate::process::progress::Amount;
use crate::process::scratch::Scratch;
use crate::process::streams;
use fetch::FetchError;
use net::ranges::{GroupRange, RangeVersion};
use node::backup::catalog::{Catalog, Group, gaps, slots_text};
use node::backup::{SLOTS_HAVE_MOVED, check_spread_map, prepare};
use node::base::address::without_login;
use tool::terminal::exit::{Exit, Failure};
use tool::terminal::quantity::{self, grouped};

/// The most attempts for one group, whose leader may fail or change.
const ATTEMPTS_MAX: usize = 5;
/// How long a group may be without a leader: a few elections.
const LEADER_WAIT: Duration = Duration::from_secs(30);
/// How long a partial backup waits for the same.
const ELECTION_WAIT: Duration = Duration::from_secs(3);
/// The interval between two searches for a leader.
const ASK_INTERVAL: Duration = Duration::from_millis(100);

/// Flags of `ringraft backup`.
#[derive(Debug, Clone, Args)]
pub struct BackupArgs {
    /// Client addresses of some nodes; the others are found through them
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = "127.0.0.1:6101")]
    #[arg(value_parser = Address::of_target)]
    pub target: Vec<Address>,
    /// Where the backup goes: a directory that is empty, or not there yet; or - for a tar archive on standard output
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
    /// How long one group may take to be saved; exit code 4 if it takes longer
    #[arg(long, value_name = "TIME", value_parser = quantity::parse_duration, default_value = "10m")]
    pub wait: Duration,
    /// Print the summary as JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct Extent {
    /// Go without the groups that have no leader, and name their slots. The others are then not of one moment
    #[arg(long)]
    partial: bool,
}

/// The parts of a cluster that a backup holds.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct Parts {
    /// Leave the users and settings out, for a login that may not read them
    #[arg(long, value_name = "PART")]
    only: Option<Part>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Part {
    /// Keys, functions and scripts
    Data,
}

impl Parts {
    pub(crate) const DATA: Parts = Parts { only: Some(Part::Data) };
}

#[derive(Serialize)]
struct Summary<'a> {
    cluster: &'a str,
    groups: usize,
    files: usize,
    bytes: u64,
    seconds: f64,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    missing_slots: &'a [(u16, u16)],
    out: &'a Path,
}

/// Runs `ringraft backup`. Each group's state is one that existed, and holds every write that was acknowledged before the
/// backup began. Where transactions span the groups, all are of one moment.
///
/// # Errors
/// [`Exit::Usage`]: the directory is not empty, or the name means no directory. [`Exit::Unavailable`]: no node answers,
/// or a group has no leader. [`Exit::Timeout`]: a group was not saved in time. [`Exit::Corruption`]: what each node
/// sent is damaged. [`Exit::Failed`]: the directory cannot be written. After all but the first it holds no
/// `backup.toml`, and is of no use.
pub fn run(args: &BackupArgs) -> Result<(), Failure> {
    run_with(args, Extent::default(), Parts::default())
}

pub(crate) fn run_with(args: &BackupArgs, extent: Extent, parts: Parts) -> Result<(), Failure> {
    check_place(&args.out)?;
    let targets = status::resolve(&args.target)?;
    let begun = Instant::now();
    let catalog = if streams::is_standard(&args.out) {
        let (out, scratch) = (streams::standard_output()?, Scratch::new()?);
        let catalog = take(&targets, scratch.path(), args.wait, extent, parts)?;
        archive::pack(scratch.path(), out).map_err(|error| failed(error, Path::new("standard output")))?;
        catalog
    } else {
        take(&targets, &args.out, args.wait, extent, parts)?
    };
    if !catalog.missing.is_empty() {
        eprintln!(
            "ringraft: warning: the backup lacks the keys of the slots {}",
            slots_text(&catalog.missing)
        );
    } else if catalog.machine.is_none() {
        setup::note_backup(&targets, catalog.began_unix_s);
    }
    report(&catalog, args, begun.elapsed())
}

/// Writes a backup into the directory `out`. Each group may take `wait` to be saved.
pub(crate) fn take(
    targets: &[SocketAddr],
    out: &Path,
    wait: Duration,
    extent: Extent,
    parts: Parts,
) -> Result<Catalog, Failure> {
    take_groups(targets, out, wait, extent, parts).map_err(|failure| {
        let Ok(look) = Look::of(targets) else { return failure };
        let down = Vec::from_iter(look.groups().into_iter().filter_map(|group| look.leader(group).err()));
        if down.is_empty() || failure.exit == Exit::Usage {
            return failure;
        }
        let advice = if extent.partial { "" } else { "`--partial` takes the groups that serve, and " }
            .to_owned()
            + "`restore --from` reads stopped nodes";
        Failure::new(failure.exit, anyhow::anyhow!("{:#} ({}): {advice}", failure.error, down.join("; ")))
    })
}

/// Looks at the cluster. Before groups are left out, they get the time for an election.
fn look_for(targets: &[SocketAddr], extent: Extent) -> Result<(Look, Vec<u32>), Failure> {
    let deadline = Instant::now() + ELECTION_WAIT;
    loop {
        let look = Look::of(targets)?;
        let wanted = Vec::from_iter(
            look.groups().into_iter().filter(|group| !extent.partial || look.leader(*group).is_ok()),
        );
        if wanted == look.groups() || Instant::now() >= deadline {
            return Ok((look, wanted));
        }
        std::thread::sleep(ASK_INTERVAL);
    }
}

fn take_groups(
    targets: &[SocketAddr],
    out: &Path,
    wait: Duration,
    extent: Extent,
    parts: Parts,
) -> Result<Catalog, Failure> {
    let began = SystemTime::now();
    let _hold = crate::cluster::balance::Hold::take(targets);
    let layout = status::layout(targets)?;
    let ((look, wanted), table) = (look_for(targets, extent)?, layout.table);
    let (is_whole, has_grown) = (wanted == look.groups(), table.last_range.is_some_and(|last| last > 1));
    if has_grown && !is_whole {
        return Err(Failure::unavailable(
            "a range has no leader, and the backup of a growing map has all of them",
        ));
    }
    if wanted.is_empty() && !is_whole {
        return Err(Failure::unavailable("no group serves"));
    }
    let cluster = look.cluster().ok_or_else(|| Failure::unavailable("the cluster has not formed yet"))?;
    let is_redis = status::machine(&look.addresses())?.is_none();
    let has_setup = is_redis && parts.only.is_none();
    if has_setup {
        fetch_setup(&look)?; // a missing right shows before anything is copied
    }
    prepare(out)?;
    let amount = Amount::new("copied");
    if let Some(group) = wanted.iter().find(|group| !look.hears_of_leader(**group)) {
        amount.say(&format!(
            "group {group} has no leader, and the backup waits for one: `--partial` goes without it"
        ));
    }
    let from_leader = |group| back_up(group, look.leader(group).ok(), targets, &cluster, out, wait, &amount);
    let needs_moment = table.slot_move.is_some() || has_grown;
    let at_one_moment = || moment::back_up((&look, needs_moment), out, wait, &amount);
    let (groups, map) = match if (is_redis || has_grown) && is_whole { at_one_moment()? } else { None } {
        Some(copied) => copied,
        None if needs_moment && is_whole => return Err(Failure::unavailable(SLOTS_HAVE_MOVED)),
        None => {
            let groups = wanted.into_iter().map(from_leader).collect::<Result<_, _>>();
            if table_version(&look)? != table.version {
                return Err(Failure::unavailable(SLOTS_HAVE_MOVED));
            }
            (
                groups?,
                moment::map_ranges(
                    &layout,
                    &[GroupRange { group: raft::GroupId(1), slots: 0..0, version: RangeVersion::FIRST }],
                )?,
            )
        }
    };
    amount.clear();
    // It is asked last, as the version may have risen meanwhile.
    let machine = status::machine(&look.addresses())?;
    for difference in machine.iter().flat_map(|machine| &machine.differs) {
        eprintln!("ringraft: {difference}; the backup has the data of the present leader");
    }
    if has_setup {
        save_setup(&look, out)?;
    }
    let catalog = Catalog {
        has_moved_slots: table_version(&look)? > 0,
        missing: if is_whole { Vec::new() } else { gaps(groups.iter().flat_map(|group| &group.slots)) },
        map,
        ..Catalog::new(cluster, machine.map(|machine| machine.id), began, groups)
    };
    check_spread_map(&catalog, out)?;
    catalog.write(out).map_err(|error| failed(error, out))?;
    Ok(catalog)
}

/// The version of the table of groups, as the leader of group 0 had it, or else any node.
fn table_version(look: &Look) -> Result<u64, Failure> {
    status::layout(&directory_first(look)).map(|layout| layout.table.version)
}

/// The nodes that have answered, with the leader of group 0 in front.
fn directory_first(look: &Look) -> Vec<SocketAddr> {
    look.leader(0).ok().map(|leader| leader.address).into_iter().chain(look.addresses()).collect()
}

/// The users and settings as the leader of group 0 has them, or else any node. `None`: its release cannot
/// hand them out.
fn fetch_setup(look: &Look) -> Result<Option<Vec<u8>>, Failure> {
    match setup::fetch(&directory_first(look)) {
        Ok(setup) => Ok(Some(setup)),
        Err(failure) if matches!(failure.exit, Exit::Unavailable | Exit::Timeout) => Err(failure),
        Err(failure) if format!("{:#}", failure.error).contains("unknown subcommand") => Ok(None),
        Err(Failure { exit, error }) => {
            let why = "the users and settings cannot be read, and `--only data` takes a backup without them";
            Err(Failure::new(exit, error.context(why)))
        }
    }
}

fn save_setup(look: &Look, out: &Path) -> Result<(), Failure> {
    match fetch_setup(look)? {
        Some(setup) => node::backup::setup::write(out, &setup)?,
        None => {
            eprintln!("ringraft: warning: users and settings are left out: the cluster's release is too old")
        }
    }
    Ok(())
}

fn failed(error: std::io::Error, path: &Path) -> Failure {
    Failure::new(Exit::Failed, anyhow::Error::new(error).context(path.display().to_string()))
}

/// Refuses a path that probably does not mean a local directory. A trailing slash marks a directory.
fn check_place(out: &Path) -> Result<(), Failure> {
    const FILES: [&str; 10] = ["rdb", "aof", "tar", "tgz", "gz", "zst", "xz", "bz2", "zip", "json"];
    let text = out.to_string_lossy();
    let is_file = |end: &std::ffi::OsStr| FILES.iter().any(|known| end.eq_ignore_ascii_case(known));
    let why = if let Some(why) = crate::arguments::places::doubt(out) {
        why
    } else if out.extension().is_some_and(is_file) && !text.ends_with('/') && !out.is_dir() {
        "looks like the name of a file: `--out -` writes an archive, `ringraft export` an RDB file, and a / at the end makes such a directory"
    } else {
        return Ok(());
    };
    Err(Failure::usage(format!(
        "a backup is a directory on this machine, and --out {} {why}",
        without_login(&text)
    )))
}

/// Copies one group into the backup, following changes of its leader. `leader` is tried first.
fn back_up(
    group: u32,
    mut leader: Option<Leader>,
    targets: &[SocketAddr],
    cluster: &str,
    out: &Path,
    wait: Duration,
    amount: &Amount,
) -> Result<Group, Failure> {
    let mut attempt = 1;
    loop {
        let leader = match leader.take() {
            Some(leader) => leader,
            None => find_leader(group, targets, cluster)?,
        };
        let before = amount.mark();
        let failure = match fetch::fetch(group, &leader, out, wait, amount) {
            Ok(group) => return Ok(group),
            Err(FetchError::Failed(failure)) => return Err(failure),
            Err(FetchError::Again(failure)) if attempt == ATTEMPTS_MAX => return Err(failure),
            Err(FetchError::Again(failure)) => failure,
        };
        amount.say(&format!("group {group} is begun again: {:#}", failure.error));
        amount.back_to(before);
        if failure.exit == Exit::Corruption
            && let Some(other) = leader.others.iter().cycle().nth(attempt)
            && let Err(failure) = member::transfer(targets, group, *other)
        {
            amount.say(&format!("group {group} stays with node {}: {:#}", leader.node, failure.error));
        }
        remove_begun(group, out)?;
        attempt += 1;
    }
}

/// Removes what a failed attempt has copied of a group.
fn remove_begun(group: u32, out: &Path) -> Result<(), Failure> {
    let begun = Group { id: group, slots: Vec::new(), index: 0, term: 0, files: Vec::new() }.dir(out);
    match fs::remove_dir_all(&begun) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(failed(error, &begun)),
        _ => Ok(()),
    }
}

/// Polls until the group has a leader.
fn find_leader(group: u32, targets: &[SocketAddr], cluster: &str) -> Result<Leader, Failure> {
    let deadline = Instant::now() + LEADER_WAIT;
    loop {
        let why = match Look::of(targets) {
            Ok(look) if look.cluster().is_some_and(|other| other != cluster) => {
                return Err(Failure::failed("another cluster answers now"));
            }
            Ok(look) => match look.leader(group) {
                Ok(leader) => return Ok(leader),
                Err(why) => why,
            },
            Err(failure) if failure.exit == Exit::Unavailable => failure.error.to_string(),
            Err(failure) => return Err(failure),
        };
        if Instant::now() >= deadline {
            return Err(Failure::unavailable(why));
        }
        std::thread::sleep(ASK_INTERVAL);
    }
}

fn report(catalog: &Catalog, args: &BackupArgs, took: Duration) -> Result<(), Failure> {
    let files = || catalog.groups.iter().flat_map(|group| &group.files);
    let summary = Summary {
        cluster: &catalog.cluster,
        groups: catalog.groups.len(),
        files: files().count(),
        bytes: files().map(|file| file.bytes).sum(),
        seconds: took.as_secs_f64(),
        missing_slots: &catalog.missing,
        out: &args.out,
    };
    let Summary { cluster, groups, files, bytes, seconds, out, .. } = summary;
    let (bytes, out) = (grouped(bytes), out.display());
    let words =
        format!("cluster {cluster}: {groups} groups, {files} files, {bytes} bytes in {seconds:.1} s: {out}");
    streams::summarize(args.json.then_some(&summary), words, streams::is_standard(&args.out))
}
