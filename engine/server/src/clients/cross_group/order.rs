//! The order of each connection's requests across groups.
//!
//! While a connection's open requests are for one group and its next ones are too, they go there as they come. Otherwise they wait in
//! its *backlog* until the open ones are answered. Then the front of the backlog goes on: to its group, or into a transaction.

use std::collections::{BTreeSet, VecDeque};

use foldhash::HashMap;
use net::ranges::Ranges;
use net::steps::ACROSS;
use raft::{GroupId, Time};
use redis::Command;
use runtime::SocketId;

use crate::clients::bodies::{RequestBody, Requests};
use crate::transactions::{Company, Item};
use node::request::{Kind, Outcome, Purpose, ReplyTo, RequestHead, Ticket, encoded};

/// This many requests in a row for one group are cheaper without a transaction, though the next ones wait for them.
const PLAIN_RUN_MIN: usize = 128;

/// The requests of one connection. They outlive it.
#[derive(Default)]
struct Sequence {
    /// The count of those that are under way.
    open: usize,
    /// Their group: [`ACROSS`] in a transaction, and `None` for several.
    group: Option<GroupId>,
    backlog: VecDeque<Item>,
    /// Requests have come back or slots have moved: the backlog is to be sorted, and checked against the ranges.
    is_unchecked: bool,
    /// A request in the backlog waits for a newer table of groups.
    awaits_table: bool,
    /// The groups whose routes give its requests back.
    barred: Vec<GroupId>,
    /// Its front waits only for the next transaction of many connections. That wait ends in no refusal.
    is_gathering: bool,
    outcomes: Outcomes,
}

impl Sequence {
    /// Whether a request of the backlog fails.
    fn is_late(&self, item: &Item, now: Time) -> bool {
        item.deadline < self.outcomes.doubt
            || item.deadline.max(self.outcomes.progress) <= now
                && (self.awaits_table || !self.is_gathering && !self.outcomes.excuse(item, now))
    }
}

/// What the answers of a connection mean for its backlog. Each moment is given as the deadline of a request that arrived then.
#[derive(Default)]
struct Outcomes {
    /// The last served request. Those behind it have as long as a new one.
    progress: Time,
    /// The last request that has failed and may still take effect. Those that waited behind it fail, since they could overtake it.
    doubt: Time,
    /// The last refusal of each group.
    refusals: Vec<(GroupId, Time)>,
}

impl Outcomes {
    fn add(&mut self, outcome: Outcome, group: Option<GroupId>, deadline: Time) {
        match (outcome, group) {
            (Outcome::Done | Outcome::TooLong | Outcome::Spans | Outcome::Outdated, _) => {
                self.progress = deadline
            }
            (Outcome::Refused | Outcome::Busy, Some(group)) => {
                self.refusals.retain(|(other, _)| *other != group);
                self.refusals.push((group, deadline));
            }
            (Outcome::Unknown, _) => self.doubt = deadline,
            _ => {}
        }
    }

    /// The refusals that a request has waited for.
    fn refusals_before(&self, item: &Item) -> impl Iterator<Item = &(GroupId, Time)> {
        self.refusals.iter().filter(|(_, until)| item.deadline <= *until)
    }

    /// Whether a request has spent its time waiting for the refusals of other groups.
    fn excuse(&self, item: &Item, now: Time) -> bool {
        self.refusals_before(item).any(|(_, until)| now < *until)
            && self.refusals_before(item).all(|(group, _)| *group != item.group || *group == ACROSS)
    }
}

/// The front of a backlog.
pub(crate) enum Next {
    /// Each goes to its group.
    Plain(Vec<Item>),
    /// A transaction carries them, in this company.
    Carried(Vec<Item>, Company),
    /// Their deadline has passed, or they cannot be served.
    Late(Vec<Item>),
}

