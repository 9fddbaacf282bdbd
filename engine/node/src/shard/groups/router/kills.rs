//! SCRIPT KILL at the node of the script's client. A killed script leaves no entry, so to its router it looks
//! like one that a deposed leader has not begun, and the next leader would run it.

use super::{Kill, Router, Target};
use crate::request::{Kind, Outcome, ReplyTo};
use crate::shard::answers::Answers;

/// The most kills that a router remembers. It does not see when a killed request gets its answer.
const KILLS_MAX: usize = 1024;

impl Router {
    /// Remembers that `leader` has killed the script of a request.
    pub(crate) fn note_kill(&mut self, leader: Option<Target>, to: ReplyTo, answer: &[u8]) {
        if self.kills.len() == KILLS_MAX {
            self.kills.remove(0);
        }
        self.kills.push(Kill { leader, to, answer: answer.to_vec() });
    }

    /// Remembers a kill for every forwarded script of a client.
    pub(crate) fn suspect_forwarded(&mut self, answer: &[u8]) {
        let scripts = self.forwarded.heads().filter(|head| head.kind == Kind::Decide).map(|it| it.reply_to);
        // The oldest are the ones that run.
        for to in Vec::from_iter(scripts.filter(|to| to.connection().is_some()).take(KILLS_MAX)) {
            self.note_kill(self.forwarded.target(), to, answer);
        }
    }

    /// Notes that this node has been deposed. It is another leader than before if it is elected again.
    pub(crate) fn outdate_kills(&mut self) {
        self.kills.iter_mut().for_each(|kill| kill.leader = None);
    }

    /// Answers the held scripts that another leader than `target` has killed. The router must be open to
    /// `target`, so that all requests have come back from the earlier one.
    #[inline]
    pub(crate) fn end_killed(&mut self, target: Target, answers: &mut Answers) {
        // The kills of one leader stand together, and the oldest first.
        if self.kills.first().is_none_or(|kill| kill.leader == Some(target)) {
            return;
        }
        let kills = Vec::from_iter(self.kills.extract_if(.., |kill| kill.leader != Some(target)));
        for request in self.take_held() {
            match kills.iter().find(|kill| kill.to == request.head.reply_to) {
                Some(kill) if !runtime::mutant!("kill.forgotten_with_leader") => {
                    answers.push_bytes(kill.to, Outcome::Done, kill.answer[..].into())
                }
                _ => self.hold(request),
            }
        }
    }
}
