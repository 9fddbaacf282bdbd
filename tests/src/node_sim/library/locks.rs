//! The programs of all machines count under one lock and watch the count, while they are paused, cut off and killed.

use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use fastrand::Rng;
use ringraft::map::MapMachine;
use ringraft::simulation::Tasks;
use ringraft::{Batch, Lock, Map, MapError, Table};

use super::{NODES, Program, Programs, program};
use crate::core_sim::trace::Trace;
use crate::core_sim::violation::require;

/// Its one row has the count, and the token of the holder that wrote it.
pub(super) const COUNT: Table<u8, (u64, u64)> = Table::new("count");
const LEASE: Duration = Duration::from_secs(1);
const MAP: Program = program::<MapMachine>;

/// What the programs have seen.
#[derive(Default)]
struct Observed {
    /// The lock of each program that has read the count, and not yet written it.
    holders: [Weak<Lock>; NODES],
    /// The highest token that a program has had while its lease lived.
    token: u64,
    /// The highest count that was acknowledged.
    count: u64,
    /// Writes that were refused, as their lock had passed on.
    fenced: usize,
    /// The revision and the row of each watcher's last event.
    watched: [(u64, (u64, u64)); NODES],
    is_over: bool,
}

#[derive(Clone, Default)]
pub(super) struct Observer(Arc<Mutex<Observed>>);

impl Observer {
    fn get(&self) -> MutexGuard<'_, Observed> {
        self.0.lock().expect("a failed check ends the script")
    }

    fn holder(&self) -> Option<usize> {
        self.get().holders.iter().position(|lock| lock.upgrade().is_some_and(|lock| !lock.lease().is_lost()))
    }

    /// Counts once. Only the lock keeps another program from writing the same count.
    async fn count(&self, machine: usize, map: &Map, tasks: &Tasks) -> Result<(), MapError> {
        let lock = Arc::new(map.lock("count", LEASE).await?);
        let (token, count) = (lock.token(), map.table(COUNT).get(&0).await?.unwrap_or_default().0 + 1);
        self.get().holders[machine] = Arc::downgrade(&lock);
        for _ in 0..10 {
            if !lock.lease().is_lost() {
                let highest = std::mem::replace(&mut self.get().token, token);
                require!(highest <= token, "locks", "token {token} is held after {highest} was given out");
            }
            tasks.until(tasks.now() + Duration::from_millis(10)).await;
        }
        self.get().holders[machine] = Weak::new();
        let row = COUNT.encode_value(&(count, token)).expect("numbers are encoded");
        let is_written = map.commit(Batch::new().require_lock(&lock).put(COUNT.encode_key(&0), row)).await?;
        let mut observed = self.get();
        if is_written {
            observed.count = observed.count.max(count)
        } else {
            observed.fenced += 1
        }
        Ok(())
    }

    /// Sees each count once, with rising tokens. It goes on where the machine's last program has ended.
    async fn watch(self, machine: usize, map: Map) {
        // Only a watch within one range goes on from a revision without repeating a change.
        let mut watch = map.watch(COUNT.encode_key(&0), self.get().watched[machine].0);
        while let Ok(event) = watch.recv().await {
            let row = COUNT.decode_value(event.changes[0].1.as_deref().unwrap_or_default()).expect("a row");
            let (_, last) = std::mem::replace(&mut self.get().watched[machine], (event.revision, row));
            require!(
                row.0 == last.0 + 1 && row.1 > last.1,
                "locks",
                "machine {machine} sees {row:?} after {last:?}"
            );
        }
    }

    /// Ends the counting, and waits until all watchers have seen the last count.
    pub(super) fn end(&self, programs: &mut Programs) {
        self.get().is_over = true;
        programs.find("the watchers", |_| {
            let observed = self.get();
            observed.watched.iter().all(|(_, row)| row.0 >= observed.count.max(1)).then_some(())
        });
    }

    pub(super) fn begin(&self, programs: &mut Programs, machine: usize) {
        let (own, map, tasks) =
            (self.clone(), Map::new(programs.group(machine)), programs.tasks[machine].clone());
        self.get().holders[machine] = Weak::new();
        tasks.spawn(self.clone().watch(machine, map.clone()));
        programs.tasks[machine].spawn(async move {
            while !own.get().is_over {
                let _tried_again = own.count(machine, &map, &tasks).await;
                tasks.back_off().await;
            }
        });
    }
}

/// No two holders overlap, a holder that was paused is fenced, and every watcher sees every change, also across a snapshot.
pub fn holders_never_overlap(mut random: Rng, trace: Trace) {
    let (mut programs, observer) = (Programs::begin(&mut random, trace, MAP), Observer::default());
    (0..NODES).for_each(|machine| observer.begin(&mut programs, machine));
    let holder = programs.find("a holder", |_| observer.holder());
    programs.script.pause(holder, 6_000_000);
    programs.find("a fenced write", |_| (observer.get().fenced > 0).then_some(()));
    for _ in 0..10 {
        let holder = programs.find("a holder", |_| observer.holder());
        let machine = programs.script.leader().filter(|_| random.bool()).unwrap_or(holder);
        match random.u8(..4) {
            0 => programs.script.pause(machine, random.u64(..2_000_000)),
            1 => programs.script.cut(&[machine]),
            2 => programs.script.reset_links(machine),
            _ => {
                programs.script.cut_power(machine);
                programs.restart(machine, MAP);
                observer.begin(&mut programs, machine);
            }
        }
        programs.pass(random.u64(..3_000_000));
        programs.script.heal();
    }
    programs.pass(3_000_000);
    programs.script.cut(&[2]);
    let (map, count) = (Map::new(programs.group(0)), observer.get().count);
    programs.find("counts without machine 2", |_| (observer.get().count > count + 3).then_some(()));
    let missed = programs.script.log(0).1;
    programs.find("logs that begin behind machine 2", |programs| {
        drop(programs.finish(0, map.put("filler", [0; 4096])));
        [0, 1].into_iter().for_each(|machine| programs.script.save(machine));
        [0, 1].into_iter().all(|machine| programs.script.log(machine).0 > missed).then_some(())
    });
    programs.script.heal();
    observer.end(&mut programs);
    programs.end();
}
