//! Scripts that a test plays, and the mutants too: they bring about what random lives seldom do.

use fastrand::Rng;
use raft::{GroupId, NodeId};
use ringraft::Level;
use ringraft::kv::{Command, Condition};
use testkit::client::Value;

use super::operator::Errand;
use super::profile::Profile;
use super::run::live_as;
use super::script::{GROUP, Script};
use super::versions::{Commands, Version};
use super::world::World;
use crate::core_sim::trace::Trace;

/// How long the log of a machine takes: longer than all of what happens meanwhile.
const SLOW_LOG_US: u64 = 4_000_000;
/// How long requests arrive at one node.
const LOAD_US: u64 = 20_000_000;
/// How long a node sleeps: longer than a node needs to leave.
const SLEEP_US: u64 = 30_000_000;

/// The leadership of a group goes to the node where its requests arrive, and stays there. A load that changes nodes every 20 s
/// moves it ever more rarely, until it rests.
pub fn leadership_follows_the_load(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 3, |_| {});
    script.load(2, LOAD_US);
    let leader = script.leader();
    script.claim(leader == Some(2), "the group is led where its requests arrive");
    script.load(2, LOAD_US);
    script.pass(LOAD_US);
    let leader = script.leader();
    script.claim(leader == Some(2), "it stays there");
    let leaders: Vec<_> = (0..20)
        .map(|round| {
            script.load(round % 2, LOAD_US);
            script.leader()
        })
        .collect();
    script
        .claim(leaders[12..].iter().all(|leader| *leader == leaders[12]), &format!("it rests: {leaders:?}"));
    script.end();
}

/// Every node is stopped as planned while clients ask on it, in long pipelines and with large values: what was applied for them they
/// are told before their connections end.
pub fn planned_stops_under_load(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 3, |profile| {
        (profile.clients, profile.pace_us) = (8, 2_000);
        (profile.pipeline_max, profile.value_bytes_max) = (60, 100_000);
        (profile.segment_bytes, profile.log_bytes_max) = (4 << 20, 1 << 30);
    });
    script.begin_clients();
    for machine in [0, 1, 2] {
        script.pass(300_000);
        script.stop(machine);
    }
    script.claim_applied_is_acknowledged();
    script.end();
}

/// A node that was away saves its state, and before the record of that is durable its leader's snapshot takes the state's place. What
/// is known of the older save then must not.
pub fn install_before_a_save_is_recorded(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 3, |profile| profile.state_bytes_max = 0);
    script.put(0, "gone", "later");
    for machine in 0..3 {
        script.wait_holds(machine, "gone", Some("later"));
    }
    let leader = script.leader().expect("the group has just taken a write");
    let away = (leader + 1) % 3;
    script.cut(&[away]);
    let (_, had) = script.log(away);
    script.put(leader, "new", "value");
    script.delete(leader, "gone");
    for (machine, peer) in [(leader, away), (away, leader)] {
        let node = raft::NodeId(script.world.machines[peer].node);
        script.wait("both ends of the connection that has those entries to close", |script| {
            script.world.machines[machine]
                .running()
                .is_some_and(|own| !own.directory().nodes.is_reachable(node))
        });
    }
    script.wait("the leader to compact what the other lacks", |script| {
        script.save(leader);
        script.log(leader).0 > had
    });
    script.slow_log(away, SLOW_LOG_US);
    script.save(away);
    script.heal();
    script.wait_holds(away, "new", Some("value"));
    script.pass(SLOW_LOG_US);
    script.wait_holds(away, "new", Some("value"));
    script.wait_holds(away, "gone", None);
    script.end();
}

