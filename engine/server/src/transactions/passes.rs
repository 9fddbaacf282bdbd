//! The passes of one attempt, and the fetches between and within them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use redis::cross_group::{AtMiss, Borrowed, Fetch, Pass, Settled, script_time_ms};
use redis::notice::Tuning;
use redis::{Command, Decider};
use runtime::pulse;

use super::attempts::give_back;
use super::{Carrier, Company, Context, Item, Output};
use node::request::Outcome;
use node::transactions::{Granted, MALFORMED, Trouble};

/// From this pass on, the requests before the first miss commit, and the others go to a later transaction.
const SHARED_PASSES: u32 = 5;

/// A request that needs more passes, or a transaction that borrows more, would hold up the others in it.
const SHARED_PASSES_MAX: u32 = 12;
const SHARED_BYTES_MAX: usize = 16 << 20;

/// Passes guess while the work of all of them is less than this time, plus that of a fetch for each of their misses.
/// So the time of a request stays linear in its keys.
const GUESSING_TIME: Duration = Duration::from_millis(10);
const FETCH_TIME: Duration = Duration::from_micros(100);
/// At most this many passes guess, since a script may name other keys in each of them.
const GUESSING_PASSES_MAX: u32 = 128;

/// The attempts of a transaction may wait for their keys for this many times the time of a script, and always for this long.
const SCRIPT_TIMES: u32 = 6;
const WAITING_TIME_MIN: Duration = Duration::from_secs(30);

/// What one request may borrow, where the node's memory allows that.
const BORROWED_BYTES_MAX: u64 = 256 << 20;

/// The unused Lua machines that a shard keeps.
const DECIDERS_MAX: usize = 4;

/// Further passes of a shard guess until one of these has ended, since each holds a Lua machine and a stack while it waits.
pub(crate) const WAITING_PASSES_MAX: usize = 64;

/// Why a fetch has not brought all that is needed.
enum Failure {
    Trouble(Trouble),
    /// The request needs too much, and gets this error.
    Refusal(String),
}

impl From<Trouble> for Failure {
    fn from(trouble: Trouble) -> Failure {
        Failure::Trouble(trouble)
    }
}

/// The waits of an attempt.
#[derive(Clone, Copy)]
pub(super) struct Waiting<'w> {
    /// How long it waits for one lock.
    pub(super) patience: Duration,
    /// How long it and the attempts before have waited for keys.
    pub(super) waited: &'w Cell<Duration>,
}

/// Locks and borrows for one attempt.
pub(super) struct Fetcher<'l> {
    link: &'l Carrier,
    waiting: Waiting<'l>,
    /// The attempt has begun with one command.
    is_alone: bool,
    /// That of a fetch within a pass.
    failure: RefCell<Option<Failure>>,
}

impl<'l> Fetcher<'l> {
    pub(super) fn new(link: &'l Carrier, waiting: Waiting<'l>, is_alone: bool) -> Fetcher<'l> {
        Fetcher { link, waiting, is_alone, failure: RefCell::default() }
    }

    /// Locks and borrows all that is needed.
    async fn fetch_all(&self, borrowed: &Borrowed<'_>) -> Result<(), Failure> {
        while !borrowed.needs.borrow().is_empty() {
            let (began, bytes_before) = (self.link.now(), borrowed.bytes());
            let round = borrowed.needs.borrow_mut().take_round();
            let granted = self.link.lock(round, false, self.waiting.patience).await;
            self.waiting.waited.update(|waited| waited + self.link.now().saturating_sub(began));
            for Granted { group, needs, answer } in granted? {
                borrowed.take_answer(group, needs, answer).ok_or(MALFORMED)?;
            }
            if borrowed.bytes() > bytes_before {
                self.check_limits(borrowed.bytes())?;
            }
        }
        Ok(())
    }

    fn check_limits(&self, bytes: usize) -> Result<(), Failure> {
        let Tuning { limits, settings, .. } = self.link.shard.tuning.get();
        let script_time = Duration::from_millis(script_time_ms(settings.script_ms));
        let waited_max = script_time.saturating_mul(SCRIPT_TIMES).max(WAITING_TIME_MIN);
        let bytes_max = BORROWED_BYTES_MAX.min(limits.memory_bytes).max(limits.reply_bytes as u64);
        let excess = match bytes {
            SHARED_BYTES_MAX.. if !self.is_alone => return Err(Trouble::Heavy.into()),
            _ if bytes as u64 > bytes_max => format!("reads more than {} MiB", bytes_max >> 20),
            _ if self.waiting.waited.get() > waited_max && !script_time.is_zero() => {
                format!("has waited for its keys for {} s (see busy-reply-threshold)", waited_max.as_secs())
            }
            _ => return Ok(()),
        };
        Err(Failure::Refusal(format!(
            "ERR the request spans several groups and {excess}: give its keys one hash tag; nothing was changed"
        )))
    }
}

