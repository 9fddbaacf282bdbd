//! Grey failures: the master runs on, with a broken link, a slow network or a frozen disk.

use std::process::Command;
use std::time::{Duration, Instant};

use ringraft_tests::steps::{PATIENCE, connect, run, start};
use ringraft_tests::switch::{Rule, Switch};
use testkit::client::Client;
use testkit::poll;
use testkit::process::{Cluster, Options};

use super::programs::Way;
use super::site::Site;

/// The latency is measured again this long after a fault begins.
const HEALING: Duration = Duration::from_secs(10);
/// The writes of one measurement. Their keys reach every group with near certainty.
const WRITES: usize = 101;

/// What `ringraft status` says of a sick node.
const BROKEN_LINK: &str = "has a broken link";
const SLOW: &str = "is far slower than its peers";
const FROZEN: &str = "has a disk that does not answer";

/// Nothing passes between the master and one peer.
pub fn broken_link(site: &mut Site) {
    sicken_master(site, BROKEN_LINK, |_| true, |site, id| site.switch.cut(&[id], &site.others(id)[..1]));
}

/// Packets between the master and its peers take 150 ms each way.
pub fn slow_master(site: &mut Site) {
    let rule = Rule::slow(Duration::from_millis(150), Duration::ZERO);
    sicken_master(site, SLOW, |_| true, |site, id| site.switch.between(&[id], &site.others(id), rule));
}

/// The master's disk completes no operation. Programs with one name for all nodes may stay with that node.
pub fn frozen_disk(site: &mut Site) {
    let freeze = |site: &mut Site, id: u16| {
        site.disks[usize::from(id) - 1].stall();
        site.note_crash();
    };
    sicken_master(site, FROZEN, |way| way != Way::Name, freeze);
}

/// Keeps a fault up until the master is named as sick and the programs of the awaited ways work. A plain client of the last other
/// node must get no error once the master is named.
fn sicken_master(
    site: &mut Site,
    sickness: &str,
    is_awaited: fn(Way) -> bool,
    begin: impl Fn(&mut Site, u16),
) {
    let master = site.lead_at_master();
    let healthy = site.others(master)[1];
    let mut probe = Probe::new(&site.cluster, healthy);
    let before = probe.median_latency();
    let began = Instant::now();
    begin(site, master);
    wait_for_status(&site.cluster, healthy, |text| text.contains(&format!("node {master} {sickness}")));
    let named = began.elapsed();
    poll::until(began + HEALING, || {
        probe.write(0);
        !probe.errors.is_empty()
    });
    let (measured, after) = (began.elapsed(), probe.median_latency());
    println!(
        "node {master} {sickness}, named after {named:.1?}; median write at node {healthy}: {before:.1?} before, \
         {after:.1?} after {measured:.1?}"
    );
    site.settle_ways(is_awaited);
    probe.write(0);
    probe.errors.dedup();
    site.faults.extend(
        probe.errors.iter().map(|error| format!("{}: a client of a healthy node got {error}", site.during)),
    );
    site.switch.heal();
    site.disks.iter_mut().for_each(|disk| disk.calm());
    wait_for_status(&site.cluster, healthy, |text| !text.contains(sickness));
    site.status(master, "");
}

/// Waits until the output of `ringraft status` at a node passes a check.
fn wait_for_status(cluster: &Cluster, id: u16, check: impl Fn(&str) -> bool) {
    let mut text = String::new();
    let passes = poll::until(Instant::now() + PATIENCE, || {
        let output = run(&["status", "--target", &cluster.address(id).to_string()]);
        text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        check(&text)
    });
    assert!(passes, "node {id} still says:\n{text}");
}

/// A plain client of one node, which neither retries nor connects again.
struct Probe {
    client: Client,
    errors: Vec<String>,
}

impl Probe {
    fn new(cluster: &Cluster, id: u16) -> Probe {
        Probe { client: connect(cluster.address(id)), errors: Vec::new() }
    }

    /// Returns the write's latency.
    fn write(&mut self, key: usize) -> Duration {
        let began = Instant::now();
        let reply = self.client.line(&format!("INCR probe:{key}"));
        if !reply.as_ref().is_ok_and(|reply| reply.error_code().is_none()) {
            self.errors.push(format!("{reply:?}"));
        }
        began.elapsed()
    }

    /// It stops at the first error, because each may take a request's deadline.
    fn median_latency(&mut self) -> Duration {
        let mut times =
            Vec::from_iter((0..WRITES).map_while(|key| self.errors.is_empty().then(|| self.write(key))));
        times.sort_unstable();
        times.get(times.len() / 2).copied().unwrap_or_default()
    }
}

#[test]
fn a_broken_link_between_second_shards_is_named_and_writes_go_on() {
    let Some(switch) = Switch::start(3, 0) else { return };
    let _inside = switch.enter();
    let places = switch.places();
    let cluster = start(Options { shards: 2, groups: Some(6), places: places.clone(), ..Options::default() });
    for (place, peer) in places.iter().zip([2, 1].map(|id| cluster.peer_address(id))) {
        for end in ["sport", "dport"] {
            let rule =
                format!("ip rule add to {} ipproto tcp {end} {} blackhole", peer.ip(), peer.port() + 1);
            let added =
                Command::new(&place.before[0]).args(&place.before[1..]).args(rule.split(' ')).status();
            assert!(added.unwrap().success(), "{rule}");
        }
    }
    wait_for_status(&cluster, 3, |text| text.contains(BROKEN_LINK));
    let errors_at = |id| {
        let mut probe = Probe::new(&cluster, id);
        println!("median write at node {id}: {:.1?}", probe.median_latency());
        probe.errors
    };
    assert_eq!(errors_at(3), [""; 0]);
    // The ends of the link reach all leaders once those have moved to node 3.
    for id in [1, 2] {
        assert!(poll::until(Instant::now() + PATIENCE, || errors_at(id).is_empty()), "{:?}", errors_at(id));
    }
}
