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
use client::map::Coordination;
use machine::call::changes::News;
use node::app::{Changes, Events, Fed, ReadSnapshots};
use node::base::io::{Action, Input};
use node::directory::{Directory, Lapse};
use node::members::Table;
use node::ordered::Chores;
use node::request::files::MOMENT_QUESTION;
use node::request::{Offer, Outcome, ReplyTo, Ticket};
use node::shard::front::{Front, Fronts, Host, StopAction, StoreRequest};
use node::transactions::StepId;
use raft::{GroupId, Time};
use runtime::SocketId;

use crate::link::{Hubs, applies, hub, hubs, is_guest};
use commands::Asking;
use connection::PortClient;
use watches::Woken;

/// Makes the fronts of a node.
pub(crate) fn fronts(directory: &Directory) -> Fronts {
    let _the_first = directory.for_apps.set(Arc::new(Hubs::new(directory.placement.groups)));
    // Without this a follower's watchers would hear of a change only with the next write or heartbeat.
    directory.has_remote_listeners.store(directory.machine.has_versions, Ordering::Relaxed);
    Arc::new(|settings| {
        let (directory, shard) = (Arc::clone(&settings.directory), settings.shard);
        let woken = Woken::new(Arc::clone(&directory.shard(shard).calls));
        let snapshots = snapshots_of(&directory, &directory.table(), shard);
        let asking =
            Asking::new(directory, shard, settings.options.deadline, woken, Coordination::new(settings));
        Box::new(Port {
            asking,
            snapshots,
            pushed: BTreeSet::new(),
            clients: BTreeMap::new(),
            touched: BTreeSet::new(),
            is_draining: false,
        })
    })
}

fn snapshots_of(directory: &Directory, table: &Table, shard: u16) -> Vec<(GroupId, Arc<ReadSnapshots>)> {
    let groups = table.hosted_by(directory.placement, shard);
    groups.filter_map(|group| Some((group, directory.machine.snapshots(group)?))).collect()
}

/// Has the watchers of a hub ask the leader.
fn publish_gap(hub: &Hub) {
    hub.publish(&News { has_gap: true, entries: Vec::new() });
}

struct Port {
    asking: Asking,
    /// Those of the shard's groups.
    snapshots: Vec<(GroupId, Arc<ReadSnapshots>)>,
    /// The groups whose leaders push their changes to this node.
    pushed: BTreeSet<GroupId>,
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

    /// Lets the commands that wait for the newest passwords be looked at again.
    fn wake_waiting(&mut self) {
        for (slot, client) in &mut self.clients {
            self.touched.extend(std::mem::take(&mut client.awaits_passwords).then_some(*slot));
        }
    }

    /// Has the leaders of a growing map push the changes that this node watches as a guest. Until they do,
    /// the watchers ask them at each tick, as do those of a replica that has stopped or is behind, and of a
    /// program's own wrapper of a machine.
    fn serve_watchers(&mut self) {
        let lapses = self.asking.directory.lapses();
        for (group, hub) in Vec::from_iter(self.hubs()) {
            let directory = &self.asking.directory;
            let wants_push = directory.has_growing_map.load(Ordering::Relaxed)
                && hub.is_watched()
                && is_guest(directory, group);
            directory.machine.set_watched(group, wants_push);
            if !wants_push {
                self.pushed.remove(&group);
            }
            let is_served = applies(directory, group) || self.pushed.contains(&group);
            if !is_served || lapses.get(&group) == Some(&Lapse::Behind) {
                publish_gap(&hub);
            }
        }
    }

