//! The pacer decides how much background work may run now, and how fast writers may be.
//!
//! It goes by two facts. *Load*: requests were served, or the log took entries, in the last 200 ms.
//! *Lag*: how far checkpoints are behind the log.
//!
//! | work | idle | under load | when checkpoints lag |
//! |---|---|---|---|
//! | flush | no limit | `--save-mib-per-second`, or twice the log's rate | no limit, more slices a turn |
//! | a flush that a split awaits | no limit | the same, or the pace of moving slots | the same |
//! | compaction | no limit | `--save-mib-per-second`, or eight times the rate of all logs | no limit while a group has many runs |
//! | the zeros of a new segment file | no limit | as fast as the log uses its room up | |
//! | maintenance | 4 slices a turn | optional work: a slice in 8 ms | as many slices as a flush |
//! | sending snapshots, and entries for a replica that moves | 256 MiB/s | the [`SendPace`], or four times the log's rate | |
//! | moving slots, from the same budget | 256 MiB/s | the [`SendPace`] | |
//! | receiving snapshots, backups | 256 MiB/s | the same | |
//! | scrubbing the log, and sorted files | 4 MiB/s | the same | |
//! | writers | no limit | no limit | as the [`Throttle`] allows |
//!
//! Background writes are limited because on many devices the log's sync waits for them. The limits follow the
//! log's rate because the work must keep up, or the log and the memtables grow without end.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use raft::Time;
use runtime::REST;
use snapshot::{Pause, RateLimit, Rest, TRANSFER_BURST_BYTES, TRANSFER_BYTES_PER_SECOND};

use crate::metrics::Distribution;
use crate::options::Options;
use crate::shard::send_pace::{Demand, SendPace};
use crate::shard::throttle::Throttle;

/// Requests served within this time count as load.
const LOAD_LASTS: Duration = Duration::from_millis(200);
/// The log's rate is measured over this time.
const RATE_INTERVAL: Duration = Duration::from_millis(500);

/// A flush may write this multiple of the log's rate.
const FLUSH_TIMES_LOG: u64 = 2;
const FLUSH_BURST_BYTES: u64 = 256 << 10;
/// Compactions may read this multiple of the log's rate: each byte passes several of them.
const COMPACTION_TIMES_LOG: u64 = 8;
const COMPACTION_BURST_BYTES: u64 = 1 << 20;
/// Slices of a flush between two turns of an idle shard. A turn costs a quarter of a slice.
const IDLE_SLICES: u32 = 4;
/// The least and the most slices of maintenance in a turn. The most, 8 MiB, take some ten milliseconds.
const SLICES_MIN: u32 = 4;
const SLICES_MAX: u32 = 128;
/// Snapshots may be sent at this multiple of the log's rate, so that a follower catches up.
const SEND_TIMES_LOG: u64 = 4;

/// The pause after a slice of optional maintenance under load: 8 MiB a second, a thirtieth of a core.
const MAINTENANCE_REST: Duration = Duration::from_millis(8);
/// Optional maintenance waits this long after a start: a node that was away is sent new files first.
const MAINTENANCE_AFTER_START: Duration = Duration::from_millis(200);
/// The pause after scrubbing 1 MiB: a few thousandths of a disk's rate.
const SCRUB_REST: Duration = Duration::from_millis(250);

/// Writers are slowed from this lag on. With small values and one shard, five rounds take 2 GiB of memory.
const OVERRUN_ROUNDS: u64 = 3;
/// Writers are not slowed below this many bytes of log since the last round.
const OVERRUN_BYTES_MIN: u64 = 64 << 20;
/// Rounds alone slow them no harder than this. The memtables have a limit of their own.
const OVERRUN_PRESSURE_MAX: u64 = 850;

/// Work that asks before it moves bytes: [`Pacer::take`].
#[derive(Clone, Copy)]
pub(super) enum Transfer {
    Send,
    Receive,
    Backup,
}

