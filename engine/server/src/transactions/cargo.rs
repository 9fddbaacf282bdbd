//! What Redis's keys add to a [slot move](node::moves): the deadlines of fields, watches, and the order of messages.

use std::ops::Range;

use net::steps::answers::YES;
use node::moves::steps::{FINER_STEPS, Holdings};
use node::moves::{Cargo, Mover};
use node::transactions::{MALFORMED, Trouble};
use redis::cross_group::Change;

use crate::kv::moving::steps::{Aside, Handing, Own, have_field_deadlines};

/// The keys of Redis, as cargo.
pub(crate) struct Keys;

impl Cargo for Keys {
    const UNSHIFTABLE: &str = "deadlines of hash fields would change";

    fn shift_command(&self, source: &Holdings) -> Vec<u8> {
        redis::Command::Shift { ms: source.time_ms, ahead_ms: source.ahead_ms }.to_vec()
    }

    fn can_shift(&self, records: &[u8]) -> bool {
        !have_field_deadlines(records)
    }

    async fn cut_over(
        &self,
        mover: &Mover<'_>,
        slots: Range<u16>,
        [source, target]: [&Holdings; 2],
    ) -> Result<Vec<u8>, Trouble> {
        let (from, to) = (mover.order.from, mover.order.to);
        let watches = Own::decode(&source.own).ok_or(MALFORMED)?.watches;
        if !watches.is_empty() {
            runtime::mark!("moving.watches");
            mover.ask_own(to, &Aside::Watch { shift_ms: mover.shift_ms, watches }.encode()).await?;
        }
        if mover.allows(&FINER_STEPS)
            && let answer = mover.ask_own(from, &Aside::LastRanks.encode()).await?
            && let Some(ends @ [_, ..]) = answer.strip_prefix(YES)
        {
            mover.ask_own(to, &Aside::AwaitRanks(ends).encode()).await?;
        }
        let (sums, mut change) = (Own::decode(&target.own).ok_or(MALFORMED)?.arrived, Vec::new());
        Change::Slots(&Handing { id: mover.id, slots, drawn: source.drawn, sums }.encode()).put(&mut change);
        Ok(change)
    }
}
