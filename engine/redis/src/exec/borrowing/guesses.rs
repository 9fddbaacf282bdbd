//! How a script goes on after a miss, so that one pass finds many of its keys. A guess only fetches ahead: its pass does not count.

use std::collections::BTreeMap;

use crate::base::hash::sip13;
use crate::entry::command::Call;

/// The calls that scripts may make on a guess, and how many more for each call before the first miss. A guess may never end.
const CALLS: u64 = 8192;
const CALLS_PER_TRUE_CALL: u64 = 4;

/// From this pass on, one that has found at most this many misses is followed by the other kind of guess.
const CHANGES_FROM: u32 = 5;
const FEW_MISSES: usize = 4;

/// The replies that are kept for imitation, and the most bytes of one.
const REPLIES_MAX: usize = 256;
const REPLY_BYTES_MAX: usize = 64 << 10;

/// The guesses of a transaction's passes.
#[derive(Default)]
pub(super) struct Guesses {
    calls_left: u64,
    /// A call with a miss answers as a like one did, and not as if its key were absent. A script may fail at nil.
    imitates: bool,
    /// The running call has missed something.
    pub(super) has_missed: bool,
    /// The last true reply by a command's number and the hash of its arguments behind the first, and for any arguments.
    replies: BTreeMap<(u16, Option<u64>), Vec<u8>>,
}

impl Guesses {
    /// Begins the pass behind `passes` others, the last of which had `misses`.
    pub(super) fn begin_pass(&mut self, passes: u32, misses: usize) {
        self.calls_left = CALLS;
        self.imitates ^= passes >= CHANGES_FROM && misses <= FEW_MISSES;
    }

    /// Ends the scripts of this pass at their next call.
    pub(super) fn stop(&mut self) {
        self.calls_left = 0;
    }

    /// Whether a script may make one more call.
    pub(super) fn admit(&mut self, is_guess: bool) -> bool {
        let left = self.calls_left;
        self.calls_left = if is_guess { left.saturating_sub(1) } else { left + CALLS_PER_TRUE_CALL };
        left > 0
    }

    /// Keeps the true reply that stands in `out` from `start` on.
    pub(super) fn remember(&mut self, call: &Call<'_>, out: &[u8], start: usize) {
        let Some(reply) = out.get(start..).filter(|reply| self.imitates && reply.len() <= REPLY_BYTES_MAX)
        else {
            return;
        };
        for name in names_of(call) {
            if self.replies.len() < REPLIES_MAX || name.1.is_none() || self.replies.contains_key(&name) {
                reply.clone_into(self.replies.entry(name).or_default());
            }
        }
    }

    /// Replaces that reply by a kept one, if the call has missed something.
    pub(super) fn imitate(&self, call: &Call<'_>, out: &mut Vec<u8>, start: usize) {
        if self.imitates
            && self.has_missed
            && let Some(kept) = names_of(call).iter().find_map(|name| self.replies.get(name))
        {
            out.truncate(start);
            out.extend_from_slice(kept);
        }
    }
}

/// The names of a call's reply, the closer one first.
fn names_of(call: &Call<'_>) -> [(u16, Option<u64>); 2] {
    let hash = call.args.iter().skip(1).fold(0, |hash: u64, arg| hash.rotate_left(7) ^ sip13(arg));
    [(call.number, Some(hash)), (call.number, None)]
}
