//! Which shards serve the connections of a node's port. Shard 0 decides that ten times a second, from the loads of all shards.
//!
//! Under a light load each connection is at the shard of its group, its *host*. When a host is busy, the connections are spread evenly
//! over the hosts and some *helpers*: shards without groups whose cores have room. With enough helpers the hosts serve none.

use node::directory::metering::{self, CONNECTIONS_MIN, HELPERS_FOR_HOST, SPREAD_CONNECTIONS_MIN};
use runtime::CoreLoad;

/// From this mean load of the serving shards, in thousandths, their number doubles. From the second it grows fourfold.
pub(super) const BUSY_MIN: usize = 700;
const SATURATED_MIN: usize = 900;
/// Fewer shards serve if their load would stay below this.
const LIGHT_MAX: usize = 500;
/// Shards take turns with other programs if they wait for this percentage of the time that they run, and add less than this share of a core.
const WAITING_PERCENT_MIN: usize = 25;
const GAIN_MIN: usize = 200;
/// The reviews in a row after which fewer shards serve: with few busy connections or cores, with a light load, and with none. A pause between
/// two runs of a benchmark thus changes nothing.
const FEW_REVIEWS: u32 = 3;
const LIGHT_REVIEWS: u32 = 10;
const IDLE_REVIEWS: u32 = 100;
/// After helpers have lacked cores, no new one is taken for this many reviews. Their cores look free as soon as they leave.
const RESTING_REVIEWS: u32 = 20;

/// What one shard does.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ShardLoad {
    pub(crate) core: CoreLoad,
    /// Its busy connections.
    pub(crate) connections: usize,
}

/// Busy connections that go from one shard to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Transfer {
    pub(crate) from: u16,
    pub(crate) to: u16,
    pub(crate) count: usize,
}

/// What all shards do with their connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Directive {
    /// Each goes to its host.
    GoHome,
    /// They stay where they are, but for these.
    Spread(Vec<Transfer>),
}

/// The choice of serving shards, which shard 0 keeps between reviews.
#[derive(Default)]
pub(crate) struct Spreading {
    /// `None`: the connections are at their hosts.
    helpers: Option<Vec<u16>>,
    serving: Vec<u16>,
    /// The last review has moved connections, so the loads are not those of the present shards yet.
    is_settling: bool,
    /// The reason for fewer shards that the last reviews have found, and their number.
    excess: Option<(Excess, u32)>,
    /// The reviews in a row that have found any reason but idleness.
    light_reviews: u32,
    /// The reviews until further shards may serve again.
    resting_reviews: u32,
}

/// Why too many shards serve.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Excess {
    Idle,
    FewConnections,
    LightLoad,
    NoCores,
}

fn serving(hosts: &[u16], helpers: &[u16]) -> Vec<u16> {
    let hosts = if helpers.len() < HELPERS_FOR_HOST * hosts.len() { hosts } else { &[] };
    [hosts, helpers].concat()
}

fn sum(loads: &[ShardLoad], shards: &[u16], part: fn(CoreLoad) -> u16) -> usize {
    shards.iter().map(|shard| usize::from(part(loads[usize::from(*shard)].core))).sum()
}

/// The load of some shards together. A shard that has spent its quota may sleep instead of waiting, so its CPU time counts as much
/// as that of the busiest shard.
fn load_of(loads: &[ShardLoad], shards: &[u16]) -> usize {
    let cores = || loads.iter().map(|load| load.core);
    // A shard that has hardly run is starved, and is no measure for the others.
    let used_max = cores().map(|core| core.used).max().unwrap_or(0);
    let busiest =
        cores().filter(|core| core.used >= used_max / 2).max_by_key(|core| core.busy).unwrap_or_default();
    let by_cpu =
        sum(loads, shards, |core| core.used) * usize::from(busiest.busy) / usize::from(busiest.used.max(1));
    by_cpu.min(usize::from(busiest.busy) * shards.len()).max(sum(loads, shards, |core| core.busy))
}

/// The room that a helper of these shards needs.
fn room_needed(loads: &[ShardLoad], shards: &[u16]) -> usize {
    let used = shards.iter().map(|shard| loads[usize::from(*shard)].core.used).max().unwrap_or(0);
    metering::room_needed(used)
}

