//! A map whose ranges split and merge all the time, beside the programs that use it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fastrand::Rng;
use ringraft::map::MapMachine;
use ringraft::simulation::{Command, PlacingChange, ReplicaMove, TableChange, Tasks};
use ringraft::{Batch, Cursor, GroupId, Map, MapError, Reader, Table};

use super::{NODES, Program, Programs, locks, map_transactions, program};
use crate::checkers::serial;
use crate::core_sim::trace::Trace;
use crate::core_sim::violation::require;
use crate::node_sim::expiring::WallClock;
use crate::node_sim::profile::Placement;
use crate::node_sim::script::Script;

const CHECK: &str = "growing";
const MAP: Program = program::<MapMachine>;

/// The machine `n` counts in the rows `(0, n)` and `(1, n)`, always in both at once or in the first alone.
const COUNTS: Table<(u8, u8), u64> = Table::new("counts");
/// The same rows with a number for each lease.
const LEASED: Table<(u8, u8, u64), ()> = Table::new("leased");

/// Orders splits, merges, cancellations and moves of replicas at random.
pub(super) struct Regrouper {
    random: Rng,
    /// The keys at which ranges may begin.
    keys: Vec<Vec<u8>>,
    /// The order that lets the map grow.
    first: TableChange,
}

/// The first keys of the groups of a spread map: the second has the counts, and the third the leased keys.
fn spread_bounds() -> impl Iterator<Item = (GroupId, Vec<u8>)> {
    (1..).map(GroupId).zip([Vec::new(), COUNTS.encode_prefix(&()), LEASED.encode_prefix(&())])
}

impl Regrouper {
    /// The next order, and the machine that gives it.
    pub(super) fn next(&mut self, script: &Script) -> Option<(usize, Command)> {
        let (table, random) = (script.world.table()?, &mut self.random);
        let groups = Vec::from_iter(table.key_ranges().map(|(group, _)| group));
        let change = match (&table.order, random.u8(..40)) {
            _ if groups.is_empty() => self.first.clone(),
            (Some(order), 0) if random.u8(..8) == 0 => TableChange::Cancel { from: order.from },
            (None, 0..2) if random.usize(1..7) < groups.len() => {
                let place = random.usize(1..groups.len());
                TableChange::Merge { founded: 1, from: groups[place], to: groups[place - 1] }
            }
            // The source group chooses the key, as after an order of the balancer.
            (None, 0) if random.u8(..4) == 0 => {
                let slots = table.ranges.slots(random.choice(groups)?);
                TableChange::Split { founded: 1, at: slots.start.midpoint(slots.end), shards: 2, shard: None }
            }
            (None, 0..2) => TableChange::SplitAtKey { key: random.choice(&self.keys)?.clone(), shards: 2 },
            (_, 2) if random.u8(..8) == 0 => {
                let group = random.choice(groups)?;
                let (voters, nodes) = (&table.placing.of(group)?.voters, script.world.machines.iter());
                let guests =
                    nodes.map(|machine| raft::NodeId(machine.node)).filter(|node| !voters.contains(node));
                let to = random.choice(Vec::from_iter(guests))?;
                let order = ReplicaMove { from: random.choice(voters).copied(), to: Some(to) };
                let change = PlacingChange::Order { group, order };
                return Some((random.usize(..NODES), Command::Placing { founded: 1, change }));
            }
            _ => return None,
        };
        Some((random.usize(..NODES), Command::Table(change)))
    }
}

/// Three nodes of two shards, or five with three replicas, whose map regroups at these keys and around the keys of locks.
fn growing(random: &mut Rng, trace: Trace, keys: Vec<Vec<u8>>) -> Programs {
    growing_from(1, random, trace, keys)
}

