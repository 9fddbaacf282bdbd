//! The whole protocol with a small application that locks ranges of keys.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::rc::Rc;
use std::time::Duration;

use net::pack::{self, Pack};
use net::ranges::RangeVersion;
use net::slot::SlotMap;
use net::steps::{Claim, Span, Step, StepAction, TransactionId};
use raft::{GroupId, Term};
use runtime::pulse::Pulse;

use super::commit::{self, Verdict, Writes};
use super::ledger::{self, Applied, Changes};
use super::*;
use crate::app::{Arrival, Locks, Passage};
use crate::request::{Outcome, Sponsor};

const GROUPS: [GroupId; 2] = [GroupId(1), GroupId(2)];

/// Its changes are keys to add, and a plain request is a key to read.
#[derive(Default)]
struct Names {
    names: Vec<Vec<u8>>,
    pieces: BTreeMap<(u64, u64), Vec<u8>>,
    drawn: u64,
    ledger: Ledger,
    participant: RefCell<Participant>,
}

impl Resource for Names {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    fn ledger_mut(&mut self) -> &mut Ledger {
        &mut self.ledger
    }

    fn begin_pieces(&mut self) -> u64 {
        self.drawn += 1;
        self.drawn
    }

    fn store_piece(&mut self, id: u64, number: u64, part: Option<&[u8]>) {
        self.pieces.insert((id, number), part.unwrap_or_default().to_vec());
    }

    fn read_pieces(&self, id: u64, visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) {
        let _end = self.pieces.range((id, 0)..(id + 1, 0)).try_for_each(|(_, part)| visit(part));
    }

    fn discard_pieces(&mut self, id: u64) {
        self.pieces.retain(|(of, _), _| *of != id);
    }

    fn vote(&mut self, _: TransactionId, _: u64, _: &[u8]) -> bool {
        true
    }

    fn make_changes(&mut self, _: TransactionId, changes: Changes<'_>, _: &BTreeMap<u32, u64>) -> bool {
        self.names.extend(Pack(changes.bytes).map(<[u8]>::to_vec));
        true
    }
}

impl Guarded for Names {
    fn participant(&self) -> &RefCell<Participant> {
        &self.participant
    }

    fn range(&self) -> (Range<u16>, RangeVersion) {
        (0..0, RangeVersion::FIRST)
    }

    fn may_change_range(&self) -> bool {
        false
    }

    fn logged_time_ms(&self) -> (u64, u64) {
        (0, 0)
    }

    fn intent(&self, key: &[u8]) -> Intent {
        Intent::Claims(Claim { is_shared: true, spans: vec![Span::of_key(key)], ..Claim::default() })
    }
}

/// Two groups, and one shard that coordinates.
struct Cluster {
    groups: [Names; 2],
    transactions: Transactions,
    parked: Vec<Outgoing>,
    /// The attempts of all transactions.
    attempts: Rc<Cell<u32>>,
}

fn shard(seed: u64, piece_bytes: usize) -> Transactions {
    Transactions::new(Coordinator::new(SlotMap::new(2).into(), seed, piece_bytes))
}

impl Cluster {
    fn new(piece_bytes: usize) -> Cluster {
        let groups = <[Names; 2]>::default();
        groups.iter().for_each(|group| _ = group.open(Term(1)));
        Cluster { groups, transactions: shard(0, piece_bytes), parked: Vec::new(), attempts: Rc::default() }
    }

    /// Begins a transaction that locks a range in the groups one after the other, and adds its first key to each.
    fn add(&mut self, age_ms: u64, groups: [GroupId; 2], range: Range<&'static str>) {
        let attempts = Rc::clone(&self.attempts);
        let claim = Claim {
            spans: vec![Span { start: range.start.into(), end: Some(range.end.into()) }],
            ..Claim::default()
        };
        let attempt = async move |link: &Link| {
            for group in groups {
                link.lock(vec![(group, claim.clone(), Vec::new())], false, Duration::from_secs(1)).await?;
            }
            let by_group = groups.map(|group| (group, pack::of([range.start]))).into();
            let Verdict::Committed(groups) =
                commit::prepare(link, Writes { by_group, ..Writes::default() }, |_| (0, 0)).await?
            else {
                panic!("all steps are answered")
            };
            commit::send_commits(link, &groups);
            commit::await_commits(link).await;
            Ok::<_, Trouble>(())
        };
        self.transactions.start(age_ms, Sponsor::Clients, async move |link| {
            loop {
                link.begin_anew();
                attempts.set(attempts.get() + 1);
                if attempt(&link).await.is_ok() {
                    break;
                }
            }
        });
    }

