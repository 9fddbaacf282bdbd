//! Long work that pauses every few milliseconds, so that its shard goes on with its turns.
//!
//! The shard runs a call of a state machine as a [`Task`], on a stack of its own. The call counts its effort with
//! [`work`]. When the tasks of a turn have had their slice of time, `work` pauses the one that runs, and a later turn
//! resumes it. Code that hangs without calling `work` stops its whole shard, which then counts as dead.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use crate::sys::fiber::{self, Fiber};

/// About how long one unit of work takes.
pub const UNIT: Duration = Duration::from_nanos(50);

/// The units between two looks at the clock: about a tenth of a millisecond.
pub const UNITS_PER_LOOK: u64 = 2000;

/// How long the tasks of one turn run together.
const SLICE: Duration = Duration::from_millis(5);

/// A task that [pauses often](Task::pause_often) divides the slice, and the units between two looks, by this.
const OFTEN: u32 = 8;

thread_local! {
    /// All units that this thread has counted.
    static COUNTED: Cell<u64> = const { Cell::new(0) };
    /// The part of them that was counted outside tasks. It lacks the units since the last task paused or ended.
    static OUTSIDE: Cell<u64> = const { Cell::new(0) };
    /// The units that tasks had counted when the last one paused or ended.
    static INSIDE: Cell<u64> = const { Cell::new(0) };
    /// The units that the running task has not counted.
    static OF_OTHERS: Cell<u64> = const { Cell::new(0) };
    /// The count at which the running task looks at the clock next.
    static LOOK_AT: Cell<u64> = const { Cell::new(u64::MAX) };
    /// The pulse of the running task.
    static RUNNING: Cell<Option<Pulse>> = const { Cell::new(None) };
    static ORDER: Cell<Order> = const { Cell::new(Order::GoOn) };
}

/// What the shard wants of a task.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    GoOn,
    /// The same while a script runs.
    GoOnWithScript,
    /// End the script that runs.
    Kill,
    /// A script has ended at that order, and later ones may run.
    Killed,
    /// End all scripts, and pause no more: the task is dropped.
    Finish,
}

/// Counts `units` of work, and may pause the running task. The caller must hold no borrow of what its shard uses.
#[inline]
pub fn work(units: u64) {
    let counted = COUNTED.get().wrapping_add(units);
    COUNTED.set(counted);
    if counted >= LOOK_AT.get() {
        look();
    }
}

/// Looks at the clock now, and may pause the running task. It is for work whose time no count stands for.
#[cold]
pub fn look() {
    let Some(pulse) = running() else { return };
    let now = (pulse.0.clock)();
    let began = pulse.0.slice_began.get().unwrap_or(now);
    pulse.0.slice_began.set(Some(began));
    LOOK_AT.set(COUNTED.get().saturating_add(pulse.0.units_per_look.div_ceil(pulse.0.divisor.get().into())));
    if now.saturating_sub(began) >= SLICE / pulse.0.divisor.get() && ORDER.get() != Order::Finish {
        fiber::pause();
    }
}

/// Pauses the running task until its next resumption. False: there is no task, or it is being dropped, so nothing can be awaited.
pub fn suspend() -> bool {
    let can_wait = || running().is_some() && ORDER.get() != Order::Finish;
    if can_wait() {
        fiber::pause();
    }
    can_wait()
}

fn running() -> Option<Pulse> {
    let pulse = RUNNING.take();
    RUNNING.set(pulse.clone());
    pulse
}

/// The monotonic clock of the running task's shard. Outside a task it is the time of all counted units.
pub fn now() -> Duration {
    running().map_or_else(|| duration_of(counted(), UNIT), |pulse| (pulse.0.clock)())
}

/// All units that this thread has counted.
#[inline]
pub fn counted() -> u64 {
    COUNTED.get()
}

