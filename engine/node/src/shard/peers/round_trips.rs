//! The round trips between the shards 0 of the nodes. Their echoes ride with heartbeats, and so cost no frame.

use raft::{NodeId, Time};
use smallvec::SmallVec;

use super::Peers;
use super::link::{QuorumTimes, Role, SAMPLES};
use crate::base::wire::{Echo, Note};

/// A link that carries more between two echoes may be slow only by its load.
const LIGHT_BYTES_MAX: usize = 1 << 20;

impl Peers {
    /// On shard 0: the link to each other member.
    pub(in crate::shard) fn node_links(&self) -> impl Iterator<Item = (usize, NodeId)> + Clone {
        let links =
            self.links.iter().enumerate().filter(|(_, state)| state.peer.shard == 0 && state.is_member());
        links.map(|(link, state)| (link, state.peer.node))
    }

    /// The members to which a link is down.
    pub(in crate::shard) fn unconnected(&self) -> impl Iterator<Item = NodeId> {
        self.links.iter().filter(|state| !state.up && state.role == Role::Member).map(|state| state.peer.node)
    }

    /// On shard 0: queues a note for each connected node.
    pub(in crate::shard) fn note_to_nodes(&mut self, note: &Note) {
        for state in self.links.iter_mut().filter(|state| state.peer.shard == 0 && state.up) {
            replace_note(&mut state.notes, note.clone());
        }
    }

    #[inline]
    pub(in crate::shard) fn count_received(&mut self, link: usize, bytes: usize) {
        self.links[link].round_trips.bytes += bytes;
    }

    pub(in crate::shard) fn handle_echo(&mut self, now: Time, link: usize, echo: Echo) {
        let trips = &mut self.links[link].round_trips;
        trips.last = Some((echo, now));
        if let Some(returned_us) = echo.returned_us {
            trips.samples_us.rotate_right(1);
            trips.samples_us[0] = u32::try_from(now.0.saturating_sub(returned_us)).ok();
            trips.light =
                if std::mem::take(&mut trips.bytes) > LIGHT_BYTES_MAX { 0 } else { trips.light + 1 };
        }
    }

    /// Queues the next echoes. Returns what the earlier ones have shown.
    pub(in crate::shard) fn send_echoes(&mut self, now: Time, write_us: Option<u32>) -> QuorumTimes {
        let heard = self
            .node_links()
            .filter(|(link, _)| self.is_up(*link))
            .map(|(link, _)| &self.links[link].round_trips);
        let all: Option<SmallVec<u32, 8>> = heard.clone().map(|trips| trips.time_us()).collect();
        let quorum_us = all.and_then(|mut all| {
            all.sort_unstable();
            all.get(self.node_links().count().saturating_sub(1) / 2).copied()
        });
        let best = |of: fn(Echo) -> u32| {
            heard.clone().filter_map(|trips| Some(of(trips.last?.0))).filter(|us| *us > 0).min()
        };
        let times = QuorumTimes {
            trip_us: quorum_us.zip(best(|echo| echo.quorum_us)),
            write_us: write_us.zip(best(|echo| echo.write_us)),
            is_loaded: { heard }.any(|trips| trips.light < SAMPLES),
        };
        let [quorum_us, write_us] = [quorum_us, write_us].map(|us| us.map_or(0, |us| us.max(1)));
        for state in self.links.iter_mut().filter(|state| state.peer.shard == 0 && state.up) {
            let returned_us =
                state.round_trips.last.map(|(echo, at)| echo.sent_us.saturating_add(now.0 - at.0));
            replace_note(
                &mut state.notes,
                Note::Echo(Echo { sent_us: now.0, returned_us, quorum_us, write_us }),
            );
        }
        times
    }
}

/// Queues a note in place of an older one of its kind, so that a blocked link gathers none.
fn replace_note(notes: &mut Vec<Note>, note: Note) {
    notes.retain(|older| std::mem::discriminant(older) != std::mem::discriminant(&note));
    notes.push(note);
}
