//! Routes what a peer's frame holds to the parts of the shard.

use std::sync::atomic::Ordering::Relaxed;

use net::frame::{Frame, FrameVersion};
use net::link::{PeerShard, Received};
use raft::{Body, NodeId};
use runtime::Disk;
use smallvec::SmallVec;

use super::Shard;
use super::groups::Incoming;
use super::peers::{self, Question};
use crate::base::io::Action;
use crate::base::level::{Level, TYPED_FRAMES};
use crate::base::wire::older::Translated;
use crate::base::wire::{CallKind, Note, Topic};
use crate::request::Owner;
use crate::request::{Outcome, ReplyTo, RequestHead, offers};

impl<D: Disk> Shard<D> {
    /// Takes all whole frames of a link. A link that sends nonsense is closed.
    pub(super) fn read_link(&mut self, number: usize) {
        let now = self.turn.now;
        let (peer, mut link) = self.peers.take_out(number);
        let mut is_sound = link
            .identity()
            .is_none_or(|peer| self.cluster.prepare_for(&self.turn, Level(peer.format_version)));
        while is_sound && let Some(received) = link.next(now) {
            self.peers.confirm_link(number);
            match received {
                Received::Frame(frame) => is_sound = self.handle_frame(number, peer, frame),
                Received::Forming(message) => {
                    self.cluster.handle_forming(now, &self.peers, peer.node, message)
                }
            }
        }
        if !is_sound {
            tracing::warn!(node = %peer.node, "closing the link");
            if let Some(socket) = link.socket() {
                self.turn.actions.push(Action::Close { socket });
                link.closed(now, socket);
            }
        }
        self.peers.put_back(number, link);
    }

    /// Takes a frame of any version. False: it is malformed.
    fn handle_frame(
        &mut self,
        link: usize,
        peer: PeerShard,
        Frame { header, body, tail }: Frame<'_>,
    ) -> bool {
        if header.sequence == 0 {
            self.peers.forget_connection(link);
        }
        let is_sound = match header.version() {
            FrameVersion::Typed => {
                self.turn.settings.supports >= TYPED_FRAMES.needs && self.handle_body(link, peer, body, tail)
            }
            FrameVersion::First => Translated::of(body, tail)
                .is_some_and(|frame| self.handle_body(link, peer, &frame.body, frame.tail())),
        };
        if !is_sound {
            tracing::warn!(node = %peer.node, "a frame contradicts itself");
        }
        self.peers.count_received(link, tail.len());
        self.peers.handle_durable(link, header.durable_batch);
        is_sound
    }

    /// Takes a frame's notes, heartbeat, Raft messages, answers and requests, in this order. False: it is malformed.
    fn handle_body(&mut self, link: usize, peer: PeerShard, body: &[u8], tail: &[u8]) -> bool {
        let Some(frame) = peers::open_frame(body, tail) else { return false };
        frame.notes().for_each(|note| self.handle_note(link, note));
        let (now, was_lost) = (self.turn.now, self.peers.is_lost(link));
        if let Some(unix_ms) = frame.unix_ms() {
            self.peers.hear_time(now, unix_ms);
        }
        if let Some(beat) = frame.beat() {
            self.turn.directory.shard(self.turn.shard).beats.record(now, (peer.node, peer.shard), beat);
        }
        if frame.beat().is_some_and(|beat| self.peers.handle_heartbeat(link, now, beat)) {
            self.peer_is_lost(link);
        }
        let is_sender_lost = self.peers.is_lost(link);
        if was_lost && !is_sender_lost {
            self.link_is_up(link);
        }
        for (message, range, configs) in frame.messages() {
            self.turn.directory.groups.hear(&message);
            if matches!(message.body, Body::PreVote { .. } | Body::PreVoteReply { .. })
                && !self.can_store_vote()
            {
                continue;
            }
            runtime::mutant!("placing.message_makes_replica" => self.groups.gain_replica(&mut self.turn, message.group));
            let incoming =
                Incoming { from: peer.node, message, entries: &tail[range], configs, is_sender_lost };
            self.groups.step(now, &mut self.log, incoming, |log| self.store.lag(log).is_near_cap);
            self.route_outputs();
        }
        self.peers.note_answers(now, link, frame.replies().map(|(_, _, range)| range.len()).sum());
        for (sequence, outcome, range) in frame.replies() {
            let Some(answered) = self.peers.handle_reply(link, sequence, outcome, &tail[range]) else {
                continue;
            };
            match answered.owner {
                Owner::Router(group) => self.intake().handle_reply(peer.node, group, answered),
                Owner::Asker(to) => self.end_question(to, answered.outcome, &answered.bytes),
            }
        }
        let mut requests = SmallVec::<_, 32>::with_capacity(frame.calls().len());
        for (call, range) in frame.calls() {
            let (head, bytes) = (RequestHead::forwarded(call, peer, now), &tail[range]);
            match call.kind {
                CallKind::Question(topic) => self.handle_question(peer.node, head.reply_to, topic, bytes),
                _ => requests.push((head, bytes)),
            }
        }
        if !requests.is_empty() {
            self.intake().dispatch(&offers(&requests));
        }
        self.route_outputs();
        true
    }

