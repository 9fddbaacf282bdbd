//! The groups of a map that share one shard.

use fastrand::Rng;
use ringraft::map::MapMachine;
use ringraft::{Batch, GroupId, Map};

use super::{Programs, program};
use crate::core_sim::trace::Trace;
use crate::node_sim::script::Script;

const GROUPS: [GroupId; 3] = [GroupId(1), GroupId(2), GroupId(3)];
const BATCHES: u64 = 400;

fn applied(programs: &mut Programs) -> [u64; 3] {
    let node = programs.script.world.machines[0].running().expect("no node stops");
    GROUPS.map(|group| node.raft(0, group).expect("each node has all groups").applied_index().0)
}

/// Each group has a long queue of short batches. Those pause between them, so all groups go on at about the same pace.
pub fn busy_groups_take_turns(mut random: Rng, trace: Trace) {
    let mut programs = Programs::of(Script::begin(random.fork(), trace, 3, |profile| {
        profile.program = Some(program::<MapMachine>);
        (profile.groups, profile.work_unit_us, profile.links.lost_per_mille) = (3, 1, 0);
    }));
    programs.pass(3_000_000);
    let (first, before) = (programs.group(0), applied(&mut programs));
    let maps = GROUPS.map(|group| Map::new(first.sibling(group)));
    let batch = || (0..100).fold(Batch::new(), |batch, key| batch.put([key], ""));
    let answers = Vec::from_iter((0..BATCHES).flat_map(|_| maps.each_ref().map(|map| map.commit(batch()))));
    let done = programs.find("three quarters of one queue", |programs| {
        let now = applied(programs);
        let done = [0, 1, 2].map(|at| now[at] - before[at]);
        done.iter().any(|done| *done >= BATCHES * 3 / 4).then_some(done)
    });
    let is_fair = done.iter().all(|done| (BATCHES / 2..BATCHES).contains(done));
    programs.script.claim(is_fair, &format!("the groups have applied {done:?} batches"));
    programs.finish(0, async {
        for answer in answers {
            assert_eq!(answer.await, Ok(true));
        }
    });
    programs.end();
}
