//! Scripts about listeners at nodes that lag or lack a link, and about the order of
//! notices and replies.

use fastrand::Rng;
use testkit::client::Value;

use super::failover_scripts::{calm_leader, lines, three};
use super::grey_scripts::two_halves;
use super::listeners::Listeners;
use super::machine::client_address;
use super::placing_scripts::{placed, settle};
use super::script::{GROUP, Script};
use crate::core_sim::trace::Trace;

/// The parts of three machines in one fault.
#[derive(Clone, Copy)]
struct Roles {
    leader: usize,
    /// The follower through which the script writes.
    writer: usize,
    /// A further follower, or a guest.
    victim: usize,
}

/// Begins a fault.
type Fault = fn(&mut Script, Roles);

/// Three nodes with keyspace events, or four of which one is a guest.
fn begin(random: &mut Rng, trace: Trace, has_guest: bool) -> Script {
    let mut script = if has_guest { placed(random, trace, 4, 0) } else { three(random, trace) };
    script.until_done(0, "CONFIG SET notify-keyspace-events E$");
    script
}

/// Waits until the cluster is calm, and hands out the roles.
fn roles(script: &mut Script) -> Roles {
    let [leader, writer, victim] = match script.world.machines.len() {
        3 => {
            let leader = calm_leader(script);
            [0, 1, 2].map(|step| (leader + step) % 3)
        }
        _ => settle(script),
    };
    Roles { leader, writer, victim }
}

/// Writes before and during a fault, while all machines have listeners. Returns those that have closed any.
fn listen_through(script: &mut Script, roles: Roles, fault: Fault) -> Vec<usize> {
    let mut listeners = Listeners::default();
    (0..script.world.machines.len()).for_each(|machine| listeners.connect(script, machine));
    script.pass(500_000);
    listeners.write(script, roles.writer);
    fault(script, roles);
    for _ in 0..12 {
        listeners.write(script, roles.writer);
        script.pass(300_000);
    }
    listeners.push(script, roles.writer);
    Vec::from_iter(listeners.check(script))
}

/// A change of leader and the death of a node cost the listeners of the other nodes nothing.
pub fn listeners_outlive_other_nodes(mut random: Rng, trace: Trace) {
    let has_guest = random.bool();
    let mut script = begin(&mut random, trace, has_guest);
    let calm = roles(&mut script);
    let transfer: Fault = |script, roles| script.begin_transfer(roles.leader, roles.writer);
    let closers = listen_through(&mut script, calm, transfer);
    script.claim(closers.is_empty(), &format!("a transfer closes listeners at {closers:?}"));
    let faults: [Fault; 2] =
        [|script, roles| script.kill(roles.leader), |script, roles| script.restart(roles.leader)];
    for fault in faults {
        let roles = roles(&mut script);
        let closers = listen_through(&mut script, roles, fault);
        script.claim(closers == [roles.leader], &format!("a death closes listeners at {closers:?}"));
        script.restart(roles.leader);
    }
    script.end();
}

/// Another program takes all room on the victim's disk, and the group goes on without it.
fn fill_disk(script: &mut Script, roles: Roles) {
    script.disk(roles.victim).set_capacity(Some(script.disk(roles.victim).used_bytes()));
    script.pass(2_000_000);
    for _ in 0..40 {
        let length = script.ask_at_once(roles.writer, &format!("SETRANGE large 0 {}", "x".repeat(7000)));
        script.claim(length == Some(Value::Integer(7000)), &format!("a write gets {length:?}"));
    }
}

