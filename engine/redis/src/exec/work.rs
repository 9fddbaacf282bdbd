//! How a group carries commands out: alike on every replica.

use std::borrow::Cow;

use net::level::{Feature, Level};
use net::resp::{parse_integer, reply};
use smallvec::SmallVec;

use crate::base::answer::{Room, count};
use crate::base::dialect::Dialect;
use crate::base::errors::{NOT_AN_INTEGER, Stop, TOO_LONG};
use crate::base::limits::{KEY_BYTES_MAX, Limits, VALUE_BYTES_MAX, check_string};
use crate::data::keyspace::{Expires, Keyspace, Type, Value};
use crate::data::types::{Collection, Hash, KeyIn, StoredString};
use crate::entry::command::{Batch, Call, Command};
use crate::entry::stage::StageAction;
use crate::entry::wait::WaiterAction;
use crate::exec::operation::{Operation, Operations, Work};
use crate::exec::strings;
use crate::exec::waiting::Wants;
use crate::exec::walks::{self, type_name};
use crate::spec::{Registry, Specs};

/// Within this length the replies of a batch that names no limit are sure to fit.
pub(crate) const BATCH_REPLY_BYTES_MAX: usize = 24 << 20;

/// Such a batch keeps this much of its reply free for the refusal of each call.
const REFUSAL_BYTES: usize = 78;

/// The most fields that one [`Command::Prune`] removes. Logs depend on this number.
pub const PRUNED_MAX: usize = 512;

enum Access<'j> {
    Check,
    Read(&'j dyn Keyspace),
    Write(&'j mut dyn Keyspace),
}

/// A command while a group checks or applies it.
///
/// Its function parses the arguments before it looks at the keys, so invalid arguments never reach a log. An
/// argument that a later release adds must [ask](Job::needs) for that release's feature level.
pub struct Job<'j> {
    /// The name and the arguments.
    pub args: &'j [&'j [u8]],
    /// What the table calls it.
    pub name: &'static str,
    /// The database.
    pub db: u8,
    /// The time that the leader has stamped on its call.
    stamp_ms: u64,
    /// How long the reply may get, and its dialect.
    pub(crate) room: Room,
    /// For each key of a blocking command: whether the attempt skips it.
    pub(crate) skipped: &'j [bool],
    /// The level that the arguments may ask for: the cluster's while they are checked, and else the dialect's last.
    level: Level,
    keys: Access<'j>,
    out: &'j mut Vec<u8>,
    has_looked: bool,
}

impl<'j> Job<'j> {
    /// Says that an option needs a feature level. The function calls it before its first look at the keys.
    ///
    /// # Errors
    /// The cluster is below that level.
    pub fn needs(&self, level: u16) -> Result<(), Stop> {
        let feature = Feature { what: "this option", needs: Level(level) };
        feature.allowed_at(self.level).map_err(|too_low| format!("LEVEL {too_low}").into())
    }

    /// The time in milliseconds since 1970: the log's, or when a question was asked. Keys expire by the log's.
    pub fn now_ms(&self) -> u64 {
        self.stamp_ms.max(match &self.keys {
            Access::Check => 0,
            Access::Read(keys) => keys.now_ms(),
            Access::Write(keys) => keys.now_ms(),
        })
    }

    /// The time from which a time to live counts.
    pub(crate) fn ttl_start_ms(&self) -> u64 {
        self.now_ms().saturating_add(self.dialect().rounding_ms().into())
    }

    /// The release of Redis that the command follows.
    pub(crate) fn dialect(&self) -> Dialect {
        self.room.dialect
    }

    /// The keys, and where the reply goes.
    ///
    /// # Errors
    /// [`Stop::Checked`]: only the arguments were asked about.
    pub fn read(&mut self) -> Result<(&dyn Keyspace, &mut Vec<u8>), Stop> {
        self.has_looked = true;
        match &self.keys {
            Access::Check => Err(Stop::Checked),
            Access::Read(keys) => Ok((*keys, self.out)),
            Access::Write(keys) => Ok((&**keys, self.out)),
        }
    }

