//! The balancer beside a model of one node, whose cores are as busy as their groups' requests make them.

use std::time::Duration;

use net::slot::SLOT_COUNT;
use raft::{EntryId, GroupId, NodeId, Time};
use runtime::CoreLoad;

use super::findings::{Facts, Finding, Hindrance, Slots, findings};
use super::*;
use crate::app::traffic::{Sample, Traffic};
use crate::base::placement::Placement;
use crate::members::{Command, MemberState, Members, Node, PlacingChange, Table, TableChange, Trial};

/// The requests a second that fill a core.
const CAPACITY: u64 = 100_000;
const GIB: u64 = 1 << 30;

struct Model {
    members: Members,
    balancer: Balancer,
    now: Time,
    shards: u16,
    /// The requests of each second.
    work: Vec<Sample>,
    /// The bytes of all keys, which are spread evenly.
    bytes: u64,
    moves: usize,
    /// Its cores use all their time, however little they serve.
    is_saturated: bool,
}

/// Requests on single keys all over the slots.
fn spread(rate: u32) -> Vec<Sample> {
    (0..256).map(|place| Sample { first: place * 64, last: place * 64, requests: rate / 256 }).collect()
}

fn node(id: u16, shards: u16) -> Node {
    let peer = net::handshake::Address::new("127.0.0.1", id).unwrap();
    Node { node: NodeId(id), incarnation: 1, shards, peer, client: None, state: MemberState::Active }
}

impl Model {
    fn new(shards: u16, work: Vec<Sample>) -> Model {
        let members = Members { nodes: vec![node(1, shards)], ..Members::default() };
        Model {
            members,
            balancer: Balancer::default(),
            now: Time(0),
            shards,
            work,
            bytes: 0,
            moves: 0,
            is_saturated: false,
        }
    }

    fn table(&self) -> Table {
        self.members.table.as_deref().cloned().unwrap_or_else(|| Table::founded(1))
    }

    fn cores(&self) -> Vec<CoreLoad> {
        let (placement, ranges) = (Placement { shards: self.shards, groups: 1 }, self.table().ranges);
        let core = |shard| {
            let own =
                self.work.iter().filter(|sample| placement.shard_of(ranges.group(sample.first)) == shard);
            let busy = u16::try_from(
                (own.map(|sample| u64::from(sample.requests)).sum::<u64>() * 1000 / CAPACITY).min(1000),
            )
            .unwrap();
            CoreLoad { busy, used: if self.is_saturated { 1000 } else { busy }, room: 1000 - busy }
        };
        (0..self.shards).map(core).collect()
    }

    /// Lets time pass. A move takes one second.
    fn pass(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.now = self.now + Duration::from_secs(1);
            let (table, rate) = (self.table(), self.work.iter().map(|sample| sample.requests).sum());
            self.balancer.hear(
                self.now,
                NodeId(1),
                Report {
                    wants_balance: true,
                    rate,
                    cores: self.cores(),
                    samples: self.work.clone(),
                    free_bytes: u64::MAX,
                    ..Report::default()
                },
            );
            let sizes = |group| self.bytes / u64::from(SLOT_COUNT) * table.ranges.slots(group).len() as u64;
            let hold_time = Duration::from_secs(10);
            let basis = Basis {
                members: &self.members,
                table: &table,
                founded: 1,
                sizes: &sizes,
                hold_time,
                reclaim_after: hold_time,
                group_bytes_max: 4 * GIB,
            };
            let mut commands = self.balancer.review(self.now, &basis);
            if let Some(order) = table.order {
                let (from, before) = (order.from, table.ranges.version(order.from));
                commands.extend(
                    [
                        TableChange::Moved { from, before, slots: order.slots },
                        TableChange::Retire { group: from },
                    ]
                    .map(Command::Table),
                );
                self.moves += 1;
            }
            commands.into_iter().for_each(|command| _ = self.members.carry_out(self.now.0, command));
        }
    }

    fn hindrance(&self) -> Option<Hindrance> {
        self.balancer.findings.iter().find_map(|lasting| {
            if let Finding::Hindered { by, .. } = lasting.finding { Some(by) } else { None }
        })
    }
}

#[test]
fn load_spreads_until_no_core_is_too_busy_and_comes_to_rest() {
    let largest = testkit::needs::is_long().then_some((64, 3_000_000));
    for (shards, rate) in [(2, 110_000), (3, 150_000), (8, 400_000)].into_iter().chain(largest) {
        let mut model = Model::new(shards, spread(rate));
        model.pass(testkit::needs::size(600, 3600));
        let (moves, groups) = (model.moves, usize::from(model.table().ranges.groups()));
        assert!(
            model.cores().iter().all(|core| core.busy < 800) && moves == groups - 1,
            "{:?} after {moves} moves",
            model.cores()
        );
        model.pass(testkit::needs::size(600, 3600));
        assert_eq!(model.moves, moves);
    }
}

