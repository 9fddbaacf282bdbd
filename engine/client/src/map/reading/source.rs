//! Where a snapshot is read: in this process, or at the leader.

use std::sync::Arc;

use machine::call::reading::{
    Disk, Hold, PAGE_BYTES, PAGE_KEYS, Page, Readable, Reading, Row, SnapshotQuery, Unread, floor_of, split,
};
use machine::{Key, MISSING, Marks, Span, UNDATED};
use serde_bytes::ByteBuf;

use super::Cursor;
use super::cut::{Cut, Scope};
use crate::error::QueryError;
use crate::group::Handle;
use crate::link::blocking::{may_block, offload};
use crate::map::keys::revision_key;
use crate::map::{Expiry, MapError, MapMachine, Router, wrong_answer};

/// A stale snapshot waits this often for a busy replica, since there may be no leader to turn to.
const STALE_WAITS: u32 = 60;

pub(super) type LocalKeys = Arc<dyn Readable + Send + Sync>;

/// The value of a key, and its revision.
pub(in crate::map) type Dated = (Option<Vec<u8>>, u64);

/// Whether a snapshot must have every write that was acknowledged before it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::map) enum Age {
    Fresh,
    Any,
}

/// One snapshot. Its keys are those of the machine.
pub(in crate::map) struct Source {
    pub(in crate::map) group: Handle<MapMachine>,
    place: Place,
}

enum Place {
    /// With its floor and its revision.
    Here(LocalKeys, u64, u64),
    Leader(Hold),
    Ranges(Arc<Cut>),
}

/// Runs a read on this thread, or on another if it needs the disk and this one belongs to an executor.
pub(super) async fn locally<T: Send + 'static>(
    group: &Handle<MapMachine>,
    keys: &LocalKeys,
    read: impl Fn(&dyn Readable, Disk) -> Result<T, Unread> + Send + 'static,
) -> Result<T, MapError> {
    let result = match read(&**keys, if may_block() { Disk::Wait } else { Disk::Avoid }) {
        Err(Unread::NotYet) if group.group().tasks().is_real() => {
            let keys = Arc::clone(keys);
            offload(move || read(&*keys, Disk::Wait)).await.unwrap_or(Err(Unread::Gone))
        }
        Err(Unread::NotYet) => read(&**keys, Disk::Wait),
        result => result,
    };
    result.map_err(|cause| {
        MapError::Expired(if cause == Unread::Revoked { Expiry::Revoked } else { Expiry::Stopped })
    })
}

/// The value of a key in a local snapshot, unless that needs the disk.
#[inline]
pub(super) fn get_now(keys: &LocalKeys, key: &[u8]) -> Option<Dated> {
    let mut found = (None, MISSING);
    let mut look = |stored: &[u8]| {
        let (revision, value) = split(stored);
        found = (Some(value.to_vec()), revision);
    };
    keys.get(key, Disk::Avoid, &mut look).ok().map(|()| found)
}

impl Source {
    pub(in crate::map) async fn open(
        group: Handle<MapMachine>,
        age: Age,
        scope: Scope,
    ) -> Result<Source, MapError> {
        // A replica that lags has only the keys of its own group.
        let age = if age == Age::Any && !Router::has_grown(group.group()) { Age::Any } else { Age::Fresh };
        loop {
            if let Some(router) = Router::of(group.group()).filter(|router| !router.routes().is_unchanged()) {
                let cut = Cut::open((group.clone(), router.clone()), scope).await?;
                return Ok(Source { place: Place::Ranges(cut.into()), group });
            }
            match Source::open_whole(&group, age).await {
                Err(MapError::Read(QueryError::SeveralRanges)) => {}
                place => return Ok(Source { place: place?, group }),
            }
        }
    }

    pub(in crate::map) fn cursor(&self) -> Cursor {
        match self.place {
            Place::Here(_, floor, revision) | Place::Leader(Hold { floor, revision, .. }) => {
                Cursor { floor, revision, marks: Marks::default() }
            }
            Place::Ranges(ref cut) => cut.cursor(),
        }
    }

