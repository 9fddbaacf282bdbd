use std::collections::BTreeMap;
use std::ops::Bound;

use proptest::prelude::*;
use raft::{EntryId, Index, Term};
use serde::{Deserialize, Serialize};

use machine::call::request;
use machine::format::Format::Postcard;
use machine::{Cutover, Entry, Inflow, Machine, Span, Tx, View};

use super::Ordered;
use crate::compat::{Applied, NotYet, Progress, StateMachine};
use testkit::shelf::{Entries, index_of, shelve};

type Key = Vec<u8>;
type Found = Vec<(Key, Vec<u8>)>;

/// A machine that exposes the map's operations directly.
pub(super) struct Plain;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Change {
    Put(Key, Vec<u8>),
    Delete(Key),
    /// All keys from the first up to the second.
    DeleteRange(Key, Key),
    /// Puts, looks, and deletes again: a command sees its own changes.
    Look(Key),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Question {
    Get(Key),
    Range(Bound<Key>, Bound<Key>, bool),
    Prefix(Key),
}

fn encode<M: Machine>(command: &M::Command) -> Vec<u8> {
    request::command::<M>(Postcard, command).unwrap()
}

fn encode_query<M: Machine>(query: &M::Query) -> Vec<u8> {
    request::query::<M>(Postcard, query).unwrap()
}

fn owned((key, value): (&[u8], &[u8])) -> (Key, Vec<u8>) {
    (key.to_vec(), value.to_vec())
}

impl Machine for Plain {
    const NAME: &'static str = "plain";
    type Command = Vec<Change>;
    type Reply = (u64, Found);
    type Query = Question;
    type Answer = Found;

    fn apply(&self, entry: &Entry, changes: Vec<Change>, tx: &mut Tx<'_>) -> Result<(u64, Found), NotYet> {
        let mut found = Vec::new();
        for change in changes {
            match change {
                Change::Put(key, value) => tx.put(key, value),
                Change::Delete(key) => tx.delete(key),
                Change::DeleteRange(from, to) => tx.delete_range(from..to)?,
                Change::Look(key) => {
                    let before = tx.get(&key)?.map(<[u8]>::to_vec);
                    tx.put(key.clone(), b"looked");
                    found.extend(
                        tx.range(&key..).take(2).map(|item| item.map(owned)).collect::<Result<Found, _>>()?,
                    );
                    match before {
                        Some(value) => tx.put(key, value),
                        None => tx.delete(key),
                    }
                }
            }
        }
        Ok((entry.unix_ms, found))
    }

    fn query(&self, question: Question, view: &View<'_>) -> Result<Found, NotYet> {
        match question {
            Question::Get(key) => {
                Ok(view.get(&key)?.map(|value| (key, value.to_vec())).into_iter().collect())
            }
            Question::Range(from, to, false) => view.range((from, to)).map(|item| item.map(owned)).collect(),
            Question::Range(from, to, true) => {
                view.range_back((from, to)).map(|item| item.map(owned)).collect()
            }
            Question::Prefix(prefix) => view.prefix(prefix).map(|item| item.map(owned)).collect(),
        }
    }
}

/// A machine with files like a shard's, and the content that the map should have.
pub(super) struct World {
    pub(super) machine: Ordered<Plain>,
    expected: BTreeMap<Key, Vec<u8>>,
    saves: Vec<Entries>,
    index: u64,
}

impl World {
    pub(super) fn new() -> World {
        World { machine: Plain.into(), expected: BTreeMap::new(), saves: Vec::new(), index: 0 }
    }

    pub(super) fn apply(&mut self, changes: &[Change]) -> (u64, Found) {
        self.index += 1;
        let mut command = encode::<Plain>(&changes.to_vec());
        assert!(self.machine.knows(&command) && self.machine.stamp(&mut command, 1000 + self.index));
        let mut reply = Vec::new();
        let index = Index(index_of(self.saves.len()).0 - 1000 + self.index);
        let applied = self.machine.apply(EntryId::new(Term(1), index), &command, &mut reply);
        assert_eq!(applied, Applied::Done);
        for change in changes {
            match change {
                Change::Put(key, value) => drop(self.expected.insert(key.clone(), value.clone())),
                Change::Delete(key) => drop(self.expected.remove(key)),
                Change::DeleteRange(from, to) => self.expected.retain(|key, _| key < from || key >= to),
                Change::Look(_) => {}
            }
        }
        Postcard.decode(&reply).unwrap()
    }