/// The same for a map that is spread over some groups.
fn growing_from(groups: u32, random: &mut Rng, trace: Trace, mut keys: Vec<Vec<u8>>) -> Programs {
    let (entry_bytes_max, nodes) = ([usize::MAX, 16 << 10][random.usize(..2)], [3, 5][random.usize(..2)]);
    let (extracts_all, is_slow) = (random.clone().bool(), random.clone().fork().u8(..4) == 0);
    let mut programs = Programs::of(Script::begin(random.fork(), trace, nodes, |profile| {
        // On a slow processor moves and the pages of the history pause.
        (profile.extracts_all, profile.work_unit_us) = (extracts_all, if is_slow { 20 } else { 0 });
        let placement =
            Placement { replicas: 3, zones: 0, replace_after_us: 600_000_000, is_restless: false };
        profile.placement = (nodes > 3).then_some(placement);
        (profile.program, profile.shards, profile.groups) = (Some(MAP), 2, groups);
        profile.entry_bytes_max = profile.entry_bytes_max.min(entry_bytes_max);
    }));
    keys.extend([&b"\0a"[..], b"\0locks/d", b"\x01"].map(<[u8]>::to_vec));
    let first = if groups > 1 { TableChange::State(spread_bounds().collect()) } else { TableChange::Grow };
    programs.regrouper = Some(Regrouper { random: random.fork(), keys, first });
    programs
}

/// Has machines pause, lose their links or lose their power. `begin` starts the program of a machine.
fn disturb(programs: &mut Programs, random: &mut Rng, begin: impl Fn(&mut Programs, usize, &mut Rng)) {
    (0..NODES).for_each(|machine| begin(programs, machine, random));
    for _ in 0..6 {
        programs.pass(1_500_000);
        programs.script.save(random.usize(..NODES));
        let machine = random.usize(..NODES);
        match random.u8(..5) {
            0 => programs.script.pause(machine, random.u64(..2_000_000)),
            1 => programs.script.cut(&[machine]),
            2 => programs.script.reset_links(machine),
            3 => programs.script.slow_log(machine, 500_000),
            _ => {
                programs.script.cut_power(machine);
                programs.restart(machine, MAP);
                begin(programs, machine, random);
            }
        }
        programs.pass(random.u64(..2_000_000));
        programs.script.heal();
    }
    programs.pass(2_000_000);
}

/// Ends the regrouping, which must have had an effect.
fn end(mut programs: Programs) {
    programs.regrouper = None;
    programs.find("the end of the last move", |programs| {
        let world = &programs.script.world;
        world.table_unrest().or(world.placing_unrest()).is_none().then_some(())
    });
    let has_moved = programs.script.world.table().is_some_and(|table| table.ranges.version(GroupId(1)).0 > 0);
    programs.script.claim(has_moved, "no range has changed");
    // The programs end their last calls. A leader holds the snapshots of killed ones for a minute.
    programs.pass(3_000_000);
    programs.script.pass(70_000_000);
    programs.end();
}

/// Sends several pairs of commands at once, which can share a transaction. Each puts a key if its rival has not, so one of a pair holds at most.
async fn race(maps: [Map; 2], tasks: Tasks, mut random: Rng) {
    for _ in 0..40 {
        let pairs = [(); 3].map(|()| {
            let name = random.u64(..).to_le_bytes();
            let keys = [2, 0xfe].map(|first| [&[first], &name[..]].concat());
            let batch = |side: usize| Batch::new().require_missing(&*keys[1 - side]).put(&*keys[side], "");
            [0, 1].map(|side| (maps[side].commit(batch(side)), keys[side].clone()))
        });
        for pair in pairs {
            let mut found = Vec::new();
            for (answer, key) in pair {
                let Ok(holds) = answer.await else { continue };
                let is_there = maps[0].get(key).await.map_or(holds, |value| value.is_some());
                require!(
                    is_there == holds,
                    CHECK,
                    "a command has answered {holds}, and its key says otherwise"
                );
                found.push(holds);
            }
            require!(found != [true; 2], CHECK, "both of two rivals have held");
        }
        tasks.until(tasks.now() + Duration::from_millis(random.u64(..500))).await;
    }
}

/// Transactions stay strictly serializable, and snapshots whole.
pub fn transactions_span_ranges(mut random: Rng, trace: Trace) {
    let (mut programs, observed) =
        (growing(&mut random, trace, map_transactions::boundaries()), Arc::default());
    disturb(&mut programs, &mut random, |programs, machine, random| {
        map_transactions::begin_callers(programs, machine, &observed, random);
        let maps = [(); 2].map(|()| Map::new(programs.group(machine)));
        programs.tasks[machine].spawn(race(maps, programs.tasks[machine].clone(), random.fork()));
    });
    let history = || observed.lock().expect("a failed check ends the script");
    history().is_over = true;
    programs.pass(15_000_000);
    let verdict = serial::check(&history().history);
    require!(verdict.is_ok(), CHECK, "{verdict:?}");
    end(programs);
}

