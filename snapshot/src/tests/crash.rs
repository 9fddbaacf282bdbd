//! A crash between any two durable steps, and between any two writes.

use std::path::Path;

use super::{DIR, GROUP, Items, build, id, manifest, open};
use crate::tests::fake_disk::{FakeDisk, run};
use crate::{FileStream, Folder, Manifest};

fn items(tag: u8) -> Items {
    (0..12u8).map(|number| (vec![number], vec![tag; 100_000])).collect()
}

/// The life of two saves. The "log" is the list of manifests whose record was synced.
async fn two_saves(folder: &Folder<FakeDisk>, log: &mut Vec<Manifest>) -> Result<(), crate::SnapshotError> {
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

pub fn generator(seed: u64) -> impl FnMut() -> bool {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state >> 33 & 1 == 1
    }
}

#[test]
fn the_newest_durable_record_names_a_sound_file_after_any_crash() {
    let whole = FakeDisk::default();
    let (folder, _) = open(&whole, &[]);
    run(two_saves(&folder, &mut Vec::new())).unwrap();
    let operations = whole.operations();
    assert!(operations > 16, "{operations} steps");

    for crash in 1..operations {
        for seed in 0..testkit::needs::size(3, 8) {
            let disk = FakeDisk::default();
            let (folder, _) = open(&disk, &[]);
            disk.crash_after(crash - 1);
            let mut log = Vec::new();
            let outcome = run(two_saves(&folder, &mut log));
            assert!(outcome.is_err(), "crashed at {crash}");

            let (lose, keep) = (seed == 0, seed == 1);
            let mut coin = generator(seed);
            let disk = disk.after_crash(|| keep || (!lose && coin()));
            check_after_crash(&disk, log.last(), &format!("crash at {crash}, seed {seed}"));
        }
    }
}

fn check_after_crash(disk: &FakeDisk, newest: Option<&Manifest>, context: &str) {
    let live: Vec<Manifest> = newest.cloned().into_iter().collect();
    let (folder, report) = open(disk, &live);
    assert!(report.missing.is_empty(), "{context}: {:?}", report.missing);
    let named: Vec<String> = live.iter().flat_map(Manifest::files).map(|run| run.name.file_name()).collect();
    assert_eq!(disk.names(Path::new(DIR)), named, "{context}: nothing but the live file is left");
    for reference in live.iter().flat_map(Manifest::files) {
        run(async {
            let mut file = FileStream::open(disk, &folder.path(reference.name)).await.expect(context);
            file.expect(reference).expect(context);
            file.verify().await.expect(context);
        });
    }
    // And the life goes on.
    let finished = run(build(&folder, id(30), &items(3))).expect(context);
    folder.publish(&manifest(id(30), &[&finished]));
    drop(finished);
    run(folder.collect()).expect(context);
    assert_eq!(
        disk.names(Path::new(DIR)),
        [folder.manifest(GROUP).expect(context).runs[0][0].name.file_name()]
    );
}

/// A large file is synced while it is written, and a disk says only once that it lost something.
#[test]
fn a_sync_that_fails_long_before_the_end_gives_the_file_up() {
    let disk = FakeDisk::default();
    let (folder, _) = open(&disk, &[]);
    let items: Items = (0..4).map(|number| (vec![number], vec![number; 12 << 20])).collect();
    disk.fail_next_sync();
    let error = run(build(&folder, id(10), &items)).unwrap_err().to_string();
    assert!(error.contains("sync") && error.contains("what was written is gone"), "{error}");
    assert!(run(build(&folder, id(20), &items)).is_ok());
}

#[test]
fn a_failed_operation_gives_the_file_up_and_harms_no_other() {
    let whole = FakeDisk::default();
    let (folder, _) = open(&whole, &[]);
    drop(run(build(&folder, id(10), &items(1))).unwrap());
    let operations = whole.operations();
    for failing in 0..operations - 1 {
        let disk = FakeDisk::default();
        let (folder, _) = open(&disk, &[]);
        let kept = run(build(&folder, id(5), &items(5))).unwrap();
        disk.crash_after(failing);
        assert!(run(build(&folder, id(10), &items(1))).is_err(), "operation {failing} fails");
        disk.crash_after(usize::MAX);
        run(folder.collect()).unwrap();
        assert_eq!(
            disk.names(Path::new(DIR)),
            [kept.reference.name.file_name()],
            "operation {failing} fails"
        );
    }
}
