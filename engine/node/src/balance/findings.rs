//! What is uneven at one moment, as a function of the table and the nodes' reports.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use net::ranges::Ranges;
use raft::{GroupId, NodeId};
use runtime::CoreLoad;

use super::Sizes;
use super::report::{Report, capacity};
use crate::app::traffic::Sample;
use crate::base::placement::Placement;
use crate::members::Placing;

/// A shard is too busy from this share of the time on, in thousandths.
const BUSY_MIN: u16 = 700;
/// A range of a map splits along with a too busy one from this share on, since it would be the next to hold the programs back.
const NEXT_BUSY_MIN: u16 = 500;
/// Two shards are quiet up to this share of the time together.
const QUIET_MAX: u16 = BUSY_MIN / 2;
/// The room that another core needs, in percent of what the busy shard uses. It is to take half of the work, at a higher cost.
const ROOM_PERCENT: u32 = 60;
/// A boundary may cut this share of a group's work, in percent. Neighbours merge above twice as much.
const CUT_PERCENT_MAX: u64 = 20;
/// A split leaves at least this share of the shard's work on each side, in percent.
const SIDE_PERCENT_MIN: u64 = 20;
/// A group is idle beside a shard that has this many times its work.
const IDLE_RATIO: u64 = 20;
/// A group is small up to this part of the size at which it splits.
const SMALL_PARTS: u64 = 16;
/// Small groups on different nodes merge only up to this size together. The placing would split a larger one again.
pub const MERGED_APART_BYTES_MAX: u64 = 2 << 20;
/// Fewer samples than this show nothing of where the work is.
const SAMPLES_MIN: usize = 32;
/// No split gives a node more groups than this for each shard.
const GROUPS_PER_SHARD_MAX: usize = 4;

/// What the findings follow from.
pub(super) struct Facts<'f> {
    pub(super) ranges: &'f Ranges,
    pub(super) placing: &'f Placing,
    pub(super) sizes: Sizes<'f>,
    pub(super) slots: Slots,
    /// A larger group is split.
    pub(super) group_bytes_max: u64,
    /// The ranges whose split was undone.
    pub(super) undone: &'f [Range<u16>],
    /// The mean report of each node.
    pub(super) loads: &'f [(NodeId, Report)],
}

/// Why a group should split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strain {
    Busy { node: NodeId, shard: u16, percent: u16 },
    Large { bytes: u64 },
}

/// Why it does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hindrance {
    NoRoom,
    /// Each boundary that divides the work would cut at least this many percent of it.
    Cut(u64),
    OneSlot,
    /// The work on a range of a map is on one key, or on rising keys.
    OneKey,
    Undone,
    ManyGroups,
}

/// What the slots of a group are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slots {
    /// The hash slots of Redis's keys.
    OfHashes,
    /// Shares of the work or the size of a range of a growing map.
    Shares,
}

/// Something that is uneven.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    /// A new group, on `shard` of a node with `shards`, should take the slots of a group from `at` on.
    Split {
        group: GroupId,
        strain: Strain,
        at: u16,
        slots: Slots,
        shard: u16,
        shards: u16,
    },
    Hindered {
        group: GroupId,
        strain: Strain,
        by: Hindrance,
    },
    /// The neighbours whose boundary is before the slot `at` should merge. They are small, or share some percent of their work.
    Merge {
        from: GroupId,
        to: GroupId,
        at: u16,
        shared: Option<u64>,
    },
}

impl Finding {
    /// Whether it is of a range that splits only along with a too busy one.
    pub(super) fn only_follows(&self) -> bool {
        matches!(self, Finding::Split { strain: Strain::Busy { percent, .. }, .. } if *percent < BUSY_MIN / 10)
    }
}

/// The work that falls on some slots.
struct Work {
    slots: Range<u16>,
    /// The samples with a key there, as far as they lie within.
    samples: Vec<Sample>,
}

