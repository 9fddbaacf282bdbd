//! The peers of a shard: its links to the shards of other nodes.
//!
//! Inputs: socket events, requests to forward, answers to send back, the replicas' outgoing messages.
//! Outputs: socket actions, [`LinkEvent`]s, received frames, the time that a quorum agrees on.

mod asking;
mod back_pressure;
mod clocks;
mod frames;
mod guests;
mod heartbeats;
mod incoming;
mod link;
mod long_answers;
mod outbox;
mod outgoing;
mod processes;
mod question;
mod received;
mod roles;
mod round_trips;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use net::forming::{Forming, Roster};
use net::handshake::{ClusterId, Directory as KnownMembers, Identity, JoinRequest, Refusal};
use net::link::{Greeted, Incoming, Link, Local, LogBudget, Lost, Output, PeerShard};
use raft::{GroupId, NodeId, Time};
use runtime::{BufferMut, SocketId};

use super::settings::{ShardSettings, SharedDataDir};
use super::turn::Turn;
use crate::base::io::{Action, Dialer};
use crate::base::level::{BUSY_ANSWERS, CHECKUPS, LONG_REPLIES, Level};
use crate::base::wire::{Beat, Note, Topic};
use crate::data_dir::Provenance;
use crate::directory::Directory;
use crate::request::{Encode, Outcome, RequestHead, Routing};
use clocks::Clocks;
pub(super) use clocks::{WallClock, WallTime};
pub(super) use frames::Sender;
use frames::{FrameBuilder, shards_own};
use heartbeats::Heartbeats;
pub(super) use heartbeats::{HEARTBEAT_INTERVAL_US, SLOW_HEARTBEAT_INTERVAL_US};
pub(super) use link::QuorumTimes;
use link::{PeerLink, Queued};
pub(super) use outbox::Answered;
pub(super) use question::Question;
pub(super) use received::Configs;
pub(crate) use received::open_frame;

/// An event of a link, for the shard to route.
pub(super) enum LinkEvent {
    /// The link carries frames now. `has_restarted`: the peer's node has restarted since it was last connected.
    Up { link: usize, has_restarted: bool },
    /// The link is connected, but carries only bootstrap messages.
    Forming { node: NodeId, incarnation: u64 },
    /// An accepted connection was given to this link. The bytes behind its greeting must be read.
    Read { link: usize },
    /// The link is down.
    Down { link: usize },
    /// The peer refuses or resets new connections: its process has probably ended.
    Refuses { link: usize },
    /// A peer has connected to send a snapshot.
    Snapshot(Box<Greeted<SocketId>>),
    /// A new node asks to be added, and waits for the answer on `socket`.
    Join { socket: SocketId, request: JoinRequest },
    /// A peer with a newer list of members says that this node was removed.
    NoMember { reason: String },
    /// A peer is connected to another process with this node's identity.
    Doubled { reason: String },
}

/// All links of one shard.
pub(crate) struct Peers {
    directory: Arc<Directory>,
    shard: u16,
    local: Local,
    links: Vec<PeerLink>,
    incoming: Vec<Incoming<SocketId>>,
    /// The incarnations of the nodes that are connected for bootstrap.
    incarnations: Vec<(NodeId, u64)>,
    builder: FrameBuilder,
    heartbeats: Heartbeats,
    clocks: Clocks,
    /// This shard's newest heartbeat.
    heartbeat: Beat,
    /// No request is overdue before this time, because a leader on another node does long work.
    grace_until: Time,
    log_budget: LogBudget,
    seed: u64,
    /// The process of this node whose writes were last found missing.
    lost_process: Option<u64>,
    /// A peer has said that its cluster knows this node with another disk.
    pub(super) has_lost_disk: bool,
    /// Since when a member has refused this shard's calls, because they come from a copy.
    pub(super) refused_as_copy_since: Option<Time>,
    data_dir: Arc<SharedDataDir>,
    /// The number of outboxes made since the start.
    outboxes: u64,
    /// The shard's groups pause while the outboxes hold more bytes of answers than this.
    reply_bytes_max: usize,
    /// A long answer has been queued since the outboxes were last found to have room.
    has_long_answers: bool,
    /// This node's clients had no room for long answers at the start of the turn.
    lacks_room: bool,
}

