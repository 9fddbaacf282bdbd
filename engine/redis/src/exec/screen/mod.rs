//! What a leader does with a write before it appends it, so that no entry meets a limit half way or ends replicas by memory.
//!
//! The sizes of a write's keys, and what the unapplied entries may add to them, give an upper bound of its reply and of
//! its memory (`costs.rs`). A write whose bounds are within the [`Limits`] is appended. Any other is
//! [decided](crate::Decider) like a script: its rehearsal measures what it takes, and a refusal has changed nothing.
//!
//! No replica repeats any of this, so the bounds may change from release to release.

mod costs;

use net::level::Level;

use crate::base::hash::Position;
use crate::base::limits::{LIMITED_ENTRIES, Limits};
use crate::entry::command::{Call, Command};
use crate::entry::wait::WaiterAction;
use crate::exec::work::BATCH_REPLY_BYTES_MAX;
use crate::spec::{Cost, Mark};
pub use costs::Size;
pub(crate) use costs::reading_twin;
use costs::{Need, is_light_alone};

/// One byte of a light entry adds at most this many to the [`Size`] of a key.
pub const GROWTH_PER_BYTE: u64 = 16;

/// A light command has at most this many arguments.
const LIGHT_ARGS_MAX: usize = 1 << 16;

/// What is to be done with a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is appended.
    Append {
        /// The entry that takes its place, if one does.
        entry: Option<Vec<u8>>,
        /// The most that it adds to the size of a key.
        growth: u64,
    },
    /// It is appended, and changes one key alone.
    Stores {
        /// That key's position in space 0.
        key: Position,
        /// The largest size of its new value.
        bytes: u64,
    },
    /// The leader decides this command in its place.
    Decide(Vec<u8>),
}

impl Verdict {
    /// That of a light write.
    pub const LIGHT: Verdict = Verdict::Append { entry: None, growth: 0 };
}

/// Whether a write needs no screening: its reply fits, and its memory and growth are bounded by its own length.
#[inline]
pub fn is_light(command: &Command<'_>) -> bool {
    match command {
        Command::Call(call) => call.args.len() <= LIGHT_ARGS_MAX && is_light_alone(call),
        Command::Batch(_) | Command::Wait(_) | Command::SetRange { .. } => false,
        _ => true,
    }
}

/// Whether an encoded write is surely [light](is_light). Most tell by their first bytes.
#[inline]
pub fn looks_light(command: &[u8]) -> bool {
    match crate::entry::codec::call_number(command) {
        Some(number) if matches!(costs::cost_of(number), Cost::MayGiveString) => {
            Command::decode(command).is_ok_and(|command| is_light(&command))
        }
        Some(number) => command.len() <= LIGHT_ARGS_MAX && costs::is_always_light_alone(number),
        None => !crate::entry::codec::needs_screening(command),
    }
}

fn pops_members(step: &WaiterAction<'_>) -> bool {
    matches!(step, WaiterAction::Attempt(_, call) if call.is(Mark::PopsMembers))
}

/// What a leader knows when it screens a write.
pub struct Screen<'s> {
    /// The size of a key in a database, as the applied entries have left it, and with the result that an unapplied one stores.
    pub size_of: &'s dyn Fn(u8, &[u8]) -> Size,
    /// The most that the unapplied entries add to the size of a key, beside their results.
    pub pending: u64,
    /// The node's limits.
    pub limits: Limits,
    /// The cluster's feature level.
    pub level: Level,
}

impl Screen<'_> {
    /// Says what is to be done with a write.
    pub fn verdict(&self, command: Command<'_>) -> Verdict {
        let limits = self.limits;
        let need = match &command {
            command if is_light(command) => return Verdict::LIGHT,
            Command::Call(call) => self.need_of(std::iter::once(call.clone())),
            Command::Batch(batch) => self.need_of(batch.calls()),
            Command::Wait(wait) => match &wait.step {
                WaiterAction::Attempt(_, call) => self.need_of(std::iter::once(call.clone())),
                WaiterAction::Leave | WaiterAction::Fence => return Verdict::LIGHT,
            },
            Command::SetRange { key, offset, .. } => {
                let growth = offset.saturating_sub((self.size_of)(0, key).all);
                return Verdict::Append { entry: None, growth };
            }
            _ => return Verdict::LIGHT,
        };
        let (has_memory, growth) = (need.memory <= limits.memory_bytes, need.growth);
        let may_limit = self.level >= LIMITED_ENTRIES.needs
            && command.encoded_bytes() + crate::entry::codec::LIMITED_BYTES <= raft::COMMAND_BYTES_MAX;
        let needs_limit = need.may_be_cut && may_limit;
        let is_short = need.reply <= BATCH_REPLY_BYTES_MAX as u64 && !needs_limit;
        let limited = |command, reply_bytes| {
            let entry = Command::Limited { reply_bytes, is_muted: false, command: Box::new(command) };
            Verdict::Append { entry: Some(entry.to_vec()), growth }
        };
        match command {
            // A stream's reader gets the part of its backlog that fits, and comes again for the rest.
            Command::Call(_) | Command::Wait(_) if needs_limit && !has_memory => {
                limited(command, limits.deliverable_reply_bytes())
            }
            // A waiter's step is never decided. A short reply bounds the members that its pop removes one by one.
            Command::Wait(ref wait) if !has_memory && may_limit && pops_members(&wait.step) => limited(
                command,
                usize::try_from(limits.memory_bytes / 16).unwrap_or(0).min(limits.reply_bytes),
            ),
            Command::Call(call) if !has_memory => Verdict::Decide(Command::Run(call).to_vec()),
            Command::Batch(batch)
                if !has_memory || !is_short && (!may_limit || need.reply > limits.reply_bytes as u64) =>
            {
                Verdict::Decide(Command::Exec { watch: 0, batch }.to_vec())
            }
            // A single command checks its reply before it changes anything.
            command if !is_short && may_limit => limited(command, limits.reply_bytes),
            Command::Call(call) => {
                costs::target_of(&call).map_or(Verdict::Append { entry: None, growth }, |key| {
                    Verdict::Stores { key: Position::of(key), bytes: growth }
                })
            }
            _ => Verdict::Append { entry: None, growth },
        }
    }

    fn need_of<'a>(&self, calls: impl Iterator<Item = Call<'a>>) -> Need {
        calls.fold(Need::default(), |all, call| {
            all.plus(costs::need_of(&call, self.size_of, self.pending.saturating_add(all.growth)))
        })
    }
}

#[cfg(test)]
mod tests;
