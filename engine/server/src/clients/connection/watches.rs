//! A connection's watches: EXEC waits until they are in force, and the leader gets back those that have ended.

use std::collections::VecDeque;

use redis::Watch;

use super::replies::ReplyQueue;
use redis::Session;

/// The watches that the leaders keep for one connection.
#[derive(Default)]
pub(crate) struct Watches {
    current: Option<Watch>,
    /// Watches that have ended, each with the number of the first reply that does not depend on it.
    ended: VecDeque<(u64, Watch)>,
    /// The next commands wait until the replies before this number are answered.
    awaited: u64,
}

impl Watches {
    /// Follows the session after a command. True: the next commands must wait for the earlier replies.
    ///
    /// WATCH is a read that waits for a quorum, and the leader would decide a pipelined EXEC before it.
    #[inline]
    pub(crate) fn follow(&mut self, session: &Session, replies: &ReplyQueue) -> bool {
        let watch = session.watch();
        if watch.is_none() && self.current.is_none() {
            return false;
        }
        // Each WATCH takes a new token, so the slots are not copied for any other command.
        if watch.map(|watch| watch.token) != self.current.as_ref().map(|watch| watch.token)
            && let (Some(ended), None) = (std::mem::replace(&mut self.current, watch.cloned()), watch)
        {
            self.end(ended, replies);
        }
        let waits = watch.is_some() && session.has_begun_transaction() && !replies.is_empty();
        if waits {
            self.awaited = replies.next();
        }
        waits
    }

    /// Whether the connection's next commands wait.
    pub(crate) fn holds_commands(&self, replies: &ReplyQueue) -> bool {
        replies.first() < self.awaited
    }

    /// Has a watch given back once all commands so far are answered. Sent at once, it would part the transactions
    /// that a leader decides together.
    pub(crate) fn end(&mut self, watch: Watch, replies: &ReplyQueue) {
        self.ended.push_back((replies.next(), watch));
    }

    /// Whether a watch waits to be given back.
    pub(crate) fn has_ended(&self) -> bool {
        !self.ended.is_empty()
    }

    /// Takes the next watch to give back.
    pub(crate) fn next_ended(&mut self, replies: &ReplyQueue) -> Option<Watch> {
        self.ended.front().filter(|(reply, _)| *reply <= replies.first())?;
        self.ended.pop_front().map(|(_, watch)| watch)
    }

    /// The watch of the EXEC that has this reply.
    pub(crate) fn of_exec(&self, reply: u64) -> Option<&Watch> {
        self.ended.iter().find(|(behind, _)| *behind > reply).map(|(_, watch)| watch)
    }

    /// All watches of a connection that closes.
    pub(crate) fn into_all(self) -> impl Iterator<Item = Watch> {
        self.ended.into_iter().map(|(_, watch)| watch).chain(self.current)
    }
}
