//! The decisions of a transaction's coordinator, on [borrowed](crate::exec::borrowing) keys.

use super::{CARRIED_BYTES_MAX, Decided, Decider, Decision, Reach};
use crate::base::limits::Limits;
use crate::data::keyspace::Keyspace;
use crate::entry::command::Call;
use crate::exec::broadcast::Broadcast;
use crate::exec::rehearsal::Rehearsal;
use crate::exec::scripts::{Stopped, time_ms};

pub(super) fn names_keys(call: &Call<'_>) -> bool {
    let mut has_key = false;
    call.for_each_key(|_, _| has_key = true);
    has_key
}

impl Decider {
    /// Whether functions have run in the last pass. Their local variables stay only if that is [confirmed](Decider::confirm_pass).
    pub fn awaits_confirmation(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    /// Notes that the last pass has taken effect.
    pub fn confirm_pass(&mut self) {
        self.unconfirmed.clear();
    }

    /// Begins a pass. The calls of the pass before do not count, nor does what it has left in Lua, unless it was confirmed.
    pub(crate) fn begin_pass(&mut self, limits: Limits) {
        self.void();
        self.set_budget(limits);
        self.budget.renew(time_ms(self.tuning.settings.script_ms));
    }

    /// Whether SCRIPT KILL has ended the last decision.
    pub(crate) fn was_killed(&self) -> bool {
        matches!(self.budget.stopped(), Some(Stopped::Killed))
    }

    /// Decides one request. Its entry has the calls that every group must apply.
    ///
    /// # Errors
    /// The words of its refusal.
    pub(crate) fn decide_borrowed(
        &mut self,
        keys: &mut Rehearsal<'_>,
        reach: &dyn Reach,
        request: &[u8],
    ) -> Result<Decided, String> {
        let (limits, mut reply) = (keys.limits(), Vec::new());
        self.budget.renew(time_ms(self.tuning.settings.script_ms));
        let mut decision = Decision { is_borrowed: true, ..Decision::new(self, keys, Some(reach), &[]) };
        decision.decide(request, &mut reply);
        let Decision { writes, refused, monitored, mut published, published_bytes, .. } = decision;
        if let Some(words) = refused.or_else(|| (reply.len() > limits.reply_bytes).then(|| limits.too_long()))
        {
            return Err(words);
        }
        let are_carried = (1..=CARRIED_BYTES_MAX).contains(&published_bytes);
        let messages = are_carried.then(|| Broadcast::Several(std::mem::take(&mut published), None));
        let reply = self.carrying(reply, messages, false, &monitored.unwrap_or_default());
        Ok(Decided { reply, entry: writes.batch(0), published })
    }
}
