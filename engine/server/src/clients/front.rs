//! [`Clients`] as the front of a shard, and the messages between the fronts of a node.

use std::any::Any;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use raft::{GroupId, Time};
use redis::notice::Notice;
use redis::{Broadcast, ClientsAsk, ClusterView};
use runtime::SocketId;

use super::Clients;
use super::bodies::Requests;
use super::connection::spreading::Directive;
use super::messaging::broadcasts::Reach;
use super::messaging::notices::called_node;
use super::shared::Shared;
use super::transit::UnderWay;
use crate::setup::RedisSetup;
use crate::transactions::{Item, Output};
use node::app::{Events, Fed, SharedSetup};
use node::base::io::{Action, Input};
use node::directory::Lapse;
use node::request::files::MOMENT_QUESTION;
use node::request::{Offer, Outcome, ReplyTo, Ticket, offers};
use node::shard::front::{Front, Host, Protocol, StopAction, StoreRequest};
use node::transactions::Stale;

/// Redis's protocol, for the settings of a node.
pub fn protocol() -> Protocol {
    Protocol {
        setup: SharedSetup::new(RedisSetup::default()),
        fronts: |directory| {
            let shared = Arc::new(Shared::new(directory.placement.shards));
            directory.for_apps.get_or_init(|| Arc::clone(&shared.audience) as _);
            Arc::new(move |settings| Box::new(Clients::new(settings, Arc::clone(&shared))))
        },
    }
}

/// A message to the clients of another shard.
pub(super) enum Message {
    /// A request about its connections.
    Ask(ClientsAsk, ReplyTo),
    /// A broadcast, and how far that shard passes it on.
    Broadcast(Arc<Broadcast>, Reach, ReplyTo),
    /// The notices of a replica on the sender's shard.
    Notices(GroupId, Arc<[Notice]>),
    /// This node has missed a message that was published at this time.
    Missed(Time),
    /// Connections of this shard wait for the notices of the receiver's groups.
    CatchUp(u16, Vec<(GroupId, SocketId)>),
    /// The wait of each of these connections for one group is over, or cannot end because of a lapse.
    CaughtUp(Vec<(SocketId, Option<Lapse>)>),
    /// The subscriptions of the sender's shard have changed.
    Subscribed,
    /// Shard 0 has decided where connections go.
    Relocate(Directive),
    /// It follows a survey, and keeps connections from moving until the shard has had that.
    Surveyed(UnderWay),
    /// Requests of the sender's connections, for the transaction that all shards share.
    Handed(Vec<Item>),
    /// What has become of such requests.
    Carried(Vec<Output>),
}

impl Front for Clients {
    fn begin_turn(&mut self, now: Time) {
        self.connections.now = now;
    }

    fn has_socket(&self, socket: SocketId) -> bool {
        self.connections.find(socket).is_some()
    }

    fn handle_input(&mut self, input: Input, actions: &mut Vec<Action>) {
        let now = self.connections.now;
        match input {
            Input::ClientAccepted { socket, address, local_address } => {
                self.accept(now, socket, [address, local_address], actions)
            }
            Input::ClientRelocated { socket, state } => self.settle(socket, state, actions),
            Input::ClientData { socket, data } => self.on_data(socket, data),
            Input::Taken { socket, bytes } => self.on_taken(now, socket, bytes),
            Input::Sent { socket, parts } => self.on_sent(socket, parts),
            Input::Ended { socket, orderly } => self.on_ended(socket, orderly, actions),
            Input::SendFailed { socket } => self.on_gone(socket, actions),
            _ => unreachable!("the shard keeps the events of its peers"),
        }
    }

    fn gather_input(&mut self) -> bool {
        self.relocation.note_input();
        self.gather_arrivals()
    }

