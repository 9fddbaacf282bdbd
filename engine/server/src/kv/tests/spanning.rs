//! Transactions over the groups of a cluster in one process, whose steps are answered at once.

use std::rc::Rc;
use std::time::Duration;

use net::steps::{ACROSS, Claim, Step, StepAction, TransactionId, answers};
use raft::{GroupId, Term, Time};
use redis::cross_group::lock_number;
use redis::{Asked, Command, Gather, Keyspace, Parts, Plan, Redirect, Request, Way};
use runtime::SocketId;
use runtime::pulse::{self, Pulse};

use super::fixture::{FakeCluster, carry_out};
use crate::transactions::{Carrier, Company, Context, Item, Output};
use node::app::{App, Arrival, Locks, Passage};
use node::request::{Kind, Outcome, Purpose, Sponsor, Ticket};
use node::transactions::{Coordinator, Guarded, Outgoing, Transactions};

/// What goes wrong in the next transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mishap {
    /// Its script is killed, and its Release finds that the grant has ended.
    KillAndLostRelease,
    LostRelease,
    /// The same, in a transaction that also has the next request, which is a read.
    LostReleaseInCompany,
    /// The same befalls the Lock behind this many others.
    LostLock(u32),
    /// SCRIPT KILL comes while the step with this number is under way.
    KillAtStep(usize),
    /// Before each Commit a new leader removes the expired keys that no lock spares.
    RemovalBeforeCommit,
}

impl Mishap {
    fn strikes(&mut self, step: &[u8]) -> bool {
        match (self, Step::decode(step).unwrap().action) {
            (
                Mishap::KillAndLostRelease | Mishap::LostRelease | Mishap::LostReleaseInCompany,
                StepAction::Release { .. },
            ) => true,
            (Mishap::LostLock(left), StepAction::Lock { .. }) => {
                std::mem::replace(left, left.saturating_sub(1)) == 0
            }
            _ => false,
        }
    }
}

impl FakeCluster {
    /// A cluster in which a transaction carries every request that it can.
    pub(super) fn spanning(groups: u16) -> FakeCluster {
        let mut cluster = FakeCluster::new(groups, Redirect::Proxy).at_level(3);
        cluster.groups.iter().for_each(|kv| _ = kv.open(Term(1)));
        cluster.view.spans = true;
        let coordinator = Coordinator::new(cluster.view.map.into(), 0, 20_000);
        cluster.transactions =
            Some((Transactions::new(coordinator), Rc::new(Context::new(Box::new(|_| None)))));
        cluster
    }

