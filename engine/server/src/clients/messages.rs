//! Events for this shard's clients: the notices of this node's replicas, and broadcasts such as PUBLISH.

use std::collections::BTreeMap;

use raft::{GroupId, NodeId};
use redis::channels::Sort;
use redis::events::Events;
use redis::notice::{Event, Notice};
use redis::waiting::News;
use runtime::SocketId;

use super::Clients;
use node::directory::Directory;
use redis::{Broadcast, ClusterView, SubscriberCounts};

impl Clients {
    /// Passes the notices of a replica of `group` to the blocked, tracking and subscribed clients.
    pub(super) fn on_notices(&mut self, group: GroupId, notices: &[Notice]) {
        let mut changed = BTreeMap::new();
        for notice in notices {
            match notice {
                Notice::Waiter(waiter, news) => self.blocking.on_news(&mut self.connections, *waiter, news),
                Notice::Restored => {
                    self.blocking.on_restored(&mut self.connections, group);
                    self.caches.invalidate_all(&mut self.connections, &self.view);
                    if self.view.setup().settings.events != Events::default() {
                        self.on_missed(self.connections.now); // the skipped entries had events
                    }
                }
                Notice::Changed(key, writer) => {
                    let own = writer.filter(|(shard, _)| *shard == self.shard).map(|(_, socket)| socket);
                    let only = changed.entry(&key[..]).or_insert(own);
                    *only = only.filter(|_| *only == own);
                }
                Notice::Flushed { db, index } => {
                    let database = db.map_or("all".to_owned(), |db| db.to_string());
                    tracing::info!(%group, entry = index.0, %database, "a client has flushed a database");
                }
                Notice::Emptied => _ = self.emptied.insert(group),
                Notice::AllChanged => self.caches.invalidate_all(&mut self.connections, &self.view),
                Notice::Scripts(scripts) if self.shard == 0 => {
                    self.shared.script_texts().note_stored(group, scripts.clone());
                }
                Notice::Calls(_) | Notice::Scripts(_) | Notice::Stale { .. } => {}
                Notice::Event(_) if self.channels.counts() == [0; 3] => {}
                Notice::Event(event) if self.event_order.lets_pass(event) => self.publish_event(event),
                Notice::Event(event) => {
                    let due = self.event_order.add(event.clone(), self.connections.now);
                    due.iter().for_each(|event| self.publish_event(event));
                }
            }
        }
        self.caches.invalidate_keys(&mut self.connections, &self.view, &changed);
    }

    pub(super) fn publish_event(&mut self, Event { name, db, key, .. }: &Event) {
        for (channel, message) in self.view.setup().settings.events.messages(name, *db, key) {
            self.publish(Sort::Channel, &channel, message);
        }
    }

    /// Carries out a broadcast on this shard and returns the shard's part of the answer.
    pub(super) fn on_broadcast(&mut self, broadcast: &Broadcast) -> SubscriberCounts {
        match broadcast {
            Broadcast::Publish { sort, channel, message } => return self.publish(*sort, channel, message),
            Broadcast::Several(all, _) => {
                for one in all.iter().filter_map(|bytes| Broadcast::decode(bytes)) {
                    if matches!(one, Broadcast::Publish { .. } | Broadcast::Denied(_)) {
                        self.on_broadcast(&one);
                    }
                }
            }
            Broadcast::Pause { ms, holds_reads } => {
                self.pause.begin(&mut self.connections, *ms, *holds_reads)
            }
            Broadcast::FlushScripts { from }
                if self.shard == 0 && *from != u64::from(self.directory.node.0) =>
            {
                self.shared.script_texts().flush();
            }
            Broadcast::Invalidate { to, keys } => self.on_redirected(*to, keys.as_deref()),
            Broadcast::RedirectLost(to) => self.caches.lose_redirect(&mut self.connections, *to),
            Broadcast::Denied(denied) if self.shard == 0 => {
                self.shared.journal().note_denial(
                    &self.view.setup().settings,
                    self.view.unix_time(),
                    denied.clone(),
                    None,
                );
            }
            _ => {}
        }
        self.channels.answer(broadcast)
    }

    /// Sends a message to this shard's subscribers of `channel`, and counts them.
    fn publish(&mut self, sort: Sort, channel: &[u8], message: &[u8]) -> SubscriberCounts {
        let receivers = self.channels.receivers(sort, channel);
        let receivers: Vec<(Option<Vec<u8>>, SocketId)> =
            receivers.map(|(pattern, socket)| (pattern.map(<[u8]>::to_vec), socket)).collect();
        for (pattern, socket) in &receivers {
            let Some(index) = self.connections.find(*socket) else { continue };
            self.scratch.clear();
            let proto = self.connections[index].session.proto;
            redis::channels::message(sort, pattern.as_deref(), channel, message, proto, &mut self.scratch);
            self.connections.push_message(index, &self.scratch);
        }
        SubscriberCounts::received(receivers.len() as u64)
    }
}

/// The node of a waiter that is to try again. It learns so from its own replica.
pub(super) fn called_node(notice: &Notice) -> Option<NodeId> {
    let Notice::Waiter(waiter, News::Turn | News::Moved | News::Fenced(_)) = notice else { return None };
    u16::try_from(waiter.home.node).ok().map(NodeId).filter(|_| !runtime::mutant!("waiting.turn_told_late"))
}

/// Whether a replica's notice concerns the clients of another `shard` of this node.
pub(super) fn concerns(notice: &Notice, directory: &Directory, shard: u16) -> bool {
    let metrics = directory.metrics(shard);
    match notice {
        Notice::Waiter(waiter, _) => {
            (waiter.home.node, waiter.home.shard) == (directory.node.0.into(), shard)
        }
        Notice::Changed(..) | Notice::AllChanged => metrics.tracking_clients.get() > 0,
        Notice::Event(_) | Notice::Scripts(_) | Notice::Restored => true,
        Notice::Calls(_) | Notice::Stale { .. } | Notice::Emptied | Notice::Flushed { .. } => false,
    }
}
