//! The front of a node whose machine is a program's. It gives the changes of the shard's groups to their watchers, and serves
//! the client port: [clients that are no members](client::wire), and the [operators' tools](node::operators).

mod commands;
mod connection;
mod watches;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use client::link::hub::Hub;
use machine::call::changes::News;
use node::app::{Events, Fed, ReadSnapshots};
use node::base::io::{Action, Input};
use node::directory::Directory;
use node::request::{Offer, Outcome, Ticket};
use node::shard::front::{Front, Fronts, Host, StopAction, StoreRequest};
use raft::{GroupId, Time};
use runtime::SocketId;

use crate::link::{Hubs, applies, hub};
use commands::Asking;
use connection::PortClient;
use watches::Woken;

/// Makes the fronts of a node.
pub(crate) fn fronts(directory: &Directory) -> Fronts {
    let hubs: Hubs = (0..=directory.placement.groups).map(|_| Hub::default()).collect();
    let _the_first = directory.for_apps.set(Arc::new(hubs));
    // Without this a follower's watchers would hear of a change only with the next write or heartbeat.
    directory.has_remote_listeners.store(directory.machine.has_versions, Ordering::Relaxed);
    Arc::new(|settings| {
        let (directory, shard) = (Arc::clone(&settings.directory), settings.shard);
        let woken = Woken::new(Arc::clone(&directory.shard(shard).calls));
        let groups = directory.table().hosted_by(directory.placement, shard);
        let snapshots = groups
            .filter_map(|group| Some((group, Arc::clone(directory.machine.snapshots(group)?))))
            .collect();
        let asking = Asking::new(directory, shard, settings.options.deadline, woken);
        Box::new(Port {
            asking,
            snapshots,
            clients: BTreeMap::new(),
            touched: BTreeSet::new(),
            is_draining: false,
        })
    })
}

struct Port {
    asking: Asking,
    /// Those of the shard's groups.
    snapshots: Vec<(GroupId, Arc<ReadSnapshots>)>,
    /// By the slots of their sockets.
    clients: BTreeMap<u32, PortClient>,
    /// The clients that may have something to parse or to send.
    touched: BTreeSet<u32>,
    /// The node stops, and takes no further request.
    is_draining: bool,
}

impl Port {
    fn touch(&mut self, socket: SocketId) -> Option<&mut PortClient> {
        let client = self.clients.get_mut(&socket.slot()).filter(|client| client.socket == socket)?;
        self.touched.insert(socket.slot());
        Some(client)
    }

    fn close_where(&mut self, actions: &mut Vec<Action>, is_over: impl Fn(&PortClient) -> bool) {
        self.clients.retain(|_, client| {
            actions.extend(is_over(client).then_some(Action::Close { socket: client.socket }));
            !is_over(client)
        });
    }

    fn hubs(&self) -> impl Iterator<Item = (GroupId, &Hub)> {
        let Asking { directory, shard, .. } = &self.asking;
        directory
            .table()
            .hosted_by(directory.placement, *shard)
            .filter_map(|group| Some((group, hub(directory, group)?)))
    }
}

impl Front for Port {
    fn begin_turn(&mut self, now: Time) {
        self.asking.now = now;
    }

    fn has_socket(&self, socket: SocketId) -> bool {
        self.clients.get(&socket.slot()).is_some_and(|client| client.socket == socket)
    }

    fn handle_input(&mut self, input: Input, actions: &mut Vec<Action>) {
        match input {
            Input::ClientAccepted { socket, address, .. } => {
                let mut client = PortClient::new(socket, address, self.asking.now);
                if self.is_draining || self.clients.len() as u64 >= self.asking.directory.clients_max() {
                    client.dismiss("TRYAGAIN this node stops, or has as many clients as it takes");
                }
                self.asking.metrics().connections_total.add(1);
                self.clients.insert(socket.slot(), client);
                self.touch(socket);
            }
            Input::ClientData { socket, data } => {
                self.touch(socket).into_iter().for_each(|client| client.handle_data(&data))
            }
            Input::Sent { socket, .. } => {
                self.touch(socket).into_iter().for_each(|client| client.sending_bytes = 0)
            }
            Input::Ended { socket, orderly: true } => {
                self.touch(socket).into_iter().for_each(|client| client.has_ended = true)
            }
            Input::Ended { socket, .. } => {
                self.clients.remove(&socket.slot());
                actions.push(Action::Close { socket });
            }
            _ => {}
        }
    }

