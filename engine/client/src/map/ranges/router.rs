//! The link that shows the ranges of a map as any of the groups that it began with. It sends each call to its range or to a coordinator, and again if
//! that range has changed.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use machine::call::completion::{Completer, Completion, completion};
use machine::call::reading::{Hold, LocalSnapshot, Offered, SnapshotQuery};
use machine::call::request::Request;
use machine::call::{CallAnswer, Outcome, reply};
use machine::format::Format;
use machine::{Machine, Span, number_of};
use raft::GroupId;
use serde::de::DeserializeOwned;

use super::order::Order;
use super::routes::{Ask, HOME, Route, Routes};
use crate::error::QueryError;
use crate::group::{Group, no_answer, query_result};
use crate::link::feed::Subscription;
use crate::link::tasks::Tasks;
use crate::link::{AwaitedSnapshot, Link, Sending, Way, lock};
use crate::map::LOCKS;
use crate::map::command::{Clause, Commit};
use crate::map::keys::own;
use crate::map::machine::{MapMachine, Question};

/// A call fails as unavailable if no table has a range for it after this time.
pub(in crate::map) const ROUTED_WITHIN: Duration = Duration::from_secs(10);
/// The pause between two questions for the ranges doubles within these bounds.
const PAUSES: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(50)];
/// The most calls that wait for their turn or their range.
const WAITING_MAX: usize = 1 << 20;

/// The router of one engine or client.
#[derive(Clone)]
pub struct Router(Arc<AssertUnwindSafe<Shared>>);

struct Shared {
    link: Arc<dyn Link>,
    state: Mutex<State>,
    /// The thread that answers a call may hold a lock of the link, so it takes only this one.
    answered: Mutex<Answered>,
}

#[derive(Default)]
struct State {
    routes: Arc<Routes>,
    count: u64,
    order: Order,
    /// The calls that are not on their way, by their numbers.
    waiting: BTreeMap<u64, Call>,
    is_refreshing: bool,
}

#[derive(Default)]
struct Answered {
    /// The number and the keys of each write that has ended.
    ended: Vec<(u64, Vec<u64>)>,
    outdated: Vec<Call>,
    /// Calls wait for those, and no task has been started to look.
    is_awaited: bool,
}

/// The ranges that a request is for.
enum Aim {
    /// Those of some spans, and with the flag the home.
    Command(Vec<Span>, bool),
    /// The one range that has a span. The caller must go another way if there is none.
    Query(Span),
    /// All ranges as one, so only a map that has never split answers it.
    Whole,
    /// The group of its handle, whatever its range.
    Own,
    /// Each range for itself. The answer is that of the home.
    Each,
}

struct Call {
    number: u64,
    request: Sending,
    aim: Aim,
    /// The numbers of the keys at which it keeps its place.
    keys: Vec<u64>,
    /// The route that has refused it, and since when it has had none.
    refused: Option<(Route, Duration)>,
    caller: Completer<CallAnswer>,
}

impl Call {
    /// Ends a call that is not on its way.
    fn fail(self, link: &dyn Link, outcome: Outcome) {
        self.request.doubt.into_iter().for_each(|doubt| link.give_up(doubt));
        self.caller.complete((outcome_of(&self.request, outcome), Vec::new()));
    }
}

/// The outcome of all sendings of a request, by that of the last one.
fn outcome_of(request: &Sending, last: Outcome) -> Outcome {
    if request.doubt.is_some() && last != Outcome::Done { Outcome::Unknown } else { last }
}

/// A call on its way. It wakes when its answer has come.
struct Flight(Router, Mutex<Option<(Call, Completion<CallAnswer>)>>);

impl Aim {
    /// That of a request, and the keys whose order it keeps.
    fn of(request: &Sending) -> (Aim, Vec<u64>) {
        let aim = match Request::<MapMachine>::decode(&request.bytes) {
            Request::Command(commit, id) => {
                return (
                    Aim::of_command(&commit, id.map(|(id, _)| id)),
                    commit.ordered_keys().map(number_of).collect(),
                );
            }
            Request::Query(Question::Changes(..) | Question::LastEntry) => Aim::Whole,
            Request::Query(query) => {
                Aim::Query(MapMachine::footprint_of_query(&query).spans.pop().unwrap_or(Span::NONE))
            }
            Request::History(prefix) if prefix.starts_with(&own(LOCKS)) && request.group == HOME => {
                Aim::Query(Span::NONE)
            }
            Request::Snapshot(SnapshotQuery::Read(..) | SnapshotQuery::Close(_)) | Request::Other => Aim::Own,
            Request::History(_) | Request::Snapshot(_) => Aim::Whole,
        };
        (aim, Vec::new())
    }

