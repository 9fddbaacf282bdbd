//! Failure detection for the shards of other nodes, for all groups at once.
//!
//! A quiescent group sends no Raft heartbeats, and so costs nothing. Each shard sends one heartbeat on each
//! link every 100 ms instead. It reports itself healthy only while its disk answers, because a leader that
//! cannot write must be replaced. Quiescent groups are woken when a peer's shard is silent or unhealthy, or
//! has restarted and may have forgotten that it led.
//!
//! In a placed cluster an idle link between nodes that share no replica carries only two heartbeats a second.

use std::time::Duration;

use raft::Time;

use crate::base::wire::Beat;

/// The time between two heartbeats. They fall on its multiples, so that an idle shard wakes once for everything.
pub(in crate::shard) const HEARTBEAT_INTERVAL_US: u64 = 100_000;
/// The same on an idle link to a node that shares no replica with this one, if the election timeout is twice as long.
pub(in crate::shard) const SLOW_HEARTBEAT_INTERVAL_US: u64 = 500_000;

/// The health of the peers' shards, by link number.
pub(super) struct Heartbeats {
    silence_max: Duration,
    peers: Vec<Peer>,
    /// The newest version of the setup that any peer has told of.
    pub(super) setup_version: u32,
}

/// One peer's shard.
#[derive(Clone, Copy)]
struct Peer {
    /// The last known boot number of its node, or 0.
    boot: u64,
    /// The time of its last healthy heartbeat.
    healthy_at: Time,
    /// When it has last connected after a start, or come back after it was lost.
    back_at: Time,
    /// It was given up, or has never been connected. No group may stay quiescent on its account.
    lost: bool,
    /// It has asked not to be made a leader.
    is_unfit: bool,
    is_behind: bool,
    is_disk_full: bool,
    setup_version: u32,
}

const UNKNOWN: Peer = Peer {
    boot: 0,
    healthy_at: Time(0),
    back_at: Time(0),
    lost: true,
    is_unfit: false,
    is_behind: true,
    is_disk_full: false,
    setup_version: 0,
};

impl Heartbeats {
    /// A peer is lost after `silence_max` without a healthy heartbeat.
    pub(super) fn new(silence_max: Duration) -> Heartbeats {
        Heartbeats { silence_max, peers: Vec::new(), setup_version: 0 }
    }

    fn peer(&mut self, link: usize) -> &mut Peer {
        if self.peers.len() <= link {
            self.peers.resize(link + 1, UNKNOWN);
        }
        &mut self.peers[link]
    }

    /// Takes the boot number of a greeting. True: the peer's node has restarted.
    /// Only the first connection counts as a healthy heartbeat.
    pub(super) fn connected(&mut self, link: usize, now: Time, boot: u64) -> bool {
        let peer = self.peer(link);
        if peer.boot == 0 {
            *peer = Peer { boot, healthy_at: now, back_at: now, lost: false, ..UNKNOWN };
            return false;
        }
        let has_restarted = std::mem::replace(&mut peer.boot, boot) != boot;
        if has_restarted {
            (peer.back_at, peer.is_unfit, peer.is_behind) = (now, true, true); // until its first heartbeat
        }
        has_restarted
    }

    /// Takes a heartbeat. True: the peer's node has restarted.
    pub(super) fn record(&mut self, link: usize, now: Time, beat: Beat) -> bool {
        self.setup_version = self.setup_version.max(beat.setup_version);
        let peer = self.peer(link);
        if beat.is_healthy {
            peer.back_at = if peer.lost { now } else { peer.back_at };
            (peer.healthy_at, peer.lost) = (now, false);
        }
        (peer.is_unfit, peer.is_behind) = (beat.is_unfit, beat.is_behind);
        peer.is_disk_full = beat.is_disk_full;
        peer.setup_version = beat.setup_version;
        let before = std::mem::replace(&mut peer.boot, beat.boot);
        before != 0 && before != beat.boot
    }

    /// Marks one silent peer as lost, and returns its link. It stays lost until its next healthy heartbeat.
    pub(super) fn take_silent(&mut self, now: Time) -> Option<usize> {
        let silent = |peer: &Peer| !peer.lost && now.saturating_sub(peer.healthy_at) >= self.silence_max;
        let link = self.peers.iter().position(silent)?;
        self.peers[link].lost = true;
        Some(link)
    }

    /// Whether the peer of `link` was given up, or has never been connected.
    pub(super) fn is_lost(&self, link: usize) -> bool {
        self.peers.get(link).is_none_or(|peer| peer.lost)
    }

    /// Whether the peer's last heartbeat asked not to make it a leader.
    pub(super) fn is_unfit(&self, link: usize) -> bool {
        self.peers.get(link).is_some_and(|peer| peer.is_unfit)
    }