/// Work that can wait, and rests after each step: [`Pacer::ready_at`].
#[derive(Clone, Copy)]
pub(super) enum Chore {
    ScrubLog,
    ScrubBlocks,
    Maintain,
}

/// How far checkpoints are behind the log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lag {
    /// The log's growth since the last round of checkpoints began.
    pub(super) bytes: u64,
    /// The same in rounds. From 1 on the next round is overdue.
    pub(super) rounds: u64,
    /// The log or the memtables are near their limit.
    pub(super) is_near_cap: bool,
}

impl Lag {
    /// The slices that a flush takes between two turns. `None`: it is in no hurry.
    pub(super) fn slices_per_turn(self) -> Option<u32> {
        match if self.is_near_cap { u64::MAX } else { self.rounds } {
            0 => None,
            1 => Some(1),
            2 => Some(4),
            3 => Some(16),
            4 => Some(32),
            5 => Some(64),
            _ => Some(SLICES_MAX),
        }
    }

    /// How hard writers are slowed, in thousandths. Each further round halves what is left.
    pub(super) fn pressure(self) -> u64 {
        let overrun =
            if self.bytes < OVERRUN_BYTES_MIN { 0 } else { (self.rounds + 1).saturating_sub(OVERRUN_ROUNDS) };
        (1000 - (1000 >> overrun.min(10))).min(OVERRUN_PRESSURE_MAX)
    }
}

/// What a turn tells the pacer.
#[derive(Clone, Copy, Default)]
pub(super) struct Activity {
    pub(super) has_requests: bool,
    /// All bytes of entries that the log has taken. Its own records are no load.
    pub(super) log_bytes: u64,
    pub(super) has_transfers: bool,
}

/// The pacer of one shard.
pub(super) struct Pacer {
    now: Time,
    flush_rate_min: u64,
    send_pace: SendPace,
    loaded_until: Time,
    log_bytes: u64,
    /// The log's bytes per second, and the time and count of their last measurement.
    log_rate: u64,
    measured: (Time, u64),
    is_review_due: bool,
    flush: Rc<RefCell<FlushGate>>,
    /// A split has awaited a flush since the last measurement.
    is_flush_awaited: bool,
    compaction: Rc<RefCell<FlushGate>>,
    /// Some shard of the node is under load.
    is_node_loaded: bool,
    pub(super) throttle: Throttle,
    transfers: [RateLimit; 3],
    chores: [Time; 3],
}

impl Pacer {
    /// `hurries` is shared with the store's loader, which reads faster while it is set.
    pub(super) fn new(now: Time, options: &Options, hurries: Rc<Cell<bool>>) -> Pacer {
        let flush = options.save_mib_per_second.bytes();
        let transfer = |()| RateLimit::new(TRANSFER_BYTES_PER_SECOND, TRANSFER_BURST_BYTES, since_start(now));
        let gate = |burst_bytes, hurries| FlushGate {
            limit: RateLimit::new(flush.max(1), burst_bytes, since_start(now)),
            is_limited: false,
            hurry: None,
            hurries,
            slices: 0,
            now,
            waiting: Vec::new(),
            due: Time::NEVER,
        };
        Pacer {
            now,
            flush_rate_min: flush.max(1),
            send_pace: SendPace::new(options),
            loaded_until: Time(0),
            log_bytes: 0,
            log_rate: 0,
            measured: (now, 0),
            is_review_due: false,
            flush: Rc::new(gate(FLUSH_BURST_BYTES, hurries).into()),
            is_flush_awaited: false,
            compaction: Rc::new(gate(COMPACTION_BURST_BYTES, Rc::default()).into()),
            is_node_loaded: false,
            throttle: Throttle::default(),
            transfers: [(); 3].map(transfer),
            chores: [Time(0), Time(0), now + MAINTENANCE_AFTER_START],
        }
    }