    /// That of a command, whose `id` counts as one of its keys.
    fn of_command(commit: &Commit, id: Option<&[u8]>) -> Aim {
        match commit.clauses[..] {
            [Clause::Release(_)] if commit.changes.is_empty() => Aim::Each,
            _ if commit.clauses.iter().any(|clause| matches!(clause, Clause::History(_))) => {
                Aim::Command(vec![Span::ALL], true)
            }
            _ => Aim::Command(
                MapMachine::footprint(commit).spans.into_iter().chain(id.map(Span::of_key)).collect(),
                commit.clauses.iter().any(Clause::is_of_lease),
            ),
        }
    }

    /// The route of its request, whose handle is of a `group`. `None`: it is for several ranges.
    fn route(&self, routes: &Routes, group: GroupId) -> Option<Route> {
        match self {
            Aim::Own => Some(routes.home.in_group(group).at_any_version()),
            _ if routes.is_unchanged() => Some(routes.home.in_group(group)),
            Aim::Command(spans, needs_home) => {
                routes.of_spans(spans).filter(|route| !needs_home || *route == routes.home)
            }
            Aim::Query(span) => routes.of_span(span),
            Aim::Whole => None,
            Aim::Each => Some(routes.home),
        }
    }
}

impl Router {
    /// One that knows no ranges yet.
    pub fn new(link: Arc<dyn Link>) -> Router {
        Router(Arc::new(AssertUnwindSafe(Shared {
            link,
            state: Mutex::default(),
            answered: Mutex::default(),
        })))
    }

    /// The link for the handles of a map.
    pub fn over(link: Arc<dyn Link>) -> Arc<dyn Link> {
        Arc::new(Router::new(link))
    }

    /// The router of a group, if its map is known to grow.
    pub(in crate::map) fn of(group: &Group) -> Option<&Router> {
        let router = group.link_as::<Router>()?;
        router.0.link.has_growing_map().unwrap_or_else(|| !router.routes().is_unchanged()).then_some(router)
    }

    /// Whether the map of a group is known to have split, or to have been adopted.
    pub(in crate::map) fn has_grown(group: &Group) -> bool {
        Router::of(group)
            .is_some_and(|router| !router.routes().is_unchanged() || router.0.link.has_grown_map())
    }

    /// The same after asking the cluster, if only that can tell.
    pub(in crate::map) async fn finds_growth(group: &Group) -> Result<bool, QueryError> {
        let is_open =
            |router: &&Router| router.0.link.has_growing_map().is_none() && !Router::has_grown(group);
        if let Some(router) = group.link_as::<Router>().filter(is_open) {
            let (epoch, answer) =
                (router.0.link.epoch(), router.send(Err(HOME), false, Ask::Routes.encode()));
            match answer.await {
                // A node of release 0.3.0 knows no such question.
                Some((Outcome::NotKnown, _)) => {}
                answer => {
                    let (_, routes) =
                        reply::decode::<Routes>(Format::Named, &query_result(answer)?).map_err(no_answer)?;
                    router.adopt(routes.in_epoch(epoch));
                }
            }
        }
        Ok(Router::has_grown(group))
    }

    /// Takes routes, unless it has newer ones.
    fn adopt(&self, new: Routes) {
        let routes = &mut lock(&self.0.state).routes;
        if new.age() > routes.age() {
            *routes = Arc::new(new);
        }
    }

    pub(in crate::map) fn routes(&self) -> Arc<Routes> {
        Arc::clone(&lock(&self.0.state).routes)
    }

    /// Sends a request to one range, or without a route to the coordinator of a group's shard.
    pub(in crate::map) fn send(
        &self,
        to: Result<Route, GroupId>,
        is_write: bool,
        bytes: Vec<u8>,
    ) -> Completion<CallAnswer> {
        let (group, way) =
            to.map_or_else(|group| (group, Way::Across), |to| (to.group(), Way::Range(to.version)));
        self.0.link.call(Sending {
            group,
            way,
            epoch: to.ok().and_then(Route::epoch),
            doubt: None,
            is_write,
            is_typed: true,
            is_urgent: false,
            bytes,
            fallback: None,
        })
    }

    /// The bytes of the answer to such a query. `None`: the range has changed.
    pub(in crate::map) fn ask_for_bytes(
        &self,
        to: Result<Route, GroupId>,
        query: Vec<u8>,
    ) -> impl Future<Output = Result<Option<Vec<u8>>, QueryError>> + Send + use<> {
        let answer = self.send(to, false, query);
        async move {
            match answer.await {
                Some((Outcome::Outdated, _)) => Ok(None),
                answer => query_result(answer).map(Some),
            }
        }
    }