    /// The keys for changing, and where the reply goes.
    ///
    /// # Errors
    /// [`Stop::Checked`]: only the arguments were asked about.
    ///
    /// # Panics
    /// If the table does not say that the command writes.
    pub fn write(&mut self) -> Result<(&mut dyn Keyspace, &mut Vec<u8>), Stop> {
        self.has_looked = true;
        match &mut self.keys {
            Access::Check => Err(Stop::Checked),
            Access::Read(_) => panic!("{} writes, and its row does not say so", self.args[0].escape_ascii()),
            Access::Write(keys) => Ok((&mut **keys, self.out)),
        }
    }

    /// The collection under the first argument, empty if there is none; the keys; and where the reply goes.
    #[inline(always)] // the caller decodes into its own variable
    pub(crate) fn view<C: Collection>(&mut self) -> Result<(C, &dyn Keyspace, &mut Vec<u8>), Stop> {
        let at = self.key_in(1)?;
        let (keys, out) = self.read()?;
        Ok((C::open(keys, at)?, keys, out))
    }

    /// Like `view`, for changing, with the key to save the collection under.
    #[inline(always)] // the caller decodes into its own variable
    pub(crate) fn edit<C: Collection>(
        &mut self,
    ) -> Result<(C, KeyIn<'j>, &mut dyn Keyspace, &mut Vec<u8>), Stop> {
        let at = self.key_in(1)?;
        let (keys, out) = self.write()?;
        Ok((C::open(keys, at)?, at, keys, out))
    }

    /// The key at a place, with its database.
    pub(crate) fn key_in(&self, at: usize) -> Result<KeyIn<'j>, Stop> {
        Ok((self.db, self.key(at)?))
    }

    /// Redis's words for too few or too many arguments.
    pub(crate) fn wrong_arity(&self) -> Stop {
        format!("ERR wrong number of arguments for '{}' command", self.name).into()
    }

    /// The key at a place among the arguments.
    pub fn key(&self, at: usize) -> Result<&'j [u8], Stop> {
        let key = self.args[at];
        if key.len() > KEY_BYTES_MAX { Err(key_too_long()) } else { Ok(key) }
    }

    /// The string at a place.
    pub fn string(&self, at: usize) -> Result<&'j [u8], Stop> {
        check_string(self.dialect(), self.args[at].len()).map(|()| self.args[at])
    }

    /// The field of a hash at a place.
    pub fn field(&self, at: usize) -> Result<&'j [u8], Stop> {
        let value = self.args[at];
        if value.len() > VALUE_BYTES_MAX { Err(TOO_LONG.into()) } else { Ok(value) }
    }

    /// The integer at a place.
    pub fn integer(&self, at: usize) -> Result<i64, Stop> {
        parse_integer(self.args[at]).ok_or(NOT_AN_INTEGER.into())
    }

    /// Whether a word in any case stands at a place.
    pub fn is(&self, at: usize, word: &str) -> bool {
        self.args.get(at).is_some_and(|arg| arg.eq_ignore_ascii_case(word.as_bytes()))
    }
}

/// Whether an encoded write is of a command that can be a [no-op](Operation::no_op), by its first bytes.
#[inline]
pub fn may_be_no_op(command: &[u8]) -> bool {
    crate::entry::codec::call_number(command)
        .and_then(Registry::operation)
        .is_some_and(|row| row.no_op.is_some())
}

/// The reply of a write, if it surely [changes nothing](Operation::no_op).
pub fn no_op_reply(keys: &dyn Keyspace, call: &Call<'_>) -> Option<&'static [u8]> {
    Registry::operation(call.number)?.no_op?(keys, call)
}

/// The error for a key that is too long.
pub(crate) fn key_too_long() -> Stop {
    format!("ERR key exceeds maximum allowed size ({KEY_BYTES_MAX} bytes)").into()
}

/// The name and the arguments of a call.
pub(crate) type Args<'a> = SmallVec<&'a [u8], 8>;

/// Checks the arguments of a call, and returns the error's words. `args` begins with the name.
pub(crate) fn check(
    dialect: Dialect,
    name: &'static str,
    work: Work,
    args: &[&[u8]],
) -> Result<(), Cow<'static, str>> {
    check_at(dialect.last_level(), name, work, args)
}

