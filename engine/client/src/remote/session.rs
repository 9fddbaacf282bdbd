//! The calls and watches of a client, which outlive its connections. It does no I/O.
//!
//! A command without an id gets one: the session's and a *slot*, which later commands use again with higher numbers. So it can
//! be sent any number of times, and a group keeps as many replies for a client as that has calls under way.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use machine::call::completion::Completer;
use machine::call::{CallAnswer, Outcome, request};
use raft::GroupId;

use super::wire::{CALLS_MAX, Packet, PacketKind, target_of};
use crate::error::{QueryError, WatchError};
use crate::link::Sending;
use crate::link::feed::{Feed, Note};

/// The most calls, and bytes of them, that wait.
const WAITING_MAX: (usize, usize) = (1 << 20, 256 << 20);
/// No call is added to a longer buffer of unsent bytes.
pub(super) const OUT_BYTES: usize = 256 << 10;

/// Orders the calls that wait: whether a call is not urgent, and its number.
type Rank = (bool, u64);

#[derive(Default)]
pub(super) struct Session {
    id: [u8; 16],
    timeout: Duration,
    /// See [`Link::epoch`](crate::link::Link::epoch).
    pub(super) epoch: u32,
    /// Numbers the calls, the watches, and the uses of slots.
    count: u64,
    calls: BTreeMap<u64, OpenCall>,
    bytes: usize,
    unsent: BTreeSet<Rank>,
    /// Calls that are sent again at the next tick.
    refused: Vec<Rank>,
    under_way: usize,
    /// The count of slots, and those that are free.
    slots: (u32, Vec<u32>),
    /// When a call last succeeded. A call that waits behind others does not time out.
    progress: Duration,
    watches: HashMap<u64, OpenWatch>,
    /// For each group: the revision up to which this connection has brought all changes.
    covered: HashMap<u64, u64>,
    /// Unsent packets about watches.
    out: Vec<u8>,
}

struct OpenCall {
    request: Sending,
    bytes: usize,
    made: Duration,
    slot: Option<u32>,
    is_under_way: bool,
    /// An earlier sending may have been applied.
    is_in_doubt: bool,
    caller: Completer<CallAnswer>,
}

impl OpenCall {
    fn rank(&self, id: u64) -> Rank {
        (!self.request.is_urgent, id)
    }
}

struct OpenWatch {
    group: u64,
    prefix: Vec<u8>,
    feed: Feed,
    /// The node has confirmed it on this connection.
    is_live: bool,
    /// Earlier connections have brought all changes up to this revision.
    covered: u64,
}

impl OpenWatch {
    fn encode(&self, id: u64, out: &mut Vec<u8>) {
        Packet { kind: PacketKind::Watch, id, number: self.group, body: &self.prefix }.encode_request(out);
    }
}

impl Session {
    pub(super) fn new(id: [u8; 16], timeout: Duration) -> Session {
        Session { id, timeout, ..Session::default() }
    }

    pub(super) fn has_calls(&self) -> bool {
        !self.calls.is_empty()
    }

    pub(super) fn call(&mut self, now: Duration, request: Sending, caller: Completer<CallAnswer>) {
        let bytes = request.bytes.len();
        let is_full = self.calls.len() >= WAITING_MAX.0 || self.bytes + bytes > WAITING_MAX.1;
        if is_full && !request.is_urgent || bytes > raft::COMMAND_BYTES_MAX {
            return caller.complete((Outcome::Busy, Vec::new()));
        }
        if request.epoch.is_some_and(|epoch| epoch != self.epoch) {
            return caller.complete((Outcome::Outdated, Vec::new()));
        }
        (self.count, self.bytes) = (self.count + 1, self.bytes + bytes);
        let call = OpenCall {
            request,
            bytes,
            made: now,
            slot: None,
            is_under_way: false,
            is_in_doubt: false,
            caller,
        };
        self.unsent.insert(call.rank(self.count));
        self.calls.insert(self.count, call);
    }

    pub(super) fn watch(&mut self, group: GroupId, prefix: &[u8], feed: Feed) -> u64 {
        self.count += 1;
        let watch =
            OpenWatch { group: group.0.into(), prefix: prefix.to_vec(), feed, is_live: false, covered: 0 };
        watch.encode(self.count, &mut self.out);
        self.watches.insert(self.count, watch);
        self.count
    }