impl Peers {
    pub(super) fn new(settings: &ShardSettings, wall_clock: WallClock) -> Peers {
        let facts = settings.directory.nodes.all();
        let own =
            facts.iter().find(|facts| facts.node == settings.node).expect("this node's facts come first");
        let identity = Identity {
            cluster_id: ClusterId::UNFORMED,
            node: settings.node,
            incarnation: settings.incarnation,
            boot: settings.boot,
            shard: settings.shard,
            shard_count: settings.directory.placement.shards,
            group_count: settings.directory.placement.groups,
            format_version: settings.prepared.0,
            directory_version: 0,
            client_address: own.client_or_peer(),
        };
        Peers {
            directory: Arc::clone(&settings.directory),
            shard: settings.shard,
            local: Local {
                identity,
                newest_version: settings.supports.0,
                directory: KnownMembers::default(),
                is_copy: settings.data_dir.provenance() == Provenance::Copy
                    && settings.data_dir.has_peers()
                    && !runtime::mutant!("copy.calls_as_original"),
            },
            links: Vec::new(),
            incoming: Vec::new(),
            incarnations: Vec::new(),
            builder: FrameBuilder::default(),
            heartbeats: Heartbeats::new(settings.options.election_timeout),
            heartbeat: Beat {
                boot: settings.boot,
                is_healthy: true,
                is_unfit: false,
                is_disk_full: false,
                is_behind: true,
                setup_version: 0,
            },
            // A scan of the port or a foreign cluster must not fill the disk with log lines.
            log_budget: LogBudget::new(10, Duration::from_secs(10)),
            seed: settings.seed,
            lost_process: None,
            has_lost_disk: false,
            refused_as_copy_since: None,
            data_dir: Arc::clone(&settings.data_dir),
            outboxes: 0,
            reply_bytes_max: crate::options::budget::unread_bytes_max(
                settings.memory_bytes,
                settings.directory.placement.shards,
            ),
            has_long_answers: false,
            lacks_room: false,
            grace_until: Time(0),
            clocks: Clocks::new(wall_clock),
        }
    }

    /// This shard's identity in greetings, and the members that it knows.
    pub(super) fn local(&self) -> &Local {
        &self.local
    }

    /// Greets as a member of this cluster from now on.
    pub(super) fn set_cluster(&mut self, cluster: ClusterId) {
        self.local.identity.cluster_id = cluster;
    }

    /// Calls as the original of this node from now on.
    pub(super) fn replace_original(&mut self) {
        (self.local.is_copy, self.refused_as_copy_since) = (false, None);
    }

    /// Greets with this version of the members from now on.
    pub(super) fn set_members(&mut self, roster: &Roster) {
        self.local.directory = KnownMembers::from(roster);
        self.local.identity.directory_version = roster.version;
    }

    /// Demands at least this feature level in greetings from now on.
    pub(super) fn raise_format(&mut self, level: Level) {
        let version = &mut self.local.identity.format_version;
        *version = level.0.max(*version);
    }

    /// Takes a heartbeat. True: the peer's node has restarted.
    pub(super) fn handle_heartbeat(&mut self, link: usize, now: Time, beat: Beat) -> bool {
        self.heartbeats.record(link, now, beat)
    }

    /// Marks one peer as lost that has sent no healthy heartbeat in time, and returns its link.
    pub(super) fn take_silent(&mut self, now: Time) -> Option<usize> {
        self.heartbeats.take_silent(now)
    }

    /// Whether the peer of `link` was given up for silence, or has never been connected.
    pub(super) fn is_lost(&self, link: usize) -> bool {
        self.heartbeats.is_lost(link)
    }

    /// Whether the peer of `link` has asked not to be made a leader.
    pub(super) fn is_unfit(&self, link: usize) -> bool {
        self.heartbeats.is_unfit(link)
    }

    /// Whether a transfer to a node would keep a group waiting, because that node is out of reach or has entries to apply first.
    pub(super) fn would_stall(&self, node: NodeId, group: GroupId) -> bool {
        self.for_group(node, group)
            .is_none_or(|link| !self.is_up(link) || self.heartbeats.is_catching_up(link))
    }

    /// Whether a node is sick, or leaves the leaderships to others.
    pub(super) fn is_avoided(&self, node: NodeId) -> bool {
        self.directory.checkups().fitness(node).is_avoided()
    }

