//! Locks and elections. Each candidate has a leased key that ends with the id of its lease, and the first key of a name holds the lock.
//! A candidate watches only the key before its own, so a release wakes one of them.

use std::ops::Bound::{Excluded, Included};
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use machine::Key;

use super::command::{Clause, Commit};
use super::keys::own;
use super::leases::{Floor, Lease, grant};
use super::machine::{Found, Question};
use super::ranges::routes::HOME;
use super::{Answer, Batch, Item, Map, MapError, MapMachine, Router, bytes, wrong_answer};
use crate::error::{QueryError, WatchError};
use crate::group::{Events, Handle};

/// The keys of locks and elections stand in the map behind this prefix.
pub const LOCKS: &[u8] = machine::call::token_floor::KEY;

/// A lock that this program holds, or an election that it has won. Dropping it releases it.
#[derive(Debug)]
pub struct Lock {
    pub(super) key: Vec<u8>,
    lease: Lease,
}

/// The holder of a lock, or the winner of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// Its fencing token.
    pub token: u64,
    /// The value that it has campaigned with.
    pub value: Vec<u8>,
}

impl Lock {
    /// The fencing token, which is higher than that of every earlier holder. A holder can be paused for longer than its lease,
    /// so a resource should refuse tokens below the highest that it has seen. [`Batch::require_lock`] does the same for the map.
    pub fn token(&self) -> u64 {
        self.lease.floor.token(self.lease.id())
    }

    /// Its lease. Keys that are put with it go with the lock.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Waits until another program may have the lock: its lease is lost, its key is deleted, or the cluster is restored.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        let (queue, key) =
            (Queue { handle: self.lease.handle.clone(), prefix: Vec::new() }, self.key.clone());
        let floor = self.lease.floor.clone();
        self.lease.lost_with(async move { queue.await_removal(&key, floor).await })
    }

    /// Releases it, and says when that is done.
    pub fn unlock(self) -> Answer<()> {
        self.lease.revoke()
    }
}

impl Map {
    /// Waits for a lock, in the order of arrival. If this program dies, the lock passes on after `time`: see [`Lease`].
    /// Dropping the answer leaves the queue.
    pub fn lock(&self, name: impl AsRef<[u8]>, time: Duration) -> Answer<Lock> {
        self.campaign(name, "", time)
    }

    /// Waits until this program has won an election. That is a lock whose holder shows a value, such as its address.
    pub fn campaign(
        &self,
        name: impl AsRef<[u8]>,
        value: impl Into<Vec<u8>>,
        time: Duration,
    ) -> Answer<Lock> {
        let queue = self.queue(name.as_ref());
        let batch =
            Batch { commit: Commit::of(Clause::Grant(0)), ..Batch::new() }.put(queue.prefix.clone(), value);
        let lease = self.check(&batch).map(|group| grant(group.clone(), time, batch.commit.changes));
        Answer::new(async move {
            let lease = lease?.await?;
            let key = queue.key(lease.id());
            match select(pin!(lease.lost()), pin!(queue.await_turn(&key))).await {
                Either::Right((turn, _)) if !lease.is_lost() => turn?,
                _ => return Err(MapError::LeaseLost),
            }
            // A restored cluster may have that key for another program.
            let floor = loop {
                match Floor::read(&queue.handle).await {
                    Ok(floor) => break floor,
                    Err(error) if !lease.is_lost() => queue.back_off(error).await?,
                    Err(_) => return Err(MapError::LeaseLost),
                }
            };
            (floor == lease.floor && !lease.is_lost())
                .then_some(Lock { key, lease })
                .ok_or(MapError::LeaseLost)
        })
    }

    /// The present holder of a lock, or the winner of an election.
    pub fn holder(&self, name: impl AsRef<[u8]>) -> Answer<Option<Holder>> {
        let queue = self.queue(name.as_ref());
        Answer::new(async move { Ok(queue.first().await?.1) })
    }