    pub(super) fn unwatch(&mut self, id: u64) {
        if self.watches.remove(&id).is_some() {
            Packet::bare(PacketKind::Unwatch, id, 0).encode_request(&mut self.out);
        }
    }

    /// Appends what is to be sent.
    pub(super) fn poll_out(&mut self, out: &mut Vec<u8>) {
        out.append(&mut self.out);
        while out.len() < OUT_BYTES
            && self.under_way + self.refused.len() < CALLS_MAX
            && let Some((_, id)) = self.unsent.pop_first()
        {
            let Some(OpenCall { request, slot, is_under_way, .. }) = self.calls.get_mut(&id) else {
                continue;
            };
            if request.is_write && request.is_typed && slot.is_none() {
                let (count, free) = &mut self.slots;
                *count += u32::from(free.is_empty());
                let slot = slot.insert(free.pop().unwrap_or(*count));
                self.count += 1;
                request::add_id(
                    &mut request.bytes,
                    &[&self.id[..], &slot.to_le_bytes()].concat(),
                    self.count,
                );
            }
            let kind = if request.is_write { PacketKind::Write } else { PacketKind::Read };
            Packet { kind, id, number: target_of(request.group, request.way), body: &request.bytes }
                .encode_request(out);
            (*is_under_way, self.under_way) = (true, self.under_way + 1);
        }
    }

    pub(super) fn handle_packet(&mut self, now: Duration, Packet { kind, id, number, body }: Packet<'_>) {
        match (kind, self.watches.get_mut(&id)) {
            (PacketKind::Answer, _) => {
                self.handle_answer(now, id, Outcome::from_wire(number.to_le_bytes()[0]), body)
            }
            (PacketKind::Ping, _) => drop(self.covered.insert(id, number)),
            (PacketKind::Changes, Some(watch)) => watch.feed.push(Note::Changes(number, body.into())),
            (PacketKind::Gap, Some(watch)) => {
                watch.is_live = true;
                watch.feed.push(Note::Gap(number.max(watch.covered)));
            }
            (PacketKind::Unwatch, Some(watch)) => watch.feed.push(Note::End(QueryError::Overloaded.into())),
            _ => {}
        }
    }

    fn handle_answer(&mut self, now: Duration, id: u64, outcome: Outcome, body: &[u8]) {
        let Some(call) = self.calls.get_mut(&id).filter(|call| call.is_under_way) else { return };
        (call.is_under_way, self.under_way) = (false, self.under_way - 1);
        call.is_in_doubt |= outcome == Outcome::Unknown && call.request.is_write;
        let may_repeat =
            now.saturating_sub(call.made) < self.timeout && (call.request.is_typed || !call.is_in_doubt);
        match outcome {
            Outcome::NotLeader | Outcome::Refused | Outcome::Busy | Outcome::Unknown if may_repeat => {
                return self.refused.push(call.rank(id));
            }
            Outcome::TooLong => return self.refused.push(call.rank(id)),
            Outcome::Done => self.progress = now,
            _ => {}
        }
        self.finish(id, outcome, body);
    }

    fn finish(&mut self, id: u64, outcome: Outcome, body: &[u8]) {
        let Some(call) = self.calls.remove(&id) else { return };
        self.unsent.remove(&call.rank(id));
        self.slots.1.extend(call.slot);
        (self.bytes, self.under_way) =
            (self.bytes - call.bytes, self.under_way - usize::from(call.is_under_way));
        let is_unknown = outcome != Outcome::Done && (call.is_in_doubt || call.is_under_way);
        call.caller.complete((if is_unknown { Outcome::Unknown } else { outcome }, body.to_vec()));
    }

    /// Repeats the refused calls, and ends those whose time is up.
    pub(super) fn tick(&mut self, now: Duration) {
        self.unsent.extend(self.refused.drain(..));
        while let Some((&id, call)) = self.calls.first_key_value()
            && now.saturating_sub(call.made.max(self.progress)) >= self.timeout
        {
            self.finish(id, Outcome::Refused, &[]);
        }
    }

