//! A leader's requests meet the [locks](crate::app::Locks) of its application.
//!
//! A request takes effect at the moment at which it is led, so a lock begins and ends with the leading of a step. A request that
//! meets a lock is *parked*, and so is the rest of its lane. Other lanes go on.

use std::time::Duration;

use raft::Time;
use runtime::Disk;
use smallvec::SmallVec;

use super::Intake;
use crate::app::{Arrival, LedStep, LockCounts, Locks, Obstacle, Passage};
use crate::base::level::EARLY_BUSY;
use crate::request::{Kind, Lane, Offer, Outcome, Request, RequestHead, Retry, encoded};
use crate::shard::groups::leader::LockTable;
use crate::shard::groups::replica::metadata::ascends;

/// A script that meets locked keys for this long becomes a transaction, which gets its turn by its age.
const SCRIPT_WAIT: Duration = Duration::from_millis(100);

/// What becomes of a request.
#[derive(PartialEq, Eq)]
enum Fate {
    Passes(Passage),
    Retries(Retry),
}

impl<D: Disk> Intake<'_, D> {
    /// Leads, parks or answers requests as far as there is room, and returns how many.
    pub(super) fn lead_past_locks(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        if !self.groups[number].open_locks() {
            let controls = requests.iter().take_while(|(head, _)| head.kind == Kind::Control).count();
            self.groups[number].await_log();
            return self.lead_free(number, &requests[..controls]);
        }
        let mut taken = 0;
        while taken < requests.len() && !self.groups[number].has_woken() {
            let rest = &requests[taken..];
            let (count, goes_on) = match self.count_free(number, rest) {
                0 => (0, self.take_one(number, rest[0])),
                free => {
                    let led = self.lead_free(number, &rest[..free]);
                    if led == free {
                        taken += led;
                        continue;
                    }
                    (led, self.take_hindered(number, rest[led]))
                }
            };
            taken += count + usize::from(goes_on);
            // A held request leaves the wake for later. A transaction's first Lock ends its earlier grant at each offer, which
            // would wake the parked requests again and again.
            let may_wake = goes_on || runtime::mutant!("locks.held_lock_wakes");
            let replica = &mut self.groups[number];
            if may_wake && replica.machine().with_locks(|locks| locks.take_wake()) == Some(true) {
                replica.parked().wake();
            }
            if !goes_on || !replica.has_open_locks() {
                break;
            }
        }
        taken
    }

    /// Counts the requests at the front that can be led together.
    fn count_free(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        let (replica, router) = self.groups.with_router(number);
        let is_any_held = replica.machine().with_locks(|locks| locks.is_any_held()) != Some(false);
        let is_idle = !is_any_held && replica.parked().is_idle() && !router.has_barriers();
        let (may_span, mut last) = (requests[0].0.reply_to.lane().may_span(), SmallVec::new());
        let version = replica.range_version();
        let mut is_free = |&(head, body): &Offer<'_>| {
            let lane = head.reply_to.lane();
            lane != Lane::Step
                && !head.is_outdated(version)
                && (lane.may_span() == may_span || head.kind != Kind::Decide)
                && ascends(&mut last, head)
                && (is_idle
                    || self.fate(number, (head, body), is_any_held) == Some(Fate::Passes(Passage::Free)))
        };
        requests.iter().take_while(|request| is_free(request)).count()
    }

    fn waited(&self, head: &RequestHead) -> Duration {
        Time(self.turn.now.0 + self.turn.settings.deadline_us).saturating_sub(head.deadline)
    }

    /// `None`: the group's time is not known yet.
    fn fate(&mut self, number: usize, (head, body): Offer<'_>, asks_locks: bool) -> Option<Fate> {
        let waited_ms = u64::try_from(self.waited(head).as_millis()).unwrap_or(0);
        let ((replica, router), to) = (self.groups.with_router(number), head.reply_to);
        let passage = if head.kind == Kind::Control && to.lane() == Lane::Node {
            Passage::Free
        } else if router.is_barred(to) {
            return Some(Fate::Retries(Retry::CrossGroup));
        } else if replica.parked().follows_return(to) {
            return Some(Fate::Retries(Retry::Order));
        } else if let Some(age_ms) = replica.parked().age_before(to) {
            Passage::Waits { age_ms, is_stuck: false }
        } else if head.is_outdated(replica.range_version()) {
            return Some(Fate::Retries(Retry::Outdated));
        } else if head.kind == Kind::Control || !asks_locks {
            Passage::Free
        } else {
            let arrival = Arrival {
                unix_ms: replica.unix_ms(self.peers, self.turn.now)?,
                waited_ms,
                ahead_ms: replica.clock().time_ms(0),
            };
            let admit = |bytes: &[u8]| replica.machine().with_locks(|locks| locks.admit(bytes, arrival));
            body.foreign().map_or_else(|| admit(&encoded(body)), admit)?
        };
        Some(Fate::Passes(passage))
    }

    /// Takes a step, or a request that is not free. False: it must be held.
    fn take_one(&mut self, number: usize, request @ (head, _): Offer<'_>) -> bool {
        let Some(fate) = self.fate(number, request, true) else { return self.no_room(number) };
        let answers = &mut self.turn.answers;
        match fate {
            Fate::Retries(reason) => self.retry(number, request, reason),
            Fate::Passes(Passage::Free) => return self.lead_step(number, request),
            Fate::Passes(Passage::Replaced(bytes)) => return self.lead_step(number, (head, &bytes)),
            Fate::Passes(Passage::Answered(answer)) => {
                answers.push_bytes(head.reply_to, Outcome::Done, answer.into())
            }
            Fate::Passes(Passage::Waits { age_ms, is_stuck }) => self.park(number, request, age_ms, is_stuck),
        }
        true
    }

    fn lead_step(&mut self, number: usize, request @ (head, body): Offer<'_>) -> bool {
        let replica = &mut self.groups[number];
        if head.kind == Kind::Write
            && replica.is_out_of_room(self.log)
            && !replica.takes_removal(self.log, body, &mut 0)
        {
            self.turn.answers.fail(head.reply_to, Outcome::NoSpace);
            return true;
        }
        replica.forget_decision(); // it has not seen this lock
        if self.lead_free(number, &[request]) == 0 {
            return self.take_hindered(number, request);
        }
        let replica = &mut self.groups[number];
        let note = |locks: &dyn Locks| locks.note_led(body.foreign().unwrap_or_default());
        let LedStep { growth, changes_range, can_wait } =
            replica.machine().with_locks(note).unwrap_or_default();
        replica.add_growth(growth);
        if can_wait {
            replica.let_last_entry_wait();
        }
        if changes_range && !runtime::mutant!("range.unlocked_before_apply") {
            replica.as_leader().set_locks(LockTable::Closed);
            replica.parked().wake();
        }
        true
    }

    /// Takes a script whose decision has met an obstacle. False: it has met none, and must be held.
    fn take_hindered(&mut self, number: usize, request @ (head, _): Offer<'_>) -> bool {
        let (to, is_late) = (head.reply_to, self.waited(head) >= SCRIPT_WAIT);
        let replica = &mut self.groups[number];
        match replica.as_leader().take_obstacle() {
            None => return false,
            Some(Obstacle::Locked) if !is_late || !to.lane().may_span() => {
                self.park(number, request, 0, true)
            }
            Some(_) => self.retry(number, request, Retry::CrossGroup),
        }
        true
    }

    pub(super) fn park(&mut self, number: usize, (head, body): Offer<'_>, age_ms: u64, is_stuck: bool) {
        let (replica, to) = (&mut self.groups[number], head.reply_to);
        let is_turned_away = replica.as_leader().is_turned_away(to);
        // A transaction hears so at once, since it may carry requests for other keys.
        if is_stuck
            && (head.deadline <= self.turn.now
                || to.lane() == Lane::Step && self.turn.directory.allows(&EARLY_BUSY).is_ok())
        {
            self.turn.answers.fail(to, Outcome::Busy);
        } else if replica.parked().is_stalled(to) || is_turned_away {
            self.retry(number, (head, body), Retry::Order);
        } else {
            self.turn.metrics().lock_waits_total.add(1);
            replica.parked().add(age_ms, Request { head: *head, bytes: encoded(body) });
        }
    }

    /// Has a request retried, and with it the later ones of its lane.
    fn retry(&mut self, number: usize, request @ (head, _): Offer<'_>, reason: Retry) {
        let ((replica, router), answers) = (self.groups.with_router(number), &mut self.turn.answers);
        match reason {
            Retry::CrossGroup if !head.is_forwarded => return router.bar(request, answers),
            Retry::Outdated => {}
            _ => replica.parked().note_return(head.reply_to, reason != Retry::CrossGroup),
        }
        answers.retry(request, reason);
    }

    /// Has the locks of all groups reviewed, and their parked requests offered again.
    pub(crate) fn review_locks(&mut self) {
        let (mut sum, mut parked) = (LockCounts::default(), 0);
        for number in self.groups.numbers() {
            let (replica, router) = self.groups.with_router(number);
            if !replica.has_locks() || replica.is_busy() {
                continue;
            }
            let leads = replica.raft().is_leader() && replica.open_locks();
            let counts = replica.machine().with_locks(|locks| locks.review(leads)).unwrap_or_default();
            sum.transactions += counts.transactions;
            (sum.keys, sum.stuck_keys) = (sum.keys + counts.keys, sum.stuck_keys + counts.stuck_keys);
            parked += replica.parked_count() as u64;
            replica.leader_mut().into_iter().for_each(|leader| leader.note_review(counts.has_long_work));
            let has_work = counts.has_events || replica.has_woken();
            // Only a stuck lock ends the wait, so the nodes of the requests must not give them up.
            if leads
                && counts.keys > counts.stuck_keys
                && replica.parked().is_any_due(self.turn.now + self.turn.settings.options.deadline / 2)
            {
                router.note_progress(self.turn);
                self.groups.worked.push(number);
            }
            if has_work {
                self.groups.mark_dirty(number);
            }
        }
        let metrics = self.turn.metrics();
        metrics.transaction_parts.set(sum.transactions);
        metrics.locked_keys.set(sum.keys);
        metrics.stuck_keys.set(sum.stuck_keys);
        metrics.parked_requests.set(parked);
    }
}
