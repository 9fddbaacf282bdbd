//! Admission control for requests that come from other nodes, other shards and the library. While checkpoints lag they wait for the same
//! turns as the shard's own clients ([`super::pacer`]), whose input waits here too.

use raft::GroupId;

use super::parcels::RequestParcel;
use super::turn::Turn;
use crate::base::io::Input;
use crate::request::{Encode, Kind, Offer, Offers, Request, RequestHead, encoded};

/// Whether a request waits for a later turn. Reads wait too, which keeps each connection's order.
#[inline]
pub(super) fn must_wait(turn: &Turn, head: &RequestHead) -> bool {
    turn.pacer.holds_clients(turn.now) && head.kind != Kind::Node && head.group != GroupId(0)
}

/// What waits, oldest first.
#[derive(Default)]
pub(super) struct Deferred {
    /// The limits of their senders on unanswered requests bound them.
    pub(super) requests: Vec<Request>,
    /// The shard's receive buffers bound them to a few MiB; further bytes wait in the sockets.
    pub(super) inputs: Vec<Input>,
}

/// A turn's requests from the library and from other shards.
#[derive(Default)]
pub(super) struct FromThreads {
    pub(super) single: Vec<Request>,
    pub(super) parcels: Vec<RequestParcel>,
}

impl FromThreads {
    /// Calls `dispatch` with these requests, and behind them those of the shard's own clients.
    pub(super) fn offer_with(&self, own: &[Offer<'_>], dispatch: impl FnOnce(&[Offer<'_>])) {
        let mut packed = Vec::with_capacity(self.parcels.iter().map(RequestParcel::len).sum());
        self.parcels.iter().for_each(|parcel| packed.extend(parcel.requests()));
        let of_shards = packed.iter().map(|(head, body)| (*head, body as &dyn Encode));
        dispatch(
            &self
                .single
                .iter()
                .map(Request::offer)
                .chain(of_shards)
                .chain(own.iter().copied())
                .collect::<Offers<'_>>(),
        );
    }
}

impl Deferred {
    /// Takes those of `requests` that must wait.
    pub(super) fn take_waiting(&mut self, turn: &Turn, requests: &mut FromThreads) {
        if turn.pacer.holds_clients(turn.now) {
            for parcel in requests.parcels.drain(..) {
                requests.single.extend(
                    parcel.requests().map(|(head, body)| Request { head: *head, bytes: encoded(&body) }),
                );
            }
            self.requests.extend(requests.single.extract_if(.., |request| must_wait(turn, &request.head)));
        }
    }
}
