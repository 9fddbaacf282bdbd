//! Puts the notices of a connection in order with its commands. A node learns of a write later than the
//! leader acknowledges it, and much later after a start.
//!
//! A *catch-up* of a group ends when this node's clients have had the notices of all writes that the group
//! had acknowledged when the catch-up began.
//!
//! | what waits | for which groups | so that |
//! |---|---|---|
//! | a subscription to keyspace events, and CLIENT TRACKING | all | the client hears of no earlier write |
//! | the PING of such a client | all | its reply follows the notices of all earlier writes |
//! | the reply to a tracking client's request | those of its cache | the cache has nothing older than it |
//!
//! The group's shard asks the leader where its log ends, and waits until that entry is delivered. A read
//! travels with the question, and proves that the leader still leads. The end reaches the connection's shard
//! through the same mailbox as the notices, and so behind them. One catch-up serves all connections that wait
//! for it.
//!
//! A write over several groups is acknowledged before its Commits, which bring its notices. So the question
//! is repeated until the log has the outcomes of the transactions that the first answer found prepared.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use net::level::{Feature, Level};
use raft::{GroupId, Term, Time};
use redis::channels::Sort;
use redis::events::Events;
use redis::{ClusterView, Command, Login};
use runtime::SocketId;

use crate::clients::Clients;
use crate::clients::bodies::{RequestBody, Requests};
use crate::clients::front::Message;
use node::app::Writer;
use node::directory::Lapse;
use node::request::control::{Control, WritesEnd};
use node::request::{Kind, Outcome, Purpose, ReplyTo, RequestHead, Ticket};
use node::shard::front::Host;

const OUTCOMES: Feature = Feature { what: "waiting for prepared transactions", needs: Level(5) };

/// The pause before a leader is asked again after a failure.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The pause before a leader is asked again about a prepared transaction.
const REPEAT_AFTER: Duration = Duration::from_millis(2);

/// The catch-ups of a shard's groups, and the wishes of its connections.
#[derive(Default)]
pub(crate) struct CatchUps {
    /// The connections of this shard that are still to be reported to the shards of their groups.
    wanted: Vec<(GroupId, SocketId)>,
    open: BTreeMap<GroupId, CatchUp>,
    /// The requests for the next turn.
    requests: Requests<'static>,
    /// The number of the last question.
    asked: u64,
    /// The next turn has requests, messages or a poll to send.
    pub(crate) has_more: bool,
}

/// The catch-up of one group.
#[derive(Default)]
struct CatchUp {
    /// The connections that it serves, and those that came after its question.
    served: Vec<Writer>,
    later: Vec<Writer>,
    question: Option<Question>,
    asks_at: Time,
    /// The group has stopped, so it acknowledges no write.
    has_stopped: bool,
}

/// A read and a request for the end of the log. Their tickets have `number` and the number after it.
struct Question {
    number: u64,
    /// The answers count only within this term: both must come from one leader, whose entries may not last.
    term: Term,
    is_confirmed: bool,
    end: Option<WritesEnd>,
}

