//! Lives in which a program embeds the nodes: each group is a machine of two functions over the store. A command is a
//! number from which puts, deletes and reads are drawn. The same steps on an array, in the order of the committed
//! entries, say what every reply, every answer and in the end every replica must be.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::task::{Context, Poll, Waker};

use ringraft::simulation::Pending;
use ringraft::{Entry, EntryId, GroupId, Index, Items, Machine, NotYet, Tx, View};

use super::witnessed::hash_of;
use super::world::{Happening, World};
use crate::core_sim::violation::require;

const CHECK: &str = "ordered_map";
const KEYS: usize = 1500;
/// Holds the index of the last command, behind all other keys.
const LAST: &str = "last";
/// Between two calls, on average.
const PACE_US: u64 = 20_000;

thread_local! {
    /// The command of each entry that a machine was given, committed or not.
    static COMMANDS: RefCell<BTreeMap<(GroupId, EntryId), u64>> = RefCell::default();
}

#[derive(Debug)]
enum Operation {
    Put(Range<usize>),
    Delete(usize),
    DeleteRange(Range<usize>),
    Get(usize),
    Walk(Range<usize>, bool),
}

fn draw_range(random: &mut fastrand::Rng, len_max: usize) -> Range<usize> {
    let start = random.usize(..KEYS);
    start..KEYS.min(start + random.usize(..len_max))
}

fn steps(command: u64) -> Vec<Operation> {
    let random = &mut fastrand::Rng::with_seed(command);
    let count = random.usize(1..5);
    let draw = |_| match random.u8(..100) {
        0..2 => Operation::Put(draw_range(random, KEYS)),
        2..30 => Operation::Put(draw_range(random, 8)),
        30..45 => Operation::Delete(random.usize(..KEYS)),
        45..52 => Operation::DeleteRange(draw_range(random, 100)),
        52..80 => Operation::Get(random.usize(..KEYS)),
        _ => Operation::Walk(draw_range(random, 150), random.bool()),
    };
    (0..count).map(draw).collect()
}

fn key(number: usize) -> String {
    format!("{number:04}")
}

fn keys(range: &Range<usize>) -> Range<String> {
    key(range.start)..key(range.end)
}

/// What the entry `index` puts.
fn value(index: u64) -> Vec<u8> {
    index.to_le_bytes().repeat(usize::from(index.to_le_bytes()[0] % 24))
}

fn digest_of(mut items: Items<'_>) -> Result<u64, NotYet> {
    items.try_fold(0, |digest, item| Ok(hash_of((digest, item?))))
}

/// The last command's index, and a digest of what was read.
type Seen = (u64, u64);

/// The machine of a group.
pub struct Drawn(pub GroupId);

impl Machine for Drawn {
    const NAME: &'static str = "drawn";
    type Command = u64;
    type Reply = Seen;
    type Query = (Range<usize>, bool);
    type Answer = Seen;

    fn apply(&self, entry: &Entry, command: u64, tx: &mut Tx<'_>) -> Result<Seen, NotYet> {
        COMMANDS.with_borrow_mut(|commands| commands.insert((self.0, entry.id), command));
        let (index, mut read) = (entry.id.index.0, Vec::new());
        for step in steps(command) {
            match step {
                Operation::Put(range) => range.for_each(|number| tx.put(key(number), value(index))),
                Operation::Delete(number) => tx.delete(key(number)),
                Operation::DeleteRange(range) => tx.delete_range(keys(&range))?,
                Operation::Get(number) => read.push(hash_of(tx.get(key(number))?)),
                Operation::Walk(range, false) => read.push(digest_of(tx.range(keys(&range)))?),
                Operation::Walk(range, true) => read.push(digest_of(tx.range_back(keys(&range)))?),
            }
        }
        tx.put(LAST, index.to_le_bytes());
        Ok((index, hash_of(read)))
    }

    fn query(&self, (range, descending): Self::Query, view: &View<'_>) -> Result<Seen, NotYet> {
        let last = view.get(LAST)?.and_then(|last| last.try_into().ok()).map_or(0, u64::from_le_bytes);
        Ok((
            last,
            digest_of(if descending { view.range_back(keys(&range)) } else { view.range(keys(&range)) })?,
        ))
    }
}

/// A group behind one entry.
#[derive(Clone)]
struct State {
    /// Which entry put each key.
    keys: Vec<Option<u64>>,
    /// The reply to the last command.
    reply: Seen,
}

impl State {
    fn walk(&self, range: Range<usize>, descending: bool) -> u64 {
        let items = range.filter_map(|number| Some((key(number).into_bytes(), value(self.keys[number]?))));
        let add = |digest: u64, item| hash_of((digest, item));
        if descending { items.rfold(0, add) } else { items.fold(0, add) }
    }