    /// The same with the group's revision and the answer's value.
    pub(in crate::map) fn ask<T: DeserializeOwned>(
        &self,
        to: Result<Route, GroupId>,
        query: Vec<u8>,
    ) -> impl Future<Output = Result<Option<(u64, T)>, QueryError>> + Send + use<T> {
        let answer = self.ask_for_bytes(to, query);
        async move {
            answer.await?.map(|bytes| reply::decode(Format::Named, &bytes).map_err(no_answer)).transpose()
        }
    }

    /// Asks for the ranges until they lack a route that has been refused.
    pub(in crate::map) async fn await_change(&self, refused: Route) -> Result<(), QueryError> {
        let (tasks, mut pause) = (self.tasks(), Duration::ZERO);
        let until = tasks.now() + ROUTED_WITHIN;
        while self.routes().all().any(|route| route == refused) {
            (tasks.now() < until).then_some(()).ok_or(QueryError::Unavailable)?;
            self.refresh(&mut pause).await?;
        }
        Ok(())
    }

    /// Asks for the ranges after a pause, which it then doubles.
    async fn refresh(&self, pause: &mut Duration) -> Result<(), QueryError> {
        let tasks = self.tasks();
        tasks.until(tasks.now() + *pause).await;
        *pause = (2 * *pause).clamp(PAUSES[0], PAUSES[1]);
        let epoch = self.0.link.epoch();
        if let Some((_, new)) = self.ask::<Routes>(Err(HOME), Ask::Routes.encode()).await? {
            self.adopt(new.in_epoch(epoch));
        }
        Ok(())
    }

    /// Sends a call if it has its turn and a route, and else returns it.
    #[expect(
        clippy::result_large_err,
        reason = "a box would cost each waiting call an allocation at each try"
    )]
    fn try_send(
        &self,
        State { routes, order, .. }: &mut State,
        call: Call,
    ) -> Result<Option<Arc<Flight>>, Call> {
        let route = call.aim.route(routes, call.request.group);
        let is_refused = route.is_some() && route == call.refused.map(|(refused, _)| refused);
        if is_refused || !order.allows(call.number, &call.keys, route) {
            return Err(Call { refused: call.refused.filter(|_| is_refused), ..call });
        }
        let (group, way) = match (route, &call.aim) {
            (Some(route), _) if route.version == 0 => (route.group(), Way::Group),
            (Some(route), _) => (route.group(), Way::Range(route.version)),
            (None, Aim::Command(spans, _)) => {
                (spans.first().map_or(routes.home, |own| routes.of(&own.start)).group(), Way::Across)
            }
            (None, _) => {
                call.fail(&*self.0.link, Outcome::Spans);
                return Ok(None);
            }
        };
        if let Aim::Each = call.aim {
            routes
                .all()
                .skip(1)
                .for_each(|route| drop(self.send(Ok(route), true, call.request.bytes.clone())));
        }
        order.set_way(call.number, &call.keys, route);
        let epoch = route.filter(|route| route.version > 0).and_then(Route::epoch);
        let answer = self.0.link.call(Sending { group, way, epoch, ..call.request.clone() });
        let call = Call { refused: route.map(|route| (route, Duration::MAX)), ..call };
        Ok(Some(Arc::new(Flight(self.clone(), Mutex::new(Some((call, answer)))))))
    }

    /// Takes the calls that have been answered, and sends those that have waited for them or for the ranges.
    fn advance(&self) {
        let (mut state, mut flights) = (lock(&self.0.state), Vec::new());
        loop {
            self.take_answered(&mut state);
            let now = self.tasks().now();
            for (number, call) in std::mem::take(&mut state.waiting) {
                match self.try_send(&mut state, call) {
                    Ok(flight) => flights.extend(flight),
                    Err(call)
                        if call
                            .refused
                            .is_some_and(|(_, since)| now >= since.saturating_add(ROUTED_WITHIN)) =>
                    {
                        state.order.remove(number, &call.keys);
                        call.fail(&*self.0.link, Outcome::Refused);
                    }
                    Err(call) => drop(state.waiting.insert(number, call)),
                }
            }
            if self.awaits_answers(&state) {
                break;
            }
        }
        let needs_routes = state.waiting.values().any(|call| call.refused.is_some());
        let begins_refreshing = needs_routes && !std::mem::replace(&mut state.is_refreshing, true);
        drop(state);
        flights.into_iter().for_each(Wake::wake);
        if begins_refreshing {
            self.tasks().spawn(self.clone().refresh_for_calls());
        }
    }

    fn take_answered(&self, state: &mut State) {
        let Answered { ended, outdated, .. } = std::mem::take(&mut *lock(&self.0.answered));
        ended.iter().for_each(|(number, keys)| state.order.remove(*number, keys));
        for call in outdated {
            state.order.set_way(call.number, &call.keys, None);
            let refused = call.refused.map(|(route, _)| (route, self.tasks().now()));
            state.waiting.insert(call.number, Call { refused, ..call });
        }
    }

    /// Has the next answer start a task if calls wait. False: one has come already.
    fn awaits_answers(&self, state: &State) -> bool {
        let mut answered = lock(&self.0.answered);
        answered.is_awaited = !state.waiting.is_empty();
        !answered.is_awaited || answered.ended.is_empty() && answered.outdated.is_empty()
    }

    async fn refresh_for_calls(self) {
        let mut pause = Duration::ZERO;
        loop {
            if self.refresh(&mut pause).await == Err(QueryError::Dead) {
                let state = &mut *lock(&self.0.state);
                for (number, call) in std::mem::take(&mut state.waiting) {
                    state.order.remove(number, &call.keys);
                    call.fail(&*self.0.link, Outcome::Stopping);
                }
            }
            self.advance();
            let mut state = lock(&self.0.state);
            state.is_refreshing = state.waiting.values().any(|call| call.refused.is_some());
            if !state.is_refreshing {
                return;
            }
        }
    }

    fn route(&self, request: Sending) -> Completion<CallAnswer> {
        let ((aim, mut keys), (caller, answer)) = (Aim::of(&request), completion());
        keys.sort_unstable();
        keys.dedup();
        let mut state = lock(&self.0.state);
        if state.waiting.len() >= WAITING_MAX && !request.is_urgent {
            caller.complete((Outcome::Busy, Vec::new()));
            return answer;
        }
        let mut answered = lock(&self.0.answered);
        if state.waiting.is_empty() {
            answered.ended.drain(..).for_each(|(number, keys)| state.order.remove(number, &keys));
        }
        drop(answered);
        state.count += 1;
        let call = Call { number: state.count, request, aim, keys, refused: None, caller };
        state.order.add(call.number, &call.keys);
        match self.try_send(&mut state, call) {
            Ok(flight) => {
                drop(state);
                flight.into_iter().for_each(Wake::wake);
            }
            Err(call) => {
                state.waiting.insert(call.number, call);
                if !self.awaits_answers(&state) {
                    self.advance_later();
                }
            }
        }
        answer
    }

    /// Has the thread of the tasks advance, so that the present one may hold any lock.
    fn advance_later(&self) {
        let (router, mut is_first) = (self.clone(), true);
        self.tasks().spawn(std::future::poll_fn(move |context| {
            if std::mem::take(&mut is_first) {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            router.advance();
            Poll::Ready(())
        }));
    }
}

