//! What only a group's leader can carry out: scripts, and transactions that hang on what has changed.
//!
//! It finds out what they come to on a [`Rehearsal`] of the keys, when all that its log has is applied. What they write is what the log
//! gets: a batch of calls, alike for every replica. What they answer is kept until that is committed.

mod caller;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use net::level::{Feature, Level};
use net::resp::reply;
use runtime::pulse;

use crate::base::limits::{LIMITED_ENTRIES, refusal_in};
use crate::base::sha::Sha;
use crate::data::keyspace::Keyspace;
use crate::data::scripts::Origin;
use crate::entry::codec::Calls;
use crate::entry::command::{Batch, Call, Command, List};
use crate::exec::broadcast::{Broadcast, Sort};
use crate::exec::calls::CallStatistics;
use crate::exec::operation::Operations;
use crate::exec::rehearsal::Rehearsal;
use crate::exec::scripts::{Budget, Functions, Scripts, Source, time_ms};
use crate::exec::users::User;
use crate::exec::work::{BATCH_REPLY_BYTES_MAX, execute_call};
use crate::spec::{Mark, Registry};
pub(crate) use caller::{Caller, NOT_ALLOWED};

/// What a leader carries out in one go: others of its shard wait for that.
const RUNS_MAX: usize = 256;

/// After this time a leader proposes what it has decided, before it runs more.
const RUNS_TIME_MAX: Duration = Duration::from_millis(50);

/// The messages that one request publishes, which wait in memory until it is committed.
const PUBLISHED_BYTES_MAX: usize = 64 << 20;

/// Commands whose replies or changes take this much memory are proposed before more are run.
const RUNS_BYTES_MAX: u64 = 8 << 20;

/// The entries that change a group's [stored scripts](crate::StoredScripts), and the broadcast of SCRIPT FLUSH.
pub(crate) const STORED: Feature = Feature { what: "storing scripts", needs: Level(3) };

/// The subcommand of SCRIPT that stores a text in a log, with its origin. Clients cannot send it.
pub(crate) const STORE: &[u8] = b"store";

/// What became of a command that a leader has carried out.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Decided {
    /// The answer, once the entry is applied, or, if there is none, once it is proven that this leader still led.
    pub reply: Vec<u8>,
    /// What the log is to say.
    pub entry: Option<Vec<u8>>,
    /// What is [broadcast](crate::Broadcast) then, encoded.
    pub published: Vec<Vec<u8>>,
}

/// What the leader of a group knows that no log has. Followers have it, too, and it stays empty there.
#[derive(Debug, Default)]
pub struct Decider {
    /// The cluster's level and settings.
    pub tuning: crate::exec::notice::Tuning,
    pub(crate) scripts: Scripts,
    pub(crate) functions: Functions,
    pub(crate) budget: Rc<Budget>,
    /// The commands that scripts have called, until the node takes them.
    calls: Option<Box<CallStatistics>>,
}

impl Decider {
    /// The commands that scripts have called since this was asked last.
    pub fn take_calls(&mut self) -> Option<Box<CallStatistics>> {
        self.calls.take()
    }

    /// Carries out commands in their order, each as if the log had what those before it came to. Fewer than there are if the rest has to
    /// wait until that is so.
    pub fn decide(
        &mut self,
        keys: &dyn Keyspace,
        unix_ms: u64,
        commands: &mut dyn Iterator<Item = &[u8]>,
    ) -> Vec<Decided> {
        let mut rehearsal = Rehearsal::new(keys, unix_ms);
        let (mut decided, began) = (Vec::new(), pulse::now());
        let (limits, mut replies_bytes) = (keys.limits(), 0);
        self.budget.limits.set(limits);
        for command in commands.take(RUNS_MAX) {
            rehearsal.begin_request();
            self.budget.renew(time_ms(self.tuning.settings.script_ms));
            let mut decision = Decision::new(self, &mut rehearsal);
            let mut reply = Vec::new();
            decision.decide(command, &mut reply);
            decision.store_reused();
            let Decision { writes, reply_bytes, has_delivered, published, refused, .. } = decision;
            let refused = refused.or_else(|| (reply.len() > limits.reply_bytes).then(|| limits.too_long()));
            if let Some(words) = &refused {
                reply = Vec::new();
                reply::error(&mut reply, format_args!("{words}"));
                decided.push(Decided { reply, ..Decided::default() });
                break; // the rehearsal has what it wrote
            }
            let now_ms = rehearsal.now_ms();
            // What has expired for this answer must not come back for the next.
            let tells_time = rehearsal.take_missed_expired();
            let time = || tells_time.then(|| Command::Time { ms: now_ms }.to_vec());
            // Any other batch has the same effect in the released form.
            let is_large = rehearsal.taken_bytes().max(reply_bytes as u64) > RUNS_BYTES_MAX;
            let entry = match (is_large || has_delivered) && self.tuning.level >= LIMITED_ENTRIES.needs {
                true => writes.muted_batch(now_ms, limits.reply_bytes),
                false => writes.batch(now_ms),
            };
            replies_bytes += reply.len() as u64;
            decided.push(Decided { reply, entry: entry.or_else(time), published });
            if replies_bytes + rehearsal.taken_bytes() > RUNS_BYTES_MAX
                || pulse::now() >= began + RUNS_TIME_MAX
            {
                break;
            }
        }
        decided
    }
}

