//! Sends [questions](super::Question) to other nodes, and takes the answers to all calls.

use std::time::Duration;

use raft::{GroupId, NodeId, Time};

use super::{Answered, Peers, clocks};
use crate::balance::Report;
use crate::base::level::{Level, QUESTIONS, TOLD_TIME};
use crate::base::wire::{CallKind, Topic};
use crate::members::Members;
use crate::request::handover::Handover;
use crate::request::{Kind, Outcome, ReplyTo, RequestHead, Routing, Unanswered};
use crate::shard::turn::Turn;

/// The time in which news must reach a node.
const NEWS_TIME: Duration = Duration::from_secs(1);

impl Peers {
    /// Handles an answer from `link`, or without `outcome` a piece of one. Returns the answer once it is whole.
    pub(in crate::shard) fn handle_reply<'a>(
        &mut self,
        link: usize,
        sequence: u64,
        outcome: Option<Outcome>,
        bytes: &'a [u8],
    ) -> Option<Answered<'a>> {
        self.links[link].outbox.handle_answer(sequence, outcome, bytes)
    }

    /// Notes that a frame of `link` has brought `bytes` of answers.
    pub(in crate::shard) fn note_answers(&mut self, now: Time, link: usize, bytes: usize) {
        self.links[link].outbox.note_answers(now, bytes);
    }

    /// Takes out the requests whose answers are overdue. Those of a group have until its `earliest_timeout` at least.
    pub(in crate::shard) fn take_overdue(
        &mut self,
        now: Time,
        earliest_timeout: impl Fn(GroupId) -> Time,
    ) -> Vec<Unanswered> {
        if now < self.grace_until {
            return Vec::new();
        }
        self.links.iter_mut().flat_map(|state| state.outbox.overdue(now, &earliest_timeout)).collect()
    }

    /// Tells `nodes` that the leader of `group` does long work, so that their requests wait.
    pub(in crate::shard) fn tell_busy(&mut self, now: Time, group: GroupId, nodes: &[NodeId]) {
        if self.directory.allows(&QUESTIONS).is_ok() {
            let news = group.0.to_le_bytes();
            nodes.iter().for_each(|node| _ = self.tell(now, (*node, group), Topic::LongWork, &news));
        }
    }

    /// Tells a node that the script of its request `sequence` is killed, and which answer that stands for.
    pub(in crate::shard) fn tell_killed(
        &mut self,
        now: Time,
        (node, group): (NodeId, GroupId),
        sequence: u64,
        answer: &[u8],
    ) {
        let news = [&group.0.to_le_bytes()[..], &sequence.to_le_bytes(), answer].concat();
        self.tell(now, (node, group), Topic::Killed, &news);
    }

    /// Gives the next leader of a group what this one passes on.
    pub(in crate::shard) fn hand_over(&mut self, now: Time, to: NodeId, handover: &Handover) {
        let mut news = Vec::new();
        handover.encode(&mut news);
        self.tell(now, (to, handover.group), Topic::Handover, &news);
    }

    /// Sends this node's load to the leader of group 0.
    pub(in crate::shard) fn report(&mut self, now: Time, leader: NodeId, report: &Report) {
        let mut news = Vec::new();
        report.encode(&mut news);
        self.tell(now, (leader, GroupId(0)), Topic::Report, &news);
    }

    /// Sends news to the shard that has a group on another node. False: its link has no room.
    pub(super) fn tell(
        &mut self,
        now: Time,
        (node, group): (NodeId, GroupId),
        topic: Topic,
        news: &[u8],
    ) -> bool {
        self.for_group(node, group).is_some_and(|link| self.tell_link(now, link, topic, news))
    }

    pub(super) fn tell_link(&mut self, now: Time, link: usize, topic: Topic, news: &[u8]) -> bool {
        self.ask(link, (topic, news), ReplyTo::Nobody, now + NEWS_TIME)
    }

    /// Queues a question. False: the link is down or full.
    pub(super) fn ask(
        &mut self,
        link: usize,
        (topic, bytes): (Topic, &[u8]),
        reply_to: ReplyTo,
        deadline: Time,
    ) -> bool {
        let head = RequestHead::new(GroupId(0), Kind::Node, reply_to, deadline);
        self.is_up(link)
            && self.links[link]
                .outbox
                .call(CallKind::Question(topic), head, Routing::default(), &bytes)
                .is_some()
    }

    /// Gives the open requests more time, because a leader on another node does long work.
    pub(in crate::shard) fn wait_for_long_work(&mut self, turn: &Turn) {
        self.grace_until = Time(turn.now.0.saturating_add(turn.settings.deadline_us)) + NEWS_TIME;
    }

    /// Takes out the open requests of a link whose peer is silent.
    pub(in crate::shard) fn give_up(&mut self, link: usize) -> Vec<Unanswered> {
        self.links[link].outbox.give_up()
    }

    /// Takes out the open requests of a link that is down, and drops its answers and pending replicas.
    pub(in crate::shard) fn clear_link(&mut self, link: usize) -> Vec<Unanswered> {
        let state = &mut self.links[link];
        for replica in state.pending.drain(..) {
            state.is_pending[replica] = false;
        }
        state.outbox.lost()
    }

    /// Asks the front of every connected node, if the cluster's level allows it. Returns how many answers will come, which leaves
    /// out that of the node `unawaited`.
    pub(in crate::shard) fn ask_fronts(
        &mut self,
        number: u64,
        question: &[u8],
        deadline: Time,
        unawaited: Option<NodeId>,
    ) -> usize {
        if self.directory.allows(&QUESTIONS).is_err() {
            return 0;
        }
        let is_awaited = |node| Some(node) != unawaited;
        let reply_to = |node| if is_awaited(node) { ReplyTo::Front { number } } else { ReplyTo::Nobody };
        self.ask_nodes((Topic::Front, question), deadline, reply_to)
            .into_iter()
            .filter(|node| is_awaited(*node))
            .count()
    }

    /// Asks every connected node once, and returns them.
    fn ask_nodes(
        &mut self,
        question: (Topic, &[u8]),
        deadline: Time,
        reply_to: impl Fn(NodeId) -> ReplyTo,
    ) -> Vec<NodeId> {
        let mut asked = Vec::new();
        for link in 0..self.len() {
            let node = self.peer(link).node;
            if !asked.contains(&node) && self.ask(link, question, reply_to(node), deadline) {
                asked.push(node);
            }
        }
        asked
    }

    /// The agreed wall time. `None`: no quorum has answered yet.
    pub(in crate::shard) fn wall_time(&self, now: Time) -> Option<clocks::WallTime> {
        let mut wall = self.clocks.wall_time(now)?;
        if self.directory.groups.has_several() {
            wall.ms = self.directory.latest_time.join(wall.ms, 0);
        }
        Some(wall)
    }

    /// The wall time that this turn's frames tell.
    pub(super) fn time_to_tell(&self, now: Time) -> Option<u64> {
        let tells = self.directory.groups.has_several() && self.directory.level() >= TOLD_TIME.needs;
        tells.then(|| self.wall_time(now))?.map(|wall| wall.ms)
    }

    /// Takes the wall time that a frame tells.
    pub(in crate::shard) fn hear_time(&self, now: Time, unix_ms: u64) {
        if let Some(agreed_ms) = self.clocks.unix_ms(now).filter(|_| !runtime::mutant!("time.told_in_vain")) {
            self.directory.latest_time.join(agreed_ms, unix_ms);
        }
    }

    /// This machine's wall clock, on which no entry may depend.
    pub(crate) fn own_clock_ms(&self) -> u64 {
        self.clocks.own_ms()
    }

    /// Has the clocks compared soon, if this machine's clock has stepped.
    pub(in crate::shard) fn notice_clock_step(&mut self, turn: &Turn) {
        self.clocks.notice_step(turn.node());
    }

    /// Has the clocks compared soon, if the clock of the peer of `link` is unknown.
    pub(in crate::shard) fn ask_clock_soon(&mut self, link: usize) {
        self.clocks.ask_soon(self.peer(link).node);
    }

    /// Notes a new version of the members. Requests may wait for the first agreed time, which needs the members and their level.
    pub(in crate::shard) fn note_members(&mut self) {
        self.clocks.ask_for_first_time();
    }

    /// Compares the clocks, if that is due.
    pub(in crate::shard) fn compare_clocks(&mut self, turn: &Turn, members: Option<&Members>) {
        let now = turn.now;
        if !self.clocks.is_due(now) || turn.settings.supports == Level::FIRST {
            return;
        }
        self.clocks.schedule(now, members.map(|members| members.active().len()));
        self.clocks.add_own_sample(turn.node(), now);
        self.agree_on_time(now, members);
        if self.directory.allows(&QUESTIONS).is_ok() {
            self.clocks.asked(now);
            self.ask_nodes((Topic::Clock, &[]), now + clocks::ANSWER_TIME, |node| ReplyTo::Clock {
                node,
                asked: now,
            });
        }
    }

    /// Takes a node's clock, which showed `unix_ms` between `asked` and `now`.
    pub(in crate::shard) fn handle_clock(
        &mut self,
        now: Time,
        members: Option<&Members>,
        (node, unix_ms, asked): (NodeId, u64, Time),
    ) {
        self.clocks.add_sample(node, unix_ms, asked, now);
        self.agree_on_time(now, members);
    }

    fn agree_on_time(&mut self, now: Time, members: Option<&Members>) {
        // A node that does not know the members must not take itself for a quorum.
        if let Some(members) = members {
            self.clocks.agree(now, &members.active());
            // While half of all members are away, the quorum of one group gives the first time.
            let table = self.directory.table();
            for holders in table.groups().filter_map(|group| table.placing.of(group)) {
                if self.clocks.has_time_or_waits(now) {
                    break;
                }
                self.clocks.agree_among(now, &holders.voters);
            }
        }
    }
}
