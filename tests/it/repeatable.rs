//! Simulated lives, and the loads whose costs are counted, run the same each time.

use ringraft_tests::core_sim::trace::Trace;
use ringraft_tests::costs::{Bench, Load, Role};
use ringraft_tests::node_sim::run;

/// Two runs of a seed do the same, to the last line of their traces.
#[test]
fn the_same_seed_makes_the_same_life() {
    for seed in [1, 5, 33, 126, 258, run::TYPED_FROM] {
        let digest = || {
            let trace = Trace::aloud(1);
            run::seed(seed, &trace).unwrap();
            trace.digest()
        };
        let (first, second) = (digest(), digest());
        assert_eq!(first, second, "seed {seed}");
        assert!(first.0 > 50, "seed {seed} has something to tell: {first:?}");
    }
}

#[test]
fn every_load_takes_the_same_turns_each_time() {
    for (load, name) in Load::ALL {
        let [one, other] = [(); 2].map(|()| {
            let mut turns = 0;
            Bench::warm(load).run(256, Role::All, &mut |turn| {
                turns += 1;
                turn();
            });
            turns
        });
        assert!(one > 0 && one == other, "{name}: {one} and {other} turns");
    }
}