impl Spreading {
    /// The shards that serve while the connections are spread.
    pub(crate) fn serving(&self) -> Option<&[u16]> {
        self.helpers.as_ref().map(|_| &self.serving[..])
    }

    /// Judges the loads of all shards, and returns what is to change.
    pub(crate) fn review(&mut self, hosts: &[u16], loads: &[ShardLoad]) -> Option<Directive> {
        if std::mem::take(&mut self.is_settling) {
            return None;
        }
        let was_spread = self.helpers.is_some();
        self.helpers.iter_mut().for_each(|helpers| helpers.retain(|shard| !hosts.contains(shard)));
        self.choose(hosts, loads);
        let Some(helpers) = &self.helpers else { return was_spread.then_some(Directive::GoHome) };
        self.serving = serving(hosts, helpers);
        let transfers = even_out(&self.serving, loads);
        self.is_settling = !transfers.is_empty();
        (self.is_settling || !was_spread).then_some(Directive::Spread(transfers))
    }

    fn choose(&mut self, hosts: &[u16], loads: &[ShardLoad]) {
        self.resting_reviews = self.resting_reviews.saturating_sub(1);
        let connections: usize = loads.iter().map(|load| load.connections).sum();
        let found = match connections {
            0 => Some(Excess::Idle),
            1..SPREAD_CONNECTIONS_MIN => Some(Excess::FewConnections),
            _ => self.excess(hosts, loads),
        };
        let reviews =
            1 + self.excess.take().filter(|(last, _)| Some(*last) == found).map_or(0, |(_, count)| count);
        self.light_reviews = if found.is_some_and(|found| found != Excess::Idle) {
            self.light_reviews % LIGHT_REVIEWS + 1
        } else {
            0
        };
        let reviews = if self.light_reviews == LIGHT_REVIEWS { LIGHT_REVIEWS } else { reviews };
        match (found, reviews) {
            (None, _) if self.resting_reviews > 0 => {}
            (None, _) => self.grow(hosts, loads, connections),
            (Some(Excess::Idle), IDLE_REVIEWS..) | (Some(Excess::FewConnections), FEW_REVIEWS..) => {
                self.helpers = None
            }
            (Some(Excess::NoCores), FEW_REVIEWS..) | (Some(Excess::LightLoad), LIGHT_REVIEWS..) => {
                self.light_reviews = 0;
                self.helpers = self.fewer(hosts).map(<[u16]>::to_vec);
                self.resting_reviews = if found == Some(Excess::NoCores) { RESTING_REVIEWS } else { 0 };
            }
            (Some(excess), _) => self.excess = Some((excess, reviews)),
        }
    }

    /// The helpers of the next smaller step.
    fn fewer(&self, hosts: &[u16]) -> Option<&[u16]> {
        let helpers =
            self.helpers.as_ref().filter(|helpers| !helpers.is_empty() && helpers.len() + hosts.len() > 2)?;
        Some(&helpers[..helpers.len() / 2])
    }

    /// Why fewer shards should serve. `None`: the load needs the present ones.
    fn excess(&self, hosts: &[u16], loads: &[ShardLoad]) -> Option<Excess> {
        let helpers = self.helpers.as_ref()?;
        let next = self.fewer(hosts).map_or(vec![hosts[0]], |fewer| serving(hosts, fewer));
        let sharing = if hosts.contains(&next[0]) { [hosts, helpers].concat() } else { helpers.clone() };
        let (used, busy) = (sum(loads, &sharing, |core| core.used), sum(loads, &sharing, |core| core.busy));
        let lack_cores = sum(loads, helpers, |core| core.room) < room_needed(loads, &sharing) * helpers.len()
            && 100 * busy > (100 + WAITING_PERCENT_MIN) * used
            && used < usize::from(CoreLoad::WHOLE) * next.len() + GAIN_MIN;
        let of_hosts_then = load_of(loads, hosts) / hosts.len() + load_of(loads, helpers) / next.len();
        let is_light = load_of(loads, &sharing) < LIGHT_MAX * next.len()
            && (!hosts.contains(&next[0]) || of_hosts_then < LIGHT_MAX);
        if lack_cores { Some(Excess::NoCores) } else { is_light.then_some(Excess::LightLoad) }
    }