    fn apply(&mut self, index: u64, command: u64) {
        let mut read = Vec::new();
        for step in steps(command) {
            match step {
                Operation::Put(range) => self.keys[range].fill(Some(index)),
                Operation::Delete(number) => self.keys[number] = None,
                Operation::DeleteRange(range) => self.keys[range].fill(None),
                Operation::Get(number) => read.push(hash_of(self.keys[number].map(value))),
                Operation::Walk(range, descending) => read.push(self.walk(range, descending)),
            }
        }
        self.reply = (index, hash_of(read));
    }
}

struct Call {
    group: GroupId,
    /// `None`: a command.
    query: Option<(Range<usize>, bool)>,
    /// The newest command that the program had seen before.
    seen: u64,
    answer: Pending<Seen>,
}

/// The program.
#[derive(Default)]
pub struct Embedder {
    calls: Vec<Call>,
    seen: BTreeMap<GroupId, u64>,
    /// By group and index.
    states: BTreeMap<GroupId, Vec<State>>,
}

impl Embedder {
    /// The number of its calls without an answer. They wait beyond their deadline while their group makes progress.
    pub fn open_calls(&self) -> u64 {
        self.calls.len() as u64
    }
}

impl World {
    /// Lets the program begin.
    pub fn begin_embedder(&mut self) {
        COMMANDS.take();
        self.plan(0, Happening::Embedder);
    }

    /// The program judges the answers that have come, and calls some node.
    pub fn embedder_goes_on(&mut self) {
        self.judge_calls();
        if self.now_us >= self.profile.life_us {
            return;
        }
        let (machine, group) =
            (self.random.usize(..self.machines.len()), GroupId(self.random.u32(1..=self.profile.groups)));
        let now = self.machines[machine].clock.read(self.now_us);
        if let Some(node) = self.machines[machine].running().filter(|node| node.is_ready()) {
            let query =
                (self.random.u8(..3) == 0).then(|| (draw_range(&mut self.random, 500), self.random.bool()));
            let answer = match &query {
                Some(query) => node.query::<Drawn>(now, group, query),
                None => node.propose::<Drawn>(now, group, &self.random.u64(..)),
            };
            let seen = self.embedder.seen.get(&group).copied().unwrap_or(0);
            self.embedder.calls.push(Call { group, query, seen, answer });
            self.wake_all(machine);
        }
        let after_us = if self.random.bool() { 1 } else { self.random.u64(..4 * PACE_US) };
        self.plan(after_us, Happening::Embedder);
    }

    fn judge_calls(&mut self) {
        for mut call in std::mem::take(&mut self.embedder.calls) {
            match call.answer.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Pending => self.embedder.calls.push(call),
                Poll::Ready(None) => {}
                Poll::Ready(Some(answer)) => self.judge_call(call, answer),
            }
        }
    }

    fn judge_call(&mut self, Call { group, query, seen, .. }: Call, (index, digest): Seen) {
        require!(index >= seen, CHECK, "group {group} answers as of entry {index}, after {seen} was seen");
        let state = self.state_at(group, index);
        let expected =
            query.clone().map_or(state.reply.1, |(range, descending)| state.walk(range, descending));
        require!(
            digest == expected,
            CHECK,
            "group {group} reads wrong keys at entry {index}; query: {query:?}"
        );
        let seen = self.embedder.seen.entry(group).or_default();
        *seen = index.max(*seen);
        self.counts.answered += 1;
    }

    /// What a group must be behind a committed entry.
    fn state_at(&mut self, group: GroupId, index: u64) -> &State {
        let empty = || vec![State { keys: vec![None; KEYS], reply: (0, 0) }];
        let states = self.embedder.states.entry(group).or_insert_with(empty);
        for next in states.len() as u64..=index {
            let id = self.checks.committed_at(group, Index(next));
            require!(
                id.is_some(),
                CHECK,
                "group {group} answers as of entry {index}, and {next} is not committed"
            );
            let mut state = states[states.len() - 1].clone();
            // A probe runs a command under the next id, which a change of the members may get.
            let id = id.filter(|id| self.checks.may_be_command(group, *id));
            if let Some(command) = COMMANDS.with_borrow(|commands| commands.get(&(group, id?)).copied()) {
                state.apply(next, command);
            }
            states.push(state);
        }
        &states[usize::try_from(index).expect("a life is short")]
    }

    /// In the end every replica has the keys that its applied entries leave. One with damage in its files may not know yet.
    pub fn check_replicas(&mut self) {
        self.judge_calls();
        for machine in 0..self.machines.len() {
            for group in (1..=self.profile.groups).map(GroupId) {
                let is_sound = !self.machines[machine].is_damaged;
                let Some(node) = self.machines[machine].running().filter(|_| is_sound) else { continue };
                let applied =
                    (0..node.shards()).find_map(|shard| Some(node.raft(shard, group)?.applied_index()));
                let Some((applied, found)) = applied.zip(node.inspect::<Drawn>(group, &(0..KEYS, false)))
                else {
                    continue;
                };
                let state = self.state_at(group, applied.0);
                let expected = (state.reply.0, state.walk(0..KEYS, false));
                require!(found == expected, CHECK, "machine {machine} has wrong keys in group {group}");
            }
        }
    }
}