/// No two holders of a lock overlap, its tokens rise, and it guards a key of another range.
pub fn locks_guard_other_ranges(mut random: Rng, trace: Trace) {
    let keys = [b"count".to_vec(), locks::COUNT.encode_key(&0), locks::COUNT.encode_key(&1)].into();
    let (mut programs, observer) = (growing(&mut random, trace, keys), locks::Observer::default());
    disturb(&mut programs, &mut random, |programs, machine, _| observer.begin(programs, machine));
    observer.end(&mut programs);
    end(programs);
}

type Rows = BTreeMap<(u8, u8), u64>;

#[derive(Default)]
struct Observed {
    /// The last count of each machine that was acknowledged.
    counts: [u64; NODES],
    /// What the watcher of each machine has seen, and its stored cursor.
    watched: [(Rows, Vec<u8>); NODES],
    is_over: bool,
}

/// The program of one machine.
#[derive(Clone)]
struct Counter {
    observed: Arc<Mutex<Observed>>,
    machine: u8,
    map: Map,
    tasks: Tasks,
}

fn row(count: u64) -> Vec<u8> {
    COUNTS.encode_value(&count).expect("a number is encoded")
}

fn count_boundaries() -> Vec<Vec<u8>> {
    let rows = (0..2).flat_map(|side| (0..3).map(move |machine| (side, machine)));
    rows.flat_map(|(side, machine)| {
        [COUNTS.encode_key(&(side, machine)), LEASED.encode_key(&(side, machine, 0))]
    })
    .collect()
}

impl Counter {
    fn of(programs: &mut Programs, machine: usize, observed: &Arc<Mutex<Observed>>) -> Counter {
        let (first, tasks) = (programs.group(machine), programs.tasks[machine].clone());
        let bounds = spread_bounds().take(programs.script.world.profile.groups as usize);
        let map = Map::spread(bounds.map(|(group, key)| (key, first.sibling(group))));
        Counter { observed: Arc::clone(observed), machine: u8::try_from(machine).expect("three"), map, tasks }
    }