    fn ask(&self, question: &Question) -> Found {
        let mut answer = Vec::new();
        self.machine.query(&encode_query::<Plain>(question), &mut answer);
        Postcard.decode(&answer).unwrap()
    }

    /// Flushes the machine in slices, and keeps or discards the result.
    fn save(&mut self, is_kept: bool) {
        let mut image = self.machine.freeze();
        let mut entries = Entries::new();
        while image.write(&mut entries, 50) == Progress::More {}
        let is_whole = image.changes().is_none();
        drop(image);
        self.machine.saved(is_kept);
        if is_kept {
            if is_whole {
                self.saves.iter_mut().for_each(Vec::clear);
            }
            self.saves.push(entries);
            let check = self.machine.serves().unwrap();
            let shelf = shelve(&self.saves, u64::MAX, check);
            assert!(self.machine.serve(shelf.saved()));
        }
        while self.machine.wants_thaw() {
            let _more = self.machine.thaw(100);
        }
    }

    fn check(&self, from: &Bound<Key>, to: &Bound<Key>) {
        let within = |key: &Key| {
            let above = match from {
                Bound::Included(from) => key >= from,
                Bound::Excluded(from) => key > from,
                Bound::Unbounded => true,
            };
            above
                && match to {
                    Bound::Included(to) => key <= to,
                    Bound::Excluded(to) => key < to,
                    Bound::Unbounded => true,
                }
        };
        let mut expected: Found = self
            .expected
            .iter()
            .filter(|(key, _)| within(key))
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        assert_eq!(self.ask(&Question::Range(from.clone(), to.clone(), false)), expected);
        expected.reverse();
        assert_eq!(self.ask(&Question::Range(from.clone(), to.clone(), true)), expected);
    }
}

fn key() -> impl Strategy<Value = Key> {
    prop::collection::vec(prop_oneof![0..3_u8, Just(255)], 1..4)
}

fn end() -> impl Strategy<Value = Bound<Key>> {
    prop_oneof![key().prop_map(Bound::Included), key().prop_map(Bound::Excluded), Just(Bound::Unbounded)]
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        4 => (key(), prop::collection::vec(any::<u8>(), 0..5)).prop_map(|(key, value)| Change::Put(key, value)),
        2 => key().prop_map(Change::Delete),
        1 => (key(), key()).prop_map(|(from, to)| Change::DeleteRange(from, to)),
        1 => key().prop_map(Change::Look),
    ]
}

#[derive(Clone, Debug)]
enum Operation {
    Apply(Vec<Change>),
    Save(bool),
    Forget,
    Restart,
}

