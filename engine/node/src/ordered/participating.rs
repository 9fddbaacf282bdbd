//! A range of a growing map as a [participant](crate::transactions) of transactions over several ranges.
//!
//! The needs of a Lock are a pack of queries, and its loans are their answers. The changes of a Prepare are commands.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound::Included;
use std::ops::ControlFlow;

use machine::call::reading::SnapshotQuery;
use machine::call::request::{self, Request};
use machine::run::growing::piece_key;
use machine::{Footprint, Keys, Machine, Span, Writes};
use net::pack::{self, Pack};
use net::ranges::RangeVersion;
use net::steps::answers::NEVER;
use net::steps::{Claim, Grant, Step, StepAction, TransactionId};
use raft::EntryId;

use super::{Ordered, Range, VALUE};
use crate::app::{Pass, Passage, Ran};
use crate::moves::CUTOVER;
use crate::transactions::ledger::{self, Applied, Changes};
use crate::transactions::{Guarded, Intent, Ledger, Participant, Resource, Stale};

/// A claim of more bytes of keys takes the span that covers them.
const CLAIM_BYTES_MAX: usize = 256 << 10;
/// The first byte of a prepared command.
const COMMAND: u8 = 1;
const _: () = assert!(COMMAND != CUTOVER);

/// What the front of a range's leader is to do. It comes as an event, behind the range's news.
#[derive(Debug)]
pub struct Chores {
    /// The transactions that are to be recovered.
    pub stale: Vec<Stale>,
    /// The machine may have [work for other ranges](Machine::CHORES).
    pub has_own: bool,
}

/// The part of a command in one range. A transaction may have several.
#[derive(Clone, Copy, Debug)]
pub struct Prepared<'b> {
    /// The revision of all its parts, if it has locked their whole groups for that.
    pub revision: Option<u64>,
    /// A stamped command.
    pub command: &'b [u8],
}

impl<'b> Prepared<'b> {
    /// Appends it to the changes of a Prepare.
    pub fn put(self, changes: &mut Vec<u8>) {
        pack::put_numbers(changes, [COMMAND.into(), self.revision.unwrap_or(0)]);
        pack::put(changes, self.command);
    }

    /// All of those changes. `None`: they are something else.
    fn decode_all(changes: &'b [u8]) -> Option<Vec<Prepared<'b>>> {
        let (mut rest, mut all) = (Pack(changes), Vec::new());
        while !rest.0.is_empty() {
            let revision = rest.number::<u8>().filter(|kind| *kind == COMMAND).and(rest.number::<u64>())?;
            all.push(Prepared { revision: Some(revision).filter(|own| *own > 0), command: rest.next()? });
        }
        Some(all)
    }
}

/// The exclusive claim for a footprint.
pub fn claim_of(Footprint { is_whole, mut spans, numbers }: Footprint) -> Claim {
    if spans.iter().map(|span| span.start.len() + span.end.as_ref().map_or(0, Vec::len) + 4).sum::<usize>()
        > CLAIM_BYTES_MAX
    {
        spans = Vec::from_iter(spans.into_iter().reduce(Span::hull));
    }
    let spans = spans.into_iter().map(|Span { start, end }| net::steps::Span { start, end }).collect();
    Claim { is_shared: false, is_whole, numbers: numbers.into(), spans }
}

impl Range {
    pub(super) fn take_chores(&mut self) -> Option<Chores> {
        let stale = std::mem::take(&mut self.participant.get_mut().stale);
        let has_own = std::mem::take(&mut self.has_chores);
        (has_own || !stale.is_empty()).then_some(Chores { stale, has_own })
    }
}

impl<M: Machine> Ordered<M> {
    pub(super) fn own_range(&self) -> &Range {
        self.range.as_deref().expect("only a range has locks, and takes steps")
    }

    pub(super) fn own_range_mut(&mut self) -> &mut Range {
        self.range.as_deref_mut().expect("only a range takes steps")
    }

    pub(super) fn apply_step(
        &mut self,
        id: EntryId,
        step: &Step<'_>,
        pass: &mut Pass<'_>,
        reply: &mut Vec<u8>,
    ) -> Ran {
        if !pass.has_blocks(|| self.look_at_step(id, step)) {
            return Ran::NeedsBlocks;
        }
        self.before_change();
        self.range.iter_mut().for_each(|range| range.entry = id);
        let applied = match step.action {
            StepAction::Move { bytes, .. } => self.apply_move(id, step.id, bytes).map(Applied::Answered),
            _ if self.range.is_none() => Some(Applied::Answered(NEVER)),
            _ => ledger::apply(self, step),
        };
        let Some(Applied::Answered(answer)) = applied else { return Ran::Unknown };
        reply.extend_from_slice(answer);
        Ran::Done
    }

    /// Reads what a step will read.
    fn look_at_step(&self, id: EntryId, step: &Step<'_>) {
        match (&step.action, &self.range) {
            (StepAction::Commit { .. }, Some(range)) => {
                let body = range.ledger.records().get(&step.id).map(|record| record.body(self));
                let prepared = body.as_deref().and_then(|body| Prepared::decode_all(Changes::of(body).bytes));
                prepared.into_iter().flatten().for_each(|prepared| drop(self.run(id, prepared.command)));
            }
            (StepAction::Move { bytes, .. }, Some(_)) => self.look_at_move(bytes),
            _ => {}
        }
    }

