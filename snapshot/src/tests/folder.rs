//! What is kept and what goes.

use std::path::Path;

use testkit::disk::{SimDisk, block_on};

use super::{DIR, GROUP, Items, build, id, manifest, names, open};
use crate::{Builder, Refused, Stage, Use};

fn items() -> Items {
    vec![(b"k".to_vec(), b"v".to_vec())]
}

#[test]
fn what_is_used_or_live_is_never_deleted() {
    let disk = SimDisk::new();
    let (folder, _) = open(&disk, &[]);
    let first = block_on(build(&folder, id(10), &items())).unwrap();
    let name = first.reference.name;
    assert_eq!(block_on(folder.collect()).unwrap(), 0, "finished and held");
    folder.publish(&manifest(id(10), &[&first]));
    drop(first);
    assert_eq!(block_on(folder.collect()).unwrap(), 0, "live");

    let (sending, serving) =
        (folder.hold(name, Use::Sending).unwrap(), folder.hold(name, Use::Serving).unwrap());
    let second = block_on(build(&folder, id(20), &items())).unwrap();
    folder.publish(&manifest(id(20), &[&second]));
    assert_eq!(block_on(folder.collect()).unwrap(), 0, "superseded and used");
    let status = folder.status();
    assert_eq!((status[0].name, status[0].live), (name, false));
    assert_eq!(status[0].uses, [Use::Sending, Use::Serving]);
    assert_eq!((status[1].live, status[1].uses.as_slice()), (true, &[Use::Building][..]));
    drop(serving);
    assert_eq!(block_on(folder.collect()).unwrap(), 0, "still used once");
    drop(sending);
    assert_eq!(block_on(folder.collect()).unwrap(), 1);
    assert_eq!(folder.hold(name, Use::Serving).unwrap_err(), Refused::Unknown(name));
    assert_eq!(names(&disk), ["g3-i20-t7-b0.run"]);
    assert_eq!(folder.manifest(GROUP).unwrap().id, id(20));

    folder.forget(GROUP);
    drop(second);
    assert_eq!(block_on(folder.collect()).unwrap(), 1);
    assert!(names(&disk).is_empty() && folder.status().is_empty());
}

#[test]
fn what_was_given_up_goes() {
    let disk = SimDisk::new();
    let (folder, _) = open(&disk, &[]);
    let slot = folder.begin_build(GROUP, id(10)).unwrap();
    let builder = block_on(Builder::create(slot, super::spec())).unwrap();
    assert_eq!(folder.status()[0].stage, Stage::Building);
    assert_eq!(block_on(folder.collect()).unwrap(), 0);
    drop(builder);
    drop(folder.begin_receive(GROUP, id(11)).unwrap());
    drop(block_on(build(&folder, id(12), &items())).unwrap());
    assert_eq!(names(&disk), ["g3-i10-t7-b0.run.tmp", "g3-i12-t7-b0.run"]);
    assert_eq!(block_on(folder.collect()).unwrap(), 2, "and one that never was a file");
    assert!(names(&disk).is_empty() && folder.status().is_empty());
}

#[test]
fn names_are_given_once() {
    let disk = SimDisk::new();
    let (folder, _) = open(&disk, &[]);
    let first = block_on(build(&folder, id(10), &items())).unwrap();
    let slot = folder.begin_receive(GROUP, id(10)).unwrap();
    assert_eq!((first.reference.name.build, slot.name().build), (0, 1));
    assert_eq!(folder.begin_build(GROUP, id(9)).unwrap().name().build, 0);
    folder.publish(&manifest(id(10), &[&first]));
    drop((first, slot));
    let (folder, report) = open(&disk, &[folder.manifest(GROUP).unwrap()]);
    assert!(disk.take_removed().is_empty() && report.missing.is_empty());
    assert_eq!(folder.begin_build(GROUP, id(10)).unwrap().name().build, 1);
}

#[test]
fn a_named_file_that_is_missing_is_reported_and_its_name_not_reused() {
    let disk = SimDisk::new();
    let (folder, _) = open(&disk, &[]);
    let first = block_on(build(&folder, id(10), &items())).unwrap();
    let manifest = manifest(id(10), &[&first]);
    let (folder, report) = open(&SimDisk::new(), std::slice::from_ref(&manifest));
    assert_eq!(report.missing, [first.reference.name]);
    assert_eq!(folder.begin_build(GROUP, id(10)).unwrap().name().build, 1);
    assert!(folder.hold(first.reference.name, Use::Installing).is_err());
}

#[test]
fn limits_hold() {
    let disk = SimDisk::new();
    let (folder, _) = open(&disk, &[]);
    let slots = (folder.begin_build(GROUP, id(1)).unwrap(), folder.begin_build(GROUP, id(2)).unwrap());
    let refused = folder.begin_build(GROUP, id(3)).unwrap_err();
    assert_eq!(refused, Refused::Busy { usage: Use::Building, running: 2 });
    let receives: Vec<_> = (0..4).map(|index| folder.begin_receive(GROUP, id(index)).unwrap()).collect();
    assert!(folder.begin_receive(GROUP, id(3)).is_err());
    drop((slots, receives));
    let file = block_on(build(&folder, id(4), &items())).unwrap();
    let sends: Vec<_> = (0..4).map(|_| folder.hold(file.reference.name, Use::Sending).unwrap()).collect();
    assert!(folder.hold(file.reference.name, Use::Sending).is_err());
    drop(sends);
    assert!(folder.hold(file.reference.name, Use::Sending).is_ok());
}

#[test]
fn only_our_leftovers_are_removed_after_a_start() {
    let disk = SimDisk::new();
    let ours = ["g3-i1-t1-b0.run", "g3-i2-t1-b0.run.tmp", "g3-i2-t1-b1.run.part", "g3-i1-t1-b0.run.tmp"];
    for name in ours.into_iter().chain(["README", "g3.run"]) {
        disk.put(&Path::new(DIR).join(name), b"x");
    }
    let (folder, report) =
        block_on(crate::Folder::open(disk.clone(), Path::new(DIR), &[], Default::default())).unwrap();
    assert_eq!(report.strangers, ["README", "g3.run"]);
    assert_eq!(block_on(folder.collect()).unwrap(), 3);
    assert_eq!(names(&disk), ["README", "g3.run"]);
}

#[test]
#[should_panic(expected = "published before it was complete")]
fn publishing_what_is_not_durable_is_a_bug() {
    let disk = SimDisk::new();
    let (folder, _) = open(&disk, &[]);
    let first = block_on(build(&folder, id(10), &items())).unwrap();
    let (other, _) = open(&SimDisk::new(), &[]);
    other.publish(&manifest(id(10), &[&first]));
}
