//! How a transaction gets through among others that want the same keys.
//!
//! After its first conflict it queues behind those of its process that have lost on the same key, so a hot key costs few entries.
//! After its second it has a reservation in the map, which holds against the transactions of all processes, and a
//! [brake](super::brake) for the plain writes of its own. Other processes [poll](super::polling) for the reservation.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{OptionFuture, select};
use machine::call::completion::{Completer, Completion, completion};
use serde::Deserialize;

use super::brake::Brake;
use super::polling;
use crate::group::Handle;
use crate::link::lock;
use crate::map::command::{Clause, Commit, Priority, Refusal};
use crate::map::machine::{RESERVED_MAX, spans_of};
use crate::map::reading::cut::Scope;
use crate::map::{MapError, MapMachine};

/// A transaction is given up when it has run this often and this long, or with a clock that stands still much more often.
const ATTEMPTS_MIN: u32 = 8;
const REPEATED_FOR: Duration = Duration::from_secs(30);
const ATTEMPTS_MAX: u32 = 100_000;
/// The attempts in a row that reserve. They are enough for the brakes and valves of all programs to act.
const RESERVING_ATTEMPTS: u32 = 16;
/// A reservation lasts this long beyond four times its transaction's last attempt.
const RESERVED_MIN: Duration = Duration::from_millis(200);

/// For each key on which transactions of one map and its clones have lost: their number, and the end of the last one's turn.
#[derive(Clone, Default)]
pub(in crate::map) struct Queues(Arc<Mutex<HashMap<Vec<u8>, Queue>>>);

type Queue = (usize, Option<Completion<()>>);

impl std::fmt::Debug for Queues {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Queues")
    }
}

/// A place in a queue. Dropping it lets the next transaction run.
struct Place {
    queues: Queues,
    key: Vec<u8>,
    _turn: Completer<()>,
}