    /// Answers a plan into `out` if a transaction carries it, and returns any other.
    pub(super) fn in_transaction<'a>(
        &mut self,
        plan: Plan<'a>,
        watched: &[u16],
        out: &mut Vec<u8>,
    ) -> Plan<'a> {
        let asked = |request: &Request<'_>| Asked {
            group: request.group,
            way: request.way(),
            bytes: request.command.to_vec(),
        };
        let parts = match &plan {
            _ if !self.view.spans => return plan,
            Plan::One(request) => vec![asked(request)],
            Plan::Scatter(requests, _) => requests.iter().map(asked).collect(),
            Plan::Ask(asked, _) => vec![asked.clone()],
            _ => return plan,
        };
        // A read of one group borrows too, as it does behind a write of its pipeline.
        let kind = if parts.len() > 1 { Kind::Read } else { Kind::Decide };
        let item = |(part, asked): (u32, Asked)| {
            let to = Ticket::new(SocketId::NONE, 0, Purpose::Part(part));
            Item { watched: watched.into(), ..Item::new(to, (asked.group, kind), Time(0), asked.bytes) }
        };
        let mut items: Vec<Item> = (0..).zip(parts).map(item).collect();
        items.extend((self.mishap == Some(Mishap::LostReleaseInCompany)).then(|| {
            let to = Ticket::new(SocketId::NONE, 1, Purpose::Part(0));
            Item::new(to, (ACROSS, Kind::Decide), Time(0), Command::Get { key: b"b" }.to_vec())
        }));
        if items[0].company == Company::NoTransaction {
            assert_ne!(items[0].group, ACROSS);
            return plan;
        }
        let mut gather = match plan {
            Plan::Scatter(_, gather) | Plan::Ask(_, gather) => gather,
            _ => Gather::words(|answer, out| std::io::Write::write_all(out, answer).ok()),
        };
        self.coordinate(items, &mut gather);
        gather.finish(self.session.proto, out);
        Plan::Done
    }

    fn coordinate(&mut self, items: Vec<Item>, gather: &mut Gather) {
        let (mut transactions, shard) = self.transactions.take().unwrap();
        shard.tuning.set(self.groups[0].tuning);
        transactions.start(0, Sponsor::Clients, |link| {
            Carrier::new(link, &shard).carry(items, Duration::from_secs(1))
        });
        let pulse = Pulse::new(|| pulse::duration_of(pulse::counted(), pulse::UNIT), pulse::UNITS_PER_LOOK);
        let may_retry = self.mishap.is_some();
        while transactions.count() > 0 {
            pulse.begin_turn();
            transactions.advance(&pulse, 0, |_| ());
            if self.mishap == Some(Mishap::KillAndLostRelease) {
                transactions.kill_scripts();
            }
            for Outgoing { id, kind, bytes, .. } in transactions.coordinator.take_outgoing() {
                let is_lost = self.mishap.take_if(|mishap| mishap.strikes(&bytes)).is_some();
                if self.mishap.take_if(|mishap| *mishap == Mishap::KillAtStep(self.steps)).is_some() {
                    assert_eq!(transactions.kill_scripts(), 1);
                }
                self.steps += 1;
                self.logged_bytes += if kind == Kind::Write { bytes.len() } else { 0 };
                transactions.coordinator.now.update(|now| now + self.round_trip);
                self.view.now += self.round_trip;
                let answer = self.lead(id.group, kind, bytes);
                transactions.hear(
                    id,
                    Outcome::Done,
                    if is_lost { answers::NEVER.into() } else { answer.into() },
                );
            }
            for output in shard.outputs.take() {
                match output {
                    Output::Answer(Ticket { reply: 1, .. }, Outcome::Done, bytes) => {
                        assert_eq!(bytes, b"$-1\r\n")
                    }
                    Output::Answer(Ticket { purpose: Purpose::Part(part), .. }, Outcome::Done, bytes) => {
                        _ = gather.add_owned(part as usize, bytes)
                    }
                    Output::Calls(_) | Output::Published(_) => {}
                    Output::Retried if may_retry => {}
                    _ => panic!("a transaction that is alone ends at its first attempt"),
                }
            }
        }
        assert!(!self.groups.iter().any(Locks::is_any_held));
        self.transactions = Some((transactions, shard));
    }

    fn lead(&mut self, group: GroupId, kind: Kind, mut step: Vec<u8>) -> Vec<u8> {
        let at = group.0 as usize - 1;
        let now = self.view.now + Duration::from_millis(self.groups[at].ahead_ms());
        let unix_ms = now.as_millis().try_into().unwrap();
        if self.mishap == Some(Mishap::RemovalBeforeCommit)
            && matches!(Step::decode(&step).unwrap().action, StepAction::Commit { .. })
        {
            let kv = &mut self.groups[at];
            kv.open(Term(2));
            if let Some(removal) = kv.choose_removal(unix_ms) {
                kv.replay(raft::Index(1), &kv.sparing_locked(removal)).unwrap();
            }
        }
        match self.groups[at]
            .admit(&step, Arrival { unix_ms, waited_ms: 0, ahead_ms: self.groups[at].ahead_ms() })
        {
            Passage::Answered(answer) => return answer,
            Passage::Replaced(bytes) => step = bytes,
            passage => assert_eq!(passage, Passage::Free),
        }
        let way = if kind == Kind::Write { Way::Write } else { Way::Read };
        let answer = carry_out(&mut self.groups, now, group, way, step.clone());
        self.groups[at].note_led(&step);
        answer
    }

    pub(super) fn eval(&mut self, script: &str) -> String {
        String::from_utf8(self.run(&[b"EVAL", script.as_bytes(), b"0"])).unwrap()
    }

    /// The number of ids that have parts, once all that was deleted is freed.
    fn large_values(&mut self) -> usize {
        self.groups.iter_mut().for_each(|kv| (0..200).for_each(|_| kv.maintain()));
        self.groups
            .iter()
            .map(|kv| (1..=kv.drawn()).filter(|id| kv.parts(*id, 0).next().is_some()).count())
            .sum()
    }
}

