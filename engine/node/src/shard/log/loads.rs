//! Reads of entries that have left the log's cache, to apply them or to send them to a follower.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use raft::{GroupId, Index, NodeId};
use raftlog::{Log, ReadError};
use runtime::{Buffer, Disk};

/// The size of one read: enough to keep a disk busy, little enough to share it.
const LOAD_BYTES_MAX: usize = 1 << 20;
/// Groups read the entries to apply within this distance of each other. Their entries are interleaved, so after
/// a start each group would otherwise read the whole log.
const APART_BYTES_MAX: u64 = 1 << 20;

/// A read of a replica's entries.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) replica: usize,
    pub(crate) purpose: Purpose,
    pub(crate) group: GroupId,
    pub(crate) first: Index,
    pub(crate) last: Index,
}

/// What entries are read for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// To apply them. They begin at this place in the log.
    Apply {
        place: u64,
    },
    Send {
        link: usize,
        to: NodeId,
    },
}

impl Load {
    fn place(&self) -> Option<u64> {
        match self.purpose {
            Purpose::Apply { place } => Some(place),
            Purpose::Send { .. } => None,
        }
    }
}

type Entries = Result<Vec<Buffer>, ReadError>;
type Reading = Pin<Box<dyn Future<Output = Entries>>>;

/// A read that has ended.
pub(crate) type Loaded = (Load, Entries);

/// The reads of a shard: for each replica at most one to apply, and one for each follower.
#[derive(Default)]
pub(super) struct Loads {
    queued: Vec<Load>,
    running: Vec<(Load, Reading)>,
    /// A read to apply has failed. No replica is urgent from then on, because it might never finish.
    has_failed: bool,
}

impl Loads {
    pub(super) fn queue(&mut self, load: Load) {
        self.queued.push(load);
    }

    /// Whether a read for a replica is queued or runs.
    pub(super) fn has(&self, replica: usize) -> bool {
        self.queued
            .iter()
            .chain(self.running.iter().map(|(load, _)| load))
            .any(|load| load.replica == replica)
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    pub(super) fn start_queued<D: Disk>(
        &mut self,
        log: &Log<D>,
        some_are_urgent: bool,
        is_urgent: impl Fn(usize) -> bool,
    ) {
        let only_urgent = some_are_urgent && !self.has_failed;
        runtime::mark!("load.hurried", only_urgent);
        for load in self.take_next(|replica| !only_urgent || is_urgent(replica)) {
            self.start(log, load);
        }
    }

    /// Takes out the queued reads that stand first in the log, of the replicas that `may_read`.
    fn take_next(&mut self, may_read: impl Fn(usize) -> bool) -> Vec<Load> {
        let all = self.queued.iter().chain(self.running.iter().map(|(load, _)| load));
        let Some(first) = all.filter(|load| may_read(load.replica)).filter_map(Load::place).min() else {
            return Vec::new();
        };
        let is_next =
            |load: &mut Load| may_read(load.replica) && load.place() <= Some(first + APART_BYTES_MAX);
        self.queued.extract_if(.., is_next).collect()
    }

    pub(super) fn start_once<D: Disk>(&mut self, log: &Log<D>, load: Load) {
        if !self
            .running
            .iter()
            .any(|(other, _)| (other.replica, other.purpose) == (load.replica, load.purpose))
        {
            self.start(log, load);
        }
    }

    fn start<D: Disk>(&mut self, log: &Log<D>, load: Load) {
        self.running.push((load, Box::pin(log.read(load.group, load.first, load.last, LOAD_BYTES_MAX))));
    }

    /// Polls the running reads. They need no waker: each completion of the ring starts a turn.
    pub(super) fn take_finished(&mut self) -> Vec<Loaded> {
        let mut context = Context::from_waker(Waker::noop());
        let mut loaded = Vec::new();
        self.running.retain_mut(|(load, read)| {
            let Poll::Ready(entries) = read.as_mut().poll(&mut context) else { return true };
            self.has_failed |= load.place().is_some() && entries.is_err();
            loaded.push((*load, entries));
            false
        });
        loaded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_read_on_side_by_side_unless_some_are_waited_for() {
        let wanted = |replica: usize, place: u64| Load {
            replica,
            group: GroupId(1),
            first: Index(1),
            last: Index(2),
            purpose: Purpose::Apply { place },
        };
        let mut loads = Loads::default();
        let next = |loads: &mut Loads, turns: &[usize]| -> Vec<usize> {
            let next = loads.take_next(|replica| turns.contains(&replica));
            next.into_iter().map(|wanted| wanted.replica).collect()
        };
        loads.queued = vec![wanted(0, 5), wanted(1, 6 + APART_BYTES_MAX), wanted(2, 7), wanted(3, 1 << 40)];
        assert_eq!(next(&mut loads, &[0, 1, 2, 3]), [0, 2], "the others are far ahead");
        loads.queued.push(wanted(2, 8));
        assert_eq!(next(&mut loads, &[1, 3]), [1], "who is not asked for does not hold them up");
        loads.running.push((wanted(1, 9), Box::pin(std::future::pending())));
        assert_eq!(next(&mut loads, &[1, 3]), [0; 0], "what is being read counts");
        assert_eq!(next(&mut loads, &[3]), [3]);
        assert_eq!(next(&mut loads, &[0, 1, 2, 3]), [2]);
    }
}
