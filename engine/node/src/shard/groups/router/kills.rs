//! SCRIPT KILL at the node of the script's client. A killed script leaves no entry, so to its router it looks
//! like one that a deposed leader has not begun, and the next leader would run it.
//!
//! A router cannot tell which of its scripts was killed. So none that was under way at the kill goes to
//! another leader.

use std::sync::Arc;

use raft::Time;

use super::{Kill, Router, Target};
use crate::request::{Kind, Outcome, RequestHead};
use crate::shard::answers::Answers;

impl Kill {
    fn covers(&self, head: &RequestHead) -> bool {
        let is_of_client = head.reply_to.ticket().is_some_and(|ticket| !ticket.is_step());
        head.kind == Kind::Decide && is_of_client && head.deadline <= self.deadline
    }
}

impl Router {
    /// Remembers a kill for the requests up to `deadline` that `leader` has.
    pub(crate) fn note_kill(&mut self, leader: Option<Target>, deadline: Time, answer: Arc<[u8]>) {
        self.kill = Some(Kill { leader, deadline, answer });
    }

    /// Answers the held scripts that may have been killed at another leader than `target`. The router must be
    /// open to `target`, so that all requests have come back from the earlier one.
    #[inline]
    pub(crate) fn end_killed(&mut self, target: Target, answers: &mut Answers) {
        let Some(kill) = self.kill.take_if(|kill| kill.leader != Some(target)) else { return };
        for request in self.take_held() {
            if kill.covers(&request.head) && !runtime::mutant!("kill.forgotten_with_leader") {
                answers.push_bytes(request.head.reply_to, Outcome::Done, kill.answer[..].into());
            } else {
                self.hold(request);
            }
        }
    }
}
