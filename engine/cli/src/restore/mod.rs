//! `ringraft restore`: a backup, or what a stopped node has, key by key into a running cluster.

pub(super) mod batch;
pub(super) mod directory;
pub(super) mod origin;
pub(super) mod replayer;
#[cfg(feature = "simulation")]
pub mod simulated;
pub(super) mod source;
pub(super) mod writer;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use redis::rdb::Rebuild;
use serde::Serialize;

use crate::arguments::settings::Address;
use crate::backup::setup;
use crate::cluster::balance::Hold;
use crate::cluster::leaders::with_other_nodes;
use crate::cluster::{group, status};
use crate::link::encoded;
use crate::process::progress::Amount;
use load::routes::owners;
use net::level::{Feature, Level};
use net::ranges::Ranges;
use node::backup::source::Source;
use origin::Origin;
use replayer::Replayer;
use server::kv::SavedKey;
use server::saves::ValueParts;
use source::Content;
use tool::connection::client::{Client, ClientError};
use tool::connection::resp::Reply;
use tool::terminal::exit::Failure;
use tool::terminal::output;
use tool::terminal::quantity::grouped;
use writer::Writer;

/// The groups that are restored at a time. Each holds a batch and some megabytes in memory.
const WORKERS_MAX: usize = 4;
/// No `--group-mib` has a target split for fewer bytes of keys.
const SPLIT_BYTES_MIN: u64 = 1 << 20;
/// How long the target may take to find its leaders, and later to count its keys.
const TARGET_WAIT: Duration = Duration::from_secs(30);
/// How long a wrong key count is retried, as the sum over all ports is wrong while a leader changes.
const COUNT_WAIT: Duration = Duration::from_secs(10);
/// A target with more keys than memory reads all of their names before it answers DBSIZE.
const COUNT_TIMEOUT: Duration = Duration::from_secs(3600);
/// The lowest counting speed of such a target of release 0.4.0, which gives an estimate until it has counted.
const COUNTED_BYTES_PER_SECOND: u64 = 1 << 20;
/// The interval between two counts. A node takes more frequent requests for load, and then counts slowly.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a new cluster may take to raise its feature level.
const LEVEL_WAIT: Duration = Duration::from_secs(3);
/// The interval between two attempts to reach the target.
const ASK_INTERVAL: Duration = Duration::from_millis(100);
/// A node answers within its deadline of 2 s, or not at all.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const FIELD_DEADLINES: Feature =
    Feature { what: "a hash field with a time to live", needs: Level(3) };

/// Flags of `ringraft restore`.
#[derive(Debug, Clone, Args)]
pub struct RestoreArgs {
    /// The directory that `ringraft backup` wrote, its archive, or - for standard input; or the data directory of a stopped node, for when a majority is lost. Repeat it for several nodes
    #[arg(long, value_name = "DIR")]
    pub from: PathBuf,
    /// Client addresses of some nodes; the others are found through them
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = "127.0.0.1:6101")]
    #[arg(value_parser = Address::of_target)]
    pub target: Vec<Address>,
    /// Only check every byte of the backup; no cluster is asked
    #[arg(long)]
    pub check: bool,
    /// Write into a cluster that has keys already; those of the backup take the place of theirs
    #[arg(long, conflicts_with = "check")]
    pub into_existing: bool,
    /// Print the summary as JSON
    #[arg(long)]
    pub json: bool,
}

/// A part of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// Keys, functions and scripts
    Data,
    /// Users and settings
    Setup,
}

#[derive(Serialize)]
struct Summary<'a> {
    cluster: &'a str,
    groups: usize,
    files: usize,
    keys: u64,
    /// The bytes of keys and values.
    bytes: u64,
    libraries: usize,
    scripts: usize,
    restored: bool,
    seconds: f64,
}

