//! Nodes whose process may use less memory than the machine has.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use testkit::client::Value;
use testkit::needs;
use testkit::process::{Cluster, Options, Place};

const PATIENCE: Duration = Duration::from_secs(60);
const LIMIT_BYTES: u64 = 256 << 20;
const VALUE_BYTES: usize = 100_000;
/// More than the process may have.
const KEYS: usize = 3500;

/// A control group with a limit of memory, removed at the end.
pub struct Limited(PathBuf);

impl Limited {
    /// In whichever version of control groups rules memory here. `None`: none can be made, and the test skips.
    pub fn new(bytes: u64) -> Option<Limited> {
        static MADE: AtomicU32 = AtomicU32::new(0);
        let name = format!("ringraft-test-{}-{}", std::process::id(), MADE.fetch_add(1, Ordering::Relaxed));
        let places = [("/sys/fs/cgroup/memory", "memory.limit_in_bytes"), ("/sys/fs/cgroup", "memory.max")];
        let limited = places.into_iter().find_map(|(parent, limit)| {
            let dir = Path::new(parent).join(&name);
            fs::create_dir(&dir).ok()?;
            let group = Limited(dir);
            fs::write(group.0.join(limit), bytes.to_string()).ok()?;
            Some(group)
        });
        if limited.is_none() {
            needs::skip("control-groups", "no control group can be made that limits memory");
        }
        limited
    }

    /// The place of a node that runs in this group.
    pub fn place(&self) -> Place {
        let enter = format!("echo $$ >{}/cgroup.procs && exec \"$0\" \"$@\"", self.0.display());
        Place { before: ["/bin/sh".into(), "-c".into(), enter].into(), ..Place::default() }
    }
}

impl Drop for Limited {
    fn drop(&mut self) {
        let _busy = fs::remove_dir(&self.0);
    }
}

#[test]
fn a_node_lives_and_starts_again_within_the_memory_of_its_container() {
    if needs::is_left_to_long_run() {
        return;
    }
    let Some(limited) = Limited::new(LIMIT_BYTES) else { return };
    let options = Options { nodes: 1, groups: Some(4), places: vec![limited.place()], ..Options::default() };
    let mut cluster = Cluster::start(&options).expect("a node starts");
    cluster.wait_leaders(PATIENCE).expect("it leads");
    let mut client = cluster.client(1).expect("it takes clients");
    for key in 0..KEYS {
        let stored = client.call(&[b"SET", key.to_string().as_bytes(), &[b'x'; VALUE_BYTES]]);
        assert_eq!(stored.expect("the node lives"), Value::Simple("OK".into()), "key {key}");
    }
    cluster.kill(1);
    cluster.start_node(1).expect("it starts again");
    cluster.wait_leaders(PATIENCE).expect("it leads again");
    let mut client = cluster.client(1).expect("it takes clients");
    crate::served::assert_counts(&mut client, KEYS);
    drop(cluster);
}
