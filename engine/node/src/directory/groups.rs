//! The published status of this node's replicas. The shard that owns a group writes the group's line, and all shards
//! read it without a lock.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use raft::{
    Body, Config, EntryId, FollowerStatus, GroupId, Index, Message, NodeId, Role, Standing, Term, Time,
};

use super::lag::{Lag, Pace, Progress};
use crate::members::Table;
use crate::request::bulletin::Bulletin;

/// The lines that are allocated together. The ids of groups have 16 bits.
const CHUNK_LINES: usize = 64;
const CHUNKS: usize = (1 << 16) / CHUNK_LINES;

/// The status of one group's replica on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupFacts {
    pub(crate) role: Role,
    /// The present leader, if known.
    pub leader: Option<NodeId>,
    /// The last leader: a slot range keeps its last master while it has none.
    pub last_leader: Option<NodeId>,
    pub(crate) term: Term,
    pub(crate) last: Index,
    pub(crate) committed: Index,
    pub applied: Index,
    /// The entry of the newest snapshot; 0 without one.
    pub(crate) snapshot: Index,
    pub(crate) standing: Standing,
    pub(crate) quiesced: bool,
}

/// The part of a group's status that changes less often than its indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupMembers {
    /// The newest configuration this node's replica knows, and whether it is known to be committed.
    pub(crate) config: Config,
    pub(crate) committed: bool,
    /// On the leader: its followers, as of at most a second ago.
    pub(crate) followers: Vec<FollowerStatus>,
    /// Why the group has stopped on this node.
    pub(crate) stopped: Option<String>,
    /// The first entry whose writes on this node differ from those of its leader.
    pub(crate) differs_at: Option<Index>,
}

#[derive(Default)]
struct GroupLine {
    /// `last_leader << 16 | leader`; 0 is no node.
    leaders: AtomicU32,
    role: AtomicU8,
    term: AtomicU64,
    last: AtomicU64,
    committed: AtomicU64,
    applied: AtomicU64,
    snapshot: AtomicU64,
    /// 1: recovering, 2: faulted, 4: quiesced.
    flags: AtomicU8,
    /// Identifies the configuration in `members`, by its index and whether it is committed.
    config_mark: AtomicU64,
    members: RwLock<Arc<GroupMembers>>,
    /// The time at which this node stopped leading the group; 0: never.
    led_until: AtomicU64,
    /// The size of its keys.
    bytes: AtomicU64,
    /// The table has the group.
    exists: AtomicBool,
    lag: Lag,
}

/// The lines of all groups.
pub struct GroupTable {
    node: NodeId,
    chunks: Box<[OnceLock<Box<[GroupLine]>>]>,
    /// The number of groups, with group 0.
    count: AtomicU32,
    /// The [`GroupMembers`] that was published last without followers.
    common: RwLock<Arc<GroupMembers>>,
    /// Counts the changes of leaders.
    pub(super) epoch: AtomicU64,
    /// How often a group has got another node as its leader.
    pub(crate) leader_changes: AtomicU64,
    /// The number of replicas whose pace is [`Pace::Current`].
    current: AtomicUsize,
    /// The id of the [unfounded](Table::unfounded) group, or 0.
    unfounded: AtomicU32,
}

impl GroupTable {
    pub(super) fn new(node: NodeId, table: &Table) -> GroupTable {
        let groups = GroupTable {
            node,
            chunks: (0..CHUNKS).map(|_| OnceLock::new()).collect(),
            count: AtomicU32::new(0),
            common: RwLock::default(),
            epoch: AtomicU64::new(0),
            leader_changes: AtomicU64::new(0),
            current: AtomicUsize::new(0),
            unfounded: AtomicU32::new(0),
        };
        groups.follow(table);
        groups
    }

    /// Makes the lines of a table's groups.
    pub(super) fn follow(&self, table: &Table) {
        let mut count = 0;
        for group in table.groups() {
            let lines = || (0..CHUNK_LINES).map(|_| GroupLine::default()).collect();
            self.chunks[group.0 as usize / CHUNK_LINES].get_or_init(lines);
            count += 1;
        }
        for (first, lines) in (0..).step_by(CHUNK_LINES).zip(&self.chunks) {
            for (id, line) in (first..).zip(lines.get().into_iter().flatten()) {
                line.exists.store(table.has(GroupId(id)), Ordering::Relaxed);
            }
        }
        self.unfounded.store(table.unfounded().map_or(0, |group| group.0), Ordering::Relaxed);
        if self.count.swap(count, Ordering::Relaxed) != 0 {
            self.epoch.fetch_add(1, Ordering::Release);
        }
    }