    /// Takes on further shards if the serving ones are busy.
    fn grow(&mut self, hosts: &[u16], loads: &[ShardLoad], connections: usize) {
        let mut helpers = self.helpers.clone().unwrap_or_default();
        let (present, core) = (serving(hosts, &helpers), |shard: &u16| loads[usize::from(*shard)].core);
        let Some(busiest) = present.iter().map(core).max_by_key(|core| core.busy) else { return };
        // Hosts also run their groups, so they can be saturated beside idle helpers.
        let of_hosts = if present.starts_with(hosts) { load_of(loads, hosts) / hosts.len() } else { 0 };
        let factor = match load_of(loads, &present) / present.len() {
            SATURATED_MIN.. => 4,
            BUSY_MIN.. => 2,
            _ if of_hosts >= BUSY_MIN => 2,
            _ => 1,
        };
        let (count, shards) = (hosts.len() + helpers.len(), (0..).take(loads.len()));
        let room = room_needed(loads, &present);
        let mut free = Vec::from_iter(shards.filter(|shard| {
            usize::from(core(shard).room) >= room && !hosts.contains(shard) && !helpers.contains(shard)
        }));
        free.sort_by_key(|shard| std::cmp::Reverse(core(shard).room));
        helpers.extend(
            free.iter().take((count * factor).min(connections / CONNECTIONS_MIN).saturating_sub(count)),
        );
        if (factor > 1 || usize::from(busiest.busy) >= BUSY_MIN) && hosts.len() + helpers.len() > 1 {
            self.helpers = Some(helpers);
        }
    }
}