    fn handle_message(&mut self, host: &mut Host<'_>, message: Box<dyn Any + Send>) {
        match *message.downcast().expect("the fronts of a node are of one type") {
            Message::Ask(ask, reply_to) => self.answer_ask(host, &ask, reply_to),
            Message::Broadcast(what, reach, reply_to) => self.broadcast(host, &what, reach, reply_to),
            Message::Notices(group, notices) => self.on_notices(group, &notices),
            Message::Missed(published_at) => self.on_missed(published_at),
            Message::CatchUp(shard, wanted) => self.messaging.catch_ups.join(shard, wanted),
            Message::CaughtUp(ended) => self.on_caught_up(&ended),
            Message::Relocate(directive) => {
                self.follow_directive(&directive);
                self.review_bundling();
            }
            Message::Surveyed(under_way) => drop(under_way),
            Message::Handed(items) => self.take_handed(items),
            Message::Carried(outputs) => self.carry_out_for_transactions(host, outputs),
            Message::Subscribed => self.messaging.note_subscriptions(),
        }
    }

    fn handle_question(&mut self, host: &mut Host<'_>, question: &[u8], reply_to: ReplyTo) -> bool {
        if let ReplyTo::Handle { .. } = reply_to {
            let is_known = question == MOMENT_QUESTION && self.view.spans_groups();
            return is_known.then(|| self.cross_group.take_moment(None, reply_to)).is_some();
        }
        let question = self.on_stamps(host, question);
        if question.is_empty() || self.on_counts(question) {
            host.answer(reply_to, b"+");
            return true;
        }
        let Some(what) = Broadcast::decode(question) else { return false };
        self.broadcast(host, &Arc::new(what), Reach { shards: true, nodes: false }, reply_to);
        true
    }

    fn handle_part(&mut self, host: &mut Host<'_>, number: u64, answer: &[u8]) {
        self.on_answer_of_front(host, number, answer);
    }

