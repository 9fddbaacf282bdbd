//! The snapshot of one range of a growing map. It is read in this process if a replica here has it, and else at the leader.

use futures_util::future::OptionFuture;
use machine::call::reading::{Hold, Offered, Page, RangeState, Reading, SnapshotQuery, floor_of};
use machine::call::request;

use super::source::{Dated, LocalKeys, get_now, locally};
use crate::group::Handle;
use crate::link::AwaitedSnapshot;
use crate::map::ranges::Router;
use crate::map::ranges::routes::Route;
use crate::map::{Expiry, MapError, MapMachine};

/// A map and its router.
pub(super) type Routed = (Handle<MapMachine>, Router);

pub(super) struct RangeSnapshot {
    pub(super) route: Route,
    pub(super) hold: Hold,
    place: Place,
}

enum Place {
    Here(LocalKeys),
    Leader(Router),
}

/// Announces a snapshot to the replica in this process, if that follows.
pub(super) fn demand_of_follower(
    map: &Handle<MapMachine>,
    route: Route,
    offered: Offered,
) -> Option<AwaitedSnapshot> {
    map.group()
        .link_to_replicas()
        .filter(|link| !link.leads(route.group()))?
        .demand_snapshot(route.group(), offered)
}

impl RangeSnapshot {
    /// Takes one that has every acknowledged write. `None`: the range has changed.
    pub(super) async fn open(
        routed @ (map, router): &Routed,
        route: Route,
    ) -> Result<Option<Self>, MapError> {
        let query = request::snapshot::<MapMachine>;
        if let Some(at_least) = demand_of_follower(map, route, Offered::Latest) {
            let Some((wanted, ())) = router.ask(Ok(route), query(&SnapshotQuery::Revision)).await? else {
                return Ok(None);
            };
            // The leader has answered at a moment without prepared transactions. A later snapshot needs such a moment too.
            let settled = RangeState { version: route.version, has_prepared: false };
            if let Some(awaited) = at_least(wanted)
                && let Some((revision, keys)) = awaited.await
                && (revision == wanted || keys.range() == settled)
            {
                drop(at_least);
                let hold = Hold { floor: locally(map, &keys, floor_of).await?, revision, number: 0 };
                return Ok(Some(RangeSnapshot { route, hold, place: Place::Here(keys) }));
            }
        }
        let answer = router.ask(Ok(route), query(&SnapshotQuery::Open)).await?;
        Ok(answer.map(|(_, hold)| RangeSnapshot::held(routed, route, hold)))
    }

    /// One that the leader holds. A leader in this process hands it over.
    pub(super) fn held((map, router): &Routed, route: Route, hold: Hold) -> RangeSnapshot {
        let leader = map.group().link_to_replicas().filter(|link| link.leads(route.group()));
        let local = leader.and_then(|link| link.take_held(route.group(), hold));
        let place = local.map_or_else(|| Place::Leader(router.clone()), |(_, keys)| Place::Here(keys));
        RangeSnapshot { route, hold, place }
    }

    /// The same keys in the follower of this process, if that has offered their very revision. They then outlive the leader.
    pub(super) async fn at_follower(self, at_least: Option<AwaitedSnapshot>) -> RangeSnapshot {
        let (route, hold, is_any) =
            (self.route, self.hold, machine::mutant!("growing.follower_at_any_revision"));
        let awaited = at_least.as_ref().and_then(|at_least| at_least(if is_any { 0 } else { hold.revision }));
        match OptionFuture::from(awaited).await.flatten() {
            Some((revision, keys)) if revision == hold.revision || is_any => {
                RangeSnapshot { route, hold, place: Place::Here(keys) }
            }
            _ => self,
        }
    }

    pub(super) async fn read(&self, map: &Handle<MapMachine>, reading: Reading) -> Result<Page, MapError> {
        match &self.place {
            Place::Here(keys) => locally(map, keys, move |keys, disk| reading.answer(keys, disk)).await,
            Place::Leader(router) => {
                let query = request::snapshot::<MapMachine>(&SnapshotQuery::Read(self.hold, reading));
                let answer = router.ask::<Option<Page>>(Ok(self.route.at_any_version()), query).await?;
                answer.and_then(|(_, page)| page).ok_or(MapError::Expired(Expiry::NotHeld))
            }
        }
    }

    /// The value of a key, if it can be had without waiting.
    pub(super) fn get_now(&self, key: &[u8]) -> Option<Dated> {
        if let Place::Here(keys) = &self.place { get_now(keys, key) } else { None }
    }
}

impl Drop for RangeSnapshot {
    fn drop(&mut self) {
        if let Place::Leader(router) = &self.place {
            let close = request::snapshot::<MapMachine>(&SnapshotQuery::Close(self.hold));
            drop(router.send(Ok(self.route.at_any_version()), false, close));
        }
    }
}