/// The sequences of a shard's connections that have requests.
#[derive(Default)]
pub(crate) struct Order {
    sequences: HashMap<SocketId, Sequence>,
    /// Those whose backlog can go on.
    pub(crate) ready: Vec<SocketId>,
    /// Only commands that span groups wait: `--pipeline-order` is off.
    pub(crate) is_loose: bool,
    /// The groups that have long been without a quorum. Their commands fail at once, so that the next ones need not wait.
    pub(crate) down: Vec<GroupId>,
}

/// Where the answer to a request of a sequence goes.
pub(crate) fn reply_to(to: Ticket) -> ReplyTo {
    ReplyTo::Client(Ticket { is_ordered: to.is_awaited(), ..to })
}

/// The end of a watch and the count of replicas concern no key, and keep no order.
fn is_unordered(head: &RequestHead) -> bool {
    matches!(head.kind, Kind::Read | Kind::Control)
        && head.reply_to.ticket().is_some_and(|to| !to.is_awaited())
}

impl Order {
    pub(crate) fn len(&self) -> usize {
        self.sequences.len()
    }

    pub(crate) fn has_requests(&self, socket: SocketId) -> bool {
        self.sequences.contains_key(&socket)
    }

    /// Asserts what holds between turns.
    pub(crate) fn check(&self) {
        for (socket, sequence) in &self.sequences {
            let times_ready = self.ready.iter().filter(|ready| *ready == socket).count();
            assert_eq!(
                times_ready,
                usize::from(sequence.open == 0),
                "a backlog is ready exactly while no request is open"
            );
            assert!(
                sequence.backlog.iter().all(|item| item.to.socket == *socket && item.to.origin.is_none())
            );
        }
        assert!(self.ready.iter().all(|socket| self.has_requests(*socket)));
    }

    /// Moves the requests that must wait into their backlogs. `complete` adds what their connection knows. Without `orders_all`
    /// only those are ordered that span groups, or follow requests which have come back.
    pub(crate) fn sort(
        &mut self,
        requests: &mut Requests<'_>,
        orders_all: bool,
        complete: impl Fn(&mut Item),
    ) {
        let socket_of =
            |head: &RequestHead| head.reply_to.ticket().filter(|_| !is_unordered(head)).map(|to| to.socket);
        let (mut moved, mut end) = (Vec::new(), 0);
        for run in requests.chunk_by_mut(|one, next| socket_of(&one.0) == socket_of(&next.0)) {
            end += run.len();
            let Some(socket) = socket_of(&run[0].0) else { continue };
            if !orders_all && !self.has_requests(socket) && run.iter().all(|(head, _)| head.group != ACROSS) {
                continue;
            }
            let (sequence, group) = (self.sequences.entry(socket).or_default(), run[0].0.group);
            if sequence.open == 0 && sequence.backlog.is_empty() {
                sequence.group = Some(group);
            }
            let is_loose = self.is_loose || runtime::mutant!("order.is_loose");
            let fits = |(head, body): &(RequestHead, RequestBody<'_>)| match is_loose {
                true => head.group != ACROSS && !is_scattered(head, body),
                false => Some(head.group) == sequence.group,
            };
            let passes = sequence.backlog.is_empty()
                && sequence.group != Some(ACROSS)
                && !self.down.contains(&group)
                && run.iter().all(fits);
            if !passes && sequence.open == 0 && sequence.backlog.is_empty() {
                self.ready.push(socket);
            }
            moved.extend((!passes).then_some(end - run.len()..end));
            for (head, body) in run {
                let Some(to) = head.reply_to.ticket() else { continue };
                if passes {
                    sequence.open += usize::from(to.is_awaited());
                    head.reply_to = reply_to(to);
                    continue;
                }
                let bytes =
                    if let RequestBody::Owned(bytes) = body { std::mem::take(bytes) } else { encoded(body) };
                let mut item = Item {
                    version: head.version,
                    ..Item::new(to, (head.group, head.kind), head.deadline, bytes)
                };
                complete(&mut item);
                sequence.backlog.push_back(item);
            }
            if passes && sequence.open == 0 {
                self.sequences.remove(&socket);
            }
        }
        if !moved.is_empty() {
            let (mut places, mut moved) = (0.., moved.into_iter().flatten().peekable());
            requests.retain(|_| places.next().is_some_and(|place| moved.next_if_eq(&place).is_none()));
        }
    }