    fn observed(&self) -> MutexGuard<'_, Observed> {
        self.observed.lock().expect("a failed check ends the script")
    }

    async fn pause(&self, millis: u64) {
        self.tasks.until(self.tasks.now() + Duration::from_millis(millis)).await;
    }

    /// An even count goes into both rows.
    fn batch(&self, count: u64) -> Batch {
        let batch = Batch::new().put(COUNTS.encode_key(&(0, self.machine)), row(count));
        if count.is_multiple_of(2) {
            batch.put(COUNTS.encode_key(&(1, self.machine)), row(count / 2))
        } else {
            batch
        }
    }

    /// Counts by commands with ids, and repeats older ones, which must change nothing.
    async fn count(self, mut random: Rng) {
        let (own, mut revisions) = (usize::from(self.machine), [0; 2]);
        let mut tried = u64::MAX;
        // Half of the ids lie in the range of the first row.
        let place =
            |count: u64| if count % 4 < 2 { COUNTS.encode_key(&(0, self.machine)) } else { Vec::new() };
        let once =
            |count: u64| self.batch(count).once([place(count), format!("{own} {count}").into()].concat());
        while !self.observed().is_over {
            let count = self.observed().counts[own] + 1;
            let (is_dated, is_repeated) = (random.bool(), std::mem::replace(&mut tried, count) != count - 1);
            let written = if is_dated {
                self.map.write(once(count)).await
            } else {
                self.map.commit(once(count)).await.map(|_| None)
            };
            let Ok(written) = written else {
                self.pause(50).await;
                continue;
            };
            self.observed().counts[own] = count;
            if random.bool() {
                self.read_in_transaction(count).await;
            }
            for side in 0..2 {
                let Ok((value, at)) =
                    self.map.get_with_revision(COUNTS.encode_key(&(side, self.machine))).await
                else {
                    continue;
                };
                let wanted = Some(count / (1 + u64::from(side))).filter(|count| *count > 0).map(row);
                require!(
                    value == wanted,
                    CHECK,
                    "row {side} of machine {own} has {value:?} after the count {count}"
                );
                let last = std::mem::replace(&mut revisions[usize::from(side)], at);
                let is_changed = side == 0 || count.is_multiple_of(2);
                require!(
                    at > last || at == last && !is_changed,
                    CHECK,
                    "a key has the revision {at} after {last}"
                );
                // An earlier try may have been applied without a common revision.
                let is_named = !is_changed || is_repeated || written.is_none_or(|own| own == at);
                require!(is_named, CHECK, "the revision {written:?} was written, and {at} is read");
            }
            let _applied_before = self.map.commit(once(random.u64(1..=count))).await;
            self.pause(random.u64(..60)).await;
        }
    }

    /// A transaction that reads one range sees an acknowledged count, also if its commit has not got there yet.
    async fn read_in_transaction(&self, count: u64) {
        let key = (1, self.machine);
        let read = self.map.transact(async |tx| tx.table(COUNTS).get(&key).await).await;
        require!(
            read.iter().all(|read| read.unwrap_or(0) == count / 2),
            CHECK,
            "{read:?} is read after the count {count}"
        );
    }

    /// Reads both rows of some machine, in a snapshot or in each run of a closure. They must be of one moment.
    async fn compare_rows(&self, random: &mut Rng) -> Result<(), MapError> {
        let (machine, first) = (random.u8(..3), random.u8(..2));
        let compare = async |reader: &Reader| {
            let mut rows = [0; 2];
            for side in [first, 1 - first] {
                rows[usize::from(side)] = reader.table(COUNTS).get(&(side, machine)).await?.unwrap_or(0);
            }
            require!(rows[1] == rows[0] / 2, CHECK, "machine {machine} has the rows {rows:?} at one moment");
            Ok(())
        };
        match random.u8(..4) {
            0 => compare(&*self.map.snapshot().await?).await,
            _ => self.map.transact(async |tx| compare(tx).await).await,
        }
    }

    /// Puts and deletes two keys together, and reads those of some machine: no moment has only one.
    async fn flip_pair(&self, random: &mut Rng) -> Result<(), MapError> {
        let pair = |machine| [0, 1].map(|side| LEASED.encode_key(&(side, machine, 0)));
        for is_there in [true, false] {
            let change = |batch: Batch, key| if is_there { batch.put(key, "") } else { batch.delete(key) };
            drop(self.map.commit(pair(self.machine).into_iter().fold(Batch::new(), change)));
        }
        let [first, second] = &pair(random.u8(..3));
        let compare = async |tx: &ringraft::Transaction| {
            let values = [tx.get(first).await?, tx.get(second).await?];
            require!(values[0] == values[1], CHECK, "a pair has the values {values:?} at one moment");
            Ok(())
        };
        self.map.transact(compare).await
    }

    /// Sees each count once, in its order. It pauses, and goes on from its stored cursor.
    async fn watch(self, mut random: Rng) -> Result<(), MapError> {
        let own = usize::from(self.machine);
        loop {
            let cursor = self.observed().watched[own].1.clone();
            let mut updates =
                self.map.watch_from(COUNTS.encode_prefix(&()), &Cursor::try_from(cursor).expect("a cursor"));
            for _ in 0..random.u8(1..) {
                let update = updates.recv().await?;
                update.rows(COUNTS)?.into_iter().for_each(|(key, count)| self.see(key, count));
                self.observed().watched[own].1 = update.cursor.into();
            }
            self.pause(random.u64(..1500)).await;
        }
    }

    /// The same in a spread map, which has no cursors. It begins with the first count.
    async fn watch_spread(self) -> Result<(), MapError> {
        let (own, mut watch) = (usize::from(self.machine), self.map.watch(COUNTS.encode_prefix(&()), 0));
        self.observed().watched[own].0.clear();
        loop {
            for (key, value) in watch.recv().await?.changes {
                let count = value.map(|value| COUNTS.decode_value_of(&key, &value)).transpose()?;
                self.see(COUNTS.decode_key(&key)?, count);
            }
        }
    }

    fn see(&self, key: (u8, u8), count: Option<u64>) {
        let own = usize::from(self.machine);
        let last = self.observed().watched[own].0.insert(key, count.unwrap_or(0)).unwrap_or(0);
        require!(count == Some(last + 1), CHECK, "machine {own} sees {count:?} after {last} in {key:?}");
    }

    /// Puts leased keys, which are gone when their lease is revoked. Some leases end by their time instead.
    async fn lease(&self, random: &mut Rng) -> Result<(), MapError> {
        let lease = self.map.lease_beside(LEASED.encode_prefix(&()), Duration::from_secs(3)).await?;
        let keys = [0, 1].map(|side| LEASED.encode_key(&(side, self.machine, lease.id())));
        for key in &keys {
            self.map.put_leased(key.clone(), LEASED.encode_value(&())?, &lease).await?;
        }
        self.pause(random.u64(..1000)).await;
        let is_there = self.map.get(&keys[1]).await?.is_some();
        require!(is_there || lease.is_lost(), CHECK, "a key has gone before its lease");
        if random.bool() {
            lease.abandon();
            return Ok(());
        }
        lease.revoke().await?;
        for key in &keys {
            require!(self.map.get(key).await?.is_none(), CHECK, "a key has outlived its revoked lease");
        }
        Ok(())
    }

    fn begin_watch(&self, watch: impl Future<Output = Result<(), MapError>> + Send + 'static) {
        self.tasks.spawn(async move {
            let ended = watch.await;
            require!(
                ended == Err(ringraft::QueryError::Dead.into()),
                CHECK,
                "a watch has ended with {ended:?}"
            );
        });
    }
}

