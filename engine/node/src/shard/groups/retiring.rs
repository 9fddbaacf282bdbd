//! The end of a replica whose group has left the table, or this node.
//!
//! First it is *retired*: it gets no message, no request and no turn. Its state stays for the jobs that still name its number.
//! Then it is *destroyed*: its entries, files and memory go, and a later replica may take its number.

use std::rc::Rc;
use std::time::Duration;

use raft::{Config, GroupId, Index, Raft};
use raftlog::RecoveredGroup;
use runtime::Disk;

use super::replica::{Holding, Replica};
use super::{Groups, Output, starting};
use crate::app::Dataset;
use crate::shard::log::ShardLog;
use crate::shard::turn::Turn;

/// The least time between the two steps, in which the lists of the turns forget the replica.
const RETIRED_FOR: Duration = Duration::from_millis(300);

impl Groups {
    /// Ends the groups that the table has retired. A router first awaits the answers to its forwarded requests, whose outcomes would be
    /// unknown otherwise.
    pub(super) fn retire_groups(&mut self, turn: &mut Turn) {
        self.has_retiring = false;
        for group in self.hosted.ids() {
            if self.table.is_retired(group) && self.hosted[group].router.forwarded().awaits_answers() {
                self.has_retiring = true;
            } else if self.table.is_retired(group) {
                self.retire_group(turn, group);
            }
        }
    }

    fn retire_group(&mut self, turn: &mut Turn, group: GroupId) {
        runtime::mark!("table.retired");
        tracing::info!(%group, "is retired");
        let (replica, router) = self.parts(group);
        replica.into_iter().for_each(|replica| replica.hold_waiting(router));
        router.close(&mut turn.answers);
        self.number_of(group).into_iter().for_each(|number| self.retire(turn, number));
        self.set_share(turn, group, Dataset::default());
        self.hosted.remove(group);
        self.absent.remove(&group);
        self.dirty_absent.remove(&group);
        turn.directory.groups.retire(group);
        self.outputs.push_back(Output::Retired(group));
    }

    /// Whether a retired replica of a group is not destroyed yet. Its end takes the group's log and files with it.
    pub(super) fn has_retired(&self, group: GroupId) -> bool {
        runtime::mutant!("placing.predecessor_ignored" => return false);
        self.retired.iter().any(|(_, old)| self.replicas[*old].group() == group)
    }

    /// The first step. It ends the replica's requests.
    pub(super) fn retire(&mut self, turn: &mut Turn, number: usize) {
        self.replicas[number].retire(&mut turn.answers);
        self.dirty.remove(number);
        self.waiting.remove(number);
        for list in [&mut self.overdue, &mut self.worked, &mut self.posting.due] {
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
        let group = replica.group();
        log.lose(group, Index::ZERO);
        let empty = starting::restored(RecoveredGroup::default(), &[], false);
        let raft = Raft::new(&self.raft_settings, group, false, empty, turn.now);
        let mut husk =
            Replica::new(group, raft, self.new_machine(group), Rc::<Config>::default(), turn.pulse.clone());
        husk.set_holding(Holding::Retired, None);
        self.replicas[number] = husk;
        self.retired.pop_front();
        self.vacant.push(number);
        Some((number, group))
    }
}
