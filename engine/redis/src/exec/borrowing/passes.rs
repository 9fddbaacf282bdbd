//! The passes of a transaction's requests over what it has borrowed.

use std::rc::Rc;
use std::sync::Arc;

use super::borrowed::{Borrowed, Miss};
use super::changes::{Change, Changes};
use super::loans::Depth;
use super::needs::Need;
use crate::base::args::is;
use crate::base::events::Class;
use crate::base::settings::Settings;
use crate::base::sha::{Sha, name_of};
use crate::data::keyspace::Keyspace;
use crate::data::types::SMALL_STRING_BYTES_MAX;
use crate::entry::claim::lock_number;
use crate::entry::command::{Call, Command, Condition};
use crate::entry::wait::WaiterAction;
use crate::exec::deciding::{Decided, Decider, Reach};
use crate::exec::rehearsal::Rehearsal;
use crate::exec::waiting::attempt_across;
use crate::exec::work::execute;
use crate::spec::{Flag, Registry, Specs};

/// A pass takes no further request once its replies and changes have this size.
const PASS_BYTES_MAX: u64 = 8 << 20;

/// The deadlines of fields go to another group as they are, so its time may differ by this much at most.
const MOVED_ERROR_MS_MAX: u64 = 1000;
const UNEVEN_TIMES: &str =
    "ERR the clocks were set back, and the deadlines of fields cannot go to that group: use DUMP and RESTORE";

/// What a pass does at something that is not borrowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtMiss {
    /// It goes on without it, to find more of what it lacks.
    Guesses,
    /// It waits for it.
    Waits,
}

/// How a pass has ended. Each number is the place of a request, before which all ran without a miss.
#[derive(Debug)]
pub enum Pass {
    /// All have run.
    Settled(Settled),
    /// It has missed something.
    Missed(usize),
    /// The earlier ones have taken the memory of a pass.
    Full(usize),
    /// It exceeds a limit, and has this error as its reply. What it wrote until then spoils the pass.
    Refused(usize, String),
    /// SCRIPT KILL has ended it, which spoils the pass too.
    Killed(usize),
}

/// The result of a transaction's requests.
#[derive(Debug, Default)]
pub struct Settled {
    /// The reply of each.
    pub replies: Vec<Vec<u8>>,
    /// The encoded broadcasts that no reply carries.
    pub published: Vec<Vec<u8>>,
    /// What they have changed.
    pub changes: Changes,
    /// They have found a key expired, so the logs must reach their time.
    pub tells_time: bool,
}

pub(super) fn depth_of_call(call: &Call<'_>) -> Depth {
    match Registry::spec(call.number).map(|spec| spec.name) {
        Some("del" | "unlink" | "exists" | "type" | "ttl" | "pttl" | "keys" | "scan" | "randomkey") => {
            Depth::Outline
        }
        Some("mset") => Depth::Name,
        // A deadline in the past removes the key, if it is there.
        _ if call.overwrites() && !call.args.iter().skip(2).any(|arg| is(arg, "EXAT") || is(arg, "PXAT")) => {
            Depth::Name
        }
        _ => Depth::Value,
    }
}

/// The depth of a command in a form of release 0.1. `None`: it has calls.
pub(super) fn depth_of(command: &Command<'_>) -> Option<Depth> {
    Some(match command {
        Command::Set { condition: Condition::Always, get: false, .. } | Command::MSet { .. } => Depth::Name,
        Command::Del { .. } | Command::Exists { .. } | Command::Type { .. } => Depth::Outline,
        Command::Call(_) | Command::Batch(_) | Command::Wait(_) => return None,
        _ if command.is_run() => return None,
        _ => Depth::Value,
    })
}

impl Reach for Borrowed<'_> {
    fn admits(&self, call: &Call<'_>, is_scripted: bool) -> bool {
        let depth = depth_of_call(call);
        self.depth.set(depth);
        if !is_scripted {
            return true;
        }
        self.guesses.borrow_mut().has_missed = false;
        // A command that stops at its first absent key would take a fetch for each.
        let mut lacks_any = false;
        call.for_each_key(|db, key| match depth.max(self.depth_min.get()) {
            Depth::Name => self.ask_for(db, key, depth),
            _ => lacks_any |= self.look_up(db, key).is_err(),
        });
        if lacks_any {
            self.await_misses();
        }
        self.guesses.borrow_mut().admit(self.is_guess.get())
    }

    fn shift_ms(&self, call: &Call<'_>, keys: &dyn Keyspace) -> Result<u64, &'static str> {
        if !self.loans.borrow().clocks.are_uneven() {
            return Ok(0);
        }
        let (mut first, mut are_apart) = (None, false);
        call.for_each_key(|db, key| {
            let ahead_ms = self.loans.borrow().clocks.ahead_of(self.group_of(key));
            are_apart |= first.get_or_insert((db, key, ahead_ms)).2.abs_diff(ahead_ms) > MOVED_ERROR_MS_MAX;
        });
        let Some((db, key, ahead_ms)) = first else { return Ok(0) };
        let moves = are_apart && ["rename", "renamenx", "copy"].iter().any(|name| call.is_named(name));
        match moves && keys.peek(db, key).is_some_and(|value| value.field_deadline().is_some()) {
            true => Err(UNEVEN_TIMES),
            false => Ok(ahead_ms.saturating_sub(self.ahead_ms())),
        }
    }

    fn review_reply(&self, call: &Call<'_>, out: &mut Vec<u8>, start: usize) {
        match self.is_guess.get() {
            true => self.guesses.borrow().imitate(call, out, start),
            false => self.guesses.borrow_mut().remember(call, out, start),
        }
    }
}

