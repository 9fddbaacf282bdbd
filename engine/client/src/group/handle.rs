//! Typed commands and replies.

use std::marker::PhantomData;
use std::sync::Arc;

use futures_util::TryFutureExt;
use machine::call::changes::HistoryPage;
use machine::call::reading::SnapshotQuery;
use machine::call::reply::{self, NoValue};
use machine::call::request::{self, ID_BYTES_MAX};
use machine::call::{CallAnswer, Fallback, Outcome};
use machine::format::Format;
use machine::{FormatError, Machine};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::events::Events;
use super::{Group, check_size, propose_result, query_result};
use crate::error::{ProposeError, QueryError};
use crate::link::tasks::wait;
use crate::link::{Sending, Way};

/// The room that a command leaves for the id which a [`Client`](crate::Client) gives it.
pub(crate) const OWN_ID_BYTES: usize = 32;

/// A handle to a group whose state is a [`Machine`]: cheap to clone, usable from any thread and any executor, on every node.
///
/// Its calls behave as those of [`Group`].
pub struct Handle<M> {
    group: Group,
    order: Order,
    machine: PhantomData<fn() -> M>,
}

/// Which earlier calls those of a handle may pass.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    InTurn,
    /// Those at a closed [valve](super::valve).
    PastValve,
    /// Also those that wait for room.
    Urgent,
}

impl<M> Clone for Handle<M> {
    fn clone(&self) -> Handle<M> {
        Handle { group: self.group.clone(), ..*self }
    }
}

impl<M: Machine> std::fmt::Debug for Handle<M> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Handle").field("machine", &M::NAME).field("group", &self.group.id.0).finish()
    }
}

impl<M: Machine> Handle<M> {
    /// A group that the engine was started with `M` for.
    pub fn new(group: Group) -> Handle<M> {
        Handle { group, order: Order::InTurn, machine: PhantomData }
    }

    /// A handle whose calls go before those that wait.
    pub(crate) fn urgent(&self) -> Handle<M> {
        Handle { order: Order::Urgent, ..self.clone() }
    }

    /// A handle whose commands pass a closed [valve](super::valve).
    pub(crate) fn past_valve(&self) -> Handle<M> {
        Handle { order: Order::PastValve, ..self.clone() }
    }

    /// The group itself.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// Replicates a command and applies it once, also if the leader changes. It is on its way when this returns, before the
    /// future is polled.
    ///
    /// # Errors
    /// As [`Group::propose`].
    pub fn propose(
        &self,
        command: &M::Command,
    ) -> impl Future<Output = Result<M::Reply, ProposeError>> + Send + use<M> {
        self.write(None, command).map_ok(|(_, reply)| reply)
    }

    /// [`Handle::propose`] for plain threads.
    ///
    /// # Errors
    /// As [`Group::propose`].
    pub fn propose_blocking(&self, command: &M::Command) -> Result<M::Reply, ProposeError> {
        wait(self.propose(command))
    }

    /// [`Handle::propose`] with an id of 1 to 255 bytes. For at least 24 hours of the group's time, every further command with this id changes
    /// nothing and gets the first one's reply, so a caller can repeat it after any error, and after its own crash.
    ///
    /// # Errors
    /// As [`Group::propose`].
    pub fn propose_once<I: AsRef<[u8]>>(
        &self,
        id: I,
        command: &M::Command,
    ) -> impl Future<Output = Result<M::Reply, ProposeError>> + Send + use<M, I> {
        self.write(Some(id.as_ref()), command).map_ok(|(_, reply)| reply)
    }

    /// Asks the machine, linearizably.
    ///
    /// # Errors
    /// As [`Group::query`].
    pub fn query(
        &self,
        query: &M::Query,
    ) -> impl Future<Output = Result<M::Answer, QueryError>> + Send + use<M> {
        self.read(query).map_ok(|(_, answer)| answer)
    }

    /// [`Handle::query`] for plain threads.
    ///
    /// # Errors
    /// As [`Group::query`].
    pub fn query_blocking(&self, query: &M::Query) -> Result<M::Answer, QueryError> {
        wait(self.query(query))
    }

    /// The group's present revision. A watch after it misses nothing that later queries do not see.
    ///
    /// # Errors
    /// As [`Group::query`].
    pub fn revision(&self) -> impl Future<Output = Result<u64, QueryError>> + Send + use<M> {
        self.history(b"", u64::MAX).map_ok(|(revision, _)| revision)
    }

    /// The changes to the machine's keys with a prefix, after a revision. 0 stands for the beginning.
    /// A revision that is still to come ends the stream with [`WatchError::StillToCome`](crate::WatchError).
    pub fn watch(&self, prefix: impl Into<Vec<u8>>, after: u64) -> Events {
        Events::new(self.clone(), prefix.into(), after)
    }

    /// Proposes a command, and gives its revision with its reply.
    pub(crate) fn write(
        &self,
        id: Option<&[u8]>,
        command: &M::Command,
    ) -> impl Future<Output = Result<(u64, M::Reply), ProposeError>> + Send + use<M> {
        self.write_as(id, command)
    }