    /// Whether the peer of `link` has told of a full disk.
    pub(super) fn is_disk_full(&self, link: usize) -> bool {
        self.heartbeats.is_disk_full(link)
    }

    /// Whether a peer has newer users and settings in force than this shard. They may have been acknowledged without it.
    #[inline]
    pub(super) fn has_newer_setup(&self, turn: &Turn) -> bool {
        u64::from(self.heartbeats.setup_version) > turn.setup.version
            && !runtime::mutant!("setup.stale_at_leader")
    }

    /// On shard 0: whether a heartbeat of `node` has named the version of its setup, as far as its level has
    /// any.
    pub(super) fn has_told_setup(&self, node: NodeId) -> bool {
        let has_told = |link| self.heartbeats.setup_version_of(link) > 0;
        self.directory.allows(&CHECKUPS).is_err() || self.for_group(node, GroupId(0)).is_some_and(has_told)
    }

    /// On shard 0: whether the last heartbeat of `node` has said that all its replicas keep up.
    pub(super) fn has_caught_up(&self, node: NodeId) -> bool {
        self.for_group(node, GroupId(0)).is_some_and(|link| self.heartbeats.has_caught_up(link))
    }

    /// Asks a peer for its newer setup. If all peers that have told of one are gone, it counts no longer.
    pub(super) fn fetch_setup(&mut self, turn: &Turn) {
        let told = (0..self.len())
            .filter(|link| self.is_up(*link))
            .map(|link| (self.heartbeats.setup_version_of(link), link));
        let (version, link) = told.max().unwrap_or_default();
        self.heartbeats.setup_version = version;
        if self.shard == 0
            && self.has_newer_setup(turn)
            && !self.links[link].notes.contains(&Note::WantsSetup)
        {
            self.note(link, Note::WantsSetup);
        }
    }

    /// Sends a peer the setup in force, unless that has a password of this node alone.
    pub(super) fn send_setup(&mut self, turn: &Turn, link: usize) {
        if self.directory.allows(&CHECKUPS).is_ok() && !self.directory.access.has_own_passwords() {
            let news = [&turn.setup.version.to_le_bytes()[..], &turn.setup.setup.encode()].concat();
            self.tell_link(turn.now, link, Topic::Setup, &news);
        }
    }

    /// Tells the peers of the setup in force with this turn's frames, so before any vote that this shard gives.
    pub(super) fn tell_setup(&mut self, turn: &Turn) {
        self.queue_heartbeat(Beat { setup_version: turn.setup_version(), ..self.heartbeat }, None);
    }

    pub(super) fn is_any_disk_full(&self) -> bool {
        self.heartbeats.is_any_disk_full()
    }

    /// Whether the link that carries `group` to `node` [is up](Peers::is_up).
    pub(super) fn reaches(&self, node: NodeId, group: GroupId) -> bool {
        self.for_group(node, group).is_some_and(|link| self.is_up(link))
    }

    /// The boot number of this node, or of a connected one.
    pub(super) fn boot_of(&self, node: NodeId) -> Option<u64> {
        if node == self.directory.node {
            return Some(self.local.identity.boot);
        }
        self.reaches(node, GroupId(0)).then(|| self.directory.nodes.boot(node)).flatten()
    }

    /// Takes bytes received on a socket. Returns the socket's link, which may have whole frames now.
    pub(super) fn handle_data(
        &mut self,
        now: Time,
        socket: SocketId,
        buffer: BufferMut,
        filled: usize,
    ) -> Option<usize> {
        let Some(number) = self.link_of_socket(socket) else {
            let _stale = self.handle_incoming(socket, buffer, filled);
            return None;
        };
        let link = self.links[number].link.as_mut().expect("not taken out");
        link.received(now, socket, buffer, filled, &self.local);
        Some(number)
    }

    /// The link that carries `group`'s messages to `node`.
    pub(super) fn for_group(&self, node: NodeId, group: GroupId) -> Option<usize> {
        self.links.iter().position(|state| state.peer.node == node && self.carries_group(state, group))
    }

    fn carries_group(&self, state: &PeerLink, group: GroupId) -> bool {
        state.is_member()
            && shards_own(group, self.shard, self.directory.placement.shards, state.peer.shard, state.shards)
    }

    /// Whether `link` carries frames and its peer is not lost.
    pub(super) fn is_up(&self, link: usize) -> bool {
        self.links[link].up && !self.heartbeats.is_lost(link)
    }

