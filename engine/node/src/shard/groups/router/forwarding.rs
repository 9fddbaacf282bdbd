//! Forwards requests to a leader on another node, and handles its answers or its silence.

use raft::{NodeId, Standing};

use super::{Cause, Hop, Router, Target};
use crate::base::wire::Forwarder;
use crate::request::control::{Control, Inquiry, fence_in_answer};
use crate::request::feed::Outcomes;
use crate::request::{Kind, Offer, Outcome, RequestHead, Routing, Unanswered, origin};
use crate::shard::answers::Answers;
use crate::shard::peers::{Answered, Peers};
use crate::shard::turn::Turn;

impl Router {
    /// Forwards requests up to the first that came from another node. Returns how many it has taken, and whether the link refused the next.
    pub(crate) fn forward(
        &mut self,
        turn: &mut Turn,
        peers: &mut Peers,
        hop: Hop,
        requests: &[Offer<'_>],
    ) -> (usize, bool) {
        let Hop { target, link, unix_ms, standing, has_locks } = hop;
        let (forwarded_at, timeout) = ((unix_ms, self.heard_applied()), self.earliest_timeout());
        let (mut count, keeps_writers) = (0, turn.directory.has_tracking_clients());
        for &(head, body) in requests.iter().take_while(|(head, _)| !head.is_forwarded) {
            let term = target.term.filter(|_| body.encoded_bytes() <= origin::REQUEST_BYTES_MAX);
            // A leader can have only an identified script retried, so any other becomes a transaction at once.
            let spans = term.is_none()
                && head.kind == Kind::Decide
                && head.reply_to.lane().may_span()
                && (has_locks || !runtime::mutant!("spans.untraced_is_forwarded"));
            if spans || self.is_barred(head.reply_to) {
                self.bar((head, body), &mut turn.answers);
                count += 1;
                continue;
            }
            let (target, deadline) = (Target { term, ..target }, head.deadline.max(timeout));
            if !self.is_open_to(target) {
                break;
            }
            let routing =
                routing_of(head, target, self.forwarded.awaited(peers.next_sequence(link)), standing);
            let Some(sent) = peers.forward(link, RequestHead { deadline, ..*head }, routing, body) else {
                self.cause = if peers.is_up(link) { Cause::NoRoom } else { Cause::NoLeader };
                return (count, true);
            };
            if let Some(term) = term.filter(|_| keeps_writers && head.kind.may_write()) {
                self.writers.push((term, sent.0), head.reply_to);
            }
            self.forwarded.push(target, sent, *head, forwarded_at);
            count += 1;
        }
        (count, false)
    }

    /// Asks a leader what has become of the requests that this node has forwarded as a guest.
    pub(crate) fn inquire(&mut self, peers: &mut Peers, target: Target, head: RequestHead, inquiry: Inquiry) {
        if let Some(sequence) = ask(peers, target, head, Control::Inquiry(inquiry)) {
            self.forwarded.inquiry_is_sent(sequence);
        }
    }

    /// Takes the answer to an inquiry from this node's own leader.
    pub(crate) fn take_own_outcomes(&mut self, outcomes: Outcomes, answers: &mut Answers) {
        self.take_outcomes(outcomes, answers);
        self.has_claimed = true;
    }

    /// Asks a leader for a fence, if it still leads and its link has lost writes.
    pub(crate) fn ask_for_fence(&mut self, peers: &mut Peers, target: Target, head: RequestHead) {
        if self.forwarded.wants_fence(target)
            && let Some(sequence) = ask(peers, target, head, Control::Fence)
        {
            self.forwarded.fence_is_asked(sequence);
        }
    }

    /// Handles an answer of the node `from`.
    pub(crate) fn handle_reply(
        &mut self,
        turn: &mut Turn,
        from: NodeId,
        Answered { sequence, outcome, bytes, .. }: Answered<'_>,
    ) {
        if self.forwarded.end_inquiry(sequence) {
            Outcomes::decode(&bytes)
                .into_iter()
                .for_each(|outcomes| self.take_outcomes(outcomes, &mut turn.answers));
            // The leader has not applied enough yet, or is none.
            if !self.forwarded.is_empty() && !self.settle(self.forwarded.inquired(), &mut turn.answers) {
                self.back_off(from, turn.now);
            }
            return;
        }
        match outcome {
            Outcome::NotLeader => self.back_off(from, turn.now),
            Outcome::Done => {
                self.backoff = None;
                self.note_progress(turn);
            }
            Outcome::Spans => {
                if let Some(request) = self.forwarded.copy_of(sequence)
                    && self.forwarded.handle_answer(sequence, outcome).is_some()
                {
                    self.bar(request.offer(), &mut turn.answers);
                }
            }
            _ => {}
        }
        if !self.forwarded.handle_fence(sequence, || fence_in_answer(&bytes))
            && let Some(to) = self.forwarded.handle_answer(sequence, outcome)
        {
            turn.answers.push_bytes(to, outcome, bytes);
        }
    }

    /// Handles a forwarded request that gets no answer.
    pub(crate) fn handle_unanswered(
        &mut self,
        Unanswered { sequence, silence, .. }: Unanswered,
        answers: &mut Answers,
    ) {
        if !self.forwarded.end_inquiry(sequence)
            && !self.forwarded.handle_fence(sequence, || None)
            && let Some(to) = self.forwarded.handle_silence(sequence, silence)
        {
            answers.fail(to, Outcome::Unknown);
        }
    }
}

/// Sends a router's own request, and returns its number. `None`: the link is down or full.
fn ask(peers: &mut Peers, target: Target, head: RequestHead, request: Control) -> Option<u64> {
    let link = peers.for_group(target.node, head.group)?;
    Some(peers.forward(link, head, Routing::new(target.term, 0), &request.encode())?.0)
}

/// The routing of a request that a replica of this `standing` forwards now.
#[inline]
fn routing_of(head: &RequestHead, target: Target, awaited: u16, standing: Standing) -> Routing {
    let lane = head.reply_to.lane();
    let forwarder = match target.term {
        Some(_) if target.is_guest => Forwarder::Guest,
        Some(_) if head.kind == Kind::Read && standing == Standing::Normal => Forwarder::Witness,
        _ => Forwarder::Replica,
    };
    Routing { lane, forwarder, class: head.reply_to.class(), ..Routing::new(target.term, awaited) }
}

#[cfg(test)]
mod tests {
    use raft::{GroupId, Term, Time};

    use super::*;
    use crate::request::ReplyTo;

    #[test]
    fn only_a_sound_replica_is_a_witness_and_only_for_a_read() {
        let is_witness = |kind, is_guest, standing| {
            let (head, term) = (RequestHead::new(GroupId(1), kind, ReplyTo::Nobody, Time(0)), Some(Term(3)));
            routing_of(&head, Target { node: NodeId(2), term, is_guest }, 0, standing).forwarder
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