/// Five nodes are updated, and their operator has the level raised while one of them sleeps. It must not get what an older release, which
/// could still open its directory, does not know; and the level rises once it is back.
pub fn a_level_is_raised_while_a_node_sleeps(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 5, |profile| profile.older = 5);
    (0..5).for_each(|machine| script.update(machine));
    let leader = script.leader().unwrap_or(0);
    script.wait("the node directory to know all releases", |script| {
        let status = script.ask(leader, "RINGRAFT STATUS").and_then(|answer| answer.text());
        status.is_some_and(|status| status.matches(&format!(r#""level":{}}}"#, Level::NEWEST)).count() == 5)
    });
    // The next leader of group 0 would miss a sleeper that has led it, and refuse.
    let step = if script.leads_members((leader + 1) % 5) { 3 } else { 1 };
    let (sleeper, leaver) = ((leader + step) % 5, (leader + 2) % 5);
    script.pause(sleeper, SLEEP_US);
    let answer = script.ask(leader, "RINGRAFT UPGRADE 2").and_then(|answer| answer.text());
    script.claim(answer.as_deref() == Some("OK"), &format!("the level is not raised: {answer:?}"));
    script.remove(leaver);
    let level = script.level(leader);
    script.claim(level == Some(Level::FIRST), &format!("one is not prepared, and the level is {level:?}"));
    script.pass(SLEEP_US);
    script.wait("the level to rise", |script| script.level(sleeper) == Some(Level(2)));
    script.end();
}

/// Disks are so slow that a new cluster takes seconds to reach its feature level. Its first client waits for that.
pub fn the_first_client_of_a_slow_cluster_has_all_commands(mut random: Rng, trace: Trace) {
    let machine = random.usize(0..3);
    let mut script = Script::begin(random, trace, 3, |profile| {
        (profile.timing.write_us, profile.timing.sync_us, profile.links.lost_per_mille) =
            (300_000, 300_000, 0);
    });
    let replies = script.pipeline(machine, &["RPUSH list first".to_owned()]);
    script.claim(replies == [Value::Integer(1)], &format!("the first write gets {replies:?}"));
    script.end();
}

/// A node comes back at another address. Its leader, whose operator knows the old one, has compacted what it lacks, and sends its
/// snapshot to where it is now.
pub fn snapshot_for_a_node_that_moved(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 3, |profile| profile.faults.moves = 1);
    let (leader, moved) = (1, 2);
    script.put(leader, "old", "value");
    script.wait_holds(moved, "old", Some("value"));
    script.cut(&[moved]);
    let (_, had) = script.log(moved);
    script.put(0, "new", "value");
    script.lead(leader);
    script.wait("the leader to compact what the other lacks", |script| {
        script.save(leader);
        script.log(leader).0 > had
    });
    script.heal();
    script.kill(0); // it would take the leadership back, and still has the entries
    script.move_away(moved);
    script.wait_holds(moved, "new", Some("value"));
    script.end();
}

/// A group stops on all nodes, as their version panics at a command. It is decided to step over that, while one node is away that then
/// comes back with a version that could apply it: it must not.
pub fn an_entry_is_stepped_over(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 3, |_| {});
    script.put(0, "before", "value");
    let command = Command::Set { key: b"boom", value: b"value", condition: Condition::Always, get: false };
    for machine in 0..3 {
        script.change_version(machine, Version::Buggy(Commands::only(&command.to_vec())));
    }
    let (entry, away) = (script.stop_group("SET boom value"), 2);
    script.cut(&[away]);
    script.until_done(0, &format!("RINGRAFT SKIP {GROUP} {entry}"));
    for machine in [away, 0, 1] {
        script.change_version(machine, Version::Good);
    }
    script.heal();
    script.put(1, "after", "value");
    for machine in 0..3 {
        script.wait_holds(machine, "after", Some("value"));
        script.wait_holds(machine, "before", Some("value"));
        script.wait_holds(machine, "boom", None);
    }
    script.end();
}

/// Leaders hand over while reads and the writes behind them wait for a quorum: each connection's order holds.
pub fn leaders_step_down_amid_pipelines(random: Rng, trace: Trace) {
    // The first release has no scripts, behind which a pipeline would wait.
    let mut script = Script::begin(random, trace, 5, |profile| {
        (profile.clients, profile.pipeline_max, profile.older) = (8, 12, 5);
    });
    script.begin_clients();
    for _ in 0..3 {
        script.pass(600_000);
        let Some(leader) = script.leader() else { continue };
        let target = (leader + 1) % 5;
        script.hear_late(leader, target, 400_000);
        script.pass(150_000);
        script.lead(target);
        script.hear_late(leader, target, 0);
    }
    script.end();
}

/// Leaders are replaced and hear of it late, while readers stay with them and writers go elsewhere.
pub fn deposed_leaders_are_read(random: Rng, trace: Trace) {
    let mut profile = Profile::plain(3);
    (profile.clients, profile.readers, profile.keys, profile.groups) = (3, 8, 1, 4);
    (profile.patience_us, profile.pace_us, profile.life_us) = (100_000, 30_000, 15_000_000);
    (profile.faults.deaf, profile.faults.transfer, profile.faults.unheard) = (1, 1, 100);
    profile.chaos_us = 400_000;
    live_as(World::new(random, profile, trace));
}

/// A node knows that another is to be added, and is cut off while that joins and comes to lead group 0. It then follows that
/// leader, which alone can tell it of the new member.
pub fn a_node_follows_a_member_that_it_still_awaits(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 3, |profile| profile.spares = 1);
    let (away, new, members) = (2, 3, GroupId(0));
    let node = script.world.machines[new].node;
    script.world.order([Errand::Add { node, machine: new }]);
    script.pass(3_000_000);
    script.world.give_up_errands();
    script.cut(&[away]);
    script.world.start(new);
    let sees_voter = |script: &Script, machine: usize| {
        script.world.machines[machine].raft(members).is_some_and(|raft| raft.config().is_voter(NodeId(node)))
    };
    script.wait("the new node to vote", |script| sees_voter(script, new));
    script.lead_group(members, new);
    script.world.weather.cut(|from, to| [from, to].contains(&away) && ![from, to].contains(&new));
    script.wait("the node to learn of the new voter", |script| {
        script.lead_group(members, new);
        sees_voter(script, away)
    });
    script.end();
}

/// A follower's version does not know a command. Its replica stops there, and goes on after an update.
pub fn a_replica_stops_at_an_unknown_command(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 3, |_| {});
    let command = Command::Set { key: b"new", value: b"value", condition: Condition::Always, get: false };
    script.change_version(2, Version::Old(Commands::only(&command.to_vec())));
    script.lead(0);
    ["new", "after"].into_iter().for_each(|key| script.put(0, key, "value"));
    script.pass(2_000_000);
    let has_gone_on = script.holds(2, "after").is_some();
    script.claim(!has_gone_on, "the replica has skipped the command");
    script.change_version(2, Version::Good);
    script.wait_holds(2, "new", Some("value"));
    script.end();
}
