//! From findings to commands of group 0: how long a finding must hold, and the trial that follows a split.
//!
//! A busy map splits in *waves*: all of its splits that are due follow each other under one trial. One split of several busy ranges
//! gains nothing, as the others still hold the programs back. Unless the first reports after a wave show a loss, the next one begins
//! at once. A trial that fails undoes its wave, or after a change of leaders the first split of that.
//!
//! A new leader of group 0 begins with no reports, which only delays its commands. What must outlive a leader is a
//! [setting of the members](crate::members::Trial).

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use raft::{GroupId, NodeId, Time};

use super::findings::{Facts, Finding, Slots, Strain, findings};
use super::planner::{Leave, Outlook, Planner};
use super::report::{Report, interval};
use crate::members::{Command, Members, Table, TableChange, Trial};

/// The reports of a node whose mean counts.
const WINDOW: usize = 5;
/// A node's reports are dropped after this many intervals without a new one.
pub(super) const MISSED_MAX: u32 = 5;
/// A merge waits this many times as long as a split, so that no pause of the load undoes a split.
const MERGE_HOLD_TIMES: u32 = 60;
/// The shortest trial. The connections change their shards in the first half of it.
const TRIAL_MIN: Duration = Duration::from_secs(3);
/// How long one request of a tool holds the balancer.
const HELD_FOR: Duration = Duration::from_secs(10);
/// A split has failed if the cluster serves less than this percentage of its requests, with at least the other one of its CPU.
/// With less CPU the load has gone.
const RATE_PERCENT_MIN: u64 = 95;
const USED_PERCENT_MIN: u64 = 90;

/// Gives the bytes of a group's keys.
pub(crate) type Sizes<'s> = &'s dyn Fn(GroupId) -> u64;

/// What the balancer goes by, beside the reports.
pub(crate) struct Basis<'b> {
    pub(crate) members: &'b Members,
    pub(crate) table: &'b Table,
    /// The number of groups that the cluster began with.
    pub(crate) founded: u16,
    pub(crate) sizes: Sizes<'b>,
    /// How long the finding of a split must hold.
    pub(crate) hold_time: Duration,
    pub(crate) group_bytes_max: u64,
    /// The least wait of a merge, which deletes the files that could undo a flush.
    pub(crate) reclaim_after: Duration,
}

/// Why the balancer judges nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pause {
    Move,
    Members,
    Reports(NodeId),
    Tool,
    Trial,
}

/// What makes two findings one, though their numbers differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Split(GroupId),
    Hindered(GroupId),
    Boundary(u16),
}

/// A finding of the last review.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lasting {
    pub(crate) finding: Finding,
    /// When it has held for long enough.
    pub(crate) due: Time,
    is_logged: bool,
}

impl Finding {
    /// Whether a slot move follows from it.
    pub(crate) fn is_move(&self) -> bool {
        !matches!(self, Finding::Hindered { .. })
    }

    /// The group that is to split, if that is a busy range of a map.
    fn busy_range(&self) -> Option<GroupId> {
        match *self {
            Finding::Split { group, strain: Strain::Busy { .. }, slots: Slots::Shares, .. } => Some(group),
            _ => None,
        }
    }

    fn subject(&self) -> Subject {
        match *self {
            Finding::Split { group, .. } => Subject::Split(group),
            Finding::Hindered { group, .. } => Subject::Hindered(group),
            Finding::Merge { at, .. } => Subject::Boundary(at),
        }
    }
}

/// A split that was ordered. Its source may find no boundary, and each try uses up the id of a group.
#[derive(Debug)]
struct Tried {
    slots: Range<u16>,
    /// While the group still has those slots, the next try waits until then. The wait doubles with each one.
    until: Time,
    wait: Duration,
}

/// The memory of the leader of group 0.
#[derive(Debug, Default)]
pub(crate) struct Balancer {
    /// The newest reports of each node, and when the last one came.
    reports: BTreeMap<NodeId, (VecDeque<Report>, Time)>,
    /// The version of the table that they are of, and since when it is in force.
    table: Option<(u64, Time)>,
    /// The nodes whose last report did not want balance.
    unwilling: Vec<NodeId>,
    held_until: Time,
    /// No command is sent before this time, because the last ones may be on their way.
    rests_until: Time,
    /// The last split of each range of a growing map.
    tried: BTreeMap<GroupId, Tried>,
    /// The splits of the present wave that are still to come, each with the slots that its group had.
    wave: VecDeque<(Finding, Range<u16>)>,
    /// The groups that it has ordered to split after its first, each with the slots that it had.
    ordered: Vec<(GroupId, Range<u16>)>,
    /// The same for a wave that has failed.
    undoing: Vec<(GroupId, Range<u16>)>,
    pub(crate) findings: Vec<Lasting>,
    pub(crate) planner: Planner,
}