/// Checks the arguments of a command on its way to a log, in a cluster at `level`.
pub(crate) fn check_at(
    level: Level,
    name: &'static str,
    work: Work,
    args: &[&[u8]],
) -> Result<(), Cow<'static, str>> {
    let mut out = Vec::new();
    let mut job = Job {
        args,
        name,
        db: 0,
        stamp_ms: 0,
        room: Room::behind(&out, Limits::RELEASED).speaking(Dialect::at(level)),
        skipped: &[],
        level,
        keys: Access::Check,
        out: &mut out,
        has_looked: false,
    };
    match work(&mut job) {
        Err(Stop::Refused(words)) => Err(words),
        Ok(()) | Err(Stop::Checked) => Ok(()),
    }
}

/// The row and the work of a call, whose name and arguments go into `args`.
#[inline(always)] // the list is then known to be short
fn known<'a>(call: &Call<'a>, args: &mut Args<'a>) -> Option<(&'static Operation, Work)> {
    let row = Registry::operation(call.number)?;
    let (_, work) = row.work?;
    args.push(row.name.as_bytes());
    call.args.iter().for_each(|arg| args.push(arg));
    let called = Registry::called(call.number, args)?;
    (called.takes(args.len()) && (call.writes || !called.writes() && !row.is_decided()))
        .then_some((row, work))
}

/// Whether this version knows a command: the numbers of its calls, and their arguments.
pub fn knows(command: &Command<'_>) -> bool {
    match command {
        Command::Call(call) => knows_call(call),
        Command::Batch(batch) | Command::Exec { batch, .. } => knows_batch(batch),
        Command::Run(call) => knows_call(call),
        Command::Limited { command, .. } => knows(command),
        Command::Restricted { command, .. } => Command::decode(command)
            .is_ok_and(|inner| matches!(inner, Command::Run(_) | Command::Exec { .. }) && knows(&inner)),
        Command::Monitored { command } => Command::decode(command).is_ok_and(|inner| {
            inner.is_run() && !matches!(inner, Command::Monitored { .. }) && knows(&inner)
        }),
        // Only the leader itself makes a splice.
        Command::Stage(stage) => !matches!(stage.action, StageAction::Apply(_)),
        Command::Wait(wait) => {
            !matches!(&wait.step, WaiterAction::Attempt(_, call) if wants_of(call).is_none())
        }
        _ => true,
    }
}

fn knows_batch(batch: &Batch<'_>) -> bool {
    batch.calls().inspect(|_| runtime::pulse::work(2)).all(|call| knows_call(&call))
}

fn knows_call(call: &Call<'_>) -> bool {
    let mut args = Args::new();
    known(call, &mut args).is_some_and(|(row, work)| check(call.dialect(), row.name, work, &args).is_ok())
}

/// Applies a call that may write. False: this version does not know it, and nothing was done.
pub(crate) fn execute_call(call: &Call<'_>, keys: &mut dyn Keyspace, out: &mut Vec<u8>) -> bool {
    let room = Room::behind(out, keys.limits());
    run(call, Access::Write(keys), room, &[], out)
}

/// What a blocking command waits for. `None`: it is no such command.
pub(crate) fn wants_of<'a>(call: &Call<'a>) -> Option<Wants<'a>> {
    let mut args = Args::new();
    let (row, work) = known(call, &mut args)?;
    check(call.dialect(), row.name, work, &args).ok()?;
    row.blocks?(&args).ok()?
}

/// Applies a blocking command to the keys that are not skipped.
pub(crate) fn attempt_call(call: &Call<'_>, keys: &mut dyn Keyspace, skipped: &[bool], out: &mut Vec<u8>) {
    let room = Room::behind(out, keys.limits());
    let is_known = run(call, Access::Write(keys), room, skipped, out);
    assert!(is_known, "its wants were read");
}