    /// The keys whose ranges it has needed, in a growing map.
    pub(in crate::map) fn wanted(&self) -> Vec<Span> {
        if let Place::Ranges(cut) = &self.place { cut.wanted() } else { Vec::new() }
    }

    /// Opens a snapshot of a map that has never split.
    async fn open_whole(group: &Handle<MapMachine>, age: Age) -> Result<Place, MapError> {
        for _ in 0..if age == Age::Any { STALE_WAITS } else { 1 } {
            let Some(at_least) = group.group().demand_snapshot() else { break };
            let (revision, ()) = match age {
                Age::Fresh => group.ask_snapshot(&SnapshotQuery::Revision).await?.ok_or(MapError::Level)?,
                Age::Any => (0, ()),
            };
            if let Some(awaited) = at_least(revision)
                && let Some((revision, keys)) = awaited.await
            {
                if keys.range().version > 0 {
                    break;
                }
                drop(at_least);
                let floor = locally(group, &keys, floor_of).await?;
                return Ok(Place::Here(keys, floor, revision));
            }
        }
        Ok(Place::Leader(group.ask_snapshot(&SnapshotQuery::Open).await?.ok_or(MapError::Level)?.1))
    }

    pub(super) async fn read(&self, reading: Reading) -> Result<Page, MapError> {
        match &self.place {
            Place::Ranges(cut) => cut.read(reading).await,
            Place::Here(keys, ..) => {
                locally(&self.group, keys, move |keys, disk| reading.answer(keys, disk)).await
            }
            Place::Leader(hold) => {
                let answer = self.group.ask_snapshot(&SnapshotQuery::Read(*hold, reading)).await?;
                answer.and_then(|(_, page)| page).ok_or(MapError::Expired(Expiry::NotHeld))
            }
        }
    }

    /// The value of a key, if it can be had without waiting.
    #[inline]
    pub(super) fn get_now(&self, key: &[u8]) -> Option<Dated> {
        match &self.place {
            Place::Here(keys, ..) => get_now(keys, key),
            Place::Leader(_) => None,
            Place::Ranges(cut) => cut.get_now(key),
        }
    }

    pub(super) async fn get_many(&self, keys: Vec<Vec<u8>>) -> Result<Vec<Dated>, MapError> {
        let (mut found, mut count) = (Vec::with_capacity(keys.len()), PAGE_KEYS);
        while let rest @ [_, ..] = &keys[found.len()..] {
            let mut bytes = 0;
            let some = rest
                .iter()
                .take(count)
                .take_while(|key| (bytes < PAGE_BYTES).then(|| bytes += key.len()).is_some());
            let some = Vec::from_iter(some.cloned().map(ByteBuf::from));
            let (page, before) = (self.read(Reading::Keys(some)).await?, found.len());
            found.extend(
                page.rows()
                    .take(rest.len())
                    .map(|row| ((row.revision != MISSING).then(|| row.value.to_vec()), row.revision)),
            );
            // Large values fill a page early, and the keys behind them are sent in vain.
            count = Some(2 * (found.len() - before))
                .filter(|count| *count > 0)
                .ok_or_else(wrong_answer)?
                .min(PAGE_KEYS);
        }
        Ok(found)
    }

    /// Gives the undated rows of a page the revisions that the map keeps beside them.
    pub(super) async fn date(&self, page: Page) -> Result<Page, MapError> {
        let undated = page.rows().filter(|row| row.revision == UNDATED);
        let keys = Vec::from_iter(undated.map(|row| revision_key(row.key.get(1..).unwrap_or_default())));
        if keys.is_empty() {
            return Ok(page);
        }
        let (mut kept, mut rows) = (self.get_many(keys).await?.into_iter(), ByteBuf::new());
        for row in page.rows() {
            let revision =
                (row.revision == UNDATED).then(|| u64::decode(&mut &kept.next()?.0?[..])).flatten();
            Row { revision: revision.unwrap_or(row.revision), ..row }.encode(&mut rows);
        }
        Ok(Page { rows, ..page })
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        if let Place::Leader(hold) = self.place {
            drop(self.group.ask_snapshot::<()>(&SnapshotQuery::Close(hold)));
        }
    }
}
