//! What happens to the cluster. An event leaves all nodes running and connected.

use std::time::Duration;

use ringraft_tests::switch::CLIENTS;
use testkit::needs;
use testkit::poll;

use super::programs::Way;
use super::site::Site;

/// A row of [`EVENTS`].
pub struct Event {
    pub name: &'static str,
    /// The short form of the test has it too.
    pub is_short: bool,
    /// No program may see an error or a closed connection, or have anything done twice.
    pub is_invisible: bool,
    pub happen: fn(&mut Site),
}

pub const EVENTS: &[Event] = &[
    Event { name: "moves", is_short: true, is_invisible: true, happen: moves },
    Event { name: "rolling-restart", is_short: true, is_invisible: false, happen: rolling_restart },
    Event { name: "kills", is_short: true, is_invisible: false, happen: kills },
    Event { name: "cut", is_short: true, is_invisible: false, happen: cut },
    Event { name: "vanish", is_short: false, is_invisible: false, happen: vanish },
    Event { name: "no-quorum", is_short: false, is_invisible: false, happen: no_quorum },
];

/// The leadership of all groups goes round the nodes.
fn moves(site: &mut Site) {
    for id in [2, 3, 1].into_iter().cycle().take(needs::size(3, 30)) {
        site.lead_at(id);
        site.settle();
    }
}

/// The nodes are restarted as docs/guide/operating.md says, without regard for the programs.
fn rolling_restart(site: &mut Site) {
    for id in site.cluster.ids() {
        site.status(id, &format!("--may-stop {id}"));
        assert!(site.cluster.stop(id).expect("it stops").success());
        site.start_node(id);
    }
}

/// The node with the most clients leads and is killed. It returns when all programs work without it.
fn kills(site: &mut Site) {
    for _ in 0..needs::size(1, 6) {
        let id = site.lead_at_busiest();
        site.cluster.kill(id);
        site.note_crash();
        site.settle();
        site.start_node(id);
    }
}

/// The node with the most clients leads and loses its peers, but not its clients, until all programs work without it. Those with one
/// name for all nodes may stay with it.
fn cut(site: &mut Site) {
    let id = site.lead_at_busiest();
    site.switch.cut(&[id], &site.others(id));
    site.note_crash();
    site.settle_ways(|way| way != Way::Name);
    site.switch.heal();
    site.status(id, "");
}

/// The node with the most clients leads, and no packet reaches or leaves it for 20 s. A program with a longer pause has waited for it.
fn vanish(site: &mut Site) {
    let id = site.lead_at_busiest();
    site.switch.cut(&[id], &[site.others(id), vec![CLIENTS]].concat());
    site.note_crash();
    poll::fault_phase(Duration::from_secs(20));
    site.switch.heal();
    site.status(id, "");
}

/// The node with the most clients is the only one for half a minute.
fn no_quorum(site: &mut Site) {
    let id = site.lead_at_busiest();
    let others = site.others(id);
    others.iter().for_each(|other| site.cluster.kill(*other));
    site.note_crash();
    poll::fault_phase(Duration::from_secs(30));
    others.into_iter().for_each(|other| site.start_node(other));
}