fn step() -> impl Strategy<Value = Operation> {
    prop_oneof![
        12 => prop::collection::vec(change(), 1..5).prop_map(Operation::Apply),
        3 => any::<bool>().prop_map(Operation::Save),
        1 => Just(Operation::Forget),
        1 => Just(Operation::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]
    #[test]
    fn the_map_does_not_depend_on_when_it_was_saved(steps in prop::collection::vec(step(), 1..30), ends in prop::collection::vec((end(), end()), 4)) {
        let mut world = World::new();
        for step in steps {
            match step {
                Operation::Apply(changes) => drop(world.apply(&changes)),
                Operation::Save(is_kept) => world.save(is_kept),
                Operation::Forget => world.machine.forget_saved(),
                Operation::Restart => {
                    world.save(true);
                    let files = shelve(&world.saves, u64::MAX, world.machine.serves().unwrap());
                    world.machine = Plain.into();
                    prop_assert!(world.machine.serve(files.saved()));
                    prop_assert_eq!(world.apply(&[]).0, 1000 + world.index);
                }
            }
            for (from, to) in &ends {
                world.check(from, to);
            }
        }
        for key in world.expected.keys().chain([&vec![9], &Vec::new()]) {
            let expected: Found = world.expected.get(key).map(|value| (key.clone(), value.clone())).into_iter().collect();
            prop_assert_eq!(world.ask(&Question::Get(key.clone())), expected);
            let expected: Found = world.expected.iter().filter(|(other, _)| other.starts_with(key)).map(|(key, value)| (key.clone(), value.clone())).collect();
            prop_assert_eq!(world.ask(&Question::Prefix(key.clone())), expected);
        }
    }
}

#[test]
fn a_command_sees_its_own_changes_and_time_never_goes_back() {
    let mut world = World::new();
    world.apply(&[Change::Put(b"b".to_vec(), b"1".to_vec())]);
    let (at, found) = world.apply(&[Change::Delete(b"b".to_vec()), Change::Look(b"a".to_vec())]);
    assert_eq!((at, found), (1002, vec![(b"a".to_vec(), b"looked".to_vec())]));
    let mut command = encode::<Plain>(&Vec::new());
    world.machine.stamp(&mut command, 5);
    let mut reply = Vec::new();
    assert_eq!(world.machine.apply(EntryId::default(), &command, &mut reply), Applied::Done);
    assert_eq!(Postcard.decode::<(u64, Found)>(&reply).unwrap().0, 1002, "a leader's clock is behind");
    assert!(!world.machine.knows(b"SET a b") && !world.machine.knows(&[command.as_slice(), b"x"].concat()));
}

#[test]
fn the_time_of_keys_does_not_go_back_when_they_move() {
    let (mut source, mut target) = (World::new(), World::new());
    let before_ms = (0..5).map(|_| source.apply(&[]).0).max();
    let versions = target.machine.versions();
    target.machine.runner.begin_growth(Span::NONE, 1, versions);
    let cutover = Cutover {
        inflow: Inflow { attempt: (1, 1), keys: Span::ALL, round: 0 },
        revision: 1,
        source: source.machine.runner.standing(0),
        adopted: None,
    };
    target.machine.runner.cut_over(&cutover, 1);
    assert_eq!(Some(target.apply(&[]).0), before_ms, "the target's leader stamps an earlier time");
}

#[test]
fn short_calls_count_their_work() {
    fn steps_of(call: impl FnOnce()) -> u64 {
        let before = runtime::pulse::counted();
        call();
        (runtime::pulse::counted() - before) / super::UNITS_PER_STEP
    }
    let mut world = World::new();
    let puts =
        Vec::from_iter((0..2_000).map(|number| Change::Put(format!("{number:08}").into(), vec![7; 128])));
    assert!(steps_of(|| drop(world.apply(&puts))) >= 2_000);
    assert!(steps_of(|| drop(world.ask(&Question::Prefix(b"0".into())))) >= 2_000);
    assert!(steps_of(|| drop(world.ask(&Question::Get(b"00000007".into())))) < 10);
}

#[test]
fn a_missing_block_is_requested_and_the_function_runs_again() {
    let mut world = World::new();
    let key = |number: u32| format!("{number:08}").into_bytes();
    let puts: Vec<Change> = (0..20_000).map(|number| Change::Put(key(number), vec![7; 40])).collect();
    world.apply(&puts);
    world.save(true);
    let shelf = shelve(&world.saves, u64::MAX, world.machine.serves().unwrap());
    let mut machine = Ordered::from(Plain);
    assert!(machine.serve(shelf.saved()));
    let question = Question::Range(Bound::Included(key(9_000)), Bound::Excluded(key(15_000)), true);
    let question = encode_query::<Plain>(&question);
    let mut rounds = 0;
    let answer = loop {
        let mut answer = Vec::new();
        if shelf.look(|| machine.query(&question, &mut answer)).is_ok() {
            break answer;
        }
        rounds += 1;
        assert!(rounds < 12, "each round loads as much as those before it");
        shelf.load();
    };
    let found: Found = Postcard.decode(&answer).unwrap();
    assert_eq!((found.len(), &found[0].0), (6_000, &key(14_999)));
    assert!(rounds > 0, "nothing was in memory at first");
}