    /// Whether the disk answers within an election timeout. Else the shard stays out of pre-votes, as it
    /// would begin elections that it cannot finish.
    fn can_store_vote(&self) -> bool {
        self.log.is_healthy(self.turn.now, 2 * self.turn.settings.options.election_timeout)
    }

    fn handle_note(&mut self, link: usize, note: Note) {
        match note {
            Note::BackupClients(clients) => self.release_backups(link, &clients),
            Note::Shares(shares) => self.groups.hear_shares(self.turn.now, shares),
            Note::Checkup(checkup) => {
                self.turn.directory.checkups().record(self.peers.peer(link).node, checkup)
            }
            Note::Seats { seats, names } => {
                let relays = self.turn.directory.checkups().hears_more_than(self.peers.peer(link).node);
                self.turn.directory.seats().merge(seats, &names, relays);
            }
            Note::Echo(echo) => self.peers.handle_echo(self.turn.now, link, echo),
            Note::Hashes(hashes) => self.groups.handle_hashes(&self.turn, &mut self.peers, link, hashes),
            Note::HoldAnswers(holds) => self.peers.hold_answers(link, holds),
            Note::WantsSetup => self.peers.send_setup(&self.turn, link),
            Note::Process(process) => {
                if self.turn.shard == 0 && self.can_store_vote() {
                    self.turn.settings.data_dir.note_seen(self.peers.peer(link).node, process);
                }
                if self.peers.handle_process(link, process) {
                    self.peer_is_lost(link);
                }
            }
            Note::Heard { process, durable } => {
                if self.peers.proves_rollback(
                    process,
                    durable,
                    self.log.watch.recovered,
                    self.turn.settings.resharded_after,
                ) {
                    tracing::error!(shard = self.turn.shard, peer = %self.peers.peer(link).node, "this data directory is an older copy: it lacks writes that this node has acknowledged. Its replicas do not vote until they have recovered from their peers");
                    // Without a batch the proof comes from the peer's disk, which may be a later snapshot of
                    // a cluster that has gone back whole.
                    match durable {
                        0 => self.groups.become_copy(&mut self.turn, &mut self.log),
                        _ => self.groups.roll_back(&mut self.turn, &mut self.log),
                    }
                }
            }
        }
    }

    /// Routes a question of another node to this one.
    fn handle_question(&mut self, from: NodeId, reply_to: ReplyTo, topic: Topic, bytes: &[u8]) {
        let Shard { turn, peers, groups, .. } = self;
        let Ok(question) = Question::read(topic, bytes, reply_to) else {
            return turn.answers.fail(reply_to, Outcome::NotKnown);
        };
        match question {
            Question::Clock => {
                return turn
                    .answers
                    .push(reply_to, Outcome::Done, |out| out.extend(peers.own_clock_ms().to_le_bytes()));
            }
            Question::Front(question) => return self.ask_front(question, reply_to),
            Question::Files(request) => return self.answer_guest(request),
            Question::LongWork(group) => {
                peers.wait_for_long_work(turn);
                self.applier().handle_busy_leader(group);
            }
            Question::Killed { group, sequence, answer } => groups.hear_kill(group, sequence, answer),
            Question::Handover(handover) => groups.inherit(handover),
            Question::Report(report) => groups.balancer.hear(turn.now, from, report),
            Question::Bulletins(all) => {
                all.into_iter().for_each(|bulletin| groups.hear_bulletin(turn, peers, from, bulletin))
            }
            Question::Poll(poll) => groups.hear_poll(turn.now, from, poll),
            Question::Portion(portion) => groups.hear_portion(turn, peers, portion),
            Question::Setup { version, stored } => self.handle_setup(version, stored),
            Question::BackupGoesOn => _ = turn.directory.backup_asked_us[1].fetch_max(turn.now.0, Relaxed),
        }
        self.turn.answers.fail(reply_to, Outcome::Done);
    }
}
