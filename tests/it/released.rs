//! What was released opens whole in every later build: data directories and backups.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

use std::fs;
use std::time::Duration;

use ringraft::Level;
use ringraft_tests::released::{Archive, Contents, FIRST, SECOND};
use testkit::client::Client;
use testkit::needs;
use testkit::process::{Cluster, Options, data_dir};

use crate::backups;

const PATIENCE: Duration = Duration::from_secs(60);

/// Compares through every node, or in the short form through the last one.
fn has_all(cluster: &Cluster, contents: &Contents, when: &str) {
    cluster.wait_leaders(PATIENCE).unwrap();
    let last = cluster.ids().last();
    for id in cluster.ids().filter(|id| needs::is_long() || Some(*id) == last) {
        let mut client = Client::connect(cluster.address(id), PATIENCE).unwrap();
        assert_eq!(contents.compare(&mut client), Ok(()), "node {id}, {when}");
    }
}

/// Unpacks an archive's nodes into `dir`, and returns the options that start them.
pub fn unpacked(archive: &Archive, dir: &std::path::Path) -> Options {
    let unpacked = archive.unpack(dir).unwrap();
    let nodes = u16::try_from(fs::read_dir(&unpacked).unwrap().count()).unwrap();
    for id in 1..=nodes {
        fs::rename(unpacked.join(format!("n{id}")), dir.join(format!("node-{id}"))).unwrap();
    }
    let is_shard = |entry: &fs::DirEntry| entry.file_name().to_string_lossy().starts_with("shard-");
    let of_one = fs::read_dir(dir.join("node-1")).unwrap().flatten();
    let shards = u16::try_from(of_one.filter(is_shard).count()).unwrap();
    // A long deadline: the first read waits for the replay of the log.
    let args = vec!["--deadline".to_owned(), "30s".to_owned()];
    Options {
        nodes,
        shards,
        args,
        dir: Some(dir.to_path_buf()),
        has_small_segments: false,
        ..Options::default()
    }
}

/// Starts an archive's nodes. Its log must replay to the same state at the release's level and at the newest,
/// and its keys must come through slot moves.
/// The short form starts a cluster of several nodes only once.
fn open(archive: &Archive) {
    let (name, contents) = (&archive.name, archive.contents().unwrap());
    let dir = data_dir().unwrap();
    let options = unpacked(archive, dir.path());
    let mut cluster = Cluster::start(&options).unwrap();
    has_all(&cluster, &contents, &format!("{name} after the first start"));
    if options.nodes > 1 && !needs::is_long() {
        return;
    }

    crate::upgrade::raise_to(&cluster, Level::NEWEST.0);
    cluster.kill_all();
    cluster.start_all().unwrap();
    has_all(&cluster, &contents, &format!("{name} after a kill at the newest level"));

    crate::groups::split_and_merge(&cluster);
    cluster.ids().for_each(|id| assert!(cluster.stop(id).unwrap().success()));
    cluster.start_all().unwrap();
    has_all(&cluster, &contents, &format!("{name} after a split, a merge and a planned stop"));
}

fn restore(archive: &Archive) {
    let dir = data_dir().unwrap();
    let backup = archive.unpack(dir.path()).unwrap();
    let cluster = backups::start(Options { nodes: 1, ..Options::default() });
    backups::succeeded(&backups::restore(cluster.address(1), &backup, &[]));
    has_all(&cluster, &archive.contents().unwrap(), &format!("{} after the restore", archive.name));
}

fn check(archives: &[Archive]) {
    for archive in archives {
        if archive.is_backup() {
            restore(archive)
        } else {
            open(archive)
        }
        println!("{} is whole", archive.name);
    }
}

/// A log of 0.2.0 among them has entries whose effect depends on that release's limit on replies.
#[test]
fn the_archives_of_the_repository_open_whole() {
    if needs::program("xz").is_some() {
        check(&FIRST.small_archives());
        check(&SECOND.small_archives());
    }
}

#[test]
fn the_large_archives_of_the_first_release_open_whole() {
    if needs::is_left_to_long_run() {
        return;
    }
    check(&FIRST.large_archives().unwrap_or_default());
}

#[test]
fn the_large_archives_of_the_second_release_open_whole() {
    if needs::is_left_to_long_run() {
        return;
    }
    check(&SECOND.large_archives().unwrap_or_default());
}
