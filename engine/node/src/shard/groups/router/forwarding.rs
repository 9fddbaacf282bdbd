//! Forwards requests to a leader on another node, and handles its answers or its silence.

use raft::{NodeId, Standing, Time};
use runtime::Disk;

use super::{Cause, Target};
use crate::base::wire::Forwarder;
use crate::request::control::{FENCE_REQUEST, fence_in_answer};
use crate::request::feed::Outcomes;
use crate::request::{Kind, Lane, Offer, Outcome, RequestHead, Trace, Unanswered, origin};
use crate::shard::groups::intake::Intake;
use crate::shard::peers::Answered;

impl<D: Disk> Intake<'_, D> {
    /// Forwards requests to the leader's node, up to the first that was forwarded to this one.
    pub(crate) fn forward(&mut self, number: usize, target: Target, requests: &[Offer<'_>]) -> usize {
        let replica = &mut self.groups.replicas[number];
        let Some(link) = self.peers.for_group(target.node, replica.group) else { return 0 };
        let (unix_ms, timeout) =
            (replica.unix_ms(self.peers, self.turn.now).unwrap_or(0), replica.router.earliest_timeout());
        let (mut count, keeps_writers) = (0, self.turn.directory.has_tracking_clients());
        if keeps_writers && target.is_guest {
            replica.poll(self.turn, self.peers);
        }
        let forwarded_at = (unix_ms, replica.heard_applied());
        for &(head, body) in requests.iter().take_while(|(head, _)| !head.is_forwarded) {
            let term = target.term.filter(|_| body.encoded_bytes() <= origin::REQUEST_BYTES_MAX);
            // A leader can send only a traced script back, so any other becomes a transaction at once.
            let mut spans = term.is_none() && head.kind == Kind::Decide && head.reply_to.lane().may_span();
            runtime::mutant!("spans.untraced_is_forwarded" => spans &= replica.has_locks);
            if spans || replica.router.barriers.stop(head.reply_to) {
                replica.router.barriers.answer((head, body), &mut self.turn.answers);
                count += 1;
                continue;
            }
            let (target, deadline) = (Target { term, ..target }, head.deadline.max(timeout));
            if !replica.router.is_open_to(target) {
                break;
            }
            let awaited = replica.router.forwarded.awaited(self.peers.next_sequence(link));
            let trace = trace_of(head, target, awaited, replica.raft.standing());
            let Some(sent) = self.peers.forward(link, RequestHead { deadline, ..*head }, trace, body) else {
                self.groups.lacked_room = true;
                replica.router.cause = if self.peers.is_up(link) { Cause::NoRoom } else { Cause::NoLeader };
                break;
            };
            if let Some(term) = term.filter(|_| keeps_writers && head.kind.may_write()) {
                replica.router.writers.push((term, sent.0), head.reply_to);
            }
            replica.router.forwarded.push(target, sent, *head, forwarded_at);
            count += 1;
        }
        count
    }

    /// Asks a leader what has become of the requests that this node has forwarded as a guest.
    fn inquire(&mut self, number: usize, target: Target, head: RequestHead) {
        let replica = &mut self.groups.replicas[number];
        let Some(inquiry) = replica.router.forwarded.inquiry(target.term.unwrap_or(replica.raft.term()))
        else {
            return;
        };
        if target.node == self.turn.node() {
            replica.take_outcomes(replica.outcomes(target.node, inquiry), &mut self.turn.answers);
            replica.router.has_claimed = true;
        } else if let Some(link) = self.peers.for_group(target.node, replica.group)
            && let Some((sequence, _)) =
                self.peers.forward(link, head, Trace::new(target.term, 0), &inquiry.encode())
        {
            replica.router.forwarded.inquiry_is_sent(sequence);
        }
    }

    /// Asks a leader for a fence, if it still leads and its link has lost writes.
    pub(crate) fn ask_for_fence(&mut self, number: usize, target: Target) {
        let (replica, now) = (&mut self.groups.replicas[number], self.turn.now);
        let deadline = Time(now.0 + self.turn.settings.deadline_us);
        let head = RequestHead { kind: Kind::Control, ..RequestHead::own(replica.group, deadline) };
        if replica.router.is_backing_off(target.node, now) {
            return;
        }
        if replica.router.forwarded.are_of_guest() {
            return self.inquire(number, target, head);
        }
        if replica.router.forwarded.wants_fence(target)
            && let Some(link) = self.peers.for_group(target.node, replica.group)
            && let Some((sequence, _)) =
                self.peers.forward(link, head, Trace::new(target.term, 0), &FENCE_REQUEST)
        {
            replica.router.forwarded.fence_is_asked(sequence);
        }
    }

    /// Handles the answer of the node `from` to a request that was forwarded.
    pub(crate) fn handle_reply(
        &mut self,
        from: NodeId,
        Answered { sequence, head, outcome, bytes }: Answered<'_>,
    ) {
        let Some(number) = self.groups.number_of(head.group) else { return };
        let replica = &mut self.groups.replicas[number];
        if replica.router.forwarded.end_inquiry(sequence) {
            Outcomes::decode(&bytes)
                .into_iter()
                .for_each(|outcomes| replica.take_outcomes(outcomes, &mut self.turn.answers));
            // The leader has not applied enough yet, or is none.
            if !replica.settle_route(&mut self.turn.answers) && !replica.router.forwarded.is_empty() {
                replica.router.back_off(from, self.turn.now);
            }
            return self.groups.mark_dirty(number);
        }
        match outcome {
            Outcome::NotLeader => replica.router.back_off(from, self.turn.now),
            Outcome::Done => {
                replica.router.backoff = None;
                replica.router.note_progress(self.turn);
            }
            Outcome::Spans => {
                let router = &mut replica.router;
                if let Some(request) = router.forwarded.copy_of(sequence)
                    && router.forwarded.handle_answer(sequence, outcome)
                {
                    router.barriers.answer(request.offer(), &mut self.turn.answers);
                }
            }
            _ => {}
        }
        let forwarded = &mut replica.router.forwarded;
        if !forwarded.handle_fence(sequence, || fence_in_answer(&bytes))
            && forwarded.handle_answer(sequence, outcome)
        {
            self.turn.answers.push_bytes(head.reply_to, outcome, bytes);
        }
        self.groups.mark_dirty(number);
    }

    /// Handles a forwarded request that gets no answer.
    pub(crate) fn handle_unanswered(&mut self, Unanswered { sequence, head, silence }: Unanswered) {
        let Some(number) = self.groups.number_of(head.group) else { return };
        let forwarded = &mut self.groups[number].router.forwarded;
        if !forwarded.end_inquiry(sequence)
            && !forwarded.handle_fence(sequence, || None)
            && forwarded.handle_silence(sequence, silence)
        {
            self.turn.answers.fail(head.reply_to, Outcome::Unknown);
        }
        self.groups.mark_dirty(number);
    }
}