impl CatchUps {
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        !self.has_more && self.wanted.is_empty() && self.open.is_empty()
    }

    /// The number of groups that connections wait for.
    pub(crate) fn len(&self) -> usize {
        self.wanted.len() + self.open.len()
    }

    /// Registers a connection's wait for groups, and returns their number.
    fn want(&mut self, socket: SocketId, groups: impl Iterator<Item = GroupId>) -> usize {
        let before = self.wanted.len();
        self.wanted.extend(groups.map(|group| (group, socket)));
        self.has_more = true;
        self.wanted.len() - before
    }

    /// Adds the connections of a shard to the next catch-ups of this shard's groups.
    pub(crate) fn join(&mut self, shard: u16, wanted: Vec<(GroupId, SocketId)>) {
        for (group, socket) in wanted {
            self.open.entry(group).or_default().later.push((shard, socket));
        }
    }

    /// Moves the questions into this turn's requests.
    #[inline]
    pub(crate) fn queue_requests(&mut self, requests: &mut Requests<'_>) {
        if !self.requests.is_empty() {
            requests.extend(std::mem::take(&mut self.requests));
        }
    }

    /// Handles the answer to one of the two requests of a question.
    #[cold]
    fn on_answer(&mut self, now: Time, (group, number): (GroupId, u64), outcome: Outcome, bytes: &[u8]) {
        let answer = (outcome == Outcome::Done).then_some(bytes);
        let Some(catch_up) = self.open.get_mut(&group) else { return };
        let Some(question) = &mut catch_up.question else { return };
        match (number.checked_sub(question.number), answer, answer.and_then(WritesEnd::decode)) {
            (Some(0), Some(_), _) => question.is_confirmed = true,
            (Some(1), _, Some(end)) => (question.end, catch_up.asks_at) = (Some(end), now + REPEAT_AFTER),
            (Some(_), ..) => {
                (catch_up.question, catch_up.asks_at) = (None, now + RETRY_AFTER);
                catch_up.has_stopped = outcome == Outcome::Stopped;
            }
            (None, ..) => {}
        }
    }

    /// Asks the questions that are due, and takes out the connections whose wait is over. A catch-up of a
    /// group with a lapse cannot end, so its connections come with that lapse.
    fn advance(&mut self, host: &mut Host<'_>, now: Time, deadline: Time) -> Vec<(Writer, Option<Lapse>)> {
        let (lapses, mut ended) = (host.directory().lapses(), Vec::new());
        // Without the entries of group 0 the node would not learn that keys have moved to a new group.
        let of_members = lapses.get(&GroupId(0)).copied().filter(|lapse| *lapse != Lapse::NoQuorum);
        let awaits_outcomes =
            host.directory().allows(&OUTCOMES).is_ok() && !runtime::mutant!("notices.commit_overtaken");
        let ask_end = if awaits_outcomes { Control::WritesEnd(u64::MAX) } else { Control::Fence };
        self.open.retain(|&group, catch_up| {
            let lapse = lapses.get(&group).copied().or(of_members);
            if lapse.is_some() || catch_up.has_stopped || host.table().is_retired(group) {
                ended.extend(catch_up.served.iter().chain(&catch_up.later).map(|client| (*client, lapse)));
                return false;
            }
            let term = host.directory().groups.term(group);
            catch_up.question.take_if(|question| question.term != term);
            if let Some(question) = &mut catch_up.question
                && let Some(WritesEnd::BehindGrant(grant)) = question.end
            {
                if catch_up.asks_at <= now {
                    (question.end, self.has_more) = (None, true);
                    let again = Control::WritesEnd(grant);
                    self.requests.push(end_request(group, question.number, again, deadline));
                } else {
                    host.wake_by(catch_up.asks_at);
                }
            }
            if let Some(Question { is_confirmed: true, end: Some(WritesEnd::At(end)), .. }) =
                catch_up.question
            {
                if host.delivered(group) < Some(end) {
                    self.has_more |= host.hasten_delivery(group);
                    return true;
                }
                ended.extend(catch_up.served.drain(..).map(|client| (client, None)));
                (catch_up.question, catch_up.asks_at) = (None, now);
            }
            if catch_up.question.is_none() && catch_up.asks_at <= now {
                catch_up.served.append(&mut catch_up.later);
                if catch_up.served.is_empty() {
                    return false;
                }
                (self.asked, self.has_more) = (self.asked + 2, true);
                catch_up.question =
                    Some(Question { number: self.asked, term, is_confirmed: false, end: None });
                let read = RequestBody::Command(Command::Answer { reply: b"+OK\r\n" });
                self.requests.push((head(group, Kind::Read, self.asked, deadline), read));
                self.requests.push(end_request(group, self.asked, ask_end, deadline));
            }
            true
        });
        ended
    }
}

fn head(group: GroupId, kind: Kind, number: u64, deadline: Time) -> RequestHead {
    let ticket = Ticket::new(SocketId::NONE, number, Purpose::CatchUp(group));
    RequestHead::new(group, kind, ReplyTo::Client(ticket), deadline)
}

