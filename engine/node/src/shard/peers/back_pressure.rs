//! Back-pressure on the links, for [long replies that clients have not read](crate::directory::ReplyBacklog).
//!
//! A node whose clients are behind asks its peers to hold their long answers. These then wait in the peers'
//! outboxes, and a shard whose outboxes are full pauses its groups. Raft's messages and short answers go on.

use super::Peers;
use crate::base::level::{Feature, Level};
use crate::base::wire::Note;
use crate::shard::turn::Turn;

const HELD_ANSWERS: Feature = Feature { what: "holding answers back", needs: Level(5) };

impl Peers {
    /// Sends the peers any change of this node's room for replies. A node that stops holds no answer, since
    /// it would be lost.
    #[inline]
    pub(in crate::shard) fn apply_back_pressure(&mut self, turn: &mut Turn) {
        let lacks_room = self.directory.reply_backlog.has_full_shard();
        if std::mem::replace(&mut self.lacks_room, lacks_room) || lacks_room {
            self.send_room(turn);
        }
        if turn.is_stopping {
            (0..self.links.len()).for_each(|link| self.hold_answers(link, false));
        }
    }

    #[cold]
    fn send_room(&mut self, turn: &mut Turn) {
        if self.directory.allows(&HELD_ANSWERS).is_err() || runtime::mutant!("replies.link_never_held") {
            return;
        }
        for state in self.links.iter_mut().filter(|state| state.up) {
            if std::mem::replace(&mut state.is_asked_to_hold, self.lacks_room) != self.lacks_room {
                state.notes.push(Note::HoldAnswers(self.lacks_room));
            }
        }
        self.wait_for_long_work(turn);
        turn.poll_backlog_soon();
    }

    /// Handles the request of the peer of `link` to hold long answers, or to send them again.
    pub(in crate::shard) fn hold_answers(&mut self, link: usize, holds: bool) {
        self.links[link].outbox.holds_long_answers = holds;
    }

    /// Whether too many bytes of answers wait for frames. A peer that has fallen silent holds up nobody.
    #[inline]
    pub(in crate::shard) fn are_links_full(&mut self) -> bool {
        if self.has_long_answers {
            let heard = (0..self.links.len()).filter(|link| self.is_up(*link));
            let bytes: usize = heard.map(|link| self.links[link].outbox.waiting_reply_bytes()).sum();
            self.has_long_answers = bytes > self.reply_bytes_max;
        }
        self.has_long_answers
    }
}
