//! A second process that calls with the identity of a connected peer.
//!
//! It is either the peer after a restart, or runs on a copy of the peer's directory. Only the connection tells which: that of an ended
//! process closes or falls silent.

use std::fmt::Debug;
use std::time::Duration;

use raft::Time;

use super::{HEARD_LATELY, Link, Phase, SETTLED};
use crate::handshake::Identity;

/// The peer lives if it is heard this many times after a rival's calls. The last bytes of an ended process may come late.
const SIGNS_OF_LIFE: u8 = 3;
/// The least time between two such signs.
const SIGNS_APART: Duration = Duration::from_millis(500);

/// What becomes of a caller beside the link's connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contest {
    /// No other process answers on the link: [adopt](Link::adopt) the caller.
    Unopposed,
    /// Another process has answered lately: close the caller's connection. It calls again.
    Undecided,
    /// That process goes on answering: refuse the caller as [doubled](crate::handshake::Refusal::Doubled).
    Lost,
}

/// The signs of life on a connection since a rival first called.
#[derive(Debug)]
pub(super) struct Rival {
    boot: u64,
    signs: u8,
    counted_at: Time,
}

impl<S: Copy + Eq + Debug> Link<S> {
    /// Judges a welcome caller before it is adopted, so that a peer that still answers is not displaced.
    pub fn contest(&mut self, now: Time, caller: &Identity) -> Contest {
        let Phase::Up(up) = &mut self.phase else { return Contest::Unopposed };
        // A copy can have the same boot number, so only a call that has crossed this end's own is taken for the same process's.
        let is_same = (up.peer.boot, &up.peer.client_address) == (caller.boot, &caller.client_address);
        let has_crossed = is_same && up.dialed && now.saturating_sub(up.since) < SETTLED;
        let is_rival = up.peer.incarnation == caller.incarnation && !has_crossed;
        let heard_at = up.connection.heard_at;
        if !is_rival || up.forming || now.saturating_sub(heard_at) >= HEARD_LATELY {
            return Contest::Unopposed;
        }
        up.rival.take_if(|rival| rival.boot != caller.boot);
        let rival = up.rival.get_or_insert(Rival { boot: caller.boot, signs: 0, counted_at: now });
        if heard_at >= rival.counted_at + SIGNS_APART {
            (rival.signs, rival.counted_at) = (rival.signs.saturating_add(1), now);
        }
        if rival.signs < SIGNS_OF_LIFE { Contest::Undecided } else { Contest::Lost }
    }
}
