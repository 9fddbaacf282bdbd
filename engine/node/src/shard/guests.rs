//! Takes a backup's requests to a node that has the files.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use raft::Time;
use runtime::{Disk, SocketId};
use snapshot::transfer::FilesAsk;

use super::Shard;
use crate::base::wire::Note;
use crate::request::files::{ClientId, FilesAnswer, FilesRequest, IDLE_MAX, MomentStep};
use crate::request::{Outcome, ReplyTo};

/// How often the holders hear that a backup goes on.
const REMINDER_INTERVAL: Duration = Duration::from_secs(5);

impl<D: Disk> Shard<D> {
    /// Answers a request that another node has forwarded.
    pub(super) fn answer_guest(&mut self, request: FilesRequest) {
        let Shard { turn, groups, store, .. } = self;
        match request.ask {
            ask if groups.number_of(ask.group()).is_some() || store.keeps_files_for(&request) => {
                store.answer_backup(turn, groups, request)
            }
            // The file has gone with this node's replica, and no other node has the same.
            FilesAsk::Read { name, .. } => request.answer(turn, FilesAnswer::NotKept(name)),
            _ => turn.answers.fail(request.reply_to, Outcome::NotLeader),
        }
    }

    /// Releases the files that are kept for the peer of `link`, but for these clients.
    pub(super) fn release_backups(&mut self, link: usize, clients: &[Option<(u16, u64)>]) {
        let node = self.peers.peer(link).node;
        let clients = Vec::from_iter(
            clients.iter().map(|client| client.map(|(shard, bits)| (shard, SocketId::from_bits(bits)))),
        );
        self.store.release_backups(&|(from, client), group| {
            from == Some(node) && self.peers.carries(link, group) && !clients.contains(&client)
        });
    }

    /// Releases the files that are kept for nodes which are no members, since those cannot say that their backups have ended.
    pub(super) fn release_backups_of_leavers(&mut self) {
        let members = self.turn.directory.members();
        self.store.release_backups(&|(from, _), _| from.is_some_and(|node| members.node(node).is_none()));
    }

    /// Sends the peer of `link` the clients for which holders keep files.
    pub(super) fn list_backup_clients(&mut self, link: usize) {
        let clients = self
            .remote_files
            .clients
            .iter()
            .map(|client| client.map(|(shard, socket)| (shard, socket.to_bits())));
        self.peers.note(link, Note::BackupClients(clients.collect()));
    }

    /// Forgets the clients that have hung up or fallen silent, and has the holders release their files.
    fn end_backups(&mut self) {
        let Shard { turn, front, remote_files: remote, .. } = self;
        let is_idle = turn.now >= Time(turn.directory.backup_asked_us[0].load(Relaxed)) + IDLE_MAX;
        turn.directory.backup_clients.review(turn.shard, |socket| front.has_socket(socket));
        let has_ended = |client: &mut ClientId| {
            let has_hung_up = client.is_some_and(|client| !turn.directory.backup_clients.has(client));
            (is_idle || has_hung_up) && remote.asked.values().all(|request| request.client != *client)
        };
        if remote.clients.extract_if(.., has_ended).count() == 0 {
            return;
        }
        remote.holders.retain(|(client, ..)| remote.clients.contains(client));
        for link in 0..self.peers.len() {
            if self.peers.is_up(link) {
                self.list_backup_clients(link);
            }
        }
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
        let guest = groups.router(group).and_then(|router| router.guest());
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
                if !remote.clients.contains(&request.client) {
                    remote.clients.push(request.client);
                }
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
        let forward = |answer: FilesAnswer<'_>| {
            if matches!(answer, FilesAnswer::NotKept(_)) {
                self.remote_files.forget(&request);
            }
            request.answer(&mut self.turn, answer);
        };
        if FilesAnswer::forward(answer, forward).is_none() {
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
        self.end_backups();
        let Shard { turn, peers, remote_files: remote, .. } = self;
        if remote.holders.is_empty() || turn.now < remote.reminds_at {
            return;
        }
        remote.reminds_at = turn.now + REMINDER_INTERVAL;
        let holders = BTreeMap::from_iter(remote.holders.iter().map(|(_, group, node)| (*node, *group)));
        holders.into_iter().for_each(|(node, group)| peers.tell_of_backup(turn.now, node, group));
    }
}