fn begin_counts(programs: &mut Programs) -> Counter {
    let counter = Counter::of(programs, 0, &Arc::default());
    let cursor =
        programs.find("a snapshot", |programs| programs.finish(0, counter.map.snapshot()).ok()).cursor();
    counter.observed().watched.iter_mut().for_each(|(_, own)| *own = cursor.clone().into());
    counter
}

fn await_watchers(programs: &mut Programs, counter: &Counter) {
    counter.observed().is_over = true;
    programs.find("the watchers", |_| {
        let Observed { counts, watched, .. } = &*counter.observed();
        let has_all = |seen: &Rows| {
            let at = |side, machine| seen.get(&(side, machine)).copied().unwrap_or(0);
            (0..).zip(counts).all(|(machine, count)| at(0, machine) >= *count && at(1, machine) >= count / 2)
        };
        watched.iter().all(|(seen, _)| has_all(seen)).then_some(())
    });
}

/// Watches miss and repeat nothing, ids stay used, and the keys of leases go, in whichever range they are by then.
pub fn watches_ids_and_leases_follow_their_keys(mut random: Rng, trace: Trace) {
    let mut programs = growing(&mut random, trace, count_boundaries());
    let first = begin_counts(&mut programs);
    disturb(&mut programs, &mut random, |programs, machine, random| {
        let (counter, mut own) = (Counter::of(programs, machine, &first.observed), random.fork());
        counter.begin_watch(counter.clone().watch(random.fork()));
        counter.tasks.spawn(counter.clone().count(random.fork()));
        counter.tasks.clone().spawn(async move {
            while !counter.observed().is_over {
                let _tried_again = counter.lease(&mut own).await;
                counter.pause(50).await;
            }
        });
    });
    end_counts_and_leases(programs, &first);
}

/// The groups of a spread map become ranges once the last has no lease, and its handles go on with their watches and ids.
pub fn a_spread_map_begins_to_grow(mut random: Rng, trace: Trace) {
    let mut programs = growing_from(3, &mut random, trace, count_boundaries());
    let first = Counter::of(&mut programs, 0, &Arc::default());
    disturb(&mut programs, &mut random, |programs, machine, random| {
        let (counter, mut own) = (Counter::of(programs, machine, &first.observed), random.fork());
        counter.begin_watch(counter.clone().watch_spread());
        counter.tasks.spawn(counter.clone().count(random.fork()));
        counter.tasks.clone().spawn(async move {
            for round in (0..).take_while(|_| !counter.observed().is_over) {
                if round < 2 || counter.map.snapshot().await.is_ok() {
                    let _tried_again = counter.lease(&mut own).await;
                }
                counter.pause(50).await;
            }
        });
    });
    programs.find("the adoption", |programs| programs.script.world.table()?.bounds.as_ref().map(drop));
    programs.pass(3_000_000);
    end_counts_and_leases(programs, &first);
}