impl Work {
    fn sum(&self) -> u64 {
        self.samples.iter().map(|sample| u64::from(sample.requests)).sum()
    }

    /// The work that a boundary before `at` would cut.
    fn cut_at(&self, at: u16) -> u64 {
        let cut = self.samples.iter().filter(|sample| sample.first < at && at <= sample.last);
        cut.map(|sample| u64::from(sample.requests)).sum()
    }

    /// The boundary that gives most nearly `wanted` to a new group, from a shard with the work `of_shard`.
    fn boundary(&self, wanted: u64, of_shard: u64) -> Result<u16, Hindrance> {
        // For each slot, the work that begins there and the work that ends there.
        let mut edges = vec![(0, 0); self.slots.len()];
        for Sample { first, last, requests } in &self.samples {
            edges[usize::from(first - self.slots.start)].0 += u64::from(*requests);
            edges[usize::from(last - self.slots.start)].1 += u64::from(*requests);
        }
        let (sum, middle) = (self.sum().max(1), self.slots.start.midpoint(self.slots.end));
        let (mut begun, mut ended, mut best, mut least_cut) = (0, 0, None, None::<u64>);
        for (at, (begins, ends)) in (self.slots.start + 1..self.slots.end).zip(edges) {
            (begun, ended) = (begun + begins, ended + ends);
            let (cut, moved) = (begun - ended, sum - ended - (begun - ended) / 2);
            if 100 * moved.min(of_shard.saturating_sub(moved)) < SIDE_PERCENT_MIN * of_shard {
                continue;
            }
            least_cut = Some(least_cut.unwrap_or(cut).min(cut));
            if 100 * cut <= CUT_PERCENT_MAX * sum || runtime::mutant!("balance.cuts_work") {
                let rank = (moved.abs_diff(wanted) + cut, at.abs_diff(middle), at);
                best = Some(best.unwrap_or(rank).min(rank));
            }
        }
        best.map(|(.., at)| at)
            .ok_or(least_cut.map_or(Hindrance::OneSlot, |cut| Hindrance::Cut((100 * cut).div_ceil(sum))))
    }
}

fn shard_of(group: GroupId, cores: &[CoreLoad]) -> u16 {
    Placement { shards: shard_count(cores), groups: 0 }.shard_of(group)
}

fn shard_count(cores: &[CoreLoad]) -> u16 {
    u16::try_from(cores.len()).expect("a report counts its cores in 16 bits")
}

/// The facts, with the work of each group.
struct Survey<'s> {
    facts: &'s Facts<'s>,
    work: BTreeMap<GroupId, u64>,
}

/// All findings: those of busy shards, the busiest first; then those of large groups; then the merges.
pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut work: BTreeMap<GroupId, u64> = facts.ranges.all().map(|group| (group, 0)).collect();
    for sample in facts.loads.iter().flat_map(|(_, load)| &load.samples) {
        for slot in [sample.first, sample.last] {
            *work.entry(facts.ranges.group(slot)).or_default() += u64::from(sample.requests);
        }
    }
    work.values_mut().for_each(|work| *work /= 2);
    let survey = Survey { facts, work };
    let busy_min = if facts.slots == Slots::Shares { NEXT_BUSY_MIN } else { BUSY_MIN };
    let mut busy = Vec::from_iter(facts.loads.iter().flat_map(|(node, load)| {
        (0..)
            .zip(&load.cores)
            .filter(move |(_, core)| core.busy >= busy_min)
            .map(move |(shard, core)| (core.busy, *node, shard, load))
    }));
    busy.sort_by_key(|(busy, ..)| std::cmp::Reverse(*busy));
    let groups = Vec::from_iter(facts.ranges.all());
    // The splits of a map come as one wave, in which each needs a shard of its own.
    let mut targets = BTreeMap::new();
    let of_busy = busy.into_iter().filter_map(|(busy, node, shard, load)| {
        let finding = survey.of_busy_shard(node, shard, &load.cores, &targets)?;
        (busy >= BUSY_MIN || finding.is_move() && !targets.is_empty()).then_some(())?;
        if let Finding::Split { group, shard, slots: Slots::Shares, .. } = finding {
            targets.entry(group).or_insert(shard);
        }
        Some(finding)
    });
    let of_large = groups.iter().filter_map(|group| survey.of_large_group(*group));
    of_busy
        .chain(of_large)
        .chain(groups.windows(2).filter_map(|pair| survey.of_neighbours(pair[0], pair[1])))
        .collect()
}

