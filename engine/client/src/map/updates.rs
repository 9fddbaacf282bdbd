//! A watch that begins at a cursor.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt, TryFutureExt, TryStreamExt};
use machine::call::changes::Written;
use machine::{Key, Marks, Table};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::keys::DATA;
use super::leases::Floor;
use super::ranges::following::follow;
use super::{Change, Cursor, Map, MapError, MapMachine};
use crate::group::{Event, Handle};

/// What one commit has changed under the prefix of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Update {
    /// The moment behind it, where another watch can go on.
    pub cursor: Cursor,
    /// The large ranges that were deleted first, each from a key up to and without another. `None`: all keys that follow. They may
    /// reach beyond the prefix. The keys of small ranges are among the changes.
    pub cleared: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// Keys in their order, each with its new value.
    pub changes: Vec<Change>,
}

impl Update {
    /// The changes to one table.
    ///
    /// # Errors
    /// [`MapError::Row`]. [`MapError::RangeDeleted`] while `cleared` has a part of the table, so that no program overlooks it.
    pub fn rows<K: Key, V: Serialize + DeserializeOwned>(
        &self,
        table: Table<K, V>,
    ) -> Result<Vec<(K, Option<V>)>, MapError> {
        let prefix = table.encode_prefix(&());
        if self.cleared.iter().any(|(start, end)| Written::Cleared(start, end.as_deref()).concerns(&prefix)) {
            return Err(MapError::RangeDeleted);
        }
        let rows = self.changes.iter().filter(|(key, _)| key.starts_with(&prefix));
        rows.map(|(key, value)| {
            Ok((
                table.decode_key(key)?,
                value.as_deref().map(|value| table.decode_value_of(key, value)).transpose()?,
            ))
        })
        .collect()
    }

    fn of(floor: u64, (Event { revision, cleared, changes }, marks): (Event, Option<Marks>)) -> Update {
        let of_program = |key: Vec<u8>| key.strip_prefix(&[DATA]).map(<[u8]>::to_vec);
        Update {
            cursor: Cursor {
                floor,
                revision: if marks.is_some() { 0 } else { revision },
                marks: marks.unwrap_or_default(),
            },
            cleared: cleared
                .into_iter()
                .filter_map(|(start, end)| Some((of_program(start)?, end.and_then(of_program))))
                .collect(),
            changes: changes.into_iter().filter_map(|(key, value)| Some((of_program(key)?, value))).collect(),
        }
    }
}

/// Every change under a prefix, once and in order, as a `Stream`. It waits through changes of leader, and ends after its first error.
pub struct Updates(Result<BoxStream<'static, Result<Update, MapError>>, MapError>);

impl Map {
    /// Watches the keys with a prefix from the cursor of a snapshot or an update. A cursor from before a restore gives
    /// [`MapError::OtherCluster`].
    pub fn watch_from(&self, prefix: impl AsRef<[u8]>, cursor: &Cursor) -> Updates {
        if let [(_, group)] = self.ranges() {
            return Updates::new(group.clone(), prefix.as_ref(), cursor);
        }
        let (prefix, cursor) = (prefix.as_ref().to_vec(), cursor.clone());
        let updates = self.whole().map_ok(move |group| Updates::new(group, &prefix, &cursor));
        Updates(Ok(updates.try_flatten_stream().boxed()))
    }
}

impl Updates {
    pub(super) fn new(
        group: Handle<MapMachine>,
        prefix: &[u8],
        &Cursor { floor, revision, ref marks }: &Cursor,
    ) -> Updates {
        let events = follow(&group, prefix, revision, marks);
        let checked = async move {
            loop {
                match Floor::read(&group).await {
                    Ok(now) if now.token(0) == floor => {
                        return Ok(events.map(move |event| Ok(Update::of(floor, event?))));
                    }
                    Ok(_) => return Err(MapError::OtherCluster),
                    Err(error) if error.is_retryable() => group.group().tasks().back_off().await,
                    Err(error) => return Err(error),
                }
            }
        };
        Updates(Ok(stream::once(checked).try_flatten().boxed()))
    }

    /// The next update. A future that is dropped loses none.
    ///
    /// # Errors
    /// [`MapError`], now and in every later call.
    pub async fn recv(&mut self) -> Result<Update, MapError> {
        self.0.as_ref().map_err(MapError::clone)?;
        self.next().await.expect("the stream ends only after an error")
    }
}

impl Stream for Updates {
    type Item = Result<Update, MapError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Ok(updates) = &mut self.0 else { return Poll::Ready(None) };
        let next = ready!(updates.poll_next_unpin(context));
        Poll::Ready(next.map(|update| update.inspect_err(|error| self.0 = Err(error.clone()))))
    }
}

impl std::fmt::Debug for Updates {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Updates").field("ended", &self.0.as_ref().err()).finish_non_exhaustive()
    }
}
