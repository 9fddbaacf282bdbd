//! Whether the groups of a [spread](Map::spread) map can become the ranges of a growing one.

use machine::Span;
use machine::call::{reply, request};
use machine::format::Format::Named;
use node::members::{BOUNDARY_BYTES_MAX, Bounds, key_text, spans_of};
use node::moves::Fitting;
use raft::GroupId;

use super::Router;
use super::routes::Route;
use crate::error::QueryError;
use crate::map::Map;
use crate::map::machine::{Found, MapMachine, Misfit, Question};

/// How the adopter asks each group, under its lock.
pub(super) const FITTING: Fitting =
    Fitting { query, fits: |answer| matches!(reply::decode(Named, answer), Ok((_, Found::Misfit(None)))) };

fn query(keys: &Span) -> Vec<u8> {
    request::query::<MapMachine>(Named, &Question::Misfit(keys.clone())).expect("bytes can be written")
}

impl Map {
    /// The first key of each group, in a cluster that was founded with `groups`.
    ///
    /// # Errors
    /// Why these cannot be the ranges of a growing map.
    #[doc(hidden)]
    pub fn stated_bounds(&self, groups: u32) -> Result<Bounds, String> {
        let ids = Vec::from_iter(self.ranges.iter().map(|(_, own)| own.group().id().0));
        let bounds =
            Bounds::from_iter(self.ranges.iter().map(|(first, own)| (own.group().id(), first.clone())));
        if ids[0] != 1 || ids.len() != bounds.len() || !bounds.keys().map(|group| group.0).eq(1..=groups) {
            return Err(format!(
                "its ranges must have each of the {groups} groups once, and group 1 first, but they have the groups {ids:?}"
            ));
        }
        let is_bound = |pair: &[(Vec<u8>, _)]| pair[0].0 < pair[1].0 && pair[1].0.len() <= BOUNDARY_BYTES_MAX;
        if !self.ranges.windows(2).all(is_bound) {
            return Err(format!("its first keys must differ, and have at most {BOUNDARY_BYTES_MAX} bytes"));
        }
        Ok(bounds)
    }
}

impl Router {
    /// What some group has that does not fit its stated range, in words.
    ///
    /// # Errors
    /// A group has not answered.
    pub async fn misfit(&self, stated: &Bounds) -> Result<Option<String>, QueryError> {
        for (group @ GroupId(id), keys) in spans_of(stated) {
            // A group that refuses its first version is a range already.
            if let Some((_, Found::Misfit(Some(misfit)))) =
                self.ask(Ok(Route::new(group, 0)), query(&keys)).await?
            {
                return Ok(Some(match misfit {
                    Misfit::Key(key) => format!(
                        "group {id} has the key \"{}\" outside of its range, so it was used with other boundaries",
                        key_text(&key[..key.len().min(BOUNDARY_BYTES_MAX)])
                    ),
                    Misfit::Lease => {
                        format!(
                            "group {id} has a lease or a lock, and only those of group 1 can stay: end it first"
                        )
                    }
                }));
            }
        }
        Ok(None)
    }
}
