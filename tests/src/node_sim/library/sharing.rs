//! The groups of a map that share one shard.

use fastrand::Rng;
use ringraft::map::MapMachine;
use ringraft::{Batch, GroupId, Map};

use super::{Programs, program};
use crate::core_sim::trace::Trace;
use crate::node_sim::script::Script;

const GROUPS: [GroupId; 3] = [GroupId(1), GroupId(2), GroupId(3)];
/// The batches of each group. Those of all fit into the mailbox of a simulated shard.
const BATCHES: u64 = 330;
/// The paces are compared over this many batches.
const MEASURED: u64 = 50;

/// The applied and the committed index of each group on the first machine.
fn indexes(programs: &mut Programs) -> [(u64, u64); 3] {
    let node = programs.script.world.machines[0].running().expect("no node stops");
    let rafts = GROUPS.map(|group| node.raft(0, group).expect("each node has all groups"));
    rafts.map(|raft| (raft.applied_index().0, raft.committed().0))
}

/// Each group has a long queue of short batches. Those pause between them, so all groups go on at about the same pace.
pub fn busy_groups_take_turns(mut random: Rng, trace: Trace) {
    let mut programs = Programs::of(Script::begin(random.fork(), trace, 3, |profile| {
        profile.program = Some(program::<MapMachine>);
        (profile.groups, profile.work_unit_us, profile.links.lost_per_mille) = (3, 3, 0);
    }));
    programs.pass(3_000_000);
    let first = programs.group(0);
    let maps = GROUPS.map(|group| Map::new(first.sibling(group)));
    let batch = || (0..100).fold(Batch::new(), |batch, key| batch.put([key], ""));
    let answers = Vec::from_iter((0..BATCHES).flat_map(|_| maps.each_ref().map(|map| map.commit(batch()))));
    let before = programs.find("a queue in each group", |programs| {
        Some(indexes(programs))
            .filter(|all| all.iter().all(|(applied, committed)| committed - applied >= 2 * MEASURED))
    });
    let done = programs.find("the first group", |programs| {
        let now = indexes(programs);
        Some([0, 1, 2].map(|at| now[at].0 - before[at].0))
            .filter(|done| done.iter().any(|done| *done >= MEASURED))
    });
    let is_fair = done.iter().all(|done| *done >= MEASURED * 2 / 3);
    programs.script.claim(is_fair, &format!("the groups have applied {done:?} batches"));
    programs.finish(0, async {
        for answer in answers {
            assert_eq!(answer.await, Ok(true));
        }
    });
    programs.end();
}
