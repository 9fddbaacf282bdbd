//! A replica meets the entry of a request that it has forwarded, and answers that request if the leader has not yet.

use raft::{Entry, EntryId};

use super::Replica;
use super::decisions::Answer;
use super::waiters::Waiter;
use crate::app::{Intake, Verdict, Writer};
use crate::request::origin::Origin;
use crate::request::{Kind, Outcome, ReplyTo, Request};
use crate::shard::answers::Answers;
use crate::shard::groups::router::Router;

impl Replica {
    /// Takes over the requests that the next entry answers. They wait like those of a leader's own clients then.
    pub(super) fn claim(&mut self, router: &mut Router, entry: &Entry<'_>, answers: &mut Answers) {
        let Some(origin) = Origin::read(entry.metadata).filter(|origin| origin.node == self.raft.node())
        else {
            return;
        };
        if router.forwarded().term() != Some(entry.id.term)
            || router.forwarded().are_of_guest()
            || runtime::mutant!("request.entry_overlooked")
        {
            return;
        }
        let (before, mut reply) = (EntryId::new(entry.id.term, entry.id.index.previous()), None);
        for (sequence, answer) in origin.answers() {
            if sequence == origin.sequence {
                reply = Some(answer);
            } else if let Some(place) = router.forwarded().find(sequence)
                && let Some(head) = router.forwarded().open_head(place)
            {
                runtime::mark!("request.claimed_decided_read");
                router.claims().claim(place);
                self.deferred_reads.add(before, Request { head, bytes: answer.to_vec() });
            }
        }
        if let Some(place) = router.forwarded().find(origin.sequence) {
            // A leader that goes on answers the reads itself.
            if router.forwarded().is_stalled() || entry.id.term < self.raft.term() {
                self.claim_predecessors(router, place, before);
            }
            let forwarded = router.claims();
            match forwarded.open_head(place) {
                None => {}
                Some(head) if origin.is_decided && reply.is_none() => {
                    let may_come = forwarded.await_reply(place);
                    if !may_come {
                        answers.fail(head.reply_to, Outcome::Unknown);
                    }
                }
                Some(head) => {
                    runtime::mark!("request.claimed");
                    forwarded.claim(place);
                    self.waiters.add(Waiter { id: entry.id, to: head.reply_to, deadline: head.deadline });
                    self.decisions.answers.extend(reply.map(|reply| Answer::claimed(entry.id, reply)));
                }
            }
        }
        router.claims().forget_ended();
    }

    /// Takes over the reads and no-ops that a write follows on its connection. Sent again, they would see that write.
    ///
    /// The state `before` the write has all that was acknowledged when they were sent, because its entry was appended later.
    fn claim_predecessors(&mut self, router: &mut Router, place: usize, before: EntryId) {
        for place in router.forwarded().predecessors(place) {
            if router.forwarded().open_head(place).is_none() {
                continue;
            }
            let (mut request, unix_ms) = router.forwarded().request(place);
            let as_no_op = Intake { allows_no_op: true, ..Intake::default() };
            match request.head.kind {
                Kind::Read => {
                    _ = self.machine.inspect(|machine| machine.stamp(&mut request.bytes, unix_ms));
                }
                Kind::Write if self.machine.prepare(&request.bytes, as_no_op) == Verdict::NoOp => {}
                _ => continue,
            }
            runtime::mark!("request.claimed_read");
            router.claims().claim(place);
            self.deferred_reads.add(before, request);
        }
    }

    /// The client of this node that has sent the next entry, if that is wanted.
    #[inline]
    pub(super) fn writer_of(&self, router: &mut Router, entry: &Entry<'_>) -> Option<Writer> {
        let own_shard = router.writers().wanted_on?;
        let (shard, socket) = self.sender_of(router, entry)?.writer()?;
        Some((shard.unwrap_or(own_shard), socket))
    }

    #[cold]
    fn sender_of(&self, router: &mut Router, entry: &Entry<'_>) -> Option<ReplyTo> {
        let origin = Origin::read(entry.metadata).filter(|origin| origin.node == self.raft.node());
        let forwarded = origin.and_then(|origin| router.writers().find((entry.id.term, origin.sequence)));
        forwarded.or_else(|| self.waiters.peek(entry.id))
    }
}