/// A command while it is carried out.
pub(crate) struct Decision<'a, 'k> {
    pub(crate) leader: &'a mut Decider,
    pub(crate) keys: &'a mut Rehearsal<'k>,
    writes: Calls,
    /// What these have answered.
    reply_bytes: usize,
    /// One of them gave a consumer entries, as many as the limit on replies allows.
    has_delivered: bool,
    published: Vec<Vec<u8>>,
    published_bytes: usize,
    /// The scripts that it has used and that are worth storing.
    pub(crate) reused: BTreeMap<Sha, Rc<Source>>,
    /// It went beyond a limit, and nothing of it counts.
    pub(crate) refused: Option<String>,
    /// Whose rights its scripts have; `None`: all.
    user: Option<User>,
    pub(crate) is_out_of_memory: bool,
}

impl<'a, 'k> Decision<'a, 'k> {
    fn new(leader: &'a mut Decider, keys: &'a mut Rehearsal<'k>) -> Decision<'a, 'k> {
        Decision {
            leader,
            keys,
            writes: Calls::default(),
            reply_bytes: 0,
            has_delivered: false,
            published: Vec::new(),
            published_bytes: 0,
            reused: BTreeMap::new(),
            refused: None,
            user: None,
            is_out_of_memory: false,
        }
    }

    fn decide(&mut self, command: &[u8], out: &mut Vec<u8>) {
        match Command::decode(command) {
            Ok(Command::Run(call)) => self.carry_out(&call, out),
            Ok(Command::Exec { watch, batch }) => self.execute(watch, &batch, out),
            Ok(Command::Restricted { user, is_out_of_memory, command }) if self.user.is_none() => {
                // Rules that cannot be read allow nothing.
                (self.user, self.is_out_of_memory) =
                    (Some(User::decode(user).unwrap_or_default()), is_out_of_memory);
                self.decide(command, out);
            }
            _ => reply::error(out, format_args!("ERR no leader carries this out")),
        }
    }

    /// EXEC.
    fn execute(&mut self, watch: u64, batch: &Batch<'_>, out: &mut Vec<u8>) {
        if watch != 0 && !self.keys.is_unchanged(watch) {
            return out.extend_from_slice(b"*-1\r\n");
        }
        reply::array_header(out, batch.len());
        batch.calls().for_each(|call| self.carry_out(&call, out));
    }

    fn carry_out(&mut self, call: &Call<'_>, out: &mut Vec<u8>) {
        if self.refused.is_some() {
            return;
        }
        let Some(row) = Registry::operation(call.number) else {
            return reply::error(out, format_args!("ERR unknown command"));
        };
        let Some(decide) = row.decide else { return self.write(call, out) };
        let args: Vec<&[u8]> = std::iter::once(row.name.as_bytes()).chain(call.args.iter()).collect();
        if !row.takes(args.len()) {
            return reply::error(out, format_args!("ERR syntax error"));
        }
        let done = decide(self, call.db, &args, out);
        if let Some(stopped) = self.leader.budget.stopped() {
            self.refused.get_or_insert_with(|| stopped.words("the script"));
        }
        if let Err(words) = done {
            reply::error(out, format_args!("{words}"));
        }
    }

    /// Has a message published with the rest. How many get it is not known before.
    pub(crate) fn publish(&mut self, sort: Sort, args: &[&[u8]], out: &mut Vec<u8>) -> Result<(), String> {
        let broadcast = Broadcast::Publish { sort, channel: args[1].to_vec(), message: args[2].to_vec() };
        self.published.push(broadcast.encode());
        self.published_bytes += size_of::<Broadcast>() + args[1].len() + args[2].len();
        if self.published_bytes > PUBLISHED_BYTES_MAX {
            let limit = PUBLISHED_BYTES_MAX >> 20;
            self.refused = Some(format!("ERR it publishes more than {limit} MiB; nothing was changed"));
        }
        reply::integer(out, 0);
        Ok(())
    }

    /// Carries out a command on keys, and notes it if it changes them.
    fn write(&mut self, call: &Call<'_>, out: &mut Vec<u8>) {
        let (before, start) = (self.keys.changes(), out.len());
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
        } else if self.keys.changes() > before {
            self.writes.add(call);
            self.has_delivered |= call.is(Mark::ReadsBacklog);
            // In the released form all calls of the batch have one reply, and a pop that does not fit there takes nothing.
            self.reply_bytes += out.len() - start;
            if self.reply_bytes > BATCH_REPLY_BYTES_MAX && self.leader.tuning.level < LIMITED_ENTRIES.needs {
                self.refused = Some(crate::data::rdb::Replay::ANSWERS_TOO_MUCH.to_owned());
            }
            if self.writes.bytes() > raft::COMMAND_BYTES_MAX - 64 {
                self.refused = Some("ERR it writes more than 32 MiB; nothing was changed".to_owned());
            }
        }
    }

    /// Writes by a command of the server's own making.
    pub(crate) fn write_own(&mut self, args: &[&[u8]]) {
        let (number, _) =
            Registry::operation_named(args).and_then(|(row, _)| row.work).expect("it stands in the table");
        self.write(
            &Call { time_ms: 0, writes: true, db: 0, number, args: List::slice(&args[1..]) },
            &mut Vec::new(),
        );
    }

    /// Stores the scripts that this request has used again, where there is room. Only a request with an entry of its own does, so
    /// that one that reads stays a read.
    fn store_reused(&mut self) {
        if self.refused.is_some() || STORED.allowed_at(self.leader.tuning.level).is_err() {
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
