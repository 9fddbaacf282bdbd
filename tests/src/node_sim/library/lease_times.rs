//! The end of a lease, held against the true time.

use std::time::Duration;

use fastrand::Rng;
use ringraft::Map;
use ringraft::map::MapMachine;

use super::{NODES, Programs, program};
use crate::core_sim::trace::Trace;
use crate::core_sim::violation::require;
use crate::node_sim::clock_scripts::delay_messages;
use crate::node_sim::expiring::Expiring;
use crate::node_sim::script::Script;

/// It outlasts the delays, and ends before the clocks are compared again.
const LEASE_MS: u64 = 6500;

/// With true clocks, an abandoned lease ends exactly on time, whatever delays its group's messages.
pub fn a_lease_ends_on_time(mut random: Rng, trace: Trace) {
    let mut programs = Programs::of(Script::begin(random.fork(), trace, 3, |profile| {
        profile.program = Some(program::<MapMachine>);
        (profile.has_true_clocks, profile.links.lost_per_mille) = (true, 0);
    }));
    for _ in 0..4 {
        let machine = random.usize(..NODES);
        let (map, sent_us) = (Map::new(programs.group(machine)), programs.script.now_us());
        let holder = map.clone();
        programs.finish(machine, async move {
            let lease = holder.lease(Duration::from_millis(LEASE_MS)).await.expect("no fault has begun");
            holder.put_leased("key", "", &lease).await.expect("no fault has begun");
            lease.abandon();
        });
        let written_us = (sent_us, Some(programs.script.now_us()));
        let key = Expiring { key: b"key".into(), lives_ms: LEASE_MS, written_us };
        delay_messages(&mut programs.script, &mut random);
        programs.pass(5_500_000);
        programs.script.heal();
        let mut is_there = true;
        while is_there {
            let (reader, asked_us) = (map.clone(), programs.script.now_us());
            let Ok(value) = programs.finish(machine, async move { reader.get("key").await }) else {
                continue;
            };
            let read_us = (asked_us, programs.script.now_us());
            is_there = value.is_some();
            require!(
                key.must_be_there(read_us, 0) != Some(!is_there),
                "expiry",
                "a key that was leased at {written_us:?} is {value:?} at {read_us:?}"
            );
        }
    }
    programs.end();
}