const FILL: &str = "for n = 1, 3000 do redis.call('zadd', 'a', n, 'member' .. n) end";

#[test]
fn sixteen_groups_answer_as_one_does() {
    let (mut one, mut many) = (FakeCluster::new(1, Redirect::Proxy).at_level(3), FakeCluster::spanning(16));
    let lines = "ZCARD a; RENAME a b; COPY b c; ZINCRBY c 5 member7; ZSCORE b member7; ZUNIONSTORE d 2 b c; ZREVRANGE d 0 2000 WITHSCORES; \
        MULTI; ZADD b 0 new; COPY b e; ZREM e member9; RENAME c b; MOVE d 1; FLUSHDB; SWAPDB 0 1; DBSIZE; EXEC; ZRANK d member2999; \
        MSET w1 3 w2 1 w3 2; RPUSH l 1 2 3; SORT l BY w* GET w* GET # STORE s; LRANGE s 0 -1; \
        MULTI; SET w1 x; SET fresh y; DBSIZE; KEYS w*; SCAN 0 COUNT 100; SET w2 z PXAT 1; EXEC; EXISTS w1 w2 w3; \
        WATCH w1 w2; WATCH w3; MULTI; SET x 1; EXEC; WATCH w1; WATCH w3 l; DEL w1; MULTI; SET x 2; EXEC; GET x; \
        MULTI; SCRIPT LOAD return(7); MSET p 1 q 2; EXEC; EVALSHA 0000000000000000000000000000000000000000 2 p q; \
        PEXPIRE d 5000; RENAME d p; PTTL p; FLUSHALL; DBSIZE";
    assert_eq!(one.eval(FILL), many.eval(FILL));
    for line in lines.split("; ") {
        assert_eq!(one.line(line), many.line(line), "{line}");
    }
}

#[test]
fn a_value_that_changes_its_group_leaves_no_part_behind() {
    let mut cluster = FakeCluster::spanning(16);
    cluster.eval(FILL);
    for (line, values) in
        [("RENAME a b", 1), ("COPY b c", 2), ("COPY c b REPLACE", 2), ("RENAME c b", 1), ("MSET b 1 c 2", 0)]
    {
        assert!(!cluster.line(line).starts_with('-'));
        assert_eq!(cluster.large_values(), values, "{line}");
    }
}

#[test]
fn a_function_is_loaded_into_all_groups_or_none() {
    let mut cluster = FakeCluster::spanning(4);
    let code = b"#!lua name=lib\nredis.register_function('f', function(keys) return redis.call('mset', keys[1], 1, 'other', 2) end)";
    assert_eq!(cluster.run(&[b"FUNCTION", b"LOAD", code]), b"$3\r\nlib\r\n");
    assert!(cluster.run(&[b"FUNCTION", b"LOAD", code]).starts_with(b"-ERR"));
    ["a", "b", "c", "d"]
        .iter()
        .for_each(|key| assert_eq!(cluster.line(&format!("FCALL f 1 {key}")), "+OK\r\n"));
    assert_eq!(
        cluster.line("FUNCTION DELETE lib") + &cluster.line("FCALL f 1 a"),
        "+OK\r\n-ERR Function not found\r\n"
    );
}

#[test]
fn a_killed_script_does_not_run_in_the_next_attempt() {
    let mut cluster = FakeCluster::spanning(2);
    cluster.mishap = Some(Mishap::KillAndLostRelease);
    let script = b"for n = 1, 1e7 do end return redis.call('mset', 'a', 1, 'b', 1)";
    let reply = cluster.run(&[b"EVAL", script, b"2", b"a", b"b"]);
    assert_eq!(String::from_utf8(reply).unwrap(), format!("-{}\r\n", redis::KILLED));
    assert!(cluster.mishap.is_none());
    assert_eq!(cluster.line("DBSIZE"), ":0\r\n");
}

#[test]
fn a_stopped_script_does_not_run_in_the_next_attempt_of_its_company() {
    let [once, retried] = [None, Some(Mishap::LostReleaseInCompany)].map(|mishap| {
        let (mut cluster, before) = (FakeCluster::spanning(2), pulse::counted());
        (cluster.groups[0].tuning.settings.script_ms, cluster.mishap) = (50, mishap);
        let reply = cluster.run(&[b"EVAL", b"while true do end", b"2", b"a", b"b"]);
        assert!(reply.starts_with(b"-") && cluster.mishap.is_none());
        (reply, pulse::counted() - before)
    });
    assert!(once.0 == retried.0 && retried.1 < once.1 * 3 / 2, "{once:?} {retried:?}");
}

