//! Metamorphic test: a machine restored from a checkpoint, at any entry and from any number of files, and given the
//! later entries, answers every command like the machine that applied all entries.

use super::*;
use crate::kv::{Condition, List, Position, SLOT_COUNT};
use node::base::level::Level;
use node::compat::{Applied, Progress, StateMachine};
use proptest::prelude::*;
use raft::EntryId;
use testkit::shelf::{Entries, Shelf, shelve};

/// One save.
type File = Entries;

/// An encoded command, shown as text.
#[derive(Clone)]
struct Encoded(Vec<u8>);

impl std::fmt::Debug for Encoded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0.escape_ascii())
    }
}

/// What happens next.
#[derive(Clone, Debug)]
enum Move {
    Apply(Encoded),
    /// A save, written while the next `beside` commands are applied. It may be discarded.
    Save {
        beside: usize,
        kept: bool,
    },
    /// A replica is made from the newest snapshot.
    Install(Memory),
    /// Background work.
    Thaw(usize),
}

/// How a machine holds what is saved.
#[derive(Clone, Copy, Debug)]
enum Memory {
    /// The machine is given every entry.
    Restored,
    /// The machine is given the files. The numbers are its memory for their keys, and the size of the block cache.
    Served(u64, u64),
}

fn memory() -> impl Strategy<Value = Memory> {
    let bytes = prop_oneof![Just(0), 1..4000_u64, Just(u64::MAX)];
    let mapped = prop_oneof![Just(0), 1..4000_u64, Just(u64::MAX)];
    prop_oneof![
        Just(Memory::Restored),
        (bytes, mapped).prop_map(|(bytes, mapped)| Memory::Served(bytes, mapped))
    ]
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    (0..24_u8).prop_map(|number| format!("{{{}}}{number}", number % 5).into_bytes())
}

fn timed_command() -> impl Strategy<Value = Vec<u8>> {
    (0..68_u8, key(), key(), 0..300_u64, 0..2_u8).prop_map(|(kind, key, other, time, db)| {
        let (key, other, at) = (&key[..], &other[..], (time + 40).to_string());
        let words: &[&[u8]] = match kind {
            0..=8 => &[b"set", key, b"12", b"PXAT", at.as_bytes()],
            9..=11 => &[b"set", key, b"7"],
            12..=14 => &[b"pexpireat", key, at.as_bytes()],
            15 => &[b"persist", key],
            16 => &[b"getex", key, b"PX", b"50"],
            17..=19 => &[b"incr", key],
            20 => &[b"rename", key, other],
            21 => &[b"copy", key, other, b"DB", b"1", b"REPLACE"],
            22 => &[b"move", key, b"1"],
            23..=25 => &[b"del", key, other],
            26 => &[b"swapdb", b"0", b"1"],
            27 => &[b"flushdb"],
            28 => &[b"append", key, b"3"],
            29 => &[b"set", key, b"9", b"KEEPTTL"],
            30 => &[b"pttl", key],
            31 => &[b"scan", b"0", b"COUNT", b"1000"],
            32 => &[b"get", key],
            33 => &[b"keys", b"*"],
            34..=41 => &[b"hsetex", key, b"PXAT", at.as_bytes(), b"FIELDS", b"1", other, b"1"],
            42 | 43 => &[b"hsetex", key, b"PX", b"30", b"FIELDS", b"1", &[b'f'; 2100], other],
            44 | 45 => &[b"hset", key, other, b"2"],
            46..=48 => &[b"hgetall", key],
            60..=63 => &[b"setrange", key, b"69630", other],
            64 => &[b"setbit", key, at.as_bytes(), b"1"],
            65 => &[b"bitop", b"xor", key, key, other],
            66 | 67 => &[b"bitcount", key],
            49..=53 => {
                let keys = [key, other].map(|key| [&[db], key].concat());
                return Command::Prune { ms: time, keys: List::slice(&[&keys[0], &keys[1]]) }.to_vec();
            }
            54 => {
                let range = Position::of(key).within(db.into())..Position::of(other).within(db.into());
                return Command::Expire { ms: time, range }.to_vec();
            }
            55 => {
                let range = Position::DEADLINES..Position::deadline(time / 2, Position::of(key));
                return Command::Expire { ms: time, range }.to_vec();
            }
            _ => return Command::Time { ms: time }.to_vec(),
        };
        let row = redis::table::find(words[0]).unwrap();
        let (number, args) = (row.work.unwrap().0, List::slice(&words[1..]));
        Command::Call(redis::Call {
            time_ms: time,
            writes: row.writes(),
            ..redis::Call::writing(redis::Dialect::Redis8, db, number, args)
        })
        .to_vec()
    })
}