    /// The same with another type of reply.
    pub(crate) fn write_as<R: DeserializeOwned>(
        &self,
        id: Option<&[u8]>,
        command: &M::Command,
    ) -> impl Future<Output = Result<(u64, R), ProposeError>> + Send + use<M, R> {
        let sent = encode_with_id::<M>(id, command).map(|bytes| {
            self.send(true, bytes, || match id {
                Some(_) => Err(FormatError::new("a command with an id")),
                None => {
                    check_postcard(command).and_then(|()| request::command::<M>(Format::Postcard, command))
                }
            })
        });
        async move {
            let (format, answer) = sent?.await.map_err(ProposeError::Level)?;
            reply::decode(format, &propose_result(answer)?)
                .map_err(|(NoValue::Unreadable(cause) | NoValue::NotKnown(cause))| ProposeError::Reply(cause))
        }
    }

    /// Asks the machine, and gives the revision of its state with its answer.
    pub(crate) fn read(
        &self,
        query: &M::Query,
    ) -> impl Future<Output = Result<(u64, M::Answer), QueryError>> + Send + use<M> {
        let postcard = || check_postcard(query).and_then(|()| request::query::<M>(Format::Postcard, query));
        let sent =
            request::query::<M>(Format::Named, query).and_then(|bytes| match check_size(bytes.len(), 0) {
                Ok(()) => Ok(self.send(false, bytes, postcard)),
                Err(_) => Err(FormatError::new("it has more than 32 MiB")),
            });
        async move {
            let (format, answer) = sent.map_err(QueryError::Encode)?.await.map_err(QueryError::Level)?;
            reply::decode(format, &query_result(answer)?).map_err(no_answer)
        }
    }

    /// Asks for a page of the history, and gives the group's revision with it.
    pub(super) fn history(
        &self,
        prefix: &[u8],
        after: u64,
    ) -> impl Future<Output = Result<(u64, HistoryPage), QueryError>> + Send + use<M> {
        let sent =
            self.send(false, request::history::<M>(prefix, after), || Err(FormatError::new("revisions")));
        async move {
            let bytes = query_result(sent.await.map_err(QueryError::Level)?.1)?;
            let (revision, page) = reply::open(&bytes).map_err(no_answer)?;
            Ok((
                revision,
                HistoryPage::decode(page)
                    .ok_or_else(|| QueryError::Answer(FormatError::new("it is cut off")))?,
            ))
        }
    }

    /// Asks the leader about a read snapshot, and gives the group's revision with the answer. `None`: the feature level is too low.
    pub(crate) fn ask_snapshot<R: DeserializeOwned>(
        &self,
        query: &SnapshotQuery,
    ) -> impl Future<Output = Result<Option<(u64, R)>, QueryError>> + Send + use<M, R> {
        let sent = self.send(false, request::snapshot::<M>(query), || Err(FormatError::new("snapshots")));
        async move {
            match sent.await {
                Err(_) | Ok((_, Some((Outcome::NotKnown, _)))) => Ok(None),
                Ok((format, answer)) => {
                    reply::decode(format, &query_result(answer)?).map(Some).map_err(no_answer)
                }
            }
        }
    }

    /// Sends a named request. The error says what it has that the cluster's feature level lacks.
    fn send(
        &self,
        is_write: bool,
        bytes: Vec<u8>,
        postcard: impl FnOnce() -> Result<Vec<u8>, FormatError>,
    ) -> Sent {
        let fallback = self.group.link.wants_fallback().then(|| Arc::new(Fallback::new(postcard())));
        let request = Sending {
            group: self.group.id,
            way: Way::Group,
            epoch: None,
            doubt: None,
            is_write,
            is_typed: true,
            is_urgent: self.order == Order::Urgent,
            bytes,
            fallback: fallback.clone(),
        };
        let answer = match self.order {
            Order::InTurn => self.group.call_in_turn(request),
            Order::PastValve | Order::Urgent => self.group.link.call(request),
        };
        Sent { answer, fallback }
    }
}

/// A typed request that waits for its answer.
struct Sent {
    answer: machine::call::completion::Completion<CallAnswer>,
    fallback: Option<Arc<Fallback>>,
}

impl Future for Sent {
    type Output = Result<(Format, Option<CallAnswer>), FormatError>;

    fn poll(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Self::Output> {
        let answer = std::pin::Pin::new(&mut self.answer).poll(context);
        answer
            .map(|answer| Ok((self.fallback.as_deref().map_or(Ok(Format::Named), Fallback::format)?, answer)))
    }
}

fn encode_with_id<M: Machine>(id: Option<&[u8]>, command: &M::Command) -> Result<Vec<u8>, ProposeError> {
    let mut bytes = request::command::<M>(Format::Named, command).map_err(ProposeError::Encode)?;
    match id {
        Some(id) if (1..=ID_BYTES_MAX).contains(&id.len()) => request::add_id(&mut bytes, id, 0),
        Some(id) => {
            let cause = format!("an id has 1 to {ID_BYTES_MAX} bytes, not {}", id.len());
            return Err(ProposeError::Encode(FormatError::new(cause)));
        }
        None => {}
    }
    check_size(bytes.len(), OWN_ID_BYTES).map(|()| bytes)
}

/// Postcard writes some types that it cannot read.
fn check_postcard<T: Serialize + DeserializeOwned>(value: &T) -> Result<(), FormatError> {
    let mut bytes = Vec::new();
    let again =
        Format::Postcard.encode(value, &mut bytes).and_then(|()| Format::Postcard.decode::<T>(&bytes));
    again.map(drop).map_err(|_| FormatError::new("revisions, leases, and types that postcard cannot hold"))
}

pub(crate) fn no_answer(error: NoValue) -> QueryError {
    match error {
        NoValue::Unreadable(cause) => QueryError::Answer(cause),
        NoValue::NotKnown(cause) => QueryError::NotKnown(cause),
    }
}