impl Fetch for Fetcher<'_> {
    fn fetch(&self, borrowed: &Borrowed<'_>) -> bool {
        let fetched = self.link.block_on(self.fetch_all(borrowed)).unwrap_or(Err(Trouble::Lost.into()));
        fetched.map_err(|failure| self.failure.replace(Some(failure))).is_ok()
    }
}

/// A shard's compiled scripts while one transaction uses them.
pub(super) struct HeldDecider<'l>(&'l Context, Option<Box<Decider>>);

impl<'l> HeldDecider<'l> {
    fn take(shard: &'l Context) -> HeldDecider<'l> {
        let mut decider = shard.deciders.borrow_mut().pop().unwrap_or_default();
        (decider.tuning, decider.receivers) = (shard.tuning.get(), shard.receivers.clone());
        HeldDecider(shard, Some(decider))
    }

    /// Lets the local variables of functions keep what the last pass has given them.
    pub(super) fn confirm(mut self) {
        self.1.iter_mut().for_each(|decider| decider.confirm_pass());
    }
}

impl Drop for HeldDecider<'_> {
    fn drop(&mut self) {
        let mut unused = self.0.deciders.borrow_mut();
        let has_room = unused.len() < DECIDERS_MAX;
        unused.extend(self.1.take().filter(|_| has_room));
    }
}

/// The passes of one attempt.
pub(super) struct Run<'l> {
    link: &'l Carrier,
    /// The counts of the last pass's calls.
    pub(super) calls: Option<Output>,
    /// That of the last pass, if functions have run in it. No other transaction may see their state before this one's outcome.
    pub(super) decider: Option<HeldDecider<'l>>,
}

