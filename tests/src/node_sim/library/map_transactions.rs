//! The programs of all machines run transactions on one map and read its snapshots, while they are paused, cut off and killed.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fastrand::Rng;
use ringraft::map::MapMachine;
use ringraft::simulation::Tasks;
use ringraft::{Batch, Map, MapError, Reader, Table};

use super::{NODES, Program, Programs, program};
use crate::checkers::serial::{self, Access, End, Transaction};
use crate::core_sim::trace::Trace;
use crate::core_sim::violation::require;

const CHECK: &str = "map_transactions";
const MAP: Program = program::<MapMachine>;

/// A list is a range, with a key for each place and element.
const LISTS: Table<(u8, u64, u64), ()> = Table::new("lists");
/// Their sum is 0. An account is closed by moving its balance to another.
const ACCOUNTS: Table<u8, i64> = Table::new("accounts");
/// One transaction replaces all rows, by the deletion of a range. They have its number as their value.
const SHEET: Table<(u64, u16), u64> = Table::new("sheet");
const SHEET_ROWS: u16 = 1100;

#[derive(Default)]
pub(super) struct Observed {
    pub(super) history: Vec<Transaction>,
    /// Counts the begins and ends of transactions.
    clock: u64,
    pub(super) is_over: bool,
}

/// One task of a program.
#[derive(Clone)]
struct Caller {
    observed: Arc<Mutex<Observed>>,
    map: Map,
    tasks: Tasks,
}

async fn read_list(reader: &Reader, list: u8, descending: bool) -> Result<Vec<u64>, MapError> {
    let scan = reader.table(LISTS).prefix(&(list,)).keys();
    let keys =
        if descending { scan.rev() } else { scan }.into_vec().await?.into_iter().map(|(.., element)| element);
    Ok(if descending { keys.rev().collect() } else { keys.collect() })
}

impl Caller {
    fn observed(&self) -> MutexGuard<'_, Observed> {
        self.observed.lock().expect("a failed check ends the script")
    }

    fn tick(&self) -> u64 {
        let mut observed = self.observed();
        observed.clock += 1;
        observed.clock
    }

    async fn pause(&self, millis: u64) {
        self.tasks.until(self.tasks.now() + Duration::from_millis(millis)).await;
    }

    /// Reads some lists and appends to some, for the checker.
    async fn use_lists(&self, random: &mut Rng) -> Result<(), MapError> {
        let (called, tx, mut accesses) = (self.tick(), self.map.begin().await?, Vec::new());
        for _ in 0..random.u8(1..4) {
            let list = random.u8(..5);
            if random.bool() {
                let (lists, element) = (tx.table(LISTS), self.tick());
                let last = lists.prefix(&(list,)).keys().rev().first().await?;
                lists.put(&(list, last.map_or(0, |(_, place, _)| place + 1), element), &());
                accesses.push(Access::Append(list.to_string(), element));
            } else {
                accesses.push(Access::Read(list.to_string(), read_list(&tx, list, random.bool()).await?));
            }
        }
        let appends =
            accesses.iter().filter(|access| matches!(access, Access::Append(..))).cloned().collect();
        let (place, sent) = (
            self.observed().history.len(),
            Transaction { connection: called, called, end: End::Unknown, accesses: appends },
        );
        self.observed().history.push(sent.clone());
        let ended = match tx.commit().await {
            Ok(()) => Transaction { end: End::Done(self.tick()), accesses, ..sent },
            Err(error) if error.outcome_unknown() => sent,
            Err(_) => Transaction { end: End::Refused, ..sent },
        };
        self.observed().history[place] = ended;
        Ok(())
    }

    async fn transfer(&self, random: &mut Rng) -> Result<(), MapError> {
        let (from, to, reads_range, closes) = (random.u8(..4), random.u8(..4), random.bool(), random.bool());
        let work = async |tx: &ringraft::Transaction| {
            let accounts = tx.table(ACCOUNTS);
            let balance = match reads_range {
                true => accounts.range(from..=from).first().await?.map_or(0, |(_, balance)| balance),
                false => accounts.get(&from).await?.unwrap_or(0),
            };
            if closes {
                accounts.delete(&from)
            } else {
                accounts.put(&from, &(balance - 7))
            }
            accounts.add(&to, if closes { balance } else { 7 });
            Ok(())
        };
        self.map.transact(work).await
    }

    async fn replace_sheet(&self) -> Result<(), MapError> {
        let (tx, number) = (self.map.begin().await?, self.tick());
        tx.table(SHEET).delete_range(..);
        (0..SHEET_ROWS).for_each(|row| tx.table(SHEET).put(&(number, row), &number));
        tx.commit().await
    }

    /// A snapshot has a sum of 0 and one whole sheet, and stays as it is.
    async fn audit(&self, random: &mut Rng) -> Result<(), MapError> {
        let snapshot = if random.bool() { self.map.snapshot() } else { self.map.stale_snapshot() }.await?;
        let accounts = || snapshot.table(ACCOUNTS).range(..).into_vec();
        let first = accounts().await?;
        require!(
            first.iter().map(|(_, balance)| balance).sum::<i64>() == 0,
            CHECK,
            "a snapshot has {first:?}"
        );
        self.pause(random.u64(..400)).await;
        let (again, rows) = (accounts().await?, snapshot.table(SHEET).range(..).count().await?);
        require!(again == first, CHECK, "a snapshot has {first:?}, and then {again:?}");
        require!(rows == 0 || rows == u64::from(SHEET_ROWS), CHECK, "the sheet has {rows} rows");
        Ok(())
    }

    /// Each run of a closure sees a sum of 0, and so does a page.
    async fn add_up(&self, random: &mut Rng) -> Result<(), MapError> {
        let first = random.u8(..4);
        let work = async |tx: &ringraft::Transaction| {
            let mut sum = 0;
            for account in (first..first + 4).map(|number| number % 4) {
                sum += tx.table(ACCOUNTS).get(&account).await?.unwrap_or(0);
            }
            Ok(sum)
        };
        let sum = match random.bool() {
            true => self.map.transact(work).await?,
            false => {
                self.map.table(ACCOUNTS).page(.., 9).await?.into_iter().map(|(_, balance)| balance).sum()
            }
        };
        require!(sum == 0, CHECK, "the accounts have the sum {sum}");
        Ok(())
    }

    async fn run(self, mut random: Rng) {
        while !self.observed().is_over {
            let result = match random.u16(..300) {
                0 => self.replace_sheet().await,
                1..20 => self.audit(&mut random).await,
                20..40 => self.add_up(&mut random).await,
                40..170 => self.transfer(&mut random).await,
                _ => self.use_lists(&mut random).await,
            };
            if let Err(error) = result {
                let is_dead = error == ringraft::QueryError::Dead.into();
                require!(
                    error.is_retryable() || error.outcome_unknown() || is_dead,
                    CHECK,
                    "a call fails: {error}"
                );
            }
            self.pause(random.u64(1..40)).await;
        }
    }
}