    /// Takes in a turn's activity and lets waiting flushes go on. `hurry` is [`Lag::slices_per_turn`].
    pub(super) fn observe(&mut self, now: Time, activity: Activity, hurry: impl FnOnce() -> Option<u32>) {
        self.now = now;
        if activity.has_requests || activity.log_bytes > self.log_bytes {
            self.loaded_until = now + LOAD_LASTS;
        }
        self.log_bytes = activity.log_bytes;
        let is_measured = self.measure_log_rate();
        if activity.has_transfers {
            self.set_send_rate(now);
        }
        let of_split = if self.is_flush_awaited { self.send_pace.of_slots() } else { 0 };
        let mut gate = self.flush.borrow_mut();
        if is_measured {
            self.is_flush_awaited = false;
            let rate = self.log_rate.saturating_mul(FLUSH_TIMES_LOG).max(self.flush_rate_min).max(of_split);
            gate.limit.set_rate(since_start(now), rate);
        }
        if is_measured || !gate.waiting.is_empty() {
            gate.hurry = hurry();
            gate.hurries.set(gate.hurry.is_some());
        }
        // The steps of a split are requests too, and must not slow its own flush.
        gate.begin_turn(now, now < self.loaded_until && of_split < TRANSFER_BYTES_PER_SECOND);
        if self.has_compaction() {
            self.compaction.borrow_mut().begin_turn(now, self.is_node_loaded);
        }
    }

    /// Adapts the pace of transfers to the node's `latencies`, if [`Pacer::observe`] has just measured.
    #[inline]
    pub(super) fn follow_latencies(&mut self, latencies: impl FnOnce() -> Distribution) {
        if std::mem::take(&mut self.is_review_due) {
            self.send_pace.review(latencies());
        }
    }

    /// False: the last measurement is still new.
    fn measure_log_rate(&mut self) -> bool {
        let (at, bytes) = self.measured;
        let elapsed = self.now.saturating_sub(at);
        if elapsed < RATE_INTERVAL {
            return false;
        }
        let grown = u128::from(self.log_bytes.saturating_sub(bytes));
        self.log_rate = u64::try_from(grown * 1_000_000 / elapsed.as_micros()).unwrap_or(u64::MAX);
        (self.measured, self.is_review_due) = ((self.now, self.log_bytes), true);
        true
    }

    /// The log's bytes per second. `None`: the shard is idle.
    pub(super) fn load(&self) -> Option<u64> {
        (self.now < self.loaded_until).then_some(self.log_rate)
    }

    /// Lets a transfer move `bytes`, or says when to ask again.
    pub(super) fn take(&mut self, now: Time, transfer: Transfer, bytes: u64) -> Result<(), Time> {
        let taken = self.transfers[transfer as usize].take(since_start(now), bytes);
        if matches!(transfer, Transfer::Send) {
            self.send_pace.note(if taken.is_ok() { Demand::Met } else { Demand::Unmet });
        }
        taken.map_err(|wait| now + wait)
    }

    /// Sets the rate of the budget for sending, and returns it.
    fn set_send_rate(&mut self, now: Time) -> u64 {
        let rate = send_rate(self.load(), self.send_pace.bytes_per_second());
        self.transfers[Transfer::Send as usize].set_rate(since_start(now), rate);
        rate
    }

    /// The same for entries that go to the receiver of a replica. They share the rate of snapshots, since a short log takes a snapshot's place.
    #[cold]
    pub(super) fn take_entries(&mut self, now: Time, bytes: u64) -> Result<(), Time> {
        self.set_send_rate(now);
        self.take(now, Transfer::Send, bytes)
    }

    /// The same for a round of a slot move. It waits until the budget is full, so its rounds are evenly spaced and replicas go first.
    #[cold]
    pub(super) fn take_slots(&mut self, now: Time, bytes: u64) -> Result<(), Time> {
        let rate = self.set_send_rate(now);
        if let Some(wait) = self.transfers[Transfer::Send as usize].time_to_fill(since_start(now)) {
            runtime::mark!("moving.rests");
            self.send_pace.note(Demand::Unmet);
            return Err(now + wait);
        }
        // The budget's rate follows the log, which a move itself fills. So the round pays for the time that it takes at the pace.
        self.take(now, Transfer::Send, bytes.saturating_mul(rate) / self.send_pace.of_slots())
    }