    /// Queues a request for the peer, as [`outbox::Outbox::forward`] does. `None`: the link is down or full, or its peer is lost.
    pub(super) fn forward(
        &mut self,
        link: usize,
        head: RequestHead,
        routing: Routing,
        body: &dyn Encode,
    ) -> Option<(u64, &[u8])> {
        self.is_up(link).then(|| self.links[link].outbox.forward(head, routing, body)).flatten()
    }

    /// The number that the next request on `link` gets.
    pub(super) fn next_sequence(&self, link: usize) -> u64 {
        self.links[link].outbox.next_sequence()
    }

    /// The number of links, retired ones included.
    pub(super) fn len(&self) -> usize {
        self.links.len()
    }

    /// Whether any link carries frames.
    pub(super) fn is_any_up(&self) -> bool {
        self.links.iter().any(|state| state.up)
    }

    /// Whether an answer to another node waits for its link, or is still on it.
    pub(super) fn owes_answers(&self, now: Time) -> bool {
        self.links.iter().any(|state| state.up && state.outbox.owes_answers(now))
    }

    /// Queues the answer to another node's request.
    /// It is dropped if the link is down: the peer has given the request up.
    pub(super) fn reply(
        &mut self,
        node: NodeId,
        shard: u16,
        sequence: u64,
        outcome: Outcome,
        bytes: Cow<'_, [u8]>,
    ) {
        let is_unknown = outcome == Outcome::Busy && self.directory.allows(&BUSY_ANSWERS).is_err();
        let outcome = if is_unknown { Outcome::Refused } else { outcome };
        let peer = PeerShard { node, shard };
        self.has_long_answers |= bytes.len() > outbox::SMALL_REPLY_BYTES;
        if let Some(state) = self.links.iter_mut().find(|state| state.peer == peer && state.up) {
            state.outbox.reply(sequence, outcome, bytes, self.directory.allows(&LONG_REPLIES).is_ok());
        }
    }

    /// The link that `socket` belongs to.
    fn link_of_socket(&self, socket: SocketId) -> Option<usize> {
        self.links
            .iter()
            .position(|state| state.link.as_ref().is_some_and(|link| link.socket() == Some(socket)))
    }

    /// A socket that this shard dialed is connected.
    pub(super) fn connected(&mut self, now: Time, socket: SocketId) {
        if let Some(link) = self.link_of_socket(socket) {
            let Peers { links, local, .. } = self;
            links[link].link.as_mut().expect("not taken out").connected(now, socket, local);
        }
    }

    /// A send is done.
    pub(super) fn sent(&mut self, now: Time, socket: SocketId, parts: Vec<runtime::Part>) {
        self.builder.reuse(parts);
        if let Some(link) = self.link_of_socket(socket) {
            self.link(link).sent(now, socket);
        } else if let Some(incoming) = self.incoming.iter_mut().find(|incoming| incoming.socket() == socket) {
            incoming.sent_or_closed();
        }
    }

    /// A socket that this shard dialed has failed to connect.
    pub(super) fn not_connected(&mut self, now: Time, socket: SocketId, reason: String) {
        if let Some(link) = self.link_of_socket(socket) {
            self.links[link].error = Some(reason);
            self.link(link).closed(now, socket);
        }
    }

    /// A connection has ended.
    pub(super) fn ended(&mut self, now: Time, socket: SocketId) {
        if let Some(link) = self.link_of_socket(socket) {
            self.link(link).closed(now, socket);
        } else if let Some(incoming) = self.incoming.iter_mut().find(|incoming| incoming.socket() == socket) {
            incoming.sent_or_closed();
        }
    }

    /// The driver carried out [`Action::Dial`].
    pub(super) fn dialed(&mut self, link: usize, socket: SocketId) {
        self.link(link).dialed(socket);
    }

    fn link(&mut self, link: usize) -> &mut Link<SocketId> {
        self.links[link].link.as_mut().expect("not taken out")
    }

    /// Takes a link out while its frames are read, so that handling them may use the other links.
    pub(super) fn take_out(&mut self, link: usize) -> (PeerShard, Box<Link<SocketId>>) {
        let state = &mut self.links[link];
        (state.peer, state.link.take().expect("taken out once"))
    }