    /// Notes the end of an open request. If it was served, the backlog has until `deadline`.
    pub(crate) fn on_answer(&mut self, socket: SocketId, outcome: Outcome, deadline: Time) {
        let Some(sequence) = self.sequences.get_mut(&socket) else { return };
        sequence.open -= 1;
        sequence.outcomes.add(outcome, sequence.group, deadline);
        self.follow(socket);
    }

    /// Has a sequence without open requests go on, or end.
    fn follow(&mut self, socket: SocketId) {
        match self.sequences.get(&socket).filter(|sequence| sequence.open == 0) {
            Some(sequence) if sequence.backlog.is_empty() => _ = self.sequences.remove(&socket),
            Some(_) => self.ready.push(socket),
            None => {}
        }
    }

    /// Retries a request, before its [answer](Order::on_answer). `barred` is the group whose route has given it back.
    pub(crate) fn retry(&mut self, item: Item, barred: Option<GroupId>) {
        let sequence = self.sequences.entry(item.to.socket).or_default();
        self.ready.extend((sequence.open == 0 && sequence.backlog.is_empty()).then_some(item.to.socket));
        sequence.barred.extend(barred.filter(|group| !sequence.barred.contains(group)));
        sequence.backlog.push_back(item);
        sequence.is_unchecked = true;
    }

    /// Has all backlogs checked against new ranges.
    pub(crate) fn check_all(&mut self) {
        self.sequences.values_mut().for_each(|sequence| sequence.is_unchecked = true);
    }

    /// Takes out a ready backlog in its order, if it is to be checked. [`Order::put_checked`] must follow.
    pub(crate) fn take_unchecked(&mut self, socket: SocketId) -> Option<VecDeque<Item>> {
        let sequence = self.sequences.get_mut(&socket).filter(|sequence| sequence.is_unchecked)?;
        sequence.backlog.make_contiguous().sort_by_key(|item| (item.to.reply, item.to.purpose));
        Some(std::mem::take(&mut sequence.backlog))
    }

    /// Puts a checked backlog back. False: its sequence has ended.
    pub(crate) fn put_checked(&mut self, socket: SocketId, backlog: VecDeque<Item>) -> bool {
        let sequence = self.sequences.get_mut(&socket).expect("its backlog was taken out");
        (sequence.is_unchecked, sequence.awaits_table) = (false, backlog.iter().any(|item| item.is_behind));
        sequence.backlog = backlog;
        !sequence.backlog.is_empty()
            || !sequence.barred.is_empty()
            || self.sequences.remove(&socket).is_none()
    }