/// The units that this thread's tasks have counted. A simulator derives the time of a turn from them.
#[inline]
pub fn counted_in_tasks() -> u64 {
    if LOOK_AT.get() != u64::MAX { COUNTED.get().wrapping_sub(OUTSIDE.get()) } else { INSIDE.get() }
}

/// The units that the running task has counted, without the work between its slices.
pub fn counted_by_task() -> u64 {
    COUNTED.get().wrapping_sub(OF_OTHERS.get())
}

/// The time of `units`, each of which takes `unit`.
pub fn duration_of(units: u64, unit: Duration) -> Duration {
    Duration::from_nanos(units.saturating_mul(u64::try_from(unit.as_nanos()).unwrap_or(u64::MAX)))
}

/// Lets a kill reach the running task, until [`end_script`].
#[inline]
pub fn begin_script() {
    if matches!(ORDER.get(), Order::GoOn | Order::Killed) {
        ORDER.set(Order::GoOnWithScript);
    }
}

/// Ends that, and takes a kill that the script has not seen.
#[inline]
pub fn end_script() -> bool {
    if ORDER.get() == Order::GoOnWithScript {
        ORDER.set(Order::GoOn);
    }
    take_kill()
}

/// Whether the running script is to end now. One [`Task::kill`] ends one script.
pub fn take_kill() -> bool {
    let order = ORDER.get();
    if order == Order::Kill {
        ORDER.set(Order::Killed);
    }
    matches!(order, Order::Kill | Order::Finish)
}

/// Has the next script of the running task end at once.
pub fn kill_next() {
    ORDER.set(Order::Kill);
}

/// Whether a kill has ended a script of the running task.
pub fn has_killed() -> bool {
    ORDER.get() == Order::Killed
}

/// The clock and the time slice that the tasks of one shard share. Clones are the same.
#[derive(Clone)]
pub struct Pulse(Rc<Shared>);

struct Shared {
    clock: Box<dyn Fn() -> Duration>,
    units_per_look: u64,
    /// The units until the next look. Short tasks add up to one.
    units_left: Cell<u64>,
    /// That of the running task: 1 or [`OFTEN`].
    divisor: Cell<u32>,
    /// When a task first looked at the clock in this turn.
    slice_began: Cell<Option<Duration>>,
}

impl Pulse {
    /// A pulse whose tasks read `clock` after every `units_per_look`.
    pub fn new(clock: impl Fn() -> Duration + 'static, units_per_look: u64) -> Pulse {
        Pulse(Rc::new(Shared {
            clock: Box::new(clock),
            units_per_look,
            units_left: Cell::new(units_per_look),
            divisor: Cell::new(1),
            slice_began: Cell::new(None),
        }))
    }

    /// Gives the tasks a new slice of time.
    #[inline]
    pub fn begin_turn(&self) {
        self.0.slice_began.set(None);
    }

    /// A task that runs `call` once it is resumed.
    #[inline]
    pub fn task<R: 'static>(&self, call: impl FnOnce() -> R + 'static) -> Task<R> {
        Task { fiber: Fiber::new(call), pulse: self.clone(), order: Order::GoOn, divisor: 1, counted: 0 }
    }
}

/// A call that may pause. One that is dropped half way is first run to its end, with its scripts killed.
pub struct Task<R> {
    fiber: Fiber<R>,
    pulse: Pulse,
    order: Order,
    divisor: u32,
    counted: u64,
}

/// Marks the thread as running no task, also when the task panics.
struct Leave;

impl Drop for Leave {
    fn drop(&mut self) {
        if let Some(pulse) = RUNNING.take() {
            pulse.0.units_left.set(LOOK_AT.get().saturating_sub(COUNTED.get()));
        }
        INSIDE.set(COUNTED.get().wrapping_sub(OUTSIDE.get()));
        LOOK_AT.set(u64::MAX);
        ORDER.set(Order::GoOn);
    }
}

