//! Calls through the library, to a simulated node whose groups are machines of two functions.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use raft::{GroupId, Time};
use runtime::Disk;
use serde::de::DeserializeOwned;

use super::Node;
use crate::base::completion::completion;
use crate::ordered::Machine;
use crate::ordered::adapter::{encode, encode_query};
use crate::request::{Kind, Outcome};
use crate::shard::message::ShardMessage;

const PATIENCE: Duration = Duration::from_secs(2);

/// An answer on its way; `None`: an error, or the node has ended.
pub type Pending<T> = Pin<Box<dyn Future<Output = Option<T>>>>;

impl<D: Disk> Node<D> {
    /// Proposes a command at the node's time `now`.
    pub fn propose<M: Machine>(&self, now: Time, group: GroupId, command: &M::Command) -> Pending<M::Reply> {
        self.call(now, group, Kind::Write, encode::<M>(command))
    }

    /// Asks a group, linearizably.
    pub fn query<M: Machine>(&self, now: Time, group: GroupId, query: &M::Query) -> Pending<M::Answer> {
        self.call(now, group, Kind::Read, encode_query::<M>(query))
    }

    /// Asks this node's replica as it is, behind the back of its shard.
    pub fn inspect<M: Machine>(&mut self, group: GroupId, query: &M::Query) -> Option<M::Answer> {
        let mut answer = Vec::new();
        self.machine(self.shard_of(group)?, group)?.query(&encode_query::<M>(query), true, &mut answer);
        postcard::from_bytes(&answer).ok()
    }

    fn shard_of(&self, group: GroupId) -> Option<u16> {
        (0..self.shards()).find(|shard| self.raft(*shard, group).is_some())
    }

    fn call<T: DeserializeOwned>(&self, now: Time, group: GroupId, kind: Kind, bytes: Vec<u8>) -> Pending<T> {
        let (completer, answer) = completion();
        if let Some(shard) = self.shard_of(group) {
            let call = ShardMessage::Call { group, kind, deadline: now + PATIENCE, bytes, completer };
            let _full = self.senders[usize::from(shard)].try_send(call);
        }
        Box::pin(async move {
            let (_, bytes) = answer.await.filter(|(outcome, _)| *outcome == Outcome::Done)?;
            Some(postcard::from_bytes(&bytes).expect("an answer is of the machine's type"))
        })
    }
}