    /// Takes the front of a ready backlog. `None`: it waits for a table, or would join a transaction of several connections, and
    /// `has_room` is false. The requests get a new `deadline`.
    pub(crate) fn next(
        &mut self,
        socket: SocketId,
        (now, deadline): (Time, Time),
        ranges: &Ranges,
        has_room: impl Fn(&[Item]) -> bool,
    ) -> Option<Next> {
        let sequence = self.sequences.get_mut(&socket).expect("a ready sequence has a backlog");
        let late = sequence.backlog.iter().take_while(|item| sequence.is_late(item, now)).count();
        let backlog = sequence.backlog.make_contiguous();
        sequence.is_gathering = false;

        let (count, company) =
            if backlog.is_empty() { (0, Company::NoTransaction) } else { front_of(backlog, self.is_loose) };
        let mut next = if !sequence.barred.is_empty() {
            let to = Ticket::new(socket, 0, Purpose::Resume);
            Next::Plain(
                sequence
                    .barred
                    .drain(..)
                    .map(|group| Item::new(to, (group, Kind::Control), now, Vec::new()))
                    .collect(),
            )
        } else if let doomed = take_needing(&mut sequence.backlog, &self.down, ranges)
            && !doomed.is_empty()
        {
            sequence.is_unchecked = sequence.awaits_table;
            Next::Late(doomed)
        } else if late > 0 {
            sequence.is_unchecked = sequence.awaits_table;
            Next::Late(sequence.backlog.drain(..late).collect())
        } else if sequence.awaits_table {
            return None;
        } else if company == Company::NoTransaction {
            Next::Plain(sequence.backlog.drain(..count).collect())
        } else if company < Company::Any || has_room(&sequence.backlog.make_contiguous()[..count]) {
            Next::Carried(sequence.backlog.drain(..count).collect(), company)
        } else {
            sequence.is_gathering = true;
            return None;
        };
        let is_carried = matches!(next, Next::Carried(..));
        if let Next::Plain(items) | Next::Carried(items, _) = &mut next {
            // Behind a refused transaction each gets one attempt. Else each could wait a whole deadline for the same lock.
            let is_brief = |item: &Item| {
                is_carried && sequence.outcomes.refusals_before(item).any(|(group, _)| *group == ACROSS)
            };
            items
                .iter_mut()
                .filter(|item| !is_brief(item))
                .for_each(|item| item.deadline = item.deadline.max(deadline));
        }
        let (Next::Plain(items) | Next::Carried(items, _) | Next::Late(items)) = &next;
        sequence.open = items.iter().filter(|item| item.to.is_awaited()).count();
        sequence.group = match next {
            Next::Carried(..) => Some(ACROSS),
            _ => Some(items[0].group).filter(|group| items.iter().all(|item| item.group == *group)),
        };
        self.follow(socket);
        Some(next)
    }
}

/// Takes the commands out of a backlog that need one of some groups, each with all of its parts.
fn take_needing(backlog: &mut VecDeque<Item>, groups: &[GroupId], ranges: &Ranges) -> Vec<Item> {
    if groups.is_empty() {
        return Vec::new();
    }
    let needs =
        |item: &&Item| item.to.is_awaited() && item.kind != Kind::Control && item.needs_any(groups, ranges);
    let replies = BTreeSet::from_iter(backlog.iter().filter(needs).map(|item| item.to.reply));
    let (taken, left): (Vec<_>, _) = backlog.drain(..).partition(|item| replies.contains(&item.to.reply));
    backlog.extend(left);
    taken
}

/// Whether a request is a part of a read over several groups.
fn is_scattered(head: &RequestHead, body: &RequestBody<'_>) -> bool {
    let is_watch = matches!(body, RequestBody::Command(Command::Watch { .. } | Command::WatchMore { .. }));
    head.kind == Kind::Read
        && head.reply_to.ticket().is_some_and(|to| to.purpose == Purpose::Part(1))
        && !is_watch
}

/// How many requests at the front of a backlog go together, and in which company.
fn front_of(backlog: &[Item], is_loose: bool) -> (usize, Company) {
    let company = |parts: &[Item]| parts.iter().map(|item| item.company).min().unwrap_or(Company::Any);
    let count_while = |fits: &dyn Fn(&[Item]) -> bool| -> usize {
        backlog
            .chunk_by(|one, next| one.to.is_with(next.to))
            .take_while(|parts| fits(parts))
            .map(<[_]>::len)
            .sum()
    };
    let plain = count_while(
        &|parts| matches!(parts, [one] if one.group != ACROSS && (is_loose || one.group == backlog[0].group)),
    );
    let carried = count_while(&|parts| company(parts) > Company::Command);
    let count = match carried {
        _ if plain >= carried.clamp(1, PLAIN_RUN_MIN) => return (plain, Company::NoTransaction),
        0 => count_while(&|parts| parts[0].to.is_with(backlog[0].to)),
        _ => carried,
    };
    (count, company(&backlog[..count]))
}
