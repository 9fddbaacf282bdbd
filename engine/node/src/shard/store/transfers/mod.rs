//! Sorted files that leave or enter this shard: snapshots between nodes, and reads for backups.
//!
//! A leader dials the follower's shard (`sends.rs`). The follower takes the files one by one, installs them,
//! and answers once that is durable (`receives.rs`). Each chunk is acknowledged and few are in flight, so the
//! slower end sets the pace.

mod arrived;
mod backups;
mod connection;
mod moments;
mod numbers;
mod outgoing_file;
#[cfg(test)]
mod outgoing_file_tests;
mod receives;
mod senders;
mod sends;

use std::time::Duration;

use net::link::{Greeted, Local};
use raft::{EntryId, NodeId, Time};
use runtime::{Disk, SocketId};

use self::arrived::{Found, KEEP_FOR};
use super::checkpoints::Checkpoints;
use super::context::Context;
use super::files::Files;
use crate::base::io::{Action, Input};
use crate::request::files::{Asker, FilesRequest};
use crate::shard::background::Spawner;
use crate::shard::groups::Groups;
#[cfg(feature = "simulation")]
use crate::shard::inspection::{Bound, Leftovers};
use crate::shard::turn::Turn;
use backups::{Backups, ReadEnd};
use numbers::Numbers;
use receives::{ReceiveEnd, Receives};
use sends::{SendEnd, Sends};

/// How old the progress in `status` may be.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);

/// All transfers of one shard.
pub(super) struct Transfers<D: Disk> {
    sends: Sends<D>,
    receives: Receives<D>,
    backups: Backups<D>,
    /// When their progress is published next. `None`: the last publication was empty.
    publish_at: Option<Time>,
}

/// The result of a transfer's job.
pub(crate) enum TransferJob<D: Disk> {
    Send(SendEnd<D>),
    Receive(ReceiveEnd<D>),
    Backup(ReadEnd<D>),
    Found(Vec<arrived::File>),
}

impl<D: Disk> Transfers<D> {
    pub(super) fn new(boot: u64, files: &Files<D>, jobs: &Spawner<TransferJob<D>>) -> Transfers<D> {
        let numbers = Numbers::new(boot);
        Transfers {
            sends: Sends::new(numbers.clone(), jobs.map(TransferJob::Send)),
            receives: Receives::new(
                numbers,
                Found::new(files, &jobs.map(TransferJob::Found)),
                jobs.map(TransferJob::Receive),
            ),
            backups: Backups::new(jobs.map(TransferJob::Backup)),
            publish_at: None,
        }
    }

    fn is_empty(&self) -> bool {
        self.sends.is_empty()
            && self.receives.senders.is_empty()
            && !self.is_receiving()
            && self.backups.is_empty()
    }

    /// Whether [`Transfers::advance`] has something to do.
    pub(super) fn are_active(&self) -> bool {
        !self.is_empty() || self.publish_at.is_some()
    }

    /// Whether a snapshot of a replica is on its way to or from a peer.
    pub(super) fn has_snapshot_of(&self, replica: usize) -> bool {
        self.sends.has(replica) || self.receives.has(replica)
    }

    pub(super) fn keeps_files_for(&self, request: &FilesRequest) -> bool {
        self.backups.keeps_files_for(request)
    }

    pub(super) fn is_receiving(&self) -> bool {
        !self.receives.is_empty()
    }

    pub(super) fn review(&mut self, now: Time, groups: &Groups) {
        let is_receiving = self.is_receiving();
        self.receives.found.review(now, groups, is_receiving);
    }

    /// Advances every transfer, and publishes their progress.
    pub(super) fn advance(&mut self, cx: &mut Context<'_, D>, is_connected: impl Fn(SocketId) -> bool) {
        self.backups.advance(cx.turn, cx.checkpoints.files(), is_connected);
        self.sends.advance(cx);
        self.receives.advance(cx);
        let now = cx.turn.now;
        if self.is_empty() || self.publish_at.is_none_or(|at| now >= at) {
            let all = self.sends.statuses().chain(self.receives.statuses()).collect();
            cx.turn.directory.shard(cx.turn.shard).transfers.set(all);
            self.publish_at = (!self.is_empty()).then(|| now + PUBLISH_INTERVAL);
        }
        for connection in self.sends.connections().chain(self.receives.senders.connections()) {
            cx.turn.wake_by(connection.link.deadline());
        }
    }