    fn gather_input(&mut self) -> bool {
        for slot in self.touched.iter().filter(|_| !self.is_draining) {
            self.clients.get_mut(slot).into_iter().for_each(|client| self.asking.parse(client));
        }
        !self.asking.requests.is_empty()
    }

    fn offer_requests(&mut self, dispatch: &mut dyn FnMut(&[Offer<'_>])) {
        dispatch(&node::request::offers(&self.asking.requests));
        self.asking.requests.clear();
    }

    fn take_store_request(&mut self) -> Option<StoreRequest> {
        self.asking.store_requests.pop_front()
    }

    fn send_messages(&mut self, host: &mut Host<'_>) {
        self.snapshots
            .iter()
            .filter(|(_, snapshots)| snapshots.take_visit())
            .for_each(|(group, _)| host.visit(*group));
    }

    fn tick(&mut self, actions: &mut Vec<Action>) {
        let (now, is_alone) = (self.asking.now, self.asking.directory.is_alone());
        self.close_where(actions, |client| client.is_overdue(now) || is_alone && client.is_greeted);
        self.asking.metrics().clients.set(self.clients.len() as u64);
        // A guest, a replica that has stopped, and a program's own wrapper of a machine tell no changes. Their watchers ask the leader.
        let silent = self.hubs().filter(|(group, _)| !applies(&self.asking.directory, *group));
        silent.for_each(|(_, hub)| hub.publish(&News { has_gap: true, entries: Vec::new() }));
    }

    fn handle_events(&mut self, _host: &mut Host<'_>, group: GroupId, events: Events) {
        if let Some((hub, news)) = hub(&self.asking.directory, group).zip(events.downcast_ref()) {
            hub.publish(news);
        }
    }

    /// Machines relay no events. So the watchers ask the leader for those of the time in which this node has become a holder.
    fn handle_fed(&mut self, _host: &mut Host<'_>, group: GroupId, _fed: Fed) {
        hub(&self.asking.directory, group)
            .into_iter()
            .for_each(|hub| hub.publish(&News { has_gap: true, entries: Vec::new() }));
    }

    fn handle_answer(
        &mut self,
        Ticket { socket, reply, purpose, .. }: Ticket,
        outcome: Outcome,
        bytes: Cow<'_, [u8]>,
    ) {
        self.touch(socket)
            .into_iter()
            .for_each(|client| client.handle_answer(reply, purpose, outcome, &bytes));
    }

    fn flush(&mut self, host: &mut Host<'_>) {
        for (socket, watch) in self.asking.woken.take() {
            self.touch(socket).into_iter().for_each(|client| client.watches.wake(watch));
        }
        self.touched.retain(|slot| {
            let Some(client) = self.clients.get_mut(slot) else { return false };
            let (socket, has_more) = (client.socket, client.can_parse() && !self.is_draining);
            if !client.flush(host.actions()) {
                self.clients.remove(slot);
                host.actions().push(Action::Close { socket });
            }
            has_more
        });
    }

    fn has_more(&self) -> bool {
        !self.touched.is_empty()
    }

    fn stop(&mut self, action: StopAction, actions: &mut Vec<Action>) -> bool {
        self.is_draining |= action == StopAction::Drain;
        let (is_draining, is_over) =
            (self.is_draining, matches!(action, StopAction::FinishClients | StopAction::Close));
        self.close_where(actions, |client| is_over || is_draining && !client.is_owed());
        !self.clients.is_empty()
    }

    fn owes_answers(&self) -> bool {
        self.clients.values().any(PortClient::is_owed)
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        self.hubs().for_each(|(_, hub)| hub.close());
        self.snapshots.iter().for_each(|(_, snapshots)| snapshots.close());
    }
}
