//! Watches of a map at a node whose replica lags.

use std::sync::mpsc;

use fastrand::Rng;
use ringraft::Map;
use ringraft::map::MapMachine;

use super::{NODES, Programs, program};
use crate::core_sim::trace::Trace;

/// A watch gets each change once and in order, while the disk of its node is full and after it has room
/// again.
pub fn a_watch_passes_a_replica_that_lags(mut random: Rng, trace: Trace) {
    let mut programs = Programs::begin(&mut random, trace, program::<MapMachine>);
    programs.pass(3_000_000);
    let leader = programs.find("a leader", |programs| programs.script.leader());
    let (follower, (sender, changed)) = ((leader + 1) % NODES, mpsc::channel());
    let mut watch = Map::new(programs.group(follower)).watch("k", 0);
    programs.tasks[follower].spawn(async move {
        while let Ok(event) = watch.recv().await {
            event.changes.into_iter().for_each(|(key, _)| drop(sender.send(key)));
        }
    });
    let (map, disk) = (Map::new(programs.group(leader)), programs.script.disk(follower).clone());
    for (phase, capacity) in [None, Some(disk.used_bytes()), None].into_iter().enumerate() {
        disk.set_capacity(capacity);
        programs.pass(2_000_000);
        let keys = Vec::from_iter((0..40).map(|key| format!("k{phase}.{key}").into_bytes()));
        for key in &keys {
            let written = programs.finish(leader, map.put(key.clone(), [0; 7000]));
            programs.script.claim(written.is_ok(), &format!("a write fails: {written:?}"));
        }
        programs.pass(12_000_000);
        let seen = Vec::from_iter(changed.try_iter());
        programs
            .script
            .claim(seen == keys, &format!("the watch has {} of 40 changes of phase {phase}", seen.len()));
    }
    programs.end();
}