/// Runs `ringraft restore`. Nothing is written before every byte of the backup is known to be sound. Each key goes through
/// the target's log as any client's, so that it is on the disks of a majority when this returns.
///
/// # Errors
/// [`Exit::Usage`](tool::terminal::exit::Exit::Usage): the directory is no backup, or the target has keys.
/// [`Exit::Corruption`](tool::terminal::exit::Exit::Corruption): a file of the backup is missing or not what was
/// written; the message names the file and the place, and nothing was written.
/// [`Exit::Unavailable`](tool::terminal::exit::Exit::Unavailable): no node answers.
/// [`Exit::Timeout`](tool::terminal::exit::Exit::Timeout): the target stores nothing any more.
/// [`Exit::Failed`](tool::terminal::exit::Exit::Failed): the target refuses a key, or has another number of keys at the
/// end. After the last three some keys may be written: run it again with `--into-existing` to continue.
pub fn run(args: &RestoreArgs) -> Result<(), Failure> {
    run_part(args, &Origin::whole(&args.from), None)
}

/// Restores keys and functions into a new local cluster. Users and settings could lock its owner out.
pub(crate) fn fill(origin: &Origin, target: SocketAddr) -> Result<(), Failure> {
    let target = vec![Address::of_target(&target.to_string()).map_err(Failure::failed)?];
    let args = RestoreArgs { from: PathBuf::new(), target, check: false, into_existing: false, json: false };
    run_part(&args, origin, Some(Part::Data))
}

fn run_part(args: &RestoreArgs, origin: &Origin, only: Option<Part>) -> Result<(), Failure> {
    let begun = Instant::now();
    let (source, unpacked) = origin.open()?;
    if source.machine.is_some() {
        return directory::restore(source, args, None);
    }
    let (has_data, has_setup) = (only != Some(Part::Setup), only != Some(Part::Data));
    let saved = if has_setup { unpacked.setup()? } else { None };
    if has_setup && saved.is_none() {
        let lack = format!("{} holds no users and no settings", args.from.display());
        if !has_data {
            return Err(Failure::usage(lack));
        }
        eprintln!("ringraft: {lack}");
    }
    let checked = Amount::new("checked");
    let content = if has_data { source::verify(&source, &checked)? } else { Content::default() };
    checked.clear();
    if !args.check {
        let targets = status::resolve(&args.target)?;
        let (target, _hold) = open_target(&targets, args.into_existing || !has_data, content.bytes)?;
        let targets = with_other_nodes(&targets)?;
        let missing = setup::missing(&saved.unwrap_or_default(), &targets, target.level);
        let missing = match missing {
            Err(Failure { error, .. })
                if has_data && redis::transfer::ADDING.allowed_at(target.level).is_err() =>
            {
                eprintln!(
                    "ringraft: warning: users and settings are left out, and `--only setup` restores them later: {error:#}"
                );
                Vec::new()
            }
            missing => missing?,
        };
        if has_data {
            restore(&source, &content, &targets, &target)?;
        }
        // They come last, because a password or a limit on memory could stop the keys.
        setup::add(&missing, &targets)?;
    }
    report(&source, &content, args, begun.elapsed())
}

/// A cluster before data is written into it.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) map: Ranges,
    /// The version of its table of groups.
    pub(super) table_version: u64,
    pub(super) keys: u64,
    pub(super) level: Level,
    /// It takes commands over several groups.
    pub(super) spans_groups: bool,
}

/// Waits for the target's leaders, and makes its groups fit for about `bytes` of keys. They stay so while the hold lasts.
pub(super) fn open_target(
    targets: &[SocketAddr],
    into_existing: bool,
    bytes: u64,
) -> Result<(Target, Option<Hold>), Failure> {
    status::fetch(targets)?; // an unreachable target is a different error than a missing leader
    status::wait_for_leaders(targets, TARGET_WAIT, || false)?;
    if let Some(machine) = status::machine(targets)? {
        return Err(Failure::usage(format!("the target takes no keys of Redis: it runs {}", machine.id)));
    }
    let before = count_keys(targets)?;
    check_keys(before, into_existing)?;
    let level = settled_level(targets)?;
    let hold = (level >= net::steps::CROSS_GROUP.needs).then(|| Hold::take(targets));
    if group::await_rest(targets)?.groups.len() == 1
        && before == 0
        && hold.is_some()
        && bytes > SPLIT_BYTES_MIN
    {
        group::split_for(targets, bytes)?;
    }
    let layout = group::await_rest(targets)?;
    let map = layout.ranges().ok_or_else(|| Failure::failed("the target has no groups of keys"))?;
    let mut modes =
        targets.iter().flat_map(|target| is_cluster(&mut Client::connect(*target, ANSWER_TIMEOUT)?));
    let spans_groups = level >= net::steps::CROSS_GROUP.needs && modes.next() == Some(false);
    Ok((Target { map, table_version: layout.table.version, keys: before, level, spans_groups }, hold))
}

