//! What the process may use of the machine: the least of what its control group and those above it allow, in both versions of
//! control groups, side by side too.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Version 1 reports about this much memory, rounded to pages, for a group without a limit.
const NO_LIMIT: u64 = 1 << 62;

/// The limits of this process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Memory in bytes: the machine's, or the least limit of a control group.
    pub memory_bytes: u64,
    /// Time of processors, in thousandths of one; `None` without a quota.
    pub cpu_millis: Option<u64>,
}

impl Limits {
    /// Reads the current limits.
    pub fn of_process() -> Limits {
        Limits::under(Path::new("/"), machine_bytes())
    }

    /// Reads the limits from `proc` and `sys` under `root`. The machine's memory is the upper bound.
    fn under(root: &Path, machine_bytes: u64) -> Limits {
        let memory = groups(root, "memory").into_iter().filter_map(|group| group.memory_limit());
        let cpu = groups(root, "cpu").into_iter().filter_map(|group| group.cpu_millis());
        Limits { memory_bytes: memory.min().unwrap_or(u64::MAX).min(machine_bytes), cpu_millis: cpu.min() }
    }

    /// How many of the given processors the quota can keep busy: at least one.
    pub fn cpus(&self, allowed: usize) -> usize {
        let quota =
            self.cpu_millis.map_or(usize::MAX, |millis| usize::try_from(millis / 1000).unwrap_or(usize::MAX));
        allowed.min(quota).max(1)
    }
}

/// The memory that can still be allocated without swapping or killing: the least of the machine and of every
/// control group with a limit.
pub fn memory_available() -> u64 {
    available_under(Path::new("/"))
}

/// Turns transparent huge pages off for a process that has little memory. With them each thread holds megabytes that it does not use.
pub fn spare_small_memory() {
    const SMALL_BYTES: u64 = 1 << 30;
    if Limits::of_process().memory_bytes <= SMALL_BYTES {
        _ = rustix::thread::disable_transparent_huge_pages(true);
    }
}

fn available_under(root: &Path) -> u64 {
    let meminfo = fs::read_to_string(root.join("proc/meminfo")).unwrap_or_default();
    let machine = field(&meminfo, "MemAvailable:").map_or(u64::MAX, |kib| kib.saturating_mul(1024));
    let groups = groups(root, "memory").into_iter().filter_map(|group| group.memory_left());
    groups.chain([machine]).min().unwrap_or(machine)
}

fn machine_bytes() -> u64 {
    let info = rustix::system::sysinfo();
    info.totalram.saturating_mul(u64::from(info.mem_unit))
}

/// A control group's folder.
struct ControlGroup {
    dir: PathBuf,
    is_v2: bool,
}

impl ControlGroup {
    fn number(&self, name: &str) -> Option<u64> {
        fs::read_to_string(self.dir.join(name)).ok()?.trim().parse().ok()
    }

    fn memory_limit(&self) -> Option<u64> {
        let stat = || fs::read_to_string(self.dir.join("memory.stat")).unwrap_or_default();
        let limits = if self.is_v2 {
            // Above `high` a process is slowed down until it hardly moves.
            [self.number("memory.max"), self.number("memory.high")]
        } else {
            // The second counts groups above that are not shown here, as in a container.
            [self.number("memory.limit_in_bytes"), field(&stat(), "hierarchical_memory_limit")]
        };
        limits.into_iter().flatten().min().filter(|limit| *limit < NO_LIMIT)
    }

    /// What is left below its limit, with the pages of files that can be taken back.
    fn memory_left(&self) -> Option<u64> {
        let limit = self.memory_limit()?;
        let stat = fs::read_to_string(self.dir.join("memory.stat")).ok()?;
        let (used, files) = if self.is_v2 {
            (self.number("memory.current")?, ["inactive_file", "active_file"])
        } else {
            (self.number("memory.usage_in_bytes")?, ["total_inactive_file", "total_active_file"])
        };
        let files: u64 = files.into_iter().filter_map(|name| field(&stat, name)).sum();
        Some(limit.saturating_sub(used.saturating_sub(files)))
    }