/// False: this version does not know the command, and nothing was done.
fn run(call: &Call<'_>, keys: Access<'_>, room: Room, skipped: &[bool], out: &mut Vec<u8>) -> bool {
    let mut args = Args::new();
    let Some((row, work)) = known(call, &mut args) else { return false };
    let start = out.len();
    let (done, has_looked) = {
        let keys = match keys {
            Access::Check => Access::Check,
            Access::Read(keys) => Access::Read(keys),
            Access::Write(keys) => {
                keys.aim_ids(call.db, args.get(1).copied().unwrap_or_default());
                Access::Write(keys)
            }
        };
        let (db, stamp_ms, level) = (call.db, call.time_ms, call.dialect().last_level());
        let mut job = Job {
            args: &args,
            name: row.name,
            db,
            stamp_ms,
            room: room.speaking(call.dialect()),
            skipped,
            level,
            keys,
            out,
            has_looked: false,
        };
        (work(&mut job), job.has_looked)
    };
    match done.and_then(|()| room.check(out)) {
        Ok(()) => {}
        // The proposer accepted these arguments, so it runs a newer release.
        Err(_) if !has_looked => return false,
        Err(Stop::Refused(words)) => {
            out.truncate(start);
            reply::error(out, format_args!("{words}"));
        }
        Err(Stop::Checked) => unreachable!("the keys are there"),
    }
    true
}

/// Applies a command and writes its reply. False: this version does not know it, and nothing was done.
#[must_use]
pub fn execute<K: Keyspace>(keys: &mut K, command: &Command<'_>, out: &mut Vec<u8>) -> bool {
    match *command {
        Command::Set { key, value, condition, get } => {
            refused(strings::put(keys, (0, key), value, condition, get, Expires::Never, out), out);
        }
        Command::SetNx { key, value } => strings::put_new(keys, (0, key), value, out),
        Command::GetDel { key } => refused(strings::get_and_delete(keys, (0, key), out), out),
        Command::MSet { ref pairs } => {
            pairs.pairs().for_each(|(key, value)| strings::store(keys, (0, key), value, Expires::Never));
            reply::ok(out);
        }
        Command::Del { keys: ref some } => {
            let removed = some.iter().filter(|key| keys.delete(0, key)).count();
            count(out, removed);
        }
        Command::Append { key, value } => {
            let dialect = Dialect::Redis7.probed("short_append");
            refused(strings::append_to(keys, dialect, (0, key), value, out), out)
        }
        Command::SetRange { key, offset, value } => {
            let dialect = Dialect::Redis7.probed("short_setrange");
            refused(strings::write_range(keys, dialect, (0, key), offset, value, out), out);
        }
        Command::IncrBy { key, by } => refused(strings::add(keys, (0, key), by, out), out),
        Command::Flush => {
            keys.clear(Some(0));
            reply::ok(out);
        }
        Command::Time { ms } => {
            keys.advance(ms);
            keys.remove_expired();
            reply::ok(out);
        }
        Command::Prune { ms, keys: ref some } => {
            keys.advance(ms);
            keys.remove_expired();
            some.in_databases().fold(PRUNED_MAX, |most, at| most - Hash::prune(keys, at, most));
            reply::ok(out);
        }
        Command::Call(ref call) if call.writes => {
            keys.advance(call.time_ms);
            return execute_call(call, keys, out);
        }
        Command::Batch(ref batch) => return execute_batch(keys, batch, Replies::Shared, out),
        Command::Limited { is_muted, ref command, .. } => {
            let Command::Batch(batch) = &**command else { return execute(keys, command, out) };
            return execute_batch(keys, batch, if is_muted { Replies::Dropped } else { Replies::Apart }, out);
        }
        ref other => return read(keys, other, out),
    }
    true
}

/// How the replies of a batch's calls meet their limit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Replies {
    /// All share it, as in release 0.2.0.
    Shared,
    /// Each has it. The leader has made sure that all fit together.
    Apart,
    /// Each has it, and is dropped.
    Dropped,
}

