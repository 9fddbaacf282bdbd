//! Sends the [questions](super::guest_news) between holders and guests.

use raft::{GroupId, NodeId, Time};

use super::Peers;
use super::guest_news::{BACKUP_GOES_ON, BULLETINS, FILES, POLL, PORTION};
use crate::request::bulletin::Bulletin;
use crate::request::feed::{Poll, Portion};
use crate::request::files::FilesRequest;
use crate::request::{Kind, ReplyTo, RequestHead, Trace};

impl Peers {
    /// Sends each link the bulletins of the groups that it carries.
    pub(in crate::shard) fn post(&mut self, now: Time, bulletins: &[(GroupId, Bulletin)]) {
        let encoded = Vec::from_iter(bulletins.iter().map(|(group, bulletin)| {
            let mut bytes = Vec::new();
            bulletin.encode(*group, &mut bytes);
            (*group, bytes)
        }));
        for link in 0..self.len() {
            let mut news = BULLETINS.to_vec();
            encoded
                .iter()
                .filter(|(group, _)| self.carries(link, *group))
                .for_each(|(_, bytes)| news.extend(bytes));
            if news.len() > BULLETINS.len() {
                self.tell_link(now, link, &news);
            }
        }
    }

    /// Sends a poll. False: the link has no room.
    pub(in crate::shard) fn poll(&mut self, now: Time, holder: NodeId, poll: &Poll) -> bool {
        let mut news = POLL.to_vec();
        poll.encode(&mut news);
        self.tell(now, (holder, poll.group), &news)
    }

    /// Answers a poll. False: the link has no room.
    pub(in crate::shard) fn feed(&mut self, now: Time, guest: NodeId, portion: &Portion) -> bool {
        let mut news = PORTION.to_vec();
        portion.encode(&mut news);
        self.tell(now, (guest, portion.poll.group), &news)
    }

    /// Passes a request about files on, whose answer goes to `reply_to`. False: the link has no room.
    pub(in crate::shard) fn ask_for_files(
        &mut self,
        holder: NodeId,
        request: &FilesRequest,
        reply_to: ReplyTo,
        deadline: Time,
    ) -> bool {
        let mut question = FILES.to_vec();
        request.put(&mut question);
        let (link, head) = (
            self.for_group(holder, request.ask.group()),
            RequestHead::new(GroupId(0), Kind::Node, reply_to, deadline),
        );
        link.is_some_and(|link| self.pass_on(link, head, Trace::default(), &question).is_some())
    }

    /// Has a holder keep the files of this node's backups.
    pub(in crate::shard) fn tell_of_backup(&mut self, now: Time, holder: NodeId, group: GroupId) {
        self.tell(now, (holder, group), &BACKUP_GOES_ON);
    }
}
