//! The detection of hung shards.
//!
//! A sound shard takes a turn at least ten times a second, also during [long work](runtime::pulse). One that takes none
//! for five seconds is hung: it has lost its groups to the other nodes, `/healthz` fails, and a stop does not wait for it.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use raft::{GroupId, Index};

const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// A shard is hung after this many looks without a turn. Looks are counted instead of seconds, so that a process
/// which was suspended as a whole is not taken for hung.
const LOOKS_MAX: u32 = 5;

/// The current activity of a shard's thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Doing {
    /// The rest of a turn.
    Turn,
    /// A replica applies the entries from this index on, and answers the reads between them.
    Applying(GroupId, Index),
    Reading(GroupId),
    /// A leader runs scripts or watched transactions.
    Deciding(GroupId),
}

impl fmt::Display for Doing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Doing::Turn => write!(f, "serving its sockets and its log"),
            Doing::Applying(group, index) => {
                write!(f, "applying the log of group {group} from entry {index} on")
            }
            Doing::Reading(group) => write!(f, "answering a read of group {group}"),
            Doing::Deciding(group) => write!(f, "running a script or transaction of group {group}"),
        }
    }
}

/// The progress of one shard, which the monitor reads.
#[derive(Default)]
pub(crate) struct Health {
    turns: AtomicU64,
    /// The variant of [`Doing`] in the upper half, and its group in the lower.
    doing: AtomicU64,
    index: AtomicU64,
    has_ended: AtomicBool,
    is_hung: AtomicBool,
}

impl Health {
    /// Counts a turn. Only the shard's own thread calls it.
    pub(crate) fn begin_turn(&self) {
        self.turns.store(self.turns.load(Relaxed) + 1, Relaxed);
        self.does(Doing::Turn);
    }

    #[inline]
    pub(crate) fn does(&self, doing: Doing) {
        let (variant, GroupId(group), Index(index)) = match doing {
            Doing::Turn => (0, GroupId(0), Index::ZERO),
            Doing::Applying(group, index) => (1, group, index),
            Doing::Reading(group) => (2, group, Index::ZERO),
            Doing::Deciding(group) => (3, group, Index::ZERO),
        };
        self.doing.store(variant << 32 | u64::from(group), Relaxed);
        self.index.store(index, Relaxed);
    }

    /// The shard has taken its last turn.
    pub(crate) fn end(&self) {
        self.has_ended.store(true, Relaxed);
    }

    /// What the shard was doing, if it is hung.
    pub(crate) fn hung(&self) -> Option<Doing> {
        self.is_hung.load(Relaxed).then(|| self.doing())
    }

    fn doing(&self) -> Doing {
        let doing = self.doing.load(Relaxed);
        let group = GroupId(u32::try_from(doing & u64::from(u32::MAX)).expect("the lower half"));
        match doing >> 32 {
            1 => Doing::Applying(group, Index(self.index.load(Relaxed))),
            2 => Doing::Reading(group),
            3 => Doing::Deciding(group),
            _ => Doing::Turn,
        }
    }
}

/// The monitor measures this often in a second.
pub(crate) const MEASURES_PER_LOOK: u32 = 10;

/// The thread that watches the shards of one node. Dropping the monitor ends the thread.
pub(crate) struct Monitor {
    _stop: mpsc::Sender<()>,
}

impl Monitor {
    /// Starts the thread, which calls `measure` [`MEASURES_PER_LOOK`] times between two looks.
    pub(crate) fn start(
        shards: Vec<Arc<Health>>,
        mut measure: impl FnMut() + Send + 'static,
    ) -> io::Result<Monitor> {
        let (stop, stopped) = mpsc::channel();
        std::thread::Builder::new().name("ringraft-health".to_owned()).spawn(move || {
            let mut seen = vec![Seen::default(); shards.len()];
            let waits =
                || stopped.recv_timeout(LOOK_INTERVAL / MEASURES_PER_LOOK) == Err(RecvTimeoutError::Timeout);
            while (0..MEASURES_PER_LOOK).all(|_| waits().then(&mut measure).is_some()) {
                for (shard, (health, seen)) in shards.iter().zip(&mut seen).enumerate() {
                    seen.look(shard, health);
                }
            }
        })?;
        Ok(Monitor { _stop: stop })
    }
}

/// What the monitor saw of one shard.
#[derive(Clone, Default)]
struct Seen {
    turns: u64,
    /// The looks since its last turn.
    looks: u32,
}

impl Seen {
    fn look(&mut self, shard: usize, health: &Health) {
        let turns = health.turns.load(Relaxed);
        // Before its first turn a shard reads its log, which may take long.
        let is_sound = turns == 0 || turns != self.turns || health.has_ended.load(Relaxed);
        *self = Seen { turns, looks: if is_sound { 0 } else { self.looks.saturating_add(1) } };
        let is_hung = self.looks >= LOOKS_MAX;
        match (health.is_hung.swap(is_hung, Relaxed), is_hung) {
            (false, true) => {
                tracing::error!(shard, "the shard hangs while {}: restart this node", health.doing())
            }
            (true, false) => tracing::warn!(shard, "the shard goes on"),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_hung_from_the_fifth_look_without_a_turn_until_its_next_turn() {
        let (health, mut seen) = (Health::default(), Seen::default());
        let mut hung_after = |looks| {
            (0..looks).for_each(|_| seen.look(0, &health));
            health.hung()
        };
        assert_eq!(hung_after(10), None, "it still reads its log");
        health.begin_turn();
        let doing = Doing::Applying(GroupId(7), Index(1 << 40));
        health.does(doing);
        assert_eq!((hung_after(LOOKS_MAX), hung_after(1)), (None, Some(doing)));
        health.begin_turn();
        assert_eq!(hung_after(1), None);
        health.end();
        assert_eq!(hung_after(10), None, "it has stopped as planned");
    }
}