impl Balancer {
    /// Takes a node's report.
    pub(crate) fn hear(&mut self, now: Time, node: NodeId, mut report: Report) {
        self.planner.hear(now, node, &mut report);
        self.unwilling.retain(|other| *other != node);
        self.unwilling.extend((!report.wants_balance).then_some(node));
        let (reports, last) = self.reports.entry(node).or_default();
        reports.drain(..reports.len().saturating_sub(WINDOW - 1));
        reports.push_back(report);
        *last = now;
    }

    /// Has no move begin for a while, because a tool relies on the groups as they are.
    pub(crate) fn hold(&mut self, now: Time) {
        self.held_until = now + HELD_FOR;
    }

    /// The node that keeps a cluster without the setting from balancing.
    pub(crate) fn unwilling(&self, members: &Members) -> Option<NodeId> {
        self.unwilling.iter().copied().filter(|node| members.node(*node).is_some()).min()
    }

    /// Whether findings lead to commands.
    pub(crate) fn is_on(&self, members: &Members) -> bool {
        members.balance().unwrap_or_else(|| self.table.is_some() && self.unwilling(members).is_none())
    }

    /// The mean report of each node.
    pub(crate) fn loads(&self) -> Vec<(NodeId, Report)> {
        self.reports
            .iter()
            .filter_map(|(node, (reports, _))| Some((*node, Report::mean(reports.iter())?)))
            .collect()
    }

    /// Judges the reports, and returns the commands for group 0 in their order.
    pub(crate) fn review(&mut self, now: Time, basis: &Basis<'_>) -> Vec<Command> {
        let &Basis { members, table, hold_time, .. } = basis;
        if self.table.is_none_or(|(version, _)| version != table.version) {
            (self.table, self.rests_until) = (Some((table.version, now)), now);
            self.reports.clear();
        }
        let is_recent = |last: Time| now.saturating_sub(last) <= interval(hold_time) * MISSED_MAX;
        self.reports.retain(|node, (_, last)| is_recent(*last) && members.node(*node).is_some());
        let pause = self.pause(now, members, table);
        if pause.is_some() {
            // The other merges have waited long enough when this move ends.
            self.findings.retain(|lasting| matches!(lasting.finding, Finding::Merge { .. }));
        }
        if matches!(pause, Some(Pause::Members | Pause::Tool)) || !self.is_on(members) {
            self.wave.clear();
            self.undoing.clear();
        }
        let commands = match pause {
            _ if now < self.rests_until => Vec::new(),
            None | Some(Pause::Reports(_)) if !self.undoing.is_empty() => self.go_on_undoing(basis),
            Some(Pause::Reports(_) | Pause::Trial) if !self.wave.is_empty() => {
                self.go_on_with_wave(now, basis)
            }
            None | Some(Pause::Trial) => self.weigh_loads(now, basis),
            Some(_) => Vec::new(),
        };
        if !commands.is_empty() {
            self.rests_until = now + interval(hold_time) * MISSED_MAX;
        }
        commands
    }

    /// The commands that follow from the reports of all nodes.
    fn weigh_loads(&mut self, now: Time, basis: &Basis<'_>) -> Vec<Command> {
        let (&Basis { members, table, hold_time, .. }, loads) = (basis, self.loads());
        let Some(trial) = members.trial() else {
            self.follow(now, basis, &loads);
            return self.act(now, &loads, basis);
        };
        if table.bounds.is_some() && 100 * sums(&loads).0 >= RATE_PERCENT_MIN * trial.rate {
            self.follow(now, basis, &loads);
            let busy = self.findings.iter_mut().filter(|lasting| lasting.finding.busy_range().is_some());
            busy.for_each(|lasting| lasting.due = now);
            return [Trial::end()].into_iter().chain(self.act(now, &loads, basis)).collect();
        }
        let is_over = self.table.is_none_or(|(_, since)| now >= since + hold_time.max(TRIAL_MIN));
        if is_over { self.judge(trial, &loads, basis) } else { Vec::new() }
    }

