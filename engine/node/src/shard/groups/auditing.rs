//! Finds the odd replica of a machine that is not deterministic.
//!
//! A replica notices that its writes differ from its leader's, but not which of the two is right. So it
//! exchanges hashes with the other voters. A replica stops if a quorum of them agree on another hash than its
//! own, and forgets the difference if a quorum has its own. Until then it leaves the leadership to others.

use std::time::Duration;

use raft::Index;

use super::Groups;
use super::peer_hashes::{HashRuling, PeerHashes, judge};
use crate::base::level::{Feature, Level};
use crate::base::wire::{Hashes, Note};
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// The note with a replica's hashes.
const HASHES: Feature = Feature { what: "the exchange of hashes", needs: Level(5) };
/// A peer's hashes count for this long.
const VALID_FOR: Duration = Duration::from_secs(1);

impl Groups {
    /// The hashes of a replica. `None`: it is busy, has stopped, or keeps none.
    fn hashes(&self, number: usize) -> Option<Hashes> {
        let replica = Some(&self.replicas[number]).filter(|replica| !replica.is_busy())?;
        let points = replica.machine().inspect(|machine| machine.hashes(replica.raft().applied_index().0))?;
        let differs_at = replica.counts().differs_at.map(|index| index.0);
        (!points.is_empty()).then_some(Hashes {
            differs_at,
            points,
            group: replica.group(),
            is_question: false,
        })
    }

    /// Ten times a second: each replica that differs from its leader, or is in doubt by a peer's hashes, asks
    /// the other nodes for theirs. So an odd leader goes on asking when its followers have found each other
    /// sound.
    pub(in crate::shard) fn review_differences(&mut self, turn: &Turn, peers: &mut Peers) {
        self.witnesses.retain(|witness| turn.now < witness.until);
        if !turn.directory.machine.has_versions || turn.directory.allows(&HASHES).is_err() {
            return;
        }
        for number in self.numbers() {
            let replica = &mut self.replicas[number];
            let (group, differs) = (replica.group(), replica.counts().differs_at.is_some());
            if !replica.has_stopped() && replica.raft().is_aside() != differs {
                replica.raft_mut().set_aside(turn.now, differs);
                self.mark_dirty(number);
            }
            let mut witnesses =
                self.witnesses.iter().filter(|witness| witness.hashes.group == group).peekable();
            if !differs && witnesses.peek().is_none() {
                continue;
            }
            let Some(own) = self.hashes(number) else { continue };
            if differs || witnesses.any(|witness| witness.casts_doubt_on(&own.points)) {
                for link in 0..peers.len() {
                    if peers.carries(link, group) && peers.is_up(link) {
                        peers.note(link, Note::Hashes(Hashes { is_question: true, ..own.clone() }));
                    }
                }
            }
        }
    }

    /// Takes the hashes of a peer's replica, answers if it asks, and judges this shard's replica.
    pub(in crate::shard) fn handle_hashes(
        &mut self,
        turn: &Turn,
        peers: &mut Peers,
        link: usize,
        hashes: Hashes,
    ) {
        let (node, group) = (peers.peer(link).node, hashes.group);
        let Some((number, own)) =
            self.number_of(group).and_then(|number| Some((number, self.hashes(number)?)))
        else {
            return;
        };
        if hashes.is_question {
            peers.note(link, Note::Hashes(own.clone()));
        }
        let place =
            self.witnesses.iter().position(|witness| (witness.node, witness.hashes.group) == (node, group));
        let before = place.and_then(|place| self.witnesses.swap_remove(place).differed_at);
        let differed_at = hashes.differs_at.or(before);
        self.witnesses.push(PeerHashes { node, hashes, differed_at, until: turn.now + VALID_FOR });
        let witnesses = Vec::from_iter(self.witnesses.iter().filter(|witness| witness.hashes.group == group));
        let replica = &mut self.replicas[number];
        match judge(&replica.raft().config(), (turn.node(), &own.points), &witnesses) {
            Some(HashRuling::Odd(index)) if !runtime::mutant!("machine.odd_replica_serves") => {
                // A leader has noticed nothing itself.
                let told = || witnesses.iter().filter_map(|witness| witness.differed_at).min();
                let first = own.differs_at.or_else(told).unwrap_or(index);
                if own.differs_at.is_none() {
                    turn.directory.groups.publish_difference(group, Some(Index(first)));
                }
                let reason = format!(
                    "its writes differ from those of a quorum since entry {first}: the machine is not deterministic"
                );
                replica.machine_mut().set_stopped(None, &reason);
                self.mark_dirty(number);
            }
            Some(HashRuling::Sound(index)) if own.differs_at.is_some_and(|first| first <= index) => {
                tracing::info!(%group, "a quorum has the same writes as this node, so it was the leader that differed");
                replica.machine_mut().change(|machine| machine.forget_difference());
                replica.measure(turn);
                self.mark_dirty(number);
            }
            _ => {}
        }
    }
}