/// Whether a boundary before `at` would cut too much of the work on some slots.
pub(super) fn cuts_much(loads: &[(NodeId, Report)], slots: Range<u16>, at: u16) -> bool {
    let work = work_in(loads, slots);
    work.samples.len() >= SAMPLES_MIN && 100 * work.cut_at(at) > CUT_PERCENT_MAX * work.sum()
}

fn work_in(loads: &[(NodeId, Report)], slots: Range<u16>) -> Work {
    let all = loads.iter().flat_map(|(_, load)| &load.samples);
    let within = all.filter(|sample| slots.contains(&sample.first) || slots.contains(&sample.last));
    let clip = |sample: &Sample| Sample {
        first: sample.first.max(slots.start),
        last: sample.last.min(slots.end - 1),
        ..*sample
    };
    Work { samples: within.map(clip).collect(), slots }
}

impl Survey<'_> {
    /// The groups of a shard, each with its work.
    fn on_shard(&self, shard: u16, cores: &[CoreLoad]) -> impl Iterator<Item = (GroupId, u64)> {
        self.work
            .iter()
            .filter(move |(group, _)| shard_of(**group, cores) == shard)
            .map(|(group, work)| (*group, *work))
    }

    /// `targets` are the shards that the splits of busier groups are to take.
    fn of_busy_shard(
        &self,
        node: NodeId,
        shard: u16,
        cores: &[CoreLoad],
        targets: &BTreeMap<GroupId, u16>,
    ) -> Option<Finding> {
        let held = || self.on_shard(shard, cores).filter(|(group, _)| self.facts.placing.holds(*group, node));
        let (own, (group, _)) = (cores[usize::from(shard)], held().max_by_key(|(_, work)| *work)?);
        let room = |core: &CoreLoad| core.room.min(CoreLoad::WHOLE - core.busy);
        let taken = Vec::from_iter(
            targets.iter().filter(|(of, _)| self.facts.placing.holds(**of, node)).map(|(_, own)| *own),
        );
        let is_full =
            !taken.is_empty() && self.beside(group) + taken.len() >= GROUPS_PER_SHARD_MAX * cores.len();
        let others =
            (0..).zip(cores).filter(|(other, _)| *other != shard && !taken.contains(other) && !is_full);
        let roomiest = others.min_by_key(|(_, core)| (std::cmp::Reverse(room(core)), core.busy));
        let has_room = |(_, core): &(u16, &CoreLoad)| {
            100 * u32::from(room(core)) >= ROOM_PERCENT * u32::from(own.used) && 2 * core.busy < own.busy
                || runtime::mutant!("balance.needs_no_room")
        };
        let of_shard: u64 = held().map(|(_, work)| work).sum();
        let target = roomiest.filter(has_room).map(|(other, core)| {
            (other, of_shard * u64::from(own.busy.saturating_sub(core.busy)) / (2 * u64::from(own.busy)))
        });
        self.split(group, Strain::Busy { node, shard, percent: own.busy / 10 }, target, of_shard, cores)
    }

    /// A split of a large group gains a second shard for its flushes and compactions.
    fn of_large_group(&self, group: GroupId) -> Option<Finding> {
        let Facts { sizes, group_bytes_max, loads, .. } = self.facts;
        let bytes = Some(sizes(group)).filter(|bytes| bytes > group_bytes_max)?;
        let cores = loads.iter().map(|(_, load)| &load.cores).min_by_key(|cores| cores.len())?;
        let bytes_on = |shard| self.on_shard(shard, cores).map(|(group, _)| sizes(group)).sum::<u64>();
        let lightest = (0..shard_count(cores)).min_by_key(|shard| bytes_on(*shard))?;
        (bytes_on(lightest) < bytes_on(shard_of(group, cores)) / 2).then_some(())?;
        self.split(
            group,
            Strain::Large { bytes },
            Some((lightest, self.work[&group] / 2)),
            self.work[&group],
            cores,
        )
    }

    /// The number of groups on the first node that holds one.
    fn beside(&self, group: GroupId) -> usize {
        let node = self.facts.placing.of(group).and_then(|holders| holders.voters.first());
        self.work
            .keys()
            .filter(|other| node.is_none_or(|node| self.facts.placing.holds(**other, *node)))
            .count()
    }

    /// `target` is the shard that has room, with the work that it should take.
    fn split(
        &self,
        group: GroupId,
        strain: Strain,
        target: Option<(u16, u64)>,
        of_shard: u64,
        cores: &[CoreLoad],
    ) -> Option<Finding> {
        let work = work_in(self.facts.loads, self.facts.ranges.slots(group));
        let slots = self.facts.slots;
        let halves = slots == Slots::Shares && matches!(strain, Strain::Large { .. }) && work.slots.len() > 1;
        (halves || work.samples.len() >= SAMPLES_MIN).then_some(())?;
        let covers = |undone: &Range<u16>| undone.start <= work.slots.start && work.slots.end <= undone.end;
        let split = || {
            // The advice on hash tags comes first, because more cores would not help such work.
            let at = match halves {
                true => work.slots.start.midpoint(work.slots.end),
                false => work.boundary(target.map_or(of_shard / 2, |(_, wanted)| wanted), of_shard)?,
            };
            let (shard, _) = target.ok_or(Hindrance::NoRoom)?;
            match () {
                () if self.facts.undone.iter().any(covers) && !runtime::mutant!("balance.forgets") => {
                    Err(Hindrance::Undone)
                }
                () if self.beside(group) >= GROUPS_PER_SHARD_MAX * cores.len() => Err(Hindrance::ManyGroups),
                () => Ok(Finding::Split { group, strain, at, slots, shard, shards: shard_count(cores) }),
            }
        };
        Some(split().unwrap_or_else(|by| match (by, slots) {
            (Hindrance::OneSlot, Slots::Shares) => Finding::Hindered { group, strain, by: Hindrance::OneKey },
            _ => Finding::Hindered { group, strain, by },
        }))
    }

    /// Whether a group should leave its nodes for those of a neighbour that shares its work. Their cores and disks must hold both
    /// groups, and quiet shards can afford the boundary.
    fn may_gather(&self, from: GroupId, to: GroupId) -> bool {
        let Facts { placing, sizes, loads, .. } = self.facts;
        let holders = |group| loads.iter().filter(move |(node, _)| placing.holds(group, *node));
        let on_busiest = |part: fn(&CoreLoad) -> u16| {
            let busiest = BTreeSet::from_iter([from, to].into_iter().filter_map(|group| {
                let shards = holders(group).map(|(node, load)| {
                    let shard = shard_of(group, &load.cores);
                    (part(&load.cores[usize::from(shard)]), *node, shard)
                });
                shards.max()
            }));
            busiest.iter().map(|(part, ..)| part).sum::<u16>()
        };
        let has_room = |(node, load): &(NodeId, Report)| {
            let held = self.work.keys().filter(|group| placing.holds(**group, *node));
            let held_bytes: u64 = held.map(|group| sizes(*group)).sum();
            let new_bytes = if placing.holds(from, *node) { 0 } else { sizes(from) };
            held_bytes + new_bytes <= capacity(held_bytes, load.free_bytes)
        };
        on_busiest(|core| core.busy) > QUIET_MAX
            && on_busiest(|core| core.used) <= CoreLoad::WHOLE
            && holders(to).all(has_room)
    }

    fn of_neighbours(&self, lower: GroupId, upper: GroupId) -> Option<Finding> {
        let Facts { ranges, sizes, group_bytes_max, loads, .. } = self.facts;
        let (at, weight) = (ranges.slots(upper).start, |group| (self.work[&group], sizes(group)));
        let fit_one_core = |part: fn(&CoreLoad) -> u16, most| {
            loads.iter().map(|(_, load)| &load.cores).all(|cores| {
                let [one, other] = [lower, upper].map(|group| usize::from(shard_of(group, cores)));
                one == other || part(&cores[one]) + part(&cores[other]) <= most
            })
        };
        if self.work[&lower] > 0 && self.work[&upper] > 0 && fit_one_core(|core| core.used, CoreLoad::WHOLE) {
            let work = work_in(loads, ranges.slots(lower).start..ranges.slots(upper).end);
            let shared = 100 * work.cut_at(at) / work.sum().max(1);
            if shared > 2 * CUT_PERCENT_MAX && work.samples.len() >= SAMPLES_MIN {
                let (from, to) = if sizes(lower) < sizes(upper) { (lower, upper) } else { (upper, lower) };
                if !self.facts.placing.are_apart(from, to) || self.may_gather(from, to) {
                    return Some(Finding::Merge { from, to, at, shared: Some(shared) });
                }
            }
        }
        let (from, to) = if weight(lower) < weight(upper) { (lower, upper) } else { (upper, lower) };
        let are_small = sizes(lower).max(sizes(upper)) <= group_bytes_max / SMALL_PARTS
            && (sizes(lower) + sizes(upper) <= MERGED_APART_BYTES_MAX
                || !self.facts.placing.are_apart(lower, upper));
        let is_harmless =
            || self.work[&from] * IDLE_RATIO <= self.work[&to] || fit_one_core(|core| core.busy, QUIET_MAX);
        (are_small && is_harmless()).then_some(Finding::Merge { from, to, at, shared: None })
    }
}