    /// The connection is lost, and the next one gets all again.
    pub(super) fn handle_loss(&mut self, now: Duration) {
        let lost: Vec<u64> =
            self.calls.iter().filter(|(_, call)| call.is_under_way).map(|(id, _)| *id).collect();
        lost.into_iter().for_each(|id| self.handle_answer(now, id, Outcome::Unknown, &[]));
        self.out.clear();
        for (id, watch) in &mut self.watches {
            if std::mem::take(&mut watch.is_live) {
                watch.covered = watch.covered.max(self.covered.get(&watch.group).copied().unwrap_or(0));
            }
            watch.encode(*id, &mut self.out);
        }
        self.covered.clear();
        self.tick(now);
    }

    /// Another cluster answers, as after a restore. Its revisions are not those that the watches have seen, nor its ranges those of the routes.
    pub(super) fn handle_other_cluster(&mut self) {
        self.epoch += 1;
        let routed = Vec::from_iter(
            self.calls.iter().filter(|(_, call)| call.request.epoch.is_some()).map(|(id, _)| *id),
        );
        routed.into_iter().for_each(|id| self.finish(id, Outcome::Outdated, &[]));
        self.watches.drain().for_each(|(_, watch)| watch.feed.push(Note::End(WatchError::OtherCluster)));
        self.out.clear();
    }
}

#[cfg(test)]
mod tests {
    use machine::call::completion::{Completion, completion};
    use machine::format::Format;

    use super::*;
    use crate::map::MapMachine;

    const NOW: Duration = Duration::ZERO;
    const TIMEOUT: Duration = Duration::from_secs(10);

    fn write(session: &mut Session, is_typed: bool) -> Completion<CallAnswer> {
        write_as(session, is_typed, false)
    }

    fn write_as(session: &mut Session, is_typed: bool, is_urgent: bool) -> Completion<CallAnswer> {
        let (bytes, (caller, answer)) =
            (request::command::<MapMachine>(Format::Named, &Default::default()).unwrap(), completion());
        session.call(
            NOW,
            Sending {
                epoch: None,
                group: GroupId(1),
                way: crate::link::Way::Group,
                is_write: true,
                is_typed,
                is_urgent,
                bytes,
                fallback: None,
            },
            caller,
        );
        answer
    }

    fn sent(session: &mut Session) -> Vec<u8> {
        let mut out = Vec::new();
        session.poll_out(&mut out);
        out
    }

    #[test]
    fn a_renewal_overtakes_and_the_numbers_of_its_slot_still_rise() {
        let session = &mut Session::new([7; 16], TIMEOUT);
        let _answers: Vec<_> = (0..=CALLS_MAX).map(|at| write_as(session, true, at == CALLS_MAX)).collect();
        let (overtaken, renewal) = (CALLS_MAX as u64, CALLS_MAX as u64 + 1);
        let slot_and_number =
            |call: &OpenCall| (call.slot, u64::from_le_bytes(*call.request.bytes.last_chunk().unwrap()));
        sent(session);
        let first = slot_and_number(&session.calls[&renewal]);
        session.handle_answer(NOW, renewal, Outcome::Done, &[]);
        sent(session);
        let second = slot_and_number(&session.calls[&overtaken]);
        assert!((first.0, second.0) == (Some(1), Some(1)) && first.1 < second.1);
    }

    #[test]
    fn a_call_that_a_busy_leader_refuses_is_sent_again() {
        let session = &mut Session::new([7; 16], TIMEOUT);
        let (_answer, first) = (write(session, false), sent(session));
        session.handle_answer(NOW, 1, Outcome::Busy, &[]);
        session.tick(NOW);
        assert_eq!(sent(session), first);
    }

    #[test]
    fn only_a_command_with_an_id_is_sent_again_and_its_doubt_is_never_forgotten() {
        let session = &mut Session::new([7; 16], TIMEOUT);
        let (typed, first) = (write(session, true), sent(session));
        let (raw, _) = (write(session, false), sent(session));
        session.handle_loss(NOW);
        assert_eq!((raw.wait().unwrap().0, sent(session)), (Outcome::Unknown, first));
        session.handle_answer(NOW, 1, Outcome::NoSpace, &[]);
        assert_eq!(typed.wait().unwrap().0, Outcome::Unknown, "the first sending may have been applied");
        let (unanswered, _, unsent) = (write(session, true), sent(session), write(session, true));
        session.tick(TIMEOUT);
        assert_eq!(
            [unanswered, unsent].map(|answer| answer.wait().unwrap().0),
            [Outcome::Unknown, Outcome::Refused]
        );
        assert_eq!((session.bytes, session.under_way, &session.slots), (0, 0, &(1, vec![1])));
    }
}
