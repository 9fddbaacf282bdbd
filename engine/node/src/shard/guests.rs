//! Routes the questions between holders and guests, and takes a backup's requests to a node that has the files.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use raft::{NodeId, Time};
use runtime::Disk;
use snapshot::transfer::FilesAsk;

use super::Shard;
use super::peers::GuestNews;
use crate::request::files::{FilesAnswer, FilesRequest, IDLE_MAX, MomentStep};
use crate::request::{Outcome, ReplyTo};

/// How often the holders hear that a backup goes on.
const REMINDER_INTERVAL: Duration = Duration::from_secs(5);

impl<D: Disk> Shard<D> {
    pub(super) fn handle_guest_news(&mut self, from: NodeId, news: GuestNews, reply_to: ReplyTo) {
        let Shard { turn, peers, groups, store, .. } = self;
        match news {
            GuestNews::Bulletins(all) => {
                all.into_iter().for_each(|bulletin| groups.hear_bulletin(turn, peers, from, bulletin))
            }
            GuestNews::Poll(poll) => groups.hear_poll(turn.now, from, poll),
            GuestNews::Portion(portion) => groups.hear_portion(turn, peers, portion),
            GuestNews::BackupGoesOn => _ = turn.directory.backup_asked_us[1].fetch_max(turn.now.0, Relaxed),
            GuestNews::Files(request)
                if groups.held_number_of(request.ask.group()).is_some()
                    || store.keeps_files_for(&request) =>
            {
                return store.answer_backup(turn, groups, request);
            }
            // The file has gone with this node's replica, and no other node has the same.
            GuestNews::Files(request @ FilesRequest { ask: FilesAsk::Read { name, .. }, .. }) => {
                return request.answer(turn, FilesAnswer::NotKept(name));
            }
            GuestNews::Files(_) => return turn.answers.fail(reply_to, Outcome::NotLeader),
        }
        turn.answers.fail(reply_to, Outcome::Done);
    }

    /// Answers a request about the files of a group of this shard, or passes it on if this node is a guest there.
    pub(super) fn ask_for_files(&mut self, request: FilesRequest) {
        let Shard { turn, peers, groups, store, remote_files: remote, .. } = self;
        let group = request.ask.group();
        if request.moment == Some(MomentStep::Pause) {
            remote.forget(&request); // a new moment begins
        }
        let known = remote
            .holders
            .iter()
            .find(|(client, of, _)| (*client, *of) == (request.client, group))
            .map(|(.., node)| *node);
        let guest = groups.number_of(group).and_then(|number| groups[number].guest.as_ref());
        let is_local =
            guest.is_none() || request.moment != Some(MomentStep::Pause) && store.keeps_files_for(&request);
        if known.is_none() && is_local {
            return store.answer_backup(turn, groups, request);
        }
        runtime::mark!("backup.of_other_node");
        turn.directory.backup_asked_us[0].fetch_max(turn.now.0, Relaxed);
        remote.count += 1;
        let (reply_to, deadline) =
            (ReplyTo::Files { number: remote.count }, Time(turn.now.0 + turn.settings.deadline_us));
        match known
            .or(guest.and_then(|guest| guest.leader))
            .filter(|holder| peers.ask_for_files(*holder, &request, reply_to, deadline))
        {
            Some(holder) => {
                remote.holders.extend(known.is_none().then_some((request.client, group, holder)));
                remote.asked.insert(remote.count, request);
            }
            None => {
                let is_read = matches!(request.ask, FilesAsk::Read { .. });
                let answer = match known.filter(|_| is_read) {
                    Some(holder) if peers.reaches(holder, group) => {
                        return request
                            .answer(turn, FilesAnswer::Later(format!("the link to node {holder} is busy")));
                    }
                    // No other node has the same file.
                    Some(holder) => FilesAnswer::Failed(format!(
                        "node {holder}, which has the files of group {group}, cannot be reached"
                    )),
                    None => FilesAnswer::Later(format!("no node that holds group {group} can be reached")),
                };
                remote.forget(&request);
                request.answer(turn, answer);
            }
        }
    }

    /// Gives a client the answer of a holder.
    pub(super) fn handle_files(&mut self, number: u64, answer: &[u8]) {
        let Some(request) = self.remote_files.asked.remove(&number) else { return };
        let pass_on = |answer: FilesAnswer<'_>| {
            if matches!(answer, FilesAnswer::NotKept(_)) {
                self.remote_files.forget(&request);
            }
            request.answer(&mut self.turn, answer);
        };
        if FilesAnswer::pass_on(answer, pass_on).is_none() {
            // No other node has the same file.
            if !matches!(request.ask, FilesAsk::Read { .. }) {
                self.remote_files.forget(&request);
            }
            request.answer(
                &mut self.turn,
                FilesAnswer::Later(format!(
                    "the node that holds group {} has not answered",
                    request.ask.group()
                )),
            );
        }
    }

    /// Has the holders keep their files while a backup of this node goes on, which may be busy with other groups.
    pub(super) fn remind_holders(&mut self) {
        let Shard { turn, peers, remote_files: remote, .. } = self;
        if remote.holders.is_empty() || turn.now < remote.reminds_at {
            return;
        }
        remote.reminds_at = turn.now + REMINDER_INTERVAL;
        if turn.now >= Time(turn.directory.backup_asked_us[0].load(Relaxed)) + IDLE_MAX {
            remote.holders = Vec::new();
        }
        let holders = BTreeMap::from_iter(remote.holders.iter().map(|(_, group, node)| (*node, *group)));
        holders.into_iter().for_each(|(node, group)| peers.tell_of_backup(turn.now, node, group));
    }
}
