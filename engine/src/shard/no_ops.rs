//! Writes that change nothing wait among the reads, and take no entry.
//!
//! A leader that has applied its whole log can tell them. A read is answered before the next entry is applied, so it meets
//! the same state. If the leader steps down first, the request goes to the next one as the write that it is.

use super::replica::Replica;
use super::request::{Encode, Kind, RequestHead};

/// Longer commands are not looked at.
const COMMAND_BYTES_MAX: usize = 256;

/// After so many batches of no-ops in a row, the next one waits until all is applied: a steady load never lets that happen.
const STREAK: u8 = 16;

/// What becomes of the writes among some requests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writes {
    Logged,
    NoOps,
}

impl Replica {
    /// `None`: the requests are to be offered again once all is applied.
    pub(super) fn judge_writes<'a>(
        &mut self,
        requests: impl Iterator<Item = (RequestHead, &'a dyn Encode)>,
    ) -> Option<Writes> {
        let mut writes = requests.filter(|(head, _)| head.kind == Kind::Write).peekable();
        if writes.peek().is_none() {
            return Some(Writes::Logged);
        }
        let mut buffer = [0; COMMAND_BYTES_MAX];
        let are_no_ops = writes.all(|(_, body)| {
            buffer.get_mut(..body.encoded_bytes()).is_some_and(|command| {
                body.encode(command);
                self.machine.look(|machine| machine.is_no_op(command)) == Some(true)
            })
        });
        if are_no_ops && (self.has_settled() || runtime::mutant!("no_op.before_all_is_applied")) {
            runtime::mark!("no_op.read");
            self.no_op_streak = 0;
            return Some(Writes::NoOps);
        }
        self.no_op_streak = if are_no_ops { self.no_op_streak.saturating_add(1) } else { 0 };
        self.decisions.is_awaited |= self.no_op_streak > STREAK;
        (self.no_op_streak <= STREAK).then_some(Writes::Logged)
    }
}
