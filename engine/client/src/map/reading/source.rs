//! Where a snapshot is read: in this process, or at the leader.

use std::sync::Arc;

use machine::call::reading::{
    Disk, Hold, PAGE_BYTES, PAGE_KEYS, Page, Readable, Reading, Row, SnapshotQuery, Unread, floor_of, split,
};
use machine::{Key, MISSING, UNDATED};
use serde_bytes::ByteBuf;

use super::Cursor;
use crate::group::Handle;
use crate::link::blocking::{may_block, offload};
use crate::map::keys::revision_key;
use crate::map::{Expiry, MapError, MapMachine, wrong_answer};

/// A stale snapshot waits this often for a busy replica, since there may be no leader to turn to.
const STALE_WAITS: u32 = 60;

type LocalKeys = Arc<dyn Readable + Send + Sync>;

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
    pub(in crate::map) cursor: Cursor,
    place: Place,
}

enum Place {
    Here(LocalKeys),
    Leader(Hold),
}

/// Runs a read on this thread, or on another if it needs the disk and this one belongs to an executor.
async fn locally<T: Send + 'static>(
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

impl Source {
    pub(in crate::map) async fn open(group: Handle<MapMachine>, age: Age) -> Result<Source, MapError> {
        for _ in 0..if age == Age::Any { STALE_WAITS } else { 1 } {
            let Some(at_least) = group.group().demand_snapshot() else { break };
            let (revision, ()) = match age {
                Age::Fresh => group.ask_snapshot(&SnapshotQuery::Revision).await?.ok_or(MapError::Level)?,
                Age::Any => (0, ()),
            };
            if let Some(awaited) = at_least(revision)
                && let Some((revision, keys)) = awaited.await
            {
                drop(at_least);
                let cursor = Cursor { floor: locally(&group, &keys, floor_of).await?, revision };
                return Ok(Source { group, cursor, place: Place::Here(keys) });
            }
        }
        let (revision, hold): (_, Hold) =
            group.ask_snapshot(&SnapshotQuery::Open).await?.ok_or(MapError::Level)?;
        Ok(Source { group, cursor: Cursor { floor: hold.floor, revision }, place: Place::Leader(hold) })
    }

    pub(super) async fn read(&self, reading: Reading) -> Result<Page, MapError> {
        match &self.place {
            Place::Here(keys) => {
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
        let (Place::Here(keys), mut found) = (&self.place, (None, MISSING)) else { return None };
        let mut look = |stored: &[u8]| {
            let (revision, value) = split(stored);
            found = (Some(value.to_vec()), revision);
        };
        keys.get(key, Disk::Avoid, &mut look).ok().map(|()| found)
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