/// The transfers after which the `serving` shards have about as many busy connections each, and the others none.
fn even_out(serving: &[u16], loads: &[ShardLoad]) -> Vec<Transfer> {
    let total: usize = loads.iter().map(|load| load.connections).sum();
    // The first shards take the remainder.
    let share_of = |shard: u16| {
        serving
            .iter()
            .position(|other| *other == shard)
            .map_or(0, |place| total.saturating_sub(place).div_ceil(serving.len()))
    };
    let mut transfers = Vec::new();
    let mut lacking = Vec::from_iter(
        serving.iter().map(|to| (share_of(*to).saturating_sub(loads[usize::from(*to)].connections), *to)),
    );
    lacking.sort_unstable();
    for (from, load) in (0..).zip(loads) {
        let kept = share_of(from);
        let mut excess = if load.connections > kept + kept / 4 { load.connections - kept } else { 0 };
        while let Some((lack, to)) = lacking.pop_if(|_| excess > 0) {
            let count = excess.min(lack);
            transfers.push(Transfer { from, to, count });
            lacking.extend((count < lack).then_some((lack - count, to)));
            excess -= count;
        }
    }
    transfers
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node with one group, whose connections each want `each` thousandths of a core.
    struct Node {
        spreading: Spreading,
        connections: Vec<usize>,
        room: u16,
    }

    impl Node {
        fn new(shards: usize, connections: usize) -> Node {
            Node {
                spreading: Spreading::default(),
                connections: [vec![connections], vec![0; shards - 1]].concat(),
                room: 1000,
            }
        }

        /// Returns how many shards have connections after some reviews.
        fn run(&mut self, reviews: u32, each: usize) -> usize {
            for _ in 0..reviews {
                let load = |&connections: &usize| {
                    let busy = u16::try_from((connections * each).min(1000)).unwrap();
                    let used = if self.room < 1000 { busy / 4 } else { busy };
                    ShardLoad {
                        core: CoreLoad { busy, used, room: self.room.min(1000 - busy) },
                        connections: connections * each.min(1),
                    }
                };
                match self.spreading.review(&[0], &Vec::from_iter(self.connections.iter().map(load))) {
                    None => {}
                    Some(Directive::GoHome) => {
                        self.connections[0] = self.connections.iter_mut().map(std::mem::take).sum()
                    }
                    Some(Directive::Spread(all)) => {
                        for Transfer { from, to, count } in all {
                            self.connections[usize::from(from)] -= count;
                            self.connections[usize::from(to)] += count;
                        }
                    }
                }
            }
            self.connections.iter().filter(|count| **count > 0).count()
        }
    }

    #[test]
    fn a_full_load_has_all_helpers_after_five_reviews_and_keeps_them_through_a_pause() {
        let mut node = Node::new(64, 630);
        assert_eq!((node.run(5, 200), node.connections[0]), (63, 0));
        assert_eq!([node.run(50, 200), node.run(50, 0), node.run(60, 0)], [63, 63, 1]);
    }

    #[test]
    fn a_load_has_only_the_shards_that_it_needs() {
        let mut node = Node::new(64, 300);
        assert_eq!([2, 5, 10, 1].map(|each| node.run(100, each)), [1, 3, 7, 1]);
    }

    #[test]
    fn few_connections_and_a_machine_without_free_cores_stay_at_the_host() {
        assert_eq!(Node::new(8, 7).run(20, 1000), 1);
        let mut node = Node::new(2, 50);
        assert_eq!(node.run(20, 100), 2);
        node.room = 100;
        assert_eq!([node.run(15, 100), node.run(3, 100)], [1, 1]);
    }

    /// The loads are those of two shards and redis-benchmark on two cores, where a second shard costs a third of the rate.
    #[test]
    fn a_client_on_the_same_machine_keeps_its_core() {
        let load = |[busy, used, room]: [u16; 3], connections| ShardLoad {
            core: CoreLoad { busy, used, room },
            connections,
        };
        let mut spreading = Spreading::default();
        for host @ [.., room] in [[800, 600, 600], [920, 860, 800], [920, 860, 900]] {
            assert_eq!(
                spreading.review(&[0], &[load(host, 50), load([0, 0, room], 0)]).is_some(),
                room == 900
            );
        }
        let mut reviews = |loads: [[u16; 3]; 2], count| {
            (0..count).find_map(|_| spreading.review(&[0], &loads.map(|core| load(core, 25))))
        };
        assert_eq!(
            reviews([[700, 660, 300], [400, 380, 600]], 30),
            None,
            "shards with cores of their own stay"
        );
        assert_eq!(reviews([[680, 360, 790], [250, 250, 790]], FEW_REVIEWS), Some(Directive::GoHome));
        let tempting = [[920, 860, 900], [0, 0, 900]];
        assert_eq!([RESTING_REVIEWS - 1, 1].map(|count| reviews(tempting, count).is_some()), [false, true]);
    }

    /// The serving shards of a node with eight, after some reviews that find the same `busy` and `used` times.
    fn serving_after(reviews: u32, helpers: u16, host: [u16; 2], helper: [u16; 2]) -> usize {
        let mut spreading = Spreading { helpers: Some(Vec::from_iter(1..=helpers)), ..Spreading::default() };
        let times =
            std::iter::once(host).chain((1..8).map(|shard| if shard <= helpers { helper } else { [0, 0] }));
        let loads =
            Vec::from_iter(times.map(|[busy, used]| ShardLoad {
                core: CoreLoad { busy, used, room: 1000 },
                connections: 32,
            }));
        (0..reviews).for_each(|_| spreading.choose(&[0], &loads));
        serving(&[0], &spreading.helpers.unwrap_or_default()).len()
    }

    #[test]
    fn a_busy_host_is_relieved_of_its_connections_and_stays_so() {
        assert_eq!(
            [
                serving_after(1, 1, [950, 950], [300, 300]),
                serving_after(LIGHT_REVIEWS, 3, [450, 450], [170, 170])
            ],
            [3, 3]
        );
    }

    #[test]
    fn helpers_that_sleep_on_a_spent_quota_count_as_busy() {
        assert_eq!(
            [serving_after(1, 3, [850, 80], [500, 80]), serving_after(30, 7, [880, 80], [130, 50])],
            [7, 7]
        );
    }

    #[test]
    fn a_starved_host_makes_no_helper_look_busy() {
        assert_eq!(serving_after(1, 3, [900, 20], [100, 100]), 3);
    }
}