    /// Gives flushes the pace of a slot move, since a split by files awaits one. It lasts until the next measurement.
    pub(super) fn note_awaited_flush(&mut self) {
        self.is_flush_awaited = true;
        self.send_pace.note(Demand::Unmet);
    }

    /// When a chore may take its next step.
    pub(super) fn ready_at(&self, chore: Chore) -> Time {
        self.chores[chore as usize]
    }

    /// Has a scrub rest for the `bytes` that it has read.
    pub(super) fn scrubbed(&mut self, now: Time, chore: Chore, bytes: u64) {
        let rest_us = u64::try_from(SCRUB_REST.as_micros()).unwrap_or(u64::MAX);
        self.delay(chore, Time(now.0 + ((bytes * rest_us) >> 20)));
    }

    /// Has optional maintenance rest after a slice, if the shard is under load.
    pub(super) fn maintained(&mut self, now: Time) {
        self.delay(Chore::Maintain, if self.load().is_some() { now + MAINTENANCE_REST } else { now });
    }

    /// Has optional maintenance rest, whatever the load.
    pub(super) fn postpone_maintenance(&mut self, now: Time) {
        self.delay(Chore::Maintain, now + MAINTENANCE_REST);
    }

    fn delay(&mut self, chore: Chore, until: Time) {
        self.chores[chore as usize] = self.ready_at(chore).max(until);
    }

    /// The slices of maintenance for this turn. Flushed keys must leave memory as fast as new ones come.
    pub(super) fn maintenance_slices(&self) -> u32 {
        self.flush.borrow().hurry.unwrap_or(0).clamp(SLICES_MIN, SLICES_MAX)
    }

    /// What a flush awaits after each slice.
    pub(super) fn flush_rest(&self, pause: &Pause) -> Rest {
        Pacer::rest(&self.flush, pause)
    }

    /// The same for a step of a compaction.
    pub(super) fn compaction_rest(&self, pause: &Pause) -> Rest {
        Pacer::rest(&self.compaction, pause)
    }

    fn has_compaction(&self) -> bool {
        Rc::strong_count(&self.compaction) > 1
    }

    /// The bytes per second that this shard's load allows compactions. `None`: it is idle.
    pub(super) fn compaction_rate(&self) -> Option<u64> {
        Some(self.load()?.saturating_mul(COMPACTION_TIMES_LOG).max(self.flush_rate_min))
    }

    /// Limits the steps that this shard runs, by the sum of all shards' [rates](crate::directory::shards::CompactionFacts::rate).
    pub(super) fn pace_compactions(&mut self, rate: u64) {
        let mut gate = self.compaction.borrow_mut();
        (self.is_node_loaded, gate.hurry) = (rate > 0, (rate == u64::MAX).then_some(SLICES_MIN));
        if (1..u64::MAX).contains(&rate) {
            gate.limit.set_rate(since_start(self.now), rate);
        }
    }

    fn rest(gate: &Rc<RefCell<FlushGate>>, pause: &Pause) -> Rest {
        let (pause, gate) = (Rc::clone(pause), Rc::clone(gate));
        Rc::new(move |bytes| {
            let (pause, gate) = (Rc::clone(&pause), Rc::clone(&gate));
            Box::pin(async move {
                let rest = gate.borrow_mut().rest();
                if let Some(rest) = rest {
                    pause(rest).await;
                    pass(gate, bytes).await;
                }
            })
        })
    }

    /// When a waiting flush or compaction may go on.
    pub(super) fn deadline(&self, now: Time) -> Time {
        let gate = self.flush.borrow();
        let flush = if gate.waiting.is_empty() { Time::NEVER } else { gate.due.min(self.loaded_until) };
        // A step may meet its limit after this turn, on a shard that has no other reason for a turn.
        let is_flushing = gate.is_limited && Rc::strong_count(&self.flush) > 1 && gate.waiting.is_empty();
        if is_flushing || self.has_compaction() && self.is_node_loaded {
            flush.min(now + REST)
        } else {
            flush
        }
    }
}

