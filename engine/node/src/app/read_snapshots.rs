//! The read snapshots of one group on one node: the callers that wait for one, and the bounds on those that are open.
//!
//! A caller in this process gets the snapshot itself. For any other caller the leader *holds* it, and answers its reads.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use crossbeam_utils::sync::ShardedLock;
use machine::Ends;
use machine::call::completion::{Completer, Completion, completion};
use machine::call::reading::{
    Course, Disk, Hold, LocalSnapshot, Offered, RangeState, Readable, Unread, Visit,
};
use raft::Time;
use smallvec::SmallVec;
use snapshot::{Footprint, Layers, OnMiss, ReadSnapshot, Store};

/// The most revisions of a group that are open on a node.
const OPEN_SNAPSHOTS_MAX: usize = 4096;
/// The most snapshots that a leader holds for other processes.
const HOLDS_MAX: usize = 65_536;
/// It lets one go that was not read for this long, since its process may have ended.
const HOLD_TIMEOUT: Duration = Duration::from_secs(60);
/// The most offers that are kept for the callers which [need each](Offered::Each).
const KEPT_OFFERS_MAX: usize = 64;
/// A caller turns to the leader if the replica has not reached its revision after this time.
const LAG_TIMEOUT: Duration = Duration::from_millis(500);

/// The revision of a store, and how its range stands.
pub(crate) type Moment = (u64, RangeState);

/// A snapshot that its shard can revoke.
pub(crate) struct Revocable {
    revision: u64,
    range: RangeState,
    /// Why it has ended. It keeps new readers away, so that the shard soon finds the lock free.
    end: OnceLock<Unread>,
    keys: ShardedLock<Option<ReadSnapshot>>,
}

impl Revocable {
    #[inline]
    pub(crate) fn read<T>(&self, read: impl FnOnce(Layers<'_>) -> Result<T, Unread>) -> Result<T, Unread> {
        let keys = self.end.get().is_none().then(|| self.keys.read().ok()).flatten();
        let layers = keys.as_deref().and_then(Option::as_ref).map(ReadSnapshot::layers);
        read(layers.ok_or_else(|| self.end.get().copied().unwrap_or(Unread::Gone))?)
    }

    /// False: a reader still has its keys.
    fn revoke(&self, cause: Unread) -> bool {
        self.end.get_or_init(|| cause);
        self.keys.try_write().map(|mut keys| *keys = None).is_ok()
    }
}

fn on_miss(disk: Disk) -> OnMiss<'static> {
    if disk == Disk::Wait { OnMiss::Load } else { OnMiss::Fail }
}

impl Readable for Revocable {
    fn get(&self, key: &[u8], disk: Disk, look: &mut dyn FnMut(&[u8])) -> Result<(), Unread> {
        self.read(|layers| layers.get(key, on_miss(disk), look))
    }

    fn walk(&self, ends: Ends<'_>, course: Course, disk: Disk, visit: &mut dyn Visit) -> Result<(), Unread> {
        self.read(|layers| layers.walk(ends, course, on_miss(disk), visit))
    }

    fn range(&self) -> RangeState {
        self.range
    }
}

/// Layers that a query reads. The shard decides about the disk.
pub(crate) struct OnShard<'s>(pub(crate) Layers<'s>, pub(crate) OnMiss<'s>);

impl Readable for OnShard<'_> {
    fn get(&self, key: &[u8], _: Disk, look: &mut dyn FnMut(&[u8])) -> Result<(), Unread> {
        self.0.get(key, self.1, look)
    }

    fn walk(&self, ends: Ends<'_>, course: Course, _: Disk, visit: &mut dyn Visit) -> Result<(), Unread> {
        self.0.walk(ends, course, self.1, visit)
    }
}

/// The snapshots of a group. They outlive the replacement of its store.
#[derive(Default)]
pub struct ReadSnapshots {
    /// The number of [demands](Demand).
    demands: AtomicUsize,
    /// One more than the lowest revision that a caller waits for, or 0.
    awaited: AtomicU64,
    /// A caller has begun to wait since the shard has looked.
    needs_visit: AtomicBool,
    callers: Mutex<Callers>,
    open: Mutex<Open>,
}

#[derive(Default)]
struct Callers {
    /// The newest snapshots, oldest first, while there is demand.
    offered: VecDeque<Arc<Revocable>>,
    /// The demands that need [each](Offered::Each) of them.
    keepers: usize,
    /// Each with its revision, and the first review that has seen it.
    waiting: Vec<(u64, Option<Time>, Completer<LocalSnapshot>)>,
    is_closed: bool,
}

