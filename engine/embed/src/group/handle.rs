//! Typed commands and replies.

use std::future::Future;
use std::marker::PhantomData;

use serde::de::DeserializeOwned;

use crate::error::{ProposeError, QueryError};
use crate::group::Group;
use node::ordered::Machine;
use node::ordered::adapter::{encode, encode_query};

/// A handle to a group whose state is a [`Machine`]: cheap to clone, usable from any thread and any executor, on every node.
///
/// Its calls behave as those of [`Group`].
pub struct Handle<M> {
    group: Group,
    machine: PhantomData<fn() -> M>,
}

impl<M> Clone for Handle<M> {
    fn clone(&self) -> Handle<M> {
        Handle { group: self.group.clone(), machine: PhantomData }
    }
}

impl<M: Machine> Handle<M> {
    /// A group that the engine was started with `M` for.
    pub fn new(group: Group) -> Handle<M> {
        Handle { group, machine: PhantomData }
    }

    /// The group itself.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// Replicates a command and applies it. It is on its way when this returns, before the future is polled.
    ///
    /// # Errors
    /// As [`Group::propose`].
    pub fn propose(
        &self,
        command: &M::Command,
    ) -> impl Future<Output = Result<M::Reply, ProposeError>> + Send + use<M> {
        let reply = self.group.propose(encode::<M>(command));
        async move { read(&reply.await?).ok_or(ProposeError::Unknown) }
    }

    /// [`Handle::propose`] for plain threads.
    ///
    /// # Errors
    /// As [`Group::propose`].
    pub fn propose_blocking(&self, command: &M::Command) -> Result<M::Reply, ProposeError> {
        read(&self.group.propose_blocking(encode::<M>(command))?).ok_or(ProposeError::Unknown)
    }

    /// Asks the machine, linearizably.
    ///
    /// # Errors
    /// As [`Group::query`].
    pub fn query(
        &self,
        query: &M::Query,
    ) -> impl Future<Output = Result<M::Answer, QueryError>> + Send + use<M> {
        let answer = self.group.query(encode_query::<M>(query));
        async move { read(&answer.await?).ok_or(QueryError::Panicked) }
    }

    /// [`Handle::query`] for plain threads.
    ///
    /// # Errors
    /// As [`Group::query`].
    pub fn query_blocking(&self, query: &M::Query) -> Result<M::Answer, QueryError> {
        read(&self.group.query_blocking(encode_query::<M>(query))?).ok_or(QueryError::Panicked)
    }
}

/// `None`: the group has another machine, or another version of it.
fn read<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes).ok()
}