    /// Answers a step that the leader's locks have let pass.
    pub(super) fn answer_step(&self, step: &Step<'_>, out: &mut Vec<u8>) {
        match (&step.action, &self.range) {
            (StepAction::Move { bytes, .. }, _) => self.answer_move(step.id, bytes, out),
            (&StepAction::Lock { grant: number @ 1.., needs, .. }, Some(_)) => {
                Grant {
                    id: step.id,
                    number,
                    time_ms: step.time_ms.max(self.runner.unix_ms()),
                    ahead_ms: 0,
                    until_ms: u64::MAX,
                }
                .put(out);
                for query in Pack(needs) {
                    let mut answer = Vec::new();
                    self.answer(query, &mut answer);
                    pack::put(out, &answer);
                }
            }
            (_, Some(range)) => out.extend_from_slice(range.ledger.answer(step)),
            (_, None) => out.extend_from_slice(NEVER),
        }
    }

    /// Makes writes of the engine's own, whose ranges it can delete without missing a block.
    pub(super) fn make_writes(&mut self, writes: Writes) {
        let cleared =
            self.deleted_ranges(&writes).expect("an entry waits for the blocks that it has not asked for");
        let index = self.own_range().entry.index;
        cleared.commit(&mut self.store.0, index);
        writes.keys.iter().for_each(|(key, value)| self.store.write(key, &[VALUE], value.as_deref()));
    }
}

#[doc(hidden)]
impl<M: Machine> Resource for Ordered<M> {
    fn ledger(&self) -> &Ledger {
        &self.own_range().ledger
    }

    fn ledger_mut(&mut self) -> &mut Ledger {
        &mut self.own_range_mut().ledger
    }

    fn begin_pieces(&mut self) -> u64 {
        let growth = self.runner.growth_mut().expect("only a range takes steps");
        growth.drawn += 1;
        growth.drawn
    }

    fn store_piece(&mut self, id: u64, number: u64, part: Option<&[u8]>) {
        self.store.write(&piece_key(id, number), &[VALUE], part);
    }

    fn read_pieces(&self, id: u64, visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) {
        let ends = [0, u64::MAX].map(|number| piece_key(id, number));
        let parts = || self.keys().walk((Included(&ends[0]), Included(&ends[1])), false).flatten();
        let _ended_early = self.store.0.waiting(|| parts().try_for_each(|(_, part)| visit(part)));
    }

    fn discard_pieces(&mut self, id: u64) {
        let mut writes = Writes::default();
        writes.clear(piece_key(id, 0), Some(piece_key(id, u64::MAX)));
        self.make_writes(writes);
    }

    fn vote(&mut self, _id: TransactionId, _time_ms: u64, body: &[u8]) -> bool {
        // The end of a body that has come in pieces is empty.
        Changes::of(body).bytes.strip_prefix(&[CUTOVER]).is_none_or(|cutover| self.can_cut_over(cutover))
    }

    fn make_changes(&mut self, _id: TransactionId, changes: Changes<'_>, _: &BTreeMap<u32, u64>) -> bool {
        let entry = self.own_range().entry;
        if let [CUTOVER, cutover @ ..] = changes.bytes {
            return self.cut_over(cutover).is_some();
        }
        Prepared::decode_all(changes.bytes).is_some_and(|all| {
            all.into_iter().all(|Prepared { revision, command }| {
                self.run_as((entry, revision), command).map(|ran| self.make(entry, ran)).is_ok()
            })
        })
    }
}

#[doc(hidden)]
impl<M: Machine> Guarded for Ordered<M> {
    fn participant(&self) -> &RefCell<Participant> {
        &self.own_range().participant
    }

    fn range(&self) -> (std::ops::Range<u16>, RangeVersion) {
        (0..0, RangeVersion(self.runner.growth().map_or(0, |growth| growth.version)))
    }

    fn may_change_range(&self) -> bool {
        true
    }

    fn logged_time_ms(&self) -> (u64, u64) {
        (self.runner.unix_ms(), 0)
    }

    fn intent(&self, request: &[u8]) -> Intent {
        let shared = |footprint| Claim { is_shared: true, ..claim_of(footprint) };
        Intent::Claims(match Request::<M>::decode(request) {
            Request::Command(command, id) => claim_of(request::footprint::<M>(&command, id)),
            Request::Query(query) => shared(M::footprint_of_query(&query)),
            Request::Snapshot(SnapshotQuery::Open | SnapshotQuery::Revision) => {
                Claim { is_shared: true, ..Claim::whole() }
            }
            Request::Snapshot(_) => return Intent::Passes(Passage::Free),
            // A tick changes no key of a range. A command in postcard names none that this could read.
            Request::History(_) | Request::Other if !request::is_postcard_command(request) => {
                shared(Footprint::default())
            }
            Request::History(_) | Request::Other => Claim::whole(),
        })
    }
}