impl Wake for Flight {
    fn wake(self: Arc<Self>) {
        let (waker, mut open) = (Waker::from(Arc::clone(&self)), lock(&self.1));
        let Some(Poll::Ready(answer)) =
            open.as_mut().map(|(_, answer)| Pin::new(answer).poll(&mut Context::from_waker(&waker)))
        else {
            return;
        };
        let ((mut call, _), Flight(router, _)) = (open.take().expect("it was just polled"), &*self);
        drop(open);
        let mut answered = lock(&router.0.answered);
        let last = answer.as_ref().map(|(outcome, _)| outcome_of(&call.request, *outcome));
        let (is_due, caller) = match &answer {
            Some((Outcome::Outdated, body)) if call.refused.is_some() => {
                call.request.doubt = router.0.link.doubt_in(body).or(call.request.doubt);
                answered.outdated.push(call);
                (std::mem::take(&mut answered.is_awaited) || answered.outdated.len() == 1, None)
            }
            _ if call.keys.is_empty() => (false, Some(call.caller)),
            _ => {
                answered.ended.push((call.number, call.keys));
                (std::mem::take(&mut answered.is_awaited), Some(call.caller))
            }
        };
        drop(answered);
        if is_due {
            router.advance_later();
        }
        if let (Some(caller), Some(outcome), Some((_, bytes))) = (caller, last, answer) {
            caller.complete((outcome, bytes));
        }
    }
}

impl Link for Router {
    #[inline]
    fn call(&self, request: Sending) -> Completion<CallAnswer> {
        let is_routed = self.0.link.has_growing_map() != Some(false);
        if is_routed && request.is_typed { self.route(request) } else { self.0.link.call(request) }
    }

    fn subscribe(&self, group: GroupId, prefix: &[u8]) -> Subscription {
        self.0.link.subscribe(group, prefix)
    }

    fn demand_snapshot(&self, group: GroupId, offered: Offered) -> Option<AwaitedSnapshot> {
        self.0.link.demand_snapshot(group, offered)
    }

    fn leads(&self, group: GroupId) -> bool {
        self.0.link.leads(group)
    }

    fn take_held(&self, group: GroupId, hold: Hold) -> Option<LocalSnapshot> {
        self.0.link.take_held(group, hold)
    }

    fn wants_fallback(&self) -> bool {
        self.0.link.wants_fallback()
    }

    fn tasks(&self) -> Tasks {
        self.0.link.tasks()
    }
}