impl<'l> Run<'l> {
    pub(super) fn new(link: &'l Carrier) -> Run<'l> {
        Run { link, calls: None, decider: None }
    }

    /// Makes passes until one has no guess. The requests that are left out for that are given back.
    pub(super) async fn settle(
        &mut self,
        fetcher: &Fetcher<'_>,
        borrowed: &mut Borrowed<'_>,
        items: &mut Vec<Item>,
    ) -> Result<Settled, Trouble> {
        match self.make_passes(fetcher, borrowed, items).await {
            Ok(settled) => Ok(settled),
            Err(Failure::Trouble(trouble)) => Err(trouble),
            Err(Failure::Refusal(words)) => {
                items.iter_mut().for_each(|item| item.refuse(&words));
                self.decider = None;
                Ok(Settled::default())
            }
        }
    }

    async fn make_passes(
        &mut self,
        fetcher: &Fetcher<'_>,
        borrowed: &mut Borrowed<'_>,
        items: &mut Vec<Item>,
    ) -> Result<Settled, Failure> {
        let (mut spent, mut saved) = (Duration::ZERO, GUESSING_TIME);
        loop {
            self.decider = None;
            if fetcher.is_alone && spent > GUESSING_TIME && items.first().is_some_and(runs_script) {
                // A script that is long under way can be killed between its passes too.
                pulse::begin_script();
                fetcher.fetch(borrowed);
                if pulse::end_script() {
                    items[0].refuse(redis::KILLED);
                }
                fetcher.failure.take().map_or(Ok(()), Err)?;
            }
            fetcher.fetch_all(borrowed).await?;
            let places: Vec<usize> =
                (0..items.len()).filter(|place| items[*place].refusal.is_none()).collect();
            let is_joined = |place: usize| place > 0 && items[place].to.is_with(items[place - 1].to);
            let start_of = |at: usize| (0..=places[at]).rfind(|place| !is_joined(*place)).unwrap_or(0);
            let requests = places.iter().map(|place| (&items[*place].bytes[..], is_joined(*place)));
            let has_room = Rc::strong_count(&self.link.shard.waiting_passes) <= WAITING_PASSES_MAX;
            let pays_to_guess = spent <= saved && borrowed.passes() < GUESSING_PASSES_MAX;
            let waits = fetcher.is_alone && !pays_to_guess && has_room || !self.link.shard.fetches_ahead;
            let before = pulse::counted_by_task();
            let pass = self.pass(borrowed, if waits { AtMiss::Waits } else { AtMiss::Guesses }, requests)?;
            spent += pulse::duration_of(pulse::counted_by_task().wrapping_sub(before), pulse::UNIT);
            saved += FETCH_TIME * u32::try_from(borrowed.misses()).unwrap_or(u32::MAX);
            if let Pass::Killed(at) = pass {
                items[places[at]].refuse(redis::KILLED);
                fetcher.failure.take().map_or(Ok(()), Err)?;
                continue;
            }
            fetcher.failure.take().map_or(Ok(()), Err)?;
            let end = match (pass, borrowed.passes()) {
                (Pass::Settled(settled), _) if !fetcher.is_alone && !settled.changes.copied.is_empty() => {
                    return Err(Trouble::Heavy.into());
                }
                // A script's blind writes are locked only now, and their groups can move the time past a deadline.
                (Pass::Settled(settled), _) => {
                    let then_ms = borrowed.wall_ms();
                    fetcher.fetch_all(borrowed).await?;
                    if borrowed.has_expired_since(then_ms) {
                        continue;
                    }
                    return Ok(settled);
                }
                (Pass::Refused(at, words), _) => {
                    items[places[at]].refuse(&words);
                    continue;
                }
                (Pass::Full(at), _) | (Pass::Missed(at), SHARED_PASSES..) if start_of(at) > 0 => start_of(at),
                (_, SHARED_PASSES_MAX..) if !fetcher.is_alone => {
                    let end = (1..items.len()).find(|place| !is_joined(*place)).unwrap_or(items.len());
                    give_back(self.link, items.split_off(end), Company::Any);
                    return Err(Trouble::Heavy.into());
                }
                _ => continue,
            };
            give_back(self.link, items.split_off(end), Company::Any);
        }
    }

    fn pass<'r>(
        &mut self,
        borrowed: &mut Borrowed<'_>,
        at_miss: AtMiss,
        requests: impl DoubleEndedIterator<Item = (&'r [u8], bool)> + Clone,
    ) -> Result<Pass, Trouble> {
        let _waiting = matches!(at_miss, AtMiss::Waits).then(|| Rc::clone(&self.link.shard.waiting_passes));
        let mut held = HeldDecider::take(&self.link.shard);
        // A decider that has panicked does not go back.
        let mut decider = held.1.take().expect("it is taken");
        let pass = snapshot::caught(|| borrowed.pass(&mut decider, at_miss, requests));
        let pass = pass.map_err(|_| Trouble::Failed(Outcome::Failed))?;
        self.calls = decider.take_calls().map(Output::Calls);
        let is_held = decider.awaits_confirmation();
        held.1 = Some(decider);
        self.decider = is_held.then_some(held);
        Ok(pass)
    }
}

/// Whether a request is or contains a script or a function.
fn runs_script(item: &Item) -> bool {
    let mut has_one = false;
    if let Some(command) = Command::unwrapped(&item.bytes) {
        command.for_each_call(|call| has_one |= call.runs_script());
    }
    has_one
}