    pub(super) fn put_back(&mut self, number: usize, link: Box<Link<SocketId>>) {
        self.links[number].link = Some(link);
    }

    /// Sends a bootstrap message to shard 0 of `node`.
    pub(super) fn send_forming(&mut self, now: Time, node: NodeId, message: Forming) {
        let peer = PeerShard { node, shard: 0 };
        if let Some(state) = self.links.iter_mut().find(|state| state.peer == peer) {
            state.link.as_mut().expect("not taken out").send_forming(now, message);
        }
    }

    /// Has the links to `node` greet again as members, once both ends have formed.
    pub(super) fn regreet(&mut self, now: Time, node: NodeId) {
        for state in self.links.iter_mut().filter(|state| state.peer.node == node) {
            state.link.as_mut().expect("not taken out").regreet(now);
        }
    }

    pub(super) fn tick(&mut self, now: Time) {
        if self.deadline() > now {
            return;
        }
        for state in &mut self.links {
            state.link.as_mut().expect("not taken out").tick(now);
        }
        for incoming in &mut self.incoming {
            incoming.tick(now);
        }
        self.retire_disconnected(now);
    }

    /// When [`Peers::tick`] is due next.
    pub(super) fn deadline(&self) -> Time {
        let links = self.links.iter().filter_map(|state| state.link.as_ref()).map(|link| link.deadline());
        links.chain(self.incoming.iter().map(Incoming::deadline)).min().unwrap_or(Time::NEVER)
    }

    /// Turns the outputs of links and accepted connections into socket actions. Returns the shard's events.
    pub(super) fn carry_out(&mut self, now: Time, actions: &mut Vec<Action>) -> Vec<LinkEvent> {
        let mut events = Vec::new();
        self.check_greetings(now, actions, &mut events);
        for link in 0..self.links.len() {
            while let Some(output) = self.links[link].link.as_mut().and_then(|link| link.take_output()) {
                self.carry_out_output(link, now, output, actions, &mut events);
            }
        }
        events
    }

    /// Whether [`Peers::carry_out`] may have work.
    #[inline]
    pub(super) fn has_output(&self) -> bool {
        !self.incoming.is_empty()
            || self.links.iter().any(|state| state.link.as_ref().is_some_and(|link| link.has_output()))
    }

    fn carry_out_output(
        &mut self,
        link: usize,
        now: Time,
        output: Output<SocketId>,
        actions: &mut Vec<Action>,
        events: &mut Vec<LinkEvent>,
    ) {
        let state = &mut self.links[link];
        let peer = state.peer;
        match output {
            Output::Dial => {
                state.dialing = self.directory.address_book.candidate(peer, state.failures);
                match state.dialing {
                    Some(address) => actions.push(Action::Dial { dialer: Dialer::Link(link), address }),
                    None => state.link.as_mut().expect("not taken out").cannot_dial(now),
                }
            }
            Output::Send { socket, parts } => actions.push(Action::Send { socket, parts }),
            Output::Receive { socket, buffer, from } => {
                actions.push(Action::ReceiveInto { socket, buffer, from })
            }
            Output::Close { socket } => actions.push(Action::Close { socket }),
            Output::Established { peer: identity, forming: true, dialed } => {
                self.note_handshake(link, dialed);
                self.incarnations.retain(|(known, _)| *known != identity.node);
                self.incarnations.push((identity.node, identity.incarnation));
                events.push(LinkEvent::Forming { node: identity.node, incarnation: identity.incarnation });
            }
            Output::Established { peer: identity, forming: false, dialed } => {
                self.note_handshake(link, dialed);
                let state = &mut self.links[link];
                tracing::info!(node = %peer.node, shard = peer.shard, "peer is connected");
                self.directory.nodes.learn_client(identity.node, &identity.client_address);
                (state.up, state.was_up, state.heartbeat) = (true, true, Queued::Due);
                self.note_member_greeting(link, now, &identity);
                self.directory.nodes.set_connected(peer.node, (peer.shard, self.shard), true);
                self.directory.nodes.set_boot(peer.node, identity.boot);
                let has_restarted = self.heartbeats.connected(link, now, identity.boot);
                events.push(LinkEvent::Up { link, has_restarted });
            }
            Output::Refused { refused, by_us } => self.handle_refusal(link, now, (refused, by_us), events),
            Output::Unreached(lost) => {
                if lost == Lost::Closed && std::mem::take(&mut state.was_up) {
                    events.push(LinkEvent::Refuses { link });
                }
                let reason = match (lost, state.error.take()) {
                    (Lost::Closed, Some(error)) => error,
                    (Lost::Silent, _) => "no answer".to_owned(),
                    (lost, _) => lost.to_string(),
                };
                self.note_failed_dial(link, now, reason);
            }
            Output::Lost(lost) => {
                if lost.is_garbage() {
                    self.directory.metrics(self.shard).links_damaged_total.add(1);
                }
                tracing::info!(node = %peer.node, shard = peer.shard, "peer is gone: {lost}");
                (state.up, state.heartbeat) = (false, Queued::No);
                self.directory.nodes.set_connected(peer.node, (peer.shard, self.shard), false);
                (state.loaded, state.notes, state.round_trips) = Default::default();
                state.is_asked_to_hold = false;
                if peer.shard == 0 {
                    self.incarnations.retain(|(known, _)| *known != peer.node);
                }
                events.push(LinkEvent::Down { link });
            }
        }
    }

