//! The last check of leases, before answers that rely on them leave the turn.

use raft::{ReadId, Time};

use super::Replica;
use crate::shard::answers::Answers;
use crate::shard::groups::router::Router;

impl Replica {
    /// Whether the lease still holds at `now`. If not, this turn's lease reads are taken back and retried,
    /// here or at the new leader.
    pub(crate) fn check_lease(&mut self, router: &mut Router, now: Time, answers: &mut Answers) -> bool {
        if self.raft.lease_holds(now) {
            self.reads.settle();
            return true;
        }
        let read_id = self.raft.read(now);
        self.reads.retry_tentative(*read_id.as_ref().unwrap_or(&ReadId(0)), |place| answers.cancel(place));
        if read_id.is_err() {
            self.defer_reads(router);
        }
        false
    }

    /// Whether answers of this turn rely on the lease.
    pub(crate) fn has_tentative_reads(&self) -> bool {
        self.reads.has_tentative()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::rc::Rc;
    use std::time::Duration;

    use raft::{Body, Config, Event, GroupId, Message, NodeId, Raft, Restored, Term};
    use raftlog::Log;
    use runtime::pulse::Pulse;
    use testkit::disk::{SimDisk, block_on};

    use super::*;
    use crate::request::{Kind, Outcome, ReplyTo, RequestHead};
    use crate::shard::fixtures::{empty_log, machines, raft_settings};
    use crate::shard::groups::replica::leading::{Led, Writes};
    use crate::shard::settings::LEASE;

    const GROUP: GroupId = GroupId(1);
    const PEERS: [NodeId; 2] = [NodeId(2), NodeId(3)];

    /// One of three voters. Its peers grant every vote and acknowledge every append.
    struct Trio {
        now: Time,
        log: Log<SimDisk>,
        replica: Replica,
        answers: Answers,
    }

    impl Trio {
        fn lead() -> Trio {
            let (log, _) = empty_log(&SimDisk::new(), Path::new("/log"));
            let config = Config::of_voters(&[NodeId(1), PEERS[0], PEERS[1]]);
            let restored = Restored { config: config.clone(), ..Restored::default() };
            let raft = Raft::new(&raft_settings(Some(LEASE)), GROUP, true, restored, Time(1_000_000));
            let machine = machines().make(GROUP);
            let replica =
                Replica::new(GROUP, raft, machine, Rc::new(config), Pulse::new(Duration::default, 1));
            let mut trio = Trio { now: Time(1_000_000), log, replica, answers: Answers::default() };
            while !trio.replica.raft.lease_holds(trio.now) {
                trio.now = trio.now.max(trio.replica.raft.deadline());
                trio.replica.raft.tick(trio.now);
                trio.exchange_messages();
            }
            trio
        }

        /// Persists the core's writes, and has the peers answer its messages.
        fn exchange_messages(&mut self) {
            for _ in 0..8 {
                while let Some(event) = self.replica.raft.take_event() {
                    if let Event::BecameLeader { noop, .. } = event {
                        self.replica.append_noop(&mut self.log, noop);
                    }
                }
                if self.replica.collect_write(&mut self.log) {
                    let durable = block_on(self.log.drain()).expect("the disk works");
                    self.replica.persisted(durable);
                }
                for peer in PEERS {
                    self.send(peer);
                }
            }
        }

        fn send(&mut self, peer: NodeId) {
            let raft = &mut self.replica.raft;
            let mut sent: Vec<Message> = std::iter::from_fn(|| raft.take_message(self.now, peer)).collect();
            if let Some(plan) = raft.next_append(peer) {
                sent.push(raft.append(self.now, peer, plan.last, 64));
            }
            for Message { group, term, body } in sent {
                let body = match body {
                    Body::PreVote { .. } => Body::PreVoteReply { granted: true },
                    Body::Vote { .. } => Body::VoteReply { granted: true },
                    Body::Append { last, round, .. } => {
                        Body::AppendAck { matched: last, round, lease: true, stands: true }
                    }
                    Body::Beat { round, .. } => Body::BeatAck { round, proven: true, lease: true },
                    other => panic!("{other:?}"),
                };
                raft.step(self.now, peer, Message { group, term, body }, &[]);
            }
        }

        /// Sends a read. Returns the number of answers in the turn.
        fn read(&mut self) -> usize {
            let reply_to = ReplyTo::Handle { call: 1 };
            let head = RequestHead::new(GROUP, Kind::Read, reply_to, Time::NEVER);
            let led = self.replica.lead(self.now, None, &mut self.log, Writes::Logged, &[(&head, b"")]);
            assert_eq!(led, Led::All);
            self.apply()
        }

        fn apply(&mut self) -> usize {
            self.replica.apply(
                &mut Router::default(),
                &self.log,
                crate::base::level::Level::NEWEST,
                false,
                &mut self.answers,
                &mut Vec::new(),
            );
            self.answers.next()
        }

        fn answered(&mut self) -> Vec<(ReplyTo, Outcome)> {
            let mut answered = Vec::new();
            self.answers.drain(|to, outcome, _| answered.push((to, outcome)));
            answered
        }
    }

    const DONE: (ReplyTo, Outcome) = (ReplyTo::Handle { call: 1 }, Outcome::Done);

    #[test]
    fn a_read_by_lease_is_answered_at_once_if_the_lease_still_holds() {
        let mut trio = Trio::lead();
        assert_eq!(trio.replica.raft.term(), Term(1));
        assert_eq!(trio.read(), 1, "no round was needed");
        assert!(trio.replica.reads.has_tentative());
        let after = trio.now + LEASE / 2;
        assert!(trio.replica.check_lease(&mut Router::default(), after, &mut trio.answers));
        assert_eq!(trio.answered(), [DONE]);
    }

    #[test]
    fn a_read_that_ran_while_the_lease_ended_is_taken_back_and_asks_a_quorum() {
        let mut trio = Trio::lead();
        assert_eq!(trio.read(), 1);
        // The thread was suspended after the turn's time was read.
        trio.now = trio.now + LEASE;
        assert!(!trio.replica.check_lease(&mut Router::default(), trio.now, &mut trio.answers));
        assert_eq!(trio.answered(), [(ReplyTo::Nobody, Outcome::Done)], "the answer does not leave");
        assert_eq!(trio.apply(), 0, "and waits for a round");
        trio.exchange_messages();
        assert_eq!(trio.apply(), 1);
        assert!(!trio.replica.reads.has_tentative(), "proven by a quorum");
        assert_eq!(trio.answered(), [DONE]);
    }

    #[test]
    fn without_a_lease_a_read_asks_a_quorum() {
        let mut trio = Trio::lead();
        trio.now = trio.now + LEASE;
        assert_eq!(trio.read(), 0);
        trio.exchange_messages();
        assert_eq!(trio.apply(), 1);
        assert!(!trio.replica.reads.has_tentative());
    }
}
