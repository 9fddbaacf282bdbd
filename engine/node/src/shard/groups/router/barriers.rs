//! The connections of this node that must retry a script, because it [spans](Outcome::Spans) groups.
//!
//! Their later requests must not overtake that script, at this leader or the next. So the router has them retried too, until the
//! connection [resumes](Purpose::Resume).

use runtime::SocketId;

use crate::request::{Offer, Outcome, Purpose, ReplyTo, Retry};
use crate::shard::answers::Answers;

/// For each such connection, the first reply that is retried.
#[derive(Default)]
pub(crate) struct Barriers(Vec<((Option<u16>, SocketId), u64)>);

impl Barriers {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a request goes no further than [`Barriers::answer`].
    #[inline]
    pub(crate) fn stop(&self, to: ReplyTo) -> bool {
        self.0.iter().any(|(connection, from)| {
            let Some(ticket) = to.ticket().filter(|ticket| ticket.is_ordered) else { return false };
            let is_behind = ticket.reply > *from && !runtime::mutant!("spans.overtaken_at_origin");
            to.connection() == Some(*connection) && (is_behind || ticket.purpose == Purpose::Resume)
        })
    }

    /// Has a connection retry its request, or lets it resume.
    #[cold]
    pub(crate) fn answer(&mut self, (head, body): Offer<'_>, answers: &mut Answers) {
        let to = head.reply_to;
        if to.ticket().is_some_and(|ticket| ticket.purpose == Purpose::Resume) {
            self.0.retain(|(connection, _)| to.connection() != Some(*connection));
            return answers.push(to, Outcome::Done, |_| {});
        }
        if !self.stop(to) {
            self.0.extend(to.connection().zip(to.ticket().map(|ticket| ticket.reply)));
        }
        answers.retry((head, body), Retry::CrossGroup);
    }
}
