//! How long the clients of a node in its first start wait for the cluster's [feature level](crate::base::level).

use std::time::Duration;

use raft::Time;

use crate::members::Members;
use crate::shard::turn::Turn;

/// Clients wait this long if nothing says that the level will rise.
const WAIT: Duration = Duration::from_secs(2);
/// The clients of a founder wait this long while the level is on its way: disks or elections may be slow.
const FOUNDING_WAIT: Duration = Duration::from_secs(10);
/// The founders announce their releases within this time of each other. The first release announces nothing.
const ANNOUNCEMENTS_SPREAD: Duration = Duration::from_millis(500);

pub(super) struct LevelWait {
    /// When the shard started, or the cluster formed.
    began: Time,
    /// The end of a founder's wait, as far as the members are known.
    founding_until: Option<Time>,
}

impl LevelWait {
    pub(super) fn new(now: Time) -> LevelWait {
        LevelWait { began: now, founding_until: None }
    }

    /// The wait from the moment at which this node knows its cluster.
    pub(super) fn formed(now: Time, is_founder: bool) -> LevelWait {
        let is_founder = is_founder && !runtime::mutant!("level.not_awaited");
        LevelWait { began: now, founding_until: is_founder.then(|| now + FOUNDING_WAIT) }
    }

    /// Whether clients wait now.
    pub(super) fn holds(&self, turn: &Turn) -> bool {
        turn.settings.boot == 1
            && turn.directory.level() < turn.settings.supports
            && (turn.now < self.began + WAIT || self.founding_until.is_some_and(|until| turn.now < until))
    }

    /// Ends a founder's wait soon if this node has announced its release, and another one has not announced the same.
    pub(super) fn adopt(&mut self, turn: &Turn, members: &Members) {
        let Some(until) = self.founding_until.filter(|_| self.holds(turn)) else { return };
        let is_new = |node| members.is_born_at(node, turn.settings.supports);
        let may_rise = !is_new(turn.node()) || members.active().into_iter().all(is_new);
        self.founding_until = Some(if may_rise {
            self.began + FOUNDING_WAIT
        } else {
            until.min(turn.now + ANNOUNCEMENTS_SPREAD)
        });
    }
}
