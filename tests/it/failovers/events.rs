//! What happens to the cluster. An event leaves all nodes running and connected.

use std::time::Duration;

use ringraft_tests::switch::CLIENTS;
use testkit::needs;
use testkit::poll;

use super::grey;
use super::programs::Way;
use super::site::{Setup, Site};

/// A row of [`EVENTS`].
pub struct Event {
    pub name: &'static str,
    /// The setups that go through it in the short form of the test, and in the long form.
    pub short: &'static [Setup],
    pub long: &'static [Setup],
    /// No program may see an error, a closed connection or another master, or have anything done twice.
    pub is_invisible: bool,
    pub happen: fn(&mut Site),
}

const DEFAULT: &[Setup] = &[Setup::Default];
const ANY_ROLES: &[Setup] = &[Setup::Default, Setup::SingleMaster];

pub const EVENTS: &[Event] = &[
    Event { is_invisible: true, ..event("calm", DEFAULT, ANY_ROLES, calm) },
    Event { is_invisible: true, ..event("moves", ANY_ROLES, ANY_ROLES, moves) },
    event("rolling-restart", DEFAULT, ANY_ROLES, rolling_restart),
    event("kills", ANY_ROLES, ANY_ROLES, kills),
    event("cut", DEFAULT, ANY_ROLES, cut),
    event("broken-link", DEFAULT, DEFAULT, grey::broken_link),
    event("slow-master", &[], DEFAULT, grey::slow_master),
    event("frozen-disk", &[], &[Setup::TestDisks], grey::frozen_disk),
    event("vanish", &[], DEFAULT, vanish),
    event("no-quorum", &[], DEFAULT, no_quorum),
];

const fn event(
    name: &'static str,
    short: &'static [Setup],
    long: &'static [Setup],
    happen: fn(&mut Site),
) -> Event {
    Event { name, short, long, is_invisible: false, happen }
}

/// Nothing fails, while the programs go on asking their Sentinels.
fn calm(_: &mut Site) {
    poll::fault_phase(Duration::from_secs(needs::size(2, 15)));
}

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

/// The master and the node with the most clients take turns to lead and be killed. Each returns when all programs work without it.
fn kills(site: &mut Site) {
    for round in 0..needs::size(1, 6) {
        let id = if round % 2 == 0 { site.lead_at_master() } else { site.lead_at_busiest() };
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