#[derive(Default)]
struct Open {
    /// The time of the last review.
    now: Time,
    /// Oldest first, each with the time at which it was taken.
    all: Vec<(Weak<Revocable>, Time)>,
    /// The same for the groups that are retired.
    inherited: Vec<(Weak<Revocable>, Time)>,
    /// By revision and number, each with the time of its last read.
    holds: BTreeMap<(u64, u64), (Arc<Revocable>, Time)>,
}

/// What the snapshots of a group may keep beside its store.
#[derive(Clone, Copy)]
pub(crate) struct Bounds {
    pub(crate) memory_bytes: u64,
    pub(crate) disk_bytes: u64,
}

/// What a review has found.
#[derive(Default)]
pub(crate) struct Reviewed {
    pub(crate) open: u64,
    pub(crate) oldest: Duration,
    pub(crate) memory_bytes: u64,
    pub(crate) disk_bytes: u64,
    pub(crate) revoked: u64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A caller is about to take a snapshot. Meanwhile the replica offers one after each turn, so that it is there with the leader's answer.
pub struct Demand(Arc<ReadSnapshots>, Offered);

impl Demand {
    /// The first offered snapshot of this revision or a later one. `wake` has the shard take a turn. There is none if the replica lags or is gone.
    pub fn at_least(&self, revision: u64, wake: impl FnOnce()) -> Completion<LocalSnapshot> {
        let ((caller, snapshot), mut callers) = (completion::<LocalSnapshot>(), lock(&self.0.callers));
        let revision = if runtime::mutant!("map.snapshot_not_awaited") { 0 } else { revision };
        let older = if self.1 == Offered::Each { 0 } else { callers.offered.len().saturating_sub(1) };
        match callers.offered.range(older..).find(|offered| offered.revision >= revision) {
            Some(offered) => caller.complete((offered.revision, offered.clone())),
            None if callers.is_closed => {}
            None => {
                callers.waiting.push((revision, None, caller));
                let lowest = self.0.awaited.load(SeqCst).wrapping_sub(1).min(revision);
                self.0.awaited.store(lowest + 1, SeqCst);
                self.0.needs_visit.store(true, SeqCst);
                drop(callers);
                wake();
            }
        }
        snapshot
    }
}

impl Drop for Demand {
    fn drop(&mut self) {
        if self.1 == Offered::Each {
            let keepers = &mut lock(&self.0.callers).keepers;
            *keepers = keepers.saturating_sub(1);
        }
        if self.0.demands.fetch_sub(1, SeqCst) == 1 {
            let _dropped_without_the_lock = std::mem::take(&mut lock(&self.0.callers).offered);
        }
    }
}

impl ReadSnapshots {
    /// Announces a caller.
    pub fn demand(self: &Arc<Self>, offered: Offered) -> Demand {
        if offered == Offered::Each {
            lock(&self.callers).keepers += 1;
        }
        self.demands.fetch_add(1, SeqCst);
        Demand(Arc::clone(self), offered)
    }

    /// Whether the replica is to be visited in this turn, even if it is idle.
    pub fn take_visit(&self) -> bool {
        self.needs_visit.load(SeqCst) && self.needs_visit.swap(false, SeqCst)
    }

    pub(crate) fn is_demanded(&self) -> bool {
        self.demands.load(SeqCst) > 0
    }

    /// Whether a caller waits for this revision or an earlier one.
    pub(crate) fn is_awaited(&self, revision: u64) -> bool {
        self.awaited.load(SeqCst).wrapping_sub(1) <= revision
    }

    /// The snapshot of a store that is at this revision.
    fn take(&self, store: &mut Store, (revision, range): Moment) -> Arc<Revocable> {
        let Open { now, all, .. } = &mut *lock(&self.open);
        let newest = all.last().and_then(|(snapshot, _)| snapshot.upgrade());
        newest.filter(|newest| newest.revision == revision && newest.end.get().is_none()).unwrap_or_else(
            || {
                let new = Arc::new(Revocable {
                    revision,
                    range,
                    end: OnceLock::new(),
                    keys: store.read_snapshot().into(),
                });
                all.push((Arc::downgrade(&new), *now));
                new
            },
        )
    }

