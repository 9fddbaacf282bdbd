//! The transactions that a group's replicated state remembers, and the entries that change them.
//!
//! The *body* of a Prepare is the transaction's claim, the group's distance from the wall clock, and the application's changes.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use net::pack::{self, Pack, put_numbers};
use net::steps::answers::{COMMITTED, FORGOTTEN, NEVER, YES};
use net::steps::{Claim, Step, StepAction, TransactionId};

/// The ledger stands in the head of each checkpoint. Beyond these bytes a body goes into the store, and beyond twice as many a
/// Prepare is refused. Logs depend on this number, and on what a record counts for.
const BYTES_MAX: usize = 1 << 20;
const RECORD_BYTES: usize = 48;

/// The value of pieces that holds a body, and the part that takes the body's end.
pub(super) const BODY: u32 = 0;
const LAST_PART: u64 = u32::MAX as u64;

/// The replicated state of a group that takes part in transactions: their *resource manager*.
pub trait Resource {
    /// Its ledger, which its checkpoints must hold.
    fn ledger(&self) -> &Ledger;

    /// The same, to be changed.
    fn ledger_mut(&mut self) -> &mut Ledger;

    /// A new id for a value that comes in pieces.
    fn begin_pieces(&mut self) -> u64;

    /// Stores a numbered part of such a value, or removes it.
    fn store_piece(&mut self, id: u64, number: u64, part: Option<&[u8]>);

    /// Shows its parts in their order. It waits for the disk if it must.
    fn read_pieces(&self, id: u64, visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>);

    /// Removes all of them.
    fn discard_pieces(&mut self, id: u64);

    /// Its vote on a Prepare, which has the end of a body. With a yes its time advances to that of the transaction.
    fn vote(&mut self, id: TransactionId, time_ms: u64, body: &[u8]) -> bool;

    /// Makes the changes of a committed transaction. `pieces` has the ids of its other values that came ahead. False: this version
    /// does not know one of the changes.
    fn make_changes(&mut self, id: TransactionId, changes: Changes<'_>, pieces: &BTreeMap<u32, u64>) -> bool;
}

/// What follows the claim in a body.
#[derive(Clone, Copy, Debug)]
pub struct Changes<'b> {
    /// How far the group's time was ahead of the wall clock.
    pub ahead_ms: u64,
    /// The application's bytes.
    pub bytes: &'b [u8],
}

impl Changes<'_> {
    /// Those of a whole body.
    pub fn of(body: &[u8]) -> Changes<'_> {
        let mut rest = Pack(body);
        let ahead_ms = Claim::take(&mut rest).and_then(|_| rest.number()).unwrap_or(0);
        Changes { ahead_ms, bytes: rest.0 }
    }
}

/// How far a transaction is in one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// Only pieces have come.
    #[default]
    Filling,
    /// The group has voted yes.
    Prepared,
    /// It has made the changes, and some other group may not have.
    Committed,
}

/// One transaction in one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// How far it is.
    pub state: State,
    pub(super) time_ms: u64,
    /// All of its groups, encoded.
    pub groups: Vec<u8>,
    /// The end of its body.
    body: Vec<u8>,
    /// The id of the parts of each value that came in pieces.
    pieces: BTreeMap<u32, u64>,
}

impl Record {
    fn bytes(&self) -> usize {
        RECORD_BYTES + self.groups.len() + self.body.len()
    }

    /// Whether its body begins in the store.
    pub fn has_long_body(&self) -> bool {
        self.pieces.contains_key(&BODY)
    }

