//! While connections are spread, a shard sends the requests of a turn as two [bundles](node::app::bundle): one for the connections
//! that only read, and a logged one for the others. While scripts are frequent, the leader decides that one.
//!
//! A connection joins with all its open requests or with none, and sends nothing more until they are answered. So a bundle can be
//! retried or taken apart without a rule of order.

mod packing;
mod policy;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;

use node::app::bundle::{Bundle, BundleAnswer};
use node::base::level::BUNDLES;
use node::base::serial::Serial;
use node::options::Rounds;
use node::request::{Class, Encode, Kind, Outcome, Purpose, ReplyTo, Request, RequestHead, Ticket};
use raft::Time;
use redis::{ClusterView, Command, pieces};

use super::Clients;
use super::bodies::{RequestBody, Requests};
use super::connection::errors;
use crate::kv::round::SHORT_BYTES_MAX;
use packing::{Packed, Packer, partition_of_script};
use policy::{Policy, Scripts};

/// The most pieces of one connection in a bundle.
const PIECES_MAX: usize = 4096;

/// The requests of a connection that fit a bundle.
#[derive(Clone, Copy)]
struct Fit {
    /// The index of the connection.
    index: usize,
    pieces: usize,
    scripts: usize,
    /// The writes among the pieces that answer a stored value.
    values: usize,
}

impl Fit {
    #[inline]
    fn count(&mut self, piece: &Command<'_>) {
        self.pieces += 1;
        self.values += usize::from(pieces::writes_and_gives_value(piece));
    }
}

/// The bundles of a shard.
#[derive(Default)]
pub(super) struct Bundling {
    rounds: Rounds,
    /// What in the node or the cluster rules bundles out, as of the last review, and the requests since then.
    obstacle: Option<(Serial, usize)>,
    policy: Policy,
    /// What becomes of scripts in this turn.
    scripts: Scripts,
    /// For the connections that only read, and for the others.
    packers: [Packer; 2],
    open: BTreeMap<u64, Packed>,
    count: u64,
    /// Bundles, and the requests of returned ones, that the next turn offers.
    ready: Vec<Request>,
}

impl Bundling {
    pub(super) fn new(rounds: Rounds) -> Bundling {
        Bundling { rounds, obstacle: Some((Serial::FewConnections, 0)), ..Bundling::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    #[inline]
    pub(super) fn has_more(&self) -> bool {
        !self.ready.is_empty()
    }

    fn finish(&mut self, is_logged: bool) {
        self.packers[usize::from(is_logged)]
            .finish()
            .into_iter()
            .for_each(|packed| self.send(packed, is_logged));
    }

    fn send(&mut self, mut packed: Packed, is_logged: bool) {
        self.count += 1;
        let (socket, bytes) =
            (packed.tickets().next().expect("a bundle has requests").socket, packed.request.bytes.clone());
        let (kind, class, bytes) = if is_logged {
            // A plain entry between two bundles of scripts would make the second wait for its commit.
            let is_decided =
                packed.has_scripts() || self.scripts == Scripts::Bundled && self.rounds != Rounds::Always;
            (
                if is_decided { Kind::Decide } else { Kind::Write },
                Class::PlainWrite,
                Bundle::into_logged(bytes),
            )
        } else {
            (Kind::Read, Class::IndependentRead, bytes)
        };
        let reply_to = ReplyTo::Client(Ticket {
            class,
            ..Ticket::new(socket, self.count, Purpose::Bundle(packed.connections()))
        });
        packed.request.head.kind = kind;
        self.ready.push(Request { head: RequestHead { reply_to, ..packed.request.head }, bytes });
        self.open.insert(self.count, packed);
    }
}

/// Calls `take` with a request's command, unless that is encoded and neither a transaction nor a script.
#[inline]
fn with_command<R>(body: &RequestBody<'_>, take: impl FnOnce(&Command<'_>) -> R) -> Option<R> {
    let decoded;
    Some(take(match body {
        RequestBody::Command(command) => command,
        RequestBody::Owned(bytes) => {
            decoded = Command::decode(bytes).ok().filter(|command| {
                matches!(command, Command::Batch(_) | Command::Run(_) | Command::Restricted { .. })
            })?;
            &decoded
        }
    }))
}

impl Clients {
    /// Replaces some of a turn's requests by bundles, and adds those of returned bundles.
    #[inline]
    pub(super) fn bundle_requests(&mut self, requests: &mut Requests<'_>) {
        match &mut self.bundling.obstacle {
            Some((_, count)) => *count += requests.len(),
            None if requests.is_empty() => {}
            None => self.pack(requests),
        }
        if self.bundling.has_more() {
            requests.splice(
                ..0,
                self.bundling
                    .ready
                    .drain(..)
                    .map(|request| (request.head, RequestBody::Owned(request.bytes))),
            );
        }
    }