    /// Thousandths of a processor.
    fn cpu_millis(&self) -> Option<u64> {
        let (quota, period) = if self.is_v2 {
            let text = fs::read_to_string(self.dir.join("cpu.max")).ok()?;
            let mut words = text.split_whitespace().map(|word| word.parse::<u64>().ok());
            (words.next()??, words.next()??)
        } else {
            // Without a quota it says -1.
            (self.number("cpu.cfs_quota_us")?, self.number("cpu.cfs_period_us")?)
        };
        quota.saturating_mul(1000).checked_div(period)
    }
}

/// The number that follows a name at the start of a line.
fn field(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().map(str::split_whitespace);
    lines.find_map(|mut words| (words.next() == Some(name)).then(|| words.next()?.parse().ok())?)
}

/// The control groups of this process that limit `controller`, from its own to the highest that is shown.
fn groups(root: &Path, controller: &str) -> Vec<ControlGroup> {
    let read = |name: &str| fs::read_to_string(root.join(name)).unwrap_or_default();
    let (own, mounts) = (read("proc/self/cgroup"), read("proc/self/mountinfo"));
    let mut found = Vec::new();
    for mount in mounts.lines().filter_map(Mount::parse) {
        let is_v2 = mount.kind == "cgroup2";
        let has = |list: &str| list.split(',').any(|word| word == controller);
        let is_v1 = mount.kind == "cgroup" && has(mount.options);
        if !is_v1 && !is_v2 {
            continue;
        }
        // Lines of `number:controllers:path`, in version 2 without controllers.
        let mut lines = own.lines().map(|line| line.splitn(3, ':').skip(1));
        let path = lines.find_map(|mut line| {
            let controllers = line.next()?;
            if is_v2 { controllers.is_empty() } else { has(controllers) }.then(|| line.next())?
        });
        let top = root.join(mount.place.trim_start_matches('/'));
        // Where only a part of all groups is mounted, and ours is not named in it, what is mounted is ours.
        let below =
            path.and_then(|path| Path::new(path).strip_prefix(&mount.root).ok()).unwrap_or(Path::new(""));
        let own = top.join(below);
        let own = if own.is_dir() { own } else { top.clone() };
        let dirs = own.ancestors().take_while(|dir| dir.starts_with(&top));
        found.extend(dirs.map(|dir| ControlGroup { dir: dir.to_owned(), is_v2 }));
    }
    found
}

/// A line of `mountinfo`.
struct Mount<'a> {
    /// Which part of the file system is mounted.
    root: String,
    place: String,
    kind: &'a str,
    options: &'a str,
}

impl Mount<'_> {
    fn parse(line: &str) -> Option<Mount<'_>> {
        let (place, system) = line.split_once(" - ")?;
        let mut place = place.split(' ').skip(3);
        let mut system = system.split(' ');
        let (root, place) = (unescaped(place.next()?), unescaped(place.next()?));
        Some(Mount { root, place, kind: system.next()?, options: system.nth(1)? })
    }
}