/// A follower whose disk is full or does not answer closes its listeners, and no other node does. A new cache
/// there is closed behind the reply to its first read.
pub fn a_node_that_lags_closes_its_listeners(mut random: Rng, trace: Trace) {
    let mut script = begin(&mut random, trace, false);
    let (calm, is_full) = (roles(&mut script), random.bool());
    let stall: Fault = |script, roles| script.slow_log(roles.victim, 20_000_000);
    let closers = listen_through(&mut script, calm, if is_full { fill_disk } else { stall });
    script.claim(closers == [calm.victim], &format!("listeners are closed at {closers:?}"));
    if is_full {
        script.send(calm.victim, &lines(&["HELLO 3", "CLIENT TRACKING ON"]));
        script.pass(500_000);
        script.send_more(2, &lines(&["GET k1"]));
        script.pass(500_000);
        let seen = (script.is_connected(), script.replies(0));
        script.claim(seen == (false, vec![Value::Bulk("1".into())]), &format!("a new cache sees {seen:?}"));
    }
    script.disk(calm.victim).set_capacity(None);
    script.pass(5_000_000);
    script.wait_has_all(calm.victim);
    script.pass(1_000_000);
    let closers = listen_through(&mut script, calm, |_, _| {});
    script.claim(closers.is_empty(), &format!("after the fault, listeners are closed at {closers:?}"));
    script.end();
}

