//! Slows the plain writes of this process that keep a transaction from committing.
//!
//! A reservation cannot refuse them, since they apply in the order of their calls. So their answers wait for the transaction, and
//! their callers soon pause. If the transaction still loses, the next such write closes the valve of its group.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use machine::call::completion::{Completer, completion};
use machine::{Span, mutant};

use crate::group::{Group, Identity};
use crate::link::lock;
use crate::map::command::Commit;
use crate::map::keys::span_of;
use crate::map::machine::{RESERVATIONS_MAX, RESERVED_MAX};

/// After this many losses under a brake, the callers are known not to wait for their answers.
const LOSSES_BEFORE_VALVE: u32 = 2;

/// A map, the ticket of a transaction, and a serial number.
type Name = (Identity, u64, usize);

/// The brakes of the process, and their number.
static ALL: Mutex<BTreeMap<Name, State>> = Mutex::new(BTreeMap::new());
static COUNT: AtomicUsize = AtomicUsize::new(0);

#[derive(Default)]
struct State {
    spans: Vec<Span>,
    until: Duration,
    /// How often the transaction has lost since the brake was set.
    losses: u32,
    writers: Vec<Completer<()>>,
}

/// The brake of one transaction. Dropping it gives the writers their answers.
pub(super) struct Brake(Name);

impl Brake {
    pub(super) fn new(group: &Group, ticket: u64) -> Brake {
        static SERIAL: AtomicUsize = AtomicUsize::new(0);
        let name = (group.identity(), ticket, SERIAL.fetch_add(1, Relaxed));
        lock(&ALL).insert(name, State::default());
        COUNT.fetch_add(1, Relaxed);
        Brake(name)
    }

    /// Whether the transaction with this ticket has a brake for the writes through `group`.
    pub(super) fn exists(group: &Group, ticket: u64) -> bool {
        let map = group.identity();
        lock(&ALL).range((map, ticket, 0)..=(map, ticket, usize::MAX)).next().is_some()
    }

    fn with_state<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        work(lock(&ALL).get_mut(&self.0).expect("only its drop removes a brake"))
    }

    pub(super) fn note_loss(&self) {
        self.with_state(|state| state.losses += 1);
    }

    /// Sets the keys and the end of the brake.
    pub(super) fn set(&self, spans: Vec<Span>, until: Duration) {
        self.with_state(|state| (state.spans, state.until) = (spans, until));
    }

    /// Extends the brake to `until`. After a conflict outside its first `spans` it covers the whole map, as a reservation does.
    pub(super) fn extend(&self, spans: Vec<Span>, lost_on: &[u8], until: Duration) {
        self.with_state(|state| {
            if state.spans.is_empty() {
                state.spans = spans;
            } else if !state.spans.iter().any(|span| span.contains(lost_on)) {
                state.spans = vec![span_of(&..)];
            }
            state.until = until;
        });
    }

    /// Whether the brake has expired. The transaction may then have waited for one of the delayed writers.
    pub(super) fn has_run_out(&self, now: Duration) -> bool {
        self.with_state(|state| now >= state.until)
    }
}

impl Drop for Brake {
    fn drop(&mut self) {
        COUNT.fetch_sub(1, Relaxed);
        let _dropped_without_the_lock = lock(&ALL).remove(&self.0);
    }
}

/// Brakes a plain write that is about to be sent, and returns what its answer must wait for. As with reservations, only the map's oldest brakes count.
#[inline]
pub(in crate::map) fn delay_of(group: &Group, commit: &Commit) -> Option<BoxFuture<'static, ()>> {
    if COUNT.load(Relaxed) == 0 || mutant!("map.brake_ignored") {
        return None;
    }
    let (map, tasks) = (group.identity(), group.tasks());
    let (now, mut all) = (tasks.now(), lock(&ALL));
    let mut oldest = all.range_mut((map, 0, 0)..(map, u64::MAX, 0)).take(RESERVATIONS_MAX);
    let (&name, state) = oldest
        .find(|(_, state)| now < state.until && state.spans.iter().any(|span| commit.writes_in(span)))?;
    let closes_valve = state.losses >= LOSSES_BEFORE_VALVE && !mutant!("map.valve_stays_open");
    let ((writer, mut released), mut until) = (completion(), state.until);
    // Writers that have given up are dropped before the list grows.
    if state.writers.len() == state.writers.capacity() {
        state.writers.retain(Completer::is_awaited);
        state.writers.reserve(state.writers.len());
    }
    state.writers.push(writer);
    drop(all);
    let end = async move {
        // Each further loss extends the brake.
        while let Either::Right(_) = select(&mut released, std::pin::pin!(tasks.until(until))).await {
            let next = lock(&ALL).get(&name).map_or(until, |state| state.until.min(now + RESERVED_MAX));
            if std::mem::replace(&mut until, next) >= next {
                break;
            }
        }
    };
    if !closes_valve {
        return Some(Box::pin(end));
    }
    group.close_valve(end);
    None
}
