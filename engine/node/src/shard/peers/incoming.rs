//! Connections accepted on the peer port, until their greeting is checked.

use net::handshake::{Identity, Kind, Refusal};
use net::link::{Contest, Incoming, IncomingOutput, PeerShard, Rejection};
use raft::{GroupId, Time};
use runtime::{BufferMut, SocketId};

use super::link::PeerLink;
use super::{LinkEvent, Peers};
use crate::base::io::Action;
use crate::directory::claim::Claimant;

/// The most accepted connections that have not greeted yet: more than all shards of all peers need.
/// Further ones are closed, and peers dial again.
const INCOMING_MAX: usize = 256;

impl Peers {
    /// Takes a connection accepted on the peer port.
    pub(in crate::shard) fn accept(&mut self, now: Time, socket: SocketId, actions: &mut Vec<Action>) {
        if self.incoming.len() >= INCOMING_MAX {
            actions.push(Action::Close { socket });
            return;
        }
        self.incoming.push(Incoming::new(now, socket, &net::link::Settings::default()));
    }

    /// Takes bytes of a connection whose greeting is not checked yet.
    /// The buffer comes back if `socket` is not one.
    pub(super) fn handle_incoming(
        &mut self,
        socket: SocketId,
        buffer: BufferMut,
        filled: usize,
    ) -> Result<(), BufferMut> {
        let Some(incoming) = self.incoming.iter_mut().find(|incoming| incoming.socket() == socket) else {
            return Err(buffer);
        };
        incoming.received(buffer, filled, &self.local);
        Ok(())
    }

    /// Gives connections with a valid greeting to their links, and closes the others.
    pub(super) fn check_greetings(
        &mut self,
        now: Time,
        actions: &mut Vec<Action>,
        events: &mut Vec<LinkEvent>,
    ) {
        let mut at = 0;
        while at < self.incoming.len() {
            let socket = self.incoming[at].socket();
            let mut done = false;
            while let Some(output) = self.incoming[at].take_output() {
                match output {
                    IncomingOutput::Receive { buffer, from } => {
                        actions.push(Action::ReceiveInto { socket, buffer, from })
                    }
                    IncomingOutput::SendThenClose { parts } => actions.push(Action::Send { socket, parts }),
                    IncomingOutput::Close => {
                        actions.push(Action::Close { socket });
                        done = true;
                    }
                    IncomingOutput::Joins(request) => events.push(LinkEvent::Join { socket, request }),
                    IncomingOutput::Rejected(rejection) => self.report_rejection(now, &rejection),
                    IncomingOutput::Greeted(greeted) if self.is_stranger(&greeted.hello.caller) => {
                        self.directory.note_claim(Claimant::of(&greeted.hello.caller));
                        self.incoming[at].sent_or_closed();
                    }
                    IncomingOutput::Greeted(greeted) if greeted.hello.kind == Kind::Snapshot => {
                        done = true;
                        events.push(LinkEvent::Snapshot(Box::new(greeted)));
                    }
                    IncomingOutput::Greeted(greeted) => {
                        let link = self.link_for(now, &greeted.hello.caller);
                        // Without a link, as in an undecided contest, the peer dials again.
                        let contested = link.map(|number| {
                            let link = self.links[number].link.as_mut().expect("not taken out");
                            (link.contest(now, &greeted.hello.caller), number, link)
                        });
                        match contested {
                            Some((Contest::Unopposed, number, link)) => {
                                done = true;
                                // A member has found this process at the address of its node.
                                let is_called = greeted.hello.kind == Kind::Raft
                                    && greeted.hello.caller.cluster_id.is_formed();
                                link.adopt(now, greeted, &self.local);
                                if is_called {
                                    self.replace_original();
                                }
                                events.push(LinkEvent::Read { link: number });
                            }
                            Some((Contest::Lost, ..)) => {
                                let refusal = Refusal::Doubled(greeted.hello.caller.node);
                                self.incoming[at].refuse(refusal, greeted.hello, &self.local);
                            }
                            Some((Contest::Undecided, ..)) | None => self.incoming[at].sent_or_closed(),
                        }
                    }
                }
            }
            if done {
                self.incoming.swap_remove(at);
            } else {
                at += 1;
            }
        }
    }

    /// Logs and counts a rejected connection.
    fn report_rejection(&mut self, now: Time, rejection: &Rejection) {
        match rejection {
            // It has only asked for this node's cluster.
            Rejection::Refused { hello, .. } if hello.wanted.0 == 0 => return,
            Rejection::Refused { hello, .. }
                if hello.wanted == self.directory.node
                    && hello.caller.cluster_id.is_formed()
                    && hello.caller.cluster_id.0 != self.directory.nodes.cluster() =>
            {
                self.directory.note_claim(Claimant::of(&hello.caller));
            }
            Rejection::Refused { refusal, .. } if !Refusal::is_news(refusal.code()) => {
                return tracing::debug!("turned a caller on the peer port away: {refusal}");
            }
            Rejection::NotAHello(_) | Rejection::NoHello => {
                self.directory.metrics(self.shard).links_damaged_total.add(1);
            }
            _ => {}
        }
        let Some(suppressed) = self.log_budget.allow(now) else { return };
        match rejection {
            // A greeting names the caller's level, and does not tell whether its release supports a higher one.
            Rejection::Refused { refusal: Refusal::Version { oldest, theirs, .. }, .. }
                if theirs < oldest =>
            {
                tracing::info!(
                    suppressed,
                    "turned a caller of feature level {theirs} away: it calls again at level {oldest}, unless its release is too old"
                );
            }
            _ => tracing::warn!(suppressed, "turned a caller on the peer port away: {rejection}"),
        }
    }

    /// The link for an accepted greeting.
    /// An unknown node gets a new one: it waits to be added, or was added while this node was down.
    fn link_for(&mut self, now: Time, identity: &Identity) -> Option<usize> {
        let peer = PeerShard { node: identity.node, shard: identity.shard };
        let known = self.links.iter().position(|state| state.peer == peer && !state.is_retired());
        let is_member = self.local.directory.node(identity.node).is_some();
        if known.is_some() || (is_member && identity.cluster_id.is_formed()) {
            return known;
        }
        self.link_for_unknown(now, identity)
    }

    /// Whether a caller greets as a member, while this node is [lone](Peers::is_lone) and does not know it.
    fn is_stranger(&self, caller: &Identity) -> bool {
        let has_link =
            |state: &PeerLink| state.peer.node == caller.node && !state.is_retired() && !state.is_unknown();
        caller.cluster_id.is_formed()
            && self.local.directory.node(caller.node).is_none()
            && !self.links.iter().any(has_link)
            && self.is_lone()
    }

    /// Whether this node is a cluster by itself, or about to found one. It has then added every member
    /// itself. An unknown one shows that this node is not what it was, and its messages could harm that
    /// member's groups.
    fn is_lone(&self) -> bool {
        let own = self.directory.node;
        if !self.local.identity.cluster_id.is_formed() {
            return self.directory.address_book.listed().len() == 1;
        }
        let members = self.directory.groups.members(GroupId(0));
        members.config.voters.iter().chain(&members.config.outgoing).all(|voter| *voter == own)
            && !self.data_dir.has_peers()
    }
}
