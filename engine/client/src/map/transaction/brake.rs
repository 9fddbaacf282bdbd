//! Slows the plain writes of this process that keep a transaction from committing.
//!
//! A reservation cannot refuse them, since they apply in the order of their calls. So their answers wait for the transaction, and
//! their callers soon pause.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, select};
use machine::Span;
use machine::call::completion::{Completer, completion};

use crate::group::{Group, Identity};
use crate::link::lock;
use crate::map::command::Commit;
use crate::map::keys::span_of;

/// The brakes of the process, oldest first, and their number.
static ALL: Mutex<Vec<Arc<Mutex<State>>>> = Mutex::new(Vec::new());
static COUNT: AtomicUsize = AtomicUsize::new(0);

struct State {
    group: Identity,
    spans: Vec<Span>,
    until: Duration,
    writers: Vec<Completer<()>>,
}

/// The brake of one transaction. Dropping it gives the writers their answers.
pub(super) struct Brake(Arc<Mutex<State>>);

impl Brake {
    pub(super) fn new(group: &Group) -> Brake {
        let state =
            State { group: group.identity(), spans: Vec::new(), until: Duration::ZERO, writers: Vec::new() };
        let state = Arc::new(Mutex::new(state));
        lock(&ALL).push(Arc::clone(&state));
        COUNT.fetch_add(1, Relaxed);
        Brake(state)
    }

    /// Extends the brake to `until`. After a conflict outside its first `spans` it covers the whole map, as a reservation does.
    pub(super) fn extend(&self, spans: Vec<Span>, lost_on: &[u8], until: Duration) {
        let mut state = lock(&self.0);
        if state.spans.is_empty() {
            state.spans = spans;
        } else if !state.spans.iter().any(|span| span.contains(lost_on)) {
            state.spans = vec![span_of(&..)];
        }
        state.until = until;
    }

    /// Whether the brake has expired. The transaction may then have waited for one of the delayed writers.
    pub(super) fn has_run_out(&self, now: Duration) -> bool {
        now >= lock(&self.0).until
    }
}

impl Drop for Brake {
    fn drop(&mut self) {
        COUNT.fetch_sub(1, Relaxed);
        lock(&ALL).retain(|other| !Arc::ptr_eq(other, &self.0));
    }
}

/// What the answer to a plain write must wait for.
#[inline]
pub(in crate::map) fn delay_of(group: &Group, commit: &Commit) -> Option<BoxFuture<'static, ()>> {
    if COUNT.load(Relaxed) == 0 {
        return None;
    }
    let (tasks, all) = (group.tasks(), lock(&ALL));
    let mut state = all.iter().map(|state| lock(state)).find(|state| {
        state.group == group.identity()
            && tasks.now() < state.until
            && state.spans.iter().any(|span| commit.writes_in(span))
    })?;
    let ((writer, released), until) = (completion(), state.until);
    state.writers.push(writer);
    Some(Box::pin(async move {
        select(released, std::pin::pin!(tasks.until(until))).await;
    }))
}