    #[inline(never)]
    fn pack(&mut self, requests: &mut Requests<'_>) {
        let objection = self.obstacle_in_cluster().or(self
            .bundling
            .policy
            .objection(self.connections.now)
            .filter(|_| self.bundling.rounds != Rounds::Always));
        self.bundling.scripts = match self.bundling.rounds {
            Rounds::Always => Scripts::Bundled,
            _ => self.bundling.policy.scripts(self.connections.now),
        };
        let socket_of = |head: &RequestHead| head.reply_to.ticket().map(|ticket| ticket.socket);
        let (mut stays, before) = (Vec::with_capacity(requests.len()), self.bundling.count);
        for run in requests.chunk_by(|one, next| socket_of(&one.0) == socket_of(&next.0)) {
            let Bundling { scripts, .. } = self.bundling;
            let mut fit = self.check_run(run);
            self.bundling.policy.note(run.len(), fit.map(|fit| fit.pieces));
            if let Ok(Fit { scripts: count @ 1.., .. }) = fit {
                self.bundling.policy.note_scripts(run.len(), count);
                if let Scripts::Alone(reason) = scripts {
                    fit = Err(reason);
                }
            }
            let is_packed = match objection.map_or(fit, Err) {
                Ok(fit) => self.pack_run(fit, run),
                Err(reason) => {
                    self.directory.shard(self.shard).serial.add(reason, run.len());
                    false
                }
            };
            stays.extend(std::iter::repeat_n(!is_packed, run.len()));
        }
        let mut stays = stays.into_iter();
        requests.retain(|_| stays.next() == Some(true));
        self.bundling.finish(false);
        self.bundling.finish(true);
        self.connections.metrics().bundles_total.add(self.bundling.count - before);
    }

