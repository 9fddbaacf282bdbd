//! How a replica of the map offers [read snapshots](ReadSnapshots), and answers the queries about them.

use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;
use std::sync::Arc;

use machine::Machine;
use machine::call::reading::{Disk, Hold, RangeState, SnapshotQuery, Unread, floor_of};
use machine::call::reply;
use machine::format::Format::Named;
use machine::run::Runner;
use snapshot::{Layers, Store};

use super::Range;
use crate::app::{OnShard, ReadSnapshots};

/// A replica's side of its group's snapshots.
pub(super) struct Offers {
    shared: Arc<ReadSnapshots>,
    /// The holds of the present keys. A query cannot seal the memtable, so that is done before the keys change.
    promised: RefCell<Vec<Hold>>,
    count: Cell<u64>,
}

/// The revision of a replica, and how it stands as a range.
fn moment_of(runner: &Runner<impl Machine>, range: Option<&Range>) -> (u64, RangeState) {
    let has_prepared = range.is_some_and(|range| range.ledger.prepared().next().is_some());
    let version = runner.growth().map_or(0, |growth| growth.version);
    (*runner.revisions().end(), RangeState { version, has_prepared })
}

impl Offers {
    pub(super) fn new(shared: Arc<ReadSnapshots>) -> Offers {
        Offers { shared, promised: RefCell::default(), count: Cell::new(0) }
    }

    /// Takes the snapshots that cannot wait for the next entry.
    #[inline]
    pub(super) fn before_entry(
        &mut self,
        store: &mut Store,
        runner: &Runner<impl Machine>,
        range: Option<&Range>,
    ) {
        if !self.promised.get_mut().is_empty() {
            self.shared.hold(store, moment_of(runner, range), self.promised.take());
        }
        if self.shared.is_awaited(*runner.revisions().end()) {
            self.shared.offer(store, moment_of(runner, range));
        }
    }

    pub(super) fn end_turn(
        &mut self,
        store: &mut Store,
        runner: &Runner<impl Machine>,
        range: Option<&Range>,
    ) {
        self.before_entry(store, runner, range);
        if self.shared.is_demanded() {
            self.shared.offer(store, moment_of(runner, range));
        }
    }

    /// Appends the answer to a query, unless blocks are missing. The store has the keys of all these `revisions`.
    pub(super) fn answer(
        &self,
        store: &Store,
        revisions: RangeInclusive<u64>,
        query: SnapshotQuery,
        out: &mut Vec<u8>,
    ) {
        let revision = *revisions.end();
        match query {
            SnapshotQuery::Revision => reply::encode(Named, revision, &(), out),
            SnapshotQuery::Open => {
                let Ok(floor) = floor_of(&OnShard(store.layers(), store.on_miss()), Disk::Avoid) else {
                    return;
                };
                let hold = Hold { floor, revision, number: self.count.replace(self.count.get() + 1) };
                self.promised.borrow_mut().push(hold);
                reply::encode(Named, revision, &hold, out);
            }
            SnapshotQuery::Read(hold, reading) => {
                let read = |layers: Layers<'_>| {
                    let keys = OnShard(layers, store.on_miss());
                    if floor_of(&keys, Disk::Avoid)? == hold.floor {
                        reading.answer(&keys, Disk::Avoid)
                    } else {
                        Err(Unread::Gone)
                    }
                };
                let page = match self.shared.held(hold) {
                    Some(snapshot) if !runtime::mutant!("map.leader_reads_present") => snapshot.read(read),
                    // A new leader takes a snapshot over if nothing has changed since.
                    _ if revisions.contains(&hold.revision)
                        || runtime::mutant!("map.leader_reads_present") =>
                    {
                        read(store.layers()).inspect(|_| self.promised.borrow_mut().push(hold))
                    }
                    _ => Err(Unread::Gone),
                };
                reply::encode(Named, revision, &page.ok(), out);
            }
            SnapshotQuery::Close(hold) => {
                self.shared.release(hold);
                reply::encode(Named, revision, &(), out);
            }
        }
    }
}