    /// Whether the peer is behind and has room to catch up, and is unfit or has only just come back. Its first heartbeats are
    /// made before it has heard what it lacks.
    pub(super) fn is_catching_up(&self, link: usize) -> bool {
        let is_new = |peer: &Peer| peer.healthy_at.0 < peer.back_at.0 + 2 * HEARTBEAT_INTERVAL_US;
        self.peers
            .get(link)
            .is_some_and(|peer| peer.is_behind && !peer.is_disk_full && (peer.is_unfit || is_new(peer)))
    }

    /// Whether the peer is there, and its last heartbeat has said that all its replicas keep up.
    pub(super) fn has_caught_up(&self, link: usize) -> bool {
        self.peers.get(link).is_some_and(|peer| !peer.is_behind && !peer.lost)
    }

    pub(super) fn setup_version_of(&self, link: usize) -> u32 {
        self.peers.get(link).map_or(0, |peer| peer.setup_version)
    }

    /// Whether the peer is there, and its last heartbeat told of a full disk.
    pub(super) fn is_disk_full(&self, link: usize) -> bool {
        self.peers.get(link).is_some_and(|peer| peer.is_disk_full && !peer.lost)
    }

    /// Whether that holds for any peer.
    pub(super) fn is_any_disk_full(&self) -> bool {
        (0..self.peers.len()).any(|link| self.is_disk_full(link))
    }

    /// Forgets the peer of `link`, so that the number can be reused.
    pub(super) fn forget(&mut self, link: usize) {
        *self.peer(link) = UNKNOWN;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: [usize; 0] = [];

    const SILENCE_MAX: Duration = Duration::from_secs(1);

    fn at(millis: u64) -> Time {
        Time(5_000_000 + millis * 1000)
    }

    fn beat(boot: u64, is_healthy: bool) -> Beat {
        Beat { boot, is_healthy, is_unfit: false, is_disk_full: false, is_behind: false, setup_version: 0 }
    }

    fn silent(heartbeats: &mut Heartbeats, millis: u64) -> Vec<usize> {
        std::iter::from_fn(|| heartbeats.take_silent(at(millis))).collect()
    }

    #[test]
    fn silence_is_noticed_once_per_peer() {
        let mut heartbeats = Heartbeats::new(SILENCE_MAX);
        for link in [0, 2] {
            assert!(!heartbeats.connected(link, at(0), 7), "the first connection is no restart");
            assert!(!heartbeats.record(link, at(100), beat(7, true)));
        }
        assert!(heartbeats.is_lost(1) && heartbeats.is_lost(9), "never connected");
        assert_eq!(silent(&mut heartbeats, 1099), NONE);
        assert!(!heartbeats.record(2, at(1099), beat(7, true)));
        assert_eq!(silent(&mut heartbeats, 1100), [0]);
        assert!(heartbeats.is_lost(0) && !heartbeats.is_lost(2));
        assert_eq!(silent(&mut heartbeats, 2098), NONE, "link 0 was given up already");
        assert_eq!(silent(&mut heartbeats, 9000), [2]);
        // Back, and lost again.
        assert!(!heartbeats.record(0, at(9000), beat(7, true)));
        assert!(!heartbeats.is_lost(0));
        assert_eq!(silent(&mut heartbeats, 10_000), [0]);
    }

    #[test]
    fn unhealthy_heartbeats_count_as_silence() {
        let mut heartbeats = Heartbeats::new(SILENCE_MAX);
        heartbeats.connected(0, at(0), 1);
        for tick in 1..10 {
            heartbeats.record(0, at(tick * 100), beat(1, false));
            assert_eq!(silent(&mut heartbeats, tick * 100), NONE);
        }
        assert_eq!(silent(&mut heartbeats, 1000), [0]);
        heartbeats.record(0, at(1100), beat(1, false));
        assert!(heartbeats.is_lost(0));
        heartbeats.record(0, at(1200), beat(1, true));
        assert!(!heartbeats.is_lost(0));
    }

    #[test]
    fn a_greeting_or_heartbeat_shows_a_restart_and_reconnecting_is_no_sign_of_health() {
        let mut heartbeats = Heartbeats::new(SILENCE_MAX);
        heartbeats.connected(0, at(0), 1);
        heartbeats.record(0, at(0), beat(1, true));
        assert!(!heartbeats.connected(0, at(500), 1), "only the connection broke");
        assert!(heartbeats.connected(0, at(600), 2) && heartbeats.is_unfit(0));
        assert!(!heartbeats.connected(0, at(700), 2));
        assert_eq!(silent(&mut heartbeats, 1000), [0], "however often it connects");
        heartbeats.record(0, at(1100), beat(2, true));
        assert!(heartbeats.record(0, at(1200), beat(3, true)));
        assert!(!heartbeats.record(0, at(1300), beat(3, true)));
        assert!(!heartbeats.is_unfit(0) && !heartbeats.is_unfit(7));
        heartbeats.record(0, at(1350), Beat { is_unfit: true, ..beat(3, true) });
        assert!(heartbeats.is_unfit(0));
        heartbeats.forget(0);
        assert!(heartbeats.is_lost(0) && !heartbeats.is_unfit(0));
        assert!(!heartbeats.connected(0, at(1400), 9), "another peer");
    }
}