/// A caller with its node's replica, and one that has the leader hold its snapshots.
fn callers(programs: &mut Programs, machine: usize, observed: &Arc<Mutex<Observed>>) -> [Caller; 2] {
    let group = programs.group(machine);
    [group.clone(), group.without_replica()].map(|group| Caller {
        observed: Arc::clone(observed),
        map: Map::new(group),
        tasks: programs.tasks[machine].clone(),
    })
}

/// Starts the callers of a machine's program.
pub(super) fn begin_callers(
    programs: &mut Programs,
    machine: usize,
    observed: &Arc<Mutex<Observed>>,
    random: &mut Rng,
) {
    callers(programs, machine, observed)
        .into_iter()
        .for_each(|caller| caller.tasks.clone().spawn(caller.run(random.fork())));
}

/// Keys that divide the tables, a list, and the sheet.
pub(super) fn boundaries() -> Vec<Vec<u8>> {
    let lists = (0..5).flat_map(|list| [0, 3].map(|place| LISTS.encode_key(&(list, place, 0))));
    let sheets = (0..4).map(|step| SHEET.encode_key(&(step * 1500, 0)));
    lists.chain(sheets).chain((0..4).map(|account| ACCOUNTS.encode_key(&account))).collect()
}

/// Transactions are strictly serializable, and snapshots stay whole, also one whose replica installs another node's state.
pub fn transactions_are_serializable(mut random: Rng, trace: Trace) {
    let (mut programs, observed) = (Programs::begin(&mut random, trace, MAP), Arc::default());
    let begin = |programs: &mut Programs, machine, random: &mut Rng| {
        begin_callers(programs, machine, &observed, random)
    };
    (0..NODES).for_each(|machine| begin(&mut programs, machine, &mut random));
    for _ in 0..8 {
        programs.pass(1_000_000);
        programs.script.save(random.usize(..NODES));
        let machine = programs.script.leader().filter(|_| random.bool()).unwrap_or(random.usize(..NODES));
        match random.u8(..5) {
            0 => programs.script.pause(machine, random.u64(..2_000_000)),
            1 => programs.script.cut(&[machine]),
            2 => programs.script.reset_links(machine),
            3 => programs.script.slow_log(machine, 500_000),
            _ => {
                programs.script.cut_power(machine);
                programs.restart(machine, MAP);
                begin(&mut programs, machine, &mut random);
            }
        }
        programs.pass(random.u64(..2_000_000));
        programs.script.heal();
    }
    programs.pass(2_000_000);
    let [caller, _] = callers(&mut programs, 2, &observed);
    let old = programs.find("a snapshot", |programs| programs.finish(2, caller.map.stale_snapshot()).ok());
    let before = programs.finish(2, old.range(..).into_vec());
    programs.script.cut(&[2]);
    let missed = programs.script.log(2).1.next();
    programs.pass(3_000_000);
    programs.find("logs that begin behind machine 2", |programs| {
        programs.pass(500_000);
        [0, 1].into_iter().for_each(|machine| programs.script.save(machine));
        [0, 1].into_iter().all(|machine| programs.script.log(machine).0 > missed).then_some(())
    });
    // The links still hold the entries that were sent during the cut.
    programs.script.reset_links(2);
    programs.script.heal();
    programs.find("an installed state", |programs| (programs.script.log(2).0 > missed).then_some(()));
    programs.pass(1_000_000);
    caller.observed().is_over = true;
    let after = programs.finish(2, old.range(..).into_vec());
    require!(before.is_ok() && after == before, CHECK, "a snapshot has changed with its replica's state");
    drop(old);
    // A leader holds the snapshots of killed programs for a minute.
    programs.pass(70_000_000);
    let verdict = serial::check(&caller.observed().history);
    require!(verdict.is_ok(), CHECK, "{verdict:?}");
    programs.end();
}

