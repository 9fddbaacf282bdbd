//! A leader's replica takes requests: writes go into the log's batch, and reads into their queue.

use std::time::Duration;

use net::steps::{Step, StepAction};
use raft::{EntryId, EntryKind, EntrySpec, Index, ProposeError, Raft, ReadId, Time};
use raftlog::Log;
use runtime::Disk;

use super::metadata::Metadata;
use super::reads::{Confirmation, Position};
use super::waiters::Waiter;
use super::{Replica, record_bytes_max};
use crate::app::{Cost, Intake, Matter, Verdict};
use crate::request::{Class, Encode, Kind, Lane, Offer, ReplyTo, RequestHead, encoded};

/// Longer commands are never taken for no-ops.
const NO_OP_BYTES_MAX: usize = 256;

/// After this many batches of no-ops in a row the next one waits until all is applied. A steady load would
/// never let that happen.
const NO_OP_STREAK_MAX: u8 = 16;

/// How long a time entry may wait for room.
const TIME_ENTRY_DEADLINE: Duration = Duration::from_secs(5);

/// The outcome of offering requests to a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Led {
    /// All are in the log's batch or wait as reads.
    All,
    /// This replica does not lead; none was taken.
    NotLeader,
    /// A bound was reached; none was taken.
    Full,
}

/// Whether the writes among some requests take entries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writes {
    Logged,
    NoOps,
}

/// The least proof of leadership that a read needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Needed {
    Nothing,
    Witness,
    Round,
}

impl Needed {
    /// A shared Lock needs none, because its Release proves it. Any other Lock needs one, or a group without a quorum would let
    /// the other groups prepare, and their keys would stay locked.
    #[cold]
    fn by_step(step: &dyn Encode) -> Needed {
        match step.foreign().and_then(Step::decode).map(|step| step.action) {
            Some(StepAction::Lock { claim, .. }) if claim.is_shared => Needed::Nothing,
            Some(StepAction::Release { .. }) if runtime::mutant!("locks.release_unproven") => Needed::Nothing,
            Some(StepAction::Lock { .. } | StepAction::Release { .. }) => Needed::Witness,
            _ => Needed::Round,
        }
    }
}

/// The proof of leadership for reads that are led together. All of them have arrived before the first asks for it.
struct SharedProof {
    is_leased: bool,
    id: Option<ReadId>,
}

impl SharedProof {
    /// `None`: the replica does not lead.
    #[inline]
    fn id(&mut self, raft: &mut Raft, now: Time) -> Option<ReadId> {
        self.id = self.id.or_else(|| raft.read(now).ok());
        self.id
    }
}

impl Replica {
    /// Whether a request can be led as it is: it needs no decision and no screening, and its command is known.
    #[inline]
    pub(crate) fn is_plain(&self, (head, body): Offer<'_>) -> bool {
        let intake = Intake { is_foreign: true, cost: Cost::ByLength, ..Intake::default() };
        let passes = |bytes| self.machine.prepare(bytes, intake) == Verdict::APPEND;
        match head.kind {
            Kind::Write => body.is_light() || body.foreign().is_some_and(passes),
            kind => kind != Kind::Decide,
        }
    }

    /// The write that the machine makes of its own accord, if any.
    pub(crate) fn own_command(&self, unix_ms: u64, matter: Matter<'_, '_>) -> Option<Vec<u8>> {
        self.machine.inspect(|machine| machine.decide(unix_ms, matter))?.pop()?.into_command()
    }

    /// Whether the machine knows a command. A leader checks that, so that no replica meets an unknown one.
    pub(crate) fn knows(&self, command: &dyn Encode) -> bool {
        let intake = Intake { is_foreign: true, ..Intake::default() };
        command.foreign().is_none_or(|bytes| self.machine.prepare(bytes, intake) != Verdict::Unknown)
    }

    /// The time entry that the machine wants before these requests, if one is due. An item `None` asks
    /// without a request.
    pub(crate) fn time_command(
        &self,
        unix_ms: u64,
        mut requests: impl Iterator<Item = Option<Vec<u8>>>,
    ) -> Option<Vec<u8>> {
        if self.time.due_ms > unix_ms {
            None
        } else if self.time.entry.index == Index::ZERO {
            requests.find_map(|request| self.own_command(unix_ms, Matter::Due(request.as_deref())))
        } else if self.has_locks()
            && self.time.entry.unix_ms < unix_ms
            && !runtime::mutant!("time.waits_for_its_entry")
        {
            requests.find_map(|request| self.own_command(unix_ms, Matter::Expiry(&request?)))
        } else {
            None
        }
    }