/// Applies all calls, or none if one is unknown. The replies form one array.
fn execute_batch<K: Keyspace>(keys: &mut K, batch: &Batch<'_>, replies: Replies, out: &mut Vec<u8>) -> bool {
    if !knows_batch(batch) {
        return false;
    }
    keys.advance(batch.time_ms);
    reply::array_header(out, if replies == Replies::Dropped { 0 } else { batch.len() });
    let (start, limits) = (out.len(), keys.limits());
    let shared = Room::behind(out, Limits::RELEASED).less(REFUSAL_BYTES * batch.len().min(1 << 16));
    for call in batch.calls() {
        let room = if replies == Replies::Shared { shared } else { Room::behind(out, limits) };
        let is_known = run(&call, Access::Write(keys), room, &[], out);
        assert!(is_known, "looked at above");
        if replies == Replies::Dropped {
            out.truncate(start);
        }
    }
    true
}

const NO_QUERY: &[u8] = b"-ERR a write was sent as a query\r\n";

/// Answers a question about the keys. A write is refused unless it is a no-op. False: this version does not
/// know the question.
#[must_use]
pub fn read<K: Keyspace>(keys: &K, command: &Command<'_>, out: &mut Vec<u8>) -> bool {
    match *command {
        Command::Get { key } => match keys.value(0, key) {
            Some(Value { kind: Type::String, bytes, .. }) => reply::bulk(out, bytes),
            other => {
                let string = other.map(StoredString::of).transpose();
                refused(string.and_then(|string| strings::answer(keys, string, out)), out);
            }
        },
        Command::MGet { keys: ref some } => {
            let (start, room) = (out.len(), Room::behind(out, keys.limits()));
            reply::array_header(out, some.len());
            let done = strings::get_each(keys, 0, some.iter(), room, out);
            refused(done.inspect_err(|_| out.truncate(start)), out);
        }
        Command::Exists { keys: ref some } => {
            count(out, some.iter().filter(|key| keys.exists(0, key)).count());
        }
        Command::Type { key } => {
            reply::simple(out, type_name(keys.peek(0, key)));
        }
        Command::StrLen { key } => refused(strings::length(keys, (0, key)).map(|len| count(out, len)), out),
        Command::GetRange { key, start, end } => {
            refused(strings::read_range(keys, (0, key), start, end, out), out)
        }
        Command::Scan { cursor, then, count, pattern, kind } => {
            walks::scan(keys, 0, (cursor, then), count, (pattern, kind), out);
        }
        Command::Keys { pattern } => walks::keys(keys, 0, pattern, out),
        Command::RandomKey { seed } => walks::random_key(keys, 0, seed, out),
        Command::DbSize => {
            keys.count_keys();
            count(out, keys.len(0));
        }
        Command::SlotLen { slot } => {
            keys.count_keys();
            count(out, keys.slot_len(slot));
        }
        Command::SlotKeys { slot, count } => walks::slot_keys(keys, slot, count, out),
        Command::Answer { reply } => out.extend_from_slice(reply),
        Command::Watch { token, db, keys: ref some } => {
            refused(keys.watch(None, token, db, &mut some.iter()).map(|()| reply::ok(out)), out);
        }
        Command::WatchMore { previous, token, db, keys: ref some } => {
            refused(keys.watch(Some(previous), token, db, &mut some.iter()).map(|()| reply::ok(out)), out);
        }
        Command::Unwatch { token } => {
            keys.unwatch(token);
            reply::ok(out);
        }
        Command::Call(ref call) if !call.writes => {
            return run(call, Access::Read(keys), Room::behind(out, keys.limits()), &[], out);
        }
        Command::Call(ref call) => out.extend_from_slice(no_op_reply(keys, call).unwrap_or(NO_QUERY)),
        _ => out.extend_from_slice(NO_QUERY),
    }
    true
}

fn refused(done: Result<(), Stop>, out: &mut Vec<u8>) {
    if let Err(Stop::Refused(words)) = done {
        reply::error(out, format_args!("{words}"));
    }
}
