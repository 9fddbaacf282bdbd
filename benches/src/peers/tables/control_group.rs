//! Limits on the CPU and the memory of servers, by control groups of version 1.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// The CPU that a group gets in each period. It is short, so that a held thread acts like a slow core.
const QUOTA_US: u32 = 1000;
const PREFIX: &str = "ringraft-compare-";

/// A group below that of this process. Drop it after its members have ended.
pub(super) struct ControlGroup(PathBuf);

impl ControlGroup {
    fn new(controller: &str) -> Result<ControlGroup> {
        let needs = || {
            format!("this table needs root and the {controller} controller of control groups of version 1")
        };
        let all = std::fs::read_to_string("/proc/self/cgroup")?;
        let mut groups = all.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let (_, own) =
            groups.find(|(names, _)| names.split(',').any(|name| name == controller)).with_context(needs)?;
        let parent = PathBuf::from(format!("/sys/fs/cgroup/{controller}{own}"));
        remove_orphans(&parent);
        let path = parent.join(format!("{PREFIX}{}-{}", std::process::id(), fastrand::u32(..)));
        std::fs::create_dir(&path).with_context(needs)?;
        Ok(ControlGroup(path))
    }

    fn with(self, name: &str, value: impl Display) -> Result<ControlGroup> {
        let path = self.0.join(name);
        std::fs::write(&path, value.to_string()).with_context(|| path.display().to_string())?;
        Ok(self)
    }

    fn of_cpu(percent: u32) -> Result<ControlGroup> {
        ControlGroup::new("cpu")?
            .with("cpu.cfs_period_us", QUOTA_US * 100 / percent)?
            .with("cpu.cfs_quota_us", QUOTA_US)
    }

    /// Holds a thread to a percentage of a core.
    pub(super) fn hold_thread(thread: u32, percent: u32) -> Result<ControlGroup> {
        ControlGroup::of_cpu(percent)?.with("tasks", thread)
    }

    pub(super) fn hold_process(process: u32, percent: u32) -> Result<ControlGroup> {
        ControlGroup::of_cpu(percent)?.with("cgroup.procs", process)
    }

    /// A limit that also counts the page cache.
    pub(super) fn of_memory(mib: u64) -> Result<ControlGroup> {
        ControlGroup::new("memory")?.with("memory.limit_in_bytes", mib << 20)
    }

    /// The words before a command that is to start in this group.
    pub(super) fn launcher(&self) -> Vec<String> {
        let members = self.0.join("cgroup.procs").display().to_string();
        vec!["sh".into(), "-c".into(), r#"echo 0 > "$0" && exec "$@""#.into(), members]
    }
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        // The kernel's workers of a ring outlive the thread of this process that has made them.
        let left = std::fs::read_to_string(self.0.join("tasks")).unwrap_or_default();
        left.lines().for_each(|thread| drop(std::fs::write(self.0.with_file_name("tasks"), thread)));
        if let Err(error) = std::fs::remove_dir(&self.0) {
            eprintln!("{} stays: {error}", self.0.display());
        }
    }
}

/// Removes the groups that interrupted runs have left behind.
fn remove_orphans(parent: &Path) {
    for group in std::fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = group.file_name();
        let owner = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.split_once('-'));
        if owner.is_some_and(|(process, _)| !Path::new("/proc").join(process).exists()) {
            drop(ControlGroup(group.path()));
        }
    }
}
