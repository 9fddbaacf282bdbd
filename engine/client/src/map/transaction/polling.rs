//! Sets [brakes](super::brake) for the transactions of other programs.
//!
//! A map that sends plain writes polls for reservations. The replies to those writes cannot name them, since their form is released.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use machine::call::request;
use machine::format::Format;
use machine::mutant;

use super::brake::Brake;
use crate::group::Handle;
use crate::link::lock;
use crate::map::Router;
use crate::map::command::{Clause, Commit};
use crate::map::machine::{Found, MapMachine, Question, RESERVED_MAX, Reservations};

/// The pause between two polls is shortest after a reservation has come or gone, and then grows.
const PAUSE_MIN: Duration = Duration::from_millis(5);
pub(super) const PAUSE_MAX: Duration = Duration::from_millis(250);
/// The brakes end if a poll takes longer.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// A ticket gets no new brake for this long after its last. Its transaction may have waited for one of the delayed writers.
const SPARED_FOR: Duration = Duration::from_secs(4);

/// The poller of one map and its clones.
#[derive(Clone, Debug, Default)]
pub(in crate::map) struct Poller(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// Further writes tell nothing new until the next poll is due, so they need no lock and no clock.
    ignores_writes: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    phase: Phase,
    /// When a poll last found other tickets.
    changed_at: Option<Duration>,
    /// By ticket: when its brake ended.
    spared: BTreeMap<u64, Duration>,
}

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    /// The first write starts no poll, so a map that is made for one write costs no query.
    #[default]
    Unused,
    /// The first write from `until` on starts to poll.
    Resting {
        until: Duration,
    },
    Polling {
        written_at: Duration,
    },
}

impl State {
    fn next_poll(&self, now: Duration) -> Duration {
        now + self.changed_at.map_or(PAUSE_MAX, |at| (now.saturating_sub(at) / 4).clamp(PAUSE_MIN, PAUSE_MAX))
    }
}

impl Poller {
    /// Notes a plain write, and starts to poll in the background if that is due.
    #[inline]
    pub(in crate::map) fn note_write(&self, map: &Handle<MapMachine>) {
        if !self.0.ignores_writes.load(Relaxed) {
            self.review(map);
        }
    }

    #[cold]
    fn review(&self, map: &Handle<MapMachine>) {
        let tasks = map.group().tasks();
        let (now, mut state) = (tasks.now(), lock(&self.0.state));
        self.0.ignores_writes.store(!matches!(state.phase, Phase::Unused), Relaxed);
        match state.phase {
            Phase::Unused => state.phase = Phase::Resting { until: state.next_poll(now) },
            _ if !tasks.has_running_clock() || mutant!("map.reservation_not_polled") => {}
            Phase::Resting { until } if now < until => {
                let (own, clock) = (self.clone(), tasks.clone());
                tasks.spawn(async move {
                    clock.until(until).await;
                    own.0.ignores_writes.store(false, Relaxed);
                });
            }
            Phase::Resting { .. } => {
                state.phase = Phase::Polling { written_at: now };
                drop(state);
                tasks.spawn(self.clone().poll(map.past_valve()));
            }
            Phase::Polling { .. } => state.phase = Phase::Polling { written_at: now },
        }
    }

    /// Polls while there are reservations and the map is written. A ticket that two polls find gets a brake.
    async fn poll(self, map: Handle<MapMachine>) {
        let (group, tasks) = (map.group(), map.group().tasks());
        let (mut last, mut brakes, mut purged_at) = (Reservations::new(), BTreeMap::new(), tasks.now());
        loop {
            let (all, now) = (reservations(&map).await, tasks.now());
            let ended = Vec::from_iter(brakes.keys().copied().filter(|ticket| !all.contains_key(ticket)));
            brakes.retain(|ticket, _| all.contains_key(ticket));
            // Each refusal renews a reservation.
            brakes
                .iter()
                .filter(|(ticket, _)| all.get(ticket) != last.get(ticket))
                .for_each(|(_, brake)| Brake::note_loss(brake));
            let next_poll = {
                let mut state = lock(&self.0.state);
                self.0.ignores_writes.store(false, Relaxed);
                state.spared.retain(|_, ended_at| now < *ended_at + SPARED_FOR);
                state.spared.extend(ended.into_iter().map(|ticket| (ticket, now)));
                if all.keys().ne(last.keys()) {
                    state.changed_at = Some(now);
                }
                let is_idle =
                    matches!(state.phase, Phase::Polling { written_at } if now > written_at + RESERVED_MAX);
                if all.is_empty() || is_idle {
                    state.phase = Phase::Resting { until: state.next_poll(now) };
                    return;
                }
                for &ticket in all.keys().filter(|ticket| last.contains_key(ticket)) {
                    if !state.spared.contains_key(&ticket) && !Brake::exists(group, ticket) {
                        brakes.insert(ticket, Brake::new(group, ticket));
                    }
                }
                state.next_poll(now)
            };
            brakes.iter().for_each(|(ticket, brake)| brake.set(all[ticket].1.clone(), now + RESERVED_MAX));
            // A program may have died with its reservation, and only a command knows the leader's time.
            if all != last {
                (last, purged_at) = (all, now);
            } else if now >= purged_at + PAUSE_MAX && !mutant!("map.dead_reservation_brakes") {
                drop(map.propose(&Commit::of(Clause::Release(0))));
                purged_at = now;
            }
            tasks.until(next_poll).await;
        }
    }
}

/// The stored reservations. An error counts as none, since a leader of an older release does not know the question.
async fn reservations(map: &Handle<MapMachine>) -> Reservations {
    let (question, tasks) = (Question::Reservations(()), map.group().tasks());
    let asked = async {
        let Some(router) = Router::of(map.group()) else { return Vec::from_iter(map.query(&question).await) };
        let query = request::query::<MapMachine>(Format::Named, &question).expect("it has no content");
        let each =
            router.routes().all().map(|route| router.ask(Ok(route), query.clone())).collect::<Vec<_>>();
        join_all(each).await.into_iter().flatten().flatten().map(|(_, found)| found).collect()
    };
    let mut all = Reservations::new();
    if let Either::Left((answers, _)) =
        select(pin!(asked), pin!(tasks.until(tasks.now() + ANSWER_WITHIN))).await
    {
        for found in answers {
            let Found::Reservations(some) = found else { continue };
            for (ticket, (end_ms, spans)) in some {
                all.entry(ticket).or_insert((end_ms, Vec::new())).1.extend(spans);
            }
        }
    }
    all
}
