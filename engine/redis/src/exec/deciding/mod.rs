//! A group's leader *decides* scripts and watched transactions: it alone finds out what they write.
//!
//! When its whole log is applied, it tries them on a [`Rehearsal`] of the keys. The log gets their writes as
//! a batch of calls, which every replica applies alike. Their replies wait until that entry is committed. The plain writes
//! between them are rehearsed too, so that all share one round.

mod borrowed;
mod caller;
mod pieces;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use net::level::{Feature, Level};
use net::resp::reply;
use runtime::pulse;

use crate::base::dialect::Dialect;
use crate::base::limits::{LIMITED_ENTRIES, Limits, refusal_in};
use crate::base::pack;
use crate::base::sha::Sha;
use crate::data::keyspace::Keyspace;
use crate::data::scripts::Origin;
use crate::entry::codec::{Calls, can_be_rehearsed};
use crate::entry::command::{Batch, Call, Command, List};
use crate::exec::broadcast::{Broadcast, Receivers, Sort};
use crate::exec::calls::CallStatistics;
use crate::exec::carrying::{Carrying, MONITORED_BYTES_MAX, Ranking};
use crate::exec::operation::Operations;
use crate::exec::rehearsal::Rehearsal;
use crate::exec::scripts::{Budget, Functions, Scripts, Source, Stopped, time_ms};
use crate::exec::users::User;
use crate::exec::work::{Args, BATCH_REPLY_BYTES_MAX, execute, execute_call};
use crate::spec::{Mark, Registry};
pub(crate) use caller::{Caller, NOT_ALLOWED};
pub use pieces::{PieceDecider, Traces};

/// After this time a leader proposes what it has decided, before it decides more.
const ROUND_TIME_MAX: Duration = Duration::from_millis(50);

/// The messages that one request publishes, which wait in memory until it is committed.
const PUBLISHED_BYTES_MAX: usize = 64 << 20;

/// The refusal of a request that publishes in the minority of a partition.
const OUTNUMBERED: &str =
    "CLUSTERDOWN too few nodes are in reach to publish a message; nothing was applied, try again";

/// Up to this many bytes of messages travel with their reply. The leader sends more itself, one message at a time.
const CARRIED_BYTES_MAX: usize = 16 << 20;

/// The leader counts the calls of a script with a longer reply itself, so that the reply is not copied for them.
const COUNTED_REPLY_BYTES_MAX: usize = 32 << 10;

/// Answers that carry messages. The client's node sends these in the order of its connection.
const CARRIED: Feature = Feature { what: "messages in the order of their connection", needs: Level(3) };

/// A round ends when its replies and changes take this much memory.
const ROUND_BYTES_MAX: u64 = 8 << 20;

/// The entries that change a group's [stored scripts](crate::StoredScripts), and the broadcast of SCRIPT FLUSH.
pub(crate) const STORED: Feature = Feature { what: "storing scripts", needs: Level(3) };

/// The subcommand of SCRIPT that stores a text in a log, with its origin. Clients cannot send it.
pub(crate) const STORE: &[u8] = b"store";

/// The result of a decision.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Decided {
    /// The reply. It leaves once the entry is applied or, without one, once the leader has proven its lead.
    pub reply: Vec<u8>,
    /// The entry for the log.
    pub entry: Option<Vec<u8>>,
    /// The encoded [broadcasts](crate::Broadcast) that `reply` does not [carry](crate::Carrying). The leader sends
    /// them when the reply leaves.
    pub published: Vec<Vec<u8>>,
}

