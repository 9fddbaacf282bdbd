//! A crash between any two durable steps, and between any two writes.

use std::io::ErrorKind;

use testkit::disk::{Fault, SimDisk, block_on};

use super::{GROUP, Items, build, id, manifest, names, open};
use crate::{FileStream, Folder, Manifest};

fn items(tag: u8) -> Items {
    (0..12u8).map(|number| (vec![number], vec![tag; 100_000])).collect()
}

/// The life of two saves. The "log" is the list of manifests whose record was synced.
async fn two_saves(folder: &Folder<SimDisk>, log: &mut Vec<Manifest>) -> Result<(), crate::SnapshotError> {
    for (index, tag) in [(10, 1), (20, 2)] {
        let finished = build(folder, id(index), &items(tag)).await?;
        let manifest = manifest(id(index), &[&finished]);
        log.push(manifest.clone());
        folder.publish(&manifest);
        drop(finished);
        folder.collect().await?;
    }
    Ok(())
}

#[test]
fn the_newest_durable_record_names_a_sound_file_after_any_crash() {
    let whole = SimDisk::new();
    let (folder, _) = open(&whole, &[]);
    block_on(two_saves(&folder, &mut Vec::new())).unwrap();
    let operations = whole.operations();
    assert!(operations > 16, "{operations} steps");

    for crash in 1..operations {
        for seed in 0..testkit::needs::size(3, 8) {
            let disk = SimDisk::new();
            let (folder, _) = open(&disk, &[]);
            disk.cut_power_after(crash - 1);
            let mut log = Vec::new();
            let outcome = block_on(two_saves(&folder, &mut log));
            assert!(outcome.is_err(), "crashed at {crash}");

            match seed {
                0 | 1 => disk.crash_keeping(seed == 1),
                _ => disk.crash(seed << 32 | crash),
            }
            check_after_crash(&disk, log.last(), &format!("crash at {crash}, seed {seed}"));
        }
    }
}

fn check_after_crash(disk: &SimDisk, newest: Option<&Manifest>, context: &str) {
    let live: Vec<Manifest> = newest.cloned().into_iter().collect();
    let (folder, report) = open(disk, &live);
    assert!(report.missing.is_empty(), "{context}: {:?}", report.missing);
    let named: Vec<String> = live.iter().flat_map(Manifest::files).map(|run| run.name.file_name()).collect();
    assert_eq!(names(disk), named, "{context}: nothing but the live file is left");
    for reference in live.iter().flat_map(Manifest::files) {
        block_on(async {
            let mut file = FileStream::open(disk, &folder.path(reference.name)).await.expect(context);
            file.expect(reference).expect(context);
            file.verify().await.expect(context);
        });
    }
    // And the life goes on.
    let finished = block_on(build(&folder, id(30), &items(3))).expect(context);
    folder.publish(&manifest(id(30), &[&finished]));
    drop(finished);
    block_on(folder.collect()).expect(context);
    assert_eq!(names(disk), [folder.manifest(GROUP).expect(context).runs[0][0].name.file_name()]);
}

/// A large file is synced while it is written, and a disk says only once that it lost something.
#[test]
fn a_sync_that_fails_long_before_the_end_gives_the_file_up() {
    let disk = SimDisk::new();
    let (folder, _) = open(&disk, &[]);
    let items: Items = (0..4).map(|number| (vec![number], vec![number; 12 << 20])).collect();
    disk.fail_next(Fault::Sync, ErrorKind::TimedOut);
    let error = block_on(build(&folder, id(10), &items)).unwrap_err().to_string();
    assert!(error.contains("sync") && error.contains("timed out"), "{error}");
    assert!(block_on(build(&folder, id(20), &items)).is_ok());
}

#[test]
fn a_failed_operation_gives_the_file_up_and_harms_no_other() {
    let whole = SimDisk::new();
    let (folder, _) = open(&whole, &[]);
    drop(block_on(build(&folder, id(10), &items(1))).unwrap());
    let operations = whole.operations();
    for failing in 0..operations - 1 {
        let disk = SimDisk::new();
        let (folder, _) = open(&disk, &[]);
        let kept = block_on(build(&folder, id(5), &items(5))).unwrap();
        disk.cut_power_after(failing);
        assert!(block_on(build(&folder, id(10), &items(1))).is_err(), "operation {failing} fails");
        disk.cut_power_after(u64::MAX);
        block_on(folder.collect()).unwrap();
        assert_eq!(names(&disk), [kept.reference.name.file_name()], "operation {failing} fails");
    }
}