fn command() -> impl Strategy<Value = Vec<u8>> {
    let value = prop::collection::vec(prop::sample::select(&b"0123456789x"[..]), 0..6);
    let condition = prop::sample::select(vec![Condition::Always, Condition::Absent, Condition::Present]);
    let timed = timed_command();
    let plain = (0..40_u8, key(), key(), value, condition, any::<bool>()).prop_map(
        |(kind, key, other, value, condition, get)| {
            let (key, other, value): (&[u8], &[u8], &[u8]) = (&key, &other, &value);
            let (pairs, keys) = ([key, value, other, b"7"], [key, other]);
            let command = match kind {
                0..=9 => Command::Set { key, value, condition, get },
                10..=15 => Command::Del { keys: List::slice(&keys) },
                16..=19 => Command::Append { key, value },
                20..=22 => Command::IncrBy { key, by: 3 },
                23..=25 => Command::GetDel { key },
                26 | 27 => Command::SetRange { key, offset: 2, value },
                28 | 29 => Command::MSet { pairs: List::slice(&pairs) },
                30 => Command::Flush,
                31 => Command::SetNx { key, value },
                32 => Command::Scan { cursor: 0, then: 5, count: 100, pattern: None, kind: None },
                33 => Command::Keys { pattern: b"*1*" },
                34 => Command::MGet { keys: List::slice(&keys) },
                35 => Command::RandomKey { seed: u64::from(get) },
                36 => Command::SlotLen { slot: Position::of(key).slot() },
                37 => Command::SlotKeys { slot: Position::of(key).slot(), count: 3 },
                38 => Command::Exists { keys: List::slice(&keys) },
                _ => Command::DbSize,
            };
            command.to_vec()
        },
    );
    prop_oneof![plain, timed]
}

fn step() -> impl Strategy<Value = Move> {
    prop_oneof![
        30 => command().prop_map(|command| Move::Apply(Encoded(command))),
        3 => (0..9_usize, any::<bool>()).prop_map(|(beside, kept)| Move::Save { beside, kept }),
        1 => memory().prop_map(Move::Install),
        2 => (0..400_usize).prop_map(Move::Thaw),
    ]
}

fn apply(kv: &mut Kv, command: &[u8]) -> Vec<u8> {
    let mut reply = Vec::new();
    assert_eq!(kv.apply(EntryId::default(), command, &mut reply), Applied::Done);
    reply
}

/// A machine, and the files it answers from.
struct Replica {
    kv: Kv,
    shelf: Option<Shelf>,
    /// The size of the block cache.
    mapped: u64,
}

impl Replica {
    fn empty(bytes_max: u64, mapped: u64) -> Replica {
        Replica { kv: Kv::with_memory(0..SLOT_COUNT, bytes_max), shelf: None, mapped }
    }

    fn restore(files: &[File], memory: Memory) -> Replica {
        let Memory::Served(bytes_max, mapped) = memory else {
            let mut replica = Replica::empty(u64::MAX, u64::MAX);
            for (key, value) in files.iter().flatten() {
                replica.kv.restore_entry(key, value).unwrap();
            }
            return replica;
        };
        let mut replica = Replica::empty(bytes_max, mapped);
        assert!(replica.kv.serves().is_some(), "it is asked when fresh");
        if files.is_empty() {
            replica.kv.restore_end().unwrap();
        } else {
            replica.serve(files);
        }
        replica
    }

    fn serve(&mut self, files: &[File]) {
        let shelf = shelve(files, self.mapped, crate::kv::app::check_entry);
        assert!(self.kv.serve(shelf.saved()));
        self.shelf = Some(shelf);
    }

    /// Applies as a shard does: a write reads only blocks loaded ahead, and a read that missed one is repeated.
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        let Some(shelf) = &self.shelf else { return apply(&mut self.kv, command) };
        if !Command::decode(command).unwrap().is_write() {
            let answer = shelf.ready(|| {
                let mut reply = Vec::new();
                self.kv.query(command, &mut reply);
                reply
            });
            return answer.unwrap_or_else(|| apply(&mut self.kv, command));
        }
        let is_ready =
            shelf.ready(|| self.kv.look_ahead_at(EntryId::default(), Level::NEWEST, command)).is_some();
        let (before, drawn) = (shelf.bytes(), self.kv.databases.drawn);
        let reply = apply(&mut self.kv, command);
        // The parts of a new id are not looked at ahead: the files' filters nearly always answer for them.
        let is_ready = is_ready && drawn == self.kv.databases.drawn;
        assert!(!is_ready || before == shelf.bytes(), "{} looks elsewhere", command.escape_ascii());
        reply
    }

    /// Runs the counting pass. False: some keys are not in memory, so the count is still an estimate.
    fn is_counted(&mut self) -> bool {
        for _ in 0..100 {
            if !self.kv.wants_thaw() {
                break;
            }
            self.thaw(1 << 20);
        }
        self.kv.is_counted()
    }

    fn thaw(&mut self, budget_bytes: usize) {
        let Some(shelf) = &self.shelf else {
            let _more = self.kv.thaw(budget_bytes);
            return;
        };
        let (_more, has_missed) = shelf.noting(|| self.kv.thaw(budget_bytes));
        if has_missed {
            shelf.load();
        }
    }
}