/// A slow transaction among quick ones commits in its third run. Only those that began before its first loss can cost it one more each.
pub fn a_slow_transaction_gets_its_turn(mut random: Rng, trace: Trace) {
    let (mut programs, observed) = (Programs::begin(&mut random, trace, MAP), Arc::default());
    let [runs, older] = [(); 2].map(|()| Arc::new(AtomicU64::new(0)));
    for caller in [1, 2].map(|machine| callers(&mut programs, machine, &observed)).concat() {
        let (mut random, runs, older) = (random.fork(), Arc::clone(&runs), Arc::clone(&older));
        caller.tasks.clone().spawn(async move {
            while !caller.observed().is_over {
                let own = u64::from(runs.load(Relaxed) <= 1);
                older.fetch_add(own, Relaxed);
                let _tried_again = caller.transfer(&mut random).await;
                older.fetch_sub(if runs.load(Relaxed) < 3 { own } else { 0 }, Relaxed);
            }
        });
    }
    let [slow, _] = callers(&mut programs, 0, &observed);
    let runs = programs.finish(0, async move {
        let work = async |tx: &ringraft::Transaction| {
            let run = runs.fetch_add(1, Relaxed) + 1;
            tx.put("count", tx.table(ACCOUNTS).range(..).count().await?.to_le_bytes());
            slow.pause(500).await;
            Ok(run)
        };
        let runs = slow.map.transact(work).await;
        slow.observed().is_over = true;
        runs
    });
    let older = older.load(Relaxed);
    let is_in_turn = runs.as_ref().is_ok_and(|runs| (3..=3 + older).contains(runs));
    require!(is_in_turn, CHECK, "the slow transaction has ended with {runs:?}, behind {older} older ones");
    programs.end();
}

/// Starts a task on each of these maps that puts the key `hot` again and again. Returns the number of answers.
fn put_all_the_time(callers: impl IntoIterator<Item = Caller>, pause_ms: u64) -> Arc<AtomicU64> {
    let answers = Arc::new(AtomicU64::new(0));
    for caller in callers {
        let answers = Arc::clone(&answers);
        caller.tasks.clone().spawn(async move {
            while !caller.observed().is_over {
                answers.fetch_add(caller.map.put("hot", "plain").await.is_ok().into(), Relaxed);
                caller.pause(pause_ms).await;
            }
        });
    }
    answers
}

/// A transaction commits although all programs keep putting the key that it reads.
pub fn plain_writes_starve_no_transaction(mut random: Rng, trace: Trace) {
    let (mut programs, observed) = (Programs::begin(&mut random, trace, MAP), Arc::default());
    let writers = [0, 1, 2].map(|machine| callers(&mut programs, machine, &observed)).concat();
    let (caller, pause_ms) = (writers[0].clone(), [20, 300][random.usize(..2)]);
    put_all_the_time(writers, pause_ms);
    let ended = programs.finish(0, async move {
        let work = async |tx: &ringraft::Transaction| {
            tx.put("copy", tx.get("hot").await?.unwrap_or_default());
            caller.pause(2 * pause_ms + 200).await;
            Ok(())
        };
        let (began, ended) = (caller.tasks.now(), caller.map.transact(work).await);
        caller.observed().is_over = true;
        ended.map(|()| caller.tasks.now() - began)
    });
    let is_soon = ended.as_ref().is_ok_and(|took| took.as_secs() < 10);
    require!(is_soon, CHECK, "the transaction has ended with {ended:?}");
    programs.end();
}