impl Queues {
    /// Returns the new place, and the end of the turn before it.
    fn join(&self, key: Vec<u8>) -> (Place, Option<Completion<()>>) {
        let ((turn, end), mut queues) = (completion(), lock(&self.0));
        let (count, last) = queues.entry(key.clone()).or_default();
        *count += 1;
        (Place { queues: self.clone(), key, _turn: turn }, last.replace(end))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut queues = lock(&self.queues.0);
        match queues.get_mut(&self.key) {
            Some((count @ 2.., _)) => *count -= 1,
            _ => drop(queues.remove(&self.key)),
        }
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Reply {
    /// False: a lock is lost.
    Held(bool),
    Refused(Refusal),
}

/// One transaction over all its attempts.
pub(super) struct Contender {
    pub(super) group: Handle<MapMachine>,
    pub(super) scope: Scope,
    queues: Queues,
    ticket: Option<u64>,
    /// The key of its last conflict, until its next attempt.
    lost_on: Option<Vec<u8>>,
    place: Option<Place>,
    is_reserved: bool,
    brake: Option<Brake>,
    attempts: u32,
    /// When it first lost, and when its last attempt began.
    began: [Duration; 2],
    /// When its wait in the queue ended.
    turn_began: Duration,
}

impl Contender {
    pub(super) fn new(group: Handle<MapMachine>, queues: Queues, scope: Scope) -> Contender {
        Contender {
            group,
            scope,
            queues,
            ticket: None,
            lost_on: None,
            place: None,
            is_reserved: false,
            brake: None,
            attempts: 1,
            began: Default::default(),
            turn_began: Duration::ZERO,
        }
    }

    /// One that keeps losing reserves only in a quarter of its attempts, and for 1 s in every 8 s so that pollers see it.
    /// Writers that no brake stops may be the cause, and other transactions would wait in vain.
    fn reserves(&self) -> bool {
        let period =
            self.began[1].saturating_sub(self.turn_began).as_millis() / (4 * polling::PAUSE_MAX).as_millis();
        self.place.is_some()
            && (self.attempts % (4 * RESERVING_ATTEMPTS) < RESERVING_ATTEMPTS
                || period.is_multiple_of(8) && self.group.group().tasks().has_running_clock())
    }

    /// Sends a command until it meets no older reservation.
    pub(super) async fn commit(&mut self, commit: Result<Option<Commit>, MapError>) -> Result<(), MapError> {
        let (Some(mut commit), tasks) = (commit?, self.group.group().tasks()) else { return Ok(()) };
        let (took, mut waited) = (tasks.now().saturating_sub(self.began[1]), Duration::ZERO);
        loop {
            let (sent_at, reserved) =
                (tasks.now(), RESERVED_MAX.min(RESERVED_MIN + 4 * took.max(waited / 4)));
            let priority = match self.ticket {
                None => Priority::New,
                // No reservation holds up a commit for longer than one can last.
                Some(_) if waited >= RESERVED_MAX => Priority::Ticket(0),
                Some(ticket) if self.reserves() => {
                    Priority::Reserving(ticket, reserved.as_millis().try_into().unwrap_or(0))
                }
                Some(ticket) => Priority::Ticket(ticket),
            };
            if let Some(Clause::Reads(_, own)) = commit.clauses.last_mut() {
                *own = priority;
            }
            self.is_reserved |= matches!(priority, Priority::Reserving(..));
            let (revision, reply) = self.group.write_as(None, &commit).await.map_err(MapError::of_dated)?;
            if self.ticket.is_none() && matches!(reply, Reply::Refused(_)) {
                // All commands from before the transaction have been sent by now.
                (self.ticket, self.group) = (Some(revision), self.group.past_valve());
            }
            match reply {
                Reply::Held(true) => {
                    self.is_reserved &= priority == Priority::Ticket(0);
                    return Ok(());
                }
                Reply::Held(false) => return Err(MapError::LeaseLost),
                Reply::Refused(Refusal::NoSum(key, cause)) => return Err(MapError::of_sum(&key, cause)),
                Reply::Refused(Refusal::Conflict(key)) => {
                    self.review_brake(&commit, &key, sent_at, reserved);
                    self.lost_on = Some(key.into_vec());
                    return Err(MapError::Conflict);
                }
                Reply::Refused(Refusal::Reserved) => {}
            }
            let pause = (waited / 4).max(tasks.now() - sent_at).max(Duration::from_millis(1));
            if tasks.has_running_clock() {
                tasks.until(tasks.now() + pause).await;
            }
            // A clock that stands still must not make it wait for ever.
            waited += Some(tasks.now() - sent_at).filter(|passed| !passed.is_zero()).unwrap_or(pause);
        }
    }

    /// Brakes plain writes after a loss, for as long as the keys are `reserved`.
    fn review_brake(&mut self, commit: &Commit, lost_on: &[u8], sent_at: Duration, reserved: Duration) {
        let (group, tasks) = (self.group.group(), self.group.group().tasks());
        match commit.clauses.last() {
            // A clock that stands still would never end the wait of a writer.
            Some(Clause::Reads(reads, Priority::Reserving(ticket, _))) if tasks.has_running_clock() => {
                if !self.brake.as_ref().is_some_and(|brake| brake.has_run_out(sent_at)) {
                    self.brake.iter().for_each(Brake::note_loss);
                    self.brake.get_or_insert_with(|| Brake::new(group, *ticket)).extend(
                        spans_of(reads),
                        lost_on,
                        tasks.now() + reserved,
                    );
                }
            }
            _ => self.brake = None,
        }
    }

    /// Waits until the next attempt may begin, or returns the error of the last.
    pub(super) async fn await_turn(&mut self, error: MapError) -> Result<(), MapError> {
        let tasks = self.group.group().tasks();
        let is_late = self.attempts >= ATTEMPTS_MIN && tasks.now() >= self.began[0] + REPEATED_FOR
            || self.attempts >= ATTEMPTS_MAX;
        if is_late || !matches!(error, MapError::Conflict | MapError::Expired(_)) {
            return Err(self.lost_on.take().map_or(error, MapError::Starved));
        }
        if self.attempts == 1 {
            self.began[0] = tasks.now();
        }
        if let Some((place, before)) =
            self.lost_on.take().filter(|_| self.place.is_none()).map(|key| self.queues.join(key))
        {
            self.place = Some(place);
            // The one before may wait for something that this one's caller has.
            select(OptionFuture::from(before), pin!(tasks.until(tasks.now() + RESERVED_MAX))).await;
            self.turn_began = tasks.now();
        }
        self.began[1] = tasks.now();
        self.attempts += 1;
        Ok(())
    }
}

impl Drop for Contender {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.filter(|_| self.is_reserved) {
            drop(self.group.propose(&Commit::of(Clause::Release(ticket))));
        }
    }
}