/// Refuses a target that has keys, unless `into_existing` allows them.
pub(super) fn check_keys(keys: u64, into_existing: bool) -> Result<(), Failure> {
    if keys == 0 || into_existing {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "the target has {} keys: give one that is empty, or --into-existing to write over what it has and keep its other keys",
        grouped(keys)
    )))
}

/// The target's feature level. A cluster that has just formed gets time to reach the newest.
fn settled_level(targets: &[SocketAddr]) -> Result<Level, Failure> {
    let deadline = Instant::now() + LEVEL_WAIT;
    loop {
        let status = status::fetch(targets)?;
        let may_rise = status.supports.iter().any(|support| support.level > status.level);
        if !may_rise || Instant::now() >= deadline {
            return Ok(Level(status.level));
        }
        thread::sleep(ASK_INTERVAL);
    }
}

fn restore(
    source: &Source,
    content: &Content,
    targets: &[SocketAddr],
    cluster @ &Target { keys: before, level, .. }: &Target,
) -> Result<(), Failure> {
    if content.expiring_hashes > 0 {
        FIELD_DEADLINES.allowed_at(level).map_err(Failure::failed)?;
    }
    let mut target = Replayer::new(Writer::new(targets), cluster, source.cluster.clone());
    let loaded = content.code.libraries.values().try_for_each(|code| target.add_library(code));
    target.finish(loaded)?;
    let scripts = content.code.scripts.iter().map(|text| (0, encoded(&[b"SCRIPT", b"LOAD", text])));
    target.writer.ask_all(scripts, |_, reply| matches!(reply, Reply::Bulk(_)))?;
    write_all(source, content, targets, cluster)?;
    let written_at = Instant::now();
    loop {
        let after = count_keys(targets)?;
        if after >= content.keys - content.expiring && (before > 0 || after <= content.keys) {
            return Ok(());
        }
        let counting = if after < content.keys { content.bytes / COUNTED_BYTES_PER_SECOND } else { 0 };
        if written_at.elapsed() >= COUNT_WAIT + Duration::from_secs(counting) {
            let (after, keys) = (grouped(after), grouped(content.keys));
            let why = "somebody else writes there, or its maxmemory evicts keys";
            return Err(Failure::failed(format!("the target has {after} keys, the backup {keys}: {why}")));
        }
        thread::sleep(COUNT_INTERVAL);
    }
}

/// Writes all groups, some at a time; the first failure ends all.
fn write_all(
    source: &Source,
    content: &Content,
    targets: &[SocketAddr],
    cluster: &Target,
) -> Result<(), Failure> {
    let amount = Amount::new("restored");
    amount.more(content.bytes);
    let (next, over, failed) = (AtomicUsize::new(0), AtomicBool::new(false), Mutex::new(None));
    let work = || {
        while let Some(group) = source.groups.get(next.fetch_add(1, Ordering::Relaxed)) {
            let mut target =
                Replayer::new(Writer::new(targets), cluster, format!("{}:{}", source.cluster, group.id));
            let written = source::each_key(group, |saved, parts| match over.load(Ordering::Relaxed) {
                true => Err(Failure::failed("another group has failed")),
                false => write(saved, parts, &mut target, &amount),
            });
            let Err(failure) = target.finish(written.map(drop)) else { continue };
            // Only the first failure is reported.
            if !over.swap(true, Ordering::Relaxed) {
                *failed.lock().unwrap_or_else(PoisonError::into_inner) = Some(failure);
            }
            return;
        }
    };
    let workers = WORKERS_MAX.min(source.groups.len());
    thread::scope(|scope| (0..workers).for_each(|_| drop(scope.spawn(work))));
    amount.clear();
    failed.into_inner().unwrap_or_else(PoisonError::into_inner).map_or(Ok(()), Err)
}

