//! Calls through the library, to a simulated node whose groups are machines of two functions.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use raft::{GroupId, Time};
use runtime::Disk;
use serde::de::DeserializeOwned;

use super::Node;
use crate::directory::Directory;
use crate::request::calls::Call;
use crate::request::{Kind, Outcome};
use crate::shard::message::ShardMessage;
use machine::Machine;
use machine::call::completion::completion;
use machine::call::request;
use machine::format::Format::Postcard;

const TIMEOUT: Duration = Duration::from_secs(2);

const PLAIN: &str = "postcard holds the types of a simulation";

/// An answer on its way; `None`: an error, or the node has ended.
pub type Pending<T> = Pin<Box<dyn Future<Output = Option<T>>>>;

impl<D: Disk> Node<D> {
    /// The state that its shards share, with their queues of calls.
    pub fn directory(&self) -> &std::sync::Arc<Directory> {
        &self.directory
    }

    /// Gives the shards the calls that wait in their queues, whatever the real clock has made of their deadlines.
    pub fn take_calls(&self, now: Time) {
        for (shard, sender) in self.directory.shards.iter().zip(&self.senders) {
            shard.calls.take((Time(0), Time(0)), usize::MAX, usize::MAX, |call| {
                let _full =
                    sender.try_send(ShardMessage::Call(Call { deadline: now + call.timeout, ..call }));
            });
        }
    }

    /// Proposes a command in the form of release 0.2.0, at the node's time `now`.
    pub fn propose<M: Machine>(&self, now: Time, group: GroupId, command: &M::Command) -> Pending<M::Reply> {
        self.call(now, group, Kind::Write, request::command::<M>(Postcard, command).expect(PLAIN))
    }

    /// Asks a group, linearizably.
    pub fn query<M: Machine>(&self, now: Time, group: GroupId, query: &M::Query) -> Pending<M::Answer> {
        self.call(now, group, Kind::Read, request::query::<M>(Postcard, query).expect(PLAIN))
    }

    /// Asks this node's replica as it is, behind the back of its shard.
    pub fn inspect<M: Machine>(&mut self, group: GroupId, query: &M::Query) -> Option<M::Answer> {
        let mut answer = Vec::new();
        self.machine(self.shard_of(group)?, group)?.query(
            &request::query::<M>(Postcard, query).expect(PLAIN),
            true,
            &mut answer,
        );
        Postcard.decode(&answer).ok()
    }

    fn shard_of(&self, group: GroupId) -> Option<u16> {
        (0..self.shards()).find(|shard| self.raft(*shard, group).is_some())
    }

    fn call<T: DeserializeOwned>(&self, now: Time, group: GroupId, kind: Kind, bytes: Vec<u8>) -> Pending<T> {
        let (completer, answer) = completion();
        if let Some(shard) = self.shard_of(group) {
            let call = ShardMessage::Call(Call {
                version: net::ranges::RangeVersion::FIRST,
                group,
                kind,
                bytes,
                fallback: None,
                files: None,
                is_urgent: false,
                deadline: now + TIMEOUT,
                timeout: TIMEOUT,
                completer,
            });
            let _full = self.senders[usize::from(shard)].try_send(call);
        }
        Box::pin(async move {
            let (_, bytes) = answer.await.filter(|(outcome, _)| *outcome == Outcome::Done)?;
            Some(Postcard.decode(&bytes).expect("an answer is of the machine's type"))
        })
    }
}