    fn offer_requests(&mut self, dispatch: &mut dyn FnMut(&[Offer<'_>])) {
        let arrivals = self.parsing.take_gathered();
        let parsed = self.parse(&arrivals);
        {
            let (quoted, mut requests) = (parsed.quoted(), Requests::new());
            self.plan(self.connections.now, &parsed, &quoted, &mut requests);
            self.sampler.note(&requests);
            if self.has_groups {
                self.note_hosts(&requests);
                self.order_requests(&mut requests);
            }
            self.bundle_requests(&mut requests);
            self.messaging.catch_ups.queue_requests(&mut requests);
            dispatch(&offers(&requests));
        }
        if !arrivals.is_empty() {
            let used = parsed.into_used();
            self.keep_unparsed(arrivals, &used);
        }
    }

    fn take_store_request(&mut self) -> Option<StoreRequest> {
        self.store_requests.pop_front()
    }

    fn send_messages(&mut self, host: &mut Host<'_>) {
        if self.messaging.take_news() {
            self.tell_changed_counts(host);
        }
        if !self.connections.has_output() && !self.has_surveys() && self.messaging.queued().is_empty() {
            return;
        }
        for ask in self.connections.take_forwarded() {
            self.answer_ask(host, &ask, ReplyTo::Nobody);
            host.other_shards()
                .for_each(|shard| host.send(shard, Message::Ask(ask.clone(), ReplyTo::Nobody)));
        }
        self.send_broadcasts(host);
        self.begin_surveys(host);
    }

    fn tick(&mut self, actions: &mut Vec<Action>) {
        self.expire(self.connections.now, actions);
    }

    fn review(&mut self, host: &mut Host<'_>) {
        self.measure(self.connections.now);
        self.follow_seats();
        self.follow_returns();
        self.review_service(host);
        self.review_transactions(host);
        self.follow_table(host);
        self.follow_quorums();
        self.review_relocation(host);
        self.review_bundling();
        if self.directory.is_measured.load(std::sync::atomic::Ordering::Relaxed) {
            self.directory
                .shard(self.shard)
                .add_traffic(self.sampler.review(self.view.is_proxy() && host.orders_pipelines()));
        }
        self.review_messages(host);
    }

    fn handle_events(&mut self, host: &mut Host<'_>, group: GroupId, events: Events) {
        let notices: Vec<Notice> = *events.downcast().expect("only the key-value machine has events");
        if let Some(Notice::Calls(calls)) = notices.last() {
            self.calls.add(calls);
        }
        for node in notices.iter().filter_map(called_node).filter(|node| *node != self.directory.node) {
            host.tell_commit(group, |follower| follower == node);
        }
        // A node that applied these late would empty the caches that its clients have filled since, or count forgotten scripts.
        let is_for_all = |notice: &Notice| matches!(notice, Notice::Flushed { .. } | Notice::Scripts(_));
        if notices.iter().any(is_for_all) {
            host.tell_commit(group, |_| true);
        }
        for notice in &notices {
            if let Notice::Stale { id, groups, is_committed } = notice {
                // A retired group has had every commit, and answers no more.
                let mut groups = groups.clone();
                groups.retain(|other| !is_committed || !self.connections.table.is_retired(*other));
                self.cross_group
                    .transactions
                    .recover(group, Stale { id: *id, groups, is_committed: *is_committed });
            }
        }
        self.spread_notices(host, group, notices);
    }

    fn handle_fed(&mut self, host: &mut Host<'_>, group: GroupId, fed: Fed) {
        self.spread_notices(host, group, crate::relayed::decode_all(fed));
    }

    fn handle_retired(&mut self, host: &mut Host<'_>, group: GroupId) {
        self.on_retired(host, group);
    }

    fn handle_published(&mut self, host: &mut Host<'_>, message: &[u8]) {
        if let Some(what) = Broadcast::decode(message) {
            self.broadcast(host, &Arc::new(what), Reach::EVERYWHERE, ReplyTo::Nobody);
        }
    }

    fn adopt_setup(&mut self, host: &mut Host<'_>) {
        self.put_in_force(&host.setup().clone(), host.actions());
        if self.directory.access.is_settled() {
            self.review_provisional(self.connections.now, host.actions());
        }
        self.follow_table(host);
        self.confirm_setup(host);
    }

    fn handle_answer(&mut self, to: Ticket, outcome: Outcome, bytes: Cow<'_, [u8]>) {
        if self.has_groups && (to.is_ordered || to.is_step()) {
            return self.on_ordered_answer(to, outcome, bytes);
        }
        if outcome == Outcome::Done && self.on_short_answer(to, &bytes) {
            return;
        }
        if outcome == Outcome::Outdated
            && !matches!(to.purpose, node::request::Purpose::Bundle(_))
            && self.retry(Ticket { is_ordered: false, ..to }, outcome, &bytes)
        {
            return;
        }
        self.on_answer(to, outcome, bytes);
    }

    fn flush(&mut self, host: &mut Host<'_>) {
        if self.has_groups {
            self.advance_transactions(host);
        }
        if !self.messaging.catch_ups.is_idle() {
            self.advance_catch_ups(host);
        }
        self.record_answered(|| host.read_clock());
        self.advance_sync();
        if !self.savers.is_empty() {
            self.advance_saves();
        }
        if self.has_leavers() {
            self.send_off_leavers(host);
        }
        self.send_replies(self.connections.now, host.actions());
    }

    fn has_more(&self) -> bool {
        self.parsing.has_more()
            || self.bundling.has_more()
            || self.messaging.has_more()
            || self.connections.has_output()
            || self.cross_group.has_more
    }

    fn serving_shards(&self) -> Option<&[u16]> {
        self.relocation.serving()
    }

    fn prepare_stop(&mut self) -> Duration {
        self.hold_pops()
    }

    fn stop(&mut self, action: StopAction, actions: &mut Vec<Action>) -> bool {
        match action {
            StopAction::Begin => self.begin_stop(),
            StopAction::Drain => self.drain(),
            StopAction::Wait | StopAction::FailRequests => {}
            StopAction::FailReplies => self.fail_unanswered(),
            StopAction::FinishClients => self.finish_all(self.connections.now, actions),
            StopAction::Close => self.connections.indexes().for_each(|index| self.close(index, actions)),
        }
        self.connections.count() > 0
    }

    fn owes_answers(&self) -> bool {
        self.connections
            .iter()
            .any(|client| !client.has_sent_all() || client.can_parse() || client.reservation.is_waiting())
            || self.cross_group.is_coordinating()
    }

    fn check(&self) {
        self.check_connections();
        self.cross_group.order.check();
    }

    fn bounds(&self) -> Vec<(&'static str, usize, usize)> {
        self.queues()
    }

    fn leftovers(&self) -> Vec<(&'static str, usize)> {
        self.open_counts()
    }
}
