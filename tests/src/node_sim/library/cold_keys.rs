//! A map whose keys are on the disk alone.

use fastrand::Rng;
use ringraft::Map;
use ringraft::map::MapMachine;

use super::{Programs, program};
use crate::core_sim::trace::Trace;
use crate::node_sim::script::Script;

/// A write of one program and a read of another wait for the leader's disk. The calls of the third pass them.
/// The writer loses its links meanwhile, and its fence passes them too.
pub fn cold_calls_hold_up_only_their_program(mut random: Rng, trace: Trace) {
    let mut programs = Programs::of(Script::begin(random.fork(), trace, 3, |profile| {
        profile.program = Some(program::<MapMachine>);
        (profile.links.lost_per_mille, profile.state_bytes_max, profile.mapped_bytes_max) = (0, 0, 0);
        (profile.segment_bytes, profile.log_bytes_max) = (2 << 20, 64 << 20);
    }));
    programs.pass(1_000_000);
    let leader = programs.find("a leader", |programs| programs.script.leader());
    let first = random.usize(..3);
    let [writer, reader, warm] = [0, 1, 2].map(|next| Map::new(programs.group((first + next) % 3)));
    let near = Map::new(programs.group(leader));
    let value = Vec::from_iter((0..9000).map(|_| random.u8(..)));
    for keys in [0..20, 20..40] {
        for key in keys {
            programs.finish(leader, near.put([key], value.clone())).expect("no fault is made");
        }
        programs.script.save(leader);
        programs.pass(1_000_000);
    }
    programs.finish(first, warm.put("hot", "old")).expect("no fault is made");
    programs.finish(first, reader.get("hot")).expect("no fault is made");

    let thaw_us = programs.script.now_us() + 900_000;
    programs.script.disk(leader).freeze_reads_until(thaw_us);
    let cold = (writer.compare_and_set([3], Some(&value), Some(b"new")), writer.get([3]), reader.get([9]));
    programs.pass(40_000);
    let hot = programs.finish(first, async move { warm.put("hot", "new").await.and(warm.get("hot").await) });
    let has_passed = hot.is_ok_and(|hot| hot == Some("new".into())) && programs.script.now_us() < thaw_us;
    programs.script.claim(has_passed, "the warm calls have waited");

    if first != leader {
        runtime::probe::take_marks();
        programs.script.reset_links(first);
        programs.pass(thaw_us - programs.script.now_us() - 10_000);
        programs
            .script
            .claim(runtime::probe::take_marks().contains_key("request.fenced"), "the fence has waited");
    }
    let answers = programs.finish(first, async { (cold.0.await.ok(), cold.1.await.ok(), cold.2.await.ok()) });
    programs.script.claim(programs.script.now_us() >= thaw_us, "no key was cold");
    let expected = (Some(true), Some(Some("new".into())), Some(Some(value)));
    programs.script.claim(answers == expected, "the cold calls have wrong answers");
}