impl Borrowed<'_> {
    /// Notes what a request is known to need. It watches keys in the slots `watched`, and `text_of` has the node's scripts.
    pub fn foresee(
        &mut self,
        request: &[u8],
        watched: &[u16],
        settings: &Settings,
        text_of: &dyn Fn(&Sha) -> Option<Arc<[u8]>>,
    ) {
        // A Lock can wait aside for the blocks that it borrows from, but a Commit that misses one holds up its group.
        let commit_reads = settings.reads_replaced_values() && !runtime::mutant!("commit.first_to_read");
        if commit_reads || settings.events.wants(Class::New) {
            self.depth_min.set(Depth::Outline);
        }
        let Some(command) = Command::unwrapped(request) else { return };
        if let Some(depth) = depth_of(&command) {
            return command.for_each_key(|db, key| self.foresee_key(db, key, depth));
        }
        command.for_each_call(|call| self.foresee_call(call, text_of));
        match command {
            Command::Exec { watch: token @ 1.., .. } => {
                self.watched_slots.insert(token, watched.len());
                let mut groups = Vec::from_iter(watched.iter().map(|slot| self.map.group(*slot)));
                groups.dedup();
                groups.into_iter().for_each(|group| self.needs.get_mut().add(group, Need::Watch { token }));
            }
            Command::Wait(_) => {
                let mut groups = std::collections::BTreeSet::new();
                command.for_each_key(|_, key| _ = groups.insert(self.group_of(key)));
                groups
                    .into_iter()
                    .for_each(|group| self.needs.get_mut().add(group, Need::Skips { attempt: request }));
            }
            _ => {}
        }
    }

    fn foresee_key(&self, db: u8, key: &[u8], depth: Depth) {
        match depth.max(self.depth_min.get()) {
            Depth::Name => {
                runtime::pulse::work(2);
                self.needs.borrow_mut().claim(self.group_of(key)).numbers.push(lock_number(db, key));
            }
            depth => self.ask_for(db, key, depth),
        }
    }

    fn foresee_call(&mut self, call: &Call<'_>, text_of: &dyn Fn(&Sha) -> Option<Arc<[u8]>>) {
        let (depth, mut first) = (depth_of_call(call), None);
        call.for_each_key(|db, key| {
            if first.is_none() && call.is_named("object") {
                self.ask_for_usage(db, key);
            }
            first.get_or_insert(key);
            self.foresee_key(db, key, depth);
        });
        let Some(spec) =
            Registry::spec(call.number).filter(|spec| first.is_none() || spec.has(Flag::NoScript))
        else {
            return;
        };
        if first.is_none() && call.reaches_all() {
            self.claim_all();
        }
        let home = first.map_or(self.map.group(0), |key| self.group_of(key));
        self.needs.get_mut().claim(home); // for its time
        let sha = call.args.iter().next().filter(|_| spec.name.starts_with("evalsha")).and_then(name_of);
        let loans = self.loans.get_mut();
        let (need, miss) = match (spec.name, &sha) {
            ("fcall" | "fcall_ro" | "function", _) => {
                (Need::Libraries { digest: loans.libraries.0 }, Miss::Libraries)
            }
            ("script", _) => (Need::Scripts { name: &[] }, Miss::Scripts(0)),
            (_, Some(sha)) if loans.scripts.get(sha).is_none() => match text_of(sha) {
                Some(text) => return loans.scripts.add_named(*sha, text),
                None => (Need::Scripts { name: sha }, Miss::Scripts(lock_number(0, sha) ^ u64::from(home.0))),
            },
            _ => return,
        };
        if self.is_new_miss(miss) {
            self.needs.get_mut().add(home, need);
        }
    }

    /// Runs requests in their order. Each comes with whether it must stay together with the one before.
    pub fn pass<'r>(
        &mut self,
        decider: &mut Decider,
        at_miss: AtMiss,
        requests: impl DoubleEndedIterator<Item = (&'r [u8], bool)> + Clone,
    ) -> Pass {
        decider.begin_pass(self.limits());
        if decider.tuning.settings.events.0 == 0
            && let Some(settled) = self.set_plainly(requests.clone().map(|(request, _)| request))
        {
            return Pass::Settled(settled);
        }
        self.guesses.get_mut().begin_pass(self.passes, self.missed.get_mut().len());
        self.end_fetch();
        let loans = self.loans.get_mut();
        (self.libraries, self.scripts) = (Rc::clone(&loans.libraries.1), loans.scripts.clone());
        (self.passes, self.is_guess, self.randoms) = (self.passes + 1, false.into(), 0.into());
        self.waiting = (at_miss == AtMiss::Waits).then(|| Rc::clone(&decider.budget));
        let pass = self.run_all(decider, requests);
        self.waiting = None;
        pass
    }

    /// The result of requests that are all plain SETs, without a rehearsal. The last value of each key is its change.
    fn set_plainly<'r>(&self, requests: impl DoubleEndedIterator<Item = &'r [u8]>) -> Option<Settled> {
        let (mut settled, mut seen, mut all_bytes) = (Settled::default(), foldhash::HashSet::default(), 0);
        for request in requests.rev() {
            let Ok(Command::Set { key, value: bytes, condition: Condition::Always, get: false }) =
                Command::decode(request)
            else {
                return None;
            };
            all_bytes += request.len() as u64;
            (bytes.len() <= SMALL_STRING_BYTES_MAX && all_bytes <= PASS_BYTES_MAX).then_some(())?;
            if seen.insert(key) {
                settled.changes.add_string(self.group_of(key), key, bytes);
            }
            settled.replies.push(Vec::new());
            settled.replies.last_mut().into_iter().for_each(net::resp::reply::ok);
        }
        Some(settled)
    }

    fn run_all<'r>(&self, decider: &mut Decider, requests: impl Iterator<Item = (&'r [u8], bool)>) -> Pass {
        let mut rehearsal = Rehearsal::new(self, 0);
        rehearsal.wanted_events = decider.tuning.settings.events;
        let (mut settled, mut waiters) = (Settled::default(), Changes::default());
        let (mut missed, mut reply_bytes) = (None, 0);
        for (place, (request, is_joined)) in requests.enumerate() {
            if !is_joined && reply_bytes + rehearsal.taken_bytes() > PASS_BYTES_MAX {
                return missed.map_or(Pass::Full(place), Pass::Missed);
            }
            rehearsal.begin_request();
            let ran = self.run(decider, &mut rehearsal, request, &mut waiters);
            let is_guess = self.is_guess.get() && !runtime::mutant!("borrowing.guess_commits");
            missed = missed.or(is_guess.then_some(place));
            let Decided { reply, entry, published } = match ran {
                Ok(decided) => decided,
                Err(_) if decider.was_killed() => return Pass::Killed(place),
                Err(words) if missed.is_none() => return Pass::Refused(place, words),
                Err(_) => break,
            };
            if let Some(batch) = entry {
                self.claim_all();
                settled.changes.growth = u64::MAX;
                self.map.all().for_each(|group| settled.changes.add(group, Change::Command(&batch)));
            }
            reply_bytes += reply.len() as u64;
            settled.replies.push(reply);
            settled.published.extend(published);
        }
        if let Some(place) = missed {
            return Pass::Missed(place);
        }
        settled.tells_time = rehearsal.take_missed_expired();
        settled.changes.add_rehearsed(self, &rehearsal);
        for (group, bytes) in waiters.by_group {
            settled.changes.by_group.entry(group).or_default().extend(bytes);
        }
        Pass::Settled(settled)
    }

    fn run(
        &self,
        decider: &mut Decider,
        keys: &mut Rehearsal<'_>,
        request: &[u8],
        waiters: &mut Changes,
    ) -> Result<Decided, String> {
        let (command, mut reply) =
            (Command::decode(request).map_err(|error| format!("ERR {error}"))?, Vec::new());
        let depth = depth_of(&command);
        self.depth.set(depth.unwrap_or(Depth::Value));
        match (&command, depth) {
            (Command::Wait(wait), _) => {
                let skips = &self.loans.borrow().skips.get(request).cloned().unwrap_or_default();
                command.for_each_call(|call| keys.shift_ms = self.shift_ms(call, keys).unwrap_or(0));
                let leave = WaiterAction::Leave.entry(wait.waiter, 0);
                let change = |group, place: Option<&[u8]>| {
                    waiters.add(group, place.map_or(Change::Command(&leave), Change::Join))
                };
                attempt_across(keys, wait, (&self.map, skips), change, &mut reply);
            }
            (_, Some(_)) => _ = execute(keys, &command, &mut reply),
            (_, None) => return decider.decide_borrowed(keys, self, request),
        }
        if keys.is_exhausted() {
            Err(self.limits().too_large())
        } else {
            Ok(Decided { reply, ..Decided::default() })
        }
    }
}
