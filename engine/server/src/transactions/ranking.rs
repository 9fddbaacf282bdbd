//! Gives the messages of a transaction their place among those of its groups. A transaction learns what it follows before it names
//! its own ranks, so no two wait for each other.

use net::ranges::RangeVersion;
use net::steps::answers::YES;
use redis::Carrying;
use redis::channels::Rank;

use super::Carrier;
use crate::kv::moving::steps::Aside;
use node::moves::steps::FINER_STEPS;
use node::transactions::Trouble;

/// The ranks that the messages of a transaction wait for.
pub(super) struct Predecessors(Vec<Rank>);

impl Predecessors {
    /// Asks the locked groups. `None`: the replies carry no messages, or the cluster's level has no ranks for them.
    pub(super) async fn of(link: &Carrier, replies: &[Vec<u8>]) -> Result<Option<Predecessors>, Trouble> {
        let publishes = replies.iter().any(|reply| Carrying::has_messages(reply));
        if !publishes
            || link.shard.tuning.get().level < FINER_STEPS.needs
            || runtime::mutant!("messages.transaction_unranked")
        {
            return Ok(None);
        }
        for group in link.claims.borrow().keys() {
            Aside::LastRanks.as_step(link.id.get(), |step| {
                link.coordinator.send(link.ticket(*group), step, RangeVersion::ANY)
            });
        }
        let answers = link.consent().await?;
        let encoded = answers.values().flatten().filter_map(|answer| answer.strip_prefix(YES));
        let mut ends = Vec::from_iter(encoded.flat_map(Rank::decode_all));
        ends.sort_unstable_by(|one, other| other.cmp(one));
        ends.dedup_by_key(|end| end.group);
        Ok(Some(Predecessors(ends)))
    }

    /// Ranks the messages of a committed transaction, and tells its groups ahead of the Commits that end its locks.
    pub(super) fn rank(mut self, link: &Carrier, replies: &mut [Vec<u8>]) {
        let mut next = link.shard.next_rank.get();
        for reply in replies.iter_mut().filter(|reply| Carrying::has_messages(reply)) {
            Carrying::rank(reply, next, &std::mem::take(&mut self.0));
            next.number += 1;
        }
        link.shard.next_rank.set(next);
        for group in link.claims.borrow().keys() {
            Aside::AwaitRanks(&next.encode())
                .as_step(link.id.get(), |step| link.tell(*group, step.action.clone()));
        }
    }
}
