//! The data of the newest release. `tests/it/released.rs` takes that of all releases through updates and moves.

use ringraft_tests::released::{Archive, FOURTH};
use ringraft_tests::steps::{connect, one_node, restore, start, succeeded, unpacked};
use testkit::process::{Cluster, data_dir};

fn archive(name: &str) -> Archive {
    FOURTH.small_archives().into_iter().find(|archive| archive.name == name).expect("the repository has it")
}

fn assert_holds(cluster: &Cluster, archive: &Archive) {
    let contents = archive.contents().expect("a list of its keys");
    assert_eq!(contents.compare(&mut connect(cluster.address(1))), Ok(()));
}

#[test]
fn a_killed_node_opens_whole() {
    let (killed, dir) = (archive("killed"), data_dir().expect("a directory"));
    assert_holds(&start(unpacked(&killed, dir.path())), &killed);
}

#[test]
fn a_backup_is_restored_whole() {
    let (backup, dir, cluster) = (archive("backup"), data_dir().expect("a directory"), one_node(1));
    succeeded(&restore(cluster.address(1), &backup.unpack(dir.path()).expect("an archive"), &[]));
    assert_holds(&cluster, &backup);
}