/// The machine that applied all, the newest snapshot of one of the replicas, and the replicas made from snapshots.
struct Group {
    first: Replica,
    files: Vec<File>,
    /// The commands that were applied after the snapshot.
    behind: Vec<Vec<u8>>,
    replicas: Vec<Replica>,
}

impl Group {
    fn apply(&mut self, command: &[u8]) {
        let counts = matches!(
            Command::decode(command).unwrap(),
            Command::DbSize | Command::SlotLen { .. } | Command::RandomKey { .. }
        );
        let mut replies = Vec::new();
        for replica in self.replicas.iter_mut().chain([&mut self.first]) {
            let reply = replica.apply(command);
            if !counts || replica.is_counted() {
                replies.push(if counts { replica.apply(command) } else { reply });
            }
        }
        assert!(replies.windows(2).all(|pair| pair[0] == pair[1]), "{}: {replies:?}", command.escape_ascii());
        self.behind.push(command.to_vec());
    }

    /// The newest replica saves; its files are those of the snapshot it was made from, and what it saved since.
    fn save(&mut self, beside: &[Vec<u8>], kept: bool) {
        let machine = &mut self.replicas.last_mut().unwrap_or(&mut self.first).kv;
        let mut frozen = machine.freeze();
        let serves = machine.serves().is_some();
        let (mut file, behind) = (File::new(), std::mem::take(&mut self.behind));
        let mut rest = beside.iter();
        loop {
            let progress = frozen.write(&mut file, 40);
            rest.next().into_iter().for_each(|command| self.apply(command));
            if progress == Progress::Done {
                break;
            }
        }
        rest.for_each(|command| self.apply(command));
        if frozen.changes().is_none() && kept {
            self.files.clear();
        }
        drop(frozen);
        if kept {
            self.files.push(file);
        }
        let machine = self.replicas.last_mut().unwrap_or(&mut self.first);
        machine.kv.saved(kept);
        if kept && serves {
            machine.serve(&self.files);
        }
        if !kept {
            self.behind.splice(0..0, behind);
        }
    }

    fn install(&mut self, memory: Memory) {
        let mut replica = Replica::restore(&self.files, memory);
        for command in &self.behind {
            if Command::decode(command).unwrap().is_write() {
                replica.apply(command);
            }
        }
        self.replicas.push(replica);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(testkit::needs::size(12, 400)))]
    #[test]
    fn a_restored_replica_answers_like_one_that_applied_every_entry(steps in prop::collection::vec(step(), 0..150), bytes_max in prop_oneof![0..3000_u64, Just(u64::MAX)]) {
        let mut group = Group { first: Replica::empty(bytes_max, bytes_max), files: Vec::new(), behind: Vec::new(), replicas: Vec::new() };
        let mut at = 0;
        while at < steps.len() {
            match &steps[at] {
                Move::Apply(command) => group.apply(&command.0),
                Move::Save { beside, kept } => {
                    let commands = steps[at + 1..].iter().take(*beside).filter_map(|step| match step {
                        Move::Apply(command) => Some(command.0.clone()),
                        _ => None,
                    });
                    group.save(&commands.collect::<Vec<_>>(), *kept);
                }
                Move::Install(memory) => group.install(*memory),
                Move::Thaw(budget_bytes) => {
                    let machines = group.replicas.iter_mut().chain([&mut group.first]);
                    machines.for_each(|machine| machine.thaw(*budget_bytes));
                }
            }
            at += 1;
        }
        group.install(Memory::Restored);
        group.install(Memory::Served(500, 0));
        for command in [
            Command::Scan { cursor: 0, then: 0, count: 1000, pattern: None, kind: None }.to_vec(),
            Command::Keys { pattern: b"*" }.to_vec(),
            Command::DbSize.to_vec(),
        ] {
            group.apply(&command);
        }
        let counted = |kv: &Kv| (0..SLOT_COUNT).map(|slot| kv.slot_len(slot)).collect::<Vec<_>>();
        let mut exact: Vec<&mut Replica> = group.replicas.iter_mut().chain([&mut group.first]).collect();
        exact.retain_mut(|replica| replica.is_counted());
        prop_assert!(exact.windows(2).all(|pair| counted(&pair[0].kv) == counted(&pair[1].kv)));
    }
}