    /// Orders the next split of the wave whose group is as it was.
    fn go_on_with_wave(&mut self, now: Time, basis: &Basis<'_>) -> Vec<Command> {
        self.wave.retain(|(finding, slots)| {
            basis.members.trial().is_some()
                && finding.busy_range().is_some_and(|group| basis.table.ranges.slots(group) == *slots)
        });
        let Some((finding, slots)) = self.wave.pop_front() else { return Vec::new() };
        self.ordered.extend(finding.busy_range().map(|group| (group, slots)));
        self.carry_out(now, finding, basis)
    }

    /// Undoes the next split of a failed wave, if its two groups have just the slots that it has divided.
    fn go_on_undoing(&mut self, basis: &Basis<'_>) -> Vec<Command> {
        let ranges = &basis.table.ranges;
        let halves = |(to, slots): (GroupId, Range<u16>)| {
            let own = Some(ranges.slots(to)).filter(|own| own.start == slots.start && own.end < slots.end)?;
            Some([ranges.group(own.end), to]).filter(|[from, _]| ranges.slots(*from).end == slots.end)
        };
        self.undoing.pop().and_then(halves).map_or_else(Vec::new, |halves| undo(halves, basis).into())
    }

    /// The commands that move replicas and leaders in a placed cluster.
    pub(crate) fn place(&mut self, now: Time, basis: &Basis<'_>, outlook: &Outlook<'_>) -> Vec<Command> {
        let (members, mut planner) = (basis.members, std::mem::take(&mut self.planner));
        let evens = members.balance() != Some(false) && now >= self.held_until && members.trial().is_none();
        let splits = outlook.can_split && self.is_on(members);
        let changes = planner.review(now, basis, outlook, &Leave { evens, splits, loads: &|| self.loads() });
        self.planner = planner;
        changes.into_iter().map(|change| Command::Placing { founded: basis.founded, change }).collect()
    }

    /// Why it judges nothing now.
    pub(crate) fn pause(&self, now: Time, members: &Members, table: &Table) -> Option<Pause> {
        let is_outdated = self.table.is_none_or(|(version, _)| version != table.version);
        let lacks_reports = |node: &NodeId| {
            is_outdated || self.reports.get(node).is_none_or(|(reports, _)| reports.len() < WINDOW)
        };
        match () {
            () if table.order.is_some() => Some(Pause::Move),
            () if members.is_changing() => Some(Pause::Members),
            () if now < self.held_until => Some(Pause::Tool),
            () => members
                .active()
                .into_iter()
                .find(lacks_reports)
                .map(Pause::Reports)
                .or(members.trial().map(|_| Pause::Trial)),
        }
    }

    /// Takes new findings in place of the last ones. One that has held keeps its time.
    fn follow(&mut self, now: Time, basis: &Basis<'_>, loads: &[(NodeId, Report)]) {
        let &Basis { members, table, sizes, hold_time, group_bytes_max, reclaim_after, .. } = basis;
        let found = findings(&Facts {
            ranges: &table.ranges,
            placing: &table.placing,
            sizes,
            slots: if table.bounds.is_some() { Slots::Shares } else { Slots::OfHashes },
            group_bytes_max,
            undone: &members.undone(),
            loads,
        });
        let before: BTreeMap<Subject, Lasting> =
            self.findings.drain(..).map(|lasting| (lasting.finding.subject(), lasting)).collect();
        let mut subjects = std::collections::BTreeSet::new();
        for finding in found.into_iter().filter(|finding| subjects.insert(finding.subject())) {
            let is_merge =
                matches!(finding, Finding::Merge { .. }) && !runtime::mutant!("balance.merges_at_once");
            let new = Lasting {
                finding,
                due: now + if is_merge { reclaim_after.max(hold_time * MERGE_HOLD_TIMES) } else { hold_time },
                is_logged: false,
            };
            self.findings
                .push(before.get(&finding.subject()).map_or(new, |known| Lasting { finding, ..*known }));
        }
    }