/// Sentinel clients leave a master whose disk is full, since it would close their listeners for ever.
pub fn sentinel_clients_leave_a_node_that_lags(mut random: Rng, trace: Trace) {
    let mut script = begin(&mut random, trace, false);
    roles(&mut script);
    let master = |script: &mut Script| {
        let address = script.ask_at_once(0, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
        let host = address.and_then(|address| address.items()?.first()?.text());
        (0..3).find(|machine| Some(client_address(*machine, 0).ip().to_string()) == host)
    };
    let victim = master(&mut script).expect("a calm cluster has a master");
    let writer = (victim + 1) % 3;
    script.lead(writer);
    fill_disk(&mut script, Roles { leader: writer, writer, victim });
    script.wait("another master", |script| master(script).is_some_and(|master| master != victim));
    script.disk(victim).set_capacity(None);
    script.end();
}

/// Links break in either direction or in both, and stay so. No listener stays open in silence.
pub fn a_broken_link_silences_no_listener(mut random: Rng, trace: Trace) {
    let has_guest = random.bool();
    let mut script = begin(&mut random, trace, has_guest);
    let faults: [Fault; 6] = [
        |script, roles| script.cut_between(roles.writer, roles.victim),
        |script, roles| script.cut_between(roles.leader, roles.victim),
        |script, roles| script.world.weather.cut(|from, to| (from, to) == (roles.writer, roles.victim)),
        |script, roles| script.world.weather.cut(|from, to| (from, to) == (roles.victim, roles.writer)),
        |script, roles| script.world.weather.cut(|from, _| from == roles.victim),
        |script, roles| script.deafen(roles.victim),
    ];
    for fault in faults {
        let roles = roles(&mut script);
        listen_through(&mut script, roles, fault);
        script.heal();
        script.pass(10_000_000);
    }
    script.end();
}

/// Each half of a partition keeps the quorum of one group. Only the half with group 0 goes on with messages.
pub fn no_side_of_a_partition_silences_a_listener(mut random: Rng, trace: Trace) {
    let mut script = two_halves(&mut random, trace);
    script.until_done(0, "CONFIG SET notify-keyspace-events E$");
    let mut listeners = Listeners::default();
    for is_new in [true, false] {
        [1, 4].into_iter().for_each(|machine| listeners.connect(&mut script, machine));
        script.pass(500_000);
        script.cut(&[3, 4, 5]);
        let (machine, key) = if is_new { (3, "{d}n") } else { (0, "{b}n") };
        listeners.publish_in_script(&mut script, machine, key);
        for machine in [3, 0] {
            (0..if is_new { 1 } else { 4 }).for_each(|_| listeners.write(&mut script, machine));
        }
        if !is_new {
            let counts = [0, 3].map(|machine| script.ask_at_once(machine, "PUBLISH news last"));
            script.claim(counts == [Some(Value::Integer(1)), None], &format!("PUBLISH answers {counts:?}"));
            let before = script.get(3, "{d}n");
            listeners.publish_in_script(&mut script, 3, "{d}n");
            let after = script.get(3, "{d}n");
            script.claim(before.is_some() && after == before, "a script has published in the minority");
        }
        listeners.check(&mut script);
    }
    script.send(4, &lines(&["HELLO 3", "CLIENT TRACKING ON", "GET {d}n"]));
    script.pass(1_000_000);
    let is_served = script.is_connected() && script.replies(3).len() == 3;
    script.claim(is_served, "a cache of the keys in reach is not served");
    script.heal();
    script.end();
}

/// A follower with two broken links is the only sick node, so the leader that it does not hear stays.
pub fn a_node_that_hears_no_leader_closes_its_listeners(mut random: Rng, trace: Trace) {
    let mut script = placed(&mut random, trace, 5, 0);
    script.until_done(0, "CONFIG SET notify-keyspace-events E$");
    let [leader, victim, guest] = settle(&mut script);
    let is_writer =
        |machine: &usize| ![leader, victim].contains(machine) && script.world.is_holder(*machine, GROUP);
    let writer = (0..5).find(is_writer).expect("the group has three holders");
    let mut listeners = Listeners::default();
    script.world.weather.cut(|from, to| {
        [leader, guest].into_iter().any(|other| [(from, to), (to, from)].contains(&(victim, other)))
    });
    for _ in 0..2 {
        [writer, victim].into_iter().for_each(|machine| listeners.connect(&mut script, machine));
        script.pass(500_000);
        listeners.write(&mut script, writer);
        listeners.push(&mut script, writer);
        let closers = Vec::from_iter(listeners.check(&mut script));
        script.claim(closers == [victim], &format!("listeners are closed at {closers:?}"));
    }
    script.heal();
    script.end();
}

/// A listener hears of no earlier write, although its node gets that write only later.
pub fn a_new_listener_hears_nothing_old(mut random: Rng, trace: Trace) {
    let has_guest = random.bool();
    let mut script = begin(&mut random, trace, has_guest);
    let Roles { leader, writer, victim } = roles(&mut script);
    let mut listeners = Listeners::default();
    listeners.connect(&mut script, writer);
    script.hear_late(victim, writer, 300_000);
    (0..5).for_each(|_| listeners.write(&mut script, writer));
    listeners.connect(&mut script, victim);
    script.pass(2_000_000);
    script.heal();
    listeners.write(&mut script, leader);
    let closers = listeners.check(&mut script);
    script.claim(closers.is_empty(), &format!("listeners are closed at {closers:?}"));
    script.end();
}

fn is_invalidation(reply: &Value) -> bool {
    reply.items().and_then(|words| words.first()?.text()).is_some_and(|word| word == "invalidate")
}

/// A tracking client has the invalidation of an acknowledged write before its PONG, and with any other reply.
pub fn invalidations_keep_up_with_replies(mut random: Rng, trace: Trace) {
    let has_guest = random.bool();
    let mut script = begin(&mut random, trace, has_guest);
    let Roles { leader, victim, .. } = roles(&mut script);
    let commands = ["PING", "SET cached own", "GET other"];
    for (machine, command) in [victim, leader].into_iter().flat_map(|at| commands.map(|line| (at, line))) {
        script.send(machine, &lines(&["HELLO 3", "CLIENT TRACKING ON", "GET cached"]));
        script.wait("the read", |script| script.world.caller.replies.len() == 3);
        script.slow_log(victim, 200_000);
        script.hear_late(victim, victim, 20_000);
        if !command.starts_with("SET") {
            script.put(leader, "cached", "theirs");
        }
        let mut heard = script.send_more(3, &lines(&[command]));
        let has_reply = |replies: &[Value]| replies.iter().any(|reply| !is_invalidation(reply));
        script.world.run_while(script.now_us() + 5_000_000, |world| !has_reply(&world.caller.replies));
        script.pass(2_000); // one send may arrive in two packets
        heard.extend(script.replies(0));
        let is_right = match heard[3..].iter().map(is_invalidation).collect::<Vec<_>>()[..] {
            [true, false] => !command.starts_with("SET"),
            [false, true] => command != "PING",
            _ => false,
        };
        script.claim(is_right, &format!("machine {machine} answers {command} with {:?}", &heard[3..]));
        script.heal();
        script.pass(1_000_000);
    }
    script.end();
}