#[test]
fn a_saturated_map_reaches_eight_shards_within_a_minute_and_a_lighter_load_takes_fewer() {
    for (demand, ranges) in [(8 * CAPACITY, 8), (CAPACITY * 5 / 4, 2)] {
        let mut model = Model::new(8, spread(0));
        model.members.carry_out(1, Command::Table(TableChange::Grow));
        for _ in 0..60 {
            // The busiest range holds the program back.
            let all = model.table().ranges;
            let widest = all.all().map(|group| all.slots(group).len() as u64).max().unwrap();
            model.work = spread(demand.min(CAPACITY * u64::from(SLOT_COUNT) / widest).try_into().unwrap());
            model.pass(1);
        }
        let used = model.cores().iter().filter(|core| core.busy > 0).count();
        assert_eq!((model.moves + 1, used, model.members.trial()), (ranges, ranges, None));
    }
}

#[test]
fn a_range_that_is_half_busy_splits_only_along_with_one_that_is_too_busy() {
    for (rates, ranges) in [([95_000, 60_000], 4), ([65_000, 60_000], 2), ([95_000, 40_000], 3)] {
        let halves =
            spread(2 * rates[0]).into_iter().take(128).chain(spread(2 * rates[1]).into_iter().skip(128));
        let mut model = Model::new(8, halves.collect());
        for change in [TableChange::Grow, TableChange::SplitAtKey { key: vec![1], shards: 8 }] {
            model.members.carry_out(1, Command::Table(change));
        }
        model.pass(120);
        assert_eq!(model.table().ranges.groups(), ranges, "{rates:?}");
    }
}

#[test]
fn a_wave_that_lowers_the_rate_is_undone_as_a_whole() {
    let mut model = Model::new(8, Vec::new());
    model.members.carry_out(1, Command::Table(TableChange::Grow));
    let mut most = 0;
    for _ in 0..300 {
        let groups = model.table().ranges.all().count();
        (most, model.work) = (most.max(groups), spread([100_000, 200_000, 200_000, 150_000][groups - 1]));
        model.is_saturated = groups == 4;
        model.pass(1);
    }
    assert_eq!((most, model.table().ranges.groups(), model.moves), (4, 2, 5));
}

#[test]
fn a_trial_and_an_undone_split_keep_their_ranges_when_the_slots_are_given_out_anew() {
    let mut model = Model::new(1, Vec::new());
    model.members.carry_out(1, Command::Table(TableChange::Grow));
    let split = |model: &mut Model, key: u8| {
        model.members.carry_out(1, Command::Table(TableChange::SplitAtKey { key: vec![key], shards: 1 }));
        model.pass(1);
    };
    (1..3).for_each(|key| split(&mut model, key));
    let (before, groups) = (model.table().ranges, [GroupId(1), GroupId(2)]);
    let trial = Trial { at: before.slots(groups[1]).start, rate: 1, used: 1 };
    for command in [model.members.note_undone(&before, groups), trial.begin()] {
        model.members.carry_out(1, command);
    }
    (3..16).for_each(|key| split(&mut model, key));
    let slots = model.table().ranges.slots(groups[1]);
    assert_ne!(slots, before.slots(groups[1]));
    assert_eq!(model.members.trial(), Some(Trial { at: slots.start, ..trial }));
    assert!(model.members.undone().into_iter().eq(std::iter::once(0..slots.end)));
}

#[test]
fn groups_that_have_met_on_one_shard_spread_again() {
    let mut model = Model::new(3, spread(110_000));
    let split = TableChange::Split { founded: 1, at: 8192, shards: 3, shard: Some(2) };
    _ = model.members.carry_out(1, Command::Table(split));
    model.pass(60);
    model.shards = 2;
    assert_eq!(model.cores()[1].busy, 0);
    model.pass(3600);
    assert!(model.cores().iter().all(|core| core.busy < 700), "{:?}", model.cores());
    assert_eq!(model.table().ranges.groups(), 2);
}

#[test]
fn a_pause_of_the_load_undoes_nothing_and_its_end_leaves_one_group() {
    let mut model = Model::new(8, spread(400_000));
    model.pass(600);
    let (work, moves) = (std::mem::take(&mut model.work), model.moves);
    model.pass(590);
    model.work = work;
    model.pass(600);
    assert_eq!(model.moves, moves);
    model.work.clear();
    model.pass(800);
    assert_eq!((model.table().ranges.groups(), model.moves), (1, 2 * moves));
}