fn write(
    saved: SavedKey<'_>,
    parts: &ValueParts,
    target: &mut Replayer<'_>,
    amount: &Amount,
) -> Result<(), Failure> {
    // A SET may be repeated, and clusters of the first release know it.
    if saved.kind == redis::Type::String {
        amount.done((saved.key.len() + saved.value.len()) as u64);
        return target.writer.set(saved);
    }
    amount.done(saved.key.len() as u64);
    let mut rebuild = Rebuild::new(saved.key, |command| target.add(saved.db, saved.key, command));
    parts.each_element(saved, &mut |element| {
        amount.done(element.bytes() as u64);
        rebuild.add(element)
    })?;
    rebuild.finish(saved.expires.map(u64::from))
}

/// How many keys the whole cluster has.
///
/// # Errors
/// [`Exit::Unavailable`](tool::terminal::exit::Exit::Unavailable): no node gave a count.
fn count_keys(targets: &[SocketAddr]) -> Result<u64, Failure> {
    let deadline = Instant::now() + TARGET_WAIT;
    loop {
        let mut reasons = Vec::new();
        for target in targets {
            match count_by(*target) {
                Ok(keys) => return Ok(keys),
                Err(ClientError::Refused(words)) if words.starts_with("NOPERM") => {
                    return Err(Failure::failed(format!("the keys cannot be counted: {words}")));
                }
                Err(error) => reasons.push(format!("{target}: {error}")),
            }
        }
        if Instant::now() >= deadline {
            return Err(Failure::unavailable(format!("the keys cannot be counted: {}", reasons.join("; "))));
        }
        thread::sleep(ASK_INTERVAL);
    }
}

/// Whether a node answers as one of a Redis Cluster does.
fn is_cluster(client: &mut Client) -> Result<bool, ClientError> {
    client.ask(&[b"INFO", b"cluster"], |reply| match reply {
        Reply::Bulk(info) => {
            Ok(crate::link::info_field(&String::from_utf8_lossy(info), "cluster_enabled") == Some("1"))
        }
        other => Err(format!("odd: {other:?}")),
    })
}

/// Counts the keys through one node, or through all ports if each port answers only for its own slots.
fn count_by(target: SocketAddr) -> Result<u64, ClientError> {
    let mut client = Client::connect(target, ANSWER_TIMEOUT)?;
    if !is_cluster(&mut client)? {
        let mut keys = database_size(&mut client)?;
        for db in 1..redis::DATABASES {
            keys += match client
                .ask(&[b"SELECT", db.to_string().as_bytes()], |_| Ok(()))
                .and_then(|()| database_size(&mut client))
            {
                // A cluster of the first release has one database.
                Err(ClientError::Refused(words))
                    if words.starts_with("ERR") || words.starts_with("LEVEL") =>
                {
                    break;
                }
                size => size?,
            };
        }
        return Ok(keys);
    }
    let owners = client.ask(&[b"CLUSTER", b"SLOTS"], |reply| owners(reply, target))?;
    let ports: BTreeSet<SocketAddr> = owners.into_iter().map(|(_, _, owner)| owner).collect();
    ports.into_iter().map(|port| database_size(&mut Client::connect(port, ANSWER_TIMEOUT)?)).sum()
}

fn database_size(client: &mut Client) -> Result<u64, ClientError> {
    client.be_patient(COUNT_TIMEOUT)?;
    client.ask(&[b"DBSIZE"], |reply| match reply {
        Reply::Integer(keys) => u64::try_from(keys).map_err(|_| format!("{keys} keys")),
        other => Err(format!("a number was expected, not {other:?}")),
    })
}

fn report(source: &Source, content: &Content, args: &RestoreArgs, took: Duration) -> Result<(), Failure> {
    let summary = Summary {
        cluster: &source.cluster,
        groups: source.groups.len(),
        files: source.groups.iter().map(|group| group.files.len()).sum(),
        keys: content.keys,
        bytes: content.bytes,
        libraries: content.code.libraries.len(),
        scripts: content.code.scripts.len(),
        restored: !args.check,
        seconds: took.as_secs_f64(),
    };
    if args.json {
        return output::print_json(&summary);
    }
    let Summary { cluster, groups, files, keys, bytes, restored, seconds, .. } = summary;
    let done = if restored { "restored" } else { "all as written" };
    let (keys, bytes) = (grouped(keys), grouped(bytes));
    output::print(format!(
        "{} {cluster}: {groups} groups, {files} files, {keys} keys, {bytes} bytes in {seconds:.1} s: {done}",
        source.name
    ))
}