/// The trace of a request that a replica of this `standing` forwards now.
#[inline]
fn trace_of(head: &RequestHead, target: Target, awaited: u16, standing: Standing) -> Trace {
    let lane = head.reply_to.lane();
    let is_plain_read = head.kind == Kind::Read && lane != Lane::Step;
    let forwarder = match target.term {
        Some(_) if target.is_guest => Forwarder::Guest,
        Some(_) if is_plain_read && standing == Standing::Normal => Forwarder::Witness,
        _ => Forwarder::Replica,
    };
    Trace {
        lane,
        forwarder,
        is_independent: head.reply_to.is_independent(),
        ..Trace::new(target.term, awaited)
    }
}

#[cfg(test)]
mod tests {
    use raft::{GroupId, Term};

    use super::*;
    use crate::request::ReplyTo;

    #[test]
    fn only_a_sound_replica_is_a_witness_and_only_for_a_plain_read() {
        let is_witness = |kind, is_guest, standing| {
            let (head, term) = (RequestHead::new(GroupId(1), kind, ReplyTo::Nobody, Time(0)), Some(Term(3)));
            trace_of(&head, Target { node: NodeId(2), term, is_guest }, 0, standing).forwarder
                == Forwarder::Witness
        };
        assert!(is_witness(Kind::Read, false, Standing::Normal));
        assert!(
            !is_witness(Kind::Read, true, Standing::Normal)
                && !is_witness(Kind::Decide, false, Standing::Normal)
        );
        for standing in [Standing::Joining, Standing::Recovering, Standing::Faulted] {
            assert!(!is_witness(Kind::Read, false, standing));
        }
    }
}