#[test]
fn work_that_no_boundary_divides_stays_in_one_group_with_the_cause() {
    let all = |first, last| vec![Sample { first, last, requests: 2000 }; 50];
    for (shards, work, cause) in [
        (2, all(100, 16_000), Hindrance::Cut(100)),
        (2, all(7, 7), Hindrance::OneSlot),
        (1, spread(100_000), Hindrance::NoRoom),
    ] {
        let mut model = Model::new(shards, work);
        model.pass(100);
        assert_eq!((model.moves, model.hindrance()), (0, Some(cause)));
    }
}

#[test]
fn a_boundary_goes_between_the_keys_that_belong_together() {
    let work = [(0, 9000), (9001, 16_383)]
        .map(|(first, last)| vec![Sample { first, last, requests: 2000 }; 25])
        .concat();
    let mut model = Model::new(2, work);
    model.pass(100);
    assert_eq!((model.table().ranges.slots(GroupId(2)), model.moves), (9001..SLOT_COUNT, 1));
}

#[test]
fn a_large_group_splits_for_an_empty_shard_and_neighbours_that_share_their_work_merge_for_good() {
    let mut model = Model::new(2, spread(1000));
    model.bytes = 40 * GIB;
    model.pass(1000);
    assert_eq!(model.moves, 1, "a third group would gain no shard");
    model.work = vec![Sample { first: 0, last: 16_000, requests: 10 }; 50];
    model.pass(1000);
    assert_eq!((model.table().ranges.groups(), model.moves), (1, 2));
    model.work = spread(1000);
    model.pass(1000);
    assert_eq!((model.moves, model.hindrance()), (2, Some(Hindrance::Undone)));
}

/// Some nodes of one shard, with these voters for group 0 and the groups behind it.
fn placed(nodes: u16, voters: &[[u16; 3]]) -> Members {
    let mut members = Members { nodes: (1..=nodes).map(|id| node(id, 1)).collect(), ..Members::default() };
    let reports = (0..).zip(voters).map(|(group, voters)| PlacingChange::Report {
        group: GroupId(group),
        voters: voters.map(NodeId).into(),
        as_of: EntryId::default(),
        knows_withdrawal: false,
    });
    let founded = u16::try_from(voters.len() - 1).unwrap();
    for change in [PlacingChange::Replicas { count: 3, is_first: true }].into_iter().chain(reports) {
        members.carry_out(members.version + 1, Command::Placing { founded, change });
    }
    members
}

/// The report of a node whose requests all span the slots.
fn spanning(busy: u16, free_bytes: u64) -> Report {
    let cores = vec![CoreLoad { busy, used: busy, room: 1000 - busy }];
    let samples = vec![Sample { first: 0, last: 16_000, requests: 10 }; 50];
    Report { wants_balance: true, rate: 500, cores, samples, free_bytes, ..Report::default() }
}

fn split_among_six(report: &Report) -> Result<u16, String> {
    split_among(6, |_| report.clone())
}

/// What becomes of one group of 1 GiB on three of some nodes, by their reports: the boundary of its split, or why it stays whole.
fn split_among(nodes: u16, report_of: impl Fn(u16) -> Report) -> Result<u16, String> {
    let members = placed(nodes, &[[1, 2, 3], [1, 2, 3]]);
    let (table, hold_time) = (members.table.as_deref().unwrap(), Duration::from_secs(10));
    let basis = Basis {
        members: &members,
        table,
        founded: 1,
        sizes: &|_| GIB,
        hold_time,
        reclaim_after: hold_time,
        group_bytes_max: 4 * GIB,
    };
    let outlook = Outlook { leaders: &|_| Some(NodeId(1)), replace_after: hold_time, can_split: true };
    let (mut balancer, now) = (Balancer::default(), Time(0) + hold_time);
    balancer.review(now, &basis);
    (1..=nodes).for_each(|id| balancer.hear(now, NodeId(id), report_of(id)));
    match balancer.place(now, &basis, &outlook)[..] {
        [Command::Placing { change: PlacingChange::Split { at, .. }, .. }] => Ok(at),
        [] => Err(balancer.planner.kept_whole.iter().map(ToString::to_string).collect()),
        ref commands => panic!("{commands:?}"),
    }
}

#[test]
fn a_group_whose_work_a_boundary_would_cut_says_why_new_nodes_stay_empty() {
    assert!(split_among_six(&spanning(100, 9 * GIB)).unwrap_err().contains("hash tag"));
    assert_eq!(split_among_six(&Report { samples: spread(1000), ..spanning(100, 9 * GIB) }), Ok(8192));
}

#[test]
fn a_split_goes_by_the_sizes_of_the_slots_and_is_left_out_if_it_cannot_help() {
    let split = |heavy: &[(usize, u64)]| {
        let mut by_slot = vec![0; SLOT_COUNT.into()];
        heavy.iter().for_each(|(slot, bytes)| by_slot[*slot] = *bytes);
        let profiles = [(GroupId(1), Profile::of(0..SLOT_COUNT, &by_slot))].into();
        split_among_six(&Report { samples: Vec::new(), profiles, ..spanning(100, 9 * GIB) })
    };
    assert_eq!(split(&[(20, GIB / 2), (21, GIB / 2)]), Ok(21));
    for slot in [0, 5000, 16_383] {
        assert!(split(&[(slot, GIB)]).unwrap_err().contains("one large key"));
    }
    assert_eq!(split(&[(20, 1000), (21, 1000)]), Err(String::new()), "the profile is outdated");
}