    /// Takes a retired group out of the count of those that keep up. Called by its owner only.
    pub(crate) fn retire(&self, group: GroupId) {
        self.line(group).into_iter().for_each(|line| self.set_pace(line, Pace::Behind));
    }

    /// The number of groups, with group 0.
    pub(crate) fn count(&self) -> u32 {
        self.count.load(Ordering::Relaxed)
    }

    /// Whether there are several data groups.
    #[inline]
    pub fn has_several(&self) -> bool {
        self.count() > 2
    }

    fn line(&self, group: GroupId) -> Option<&GroupLine> {
        self.chunks.get(group.0 as usize / CHUNK_LINES)?.get()?.get(group.0 as usize % CHUNK_LINES)
    }

    /// Publishes what this node's replica of `group` knows. Called by its owner only.
    pub(crate) fn publish(&self, now: Time, group: GroupId, raft: &raft::Raft) {
        let Some(line) = self.line(group) else { return };
        line.role.store(raft.role() as u8, Ordering::Relaxed);
        line.term.store(raft.term().0, Ordering::Relaxed);
        line.last.store(raft.last().0, Ordering::Relaxed);
        line.committed.store(raft.committed().0, Ordering::Relaxed);
        line.applied.store(raft.applied_index().0, Ordering::Relaxed);
        line.snapshot.store(raft.compacted().index.0, Ordering::Relaxed);
        let standing = match raft.standing() {
            Standing::Normal => 0,
            Standing::Recovering => RECOVERING,
            Standing::Faulted => FAULTED,
            Standing::Joining => RECOVERING | FAULTED,
        };
        let quiesced = if raft.is_quiesced() { QUIESCED } else { 0 };
        line.flags.store(standing | quiesced, Ordering::Relaxed);
        let mark = 2 * raft.config_index().0 + u64::from(raft.is_config_committed()) + 1;
        if line.config_mark.load(Ordering::Relaxed) != mark {
            line.config_mark.store(mark, Ordering::Relaxed);
            let (config, committed) = (raft.config(), raft.is_config_committed());
            self.change_members(line, |members| (members.config, members.committed) = (config, committed));
        }
        let progress = Progress {
            has_leader: raft.leader().is_some(),
            leads: raft.is_leader(),
            is_normal: standing == 0,
            committed: raft.committed(),
            applied: raft.applied_index(),
        };
        let is_in_term = || raft.term_at(progress.applied) == Some(raft.term());
        self.set_pace(line, line.lag.measure(now, progress, is_in_term));
        self.set_leader(now, line, raft.leader());
    }

    /// Publishes what this node has heard of a group as its guest. Called by its owner only.
    pub(crate) fn publish_heard(
        &self,
        now: Time,
        group: GroupId,
        leader: Option<NodeId>,
        bulletin: &Bulletin,
    ) {
        let (Some(line), &Bulletin { term, applied, ref config, is_config_committed, .. }) =
            (self.line(group), bulletin)
        else {
            return;
        };
        line.role.store(Role::Follower as u8, Ordering::Relaxed);
        line.flags.store(0, Ordering::Relaxed);
        line.term.store(term.0, Ordering::Relaxed);
        [&line.last, &line.committed, &line.applied]
            .iter()
            .for_each(|index| index.store(applied.0, Ordering::Relaxed));
        [&line.snapshot, &line.config_mark].iter().for_each(|number| number.store(0, Ordering::Relaxed));
        let known = line.members();
        if (&known.config, known.committed) != (config, is_config_committed) {
            self.change_members(line, |members| {
                (members.config, members.committed) = (config.clone(), is_config_committed)
            });
        }
        // A guest lacks no data.
        let progress = Progress {
            has_leader: leader.is_some(),
            leads: true,
            is_normal: true,
            committed: applied,
            applied,
        };
        line.lag.forget_goal();
        self.set_pace(line, line.lag.measure(now, progress, || true));
        self.set_leader(now, line, leader);
    }

