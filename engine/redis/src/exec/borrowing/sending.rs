//! Commands that go to their groups, in the place of values that would come to the transaction.
//!
//! If each command uses the keys of one group only, the Lock carries it there. The leader rehearses its commands, and answers their
//! replies and their changes. That takes one round, whatever the size of the values.

use std::collections::BTreeMap;

use net::level::{Feature, Level};
use net::resp::reply;
use net::steps::Grant;
use raft::GroupId;

use super::changes::Changes;
use super::loans::{Clocks, Depth};
use super::needs::{Lender, Need, Needs, STEP_BYTES, for_each_loan};
use super::passes::{Settled, depth_of, depth_of_call};
use crate::base::limits::refusal_in;
use crate::base::pack::{self, Pack, put_numbers};
use crate::base::slot::key_slot;
use crate::entry::claim::lock_number;
use crate::entry::command::{Batch, Call, Command};
use crate::exec::notice::Tuning;
use crate::exec::operation::Operations;
use crate::exec::rehearsal::Rehearsal;
use crate::exec::work::{execute, execute_call};
use crate::spec::Registry;

const SENT_COMMANDS: Feature = Feature { what: "commands that a transaction sends", needs: Level(4) };

/// Longer requests are not sent, since their values would travel three times.
const REQUEST_BYTES_MAX: usize = STEP_BYTES / 2;

/// What the replies and changed values may take in one group, and in all together. Borrowing shares more out among several transactions.
const RUN_BYTES_MAX: usize = 8 << 20;
const ALL_RUNS_BYTES_MAX: usize = 32 << 20;

/// The commands of a transaction, on their way to their groups and back.
#[derive(Default)]
pub struct Sending {
    /// What is not sent yet.
    pub needs: Needs,
    /// For each request: the number of its calls if it is a MULTI.
    requests: Vec<Option<usize>>,
    /// The group of each command or call.
    groups: Vec<GroupId>,
    clocks: Clocks,
    /// Each group's result. It is empty if the group has given up.
    results: BTreeMap<GroupId, Vec<u8>>,
}

/// The calls of a MULTI that watches no key.
fn batch_of<'c, 'a>(command: &'c Command<'a>) -> Option<&'c Batch<'a>> {
    if let Command::Batch(batch) | Command::Exec { watch: 0, batch } = command { Some(batch) } else { None }
}

/// Whether a request writes what it has read. Any other borrows no more than its reply.
fn modifies(command: &Command<'_>) -> bool {
    let mut has_one = command.is_write() && depth_of(command).is_some_and(|depth| depth > Depth::Name);
    command.for_each_call(|call| has_one |= call.writes && depth_of_call(call) > Depth::Name);
    has_one
}

/// Whether a call uses one key, and nothing that only a leader or a node has.
fn is_of_one_key(call: &Call<'_>) -> bool {
    let mut keys = 0;
    call.for_each_key(|_, _| keys += 1);
    keys == 1
        && !call.reaches_all()
        && !call.is_named("object")
        && Registry::operation(call.number).is_some_and(|row| row.decide.is_none())
}

