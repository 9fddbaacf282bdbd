//! The set of links: to members, to nodes that were added, and to nodes that wait to be added.

use std::collections::{BTreeSet, VecDeque};

use net::handshake::Identity;
use net::link::{Link, PeerShard};
use raft::{NodeId, Time};

use super::Peers;
use super::link::{PeerLink, Queued, Role};
use super::outbox::Outbox;

/// The most unknown nodes with links. A cluster has no more members than this.
const UNKNOWN_NODES_MAX: usize = net::forming::MEMBERS_MAX;

/// An outbox sends fewer than 2 to the power of this many requests.
const OUTBOX_SHIFT: u32 = 40;

impl Peers {
    /// Makes or updates the link to a shard of a member. `shards` is its number of shards, or 0 if unknown.
    pub(in crate::shard) fn connect(&mut self, now: Time, peer: PeerShard, shards: u16) {
        self.ensure_link(now, peer, shards, Role::Member);
    }

    /// Dials a node that was added to the cluster and has not been connected yet.
    pub(in crate::shard) fn await_node(&mut self, now: Time, node: NodeId) {
        self.ensure_link(now, PeerShard { node, shard: 0 }, 0, Role::Awaited);
    }

    /// Makes the link for an unknown node that has dialed this one. `None`: there are too many, or the
    /// greeting is of this node itself or of an applicant's shard other than 0.
    pub(super) fn link_for_unknown(&mut self, now: Time, identity: &Identity) -> Option<usize> {
        let peer = PeerShard { node: identity.node, shard: identity.shard };
        let (role, shards) = match identity.cluster_id.is_formed() {
            true => (Role::UnknownMember, identity.shard_count),
            false => (Role::Applicant, 0),
        };
        let unknown = self.links.iter().filter(|state| state.is_unknown());
        let mut nodes: Vec<NodeId> = unknown.map(|state| state.peer.node).collect();
        nodes.sort_unstable();
        nodes.dedup();
        let has_room = nodes.len() < UNKNOWN_NODES_MAX || nodes.contains(&peer.node);
        if peer.node == self.directory.node || (role == Role::Applicant && peer.shard != 0) || !has_room {
            return None;
        }
        Some(self.ensure_link(now, peer, shards, role))
    }

    /// Notes that the peer of `link` greeted as a member. A node that is still awaited has joined while this
    /// one was down. Its link must carry groups, because it may lead group 0.
    pub(super) fn note_member_greeting(&mut self, link: usize, now: Time, peer: &Identity) {
        self.introduce(link);
        let state = &mut self.links[link];
        if state.role == Role::Awaited && !runtime::mutant!("links.awaited_stays_mute") {
            state.set_role(now, peer.shard_count, Role::UnknownMember);
        }
    }

    fn ensure_link(&mut self, now: Time, peer: PeerShard, shards: u16, role: Role) -> usize {
        if let Some(at) = self.links.iter().position(|state| state.peer == peer) {
            self.links[at].set_role(now, shards, role);
            return at;
        }
        let state = self.new_link(now, peer, shards, role);
        match self.links.iter().position(|state| state.is_free(now)) {
            Some(at) => {
                self.heartbeats.forget(at);
                self.links[at] = state;
                at
            }
            None => {
                self.links.push(state);
                self.links.len() - 1
            }
        }
    }

    fn new_link(&mut self, now: Time, peer: PeerShard, shards: u16, role: Role) -> PeerLink {
        let seed = self.seed ^ (u64::from(peer.node.0) << 32) ^ u64::from(peer.shard);
        let settings = net::link::Settings { seed, ..net::link::Settings::default() };
        let mut link = Link::new(now, self.directory.node, peer, settings);
        if matches!(role, Role::Applicant | Role::UnknownMember) {
            link.stop(now);
        }
        // The first sequence number differs between starts, by the seed, and between the outboxes of a start.
        self.outboxes += 1;
        let mut start = self.seed >> 2; // older frames use the highest bit
        runtime::mutant!("request.numbers_repeat" => start = 0);
        let ceiling = crate::options::budget::unread_bytes_ceiling(self.reply_bytes_max);
        let outbox = Outbox::new(start ^ (self.outboxes << OUTBOX_SHIFT), ceiling);
        PeerLink {
            peer,
            dialing: None,
            failures: 0,
            error: None,
            is_unconfirmed: false,
            role,
            shards,
            heartbeat: Queued::No,
            link: Some(Box::new(link)),
            outbox,
            notes: Vec::new(),
            is_asked_to_hold: false,
            heard: self.heard_before_start(peer.node),
            round_trips: Default::default(),
            pending: Vec::new(),
            is_pending: Vec::new(),
            loaded: VecDeque::new(),
            up: false,
            was_up: false,
        }
    }

    /// Follows a change of members: retires the links to other nodes, and closes connections to other
    /// incarnations of members. Links to awaited nodes stay if `is_wanted` says so.
    pub(in crate::shard) fn retire(&mut self, now: Time, is_wanted: impl Fn(NodeId) -> bool) {
        let Peers { links, local, heartbeats, directory, shard, .. } = self;
        for (number, state) in links.iter_mut().enumerate() {
            let link = state.link.as_mut().expect("not taken out");
            match (state.role, local.directory.node(state.peer.node)) {
                (Role::Retired { .. }, _) => {}
                (_, Some(known)) => link.keep_only(now, known.incarnation),
                (Role::Applicant, None) => {}
                (Role::Awaited | Role::UnknownMember, None) if is_wanted(state.peer.node) => {}
                // An unknown member dials again if its list of members is still newer.
                (Role::Member | Role::Awaited | Role::UnknownMember, None) => {
                    link.stop(now);
                    heartbeats.forget(number);
                    directory.address_book.is_well(state.peer.node, (state.peer.shard, *shard));
                    state.role = Role::Retired { since: now };
                }
            }
        }
    }

    /// Has the links to a member with `shards` be those to the `wanted` ones. True: that number is new.
    pub(in crate::shard) fn keep_links(
        &mut self,
        now: Time,
        node: NodeId,
        shards: u16,
        wanted: &BTreeSet<u16>,
    ) -> bool {
        let Peers { links, heartbeats, directory, shard, .. } = self;
        let is_to_member = |state: &PeerLink| state.peer.node == node && state.role == Role::Member;
        let mut is_new = false;
        for (number, state) in links.iter_mut().enumerate().filter(|(_, state)| is_to_member(state)) {
            is_new |= ![0, shards].contains(&state.shards);
            // The other end has no such link after its next start, and would count as missing.
            if !wanted.contains(&state.peer.shard) {
                state.link.as_mut().expect("not taken out").stop(now);
                heartbeats.forget(number);
                directory.address_book.is_well(node, (state.peer.shard, *shard));
                state.role = Role::Retired { since: now };
            }
        }
        wanted.iter().for_each(|shard| self.connect(now, PeerShard { node, shard: *shard }, shards));
        is_new
    }

    /// Retires the links of unknown nodes that have disconnected.
    pub(super) fn retire_disconnected(&mut self, now: Time) {
        for state in &mut self.links {
            let connected = state.link.as_ref().is_some_and(|link| link.socket().is_some());
            if state.is_unknown() && !connected {
                state.role = Role::Retired { since: now };
            }
        }
    }
}