    /// Gives the callers a snapshot of a store that is at this revision.
    pub(crate) fn offer(&self, store: &mut Store, moment @ (revision, _): Moment) {
        let (snapshot, mut callers) = (self.take(store, moment), lock(&self.callers));
        let served = Vec::from_iter(callers.waiting.extract_if(.., |(wanted, ..)| *wanted <= revision));
        self.awaited.store(callers.waiting.iter().map(|(wanted, ..)| wanted + 1).min().unwrap_or(0), SeqCst);
        let Callers { offered, keepers, .. } = &mut *callers;
        offered.retain(|other| other.revision != revision);
        let kept = if *keepers > 0 && self.is_demanded() { KEPT_OFFERS_MAX } else { 0 };
        let _older = SmallVec::<_, 1>::from_iter(offered.drain(..offered.len().saturating_sub(kept)));
        offered.extend(self.is_demanded().then(|| Arc::clone(&snapshot)));
        drop(callers);
        served.into_iter().for_each(|(.., caller)| caller.complete((revision, snapshot.clone())));
    }

    /// Holds the present keys of a store for these callers.
    pub(crate) fn hold(&self, store: &mut Store, moment: Moment, holds: Vec<Hold>) {
        let (snapshot, mut open) = (self.take(store, moment), lock(&self.open));
        let now = open.now;
        open.holds.extend(
            holds.into_iter().map(|hold| ((hold.revision, hold.number), (Arc::clone(&snapshot), now))),
        );
        while open.holds.len() > HOLDS_MAX {
            open.holds.pop_first();
        }
    }

    /// The snapshot of a caller that reads.
    pub(crate) fn held(&self, hold: Hold) -> Option<Arc<Revocable>> {
        let Open { now, holds, .. } = &mut *lock(&self.open);
        let (snapshot, read_at) = holds.get_mut(&(hold.revision, hold.number))?;
        *read_at = *now;
        Some(Arc::clone(snapshot))
    }

    /// Ends a hold, and returns its snapshot. A caller in this process thus takes it over.
    pub fn release(&self, hold: Hold) -> Option<LocalSnapshot> {
        let (snapshot, _) = lock(&self.open).holds.remove(&(hold.revision, hold.number))?;
        Some((hold.revision, snapshot))
    }

    pub(crate) fn is_any_open(&self) -> bool {
        let open = lock(&self.open);
        !open.all.is_empty() || !open.inherited.is_empty()
    }

    /// Has the open snapshots of a retired group count towards its own bounds.
    pub(crate) fn inherit(&self, retired: &ReadSnapshots) {
        let Open { all, .. } = std::mem::take(&mut *lock(&retired.open));
        lock(&self.open).inherited.extend(all);
    }

    /// Ends the waits and holds whose time is up, and revokes the oldest snapshots beyond the bounds. The footprint leaves out the
    /// store. While that is out of reach, the newest snapshot stands for it.
    pub(crate) fn review(&self, now: Time, mut footprint: Option<Footprint>, bounds: Bounds) -> Reviewed {
        let is_late =
            |(_, since, _): &mut (_, Option<Time>, _)| now >= *since.get_or_insert(now) + LAG_TIMEOUT;
        let _late = Vec::from_iter(lock(&self.callers).waiting.extract_if(.., is_late));
        let (mut open, mut found) = (lock(&self.open), Reviewed::default());
        open.now = now;
        open.holds.retain(|_, (_, read_at)| now < *read_at + HOLD_TIMEOUT);
        let Open { all, inherited, .. } = &mut *open;
        for (weak, taken_at) in inherited.iter_mut().chain(&mut *all).rev() {
            let Some(snapshot) = weak.upgrade() else { continue };
            let sums = snapshot.read(|layers| {
                let footprint = footprint.get_or_insert_with(|| Footprint::beside(layers));
                footprint.add(layers);
                Ok((footprint.memory_bytes, footprint.disk_bytes))
            });
            match sums {
                Ok((memory_bytes, disk_bytes))
                    if memory_bytes <= bounds.memory_bytes
                        && disk_bytes <= bounds.disk_bytes
                        && found.open < OPEN_SNAPSHOTS_MAX as u64 =>
                {
                    found = Reviewed {
                        open: found.open + 1,
                        oldest: now.saturating_sub(*taken_at),
                        memory_bytes,
                        disk_bytes,
                        ..found
                    }
                }
                _ if snapshot.revoke(Unread::Revoked) => {
                    (*weak, found.revoked) = (Weak::new(), found.revoked + 1)
                }
                _ => {}
            }
        }
        [all, inherited]
            .into_iter()
            .for_each(|some| some.retain(|(snapshot, _)| snapshot.strong_count() > 0));
        found
    }

    /// Gives no further snapshots, also to the callers that wait.
    pub(crate) fn end_offers(&self) {
        let _callers =
            std::mem::replace(&mut *lock(&self.callers), Callers { is_closed: true, ..Callers::default() });
    }

