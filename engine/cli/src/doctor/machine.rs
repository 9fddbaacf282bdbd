//! The checks of this machine: kernel, limits, disk and clock.

use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use runtime::{HostReport, StartError};
use rustix::process::{Resource, getrlimit};
use tool::terminal::quantity::{grouped, latency};

use super::finding::{Finding, median_time};

/// What the rings of one shard may lock.
const LOCKED_KIB: u64 = 512;
/// A node with room for fewer clients than this gets a warning. It is Redis's default limit.
const CLIENTS_MIN: u64 = 10_000;
/// A slower sync is that of a spinning or a remote disk.
const SYNC_MAX: Duration = Duration::from_millis(5);
/// The log of a shard needs this much.
const FREE_MIB_MIN: u64 = 512;

/// The magic numbers of file systems, each with whether the data may stand there.
const FILE_SYSTEMS: [(u64, &str, bool); 9] = [
    (0xef53, "ext4", true),
    (0x5846_5342, "XFS", true),
    (0x9123_683e, "btrfs", true),
    (0xf2f5_2010, "F2FS", true),
    (0x2fc1_2fc1, "ZFS", true),
    (0x794c_7630, "an overlay", false),
    (0x6969, "NFS", false),
    (0x6573_5546, "FUSE", false),
    (0xfe53_4d42, "SMB", false),
];

/// Checks the machine for a node with this directory, which need not exist yet.
pub(super) fn check(data: &Path, shards: u32) -> Vec<Finding> {
    runtime::raise_descriptor_limit();
    let existing = data.ancestors().find(|dir| dir.is_dir()).unwrap_or(".".as_ref());
    let scratch = tempfile::Builder::new().prefix(".doctor-").tempdir_in(existing);
    let host =
        runtime::check_host(scratch.as_ref().map_or(existing, tempfile::TempDir::path), shards as usize);
    let ring = match &host {
        Err(StartError::IoUring(why)) => Finding::new("io_uring", "cannot be used").fail_if(true, why),
        _ => Finding::new("io_uring", "works"),
    };
    let mut findings = vec![kernel(), ring, locked_memory(shards), open_files(&host, shards)];
    match (scratch, host) {
        (Ok(scratch), host) => findings.extend([file_system(existing, &host, shards), sync(scratch.path())]),
        (Err(error), _) => findings.push(
            Finding::new(
                "file system",
                format!("{} cannot be written: {}", existing.display(), error.kind()),
            )
            .fail_if(
                true,
                "give the directory to the user that runs the node, and run this check as that user",
            ),
        ),
    }
    findings.push(clock_source());
    findings
}

fn kernel() -> Finding {
    let name = rustix::system::uname();
    let (release, machine) = (name.release().to_string_lossy(), name.machine().to_string_lossy());
    let is_old =
        release.split('.').next().and_then(|major| major.parse::<u32>().ok()).is_some_and(|major| major < 6);
    Finding::new(
        "kernel",
        format!("Linux {release} on {machine}, with pages of {} KiB", rustix::param::page_size() >> 10),
    )
    .fail_if(is_old, "install Linux 6.0 or newer")
}

fn locked_memory(shards: u32) -> Finding {
    let (limit, wanted) =
        (getrlimit(Resource::Memlock).current.map(|bytes| bytes >> 10), LOCKED_KIB * u64::from(shards));
    let remedy =
        "raise `ulimit -l`: LimitMEMLOCK=infinity in a unit of systemd, --ulimit memlock=-1 for a container";
    let found = limit.map_or_else(
        || "unlimited".to_owned(),
        |kib| format!("{} KiB, of which {shards} shards take up to {}", grouped(kib), grouped(wanted)),
    );
    let is_below = |kib| limit.is_some_and(|limit| limit < kib);
    Finding::new("locked memory", found)
        .fail_if(is_below(LOCKED_KIB), remedy)
        .warn_if(is_below(wanted), remedy)
}

fn open_files(host: &Result<HostReport, StartError>, shards: u32) -> Finding {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let clients = host.as_ref().map_or(limit, |host| host.clients_max.saturating_mul(shards.into()));
    let finding = Finding::new(
        "open files",
        format!("{}, which leaves room for about {} clients", grouped(limit), grouped(clients)),
    );
    match host {
        Err(StartError::Limits(why)) if why.contains("descriptors") => finding.fail_if(true, why),
        _ => finding.warn_if(
            clients < CLIENTS_MIN,
            "raise `ulimit -n`: LimitNOFILE= in a unit of systemd, --ulimit nofile= for a container",
        ),
    }
}

fn file_system(dir: &Path, host: &Result<HostReport, StartError>, shards: u32) -> Finding {
    let magic = rustix::fs::statfs(dir).ok().and_then(|facts| u64::try_from(facts.f_type).ok());
    let (name, is_fit) = FILE_SYSTEMS
        .iter()
        .find(|(known, ..)| Some(*known) == magic)
        .map_or(("another kind", true), |(_, name, is_fit)| (*name, *is_fit));
    let free_mib =
        rustix::fs::statvfs(dir).map_or(0, |facts| facts.f_bavail.saturating_mul(facts.f_frsize) >> 20);
    let is_in_memory = host.as_ref().is_ok_and(|host| !host.durable);
    let name = if is_in_memory { "memory" } else { name };
    let finding = Finding::new(
        "file system",
        format!("{} is on {name}, with {} MiB free", dir.display(), grouped(free_mib)),
    );
    if let Err(StartError::DataDir(why)) = host {
        return finding.fail_if(true, &format!("choose another disk: {why}"));
    }
    finding
        .fail_if(is_in_memory, "put the data on a disk: nothing here survives a restart")
        .warn_if(!is_fit, "put the data on a local disk with ext4 or XFS; in a container, on a volume")
        .warn_if(
            free_mib < FREE_MIB_MIN * u64::from(shards),
            "make room: each shard's log takes about 256 MiB, and the keys twice their size",
        )
        .warn_if(
            host.as_ref().is_ok_and(|host| !host.direct),
            "it refuses O_DIRECT, which is slower: choose ext4 or XFS",
        )
}

/// Overwrites one block and syncs it, as the log does.
fn sync(dir: &Path) -> Finding {
    let time = std::fs::File::create(dir.join("block")).and_then(|file| {
        median_time(100, || file.write_all_at(&[1; 4096], 0).and_then(|()| file.sync_data()))
    });
    match time {
        Ok(time) => Finding::new("sync", format!("takes {}", latency(time))).warn_if(
            time > SYNC_MAX,
            "every write waits that long: choose a local SSD, or send many commands at a time",
        ),
        Err(error) => Finding::new("sync", format!("fails: {error}"))
            .fail_if(true, "make room on the disk, or choose another one"),
    }
}

/// A shard reads the clock in each turn, which takes a system call with some sources.
fn clock_source() -> Finding {
    const FILE: &str = "/sys/devices/system/clocksource/clocksource0/current_clocksource";
    let source = std::fs::read_to_string(FILE).unwrap_or_else(|_| "unknown".to_owned());
    Finding::new("clock", format!("its source is {}", source.trim())).warn_if(
        ["hpet", "acpi_pm", "xen", "jiffies"].contains(&source.trim()),
        "that source is slow to read: boot with clocksource=tsc",
    )
}