impl<R> Task<R> {
    /// Runs the call until it pauses or ends. `None`: it has paused. Tasks do not nest.
    #[inline]
    pub fn resume(&mut self) -> Option<R> {
        LOOK_AT.set(COUNTED.get().saturating_add(self.pulse.0.units_left.get()));
        OUTSIDE.set(COUNTED.get().wrapping_sub(INSIDE.get()));
        OF_OTHERS.set(COUNTED.get().wrapping_sub(self.counted));
        RUNNING.set(Some(self.pulse.clone()));
        ORDER.set(self.order);
        self.pulse.0.divisor.set(self.divisor);
        let _leave = Leave;
        let result = self.fiber.resume();
        (self.order, self.counted) = (ORDER.get(), counted_by_task());
        result
    }

    /// Shortens its slices, for the sake of the requests that are served between them.
    pub fn pause_often(&mut self) {
        self.divisor = OFTEN;
    }

    /// Has the script end in which the task has paused. False: it runs none.
    pub fn kill(&mut self) -> bool {
        if self.order == Order::GoOnWithScript {
            self.order = Order::Kill;
        }
        self.order == Order::Kill
    }
}

impl<R> Drop for Task<R> {
    fn drop(&mut self) {
        // Unwinding the paused stack would have to pass Lua's C frames.
        if self.fiber.is_paused() {
            self.order = Order::Finish;
            self.resume();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pulse() -> Pulse {
        Pulse::new(|| duration_of(counted(), UNIT), UNITS_PER_LOOK)
    }

    #[test]
    fn a_task_counts_only_its_own_work() {
        let mut task = pulse().task(|| {
            work(3);
            suspend();
            work(4);
            counted_by_task()
        });
        assert_eq!(task.resume(), None);
        work(100);
        assert_eq!(task.resume(), Some(7));
    }

    /// Counts the work of `millis` milliseconds.
    fn work_for(millis: u64) {
        (0..millis * 200).for_each(|_| work(100));
    }

    #[test]
    fn long_work_pauses_after_each_slice_and_short_work_does_not() {
        let (pulse, before) = (pulse(), counted_in_tasks());
        assert_eq!(pulse.task(|| work_for(1)).resume(), Some(()));
        let mut task = pulse.task(|| (work_for(100), "done").1);
        let turns = (1..).find(|_| {
            pulse.begin_turn();
            task.resume() == Some("done")
        });
        assert_eq!(turns, Some(20));
        work_for(100); // outside a task nothing pauses
        assert_eq!(duration_of(counted_in_tasks() - before, UNIT), Duration::from_millis(101));
    }

    #[test]
    fn short_tasks_of_one_turn_share_its_slice() {
        let pulse = pulse();
        let ended = (0..).take_while(|_| pulse.task(|| work(100)).resume().is_some()).count();
        assert_eq!(ended, 1019, "5 ms, and the units before the first look");
    }

    #[test]
    fn a_kill_ends_one_script_and_a_drop_all() {
        let (pulse, ended) = (pulse(), Rc::new(Cell::new(0)));
        let count = Rc::clone(&ended);
        let mut task = pulse.task(move || {
            for _ in 0..3 {
                begin_script();
                while !take_kill() {
                    work(100);
                }
                count.set(count.get() + 1);
            }
        });
        assert!(!task.kill(), "no script has begun");
        assert_eq!((task.resume(), ended.get()), (None, 0));
        assert!(task.kill());
        assert!(!take_kill(), "it is for that task alone");
        assert_eq!((task.resume(), ended.get()), (None, 1));
        drop(task);
        assert_eq!(ended.get(), 3);
    }

    #[test]
    fn a_panic_reaches_the_shard_and_later_tasks_run() {
        let pulse = pulse();
        let panicked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            pulse.task::<()>(|| std::panic::resume_unwind(Box::new(()))).resume()
        }));
        assert!(panicked.is_err());
        work_for(100);
        assert_eq!(pulse.task(|| 7).resume(), Some(7));
    }
}