    #[inline]
    fn set_leader(&self, now: Time, line: &GroupLine, leader: Option<NodeId>) {
        let before = line.leaders.load(Ordering::Relaxed);
        let leader = leader.map_or(0, |node| u32::from(node.0));
        let last = if leader == 0 { before >> 16 } else { leader };
        let leaders = last << 16 | leader;
        let me = u32::from(self.node.0);
        if before & 0xffff == me && leader != me {
            line.led_until.store(now.0, Ordering::Relaxed);
        }
        if leaders != before {
            line.leaders.store(leaders, Ordering::Relaxed);
            self.leader_changes.fetch_add(u64::from(![0, last].contains(&(before >> 16))), Ordering::Relaxed);
            self.epoch.fetch_add(1, Ordering::Release);
        }
    }

    /// Notes what a leader's message tells of the data that this node lacks. Called by the owner of the message's group only.
    #[inline]
    pub(crate) fn hear(&self, message: &Message) {
        let is_current = |line: &&GroupLine| message.term.0 >= line.term.load(Ordering::Relaxed);
        let line = || self.line(message.group).filter(is_current);
        match message.body {
            Body::Append { commit, .. }
            | Body::Beat { commit, .. }
            | Body::Quiesce { last: EntryId { index: commit, .. }, .. } => {
                if let Some(line) = line() {
                    line.lag.hear(commit);
                }
            }
            Body::SnapshotOffer { id } => {
                if let Some(line) = line().filter(|line| id.index.0 > line.committed.load(Ordering::Relaxed))
                {
                    line.lag.await_snapshot(id.index);
                    self.set_pace(line, Pace::Behind);
                }
            }
            _ => {}
        }
    }

    #[inline]
    fn set_pace(&self, line: &GroupLine, pace: Pace) {
        match (line.lag.set(pace) == Pace::Current, pace == Pace::Current) {
            (false, true) => _ = self.current.fetch_add(1, Ordering::Relaxed),
            (true, false) => _ = self.current.fetch_sub(1, Ordering::Relaxed),
            _ => {}
        }
    }

    /// Whether all replicas of this node keep up with their groups. Its heartbeats tell the other nodes.
    pub(crate) fn are_current(&self) -> bool {
        let unfounded = Some(self.unfounded.load(Ordering::Relaxed)).filter(|id| *id != 0);
        let is_excused = unfounded
            .and_then(|id| self.line(GroupId(id)))
            .is_some_and(|line| line.lag.pace() != Pace::Current);
        self.current.load(Ordering::Relaxed) + usize::from(is_excused) >= self.count() as usize
    }

    /// How this node's replica of `group` keeps up.
    #[inline]
    pub(crate) fn pace(&self, group: GroupId) -> Pace {
        self.line(group).map_or(Pace::Behind, |line| line.lag.pace())
    }

    /// Whether this node's replica of `group` lacks data, or has stopped applying it.
    pub(crate) fn is_behind(&self, group: GroupId) -> bool {
        self.line(group)
            .is_some_and(|line| line.lag.pace() == Pace::Behind || line.members().stopped.is_some())
    }

    /// Whether `group` has had no leader for longer than a change of leader takes.
    pub(crate) fn lacks_leader(&self, now: Time, group: GroupId) -> bool {
        self.line(group).is_some_and(|line| line.lag.lacks_leader(now))
    }

    /// The newest entry of `group` that this node has or has heard of.
    pub(crate) fn newest(&self, group: GroupId) -> Index {
        self.line(group)
            .map_or(Index::ZERO, |line| line.lag.heard().max(Index(line.last.load(Ordering::Relaxed))))
    }

    /// The newest term of `group` that this node knows.
    pub fn term(&self, group: GroupId) -> Term {
        self.get(group).map_or(Term(0), |facts| facts.term)
    }

    /// When this node has last led `group`.
    pub(super) fn led_until(&self, group: GroupId) -> Option<Time> {
        Some(Time(self.line(group)?.led_until.load(Ordering::Relaxed))).filter(|until| until.0 > 0)
    }

    pub(crate) fn publish_bytes(&self, group: GroupId, bytes: u64) {
        self.line(group).into_iter().for_each(|line| line.bytes.store(bytes, Ordering::Relaxed));
    }

    /// The size of a group's keys.
    pub(crate) fn bytes(&self, group: GroupId) -> u64 {
        self.line(group).map_or(0, |line| line.bytes.load(Ordering::Relaxed))
    }