/// Linux writes a space in a path as `\040`.
fn unescaped(path: &str) -> String {
    path.replace("\\040", " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const MACHINE: u64 = 64 << 30;

    /// A root folder with these files.
    fn root(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        root
    }

    fn limits(files: &[(&str, &str)]) -> (u64, Option<u64>) {
        let limits = Limits::under(root(files).path(), MACHINE);
        (limits.memory_bytes / MIB, limits.cpu_millis)
    }

    const V2: &str = "30 24 0:26 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate\n";

    #[test]
    fn a_process_without_groups_has_the_machine() {
        assert_eq!(limits(&[]), (MACHINE / MIB, None));
        let none = [
            ("proc/self/cgroup", "0::/user.slice/a\n"),
            ("proc/self/mountinfo", V2),
            ("sys/fs/cgroup/user.slice/a/memory.max", "max\n"),
            ("sys/fs/cgroup/user.slice/a/cpu.max", "max 100000\n"),
        ];
        assert_eq!(limits(&none), (MACHINE / MIB, None));
    }

    #[test]
    fn the_least_limit_of_all_levels_counts() {
        let group = |own: &'static str, high: &'static str, above: &'static str| {
            limits(&[
                ("proc/self/cgroup", "0::/pods/one\n"),
                ("proc/self/mountinfo", V2),
                ("sys/fs/cgroup/pods/one/memory.max", own),
                ("sys/fs/cgroup/pods/one/memory.high", high),
                ("sys/fs/cgroup/pods/one/cpu.max", "250000 100000\n"),
                ("sys/fs/cgroup/pods/memory.max", above),
                ("sys/fs/cgroup/pods/cpu.max", "50000 100000\n"),
            ])
        };
        assert_eq!(group("1073741824\n", "max\n", "max\n"), (1024, Some(500)));
        assert_eq!(group("1073741824\n", "max\n", "419430400\n"), (400, Some(500)));
        assert_eq!(group("1073741824\n", "314572800\n", "419430400\n"), (300, Some(500)));
    }

    /// A container whose own group is mounted as the top, with or without a name space for groups.
    #[test]
    fn a_mount_that_shows_a_part_only_is_understood() {
        let mount = "8 7 0:3 /docker/abc /sys/fs/cgroup rw - cgroup2 cgroup rw\n";
        for (own, mount) in
            [("0::/docker/abc\n", mount), ("0::/\n", V2), ("0::/\n", mount), ("0::/../x\n", V2)]
        {
            let files = [
                ("proc/self/cgroup", own),
                ("proc/self/mountinfo", mount),
                ("sys/fs/cgroup/memory.max", "419430400\n"),
                ("sys/fs/cgroup/cpu.max", "150000 100000\n"),
            ];
            assert_eq!(limits(&files), (400, Some(1500)), "{own} {mount}");
        }
    }

    #[test]
    fn both_versions_side_by_side_are_read() {
        let mounts = "\
            31 30 0:27 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n\
            32 30 0:28 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n\
            33 30 0:29 /a\\040b /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n";
        let files = [
            ("proc/self/cgroup", "4:memory:/a b/c\n3:cpu,cpuacct:/d\n1:cpuset:/\n0::/e\n"),
            ("proc/self/mountinfo", mounts),
            ("sys/fs/cgroup/unified/e/memory.max", "max\n"),
            ("sys/fs/cgroup/memory/c/memory.limit_in_bytes", "9223372036854771712\n"),
            ("sys/fs/cgroup/memory/c/memory.stat", "cache 5\nhierarchical_memory_limit 209715200\n"),
            ("sys/fs/cgroup/cpu,cpuacct/d/cpu.cfs_quota_us", "-1\n"),
            ("sys/fs/cgroup/cpu,cpuacct/d/cpu.cfs_period_us", "100000\n"),
            ("sys/fs/cgroup/cpu,cpuacct/cpu.cfs_quota_us", "300000\n"),
            ("sys/fs/cgroup/cpu,cpuacct/cpu.cfs_period_us", "100000\n"),
        ];
        assert_eq!(limits(&files), (200, Some(3000)));
    }

    #[test]
    fn a_part_of_a_processor_is_one() {
        let limits = |cpu_millis| Limits { memory_bytes: 0, cpu_millis };
        assert_eq!([Some(500), Some(2500), None].map(|millis| limits(millis).cpus(8)), [1, 2, 8]);
        assert_eq!((limits(Some(64_000)).cpus(8), limits(None).cpus(0)), (8, 1));
    }

    #[test]
    fn pages_of_files_are_available_unless_they_are_locked() {
        let files = [
            ("proc/meminfo", "MemTotal: 9000000 kB\nMemAvailable:    8000000 kB\n"),
            ("proc/self/cgroup", "0::/a\n"),
            ("proc/self/mountinfo", V2),
            ("sys/fs/cgroup/a/memory.max", "1000000\n"),
            ("sys/fs/cgroup/a/memory.current", "900000\n"),
            (
                "sys/fs/cgroup/a/memory.stat",
                "anon 100000\ninactive_file 200000\nactive_file 300000\nunevictable 300000\n",
            ),
        ];
        assert_eq!(available_under(root(&files).path()), 600_000);
        assert_eq!(available_under(root(&files[..1]).path()), 8_000_000 << 10);
    }
}
