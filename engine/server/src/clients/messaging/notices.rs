//! Events for this shard's clients: the notices of this node's replicas, and broadcasts such as PUBLISH.

use std::collections::BTreeMap;
use std::sync::Arc;

use node::shard::front::Host;
use raft::{GroupId, NodeId};
use redis::channels::Sort;
use redis::notice::{Event, Notice};
use redis::waiting::News;
use runtime::SocketId;

use crate::clients::Clients;
use crate::clients::front::Message;
use node::directory::Directory;
use redis::{Broadcast, ClusterView, SubscriberCounts};

impl Clients {
    /// Passes the notices of a replica of `group` to the blocked, tracking and subscribed clients.
    pub(crate) fn on_notices(&mut self, group: GroupId, notices: &[Notice]) {
        let mut changed = BTreeMap::new();
        for notice in notices {
            match notice {
                Notice::Waiter(waiter, news) => self.blocking.on_news(&mut self.connections, *waiter, news),
                Notice::Restored => {
                    self.blocking.on_restored(&mut self.connections, group);
                    self.caches.invalidate_all(&mut self.connections, &self.view);
                    if self.may_have_events() {
                        self.dismiss(|client| client.session.hears_events());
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
                Notice::Emptied => _ = self.messaging.emptied.insert(group),
                Notice::AllChanged => self.caches.invalidate_all(&mut self.connections, &self.view),
                Notice::Scripts(scripts) if self.shard == 0 => {
                    self.shared.script_texts().note_stored(group, scripts.clone());
                }
                Notice::Calls(_) | Notice::Scripts(_) | Notice::Stale { .. } => {}
                Notice::Event(_) if self.messaging.channels.counts() == [0; 3] => {}
                Notice::Event(event) if self.messaging.event_order.lets_pass(event) => {
                    self.publish_event(event)
                }
                Notice::Event(event) => {
                    let due = self.messaging.event_order.add(event.clone(), self.connections.now);
                    due.iter().for_each(|event| self.publish_event(event));
                }
            }
        }
        self.caches.invalidate_keys(&mut self.connections, &self.view, &changed);
    }

    /// Gives a group's notices to the clients of this shard, and of each other one that they concern.
    pub(crate) fn spread_notices(&mut self, host: &mut Host<'_>, group: GroupId, mut notices: Vec<Notice>) {
        // Cluster clients subscribe at each master and expect an event once, so only the leader of its entry tells it.
        let is_proxy = self.view.is_proxy();
        notices.retain(|notice| {
            is_proxy || !matches!(notice, Notice::Event(event) if !host.has_led(group, event.term))
        });
        self.on_notices(group, &notices);
        notices.retain(|notice| is_proxy || !matches!(notice, Notice::Event(_)));
        let notices: Arc<[Notice]> = notices.into();
        for shard in host.other_shards() {
            if notices.iter().any(|notice| concerns(notice, &self.directory, shard)) {
                host.send(shard, Message::Notices(group, Arc::clone(&notices)));
            }
        }
    }

    /// Notes a group of this shard that a new table retires before it has had any key, unless that group has ended already.
    pub(crate) fn note_refounded(&mut self, table: &node::members::Table) {
        let Directory { placement, groups, .. } = &*self.directory;
        let is_here =
            |group: &GroupId| placement.shard_of(*group) == self.shard && groups.get(*group).is_some();
        self.messaging.emptied.extend(self.connections.table.refounded_in(table).filter(is_here));
    }

    /// Handles the end of a merged group, whose last notices this node may have missed.
    pub(crate) fn on_retired(&mut self, host: &mut Host<'_>, group: GroupId) {
        let is_refounded = self.connections.table.refounded_in(host.table()) == Some(group);
        if !self.messaging.emptied.remove(&group) && !is_refounded {
            self.spread_notices(host, group, vec![Notice::Restored]);
        }
    }

    pub(crate) fn publish_event(&mut self, Event { name, db, key, .. }: &Event) {
        for (channel, message) in self.view.setup().settings.events.messages(name, *db, key) {
            self.publish(Sort::Channel, &channel, message);
        }
    }

    /// Carries out a broadcast on this shard and returns the shard's part of the answer.
    pub(crate) fn on_broadcast(&mut self, broadcast: &Broadcast) -> SubscriberCounts {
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
        self.messaging.channels.answer(broadcast)
    }

    /// Sends a message to this shard's subscribers of `channel`, and counts them.
    fn publish(&mut self, sort: Sort, channel: &[u8], message: &[u8]) -> SubscriberCounts {
        let receivers = self.messaging.channels.receivers(sort, channel);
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
pub(crate) fn called_node(notice: &Notice) -> Option<NodeId> {
    let Notice::Waiter(waiter, News::Turn | News::Moved | News::Fenced(_)) = notice else { return None };
    u16::try_from(waiter.home.node).ok().map(NodeId).filter(|_| !runtime::mutant!("waiting.turn_told_late"))
}

/// Whether a replica's notice concerns the clients of another `shard` of this node.
pub(crate) fn concerns(notice: &Notice, directory: &Directory, shard: u16) -> bool {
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