    /// Revokes all snapshots, and gives no further ones.
    pub fn close(&self) {
        self.end_offers();
        let open = std::mem::take(&mut *lock(&self.open));
        open.all
            .iter()
            .chain(&open.inherited)
            .filter_map(|(snapshot, _)| snapshot.upgrade())
            .for_each(|snapshot| _ = snapshot.revoke(Unread::Gone));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AMPLE: Bounds = Bounds { memory_bytes: u64::MAX, disk_bytes: u64::MAX };

    fn at(revision: u64) -> Moment {
        (revision, RangeState::default())
    }

    fn store(bytes: usize) -> Store {
        let mut store = Store::new(0);
        store.allow_snapshots();
        store.put(b"key", (&vec![1; bytes], b""), |_| ());
        store
    }

    #[test]
    fn the_snapshots_of_a_retired_group_count_as_those_of_its_heir() {
        let [heir, retired] = [(); 2].map(|()| ReadSnapshots::default());
        let old = retired.take(&mut store(3000), at(1));
        heir.inherit(&retired);
        assert!(!Arc::ptr_eq(&old, &heir.take(&mut store(1), at(1))));
        let review =
            |memory_bytes| heir.review(Time(0), Some(Footprint::default()), Bounds { memory_bytes, ..AMPLE });
        assert_eq!([u64::MAX, 2500].map(review).map(|found| (found.open, found.revoked)), [(1, 0), (0, 1)]);
    }

    #[test]
    fn only_a_caller_that_needs_each_offer_gets_an_older_one() {
        let snapshots = Arc::new(ReadSnapshots::default());
        let demands = [Offered::Each, Offered::Latest].map(|offered| snapshots.demand(offered));
        (1..4).for_each(|revision| snapshots.offer(&mut store(1), at(revision)));
        assert_eq!(demands.each_ref().map(|own| own.at_least(2, || {}).wait().unwrap().0), [2, 3]);
        drop(demands);
        assert_eq!(snapshots.review(Time(0), None, AMPLE).open, 0);
    }

    #[test]
    fn the_oldest_snapshots_are_revoked_beyond_the_bounds_and_others_outlive_their_store() {
        let (snapshots, mut present) = (ReadSnapshots::default(), store(9000));
        let mut all = Vec::from_iter((1..4).map(|revision| snapshots.take(&mut store(1000), at(revision))));
        all.push(snapshots.take(&mut present, at(4)));
        let found = snapshots.review(
            Time(9),
            Some(Footprint::beside(present.layers())),
            Bounds { memory_bytes: 2500, ..AMPLE },
        );
        let reads = all.iter().map(|snapshot| snapshot.get(b"key", Disk::Avoid, &mut |_| {}));
        assert!(
            reads.eq([Err(Unread::Revoked), Ok(()), Ok(()), Ok(())]) && (found.open, found.revoked) == (3, 1)
        );
        all.extend((5..5000).map(|revision| snapshots.take(&mut present, at(revision))));
        assert_eq!(snapshots.review(Time(9), None, AMPLE).open, OPEN_SNAPSHOTS_MAX as u64);
    }

    #[test]
    fn a_retired_range_ends_the_waits_and_leaves_its_snapshots_readable() {
        let snapshots = Arc::<ReadSnapshots>::default();
        let [served, late] =
            [5, 6].map(|revision| snapshots.demand(Offered::Latest).at_least(revision, || {}));
        snapshots.offer(&mut store(1), at(5));
        snapshots.end_offers();
        assert!(
            late.wait().is_none() && snapshots.demand(Offered::Latest).at_least(0, || {}).wait().is_none()
        );
        assert_eq!(served.wait().unwrap().1.get(b"key", Disk::Avoid, &mut |_| {}), Ok(()));
    }

    #[test]
    fn an_unused_hold_ends_and_so_does_the_wait_for_a_lagging_replica() {
        let snapshots = Arc::<ReadSnapshots>::default();
        let holds = [0, 1].map(|number| Hold { floor: 0, revision: 5, number });
        snapshots.hold(&mut store(1), at(5), holds.into());
        let [served, late] =
            [5, 6].map(|revision| snapshots.demand(Offered::Latest).at_least(revision, || {}));
        snapshots.offer(&mut store(1), at(5));
        for now in [Time(1), Time(0) + HOLD_TIMEOUT] {
            snapshots.review(now, None, AMPLE);
            assert!(snapshots.held(holds[0]).is_some());
        }
        assert!(snapshots.held(holds[1]).is_none() && served.wait().is_some() && late.wait().is_none());
    }
}
