//! The end of a replica whose group has left the table, or this node.
//!
//! First it is *retired*: it gets no message, no request and no turn. Its state stays for the jobs that still name its number.
//! Then it is *destroyed*: its entries, files and memory go, and a later replica may take its number.

use std::rc::Rc;
use std::time::Duration;

use raft::{Config, GroupId, Index, Raft, Time};
use raftlog::RecoveredGroup;
use runtime::Disk;

use super::replica::{Holding, Replica};
use super::{Groups, Output, starting};
use crate::request::Outcome;
use crate::shard::log::ShardLog;
use crate::shard::turn::Turn;

/// The least time between the two steps, in which the lists of the turns forget the replica.
const RETIRED_FOR: Duration = Duration::from_millis(300);

impl Groups {
    /// Retires the replicas whose groups the table has retired. A replica first awaits the answers to its forwarded requests, whose
    /// outcomes would be unknown otherwise.
    pub(super) fn retire_replicas(&mut self, turn: &mut Turn) {
        self.has_retiring = false;
        for number in self.numbers() {
            let group = self.replicas[number].group;
            if self.table.is_retired(group) && self.replicas[number].router.forwarded().awaits_answers() {
                self.has_retiring = true;
            } else if self.table.is_retired(group) {
                runtime::mark!("table.retired");
                tracing::info!(%group, "is retired");
                self.retire(turn, number);
                turn.directory.groups.retire(group);
                self.outputs.push_back(Output::Retired(group));
            }
        }
    }

    /// Whether an earlier replica of the same group is not destroyed yet. Its end takes the group's log and files with it.
    pub(in crate::shard) fn follows_retired(&self, number: usize) -> bool {
        runtime::mutant!("placing.predecessor_ignored" => return false);
        let group = self.replicas[number].group;
        self.retired.iter().any(|(_, old)| *old != number && self.replicas[*old].group == group)
    }

    /// The first step. It ends the replica's requests.
    pub(super) fn retire(&mut self, turn: &mut Turn, number: usize) {
        let replica = &mut self.replicas[number];
        replica.unpark();
        replica.router.close(&mut turn.answers);
        replica.expire(Time::NEVER, false, &mut turn.answers);
        replica.replicas_waiters.drain(..).for_each(|waiter| turn.answers.fail(waiter.to, Outcome::Unknown));
        (replica.holding, self.by_group[replica.group.0 as usize]) = (Holding::Retired, None);
        for list in
            [&mut self.dirty, &mut self.waiting, &mut self.overdue, &mut self.worked, &mut self.posting.due]
        {
            list.retain(|other| *other != number);
        }
        self.retired.push_back((turn.now + RETIRED_FOR, number));
        self.list_live();
    }

    /// Destroys the oldest retired replica, if no job names it any more. `is_stored` tells that of the store's jobs. The files of
    /// the returned group may go once the log's open batch is durable.
    pub(in crate::shard) fn destroy_retired<D: Disk>(
        &mut self,
        turn: &Turn,
        log: &mut ShardLog<D>,
        is_stored: impl FnOnce(usize) -> bool,
    ) -> Option<(usize, GroupId)> {
        let (from, number) = *self.retired.front()?;
        let replica = &self.replicas[number];
        let is_named =
            replica.is_busy() || replica.has_writes() || log.is_loading_for(number) || !is_stored(number);
        if turn.now < from || is_named || !log.has_room() {
            return None;
        }
        // A start that knew neither the data nor the retirement would make an empty replica.
        turn.settings.data_dir.store_table(&self.table).ok()?;
        runtime::mark!("table.destroyed");
        let group = replica.group;
        log.lose(group, Index::ZERO);
        let empty = starting::restored(RecoveredGroup::default(), &[], false);
        let raft = Raft::new(&self.raft_settings, group, false, empty, turn.now);
        let mut husk =
            Replica::new(group, raft, self.new_machine(group), Rc::<Config>::default(), turn.pulse.clone());
        husk.holding = Holding::Retired;
        self.replicas[number] = husk;
        self.retired.pop_front();
        self.vacant.push(number);
        Some((number, group))
    }
}