    /// Checks that these are the newest requests of a connection, and that they fit a bundle.
    fn check_run(&self, run: &[(RequestHead, RequestBody<'_>)]) -> Result<Fit, Serial> {
        let last = run[run.len() - 1].0.reply_to.ticket().ok_or(Serial::Commands)?;
        let index = self.connections.find(last.socket).ok_or(Serial::Commands)?;
        let mut fit = Fit { index, pieces: 0, scripts: 0, values: 0 };
        let client = &self.connections[index];
        if last.is_ordered
            || client.replies.next().checked_sub(1) != Some(last.reply)
            || client.suspended.is_some()
            || client.session.tracking.is_some()
        {
            return Err(Serial::Commands);
        }
        for (head, body) in run {
            if body.encoded_bytes() > SHORT_BYTES_MAX {
                return Err(Serial::LargeValues);
            }
            let fits = |command: &Command<'_>| match head.kind {
                Kind::Read | Kind::Write => pieces::cut(command, |piece, _| fit.count(piece)).is_some(),
                Kind::Decide => partition_of_script(command).inspect(|_| fit.scripts += 1).is_some(),
                Kind::Control | Kind::Node => false,
            };
            if head.group.0 == 0 || head.version != run[0].0.version || with_command(body, fits) != Some(true)
            {
                return Err(Serial::Commands);
            }
        }
        if fit.pieces + fit.scripts <= PIECES_MAX && client.may_read_speculatively() {
            Ok(fit)
        } else {
            Err(Serial::LargeValues)
        }
    }

    /// Adds the requests of a connection to a bundle. False: it has earlier ones open, and joins once all are answered.
    fn pack_run(&mut self, fit: Fit, run: &[(RequestHead, RequestBody<'_>)]) -> bool {
        let client = &mut self.connections[fit.index];
        if !runtime::mutant!("bundle.second_in_flight") {
            client.await_replies();
            if run[0].0.reply_to.ticket().is_none_or(|first| first.reply != client.replies.first()) {
                return false;
            }
        }
        let is_logged = run.iter().any(|(head, _)| head.kind != Kind::Read);
        // The replies of a bundle are one answer, which no pause can divide. So it gets no more values than a
        // connection may await.
        if self.bundling.packers[usize::from(is_logged)].values + fit.values > self.reply_limits.firm_requests
        {
            self.bundling.finish(is_logged);
        }
        let packer = &mut self.bundling.packers[usize::from(is_logged)];
        packer.values += fit.values;
        run.iter().for_each(|(head, body)| _ = with_command(body, |command| packer.add(head, command)));
        if packer.is_full() {
            self.bundling.finish(is_logged);
        }
        true
    }

    /// Handles the answer to the bundle `number`.
    #[inline(never)]
    pub(super) fn on_bundle_answer(&mut self, number: u64, outcome: Outcome, answer: &[u8]) {
        let Some(packed) = self.bundling.open.remove(&number) else { return };
        let fail = |own: &mut Clients, outcome| {
            packed.tickets().for_each(|to| own.on_answer(to, outcome, Cow::Borrowed(&[])))
        };
        let mut killed = Vec::new();
        let reason = match (outcome, BundleAnswer::decode(answer)) {
            (Outcome::Done, Some(BundleAnswer::Served(replies))) => {
                let Some(repeated) =
                    packed.unpack(replies, |to, reply| self.on_answer(to, outcome, reply.into()))
                else {
                    return fail(self, Outcome::Unknown);
                };
                return self.bundling.ready.extend(repeated);
            }
            (Outcome::Done, Some(BundleAnswer::NeedsEntry)) => return self.bundling.send(packed, true),
            (Outcome::Done, Some(BundleAnswer::Returned(reason))) => reason,
            (Outcome::Done, Some(BundleAnswer::Killed(places))) => {
                killed.extend(places.iter().filter_map(|place| packed.script_at(u32::from_le_bytes(*place))));
                Serial::Commands
            }
            // Its leader has changed after a kill.
            (Outcome::Done, None) if answer == errors::killed() => {
                let scripts = packed.singles().into_iter().filter(|single| single.head.kind == Kind::Decide);
                killed.extend(scripts.filter_map(|script| script.head.reply_to.ticket()));
                Serial::Commands
            }
            (Outcome::Done, None) => return fail(self, Outcome::Unknown),
            // A link may have had no room for the answer.
            (Outcome::Unknown, _) if packed.only_reads() => Serial::LargeValues,
            (Outcome::NoSpace, _) => Serial::FullDisk,
            (Outcome::Outdated, _) => Serial::Locks,
            // A decision that has panicked has changed nothing.
            (Outcome::Failed, _) if packed.request.head.kind == Kind::Decide => Serial::Commands,
            _ => return fail(self, outcome),
        };
        runtime::mark!("bundle.returned");
        self.directory.shard(self.shard).serial.add(reason, packed.tickets().len());
        let (RequestHead { kind, deadline, .. }, now) = (packed.request.head, self.connections.now);
        if kind == Kind::Decide {
            let sent_at = Time(deadline.0.saturating_sub(self.connections.deadline_us));
            self.bundling.policy.note_returned_scripts(sent_at, now, reason);
        } else {
            self.bundling.policy.note_return(now, reason);
        }
        for (to, single) in packed.tickets().zip(packed.singles()) {
            match killed.contains(&to) && !runtime::mutant!("round.killed_runs_again") {
                true => self.on_answer(to, outcome, errors::killed().into()),
                false => self.bundling.ready.push(single),
            }
        }
    }

    /// Decides whether the next requests may be bundled, and counts those that could not.
    pub(super) fn review_bundling(&mut self) {
        self.bundling.policy.review(self.connections.now);
        let obstacle = match self.bundling.rounds {
            Rounds::Always => None,
            Rounds::Auto if self.directory.placement.shards == 1 => Some(Serial::OneShard),
            Rounds::Auto if self.view.is_proxy() => {
                self.obstacle_in_cluster().or_else(|| self.why_unspread())
            }
            Rounds::Auto | Rounds::Never => Some(Serial::Setting),
        };
        if let Some((before, count)) =
            std::mem::replace(&mut self.bundling.obstacle, obstacle.map(|reason| (reason, 0)))
        {
            self.directory.shard(self.shard).serial.add(before, count);
        }
    }

    fn obstacle_in_cluster(&self) -> Option<Serial> {
        let table = &self.connections.table;
        match () {
            () if table.ranges.has_several() => Some(Serial::SeveralGroups),
            () if self.directory.level() < BUNDLES.needs => Some(Serial::Level),
            // A guest could not get the replies to a bundle whose leader has died.
            () if !table.placing.holds(table.ranges.group(0), self.directory.node) => Some(Serial::Guest),
            () if !self.directory.has_bundles.load(std::sync::atomic::Ordering::Relaxed) => {
                Some(Serial::Setting)
            }
            () => (self.view.setup().settings.events != Default::default()).then_some(Serial::Events),
        }
    }
}
