//! The requests that other threads have sent to a shard.

use super::parcels::RequestParcel;
use crate::request::{Encode, Offer, Offers, Request};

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