    fn handle_refusal(
        &mut self,
        link: usize,
        now: Time,
        (refused, by_us): (net::handshake::Refused, bool),
        events: &mut Vec<LinkEvent>,
    ) {
        let side = if by_us { "refusing the peer" } else { "the peer refuses us" };
        tracing::debug!(node = %self.peer(link).node, "{side}: {}", refused.reason);
        let PeerLink { peer, dialing, .. } = self.links[link];
        // A cluster that was copied to new addresses also tries its former ones, where the originals may run.
        if self.local.is_copy
            && refused.finds_copy(&self.local.identity)
            && dialing.is_some_and(|at| !self.directory.address_book.lists_elsewhere(peer, at))
        {
            self.refused_as_copy_since.get_or_insert(now);
        }
        if Refusal::is_news(refused.code) {
            self.note_failed_dial(link, now, format!("{side}: {}", refused.reason));
        }
        self.has_lost_disk |= !by_us && refused.finds_lost_disk(&self.local.identity);
        if !by_us && refused.ends_membership(&self.local.identity) {
            events.push(LinkEvent::NoMember { reason: refused.reason });
        } else if !by_us && refused.finds_doubled(&self.local.identity) {
            events.push(LinkEvent::Doubled { reason: refused.reason });
        }
    }

    /// Notes a completed handshake. `dialed`: this shard made the connection.
    fn note_handshake(&mut self, link: usize, dialed: bool) {
        let state = &mut self.links[link];
        state.failures = 0;
        state.is_unconfirmed = true;
        if let Some(address) = state.dialing.take().filter(|_| dialed) {
            self.directory.address_book.proven(state.peer, address);
            self.confirm_link(link);
        }
    }

    /// Notes that the peer of `link` has accepted this shard, and clears the link's reported trouble.
    pub(super) fn confirm_link(&mut self, link: usize) {
        let state = &mut self.links[link];
        if std::mem::take(&mut state.is_unconfirmed) {
            self.directory.address_book.is_well(state.peer.node, (state.peer.shard, self.shard));
        }
    }

    /// Notes a failed dial. The next one goes to another address of the peer, if it has one.
    fn note_failed_dial(&mut self, link: usize, now: Time, reason: String) {
        let state = &mut self.links[link];
        if matches!(state.role, link::Role::Retired { .. }) {
            return; // this shard has ended the link, and no later handshake would clear the trouble
        }
        state.failures += 1;
        let (node, shard_pair) = (state.peer.node, (state.peer.shard, self.shard));
        self.directory.address_book.failed(node, shard_pair, state.dialing.take(), reason);
        self.directory.address_book.look_again(now, node);
    }

    /// The incarnation of a node that is connected for bootstrap.
    pub(super) fn incarnation_of(&self, node: NodeId) -> Option<u64> {
        self.incarnations.iter().find(|(known, _)| *known == node).map(|(_, incarnation)| *incarnation)
    }

    pub(super) fn peer(&self, link: usize) -> PeerShard {
        self.links[link].peer
    }

    /// Whether `link` carries the messages of `group`.
    pub(super) fn carries(&self, link: usize, group: GroupId) -> bool {
        self.carries_group(&self.links[link], group)
    }
}
