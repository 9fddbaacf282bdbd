//! A shard's part in [rounds](crate::app::rounds): it runs the shares that it has got, and joins its own rounds.

use std::time::Duration;

use runtime::Disk;

use super::Shard;
use super::message::{RanShare, ShardMessage, ShareId};

/// The age from which a share counts as long work, unless a quarter of the deadline is less. Long work keeps a leader from moving,
/// so the shares of an ordinary round must stay below it.
const LONG_SHARE: Duration = Duration::from_millis(100);

impl<D: Disk> Shard<D> {
    /// Takes the messages of rounds, and brings the rounds as far as they can come.
    #[inline(never)]
    pub(super) fn advance_rounds(&mut self, messages: &mut Vec<ShardMessage>) {
        for message in messages.extract_if(.., |message| {
            matches!(
                message,
                ShardMessage::Share(..) | ShardMessage::ShareWorks(_) | ShardMessage::RanShare(_)
            )
        }) {
            match message {
                ShardMessage::Share(id, share) => self.turn.send_share(self.turn.shard, id, share),
                ShardMessage::ShareWorks(id) => self.tell_owner_of_work(id),
                ShardMessage::RanShare(ran) => self.return_share(ran),
                _ => unreachable!("the others stay"),
            }
        }
        if self.turn.shares.is_empty() && !self.groups.has_rounds() {
            return;
        }
        let long = LONG_SHARE.min(Duration::from_micros(self.turn.settings.deadline_us / 4));
        for mut running in std::mem::take(&mut self.turn.shares) {
            let (began, share) = (self.turn.read_clock(), running.task.resume());
            let now = self.turn.read_clock();
            running.took += now.saturating_sub(began);
            if now.saturating_sub(running.since) >= long && !runtime::mutant!("round.counts_against_deadline")
            {
                self.tell_owner_of_work(running.id);
            }
            let Some(share) = share else {
                self.turn.shares.push(running);
                continue;
            };
            let (done, left) = share.as_ref().map(|share| share.outcome()).unwrap_or_default();
            self.turn.metrics().round_commands_total.add(done as u64);
            left.into_iter()
                .for_each(|reason| self.turn.directory.shard(self.turn.shard).serial.add(reason, 1));
            self.return_share(RanShare { id: running.id, share, took: running.took });
        }
        self.turn.has_more |= self.turn.mesh.flush();
        self.turn.pulse.begin_turn();
        self.applier().join_rounds().into_iter().for_each(|bytes| self.store.count_applied(bytes));
        self.route_outputs();
    }

    /// Has the requests of a share's group wait. The worker says so at each slice, so one that hangs holds no request for ever.
    fn tell_owner_of_work(&mut self, id: ShareId) {
        match id.owner {
            owner if owner == self.turn.shard => {
                let now = self.turn.read_clock();
                self.applier().note_work(id.replica, now);
            }
            owner => self.turn.mesh.send(owner, ShardMessage::ShareWorks(id)),
        }
    }

    fn return_share(&mut self, ran: RanShare) {
        match ran.id.owner {
            owner if owner == self.turn.shard => self.groups[ran.id.replica].take_share(ran),
            owner => self.turn.mesh.send(owner, ShardMessage::RanShare(ran)),
        }
    }
}