impl Sending {
    /// Plans some requests. `None`: they must borrow their keys, or would gain nothing.
    pub fn plan<'r>(
        requests: impl Iterator<Item = &'r [u8]> + Clone,
        ranges: &crate::Ranges,
        tuning: &Tuning,
    ) -> Option<Sending> {
        // Only a pass knows the order of the events of several groups.
        let is_allowed = tuning.level >= SENT_COMMANDS.needs && tuning.settings.events.0 == 0;
        let gains = |request| Command::decode(request).is_ok_and(|command| modifies(&command));
        let is_short = || requests.clone().map(<[u8]>::len).sum::<usize>() <= REQUEST_BYTES_MAX;
        (is_allowed && requests.clone().any(gains) && is_short()).then_some(())?;

        let (mut sending, mut by_group) = (Sending::default(), BTreeMap::<_, Vec<u8>>::new());
        let mut add = |command: &Command<'_>, bytes: &[u8]| {
            let group = sending.claim(command, ranges)?;
            pack::put(by_group.entry(group).or_default(), bytes);
            Some(())
        };
        let mut calls = Vec::new();
        for request in requests {
            let command = Command::decode(request).ok()?;
            calls.push(batch_of(&command).map(Batch::len));
            match batch_of(&command) {
                Some(batch) => {
                    batch.calls().map(Command::Call).try_for_each(|call| add(&call, &call.to_vec()))?
                }
                None => add(&command, request)?,
            }
        }
        sending.requests = calls;
        let all_bytes_max = ALL_RUNS_BYTES_MAX.min(tuning.limits.reply_bytes);
        let bytes_max = RUN_BYTES_MAX.min(all_bytes_max.checked_div(by_group.len())?);
        for (group, commands) in &by_group {
            sending.needs.add(*group, Need::Run { bytes_max, commands });
        }
        Some(sending)
    }

    /// Claims the keys of a command, and returns their group. `None`: no group can run it alone.
    fn claim(&mut self, command: &Command<'_>, ranges: &crate::Ranges) -> Option<GroupId> {
        let is_known = match command {
            Command::Call(call) => is_of_one_key(call),
            Command::Watch { .. } | Command::WatchMore { .. } => false,
            _ => depth_of(command).is_some(),
        };
        let (mut own, mut is_in_one) = (None, is_known);
        command.for_each_key(|db, key| {
            runtime::pulse::work(2);
            let group = ranges.group(key_slot(key));
            is_in_one &= *own.get_or_insert(group) == group;
            self.needs.claim(group).numbers.push(lock_number(db, key));
        });
        own.filter(|_| is_in_one).inspect(|group| self.groups.push(*group))
    }

    /// Takes a group's answer to a Lock with some needs. `None`: it is malformed.
    pub fn take_answer(&mut self, group: GroupId, needs: &[u8], answer: &[u8]) -> Option<()> {
        let (grant, loans) = Grant::split(answer)?;
        self.clocks.note(group, grant, true);
        let left =
            for_each_loan(needs, loans, |_, result| Some(_ = self.results.insert(group, result.into())))?;
        self.needs.put_back(group, left);
        Some(())
    }

    /// The result of the requests, and the time at which it holds. `None`: a group has given up, or its result holds only at an earlier time.
    pub fn settle(self) -> Option<(Settled, Clocks)> {
        let (mut settled, mut replies) = (Settled::default(), BTreeMap::new());
        for (group, result) in &self.results {
            let mut rest = Pack(result);
            let is_outdated = rest.number::<u64>()? <= self.clocks.time_ms(*group);
            (!is_outdated || runtime::mutant!("sending.times_differ")).then_some(())?;
            settled.tells_time |= rest.flag()?;
            settled.changes.growth = settled.changes.growth.max(rest.number()?);
            let changes = Some(rest.next()?).filter(|changes| !changes.is_empty());
            settled.changes.by_group.extend(changes.map(|changes| (*group, changes.to_vec())));
            replies.insert(*group, rest);
        }
        let mut groups = self.groups.iter();
        for calls in self.requests {
            let mut out = Vec::new();
            calls.into_iter().for_each(|count| reply::array_header(&mut out, count));
            for group in groups.by_ref().take(calls.unwrap_or(1)) {
                out.extend_from_slice(replies.get_mut(group)?.next()?);
            }
            settled.replies.push(out);
        }
        Some((settled, self.clocks))
    }
}

/// Rehearses a pack of commands at a leader, and appends their result. `None`: they exceed `bytes_max` or another limit, and nothing is appended.
///
/// The result is the time before which it holds, whether it has found a key expired, the growth, the changes, and each reply.
pub(super) fn run(
    keys: &impl Lender,
    (commands, bytes_max): (&[u8], usize),
    time_ms: u64,
    out: &mut Vec<u8>,
) -> Option<()> {
    runtime::mark!("sending.run");
    let (mut rehearsal, mut replies, mut reply) = (Rehearsal::new(keys, time_ms), Vec::new(), Vec::new());
    for command in Pack(commands) {
        reply.clear();
        let is_known = match Command::decode(command).ok()? {
            Command::Call(call) => execute_call(&call, &mut rehearsal, &mut reply),
            command => execute(&mut rehearsal, &command, &mut reply),
        };
        let bytes = (replies.len() + reply.len()) as u64 + rehearsal.taken_bytes();
        let fits = bytes <= bytes_max.min(keys.limits().reply_bytes) as u64 && !rehearsal.is_exhausted();
        (is_known && fits && refusal_in(&reply).is_none()).then(|| pack::put(&mut replies, &reply))?;
    }
    let (growth, changes) = Changes::of_own_keys(keys, time_ms, &rehearsal);
    put_numbers(out, [rehearsal.holds_until_ms(), rehearsal.take_missed_expired().into(), growth]);
    pack::put(out, &changes);
    out.extend_from_slice(&replies);
    Some(())
}