    /// Logs the findings that are due, and carries out the first that can be.
    fn act(&mut self, now: Time, loads: &[(NodeId, Report)], basis: &Basis<'_>) -> Vec<Command> {
        let (table, is_on) = (basis.table, self.is_on(basis.members));
        self.tried.retain(|group, tried| table.ranges.slots(*group) == tried.slots);
        let rests = |finding| matches!(finding, Finding::Split { group, .. } if self.tried.get(&group).is_some_and(|tried| now < tried.until));
        let can_be_done = |lasting: &Lasting| {
            is_on && lasting.due <= now && lasting.finding.is_move() && !rests(lasting.finding)
        };
        let Some(place) =
            self.findings.iter().position(|lasting| can_be_done(lasting) && !lasting.finding.only_follows())
        else {
            let is_advice = |lasting: &&mut Lasting| {
                lasting.due <= now && !matches!(lasting.finding, Finding::Merge { .. })
            };
            for lasting in self.findings.iter_mut().filter(is_advice).filter(|lasting| !lasting.is_logged) {
                lasting.is_logged = true;
                tracing::info!(balance = if is_on { "on" } else { "off" }, "{}", lasting.finding);
            }
            return Vec::new();
        };
        let finding = self.findings.remove(place).finding;
        let others =
            self.findings.iter().filter(|other| finding.busy_range().is_some() && can_be_done(other));
        self.ordered.clear();
        self.wave = others
            .filter_map(|other| Some((other.finding, table.ranges.slots(other.finding.busy_range()?))))
            .collect();
        let (rate, used) = sums(loads);
        let trial = match finding {
            Finding::Split { at, strain: Strain::Busy { .. }, .. } => Some(Trial { at, rate, used }.begin()),
            _ => None,
        };
        trial.into_iter().chain(self.carry_out(now, finding, basis)).collect()
    }

    /// The commands of a finding's move.
    fn carry_out(&mut self, now: Time, finding: Finding, basis: &Basis<'_>) -> Vec<Command> {
        let &Basis { members, table, founded, sizes, group_bytes_max, .. } = basis;
        tracing::info!("{finding}");
        match finding {
            Finding::Split { group, at, shard, shards, .. } => {
                runtime::mark!("balance.split");
                if table.bounds.is_some() {
                    let wait = self
                        .tried
                        .get(&group)
                        .map_or(basis.hold_time * MERGE_HOLD_TIMES, |tried| 2 * tried.wait);
                    self.tried
                        .insert(group, Tried { slots: table.ranges.slots(group), until: now + wait, wait });
                }
                vec![Command::Table(TableChange::Split { founded, at, shards, shard: Some(shard) })]
            }
            Finding::Merge { from, to, shared, .. } => {
                runtime::mark!("balance.merge");
                // Its size would split it again, or the shares of the nodes would.
                let undone = (sizes(from) + sizes(to) > group_bytes_max
                    || shared.is_some() && table.placing.are_apart(from, to))
                .then(|| members.note_undone(&table.ranges, [from, to]));
                undone.into_iter().chain([Command::Table(TableChange::Merge { founded, from, to })]).collect()
            }
            Finding::Hindered { .. } => Vec::new(),
        }
    }

    /// Ends the trial of a split, and undoes one that has lowered the rate.
    fn judge(
        &mut self,
        trial: Trial,
        loads: &[(NodeId, Report)],
        basis @ Basis { members, table, .. }: &Basis<'_>,
    ) -> Vec<Command> {
        let (rate, used) = sums(loads);
        let [to, from] = [trial.at - 1, trial.at].map(|slot| table.ranges.group(slot));
        let has_failed =
            100 * rate < RATE_PERCENT_MIN * trial.rate && 100 * used >= USED_PERCENT_MIN * trial.used;
        if !has_failed || !self.is_on(members) {
            return vec![Trial::end()];
        }
        tracing::info!(before = trial.rate, now = rate, "the trial of a split has failed");
        self.undoing = std::mem::take(&mut self.ordered);
        (from != to).then(|| undo([from, to], basis)).into_iter().flatten().chain([Trial::end()]).collect()
    }
}

/// The commands that undo a split for good.
fn undo([from, to]: [GroupId; 2], Basis { members, table, founded, .. }: &Basis<'_>) -> [Command; 2] {
    runtime::mark!("balance.undone");
    tracing::info!("group {from} merges into group {to} again: its split has lowered the requests a second");
    [
        members.note_undone(&table.ranges, [from, to]),
        Command::Table(TableChange::Merge { founded: *founded, from, to }),
    ]
}

/// The requests of all nodes in a second, and the thousandths of a core that their shards use.
fn sums(loads: &[(NodeId, Report)]) -> (u64, u64) {
    let used = loads.iter().flat_map(|(_, load)| &load.cores).map(|core| u64::from(core.used));
    (loads.iter().map(|(_, load)| u64::from(load.rate)).sum(), used.sum())
}

impl fmt::Display for Pause {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Pause::Move => write!(out, "the end of a split or merge"),
            Pause::Members => write!(out, "a node that joins or leaves"),
            Pause::Reports(node) => {
                write!(out, "{WINDOW} reports of node {node} on the groups as they are now")
            }
            Pause::Tool => write!(out, "the end of a backup, restore or import"),
            Pause::Trial => write!(out, "the rate after the last split, which is undone if that is lower"),
        }
    }
}