    fn hubs(&self) -> impl Iterator<Item = (GroupId, Hub)> {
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
        self.asking.ranges.begin_turn(now);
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
            Input::Ended { socket, .. } | Input::SendFailed { socket } => {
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

    fn handle_question(&mut self, _host: &mut Host<'_>, question: &[u8], reply_to: ReplyTo) -> bool {
        if question == MOMENT_QUESTION && self.asking.directory.table().has_grown() {
            self.asking.ranges.take_moment(None, reply_to);
            return true;
        }
        self.asking.ranges.ask(question, reply_to)
    }

    fn offer_requests(&mut self, dispatch: &mut dyn FnMut(&[Offer<'_>])) {
        dispatch(&node::request::offers(&self.asking.requests));
        self.asking.requests.clear();
    }

    fn take_store_request(&mut self) -> Option<StoreRequest> {
        let of_moment = || self.asking.ranges.take_store_request().map(StoreRequest::Files);
        self.asking.store_requests.pop_front().or_else(of_moment)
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
        self.wake_waiting();
        for (slot, client) in self.clients.iter_mut().filter(|(_, client)| client.needs_sign_of_life()) {
            self.asking.show_life(client);
            self.touched.insert(*slot);
        }
        self.asking.metrics().clients.set(self.clients.len() as u64);
        self.serve_watchers();
    }

    fn review(&mut self, host: &mut Host<'_>) {
        self.asking.ranges.review(host);
    }

    fn handle_events(&mut self, host: &mut Host<'_>, group: GroupId, events: Events) {
        let Some(hub) = hub(&self.asking.directory, group) else { return };
        if let Some(news) = events.downcast_ref() {
            hub.publish(news);
        } else if let Ok((news, chores)) = events.downcast::<(News, Chores)>().map(|both| *both) {
            hub.publish(&news);
            self.asking.ranges.handle_chores(host, group, chores);
        }
    }

    /// The watchers ask the leader for the changes before these, unless those have been pushed too.
    fn handle_fed(&mut self, _host: &mut Host<'_>, group: GroupId, fed: Fed) {
        let Fed { has_gap, lacks_changes, changes, events } = fed;
        let entries = Option::<Vec<_>>::from_iter(events.iter().map(|(_, bytes)| News::decode_entry(bytes)));
        let goes_on = self.pushed.remove(&group) && changes == Changes::GoOn && !has_gap && !lacks_changes;
        self.pushed.extend((changes != Changes::Unwanted).then_some(group));
        runtime::mark!("growing.pushed", goes_on && !events.is_empty());
        // Changes may be missing amid those of a portion that does not go on.
        let entries = entries.filter(|_| goes_on || runtime::mutant!("growing.push_has_no_gap"));
        let news = News { has_gap: entries.is_none(), entries: entries.unwrap_or_default() };
        hub(&self.asking.directory, group).iter().for_each(|hub| hub.publish(&news));
    }

    /// The watchers find out that their keys have gone, also if this node has missed the cutover.
    fn handle_retired(&mut self, _host: &mut Host<'_>, group: GroupId) {
        let directory = &self.asking.directory;
        hubs(directory).and_then(|hubs| hubs.remove(group)).iter().for_each(publish_gap);
        directory.machine.forget(group);
        self.pushed.remove(&group);
    }

    fn adopt_setup(&mut self, host: &mut Host<'_>) {
        self.snapshots = snapshots_of(&self.asking.directory, host.table(), self.asking.shard);
        self.asking.ranges.follow_table(host);
        self.wake_waiting();
    }

    fn handle_answer(&mut self, ticket: Ticket, outcome: Outcome, bytes: Cow<'_, [u8]>) {
        if let Some(step) = StepId::of(ticket) {
            return self.asking.ranges.hear(step, outcome, bytes);
        }
        let Ticket { socket, reply, purpose, .. } = ticket;
        self.touch(socket)
            .into_iter()
            .for_each(|client| client.handle_answer(reply, purpose, outcome, &bytes));
    }

    fn flush(&mut self, host: &mut Host<'_>) {
        self.asking.ranges.advance(host, &mut self.asking.requests);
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
        !self.touched.is_empty() || !self.asking.requests.is_empty() || self.asking.ranges.has_more()
    }

    fn stop(&mut self, action: StopAction, actions: &mut Vec<Action>) -> bool {
        self.is_draining |= action == StopAction::Drain;
        let (is_draining, is_over) =
            (self.is_draining, matches!(action, StopAction::FinishClients | StopAction::Close));
        self.close_where(actions, |client| is_over || is_draining && !client.is_owed());
        !self.clients.is_empty()
    }

    fn owes_answers(&self) -> bool {
        self.clients.values().any(PortClient::is_owed) || self.asking.ranges.owes_answers()
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        self.hubs().for_each(|(_, hub)| hub.close());
        self.snapshots.iter().for_each(|(_, snapshots)| snapshots.close());
    }
}