/// The bytes per second of snapshots that a shard may send under `load`.
fn send_rate(load: Option<u64>, rate_min: u64) -> u64 {
    let Some(log_rate) = load else { return TRANSFER_BYTES_PER_SECOND };
    runtime::mark!("transfer.beside_load");
    log_rate.saturating_mul(SEND_TIMES_LOG).max(rate_min).clamp(1, TRANSFER_BYTES_PER_SECOND)
}

fn since_start(now: Time) -> Duration {
    Duration::from_micros(now.0)
}

/// The part of the pacer that flush jobs share. They run between turns, and go by the last turn's facts.
struct FlushGate {
    limit: RateLimit,
    is_limited: bool,
    /// [`Lag::slices_per_turn`].
    hurry: Option<u32>,
    hurries: Rc<Cell<bool>>,
    /// Slices since the last turn.
    slices: u32,
    now: Time,
    waiting: Vec<Waiter>,
    /// When the first waiter may go on.
    due: Time,
}

/// A flush that waits for the limit. It needs a flag, because the end of its writes wakes it too.
struct Waiter {
    bytes: u64,
    has_passed: Rc<Cell<bool>>,
    waker: Waker,
}

impl FlushGate {
    fn begin_turn(&mut self, now: Time, is_loaded: bool) {
        (self.now, self.slices, self.is_limited) = (now, 0, is_loaded && self.hurry.is_none());
        while let Some(bytes) = self.waiting.first().map(|waiter| waiter.bytes)
            && self.may_pass(bytes)
        {
            let waiter = self.waiting.remove(0);
            waiter.has_passed.set(true);
            waiter.waker.wake();
        }
    }

    /// The pause after a slice. `None`: the next slice follows at once.
    fn rest(&mut self) -> Option<Duration> {
        self.slices += 1;
        match self.hurry {
            None if self.is_limited => Some(REST),
            None => self.slices.is_multiple_of(IDLE_SLICES).then_some(REST),
            Some(slices) => (self.slices >= slices).then_some(Duration::ZERO),
        }
    }

    fn may_pass(&mut self, bytes: u64) -> bool {
        let taken = if self.is_limited { self.limit.take(since_start(self.now), bytes) } else { Ok(()) };
        taken.map_err(|wait| self.due = self.now + wait + Duration::from_micros(1)).is_ok()
    }
}