#[test]
fn a_long_script_is_killed_between_two_passes() {
    let mut cluster = FakeCluster::spanning(2);
    (cluster.mishap, cluster.steps) = (Some(Mishap::KillAtStep(1)), 0);
    let reply = cluster.eval("for n = 1, 1e7 do end redis.call('set', 'a', redis.call('get', 'b') or 1)");
    assert_eq!((reply, cluster.line("DBSIZE")), (format!("-{}\r\n", redis::KILLED), ":0\r\n".to_owned()));
}

#[test]
fn a_kill_within_a_multi_finds_no_script() {
    for groups in [1, 2] {
        let mut cluster = FakeCluster::spanning(groups);
        let [.., reply] = ["MULTI", "SCRIPT KILL", "FUNCTION KILL", "EXEC"].map(|line| cluster.line(line));
        assert_eq!(reply.matches("-NOTBUSY").count(), 2, "{reply}");
    }
}

#[test]
fn deadlines_hold_between_groups_that_are_differently_far_ahead_of_the_clocks() {
    let mut cluster = FakeCluster::spanning(2);
    cluster.groups[1].execute(&Command::Shift { ms: 0, ahead_ms: 3_600_000 }, &mut Vec::new());
    cluster.eval(
        "for _, key in ipairs{'a', 'b'} do redis.call('hset', key, 'f', 1) \
        redis.call('hexpire', key, 50, 'fields', 1, 'f') redis.call('expire', key, 70) end",
    );
    for key in ["a", "b"] {
        let left = cluster.line(&format!("HTTL {key} FIELDS 1 f")) + &cluster.line(&format!("TTL {key}"));
        assert_eq!(left, "*1\r\n:50\r\n:70\r\n");
    }
    assert!(cluster.line("RENAME b a").contains("use DUMP and RESTORE"));
    let replies = ["HPERSIST a FIELDS 1 f", "RENAME a b", "TTL b"].map(|line| cluster.line(line));
    assert_eq!(replies[2], ":70\r\n");
}

fn step(nonce: u64, action: StepAction<'_>) -> Vec<u8> {
    Step::new(TransactionId { age_ms: 0, nonce }, action).to_vec()
}

fn claim(key: &[u8]) -> Claim {
    Claim { numbers: [lock_number(0, key)].into_iter().collect(), ..Claim::default() }
}

#[test]
fn the_locks_that_have_waited_for_a_silent_coordinator_are_refused() {
    let kv = &FakeCluster::spanning(2).groups[0];
    let lock = |nonce, waited_ms| {
        kv.admit(
            &step(nonce, StepAction::Lock { grant: 0, claim: claim(b"b"), needs: &[0] }),
            Arrival { unix_ms: 1, ahead_ms: 0, waited_ms },
        )
    };
    assert!(matches!((lock(1, 0), lock(2, 900)), (Passage::Replaced(_), Passage::Waits { .. })));
    assert_eq!((0..99).position(|_| kv.review(true).keys == 0), Some(10));
    assert_eq!(lock(2, 1000), Passage::Answered(answers::NEVER.into()));
    assert!(matches!(lock(3, 0), Passage::Replaced(_)));
}

#[test]
fn a_new_leader_locks_only_the_keys_of_a_large_prepare_and_counts_them_as_stuck() {
    let (kv, mut body) = (&mut FakeCluster::spanning(2).groups[0], Vec::new());
    claim(b"b").put(&mut body);
    body.resize(3 << 19, 0);
    let prepare =
        StepAction::Prepare { grant: 1, growth: 0, only_removes: false, groups: &[1, 2], body: &body };
    assert!(kv.run_step(&Step::new(TransactionId::default(), prepare), &mut Vec::new()));
    kv.open(Term(2));
    assert_eq!((0..99).position(|_| kv.review(true).stuck_keys == 1), Some(14));
    let get =
        |key| kv.admit(&Command::Get { key }.to_vec(), Arrival { unix_ms: 1, ahead_ms: 0, waited_ms: 0 });
    assert!(matches!((get(b"b"), get(b"c")), (Passage::Waits { is_stuck: true, .. }, Passage::Free)));
}