    /// What this node knows of `group`. `None`: [the table](super::Directory::table) lacks it.
    pub fn get(&self, group: GroupId) -> Option<GroupFacts> {
        let line = self.line(group).filter(|line| line.exists.load(Ordering::Relaxed))?;
        let leaders = line.leaders.load(Ordering::Relaxed);
        Some(GroupFacts {
            role: role_from(line.role.load(Ordering::Relaxed)),
            leader: node_from(leaders & 0xffff),
            last_leader: node_from(leaders >> 16),
            term: Term(line.term.load(Ordering::Relaxed)),
            last: Index(line.last.load(Ordering::Relaxed)),
            committed: Index(line.committed.load(Ordering::Relaxed)),
            applied: Index(line.applied.load(Ordering::Relaxed)),
            snapshot: Index(line.snapshot.load(Ordering::Relaxed)),
            standing: match line.flags.load(Ordering::Relaxed) & (RECOVERING | FAULTED) {
                0 => Standing::Normal,
                RECOVERING => Standing::Recovering,
                FAULTED => Standing::Faulted,
                _ => Standing::Joining,
            },
            quiesced: line.flags.load(Ordering::Relaxed) & QUIESCED != 0,
        })
    }

    /// The members of `group`, as this node knows it.
    pub(crate) fn members(&self, group: GroupId) -> Arc<GroupMembers> {
        self.line(group).map(GroupLine::members).unwrap_or_default()
    }

    /// Changes a group's members. Groups that are not led here nearly all have equal values, so they share one.
    fn change_members(&self, line: &GroupLine, change: impl FnOnce(&mut GroupMembers)) {
        let mut members = GroupMembers::clone(&line.members());
        change(&mut members);
        let mut common = self.common.write().unwrap_or_else(PoisonError::into_inner);
        if **common != members && members.followers.is_empty() {
            *common = Arc::new(members.clone());
        }
        let shared = if **common == members { Arc::clone(&common) } else { Arc::new(members) };
        *line.members.write().unwrap_or_else(PoisonError::into_inner) = shared;
    }

    /// Publishes that `group` has stopped on this node, and why, or that it goes on.
    pub(crate) fn publish_stop(&self, group: GroupId, stopped: Option<String>) {
        let Some(line) = self.line(group) else { return };
        self.change_members(line, |members| members.stopped = stopped);
    }

    /// Why a group has stopped on this node, if it has.
    pub fn stopped(&self, group: GroupId) -> Option<String> {
        self.members(group).stopped.clone()
    }

    /// Publishes and logs the first entry whose writes on this node differ from those of its leader.
    pub(crate) fn publish_difference(&self, group: GroupId, differs_at: Option<Index>) {
        let Some(line) = self.line(group) else { return };
        if let Some(entry) = differs_at {
            tracing::error!(%group, %entry, "the machine is not deterministic: this node's writes for the entry differ from another node's");
        }
        self.change_members(line, |members| members.differs_at = differs_at);
    }

    /// Publishes the followers of a group that this node leads; none if it does not.
    pub(crate) fn publish_followers(&self, group: GroupId, followers: Vec<FollowerStatus>) {
        let Some(line) = self.line(group) else { return };
        self.change_members(line, |members| members.followers = followers);
    }

    /// Whether the group's newest configuration, as this node knows it, is committed and `is_right`. While no leader of
    /// the group is known here, what is known may be old.
    pub(crate) fn has_settled(&self, group: GroupId, is_right: impl Fn(&Config) -> bool) -> bool {
        let led = self.get(group).is_some_and(|facts| facts.leader.is_some());
        let members = self.members(group);
        led && members.committed && is_right(&members.config)
    }
}

const RECOVERING: u8 = 1;
const FAULTED: u8 = 2;
const QUIESCED: u8 = 4;

impl GroupLine {
    fn members(&self) -> Arc<GroupMembers> {
        Arc::clone(&self.members.read().unwrap_or_else(PoisonError::into_inner))
    }
}

fn node_from(bits: u32) -> Option<NodeId> {
    u16::try_from(bits).ok().filter(|id| *id != 0).map(NodeId)
}

fn role_from(byte: u8) -> Role {
    [Role::Follower, Role::PreCandidate, Role::Candidate, Role::Leader]
        .into_iter()
        .find(|role| *role as u8 == byte)
        .unwrap_or(Role::Follower)
}