/// Waits until the limit allows for `bytes` that were written.
fn pass(gate: Rc<RefCell<FlushGate>>, bytes: usize) -> impl Future<Output = ()> {
    let bytes = bytes as u64;
    let mut waits: Option<Rc<Cell<bool>>> = None;
    poll_fn(move |context| {
        let mut gate = gate.borrow_mut();
        match &waits {
            Some(has_passed) if has_passed.get() => return Poll::Ready(()),
            Some(_) => {}
            None if gate.may_pass(bytes) => return Poll::Ready(()),
            None => {
                let has_passed = Rc::clone(waits.insert(Rc::default()));
                gate.waiting.push(Waiter { bytes, has_passed, waker: context.waker().clone() });
            }
        }
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Context;

    use super::*;

    const SLICE: usize = 64 << 10;
    const MIB: u64 = 1 << 20;

    fn pacer() -> Pacer {
        let save_mib_per_second = crate::options::Mib::from_bytes(16 * MIB);
        Pacer::new(Time(1_000_000), &Options { save_mib_per_second, ..Options::default() }, Rc::default())
    }

    fn activity(has_requests: bool, log_bytes: u64) -> Activity {
        Activity { has_requests, log_bytes, has_transfers: false }
    }

    fn rest(pacer: &Pacer) -> Option<Duration> {
        pacer.flush.borrow_mut().rest()
    }

    #[test]
    fn transfers_are_slow_beside_load_and_follow_the_log() {
        let (least, most) = (8 << 20, TRANSFER_BYTES_PER_SECOND);
        assert_eq!(send_rate(None, least), most);
        assert_eq!(send_rate(Some(0), least), least);
        assert_eq!(send_rate(Some(least), least), least * SEND_TIMES_LOG);
        assert_eq!([send_rate(Some(most), least), send_rate(Some(0), u64::MAX)], [most; 2]);
        assert_eq!(send_rate(Some(0), 0), 1, "slow, and not never");
    }

    /// The MiB that a slot move and a snapshot get in a second, in which the log takes 100 MiB.
    fn shared(pacer: &mut Pacer, has_snapshot: bool) -> [u64; 2] {
        let (began, mut slices) = (pacer.now.0, [0; 2]);
        for now in (began..began + 1_000_000).step_by(50).map(Time) {
            pacer.observe(now, activity(true, pacer.log_bytes + 100 * MIB / 20_000), || None);
            slices[0] += u64::from(pacer.take_slots(now, SLICE as u64).is_ok());
            slices[1] += u64::from(has_snapshot && pacer.take(now, Transfer::Send, SLICE as u64).is_ok());
        }
        slices.map(|count| count * SLICE as u64 / MIB)
    }

    #[test]
    fn a_slot_move_keeps_the_pace_whatever_the_log_takes_and_lets_replicas_go_first() {
        let mut pacer = pacer();
        shared(&mut pacer, false);
        assert!(matches!(shared(&mut pacer, false), [7..=8, 0]));
        assert!(matches!(shared(&mut pacer, true), [0, 250..=260]));
        pacer.follow_latencies(Distribution::default);
        assert!(matches!(shared(&mut pacer, false), [200..=256, 0]), "no client is served");
    }

    #[test]
    fn a_scrub_rests_a_second_for_four_mebibytes() {
        let mut pacer = pacer();
        pacer.scrubbed(Time(5), Chore::ScrubBlocks, 4 * MIB);
        assert_eq!(
            [Chore::ScrubBlocks, Chore::ScrubLog].map(|chore| pacer.ready_at(chore)),
            [Time(1_000_005), Time(0)]
        );
    }

    /// Moves slices for a second of turns each millisecond; how many bytes.
    fn passed(pacer: &mut Pacer, from_ms: u64, serves: bool, log_bytes_each: u64, hurry: Option<u32>) -> u64 {
        let mut context = Context::from_waker(Waker::noop());
        let (mut bytes, mut log_bytes) = (0, pacer.log_bytes);
        let mut waiting = Box::pin(pass(Rc::clone(&pacer.flush), 0));
        for ms in from_ms..from_ms + 1000 {
            log_bytes += log_bytes_each;
            pacer.observe(Time(ms * 1000), activity(serves, log_bytes), || hurry);
            // No disk moves more in a millisecond.
            for _ in 0..16 {
                if waiting.as_mut().poll(&mut context).is_pending() {
                    break;
                }
                bytes += SLICE as u64;
                waiting = Box::pin(pass(Rc::clone(&pacer.flush), SLICE));
            }
        }
        bytes
    }

    #[test]
    fn saves_are_slow_beside_others_who_are_served_and_follow_the_log() {
        let mut pacer = pacer();
        assert_eq!(passed(&mut pacer, 1000, false, 0, None), 16 * 1000 * SLICE as u64, "nobody waits");
        let slow = passed(&mut pacer, 2000, true, 0, None);
        assert!((16 * MIB..18 * MIB).contains(&slow), "{slow}");
        assert_eq!(pacer.load(), Some(0));
        let followed = passed(&mut pacer, 3000, true, 10 << 10, None);
        assert!((17 * MIB..22 * MIB).contains(&followed), "10 MiB/s, twice, once it is seen: {followed}");
        let load = pacer.load().expect("somebody is served");
        assert!((9 * MIB..11 * MIB).contains(&load), "{load}");
        let behind = passed(&mut pacer, 4000, false, 100, None);
        assert!(behind < 22 * MIB, "a leader elsewhere waits: {behind}");
        passed(&mut pacer, 5000, true, 0, Some(1));
        assert_eq!(passed(&mut pacer, 6000, true, 0, Some(1)), 16 * 1000 * SLICE as u64, "it must keep up");
    }

    #[test]
    fn who_waits_is_due_when_the_limit_lets_it_pass_or_the_load_has_ended() {
        let mut pacer = pacer();
        let mut context = Context::from_waker(Waker::noop());
        let gate = Rc::clone(&pacer.flush);
        let mut poll_one = |bytes: u64| {
            let passing = pass(Rc::clone(&gate), usize::try_from(bytes).unwrap());
            pin!(passing).poll(&mut context).is_ready()
        };
        pacer.observe(Time(1_000_000), activity(true, 0), || None);
        assert!(poll_one(MIB + FLUSH_BURST_BYTES), "what the bucket holds, and a debt of 1 MiB");
        assert_eq!(pacer.deadline(Time::NEVER), Time::NEVER);
        assert!(!poll_one(64 * MIB));
        let due = pacer.deadline(Time::NEVER).0;
        assert!((1_062_500..1_062_505).contains(&due), "1 MiB at 16 MiB/s: {due}");
        pacer.observe(Time(1_062_400), activity(true, 0), || None);
        assert_eq!(pacer.flush.borrow().waiting.len(), 1);
        pacer.observe(Time(due), activity(true, 0), || None);
        assert_eq!(
            (pacer.flush.borrow().waiting.len(), pacer.deadline(Time::NEVER)),
            (0, Time::NEVER),
            "it has passed"
        );
        assert!(!poll_one(1));
        assert_eq!(pacer.deadline(Time::NEVER), Time(due) + LOAD_LASTS, "until then somebody is served");
        pacer.observe(pacer.deadline(Time::NEVER), activity(false, 0), || None);
        assert_eq!(pacer.deadline(Time::NEVER), Time::NEVER);
        assert!(poll_one(u64::from(u32::MAX)), "nobody is served");
    }

    #[test]
    fn a_flush_beside_few_requests_gets_turns_and_one_that_a_split_awaits_its_pace() {
        let (mut pacer, now) = (pacer(), Time(2_000_000));
        let _flush = Rc::clone(&pacer.flush);
        pacer.observe(now, activity(true, 0), || None);
        pacer.follow_latencies(Distribution::default);
        assert_eq!((pacer.deadline(now), rest(&pacer)), (now + REST, Some(REST)));
        pacer.note_awaited_flush();
        pacer.observe(now, activity(true, 0), || None);
        assert_eq!((pacer.deadline(now), rest(&pacer)), (Time::NEVER, None), "the requests are of no client");
        [3, 4]
            .into_iter()
            .for_each(|second| pacer.observe(Time(second * 1_000_000), activity(true, 0), || None));
        assert_eq!(rest(&pacer), Some(REST), "the split has ended");
    }

    #[test]
    fn a_save_in_a_hurry_takes_several_slices_between_two_turns() {
        let mut pacer = pacer();
        pacer.observe(Time(1_000_000), activity(true, 0), || Some(3));
        assert_eq!([rest(&pacer), rest(&pacer)], [Some(REST); 2], "it has not looked yet");
        pacer.observe(Time(2_000_000), activity(true, 0), || Some(3));
        assert_eq!([rest(&pacer), rest(&pacer), rest(&pacer)], [None, None, Some(Duration::ZERO)]);
        pacer.observe(Time(2_000_001), activity(true, 0), || None);
        assert_eq!(rest(&pacer), None, "a new turn");
        pacer.observe(Time(3_000_000), activity(false, 0), || None);
        let rests = [(); 8].map(|()| rest(&pacer).is_some());
        assert_eq!(rests, [false, false, false, true, false, false, false, true], "nobody is served");
    }
}