    /// Whether a write must be stamped with the time.
    pub(crate) fn needs_time(&self, head: &RequestHead, body: &dyn Encode) -> bool {
        head.kind == Kind::Write && body.may_need_time() && {
            let mut bytes = encoded(body);
            self.machine.inspect(|machine| machine.stamp(&mut bytes, 0)) == Some(true)
        }
    }

    pub(crate) fn time_head(&self, now: Time) -> RequestHead {
        RequestHead::own(self.group, now + TIME_ENTRY_DEADLINE)
    }

    /// Tells whether the writes among `requests` change nothing. `None`: offer them again once all is
    /// applied.
    ///
    /// No-ops take no entry and wait among the reads. A read is answered before the next entry is applied, so
    /// it meets the same state. If the leader steps down first, the next one gets the request as a write.
    pub(crate) fn judge_writes(&mut self, requests: &[Offer<'_>]) -> Option<Writes> {
        let mut writes = requests.iter().filter(|(head, _)| head.kind == Kind::Write).peekable();
        if writes.peek().is_none() {
            return Some(Writes::Logged);
        }
        let mut buffer = [0; NO_OP_BYTES_MAX];
        let are_no_ops = writes.all(|(_, body)| {
            buffer.get_mut(..body.encoded_bytes()).is_some_and(|command| {
                body.encode(command);
                self.machine.prepare(command, Intake { allows_no_op: true, ..Intake::default() })
                    == Verdict::NoOp
            })
        });
        if are_no_ops && (self.has_applied_all() || runtime::mutant!("no_op.before_all_is_applied")) {
            runtime::mark!("no_op.read");
            self.no_op_streak = 0;
            return Some(Writes::NoOps);
        }
        self.no_op_streak = if are_no_ops { self.no_op_streak.saturating_add(1) } else { 0 };
        self.decisions.is_awaited |= self.no_op_streak > NO_OP_STREAK_MAX;
        (self.no_op_streak <= NO_OP_STREAK_MAX).then_some(Writes::Logged)
    }

    /// Appends commands and registers reads in the order given, as the leader: all of them, or none.
    pub(crate) fn lead<D: Disk>(
        &mut self,
        now: Time,
        unix_ms: Option<u64>,
        log: &mut Log<D>,
        writes: Writes,
        requests: &[Offer<'_>],
    ) -> Led {
        let commands =
            requests.iter().filter(|(head, _)| head.kind == Kind::Write && writes == Writes::Logged);
        let mut metadata = Metadata::default();
        let (count, bytes) = self.size_entries(commands, &mut metadata);
        let mut proof = SharedProof { is_leased: self.raft.lease_holds(now), id: None };
        let mut next = Index(self.raft.last().0 + 1);
        let mut space: &mut [u8] = &mut [];
        let term = self.raft.term();
        if count > 0 {
            let first = match self.raft.propose(count as u64, bytes as u64) {
                Ok(first) => first,
                Err(ProposeError::NotLeader { .. }) => return Led::NotLeader,
                Err(ProposeError::Full | ProposeError::Transferring) => return Led::Full,
            };
            next = first.index;
            metadata.remove_logged(&mut self.decisions.unlogged);
            self.growth.append(self.raft.applied_index(), next.previous(), bytes as u64);
        }
        let mut written = 0;
        for (at, &(head, body)) in requests.iter().enumerate() {
            let machine = &self.machine;
            match head.kind {
                Kind::Write if writes == Writes::Logged => {
                    let id = EntryId { term, index: next };
                    let (command_bytes, own) = (body.encoded_bytes(), metadata.of(written));
                    if space.is_empty() {
                        let (count, bytes) = match u32::try_from(count) {
                            Ok(count) if bytes <= record_bytes_max(log) => (count, bytes),
                            _ => {
                                next_record_size(&requests[at..], (&metadata, written), record_bytes_max(log))
                            }
                        };
                        space = log.entries_space(self.group, self.incarnation, id, count, bytes);
                    }
                    let (place, rest) =
                        std::mem::take(&mut space).split_at_mut(entry_bytes(command_bytes, own));
                    space = rest;
                    let spec = EntrySpec {
                        group: self.group,
                        incarnation: self.incarnation,
                        id,
                        kind: EntryKind::Command,
                    };
                    raft::encode_with_metadata(place, spec, (command_bytes, own), |out| {
                        body.encode(out);
                        if let Some(unix_ms) = unix_ms.filter(|_| body.may_need_time()) {
                            machine.stamp(out, unix_ms);
                        }
                    });
                    if head.reply_to != ReplyTo::Nobody {
                        self.waiters.add(Waiter { id, to: head.reply_to, deadline: head.deadline });
                    }
                    // Clients rely on a Commit, a time entry or the pop of a blocked client before it is applied.
                    if head.reply_to.class() != Class::PlainWrite && !runtime::mutant!("read.passes_steps") {
                        self.reads.set_barrier(next);
                    }
                    (next, written) = (next.next(), written + 1);
                }
                Kind::Control | Kind::Node | Kind::Decide => {}
                Kind::Read | Kind::Write => {
                    let at = EntryId::new(term, next.previous());
                    if self.queue_read((now, unix_ms), &mut proof, at, (head, body)).is_none() {
                        return Led::NotLeader;
                    }
                }
            }
        }
        Led::All
    }

    /// Notes that no client waits for the entry that was led last.
    pub(crate) fn let_last_entry_wait(&mut self) {
        let ((after, end), last) = (self.unawaited, self.raft.last());
        self.unawaited = (if end.next() == last { after } else { last.previous() }, last);
    }

    /// Whether nothing waits for the entries behind `issued`, so that they need not be written yet.
    #[inline]
    pub(crate) fn can_entries_wait(&self, issued: impl FnOnce() -> Index) -> bool {
        let (after, end) = self.unawaited;
        end == self.raft.last()
            && self.raft.is_leader()
            && (after..end).contains(&issued())
            && self.reads.is_empty()
            && self.replicas_waiters.is_empty()
            && !self.is_log_awaited()
    }

    /// Queues a read or a no-op that has arrived behind the entry `at`. `None`: the replica does not lead.
    #[inline]
    fn queue_read(
        &mut self,
        (now, unix_ms): (Time, Option<u64>),
        proof: &mut SharedProof,
        at: EntryId,
        (head, body): Offer<'_>,
    ) -> Option<()> {
        let Replica { raft, reads, machine, waiters, .. } = self;
        let needed = if head.reply_to.lane() == Lane::Step { Needed::by_step(body) } else { Needed::Witness };
        let confirmation = match head.reply_to.witness() {
            _ if proof.is_leased => Confirmation::Lease(proof.id(raft, now)?),
            _ if needed == Needed::Nothing && raft.is_leader() => Confirmation::Witness,
            Some(node)
                if needed == Needed::Witness
                    && (raft.is_quorum_with(node) || runtime::mutant!("read.witness_is_quorum")) =>
            {
                Confirmation::Witness
            }
            _ => Confirmation::Round(proof.id(raft, now)?),
        };
        let committed = raft.committed();
        let may_pass = committed < at.index
            && head.reply_to.is_independent()
            && unix_ms.is_some()
            && raft.term_at(committed) == Some(at.term);
        let visible = if may_pass {
            runtime::assert_in_tests!(reads.barrier() <= at.index);
            committed.max(reads.barrier()).max(waiters.given_up_in(at.term))
        } else {
            at.index
        };
        reads.push(*head, confirmation, Position { at, visible, unix_ms: unix_ms.unwrap_or(0) }, |out| {
            let start = out.len();
            out.resize(start + body.encoded_bytes(), 0);
            body.encode(&mut out[start..]);
            if let Some(unix_ms) = unix_ms.filter(|_| head.kind == Kind::Read && body.may_need_time()) {
                machine.stamp(&mut out[start..], unix_ms);
            }
        });
        Some(())
    }

    /// Makes the metadata of some writes, and returns the count and bytes of their entries.
    #[inline]
    fn size_entries<'a>(
        &self,
        writes: impl Iterator<Item = &'a Offer<'a>>,
        metadata: &mut Metadata,
    ) -> (usize, usize) {
        writes.fold((0, 0), |(count, bytes), &(head, body)| {
            metadata.add(count, (head, body), &self.decisions.unlogged);
            (count + 1, bytes + entry_bytes(body.encoded_bytes(), metadata.of(count)))
        })
    }
}

#[inline]
fn entry_bytes(command_bytes: usize, metadata: &[u8]) -> usize {
    raft::entry_bytes(raft::bytes_with_metadata(command_bytes, metadata.len()))
}

/// The count and bytes of the writes at the front of `requests` that go into one record. A turn's writes may
/// exceed a segment. `written` is the number of the first among the metadata.
fn next_record_size(
    requests: &[Offer<'_>],
    (metadata, written): (&Metadata, usize),
    bytes_max: usize,
) -> (u32, usize) {
    let (mut count, mut bytes) = (0, 0);
    for (_, body) in requests.iter().filter(|(head, _)| head.kind == Kind::Write) {
        let entry_bytes = entry_bytes(body.encoded_bytes(), metadata.of(written + count as usize));
        if count > 0 && bytes + entry_bytes > bytes_max && !runtime::mutant!("write.turn_is_one_record") {
            break;
        }
        (count, bytes) = (count + 1, bytes + entry_bytes);
    }
    (count, bytes)
}