/// The same with programs that await no answer. Their puts keep their order, and none is lost.
pub fn impatient_writers_starve_no_transaction(mut random: Rng, trace: Trace) {
    const WRITTEN: Table<(u8, u64), ()> = Table::new("written");
    let (mut programs, observed) = (Programs::begin(&mut random, trace, MAP), Arc::default());
    let writers = [0, 1].map(|machine| callers(&mut programs, machine, &observed)[0].clone());
    let (caller, sent) = (writers[0].clone(), Arc::new(Mutex::new(Vec::new())));
    for (number, writer) in (0..).zip(writers) {
        let sent = Arc::clone(&sent);
        writer.tasks.clone().spawn(async move {
            for count in (0..).take_while(|_| !writer.observed().is_over) {
                let batch = Batch::new().put(WRITTEN.encode_key(&(number, count)), "");
                let answer = writer.map.write(if count % 2 == 0 { batch.put("hot", "plain") } else { batch });
                sent.lock().expect("nothing panics").push((number, answer));
                writer.pause(20).await;
            }
        });
    }
    let (ended, revisions) = programs.finish(0, async move {
        let work = async |tx: &ringraft::Transaction| {
            tx.put("copy", tx.get("hot").await?.unwrap_or_default());
            caller.pause(300).await;
            Ok(())
        };
        let (ended, mut revisions) = (caller.map.transact(work).await, [Vec::new(), Vec::new()]);
        caller.observed().is_over = true;
        let sent = std::mem::take(&mut *sent.lock().expect("nothing panics"));
        for (number, answer) in sent {
            revisions[usize::from(number)].push(answer.await.ok().flatten());
        }
        (ended, revisions)
    });
    require!(ended.is_ok(), CHECK, "the transaction has ended with {ended:?}");
    let are_in_order = revisions.iter().all(|own| own[0].is_some() && own.is_sorted());
    require!(are_in_order, CHECK, "the puts have the revisions {revisions:?}");
    programs.end();
}

/// A closure changes what it has read through another program. The error names that key.
pub fn a_starved_transaction_names_its_key(mut random: Rng, trace: Trace) {
    let (mut programs, observed) = (Programs::begin(&mut random, trace, MAP), Arc::default());
    let [own, other] = [0, 1].map(|machine| callers(&mut programs, machine, &observed)[0].clone());
    let ended = Arc::new(Mutex::new(None));
    let result = Arc::clone(&ended);
    own.tasks.clone().spawn(async move {
        let work = async |tx: &ringraft::Transaction| {
            tx.put("copy", tx.get("hot").await?.unwrap_or_default());
            own.pause(100).await;
            other.map.put("hot", "mistake").await
        };
        let ended = own.map.transact(work).await;
        *result.lock().expect("nothing panics") = Some(ended);
    });
    programs.pass(60_000_000);
    let ended = ended.lock().expect("nothing panics").take();
    require!(ended == Some(Err(MapError::Starved("hot".into()))), CHECK, "it has ended with {ended:?}");
    programs.end();
}

/// A transaction hangs after its reservation, and the leader changes. The writers of another program go on.
pub fn an_expired_reservation_brakes_nobody(mut random: Rng, trace: Trace) {
    let (mut programs, observed) = (Programs::begin(&mut random, trace, MAP), Arc::default());
    let ([hanging, caller], runs) = (callers(&mut programs, 0, &observed), Arc::new(AtomicU64::new(0)));
    let (answers, own_runs) = (put_all_the_time(callers(&mut programs, 1, &observed), 20), Arc::clone(&runs));
    hanging.tasks.clone().spawn(async move {
        let work = async |tx: &ringraft::Transaction| {
            tx.put("copy", tx.get("hot").await?.unwrap_or_default());
            hanging.pause(if own_runs.fetch_add(1, Relaxed) < 2 { 500 } else { 3_600_000 }).await;
            Ok(())
        };
        while hanging.map.transact(work).await.is_ok() {
            own_runs.store(0, Relaxed);
        }
    });
    let waiting = caller.clone();
    programs.finish(0, async move {
        while runs.load(Relaxed) < 3 {
            waiting.pause(700).await;
        }
    });
    programs.script.lead(random.usize(..NODES));
    let answered = programs.finish(0, async move {
        caller.pause(11_000).await;
        let before = answers.load(Relaxed);
        caller.pause(3000).await;
        caller.observed().is_over = true;
        answers.load(Relaxed) - before
    });
    require!(answered > 4, CHECK, "the writers have got {answered} answers in 3 s");
    programs.end();
}
