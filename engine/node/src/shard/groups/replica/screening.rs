//! Has a leader's machine screen writes. It knows the applied state alone, so the replica keeps a bound of what its unapplied entries
//! add to a key.

use smallvec::SmallVec;

use super::Replica;
use super::growth::Bounds;
use super::metadata::ascends;
use crate::app::{self, Cost, GROWTH_PER_BYTE, Pending, Verdict};
use crate::request::{Encode, Kind, Offer, RequestHead, encoded};

/// What becomes of a screened request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    Plain,
    Decided,
    Unknown,
}

/// The most requests in one round of decisions. Their answers leave together.
const ROUND_REQUESTS_MAX: usize = 512;

/// Up to this growth, rehearsing a write costs less than a commit of its own.
const REHEARSED_GROWTH_MAX: u64 = 64 << 10;

/// The requests at the front of a list that take the same way. Decided ones take the plain ones between them along.
pub(crate) struct Stretch {
    /// For each: the bytes that take its place, if any do.
    pub(crate) replaced: Vec<Option<Vec<u8>>>,
    pub(crate) way: Way,
    pub(crate) bounds: Bounds,
}

impl Replica {
    /// The most that the unapplied entries add to a key, beside their results. Those of an earlier leader may add anything.
    fn pending_growth(&mut self) -> u64 {
        let applied = self.raft.applied_index();
        if self.raft.term_at(applied) != Some(self.raft.term()) {
            return u64::MAX;
        }
        self.growth.settle(applied, self.raft.last());
        self.growth.bytes()
    }

    /// Screens the requests at the front that take the same way.
    pub(crate) fn stretch(&mut self, requests: &[Offer<'_>], unix_ms: Option<u64>) -> Stretch {
        let pending = self.pending_growth();
        let stretch = self.stretch_after(pending, requests, unix_ms);
        // The bound multiplies with each result that is a source of the next, so only a few writes would share a commit. A decision takes them all.
        let is_small = |(head, body): &Offer<'_>| {
            matches!(
                self.verdict(head, *body, Pending::default()),
                Verdict::Append { growth: 1..=REHEARSED_GROWTH_MAX, .. }
                    | Verdict::Stores { bytes: ..=REHEARSED_GROWTH_MAX, .. }
            )
        };
        if stretch.way == Way::Plain
            && requests.get(stretch.replaced.len()).is_some_and(is_small)
            && is_small(&requests[0])
            && self.has_applied_all()
            && !runtime::mutant!("screen.stores_commit_apart")
        {
            return Some(self.stretch_after(u64::MAX, requests, unix_ms))
                .filter(|all| all.way == Way::Decided)
                .unwrap_or(stretch);
        }
        stretch
    }

    /// Screens a stretch, given that the unapplied entries add at most `pending` bytes to a key.
    fn stretch_after(&self, mut pending: u64, requests: &[Offer<'_>], unix_ms: Option<u64>) -> Stretch {
        let (mut between, mut last) = (0, SmallVec::new());
        let round_max = if self.has_applied_all() { ROUND_REQUESTS_MAX } else { 1 };
        let mut stretch = Stretch { replaced: Vec::new(), way: Way::Plain, bounds: Bounds::default() };
        for (head, body) in requests {
            if !ascends(&mut last, head)
                || stretch.way == Way::Decided && stretch.replaced.len() + between >= round_max
            {
                break;
            }
            let results = &self.growth.results_with(&stretch.bounds);
            let (way, replaced, growth) =
                match self.verdict(head, *body, Pending { growth: pending, results }) {
                    _ if head.kind == Kind::Decide => (Way::Decided, None, u64::MAX),
                    Verdict::Decide(command) => (Way::Decided, Some(command), u64::MAX),
                    Verdict::Append { entry, growth } => (Way::Plain, entry, growth),
                    Verdict::Stores { key, bytes } if !runtime::mutant!("screen.forgets_results") => {
                        stretch.bounds.add_result(key, bytes);
                        (Way::Plain, None, 0)
                    }
                    Verdict::Unknown => (Way::Unknown, None, 0),
                    _ => (Way::Plain, None, 0),
                };
            if (stretch.way, way, &replaced) == (Way::Decided, Way::Plain, &None)
                && unix_ms.is_some_and(|unix_ms| self.joins_round((head, *body), unix_ms))
            {
                between += 1;
                continue;
            }
            if !stretch.replaced.is_empty() && way != stretch.way {
                break;
            }
            let bytes = if head.kind == Kind::Write { body.encoded_bytes() as u64 } else { 0 };
            stretch.bounds.bytes = stretch.bounds.bytes.saturating_add(growth);
            pending = pending.saturating_add(growth).saturating_add(bytes * GROWTH_PER_BYTE);
            stretch.way = way;
            stretch.replaced.extend(std::iter::repeat_n(None, std::mem::take(&mut between)));
            stretch.replaced.push(replaced);
        }
        stretch
    }

    /// Whether a plain request can be led together with the decided ones around it. No entry may be due in front of it.
    fn joins_round(&self, (head, body): Offer<'_>, unix_ms: u64) -> bool {
        let can_join = match head.kind {
            Kind::Write => self.machine.inspect(|machine| machine.rehearses(&encoded(body))) == Some(true),
            kind => kind == Kind::Read,
        };
        let time = || self.time_command(unix_ms, std::iter::once_with(|| Some(encoded(body))));
        can_join && (runtime::mutant!("decide.read_skips_time") || time().is_none())
    }

    fn verdict(&self, head: &RequestHead, body: &dyn Encode, pending: Pending<'_>) -> Verdict {
        if head.kind != Kind::Write || body.is_light() {
            return Verdict::APPEND;
        }
        let pending = if runtime::mutant!("screen.forgets_unapplied") { Pending::default() } else { pending };
        let (is_foreign, cost) = (body.foreign().is_some(), Cost::ByState(pending));
        let intake = app::Intake { is_foreign, cost, ..app::Intake::default() };
        let screen = |command: &[u8]| self.machine.prepare(command, intake);
        body.foreign().map_or_else(|| screen(&encoded(body)), screen)
    }

    /// Notes the bounds of a stretch that it has just appended.
    pub(crate) fn add_bounds(&mut self, bounds: Bounds) {
        self.growth.add_bounds(bounds);
    }

    /// Notes the most that its newest entries add to a key.
    pub(crate) fn add_growth(&mut self, bytes: u64) {
        self.growth.add(bytes);
    }
}
