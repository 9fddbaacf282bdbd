//! The ranges of a map as a caller knows them.

use machine::Span;
use machine::call::reading::Hold;
use machine::format::Format;
use raft::GroupId;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::map::LOCKS;
use crate::map::command::Reads;
use crate::map::keys::lock_keys;

/// The group of the first range.
pub(in crate::map) const HOME: GroupId = GroupId(1);
/// The first byte of an [`Ask`]. No command begins with it.
const ASK: u8 = 200;

/// A group, and the version of its range by which a request is planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::map) struct Route {
    group: u32,
    pub(in crate::map) version: u16,
    /// The [epoch](crate::link::Link::epoch) in which the caller has learned it. A restored cluster uses groups and versions again.
    #[serde(skip)]
    epoch: u32,
}

impl Route {
    /// The version of a request that holds for any range.
    const ANY: u16 = u16::MAX;

    pub(in crate::map) fn new(group: GroupId, version: u16) -> Route {
        Route { group: group.0, version, epoch: 0 }
    }

    pub(in crate::map) fn group(self) -> GroupId {
        GroupId(self.group)
    }

    /// The epoch in which alone a request may go this way.
    pub(super) fn epoch(self) -> Option<u32> {
        (self.version != Route::ANY).then_some(self.epoch)
    }

    /// The same version of another group.
    pub(super) fn in_group(self, group: GroupId) -> Route {
        Route { group: group.0, ..self }
    }

    /// The same group, whatever has become of its range.
    pub(in crate::map) fn at_any_version(self) -> Route {
        Route { version: Route::ANY, ..self }
    }
}

/// All ranges. The first is the *home*: it has the leases, and the keys of locks wherever those sort.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::map) struct Routes {
    /// That of the table of groups.
    pub(super) version: u64,
    pub(in crate::map) home: Route,
    /// The later ranges, each with its first key, ascending.
    pub(super) later: Vec<(ByteBuf, Route)>,
}

impl Default for Routes {
    fn default() -> Routes {
        Routes { version: 0, home: Route::new(HOME, 0), later: Vec::new() }
    }
}

impl Routes {
    /// The same routes, as learned in an epoch.
    pub(super) fn in_epoch(mut self, epoch: u32) -> Routes {
        self.later
            .iter_mut()
            .map(|(_, route)| route)
            .chain([&mut self.home])
            .for_each(|route| route.epoch = epoch);
        self
    }

    /// Orders tables by their age.
    pub(super) fn age(&self) -> (u32, u64) {
        (self.home.epoch, self.version)
    }

    /// Whether its only range has never changed.
    pub(in crate::map) fn is_unchanged(&self) -> bool {
        self.home.version == 0
    }

    pub(in crate::map) fn all(&self) -> impl Iterator<Item = Route> {
        [self.home].into_iter().chain(self.later.iter().map(|(_, route)| *route))
    }

    fn place_of(&self, key: &[u8]) -> usize {
        self.later.partition_point(|(first, _)| first[..] <= *key)
    }

    fn at(&self, place: usize) -> Route {
        place.checked_sub(1).map_or(self.home, |place| self.later[place].1)
    }

    /// The range of a key.
    pub(in crate::map) fn of(&self, key: &[u8]) -> Route {
        if key.starts_with(LOCKS) { self.home } else { self.at(self.place_of(key)) }
    }

    /// The range that has all keys of a span, if one has.
    pub(super) fn of_span(&self, span: &Span) -> Option<Route> {
        let first = self.of(&span.start);
        let is_one_key = span.end.as_ref().is_some_and(|end| end.strip_suffix(&[0]) == Some(&span.start));
        (is_one_key || self.pieces(span).iter().all(|(_, route)| *route == first)).then_some(first)
    }

    /// The same for several spans. Without any it is the home.
    pub(in crate::map) fn of_spans(&self, spans: &[Span]) -> Option<Route> {
        let mut all = spans.iter().map(|span| self.of_span(span));
        let first = all.next().unwrap_or(Some(self.home));
        first.filter(|_| all.all(|other| other == first))
    }

    /// The parts of a span, each with its range, ascending. None is empty.
    pub(in crate::map) fn pieces(&self, span: &Span) -> Vec<(Span, Route)> {
        let (locks, mut pieces) = (lock_keys(), Vec::<(Span, Route)>::new());
        let later = self.later[self.place_of(&span.start)..].iter().map(|(first, _)| &first[..]);
        let mut starts = Vec::from_iter(later.take_while(|first| span.contains(first)));
        starts.extend([&span.start, &locks.start].into_iter().chain(&locks.end).map(Vec::as_slice));
        starts.sort_unstable();
        for start in starts.into_iter().filter(|start| span.contains(start)) {
            let route = self.of(start);
            if pieces.last().is_none_or(|(_, last)| *last != route) {
                pieces.last_mut().into_iter().for_each(|(last, _)| last.end = Some(start.to_vec()));
                pieces.push((Span { start: start.to_vec(), end: span.end.clone() }, route));
            }
        }
        pieces
    }
}

/// What a caller asks a coordinator, beside a command.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::map) enum Ask {
    /// The value is the [`Routes`].
    Routes,
    /// Has the ranges of some spans hold snapshots of one moment. The value is the [`Held`] pieces of those ranges, or `None` if the reads
    /// have another result at that moment.
    Cut(Vec<Span>, Option<Box<Reads>>),
}

/// Some keys, and the snapshot that their leader holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::map) struct Held {
    pub(in crate::map) keys: Span,
    pub(in crate::map) route: Route,
    pub(in crate::map) hold: Hold,
}

impl Ask {
    pub(in crate::map) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![ASK];
        Format::Named.encode(self, &mut bytes).expect("numbers and bytes can be written");
        bytes
    }

    #[cfg(feature = "node")]
    pub(super) fn decode(bytes: &[u8]) -> Option<Ask> {
        Format::Named.decode(bytes.strip_prefix(&[ASK])?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_locks_belong_to_the_home_wherever_they_sort() {
        let route = |group| Route::new(GroupId(group), 1);
        let later = [(&b"\0\0\x07"[..], 2), (b"\0locks/m", 3), (b"x", 4)];
        let later = later.map(|(first, group)| (first.to_vec().into(), route(group))).into();
        let routes = Routes { version: 9, home: route(1), later };
        let pieces = routes.pieces(&Span::ALL);
        let starts = Vec::from_iter(pieces.iter().map(|(keys, route)| (&keys.start[..], route.group)));
        assert_eq!(starts, [(&b""[..], 1), (b"\0\0\x07", 2), (LOCKS, 1), (b"\0locks0", 3), (b"x", 4)]);
        assert!(pieces.windows(2).all(|pair| pair[0].0.end.as_ref() == Some(&pair[1].0.start)));
        assert_eq!(routes.of_span(&Span { start: b"a".into(), end: Some(b"x".into()) }), Some(route(3)));
        assert_eq!(routes.of_span(&Span { start: b"a".into(), end: Some(b"x\0".into()) }), None);
        assert_eq!(routes.pieces(&Span::NONE), []);
    }
}
