//! Compactions in real processes: on another shard's thread through power cuts, and on the files of an earlier release.

use std::collections::BTreeMap;
use std::io::Read;
use std::time::{Duration, Instant};

use ringraft_tests::fuse_disk::{Disk, available};
use ringraft_tests::released::THIRD;
use testkit::client::Value;
use testkit::poll;
use testkit::process::{Cluster, Options, Spec, TempDir, data_dir};

use super::bad_disk::walk;
use super::served::save;
use super::upgrade::wait_level;

const TIMEOUT: Duration = Duration::from_secs(60);
const VALUE_BYTES: usize = 8000;

/// A node with one group on a disk of its own. Fields are dropped in order.
struct Node {
    cluster: Cluster,
    disk: Disk,
    _dir: TempDir,
    /// The number in the value of each key that was acknowledged. With 0 it was deleted.
    keys: BTreeMap<u32, u32>,
}

fn value(number: u32) -> Vec<u8> {
    number.to_le_bytes().repeat(VALUE_BYTES / 4)
}

impl Node {
    fn prepare(shards: u16, disk_bytes: u64) -> Option<Node> {
        let dir = available().then(|| data_dir().unwrap())?;
        let args = "--segment-bytes 2097152 --snapshot-after-mib 1 --state-memory-mib 1"
            .split(' ')
            .map(String::from)
            .collect();
        let cluster = Cluster::prepare(&Options {
            nodes: 1,
            shards,
            groups: Some(1),
            args,
            dir: Some(dir.path().into()),
            ..Options::default()
        })
        .unwrap();
        Some(Node {
            disk: Disk::start(&cluster.data(1), disk_bytes).unwrap(),
            cluster,
            _dir: dir,
            keys: BTreeMap::new(),
        })
    }

    fn start(&mut self) {
        self.cluster.start_all().unwrap();
        self.cluster.wait_leaders(TIMEOUT).unwrap();
    }

    /// Sets keys, and waits while the disk counts as full.
    fn write(&mut self, changes: impl Iterator<Item = (u32, u32)>) {
        let mut client = self.cluster.client(1).unwrap();
        for some in Vec::from_iter(changes).chunks(20) {
            let words =
                Vec::from_iter(some.iter().map(|(key, number)| (key.to_string(), *number, value(*number))));
            let commands = Vec::from_iter(words.iter().map(|(key, number, value)| {
                if *number == 0 {
                    vec![&b"DEL"[..], key.as_bytes()]
                } else {
                    vec![b"SET", key.as_bytes(), value]
                }
            }));
            let is_taken =
                || client.pipeline(&commands).unwrap().iter().all(|reply| reply.error_code().is_none());
            assert!(poll::until(Instant::now() + TIMEOUT, is_taken), "{}", self.cluster.log(1));
            self.keys.extend(some.iter().copied());
        }
    }

    fn check_keys(&self) {
        let mut client = self.cluster.client(1).unwrap();
        for (key, number) in &self.keys {
            let reply = client.pipeline(&[vec![&b"GET"[..], key.to_string().as_bytes()]]).unwrap().remove(0);
            assert!(
                reply == if *number == 0 { Value::Null } else { Value::Bulk(value(*number)) },
                "key {key}"
            );
        }
    }

    /// The sorted files of its keys, complete or not.
    fn files(&self) -> Vec<std::path::PathBuf> {
        walk(&self.cluster.data(1))
            .into_iter()
            .filter(|path| path.to_string_lossy().contains("/snapshots/g1-"))
            .collect()
    }

    /// The size of its files of version 1.
    fn released_bytes(&self) -> u64 {
        let size = |path| {
            let (mut file, mut header) = (std::fs::File::open(path).ok()?, [0; 9]);
            file.read_exact(&mut header).ok().filter(|()| header[8] == 1)?;
            Some(file.metadata().ok()?.len())
        };
        self.files().into_iter().filter_map(size).sum()
    }
}

#[test]
fn the_power_fails_while_another_shard_compacts() {
    let Some(mut node) = Node::prepare(2, 256 << 20) else { return };
    let mut random = fastrand::Rng::with_seed(crate::service::seed());
    node.start();
    for _ in 0..testkit::needs::size(8, 60) {
        // A compaction's files have the entry of an input, and so a build above 0.
        let is_within_step = || {
            node.write((0..20).map(|_| (random.u32(..1500), random.u32(..5) * random.u32(1..1 << 20))));
            node.files()
                .iter()
                .map(|path| path.to_string_lossy())
                .any(|name| name.ends_with(".tmp") && !name.contains("-b0.") && !name.contains("-b1."))
        };
        assert!(poll::until(Instant::now() + TIMEOUT, is_within_step), "no compaction has run");
        node.disk.cut_torn(random.u64(..));
        node.cluster.kill_all();
        node.disk.unmount();
        node.disk.mount();
        node.start();
        node.check_keys();
    }
}

#[test]
fn released_files_are_converted_on_a_disk_that_is_nearly_half_full() {
    const KEYS: u32 = 6400;
    let (Some(program), Some(mut node)) = (THIRD.server(), Node::prepare(1, 224 << 20)) else { return };
    node.cluster.launch_as(1, Spec { program, ..node.cluster.spec(1) }).unwrap();
    node.cluster.wait_ready(1).unwrap();
    node.write((0..KEYS).map(|key| (key, 1)));
    save(&node.cluster);
    node.cluster.kill_all();
    let (data, bytes) = (node.cluster.data(1), node.released_bytes());

    // The earlier release has needed more room. Its files now take 45 % of what the log leaves.
    let disk = rustix::fs::statvfs(&data).unwrap();
    let ballast = std::fs::File::create(data.join("ballast")).unwrap();
    rustix::fs::fallocate(
        ballast,
        rustix::fs::FallocateFlags::empty(),
        0,
        disk.f_bavail * disk.f_frsize - bytes * 55 / 45,
    )
    .unwrap();

    node.start();
    let target = node.cluster.address(1).to_string();
    let upgrade = std::process::Command::new(node.cluster.binary())
        .args(["upgrade", "--to", "4", "--target", &target])
        .output()
        .unwrap();
    assert!(upgrade.status.success(), "{upgrade:?}");
    wait_level(&node.cluster, 4);
    node.write((0..KEYS).step_by(3).map(|key| (key, 2)));
    assert!(poll::until(Instant::now() + TIMEOUT, || node.released_bytes() == 0), "{}", node.cluster.log(1));
    // The earlier release would have called the disk full.
    node.write((KEYS..KEYS * 4 / 3).map(|key| (key, 3)));
    node.check_keys();
}