/// The second request of the question `number`.
fn end_request(
    group: GroupId,
    number: u64,
    ask: Control,
    deadline: Time,
) -> (RequestHead, RequestBody<'static>) {
    (head(group, Kind::Control, number + 1, deadline), RequestBody::Owned(ask.encode()))
}

/// A command that may have to wait for a catch-up.
#[derive(Clone, Copy)]
enum Ordered {
    Ping,
    Subscribe(Sort),
    Tracking,
}

impl Ordered {
    #[inline]
    fn of(words: &[&[u8]]) -> Option<Ordered> {
        let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        match *words {
            [name, ..] if is(name, "ping") => Some(Ordered::Ping),
            [name, _, ..] if is(name, "subscribe") => Some(Ordered::Subscribe(Sort::Channel)),
            [name, _, ..] if is(name, "psubscribe") => Some(Ordered::Subscribe(Sort::Pattern)),
            [name, what, how, ..] if is(name, "client") && is(what, "tracking") && is(how, "on") => {
                Some(Ordered::Tracking)
            }
            _ => None,
        }
    }
}

impl Clients {
    /// Whether the groups may have keyspace events. After a start the node may not know the newest setting
    /// yet.
    pub(crate) fn may_have_events(&self) -> bool {
        self.view.setup().settings.events != Events::default() || !self.directory.access.is_settled()
    }

    /// Holds the command at offset `start` of this turn's arrival for a catch-up, if it needs one. Returns
    /// whether it waits.
    #[inline]
    pub(crate) fn holds_for_notices(&mut self, index: usize, words: &[&[u8]], start: usize) -> bool {
        Ordered::of(words).is_some_and(|command| self.hold_ordered(index, (command, &words[1..]), start))
    }

    #[inline(never)]
    fn hold_ordered(&mut self, index: usize, (command, args): (Ordered, &[&[u8]]), start: usize) -> bool {
        let (has_events, client) = (self.may_have_events(), &mut self.connections[index]);
        let session = &client.session;
        let needs_notices = match command {
            Ordered::Ping => session.tracking.is_some() || has_events && session.hears_events(),
            Ordered::Subscribe(sort) => has_events && args.iter().any(|name| sort.may_bring_events(name)),
            Ordered::Tracking => true,
        };
        let is_served = session.login != Login::Missing && !session.is_sentinel;
        if let Some(pass) = client.notice_wait.take_pass() {
            return pass.lapse.is_some_and(|lapse| self.pass_with_lapse(index, (command, args), lapse));
        }
        if !(needs_notices && is_served) || runtime::mutant!("notices.command_overtakes") {
            return false;
        }
        if client.replies.is_empty() && !client.notice_wait.has_requests() {
            let groups = self.messaging.catch_ups.want(client.socket, self.view.ranges.all());
            client.notice_wait.hold_command(groups, None);
        } else {
            client.await_replies(); // its own writes count among the earlier ones
        }
        client.rewind(start);
        true
    }

    /// Handles a command whose catch-up has met a lapse. Returns whether the command is dropped.
    ///
    /// A listener to all keys gets its confirmation, and is dismissed before any old notice. A client that
    /// tracks the keys it reads has nothing to miss yet. A PONG would claim that all notices have come.
    fn pass_with_lapse(&mut self, index: usize, (command, args): (Ordered, &[&[u8]]), lapse: Lapse) -> bool {
        let is_dismissed = match command {
            Ordered::Ping => lapse != Lapse::NoQuorum,
            Ordered::Subscribe(_) => true,
            Ordered::Tracking => args.iter().any(|word| word.eq_ignore_ascii_case(b"bcast")),
        };
        if is_dismissed {
            let socket = self.connections[index].socket;
            self.dismiss_listeners(|client| client.socket == socket);
        }
        is_dismissed && matches!(command, Ordered::Ping)
    }

