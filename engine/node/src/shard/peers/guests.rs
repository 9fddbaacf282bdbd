//! Sends the [questions](super::Question) between holders and guests.

use raft::{GroupId, NodeId, Time};

use super::Peers;
use crate::base::wire::Topic;
use crate::request::ReplyTo;
use crate::request::bulletin::Bulletin;
use crate::request::feed::{Poll, Portion};
use crate::request::files::FilesRequest;

impl Peers {
    /// Sends each link the bulletins of the groups that it carries.
    pub(in crate::shard) fn post(&mut self, now: Time, bulletins: &[(GroupId, Bulletin)]) {
        let encoded = Vec::from_iter(bulletins.iter().map(|(group, bulletin)| {
            let mut bytes = Vec::new();
            bulletin.encode(*group, &mut bytes);
            (*group, bytes)
        }));
        for link in 0..self.len() {
            let mut news = Vec::new();
            encoded
                .iter()
                .filter(|(group, _)| self.carries(link, *group))
                .for_each(|(_, bytes)| news.extend(bytes));
            if !news.is_empty() {
                self.tell_link(now, link, Topic::Bulletins, &news);
            }
        }
    }

    /// Sends a poll. False: the link has no room.
    pub(in crate::shard) fn poll(&mut self, now: Time, holder: NodeId, poll: &Poll) -> bool {
        let mut news = Vec::new();
        poll.encode(&mut news);
        self.tell(now, (holder, poll.group), Topic::Poll, &news)
    }

    /// Answers a poll. False: the link has no room.
    pub(in crate::shard) fn feed(&mut self, now: Time, guest: NodeId, portion: &Portion) -> bool {
        let mut news = Vec::new();
        portion.encode(&mut news);
        self.tell(now, (guest, portion.poll.group), Topic::Portion, &news)
    }

    /// Passes a request about files on, whose answer goes to `reply_to`. False: the link has no room.
    pub(in crate::shard) fn ask_for_files(
        &mut self,
        holder: NodeId,
        request: &FilesRequest,
        reply_to: ReplyTo,
        deadline: Time,
    ) -> bool {
        let mut question = Vec::new();
        request.put(&mut question);
        let link = self.for_group(holder, request.ask.group());
        link.is_some_and(|link| self.ask(link, (Topic::Files, &question), reply_to, deadline))
    }

    /// Has a holder keep the files of this node's backups.
    pub(in crate::shard) fn tell_of_backup(&mut self, now: Time, holder: NodeId, group: GroupId) {
        self.tell(now, (holder, group), Topic::BackupGoesOn, &[]);
    }
}
