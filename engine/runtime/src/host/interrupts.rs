//! Which cores take the interrupts of a disk.
//!
//! A disk with fewer queues than there are cores reports to some cores only. A shard on another core needs that core's help twice for
//! each sync, and disturbs what runs there.

use std::{collections::BTreeMap, fs, os::unix::fs::MetadataExt, path::Path};

/// A core that has taken less than this part of the busiest core's interrupts does not serve the disk.
const SHARE_MIN: u64 = 100;

/// Moves those of `cpus` to the front that take the interrupts of the disk below `dir`. Nothing moves if the system does not tell them.
pub fn prefer_cpus_of_disk(cpus: &mut [usize], dir: &Path) {
    if let Ok(device) = fs::metadata(dir).map(|found| found.dev()) {
        let device = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
        prefer(cpus, Path::new("/sys"), &device);
    }
}

fn prefer(cpus: &mut [usize], sysfs: &Path, device: &str) {
    let counts = counts_by_cpu(sysfs, device).unwrap_or_default();
    let least = counts.values().max().map_or(0, |most| most / SHARE_MIN);
    cpus.sort_by_key(|cpu| counts.get(cpu).is_none_or(|count| *count <= least));
}

/// The interrupts that each core has taken from the controller of a block device.
fn counts_by_cpu(sysfs: &Path, device: &str) -> Option<BTreeMap<usize, u64>> {
    let device = fs::canonicalize(sysfs.join("dev/block").join(device)).ok()?;
    let interrupts = device.ancestors().find_map(|above| fs::read_dir(above.join("msi_irqs")).ok())?;
    let mut counts = BTreeMap::new();
    for interrupt in interrupts.flatten() {
        let file = sysfs.join("kernel/irq").join(interrupt.file_name()).join("per_cpu_count");
        for (cpu, count) in fs::read_to_string(file).ok()?.trim().split(',').enumerate() {
            *counts.entry(cpu).or_default() += u64::from(count.parse::<u32>().ok()?);
        }
    }
    Some(counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cores_of_a_disk_come_first_and_all_others_keep_their_order() {
        for (queues, expected) in [
            (&["3,0,0,0", "0,0,9000,0"][..], [2, 0, 1, 3]),
            (&["0,500,0,0", "0,0,0,9000"], [1, 3, 0, 2]),
            (&["700,0,0,0", "0,9000,0,0", "0,0,800,0", "0,0,0,900"], [0, 1, 2, 3]),
            (&["no numbers"], [0, 1, 2, 3]),
            (&[], [0, 1, 2, 3]),
        ] {
            let sysfs = tempfile::tempdir().unwrap();
            let make = |path: &str| {
                fs::create_dir_all(sysfs.path().join(path)).unwrap();
                sysfs.path().join(path)
            };
            std::os::unix::fs::symlink(make("pci/block/vda/vda1"), make("dev/block").join("254:1")).unwrap();
            for (number, counts) in queues.iter().enumerate() {
                make(&format!("pci/msi_irqs/{number}"));
                let file = make(&format!("kernel/irq/{number}")).join("per_cpu_count");
                fs::write(file, format!("{counts}\n")).unwrap();
            }
            let mut cpus = [0, 1, 2, 3];
            prefer(&mut cpus, sysfs.path(), "254:1");
            assert_eq!(cpus, expected, "{queues:?}");
        }
    }
}