fn end_counts_and_leases(mut programs: Programs, counter: &Counter) {
    await_watchers(&mut programs, counter);
    let map = Map::new(programs.group(0));
    programs.find("the end of all leases", |programs| {
        programs.pass(500_000);
        let left = programs.finish(0, map.page(ringraft::Prefix::new(LEASED.encode_prefix(&())), 1));
        left.is_ok_and(|left| left.is_empty()).then_some(())
    });
    end(programs);
}

/// Programs await no answer before their next write. None fails, those of one key keep their order, and readers see whole batches.
pub fn writes_keep_their_order(mut random: Rng, trace: Trace) {
    let mut programs = growing(&mut random, trace, count_boundaries());
    let first = begin_counts(&mut programs);
    for machine in 0..NODES {
        let counter = Counter::of(&mut programs, machine, &first.observed);
        counter.begin_watch(counter.clone().watch(random.fork()));
        let (reader, mut own) = (counter.clone(), random.fork());
        counter.tasks.spawn(async move {
            while !reader.observed().is_over {
                let _tried_again = reader.compare_rows(&mut own).await.and(reader.flip_pair(&mut own).await);
                reader.pause(own.u64(1..40)).await;
            }
        });
        counter.tasks.clone().spawn(async move {
            for round in (0..).take_while(|_| !counter.observed().is_over) {
                let mut answers = Vec::new();
                for count in 8 * round + 1..=8 * round + 8 {
                    answers.push(counter.map.commit(counter.batch(count)));
                    counter.pause(5).await;
                }
                for answer in answers {
                    let answer = answer.await;
                    require!(answer == Ok(true), CHECK, "a write has ended with {answer:?}");
                }
                counter.observed().counts[machine] = 8 * round + 8;
            }
        });
    }
    programs.pass(12_000_000);
    await_watchers(&mut programs, &first);
    end(programs);
}

/// All logs take 0.4 s for a write, so a lock waits longer than the first patience. The map splits, and gives a snapshot.
pub fn slow_ranges_are_locked(mut random: Rng, trace: Trace) {
    let mut programs = growing(&mut random, trace, count_boundaries());
    let counter = Counter::of(&mut programs, 0, &Arc::default());
    let (writer, reader) = (counter.clone(), counter.clone());
    programs.regrouper = None;
    counter.tasks.spawn(async move {
        while !writer.observed().is_over {
            count_boundaries().into_iter().for_each(|key| drop(writer.map.put(key, "")));
            writer.pause(20).await;
        }
    });
    let mut is_read = false;
    let is_over = (0..150).any(|_| {
        (0..programs.script.world.machines.len())
            .for_each(|machine| programs.script.slow_log(machine, 395_000));
        for change in [TableChange::Grow, TableChange::SplitAtKey { key: b"d".into(), shards: 2 }] {
            let node = programs.script.world.machines[0].running().expect("no node stops");
            ringraft::simulation::order(node, &Command::Table(change));
        }
        programs.pass(400_000);
        let has_split = programs.script.world.table().is_some_and(|table| table.key_ranges().count() > 1);
        if has_split && !std::mem::replace(&mut is_read, true) {
            let reader = reader.clone();
            counter.tasks.spawn(async move {
                while reader.map.snapshot().await.is_err() {}
                reader.observed().is_over = true;
            });
        }
        counter.observed().is_over
    });
    require!(is_over, CHECK, "no snapshot is taken; the map has split: {is_read}");
    end(programs);
}