    /// Records the requests that a tracking client's command has made.
    #[cold]
    pub(crate) fn note_tracked_requests(
        &mut self,
        index: usize,
        requests: &[(RequestHead, RequestBody<'_>)],
    ) {
        let table_version = self.connections.table.version;
        let client = &mut self.connections[index];
        let has_prefixes = client.session.tracking.as_ref().is_some_and(|it| !it.prefixes.is_empty());
        for (head, _) in requests {
            if let Some(to) = head.reply_to.ticket()
                && to.socket == client.socket
                && matches!(to.purpose, Purpose::Whole(_) | Purpose::Part(_))
            {
                client.notice_wait.add_request(to.reply);
                let group = if has_prefixes { net::steps::ACROSS } else { head.group };
                client.notice_wait.add_cached(group, table_version);
            }
        }
    }

    /// Holds the replies to a tracking client's answered requests for the invalidations of all earlier
    /// writes. A reply can show such a write, and the client would go on to read an older cached value.
    #[cold]
    pub(crate) fn hold_for_invalidations(&mut self, index: usize) {
        let table_version = self.connections.table.version;
        let client = &mut self.connections[index];
        if client.notice_wait.take_answered(client.replies.first())
            && !client.is_dismissed()
            && !runtime::mutant!("notices.write_overtakes")
        {
            let cached = client.notice_wait.cached(table_version).groups(self.view.ranges.all());
            let groups = self.messaging.catch_ups.want(client.socket, cached);
            client.notice_wait.hold_replies(groups);
        }
    }

    /// Reports this shard's waiting connections to the shards of their groups, and advances the catch-ups
    /// here.
    #[inline(never)]
    pub(crate) fn advance_catch_ups(&mut self, host: &mut Host<'_>) {
        let (now, deadline) = (self.connections.now, self.connections.deadline());
        let catch_ups = &mut self.messaging.catch_ups;
        catch_ups.has_more = false;
        let mut wanted = BTreeMap::<u16, Vec<_>>::new();
        for (group, socket) in std::mem::take(&mut catch_ups.wanted) {
            wanted.entry(self.directory.placement.shard_of(group)).or_default().push((group, socket));
        }
        for (shard, wanted) in wanted {
            if shard == self.shard {
                catch_ups.join(shard, wanted);
            } else if host.other_shards().any(|running| running == shard) {
                host.send(shard, Message::CatchUp(self.shard, wanted));
                catch_ups.has_more = true;
            } else {
                catch_ups.wanted.extend(wanted);
            }
        }
        let mut ended = BTreeMap::<u16, Vec<_>>::new();
        for ((shard, socket), lapse) in catch_ups.advance(host, now, deadline) {
            ended.entry(shard).or_default().push((socket, lapse));
        }
        for (shard, ended) in ended {
            if shard == self.shard {
                self.on_caught_up(&ended);
            } else {
                host.send(shard, Message::CaughtUp(ended));
                self.messaging.catch_ups.has_more = true;
            }
        }
    }

    /// Ends the wait of some connections for one group each. A client caches no key of a group without a
    /// quorum. After any other lapse it would miss invalidations, and is dismissed behind its held replies.
    pub(crate) fn on_caught_up(&mut self, ended: &[(SocketId, Option<Lapse>)]) {
        let mut failed = HashSet::<SocketId>::new();
        for &(socket, lapse) in ended {
            if let Some(client) = self.connections.touch_socket(socket) {
                let has_failed = matches!(lapse, Some(Lapse::Behind | Lapse::NoLeader));
                failed.extend((has_failed && client.notice_wait.holds_replies()).then_some(socket));
                client.notice_wait.end_group(lapse);
            }
        }
        if !failed.is_empty() {
            self.dismiss_listeners(|client| failed.contains(&client.socket));
        }
    }

    /// Handles the answer to a request of a catch-up.
    #[cold]
    pub(crate) fn on_catch_up_answer(&mut self, request: (GroupId, u64), outcome: Outcome, bytes: &[u8]) {
        self.messaging.catch_ups.on_answer(self.connections.now, request, outcome, bytes);
    }
}