/// Sees each call of a decision before it runs.
pub trait Reach {
    /// Whether the call may run. If not, its decision is void. Only a call that `is_scripted` may have unforeseen keys.
    fn admits(&self, call: &Call<'_>, is_scripted: bool) -> bool;

    /// How far the time of a call's group is ahead of that of `keys`.
    ///
    /// # Errors
    /// The words of the call's refusal.
    fn shift_ms(&self, _call: &Call<'_>, _keys: &dyn Keyspace) -> Result<u64, &'static str> {
        Ok(0)
    }

    /// Sees the reply to a script's call, which stands in `out` from `start` on, and may replace that of a guess.
    fn review_reply(&self, _call: &Call<'_>, _out: &mut Vec<u8>, _start: usize) {}
}

/// The refusal of a decision that is void.
pub(crate) const OUT_OF_REACH: &str = "ERR a key is out of reach";

/// Decides commands for a group's leader, and keeps its compiled scripts. On a follower it stays empty.
#[derive(Debug, Default)]
pub struct Decider {
    /// The cluster's level and settings.
    pub tuning: crate::exec::notice::Tuning,
    /// The subscribers that PUBLISH counts. `None`: its node has no clients.
    pub receivers: Option<Arc<dyn Receivers>>,
    /// The counts of a script's calls go with its reply, because its client may be at another node.
    carries_calls: bool,
    /// The order of the messages that its decisions publish.
    pub ranking: Ranking,
    /// The stage of the request that is being decided.
    stage: Option<u64>,
    pub(crate) scripts: Scripts,
    pub(crate) functions: Functions,
    /// The libraries whose functions have run in a decision or a pass that may not count.
    pub(crate) unconfirmed: Vec<Vec<u8>>,
    pub(crate) budget: Rc<Budget>,
    /// The commands that scripts have called, until the node takes them.
    calls: Option<Box<CallStatistics>>,
    /// The same of the decisions before one that may be void.
    kept_calls: Option<Box<CallStatistics>>,
}

impl Decider {
    /// Hands out the counts of the commands that scripts have called.
    pub fn take_calls(&mut self) -> Option<Box<CallStatistics>> {
        self.keep_calls();
        self.kept_calls.take()
    }

    /// Adds counts that were [taken](Decider::take_calls).
    pub fn put_back_calls(&mut self, calls: Option<Box<CallStatistics>>) {
        self.keep_calls();
        self.calls = calls;
        self.keep_calls();
    }

    #[inline]
    fn keep_calls(&mut self) {
        match (self.calls.take(), &mut self.kept_calls) {
            (Some(calls), Some(kept)) => kept.add(&calls),
            (Some(calls), kept) => *kept = Some(calls),
            (None, _) => {}
        }
    }

    /// Takes the facts of the next [round](Decider::decide): the leader's group and term, the count of the decisions that it has proposed, and
    /// whether some commands come from other nodes.
    pub fn begin_round(
        &mut self,
        group: raft::GroupId,
        term: raft::Term,
        proposed: u64,
        are_forwarded: bool,
    ) {
        self.carries_calls = are_forwarded;
        self.ranking.begin_round(group.0, term.0, proposed);
    }

    /// Decides the request that fills the stage `id`, in a round of its own.
    pub fn decide_staged(
        &mut self,
        keys: (&dyn Keyspace, Option<&dyn Reach>),
        unix_ms: u64,
        id: u64,
        request: &[u8],
    ) -> Vec<Decided> {
        self.stage = Some(id);
        let decided = self.decide_within(keys, unix_ms, &mut std::iter::once(request));
        self.stage = None;
        decided
    }

    /// Decides commands in order, each on the effects of the earlier ones. It may return fewer results than
    /// there are commands: the rest must wait until these are applied.
    pub fn decide(
        &mut self,
        keys: &dyn Keyspace,
        unix_ms: u64,
        commands: &mut dyn Iterator<Item = &[u8]>,
    ) -> Vec<Decided> {
        self.decide_within((keys, None), unix_ms, commands)
    }

    /// Takes back what the last decision or pass has left: its calls, and the local variables of its functions.
    fn void(&mut self) {
        self.unconfirmed.drain(..).for_each(|library| self.functions.reset(&library));
        self.calls = None;
    }

    fn set_budget(&self, limits: Limits) {
        self.budget.limits.set(limits);
        self.budget.dialect.set(Dialect::at(self.tuning.level));
        self.budget.version.set(self.tuning.settings.version.at(self.tuning.level));
    }

    /// The same, up to the first command that goes beyond a reach.
    pub fn decide_within(
        &mut self,
        (keys, reach): (&dyn Keyspace, Option<&dyn Reach>),
        unix_ms: u64,
        commands: &mut dyn Iterator<Item = &[u8]>,
    ) -> Vec<Decided> {
        let mut rehearsal = Rehearsal::new(keys, unix_ms);
        let (mut decided, began) = (Vec::new(), pulse::now());
        let (limits, mut replies_bytes) = (keys.limits(), 0);
        self.set_budget(limits);
        for command in commands {
            if replies_bytes + rehearsal.taken_bytes() > ROUND_BYTES_MAX {
                break;
            }
            rehearsal.begin_request();
            if !decided.is_empty() && can_be_rehearsed(command) {
                let Some(plain) = rehearse_plain(&mut rehearsal, command) else { break };
                replies_bytes += plain.reply.len() as u64;
                decided.push(plain);
                continue;
            }
            self.budget.renew(time_ms(self.tuning.settings.script_ms));
            if reach.is_some() {
                self.keep_calls();
            }
            self.unconfirmed.clear();
            let mut decision = Decision::new(self, &mut rehearsal, reach, command);
            let mut reply = Vec::new();
            decision.decide(command, &mut reply);
            decision.store_reused();
            let Decision { writes, reply_bytes, has_delivered, has_called, refused, monitored, .. } =
                decision;
            let Decision { mut published, published_bytes, .. } = decision;
            let refused = refused.or_else(|| (reply.len() > limits.reply_bytes).then(|| limits.too_long()));
            if let Some(words) = &refused {
                reply = Vec::new();
                reply::error(&mut reply, format_args!("{words}"));
                match &words[..] {
                    OUT_OF_REACH => self.void(),
                    _ => decided.push(Decided { reply, ..Decided::default() }),
                }
                break; // the rehearsal has what it wrote
            }
            let now_ms = rehearsal.now_ms();
            // A key that has expired for this reply must stay expired for the next.
            let tells_time = rehearsal.take_missed_expired();
            let time = || tells_time.then(|| Command::Time { ms: now_ms }.to_vec());
            // Any other batch has the same effect in the released form.
            let is_large = rehearsal.taken_bytes().max(reply_bytes as u64) > ROUND_BYTES_MAX;
            let entry = self.entry(&writes, now_ms, limits.reply_bytes, is_large || has_delivered);
            if CARRIED.allowed_at(self.tuning.level).is_ok() {
                let fits = published_bytes <= CARRIED_BYTES_MAX.min(limits.reply_bytes - reply.len());
                let messages = (published_bytes > 0 && fits)
                    .then(|| self.ranking.rank(decided.len(), std::mem::take(&mut published)));
                reply = self.carrying(reply, messages, has_called, &monitored.unwrap_or_default());
            }
            // Messages that no entry holds back leave at once, so they wait for a round without writes before them.
            if entry.is_none() && !published.is_empty() && !decided.is_empty() && rehearsal.changes() > 0 {
                break;
            }
            replies_bytes += reply.len() as u64;
            decided.push(Decided { reply, entry: entry.or_else(time), published });
            if pulse::now() >= began + ROUND_TIME_MAX {
                break;
            }
        }
        decided
    }

    /// The entry of a decision's writes, if there are any.
    fn entry(
        &self,
        writes: &Calls<'_>,
        now_ms: u64,
        reply_bytes: usize,
        needs_limit: bool,
    ) -> Option<Vec<u8>> {
        match self.stage {
            Some(id) => writes.spliced(id, now_ms, reply_bytes),
            None if needs_limit && self.tuning.level >= LIMITED_ENTRIES.needs => {
                writes.muted_batch(now_ms, reply_bytes)
            }
            None => writes.batch(now_ms),
        }
    }

    /// A reply with its messages, and with the counts of its calls if its client may be at another node.
    fn carrying(
        &mut self,
        reply: Vec<u8>,
        messages: Option<Broadcast>,
        has_called: bool,
        monitored: &[u8],
    ) -> Vec<u8> {
        let monitored = if reply.len() + monitored.len() <= CARRIED_BYTES_MAX / 2 { monitored } else { &[] };
        let are_carried = has_called && self.carries_calls && reply.len() <= COUNTED_REPLY_BYTES_MAX;
        let calls = self.calls.take_if(|_| are_carried).map(|calls| calls.encode());
        if messages.is_none() && calls.is_none() && monitored.is_empty() {
            return reply;
        }
        Carrying { calls: &calls.unwrap_or_default(), monitored, messages, reply: &reply }.encode()
    }
}

/// Makes the changes of a plain write, for the commands behind it. `None`: its entry may have another effect, so the round ends before it.
fn rehearse_plain(keys: &mut Rehearsal<'_>, write: &[u8]) -> Option<Decided> {
    let (command, mut reply) = (Command::decode(write).ok()?, Vec::new());
    let is_known = runtime::mutant!("decide.skips_plain_write") || execute(keys, &command, &mut reply);
    // An entry without a time may still find a key that has expired here.
    let is_sure =
        is_known && !keys.take_missed_expired() && !keys.is_exhausted() && refusal_in(&reply).is_none();
    is_sure.then(|| Decided { reply, entry: Some(write.to_vec()), published: Vec::new() })
}

/// One command while its leader decides it.
pub(crate) struct Decision<'a, 'k> {
    pub(crate) leader: &'a mut Decider,
    pub(crate) keys: &'a mut Rehearsal<'k>,
    pub(crate) reach: Option<&'a dyn Reach>,
    /// Its keys are [borrowed](crate::exec::borrowing), and `writes` has only the calls that name no key.
    pub(crate) is_borrowed: bool,
    writes: Calls<'k>,
    /// The bytes of the replies to `writes`.
    reply_bytes: usize,
    /// One of them gave a consumer entries, as many as the limit on replies allows.
    has_delivered: bool,
    /// One of its scripts has called a command.
    has_called: bool,
    /// [Those commands](Carrying::monitored), if the client's node has asked for them.
    monitored: Option<Vec<u8>>,
    published: Vec<Vec<u8>>,
    published_bytes: usize,
    /// The scripts that it has used and that are worth storing.
    pub(crate) reused: BTreeMap<Sha, Rc<Source>>,
    /// The error of a limit that it exceeded. Its writes are then dropped.
    pub(crate) refused: Option<String>,
    /// The user whose rights its scripts have. `None`: they have all rights.
    user: Option<User>,
    pub(crate) is_out_of_memory: bool,
}

impl<'a, 'k> Decision<'a, 'k> {
    fn new(
        leader: &'a mut Decider,
        keys: &'a mut Rehearsal<'k>,
        reach: Option<&'a dyn Reach>,
        request: &'k [u8],
    ) -> Decision<'a, 'k> {
        Decision {
            writes: if leader.stage.is_some() { Calls::of_staged(request) } else { Calls::default() },
            leader,
            keys,
            reach,
            is_borrowed: false,
            reply_bytes: 0,
            has_delivered: false,
            has_called: false,
            monitored: None,
            published: Vec::new(),
            published_bytes: 0,
            reused: BTreeMap::new(),
            refused: None,
            user: None,
            is_out_of_memory: false,
        }
    }

    /// The dialect of the commands that it composes.
    fn dialect(&self) -> Dialect {
        Dialect::at(self.leader.tuning.level)
    }

    /// Keeps a script's command for its answer, if that is asked for.
    fn monitor(&mut self, db: u8, words: &[&[u8]]) {
        if let Some(monitored) =
            self.monitored.as_mut().filter(|monitored| monitored.len() < MONITORED_BYTES_MAX)
        {
            monitored.push(db);
            pack::put(monitored, &pack::of(words));
        }
    }

    fn decide(&mut self, command: &[u8], out: &mut Vec<u8>) {
        match Command::decode(command) {
            Ok(Command::Run(call)) => self.decide_call(&call, out),
            Ok(Command::Call(call)) if self.is_borrowed => self.decide_call(&call, out),
            Ok(Command::Batch(batch)) if self.is_borrowed => self.decide_exec(0, &batch, out),
            Ok(Command::Exec { watch, batch }) => self.decide_exec(watch, &batch, out),
            Ok(Command::Restricted { user, is_out_of_memory, command }) if self.user.is_none() => {
                // Rules that cannot be read allow nothing.
                (self.user, self.is_out_of_memory) =
                    (Some(User::decode(user).unwrap_or_default()), is_out_of_memory);
                self.decide(command, out);
            }
            Ok(Command::Monitored { command }) if self.monitored.is_none() => {
                self.monitored = Some(Vec::new());
                self.decide(command, out);
            }
            _ => reply::error(out, format_args!("ERR no leader carries this out")),
        }
    }

    /// EXEC.
    fn decide_exec(&mut self, watch: u64, batch: &Batch<'_>, out: &mut Vec<u8>) {
        if watch != 0 && !self.keys.is_unchanged(watch) {
            return out.extend_from_slice(b"*-1\r\n");
        }
        reply::array_header(out, batch.len());
        batch.calls().for_each(|call| self.decide_call(&call, out));
    }

    fn decide_call(&mut self, call: &Call<'_>, out: &mut Vec<u8>) {
        if self.refused.is_some() || self.reach.is_some_and(|reach| !reach.admits(call, false)) {
            return;
        }
        let Some(row) = Registry::operation(call.number) else {
            return reply::error(out, format_args!("ERR unknown command"));
        };
        let Some(decide) = row.decide else { return self.write(call, out) };
        let mut args = Args::new();
        args.push(row.name.as_bytes());
        call.args.iter().for_each(|arg| args.push(arg));
        if !row.takes(args.len()) {
            return reply::error(out, format_args!("ERR syntax error"));
        }
        let done = decide(self, call.db, &args, out);
        if let Some(stopped) = self.leader.budget.stopped_at_end() {
            // A killed script must not run again as a transaction.
            self.refused
                .take_if(|_| stopped == Stopped::Killed && !runtime::mutant!("decide.foreign_outlives_kill"));
            self.refused.get_or_insert_with(|| stopped.words("the script"));
        }
        if let Err(words) = done {
            reply::error(out, format_args!("{words}"));
        }
    }

    /// Adds a message to the broadcasts, and answers the number of its subscribers.
    pub(crate) fn publish(&mut self, sort: Sort, args: &[&[u8]], out: &mut Vec<u8>) -> Result<(), String> {
        let broadcast = Broadcast::Publish { sort, channel: args[1].to_vec(), message: args[2].to_vec() };
        self.published.push(broadcast.encode());
        self.published_bytes += size_of::<Broadcast>() + args[1].len() + args[2].len();
        if self.published_bytes > PUBLISHED_BYTES_MAX {
            let limit = PUBLISHED_BYTES_MAX >> 20;
            self.refused = Some(format!("ERR it publishes more than {limit} MiB; nothing was changed"));
        }
        let count =
            self.leader.receivers.as_ref().map_or(Some(0), |receivers| receivers.count(sort, args[1]));
        let count = count.ok_or_else(|| self.refused.insert(OUTNUMBERED.to_owned()).clone())?;
        reply::integer(out, i64::try_from(count).unwrap_or(i64::MAX));
        Ok(())
    }

    /// Applies a call to the rehearsal, and adds it to the entry if it changes keys.
    fn write(&mut self, call: &Call<'_>, out: &mut Vec<u8>) {
        let (before, start) = (self.keys.changes(), out.len());
        match self.reach.map(|reach| reach.shift_ms(call, self.keys)) {
            Some(Ok(shift_ms)) => self.keys.shift_ms = shift_ms,
            Some(Err(words)) => return reply::error(out, format_args!("{words}")),
            None => {}
        }
        if !execute_call(call, self.keys, out) {
            reply::error(out, format_args!("ERR unknown command"));
        }
        let limits = self.keys.limits();
        if self.keys.is_exhausted() {
            self.refused = Some(limits.too_large());
        } else if let Some(words) = refusal_in(&out[start..]) {
            self.refused = Some(words);
        } else if out.len() > limits.reply_bytes {
            self.refused = Some(limits.too_long());
        } else if self.keys.changes() > before && !(self.is_borrowed && borrowed::names_keys(call)) {
            self.writes.add(call);
            self.has_delivered |= call.is(Mark::ReadsBacklog);
            // In the released form all calls of the batch have one reply, and a pop that does not fit there takes nothing.
            self.reply_bytes += out.len() - start;
            if self.reply_bytes > BATCH_REPLY_BYTES_MAX && self.leader.tuning.level < LIMITED_ENTRIES.needs {
                self.refused = Some(crate::data::rdb::Replay::ANSWERS_TOO_MUCH.to_owned());
            }
            if self.writes.bytes() > raft::COMMAND_BYTES_MAX - 128 {
                self.refused = Some("ERR it writes more than 32 MiB; nothing was changed".to_owned());
            }
        }
    }

    /// Like `write`, for a command that the leader itself composes.
    pub(crate) fn write_own(&mut self, args: &[&[u8]]) {
        let (number, _) =
            Registry::operation_named(args).and_then(|(row, _)| row.work).expect("it stands in the table");
        self.write(&Call::writing(self.dialect(), 0, number, List::slice(&args[1..])), &mut Vec::new());
    }

    /// Stores the scripts that this request has used again, where there is room. Only a request with an entry of its own does, so
    /// that one that reads stays a read.
    fn store_reused(&mut self) {
        if self.reused.is_empty()
            || self.refused.is_some()
            || STORED.allowed_at(self.leader.tuning.level).is_err()
        {
            return;
        }
        for (sha, source) in std::mem::take(&mut self.reused) {
            let fits = (1..raft::COMMAND_BYTES_MAX / 2).contains(&self.writes.bytes());
            let stored = self.keys.scripts();
            if fits && stored.get(&sha).is_none() && stored.check_room(Origin::Reused, source.text()).is_ok()
            {
                self.write_own(&[b"script", STORE, &[Origin::Reused as u8], source.text()]);
            }
        }
    }
}

#[cfg(test)]
mod tests;