/// A node that has just started coordinates the first command of a range for days, before it knows the time. The id of that command stays used.
pub fn an_id_of_a_starting_node_stays_used(mut random: Rng, trace: Trace) {
    let mut programs = growing(&mut random, trace, Vec::new());
    programs.regrouper = None;
    programs.find("a split", |programs| {
        for change in [TableChange::Grow, TableChange::SplitAtKey { key: b"m".into(), shards: 2 }] {
            let node = programs.script.world.machines[0].running().expect("it runs");
            ringraft::simulation::order(node, &Command::Table(change));
        }
        programs.pass(200_000);
        programs.script.world.table().filter(|table| table.order.is_none() && table.key_ranges().count() > 1)
    });
    // Beside a clock that is far off, a bare quorum would give no time at all.
    programs.script.world.machines[0].wall = WallClock::Off(0);
    programs.script.step_wall_clocks(3 * 24 * 3600 * 1000);
    programs.pass(4_000_000);
    // The first comparison of the clocks waits a second for a member that is away.
    let machine = random.usize(..NODES);
    programs.script.cut(&[(machine + 1) % NODES]);
    programs.pass(4_000_000);
    programs.restart(machine, MAP);
    let map = Map::new(programs.group(machine));
    let is_kept = programs.finish(machine, async move {
        let once = Batch::new().put("a", "first").put("z", "first").once("z id");
        for batch in [once.clone(), Batch::new().put("z", "second"), once] {
            while map.commit(batch.clone()).await.is_err() {}
        }
        map.get("z").await == Ok(Some("second".into()))
    });
    require!(is_kept, CHECK, "a command with an id is applied twice");
    programs.script.heal();
    programs.end();
}

/// The disks of a quorum fill up as a split begins. It is cancelled all the same, and no key is lost.
pub fn a_split_is_cancelled_on_full_disks(mut random: Rng, trace: Trace) {
    const KEYS: u8 = 100;
    let by_files = random.bool();
    let mut programs = Programs::of(Script::begin(random.fork(), trace, 3, |profile| {
        (profile.links.lost_per_mille, profile.segment_bytes) = (0, 256 << 10);
        (profile.program, profile.shards, profile.extracts_all) = (Some(MAP), 2, by_files);
    }));
    // Repeats an order until the table is as wanted.
    let order = |programs: &mut Programs, what, change, is_done: fn(bool, usize) -> bool| {
        let command = Command::Table(change);
        programs.find(what, |programs| {
            let table = programs.script.world.table()?;
            let has_ended = is_done(table.order.is_some(), table.key_ranges().count());
            if !has_ended {
                ringraft::simulation::order(programs.script.world.machines[0].running()?, &command);
            }
            has_ended.then_some(())
        });
    };
    let split = || TableChange::SplitAtKey { key: vec![KEYS / 2], shards: 2 };
    let claim_keys = |programs: &mut Programs| {
        let map = Map::new(programs.group(0));
        let all = programs.find("the keys", |programs| programs.finish(0, map.page("".., 999)).ok());
        require!(all.len() == usize::from(KEYS), CHECK, "{} keys are left", all.len());
    };

    order(&mut programs, "a growing map", TableChange::Grow, |_, ranges| ranges == 1);
    let map = Map::new(programs.group(0));
    for key in 0..KEYS {
        programs.find("a put", |programs| programs.finish(0, map.put([key], [key; 7000])).ok());
    }
    order(&mut programs, "the split's order", split(), |is_moving, _| is_moving);
    let delay_us = random.u64(..3) * 10_000;
    programs.pass(delay_us);
    let (first, count, machines) =
        (random.usize(..NODES), random.usize(2..=NODES), &programs.script.world.machines);
    let full = Vec::from_iter((first..first + count).flat_map(|at| machines[at % NODES].disks.clone()));
    full.iter().for_each(|disk| disk.set_capacity(Some(disk.used_bytes())));
    programs.pass(random.u64(1_000_000..8_000_000));
    order(&mut programs, "the cancellation", TableChange::Cancel { from: GroupId(1) }, |is_moving, _| {
        !is_moving
    });
    let ranges = programs.script.world.table().map(|table| table.key_ranges().count());
    require!(ranges == Some(1) || delay_us > 0, CHECK, "the split has ended before it was cancelled");
    claim_keys(&mut programs);

    full.iter().for_each(|disk| disk.set_capacity(None));
    order(&mut programs, "a split", split(), |is_moving, ranges| !is_moving && ranges == 2);
    claim_keys(&mut programs);
    programs.pass(3_000_000);
    programs.end();
}