impl fmt::Display for Strain {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Strain::Busy { node, shard, percent } => {
                write!(out, "keeps shard {shard} of node {node} busy {percent} % of the time")
            }
            Strain::Large { bytes } => write!(out, "has {} MiB of keys", bytes >> 20),
        }
    }
}

impl fmt::Display for Hindrance {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Hindrance::NoRoom => write!(out, "no other shard there has a core with room"),
            Hindrance::Cut(percent) => write!(
                out,
                "each boundary would cut at least {percent} % of its work; give the keys that are used together one hash tag, as in \
                 {{user:7}}:cart, or run pipelines of unrelated keys with --pipeline-order false"
            ),
            Hindrance::OneSlot => {
                write!(out, "nearly all of its work is on one key or hash tag, and a slot does not split")
            }
            Hindrance::OneKey => {
                write!(out, "nearly all of its work is on one key, or on keys that only rise")
            }
            Hindrance::Undone => {
                write!(out, "an earlier split was undone; `ringraft balance on` allows another")
            }
            Hindrance::ManyGroups => {
                write!(out, "there are {GROUPS_PER_SHARD_MAX} groups for each shard already")
            }
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Finding::Split { group, strain, at, slots, shard, .. } => {
                write!(out, "group {group} {strain}, so a new group on shard {shard} should take ")?;
                match slots {
                    Slots::OfHashes => write!(out, "its slots from {at} on"),
                    Slots::Shares => write!(out, "its upper keys"),
                }
            }
            Finding::Hindered { group, strain, by } => {
                write!(out, "group {group} {strain}, and stays whole: {by}")
            }
            Finding::Merge { from, to, shared: None, .. } => {
                write!(out, "group {from} should merge into group {to}: both are small")
            }
            Finding::Merge { from, to, shared: Some(percent), .. } => {
                write!(out, "group {from} should merge into group {to}: they share {percent} % of their work")
            }
        }
    }
}
