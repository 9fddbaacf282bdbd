//! The requests that wait at a leader for a lock, and the lanes whose requests it sends back. Both keep each lane's order.

use std::collections::BTreeMap;

use raft::NodeId;

use crate::request::{Lane, ReplyTo, Request};

/// A lane, with its node if that is another one.
type Source = (Option<NodeId>, Lane);

fn source_of(to: ReplyTo) -> Source {
    (if let ReplyTo::Peer { node, .. } = to { Some(node) } else { None }, to.lane().name())
}

/// Whether the origin of a request may have sent it while it still awaited its request `earlier`.
fn may_follow(to: ReplyTo, earlier: u64) -> bool {
    let routing = to.routing();
    let is_awaited =
        |(_, sequence)| routing.awaited == u16::MAX || routing.oldest_awaited(sequence) <= earlier;
    routing.awaited > 0 && to.origin().is_some_and(is_awaited)
}

/// What a leader keeps for the locks of its application.
#[derive(Default)]
pub(crate) struct Parked {
    /// Each with the age of the first in its lane.
    requests: Vec<(u64, Request)>,
    ages: BTreeMap<Source, u64>,
    /// The requests are to be offered again, before all others.
    is_woken: bool,
    /// The number of the last request that each lane of another node has got back.
    returned: BTreeMap<Source, u64>,
    /// The same for each node that must send such a request again. Until then it sends nothing, not even the end of a lock.
    stalled: BTreeMap<NodeId, u64>,
}

impl Parked {
    pub(crate) fn len(&self) -> usize {
        self.requests.len()
    }

    /// Whether it has no say about any request.
    pub(crate) fn is_idle(&self) -> bool {
        self.requests.is_empty() && self.returned.is_empty()
    }

    /// Whether the deadline of some request comes by `time`.
    pub(crate) fn is_any_due(&self, time: raft::Time) -> bool {
        self.requests.iter().any(|(_, request)| request.head.deadline <= time)
    }

    pub(crate) fn wake(&mut self) {
        self.is_woken = !self.requests.is_empty();
    }

    pub(crate) fn is_woken(&self) -> bool {
        self.is_woken
    }

    /// Asserts what holds between turns.
    #[cfg(feature = "simulation")]
    pub(crate) fn check(&self) {
        let lanes = self.requests.iter().map(|(_, request)| source_of(request.head.reply_to));
        let lanes = std::collections::BTreeSet::from_iter(lanes.filter(|(_, lane)| lane.keeps_order()));
        assert!(lanes.iter().eq(self.ages.keys()), "a lane waits exactly while it has a parked request");
    }

    /// The age of the parked request that this one follows in its lane.
    pub(crate) fn age_before(&self, to: ReplyTo) -> Option<u64> {
        self.ages.get(&source_of(to)).copied().filter(|_| !runtime::mutant!("locks.parked_is_overtaken"))
    }

    pub(crate) fn add(&mut self, age_ms: u64, request: Request) {
        runtime::mark!("locks.parked");
        let source = source_of(request.head.reply_to);
        self.ages.extend(source.1.keeps_order().then_some((source, age_ms)));
        self.requests.push((age_ms, request));
    }

    /// Takes out all requests, the oldest lane first.
    pub(crate) fn take_all(&mut self) -> Vec<Request> {
        self.is_woken = false;
        self.ages.clear();
        self.requests.sort_by_key(|(age_ms, _)| *age_ms);
        std::mem::take(&mut self.requests).into_iter().map(|(_, request)| request).collect()
    }

    /// Drops the requests of a node that will send them again.
    pub(crate) fn drop_node(&mut self, node: NodeId) {
        if !runtime::mutant!("locks.parked_outlives_fence") {
            self.requests.retain(|(_, request)| source_of(request.head.reply_to).0 != Some(node));
            self.ages.retain(|(other, _), _| *other != Some(node));
        }
    }

    /// Notes that a request goes back to its origin. With `stalls` the origin is to send it again, and so gets its parked ones too.
    pub(crate) fn note_return(&mut self, to: ReplyTo, stalls: bool) {
        let Some((node, sequence)) = to.origin() else { return };
        self.returned.insert(source_of(to), sequence);
        if stalls {
            let was_stalled = self.is_stalled(to);
            self.stalled.insert(node, sequence);
            if !was_stalled {
                self.wake();
            }
        }
    }

    /// Whether a request follows one of its lane that has gone back.
    pub(crate) fn follows_return(&mut self, to: ReplyTo) -> bool {
        let source = source_of(to);
        let Some(&earlier) = self.returned.get(&source) else { return false };
        let follows = may_follow(to, earlier) && source.1.keeps_order();
        if !follows && to.origin().is_some_and(|(_, sequence)| sequence > earlier) {
            self.returned.remove(&source);
        }
        follows && !runtime::mutant!("spans.overtaken_at_leader")
    }

    /// Whether the origin of a request waits for its answer before it sends anything more.
    pub(crate) fn is_stalled(&self, to: ReplyTo) -> bool {
        to.origin().is_some_and(|(node, sequence)| {
            self.stalled.get(&node).is_some_and(|last| sequence < *last || may_follow(to, *last))
        })
    }
}