    pub(super) fn finish_job(&mut self, cx: &mut Context<'_, D>, job: TransferJob<D>) {
        match job {
            TransferJob::Send(end) => self.sends.finish_read(cx, end),
            TransferJob::Receive(end) => self.receives.finish_step(cx, end),
            TransferJob::Found(files) => self.receives.found = Found::Open(files, cx.turn.now + KEEP_FOR),
            TransferJob::Backup(end) => self.backups.finish_read(cx.turn, end),
        }
    }

    pub(super) fn send(&mut self, cx: &mut Context<'_, D>, replica: usize, to: NodeId) {
        self.sends.begin(cx, replica, to);
    }

    pub(super) fn dialed(&mut self, turn: &mut Turn, number: u64, socket: SocketId) {
        if !self.sends.dialed(number, socket) {
            turn.actions.push(Action::Close { socket });
        }
    }

    pub(super) fn accept(&mut self, turn: &mut Turn, greeted: Greeted<SocketId>, local: &Local) {
        self.receives.senders.accept(turn, greeted, local);
    }

    /// Tells the sender of an installed snapshot that it is durable.
    pub(super) fn confirm_installed(&mut self, now: Time, replica: usize, id: EntryId) {
        self.receives.confirm(now, replica, id);
    }

    pub(super) fn answer_backup(
        &mut self,
        turn: &mut Turn,
        groups: &mut Groups,
        checkpoints: &mut Checkpoints<D>,
        request: FilesRequest,
    ) {
        self.backups.answer(turn, groups, checkpoints, request);
    }

    pub(super) fn release_backups(
        &mut self,
        files: &Files<D>,
        has_ended: &dyn Fn(Asker, raft::GroupId) -> bool,
    ) {
        self.backups.end(files, has_ended);
    }

    /// Takes an input at a snapshot's socket; any other comes back.
    pub(super) fn handle_input(&mut self, now: Time, input: Input, local: &Local) -> Option<Input> {
        if self.sends.is_empty() && self.receives.senders.is_empty() {
            return Some(input);
        }
        let socket = match &input {
            Input::Connected { socket } | Input::Sent { socket, .. } | Input::Ended { socket, .. } => *socket,
            Input::NotConnected { socket, .. } | Input::SendFailed { socket } => *socket,
            Input::PeerData { socket, .. } => *socket,
            Input::ClientAccepted { .. }
            | Input::ClientRelocated { .. }
            | Input::PeerAccepted { .. }
            | Input::ClientData { .. }
            | Input::Taken { .. } => {
                return Some(input);
            }
        };
        let mut links = self
            .sends
            .connections()
            .chain(self.receives.senders.connections())
            .map(|connection| &mut connection.link);
        let Some(link) = links.find(|link| link.socket() == Some(socket)) else { return Some(input) };
        match input {
            Input::Connected { .. } => link.connected(now, socket, local),
            Input::Sent { .. } => link.sent(now, socket),
            Input::Ended { .. } | Input::SendFailed { .. } | Input::NotConnected { .. } => {
                link.closed(now, socket)
            }
            Input::PeerData { buffer, filled, .. } => link.received(now, socket, buffer, filled, local),
            other => return Some(other),
        }
        None
    }

    #[cfg(feature = "simulation")]
    pub(super) fn bounds(&self, bounds: &mut Vec<Bound>) {
        let limits = snapshot::Limits::default();
        bounds.extend([
            Bound::new("snapshots received", self.receives.statuses().count(), limits.receives_max),
            Bound::new("snapshots sent", self.sends.statuses().count(), limits.sends_max),
            self.receives.senders.bound(),
        ]);
        bounds.extend(self.backups.bounds());
    }

    #[cfg(feature = "simulation")]
    pub(super) fn leftovers(&self, left: &mut Leftovers) {
        left.extend([
            ("snapshots received", self.receives.statuses().count()),
            ("snapshots sent", self.sends.statuses().count()),
            ("snapshots to be sent", self.sends.postponed()),
        ]);
    }
}
