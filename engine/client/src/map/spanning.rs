//! The calls of a map that no single range answers once the map has split.

use std::ops::Bound;

use machine::call::{Outcome, reply, request};
use machine::format::Format;
use serde_bytes::ByteBuf;

use super::command::Commit;
use super::keys::{lock_keys, span_of};
use super::reading::cut::Scope;
use super::{Item, Map, MapError, MapMachine, Router, wrong_answer};
use crate::group::{Handle, propose_result};

impl Map {
    /// A page of one moment. It takes at most twice the ranges that it reaches.
    pub(super) async fn page_over_ranges(
        &self,
        ends: (Bound<ByteBuf>, Bound<ByteBuf>),
        descending: bool,
        limit: usize,
    ) -> Result<Vec<Item>, MapError> {
        let mut tx = self.begin_with(Scope::AsRead(Vec::new())).await?;
        let has_locks = !span_of(&ends).and(&lock_keys()).is_empty();
        loop {
            let (scan, before) = (tx.range(ends.clone()).with_locks().limit(limit), tx.source.cursor());
            match if descending { scan.rev() } else { scan }.into_vec().await {
                Err(error @ MapError::Expired(_)) => tx = tx.commit_or_restart().await?.ok_or(error)?,
                // The check of a cut that is taken anew leaves out the keys of locks, so those are read again.
                Ok(_) if has_locks && tx.source.cursor() != before => {}
                page => return page,
            }
        }
    }
}

/// A revision that all ranges have reached. Each takes an empty command, which brings its revision to the present time.
pub(super) async fn revision(map: &Handle<MapMachine>) -> Result<u64, MapError> {
    let router = map.group().link_as::<Router>().ok_or_else(wrong_answer)?;
    let command = request::command::<MapMachine>(Format::Named, &Commit::default()).expect("it is empty");
    'ranges: loop {
        let (routes, mut lowest) = (router.routes(), u64::MAX);
        for (route, answer) in
            Vec::from_iter(routes.all().map(|to| (to, router.send(Ok(to), true, command.clone()))))
        {
            match answer.await {
                Some((Outcome::Outdated, _)) => {
                    router.await_change(route).await?;
                    continue 'ranges;
                }
                answer => {
                    lowest = lowest.min(reply::open(&propose_result(answer)?).map_err(|_| wrong_answer())?.0)
                }
            }
        }
        return Ok(lowest);
    }
}