    /// Runs until nothing goes on. The steps that `is_lost` picks do not arrive.
    fn run(&mut self, is_lost: impl Fn(GroupId, &StepAction<'_>) -> bool) {
        let pulse = Pulse::new(|| Duration::ZERO, u64::MAX / 2);
        for _ in 0..100 {
            self.transactions.advance(&pulse, 0, |_| ());
            self.groups.iter().for_each(Locks::forget_waiting);
            for step in std::mem::take(&mut self.parked)
                .into_iter()
                .chain(self.transactions.coordinator.take_outgoing())
            {
                if !is_lost(step.id.group, &Step::decode(&step.bytes).unwrap().action) {
                    self.lead(step);
                }
                self.groups.iter().for_each(Locks::check);
            }
        }
    }

    fn lead(&mut self, outgoing: Outgoing) {
        let group = &mut self.groups[outgoing.id.group.0 as usize - 1];
        let answer = match group.admit(&outgoing.bytes, Arrival::default()) {
            Passage::Waits { .. } => return self.parked.push(outgoing),
            Passage::Answered(answer) => answer,
            passage => {
                assert_eq!(passage, Passage::Free);
                group.note_led(&outgoing.bytes);
                let step = Step::decode(&outgoing.bytes).unwrap();
                match ledger::apply(group, &step) {
                    Some(Applied::Answered(answer)) => answer.to_vec(),
                    _ => group.ledger.answer(&step).to_vec(),
                }
            }
        };
        self.transactions.hear(outgoing.id, Outcome::Done, answer.into());
    }

    /// Replaces the coordinator and both leaders.
    fn fail_over(&mut self) {
        self.transactions = shard(1 << 40, usize::MAX);
        for group in &mut self.groups {
            group.ledger = Ledger::decode(&group.ledger.encode()).unwrap();
            group.open(Term(2));
        }
    }

    /// Has the leaders review their locks until all that is stale has ended.
    fn recover(&mut self) {
        for _ in 0..50 {
            for (id, group) in GROUPS.into_iter().zip(&self.groups) {
                group.review(true);
                group
                    .participant
                    .borrow_mut()
                    .stale
                    .drain(..)
                    .for_each(|stale| self.transactions.recover(id, stale));
            }
            self.run(|_, _| false);
        }
    }

    fn waits(&self, key: &str) -> [bool; 2] {
        self.groups.each_ref().map(|group| {
            group.admit(key.as_bytes(), Arrival { unix_ms: 99, ..Arrival::default() }) != Passage::Free
        })
    }

    fn names(&self) -> [String; 2] {
        self.groups.each_ref().map(|group| String::from_utf8(group.names.join(&b' ')).unwrap())
    }
}

#[test]
fn of_two_transactions_whose_ranges_overlap_the_older_goes_first_and_both_end() {
    for (younger, attempts) in [("c".."e", 3), ("d".."e", 2)] {
        let mut cluster = Cluster::new(usize::MAX);
        cluster.add(2, [GROUPS[1], GROUPS[0]], younger.clone());
        cluster.add(1, GROUPS, "b".."d");
        cluster.run(|_, _| false);
        assert_eq!((cluster.transactions.count(), cluster.attempts.get()), (0, attempts));
        let expected = if attempts == 3 { "b c" } else { "d b" };
        assert_eq!(cluster.names(), [expected; 2], "{younger:?}");
    }
}

#[test]
fn a_new_leader_keeps_a_prepared_range_locked_and_a_recovery_ends_all_groups_alike() {
    // With pieces of four bytes the claim stands in the store.
    for (piece_bytes, prepared) in [(usize::MAX, 1), (usize::MAX, 2), (4, 1), (4, 2)] {
        let mut cluster = Cluster::new(piece_bytes);
        cluster.add(1, GROUPS, "b".."d");
        cluster.run(|group, action| match action {
            StepAction::Prepare { .. } => group.0 > prepared,
            action => matches!(action, StepAction::Commit { .. }),
        });
        cluster.fail_over();
        let (locked, free) = ([true, prepared == 2], [false; 2]);
        assert_eq!(["a", "b", "cz", "d"].map(|key| cluster.waits(key)), [free, locked, locked, free]);
        cluster.recover();
        assert_eq!(cluster.names(), [if prepared == 2 { "b" } else { "" }; 2]);
        assert_eq!(cluster.waits("b"), free);
        assert!(
            cluster.groups.iter().all(|group| group.ledger.records().is_empty() && group.pieces.is_empty())
        );
    }
}

#[test]
fn a_group_that_always_takes_three_seconds_is_locked_beside_another() {
    let (mut cluster, waits) = (Cluster::new(usize::MAX), Rc::new(RefCell::new(Vec::new())));
    let (claim, noted) = (Claim { spans: vec![Span::of_key(b"k")], ..Claim::default() }, Rc::clone(&waits));
    cluster.transactions.start(1, Sponsor::Cluster, async move |link| {
        loop {
            link.begin_anew();
            noted.borrow_mut().push(link.patience().as_millis());
            let round = GROUPS.map(|group| (group, claim.clone(), Vec::new()));
            if link.lock(round.into(), false, link.patience()).await.is_ok() {
                return;
            }
            link.wait_without_locks().await;
        }
    });
    let (pulse, mut queue) = (Pulse::new(|| Duration::ZERO, u64::MAX / 2), Vec::new());
    for tick in 0..200 {
        cluster.transactions.coordinator.now.set(raft::Time(tick * 100_000));
        cluster.transactions.tick();
        cluster.transactions.advance(&pulse, 0, |_| ());
        let due = |step: Outgoing| (tick + if step.id.group == GROUPS[1] { 30 } else { 0 }, step);
        queue.extend(cluster.transactions.coordinator.take_outgoing().into_iter().map(due));
        queue.extract_if(.., |(at, _)| *at <= tick).for_each(|(_, step)| cluster.lead(step));
    }
    assert_eq!((cluster.transactions.count(), &waits.borrow()[..]), (0, &[200, 1000, 2000, 4000][..]));
}