    /// Its whole body.
    pub fn body(&self, resource: &impl Resource) -> Cow<'_, [u8]> {
        let Some(id) = self.pieces.get(&BODY) else { return Cow::Borrowed(&self.body) };
        let mut body = Vec::new();
        resource.read_pieces(*id, &mut |part| {
            body.extend_from_slice(part);
            ControlFlow::Continue(())
        });
        body.extend_from_slice(&self.body);
        Cow::Owned(body)
    }

    /// What it has locked. Of a body in the store it reads only the first parts.
    pub(super) fn claim(&self, resource: &impl Resource) -> Claim {
        let (mut start, mut claim) = (Vec::new(), None);
        let mut add = |part: &[u8]| {
            if claim.is_none() {
                start.extend_from_slice(part);
                claim = Claim::take(&mut Pack(&start));
            }
            if claim.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        self.pieces.get(&BODY).into_iter().for_each(|id| resource.read_pieces(*id, &mut add));
        let _last = add(&self.body);
        claim.unwrap_or_else(Claim::whole)
    }
}

/// The records of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    records: BTreeMap<TransactionId, Record>,
    bytes: usize,
    /// Only transactions older than this may have been forgotten before their coordinator knew of their commit.
    doubtful_before_ms: u64,
}

impl Ledger {
    /// Its transactions.
    pub fn records(&self) -> &BTreeMap<TransactionId, Record> {
        &self.records
    }

    /// Whether a transaction is prepared, and not ended.
    pub fn is_prepared(&self, id: TransactionId) -> bool {
        self.records.get(&id).is_some_and(|record| record.state == State::Prepared)
    }

    /// All such transactions.
    pub(crate) fn prepared(&self) -> impl Iterator<Item = (&TransactionId, &Record)> {
        self.records.iter().filter(|(_, record)| record.state == State::Prepared)
    }

    fn insert(&mut self, id: TransactionId, record: Record) {
        self.bytes += record.bytes();
        self.bytes -= self.records.insert(id, record).map_or(0, |old| old.bytes());
    }

    /// Takes out a record, if it is in one of these states.
    fn take(&mut self, id: TransactionId, states: &[State]) -> Option<Record> {
        self.records.get(&id).filter(|record| states.contains(&record.state))?;
        self.records.remove(&id).inspect(|record| self.bytes -= record.bytes())
    }

    fn forget(&mut self, ids: &[u8], is_recovery: bool) {
        let mut ids = Pack(ids);
        while let Some(id) = TransactionId::take(&mut ids) {
            if self.take(id, &[State::Committed]).is_some() && is_recovery {
                self.doubtful_before_ms = self.doubtful_before_ms.max(id.age_ms.saturating_add(1));
            }
        }
    }

    /// The answer to a Release or an Inquire that the locks have let pass. Any other step that gets here is refused.
    pub fn answer(&self, Step { id, action, .. }: &Step<'_>) -> &'static [u8] {
        match (action, self.records.get(id).map(|record| record.state)) {
            (StepAction::Release { .. }, _) | (StepAction::Inquire, Some(State::Prepared)) => YES,
            (StepAction::Inquire, Some(State::Committed))
                if !runtime::mutant!("ledger.commit_forgotten_early") =>
            {
                COMMITTED
            }
            (StepAction::Inquire, None) if id.age_ms < self.doubtful_before_ms => FORGOTTEN,
            _ => NEVER,
        }
    }

    /// Asserts what holds of it between two entries.
    pub(super) fn check(&self) {
        assert_eq!(self.bytes, self.records.values().map(Record::bytes).sum::<usize>());
        let mut claims = Vec::<Claim>::new();
        for record in self.records.values() {
            assert_eq!(record.groups.is_empty(), record.state == State::Filling, "a vote names all groups");
            if record.state == State::Committed {
                assert!(record.body.is_empty() && record.pieces.is_empty(), "a commit keeps no changes");
            } else if let Some(own) = Claim::take(&mut Pack(&record.body)).filter(|_| !record.has_long_body())
            {
                assert!(
                    !claims.iter().any(|other| other.excludes(&own)),
                    "prepared transactions share no key"
                );
                claims.push(own.sorted());
            }
        }
    }

    /// Its bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.bytes);
        pack::put_number(&mut out, self.doubtful_before_ms);
        for (id, Record { state, time_ms, groups, body, pieces }) in &self.records {
            id.put(&mut out);
            put_numbers(&mut out, [*state as u64, *time_ms, pieces.len() as u64]);
            pieces.iter().for_each(|(value, id)| put_numbers(&mut out, [(*value).into(), *id]));
            [groups, body].into_iter().for_each(|bytes| pack::put(&mut out, bytes));
        }
        out
    }