#[test]
fn a_group_of_heavy_slots_is_halved_if_its_disks_are_too_full() {
    let mut by_slot = vec![0; SLOT_COUNT.into()];
    by_slot[20..22].fill(GIB / 2);
    let profile = Profile::of(0..SLOT_COUNT, &by_slot);
    let split = |free_bytes| {
        split_among(9, |id| Report {
            samples: Vec::new(),
            profiles: [(GroupId(1), profile.clone())].into(),
            ..spanning(100, if id <= 3 { free_bytes } else { 9 * GIB })
        })
    };
    assert!(split(9 * GIB).unwrap_err().contains("one large key"));
    assert_eq!(split(GIB / 10), Ok(21));
}

#[test]
fn the_profiles_of_a_thousand_groups_fit_a_small_report() {
    let profile = Profile::of(0..1000, &[1 << 20; 1000]);
    let profiles = (1..=1000).map(|group| (GroupId(group), profile.clone())).collect();
    let (report, mut bytes) = (Report { profiles, ..spanning(100, GIB) }, Vec::new());
    report.encode(&mut bytes);
    assert!(bytes.len() < 160_000, "{}", bytes.len());
    assert_eq!(Report::decode(&bytes), Some(report));
}

#[test]
fn neighbours_on_different_nodes_merge_only_if_their_shared_work_weighs_and_three_nodes_can_hold_both() {
    let table = placed(6, &[[1, 2, 3], [1, 2, 3], [4, 5, 6]]).table.unwrap();
    let merges = |busy, free_bytes| {
        let found = findings(&Facts {
            slots: Slots::OfHashes,
            ranges: &table.ranges,
            placing: &table.placing,
            sizes: &|_| 3 * GIB,
            group_bytes_max: 4 * GIB,
            undone: &[],
            loads: &Vec::from_iter((1..=6).map(|id| (NodeId(id), spanning(busy, free_bytes)))),
        });
        found.iter().any(|finding| matches!(finding, Finding::Merge { .. }))
    };
    assert!(merges(400, 5 * GIB));
    assert!(!merges(100, 5 * GIB), "a light load undoes a growth");
    assert!(!merges(600, 5 * GIB), "one core cannot do the work of both");
    assert!(!merges(400, 4 * GIB), "the disks would demand the next split");
}

#[test]
fn nothing_moves_while_it_is_off_or_a_tool_holds_it() {
    let mut model = Model::new(2, spread(110_000));
    model.members.carry_out(1, Command::Balance(false));
    model.pass(100);
    assert!(matches!(model.balancer.findings[0].finding, Finding::Split { .. }));
    model.members.carry_out(2, Command::Balance(true));
    for _ in 0..20 {
        model.balancer.hold(model.now);
        model.pass(5);
    }
    assert_eq!(model.moves, 0);
    model.pass(30);
    assert_eq!(model.moves, 1);
}

#[test]
fn a_report_keeps_its_rate_in_few_samples_and_no_damaged_one_panics() {
    let traffic =
        Traffic { requests: 50_000, samples: vec![Sample { first: 1, last: 2, requests: 16 }; 500] };
    let profiles = [(GroupId(1), Profile::of(0..3, &[5, 0, 70]))].into();
    let load = ShardLoad { clients: traffic, profiles, ..ShardLoad::default() };
    let report = Report::new(true, vec![load; 4], Duration::from_millis(500));
    assert_eq!((report.rate, report.samples.len(), report.samples[0].requests), (400_000, 500, 800));
    let mut bytes = Vec::new();
    let report = Report { samples: spread(9000)[..40].into(), ..report };
    let (released, released_len) = (Report { profiles: [].into(), ..report.clone() }, 17 + 4 * 6 + 40 * 8);
    report.encode(&mut bytes);
    assert_eq!([&bytes[..], &bytes[..released_len]].map(Report::decode), [Some(report), Some(released)]);
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..300 {
        let (mut damaged, mut model) = (bytes.clone(), Model::new(2, Vec::new()));
        damaged[random.usize(..bytes.len())] = random.u8(..);
        for report in std::iter::repeat_n(Report::decode(&damaged), 5).flatten() {
            model.balancer.hear(Time(0), NodeId(1), report);
            model.pass(1);
        }
        let len = random.usize(..bytes.len());
        assert_eq!(Report::decode(&bytes[..len]).is_some(), len == released_len);
    }
}