    /// Waits for a holder with a higher token than `after`. With 0 that is any holder.
    pub fn next_holder(&self, name: impl AsRef<[u8]>, after: u64) -> Answer<Holder> {
        let queue = self.queue(name.as_ref());
        Answer::new(async move {
            loop {
                match queue.first().await {
                    Ok((_, Some(holder))) if holder.token > after => return Ok(holder),
                    Ok((revision, _)) => queue.await_change(&queue.prefix, revision).await?,
                    Err(error) => queue.back_off(error).await?,
                }
            }
        })
    }

    fn queue(&self, name: &[u8]) -> Queue {
        let prefix = [LOCKS, &name.to_vec().to_key()].concat();
        Queue { handle: self.group_of(&prefix).clone(), prefix }
    }
}

/// The candidates of one name.
struct Queue {
    handle: Handle<MapMachine>,
    prefix: Vec<u8>,
}

impl Queue {
    fn key(&self, lease: u64) -> Vec<u8> {
        [&self.prefix[..], &lease.to_key()].concat()
    }

    /// The first or the last candidate before the key `end`, and the revision of that answer.
    async fn before(&self, end: &[u8], is_last: bool) -> Result<(u64, Option<Item>), MapError> {
        match self
            .handle
            .read(&Question::Page(Included(bytes(self.key(0))), Excluded(bytes(end)), is_last, 1))
            .await?
        {
            (revision, Found::Page(page)) => Ok((revision, page.items().next())),
            _ => Err(wrong_answer()),
        }
    }

    async fn first(&self) -> Result<(u64, Option<Holder>), MapError> {
        let (revision, first) = self.before(&self.key(u64::MAX), false).await?;
        let floor = if first.is_some() { Floor::read(&self.handle).await? } else { Floor::default() };
        let holder = |(key, value): Item| {
            Some(Holder { token: floor.token(u64::from_key(key.strip_prefix(&*self.prefix)?)?), value })
        };
        Ok((revision, first.and_then(holder)))
    }

    async fn await_turn(&self, key: &[u8]) -> Result<(), MapError> {
        loop {
            match self.before(key, true).await {
                Ok((revision, Some((earlier, _)))) => self.await_change(&earlier, revision).await?,
                // The group's clock may have ended the lease early, and then a later candidate has had its turn.
                Ok((_, None)) => match self.handle.query(&Question::Get(bytes(key))).await {
                    Ok(Found::Value(Some(_))) => return Ok(()),
                    Ok(_) => return Err(MapError::LeaseLost),
                    Err(error) => self.back_off(error.into()).await?,
                },
                Err(error) => self.back_off(error).await?,
            }
        }
    }

    /// Waits until a key is gone, or another cluster answers. Any other error leaves the decision to the lease.
    async fn await_removal(&self, key: &[u8], floor: Floor) {
        loop {
            if Floor::read(&self.handle).await.is_ok_and(|now| now != floor) {
                return;
            }
            match self.handle.read(&Question::Get(bytes(key))).await {
                Ok((revision, Found::Value(Some(_)))) => match self.watch(key, revision).recv().await {
                    Ok(_) => continue,
                    Err(WatchError::OtherCluster) => return,
                    Err(_) => {}
                },
                Ok(_) => return,
                Err(_) => {}
            }
            self.handle.group().tasks().back_off().await;
        }
    }

    /// A spread map that has begun to grow has its locks at home.
    fn watch(&self, prefix: &[u8], after: u64) -> Events {
        let group = self.handle.group();
        let group = group.sibling(if Router::has_grown(group) { HOME } else { group.id() });
        Handle::<MapMachine>::new(group).watch(own(prefix), after)
    }

    async fn await_change(&self, prefix: &[u8], after: u64) -> Result<(), MapError> {
        match self.watch(prefix, after).recv().await {
            Ok(_) | Err(WatchError::Read(QueryError::SeveralRanges)) => Ok(()),
            // Without a history this may happen again and again.
            Err(WatchError::TooOld { .. }) => {
                self.handle.group().tasks().back_off().await;
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn back_off(&self, error: MapError) -> Result<(), MapError> {
        if !error.is_retryable() {
            return Err(error);
        }
        self.handle.group().tasks().back_off().await;
        Ok(())
    }
}