    /// Reads them.
    pub fn decode(bytes: &[u8]) -> Option<Ledger> {
        let rest = &mut Pack(bytes);
        let mut ledger = Ledger { doubtful_before_ms: rest.number()?, ..Ledger::default() };
        while !rest.0.is_empty() {
            let id = TransactionId::take(rest)?;
            let state = *[State::Filling, State::Prepared, State::Committed].get(rest.number::<usize>()?)?;
            let (time_ms, count) = (rest.number()?, rest.number::<usize>()?);
            let pieces = (0..count).map(|_| Some((rest.number()?, rest.number()?))).collect::<Option<_>>()?;
            ledger.insert(
                id,
                Record { state, time_ms, pieces, groups: rest.next()?.into(), body: rest.next()?.into() },
            );
        }
        Some(ledger)
    }
}

/// What a step of the ledger has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applied {
    /// It has this answer.
    Answered(&'static [u8]),
    /// It has committed a change that this version does not know.
    UnknownChange,
}

/// Applies an entry. `None`: it is no step of the ledger.
pub fn apply(resource: &mut impl Resource, &Step { time_ms, id, ref action }: &Step<'_>) -> Option<Applied> {
    match *action {
        StepAction::Piece { value, parts, .. } => {
            let mut record = resource.ledger_mut().take(id, &[State::Filling]).unwrap_or_default();
            let parts_id = *record.pieces.entry(value).or_insert_with(|| resource.begin_pieces());
            for (number, part) in pack::numbered(parts) {
                resource.store_piece(parts_id, number, Some(part).filter(|part| !part.is_empty()));
            }
            resource.ledger_mut().insert(id, record);
        }
        StepAction::Prepare { groups, mut body, .. } => {
            if resource.ledger().bytes > 2 * BYTES_MAX || !resource.vote(id, time_ms, body) {
                return Some(Applied::Answered(NEVER));
            }
            let Record { mut pieces, .. } =
                resource.ledger_mut().take(id, &[State::Filling]).unwrap_or_default();
            if resource.ledger().bytes + body.len() > BYTES_MAX {
                let parts_id = *pieces.entry(BODY).or_insert_with(|| resource.begin_pieces());
                resource.store_piece(parts_id, LAST_PART, Some(std::mem::take(&mut body)));
            }
            let record =
                Record { state: State::Prepared, time_ms, groups: groups.into(), body: body.into(), pieces };
            resource.ledger_mut().insert(id, record);
        }
        StepAction::Commit { forgotten } => {
            resource.ledger_mut().forget(forgotten, false);
            if !commit(resource, id) {
                return Some(Applied::UnknownChange);
            }
        }
        StepAction::Abort => abort(resource, id),
        StepAction::Forget { is_recovery, forgotten } => resource.ledger_mut().forget(forgotten, is_recovery),
        _ => return None,
    }
    Some(Applied::Answered(YES))
}

fn commit(resource: &mut impl Resource, id: TransactionId) -> bool {
    let Some(mut record) = resource.ledger_mut().take(id, &[State::Prepared]) else { return true };
    let (mut values, body) = (record.pieces.clone(), record.body(resource));
    let stored_body = values.remove(&BODY);
    let is_known = resource.make_changes(id, Changes::of(&body), &values);
    stored_body.into_iter().for_each(|id| resource.discard_pieces(id));
    let groups = std::mem::take(&mut record.groups);
    resource.ledger_mut().insert(id, Record { state: State::Committed, groups, ..Record::default() });
    is_known
}

/// Drops a transaction that is not committed.
pub fn abort(resource: &mut impl Resource, id: TransactionId) {
    let record = resource.ledger_mut().take(id, &[State::Filling, State::Prepared]);
    record.unwrap_or_default().pieces.into_values().for_each(|id| resource.discard_pieces(id));
}
