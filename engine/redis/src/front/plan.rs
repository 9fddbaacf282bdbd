//! From a request to what must be done for it.

use std::borrow::Cow;
use std::fmt::Arguments;
use std::time::Duration;

use net::level::{Feature, Level};
use net::resp::reply;
use raft::GroupId;
use snapshot::transfer::FilesAsk;

use crate::base::dialect::Dialect;
use crate::base::errors::{OUT_OF_MEMORY, UNKNOWN_SIZE};
use crate::base::limits::{KEY_BYTES_MAX, LONG_STRINGS};
use crate::base::slot::key_slot;
use crate::entry::codec;
use crate::entry::command::{Call, Command, List};
use crate::exec::broadcast::Broadcast;
use crate::exec::users::{Denial, Denied};
use crate::exec::waiting::Blocked;
use crate::exec::work::check_at;
use crate::front::clients::ClientsAsk;
use crate::front::gather::Gather;
use crate::front::sentinel;
use crate::front::session::{Login, Session};
use crate::front::setup::{SetupChange, USERS_BYTES_MAX};
use crate::front::table::{self, Row};
use crate::front::transaction;
use crate::front::view::{ClusterView, Leader, Redirect, moved};
use crate::spec::{Flag, Mark};
use net::steps::ACROSS;

/// What must be done for a request.
#[derive(Debug)]
#[must_use = "a plan that nobody carries out leaves its client waiting"]
pub enum Plan<'a> {
    /// Nothing: the reply is written.
    Done,
    /// Nothing: the reply is written; close the connection once it is sent.
    Close,
    /// One group answers; its reply goes through [`to_proto`](crate::to_proto).
    One(Request<'a>),
    /// Each part goes to its group, in any order or at once; the replies make one in the [`Gather`].
    Scatter(Vec<Request<'a>>, Gather),
    /// A command that may have to wait for its keys. The client's next commands wait for its reply.
    Block(Box<Blocked>),
    /// MIGRATE. The client's next commands wait for its reply.
    Migrate(Box<crate::front::migrate::Migration>),
    /// A change of users or settings, for group 0. The client's next commands wait until it is in force on all nodes.
    ChangeSetup(SetupChange),
    /// WAIT: answer, as an integer, how many replicas besides the leader hold all writes of this connection, once
    /// there are `replicas` of them or after `timeout` (none: wait for as long as it takes). For WAITAOF the
    /// beginning of the reply is written.
    Wait {
        /// How many are asked for.
        replicas: u64,
        /// How long to wait.
        timeout: Option<Duration>,
    },
    /// CLIENT LIST and KILL: all shards are asked. The function makes the [`Gather`] for their number.
    Clients(ClientsAsk, fn(usize) -> Gather),
    /// A group gets an encoded request. Its answer is the only part of the [`Gather`].
    Ask(Asked, Gather),
    /// The leader of each of these groups decides an encoded request. Their answers are the parts of the [`Gather`].
    RunInEach(Vec<GroupId>, Vec<u8>, Gather),
    /// A push is written, which the client gets even if it wants no replies.
    Push,
    /// All shards of all nodes get a broadcast. Their joint answer is the only part of the [`Gather`].
    Broadcast(Broadcast, Gather),
    /// RINGRAFT STATUS: the arguments behind STATUS.
    Status(&'a [&'a [u8]]),
    /// CONFIG RESETSTAT: the reply is written; what is counted for INFO starts anew.
    ResetStatistics,
    /// RINGRAFT SNAPSHOT: every group of this node is to take a checkpoint. The client gets `OK`.
    CheckpointAll,
    /// SAVE and BGSAVE: this node writes all data to its `dump.rdb`.
    Save(SaveReply),
    /// SYNC: the client gets all data as a file. Its next commands wait for that.
    Sync,
    /// RINGRAFT MOMENT: all groups are saved at one consistent cut, for a backup.
    Cut,
    /// RINGRAFT FILES, READ and SNAPSHOT GROUP: this shard's files of a group are asked for; its answer is the reply.
    Files(FilesAsk),
}

/// When a save gets its reply, for which the client's next commands wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SaveReply {
    /// BGSAVE: when it has begun.
    AtStart,
    /// SAVE: when the file is durable.
    AtEnd,
}

/// An encoded request to a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Asked {
    /// The group.
    pub group: GroupId,
    /// How it is answered.
    pub way: Way,
    /// The question, encoded.
    pub bytes: Vec<u8>,
}

/// The way a question takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Way {
    /// Through the log.
    Write,
    /// From the state.
    Read,
    /// By the leader itself.
    Control,
    /// The leader [decides](crate::Decider) what goes through the log.
    Run,
}

/// One group's part of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request<'a> {
    /// The group.
    pub group: GroupId,
    /// The slot of its first key, or the group's first slot: what `-MOVED` would name. It may be 0 in a cluster of one group.
    pub slot: u16,
    /// What the group shall do.
    pub command: Command<'a>,
}

impl Request<'_> {
    /// Whether it goes through the log, or may.
    pub fn may_write(&self) -> bool {
        self.command.is_write() || self.command.is_run()
    }

    /// The way it takes.
    pub fn way(&self) -> Way {
        match &self.command {
            command if command.is_run() => Way::Run,
            command if command.is_write() => Way::Write,
            _ => Way::Read,
        }
    }
}

/// A client's command, and all that answering it needs.
pub struct Ask<'a, 's> {
    /// What the table says of it.
    pub row: &'static Row,
    /// Its name and arguments, as many as the table allows.
    pub args: &'a [&'a [u8]],
    /// The connection that asks.
    pub session: &'s mut Session,
    /// The cluster as this shard sees it.
    pub view: &'s dyn ClusterView,
    /// Where a reply goes that is known at once.
    pub out: &'s mut Vec<u8>,
}

/// Says what must be done for a request, and answers it into `out` if that is all.
///
/// `args` is the command's name and its arguments, as parsed; no arguments at all are no request. Nothing is
/// allocated for commands of one key.
pub fn plan<'a>(
    session: &mut Session,
    args: &'a [&'a [u8]],
    view: &dyn ClusterView,
    out: &mut Vec<u8>,
) -> Plan<'a> {
    let Some(&name) = args.first() else { return Plan::Done };
    session.planned = None;
    let Some(row) = table::find_in(view, name) else {
        session.note_refusal();
        return unknown_command(args, Dialect::at(view.level()), out);
    };
    let row = match args.get(1) {
        Some(&sub) if !row.subcommands.is_empty() => match row.subcommand(sub) {
            Some(found) => found,
            None => {
                session.note_refusal();
                let upper = row.name.to_ascii_uppercase();
                return refuse_bytes(
                    out,
                    &[b"ERR unknown subcommand '", cut(sub), b"'. Try ", upper.as_bytes(), b" HELP."],
                );
            }
        },
        _ => row,
    };
    session.last_command = row.full_name;
    let is_out_of_memory = view.is_out_of_memory();
    if let Err(words) = admit(session, row, args, view, is_out_of_memory) {
        session.planned = Some((row, false));
        if row.is_exec() && session.transaction.take().is_some() {
            session.watch = None;
            let words = words.trim_start_matches("ERR ");
            return refuse(out, format_args!("EXECABORT Transaction discarded because of: {words}"));
        }
        session.note_refusal();
        return refuse(out, format_args!("{words}"));
    }
    session.planned = Some((row, true));
    if session.transaction.is_some() && transaction::queue(session, args, row, view.request_bytes_max(), out)
    {
        return Plan::Done;
    }
    session.asking = false;
    // A row's `front` makes its plan; for most commands it is `on_keys`.
    if session.tracking.is_none() && !row.is_decided() && !row.is_exec() {
        return (row.front)(Ask { row, args, session, view, out });
    }
    // A transaction may log in as another user.
    let user =
        (is_out_of_memory || !session.user.has_all_rights()).then(|| session.user.with_passwords(Vec::new()));
    let plan = (row.front)(Ask { row, args, session, view, out });
    session.planned = Some((row, true)); // EXEC plans other commands
    if let Some(tracking) = &mut session.tracking {
        tracking.note(row, args);
        tracking.end(row);
    }
    let plan = match user {
        Some(user) => wrapped(plan, |command| {
            Command::Restricted { user: &user.encode(), is_out_of_memory, command }.to_vec()
        }),
        None => plan,
    };
    let is_tracked = session.tracking.as_ref().is_some_and(|tracking| tracking.is_guess);
    match (is_tracked || view.has_monitors()) && MONITORED.allowed_at(view.level()).is_ok() {
        true => wrapped(plan, |command| Command::Monitored { command }.to_vec()),
        false => plan,
    }
}

/// Checks that a connection may send a command in its present state. The [fast path](crate::FastPath) must leave out all that this can refuse.
#[inline]
fn admit(
    session: &Session,
    row: &Row,
    args: &[&[u8]],
    view: &dyn ClusterView,
    is_out_of_memory: bool,
) -> Result<(), String> {
    let name = row.full_name;
    if !row.takes(args.len()) {
        return Err(format!("ERR wrong number of arguments for '{name}' command"));
    }
    if session.login == Login::Missing {
        admit_without_login(session, row, view)?;
    }
    if !session.user.has_all_rights() {
        let context = if session.transaction.is_some() { "multi" } else { "toplevel" };
        check_rights(session, row, args, view, context)
            .map_err(|denial| denial.to_client(Dialect::at(view.level()), &session.user.name))?;
    }
    if row.level > Level::FIRST {
        row.allowed_at(view.level())?;
    }
    if row.has(Flag::NoMulti) && session.transaction.is_some() {
        return Err("ERR Command not allowed inside a transaction".into());
    }
    if is_out_of_memory && transaction::runs_any(session, row, |row| row.has(Flag::DenyOom)) {
        return Err(if view.knows_dataset_size() { OUT_OF_MEMORY } else { UNKNOWN_SIZE }.into());
    }
    if session.only_listens() && !row.is(Mark::ForSubscribers) {
        return Err(format!(
            "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
        ));
    }
    Ok(())
}

#[cold]
fn admit_without_login(session: &Session, row: &Row, view: &dyn ClusterView) -> Result<(), String> {
    if session.is_sentinel && !sentinel::has_command(row.full_name) {
        return Err(format!("ERR unknown command '{}' at the Sentinel port", row.full_name));
    }
    if !row.has(Flag::NoAuth) && session.lacks_login(view.setup()) {
        return Err("NOAUTH Authentication required.".into());
    }
    Ok(())
}

/// Checks the rights of a connection's user, and notes a denial.
pub(crate) fn check_rights<'a>(
    session: &Session,
    row: &Row,
    args: &'a [&'a [u8]],
    view: &dyn ClusterView,
    context: &str,
) -> Result<(), Denial<'a>> {
    let Some(denial) = session.user.denial(row, args) else { return Ok(()) };
    view.note_denial(session, Denied::new(denial.reason.word(), context, denial.object, &session.user.name));
    Err(denial)
}

const MONITORED: Feature = Feature { what: "the commands of scripts in MONITOR", needs: Level(3) };

/// Wraps the command of a plan that a leader decides, to tell that leader more about its client.
fn wrapped(plan: Plan<'_>, wrap: impl FnOnce(&[u8]) -> Vec<u8>) -> Plan<'_> {
    let (group, command, gather) = match plan {
        Plan::One(Request { group, command, .. }) if command.is_run() => {
            (group, command.to_vec(), Gather::only())
        }
        Plan::Ask(Asked { group, way: Way::Run, bytes }, gather) => (group, bytes, gather),
        other => return other,
    };
    // RINGRAFT IN has planned its command already.
    let bytes = Some(wrap(&command)).filter(|bytes| codec::wraps_once(bytes, &command)).unwrap_or(command);
    Plan::Ask(Asked { group, way: Way::Run, bytes }, gather)
}

/// Whether a request waits during CLIENT PAUSE. Logging in and ending the pause never wait.
pub fn is_paused(session: &Session, args: &[&[u8]], view: &dyn ClusterView, holds_reads: bool) -> bool {
    let row = args.first().and_then(|name| table::find_in(view, name)).map(|row| row.called(args));
    let may_write = |row: &Row| {
        row.writes() || row.is_decided() && !row.has(Flag::ReadOnly) || row.is(Mark::PausedAsWrite)
    };
    row.filter(|row| row.takes(args.len()) && !session.is_sentinel).is_some_and(|row| match holds_reads {
        true => !row.is(Mark::EndsPause) && !row.has(Flag::NoAuth),
        false => transaction::runs_any(session, row, may_write),
    })
}

/// Whether a command concerns only its connection or this node's state, or is refused whatever the users are.
pub fn is_about_node(session: &Session, args: &[&[u8]], view: &dyn ClusterView) -> bool {
    let row = args.first().and_then(|name| table::find_in(view, name)).map(|row| row.called(args));
    row.filter(|_| !session.is_sentinel).is_none_or(|row| {
        let is_harmless = row.has(Flag::Loading) && !row.has(Flag::Admin) && !row.has(Flag::PubSub);
        let asks_group =
            matches!(row.full_name, "exec" | "watch" | "cluster|countkeysinslot" | "cluster|getkeysinslot");
        is_harmless && !asks_group || row.has(Flag::NoAuth) || row.full_name == "ping"
    })
}

/// Whether `maxmemory` may refuse a request, or a command of the script that it runs.
pub fn may_grow(session: &Session, args: &[&[u8]], view: &dyn ClusterView) -> bool {
    let row = args.first().and_then(|name| table::find_in(view, name)).map(|row| row.called(args));
    let may_grow = |row: &Row| row.has(Flag::DenyOom) || row.is_decided() && !row.has(Flag::ReadOnly);
    row.is_some_and(|row| transaction::runs_any(session, row, may_grow))
}

/// A command that consists of subcommands only.
pub fn container<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    wrong_arity(ask.out, ask.row.full_name)
}

/// A command on one key, or on several that must be in one slot.
pub(crate) fn on_keys<'a>(mut ask: Ask<'a, '_>) -> Plan<'a> {
    if !is_on_one_key(ask.row, ask.args) {
        return on_any_keys(ask);
    }
    let group = ask.view.sole_group();
    let Some(command) = ask.command() else { return Plan::Done };
    match group {
        Some(group) => Plan::One(Request { group, slot: 0, command }),
        None => ask.at_slot(key_slot(ask.args[1]), command),
    }
}

/// Whether a command has one valid key, and cannot block.
#[inline]
pub(super) fn is_on_one_key(row: &Row, args: &[&[u8]]) -> bool {
    row.keys.is_one() && row.blocks.is_none() && args[1].len() <= KEY_BYTES_MAX
}

#[inline(never)] // a command on one key then saves few registers
fn on_any_keys<'a>(mut ask: Ask<'a, '_>) -> Plan<'a> {
    let mut places = ask.row.keys.places(ask.args);
    let Some(first) = places.next() else {
        return if ask.command().is_some() { syntax_error(ask.out) } else { Plan::Done };
    };
    let slot = if ask.view.sole_group().is_some() { 0 } else { key_slot(ask.args[first]) };
    if ask.args[first].len() > KEY_BYTES_MAX || places.clone().any(|at| ask.args[at].len() > KEY_BYTES_MAX) {
        return key_too_long(ask.out);
    }
    let args = ask.args;
    let Some(spans) = ask.spans(slot, places.map(|at| args[at])) else { return Plan::Done };
    let Some(command) = ask.command() else { return Plan::Done };
    let spans = spans || ask.view.spans_groups() && ask.row.reaches_all(args);
    let plan = if spans { across(command) } else { ask.at_slot(slot, command) };
    if ask.row.blocks.is_some() { blocking(plan, &ask) } else { plan }
}

/// The plan of a command that a transaction over several groups carries out.
pub(crate) fn across(command: Command<'_>) -> Plan<'_> {
    Plan::One(Request { group: ACROSS, slot: 0, command })
}

const SHARED_KEYS: Feature = Feature { what: "waiters that share their keys", needs: Level(3) };

/// The plan of a command that can block, from its plan as one that cannot.
fn blocking<'a>(plan: Plan<'a>, ask: &Ask<'a, '_>) -> Plan<'a> {
    match (&plan, ask.row.blocks.and_then(|blocks| blocks(ask.args).ok()?)) {
        (Plan::One(Request { group, command: Command::Call(call), .. }), Some(wants)) => {
            let mut blocked = Box::new(Blocked::new(*group, call, wants.timeout));
            blocked.shares_keys = SHARED_KEYS.allowed_at(ask.view.level()).is_ok();
            if *group == ACROSS {
                let groups = wants.keys.iter().map(|(key, _)| ask.view.group_of(key_slot(key)));
                blocked.queued_in = groups.collect::<std::collections::BTreeSet<_>>().into_iter().collect();
            }
            Plan::Block(blocked)
        }
        _ => plan,
    }
}

/// What Redis Cluster says of keys that are in several slots.
pub(crate) const CROSSED: &str = "CROSSSLOT Keys in request don't hash to the same slot";

/// Commands that the first release does not know stand in logs from this level on.
pub const CALLS: Feature = Feature { what: "this command", needs: Level(2) };

impl<'a> Ask<'a, '_> {
    /// Answers OK.
    pub(crate) fn ok(self) -> Plan<'a> {
        reply::ok(self.out);
        Plan::Done
    }

    /// Plans a change of users or settings, if the cluster's level allows it.
    pub(crate) fn change_setup(self, change: SetupChange) -> Plan<'a> {
        match CALLS.allowed_at(self.view.level()) {
            Ok(()) if change.0.len() > USERS_BYTES_MAX => {
                refuse(self.out, format_args!("ERR a change of users or settings has at most 1 MiB"))
            }
            Ok(()) => Plan::ChangeSetup(change),
            Err(too_low) => refuse(self.out, format_args!("LEVEL {too_low}")),
        }
    }

    /// The command for groups, in its shortest form. `None`: it is refused, and the error is written.
    #[inline(always)] // its result would travel through memory
    pub(crate) fn command(&mut self) -> Option<Command<'a>> {
        let command = command_of(self.view.level(), self.session.db, self.row, self.args);
        command.map_err(|words| reply::error(self.out, format_args!("{words}"))).ok()
    }

    /// The command as a call with these of its arguments. `None`: it is refused, and the error is written.
    #[inline(always)] // its result would travel through memory
    pub(crate) fn call(&mut self, args: List<'a>) -> Option<Call<'a>> {
        let checked = check(self.view.level(), self.row, self.args);
        let (dialect, number, writes) =
            checked.map_err(|words| reply::error(self.out, format_args!("{words}"))).ok()?;
        Some(Call { writes, ..Call::writing(dialect, self.session.db, number, args) })
    }

    /// Whether some keys are outside the group of a slot. `None`: they are refused, and the error is written.
    pub(crate) fn spans<'k>(&mut self, slot: u16, mut keys: impl Iterator<Item = &'k [u8]>) -> Option<bool> {
        let map = self.view.ranges();
        if map.groups() == 1 {
            return Some(false);
        }
        if self.view.spans_groups() {
            return Some(keys.any(|key| map.group(key_slot(key)) != map.group(slot)));
        }
        if keys.any(|key| key_slot(key) != slot) {
            reply::error(self.out, format_args!("{CROSSED}"));
            return None;
        }
        Some(false)
    }

    /// A plan for the group of a slot, or `-MOVED` if the client is to go to that group's leader.
    pub(crate) fn at_slot(&mut self, slot: u16, command: Command<'a>) -> Plan<'a> {
        let group = self.view.group_of(slot);
        // No MOVED while no current leader is known: the request waits here for the election.
        if self.view.redirect() == Redirect::Moved
            && let Some(Leader { place, current: true }) = self.view.leader(group)
            && place != self.view.own()
        {
            moved(self.view, slot, place, self.out);
            return Plan::Done;
        }
        Plan::One(Request { group, slot, command })
    }
}

/// The command for groups in its shortest form, or the words of its refusal.
#[inline(always)] // its result would travel through memory
pub(super) fn command_of<'a>(
    level: Level,
    db: u8,
    row: &Row,
    args: &'a [&'a [u8]],
) -> Result<Command<'a>, Cow<'static, str>> {
    if db == 0
        && let Some(plain) = row.plain
        && let Some(command) = plain(args)
        && !(command.needs_small_string() && level >= LONG_STRINGS.needs)
    {
        return Ok(command);
    }
    let (dialect, number, writes) = check(level, row, args)?;
    Ok(Command::Call(Call { writes, ..Call::writing(dialect, db, number, List::slice(&args[1..])) }))
}

/// Checks the arguments of a call, and returns its dialect, its number, and whether it writes.
fn check(level: Level, row: &Row, args: &[&[u8]]) -> Result<(Dialect, u16, bool), Cow<'static, str>> {
    let (number, work) = row.work.expect("a command on keys has a number");
    check_at(level, row.name, work, args)?;
    CALLS.allowed_at(level).map_err(|too_low| format!("LEVEL {too_low}"))?;
    let twin = crate::exec::screen::reading_twin(Dialect::at(level), row, args);
    Ok((Dialect::at(level), twin.unwrap_or(number), row.writes() && twin.is_none()))
}

/// Writes an error reply; nothing is left to do.
pub fn refuse<'a>(out: &mut Vec<u8>, message: Arguments<'_>) -> Plan<'a> {
    reply::error(out, message);
    Plan::Done
}

/// Writes an error reply that quotes a client's bytes as Redis does: up to a zero byte, line ends as blanks.
pub fn refuse_bytes<'a>(out: &mut Vec<u8>, parts: &[&[u8]]) -> Plan<'a> {
    out.push(b'-');
    for part in parts {
        let shown = part.iter().take_while(|&&byte| byte != 0);
        out.extend(shown.map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
    }
    out.extend_from_slice(b"\r\n");
    Plan::Done
}

/// Refuses invalid options.
pub fn syntax_error<'a>(out: &mut Vec<u8>) -> Plan<'a> {
    refuse(out, format_args!("ERR syntax error"))
}

/// A subcommand with too many arguments.
pub(crate) fn misused<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let start = b"ERR unknown subcommand or wrong number of arguments for '";
    refuse_bytes(ask.out, &[start, ask.args[1], b"'. Try ", &ask.args[0].to_ascii_uppercase(), b" HELP."])
}

pub(crate) fn wrong_arity<'a>(out: &mut Vec<u8>, name: &str) -> Plan<'a> {
    refuse(out, format_args!("ERR wrong number of arguments for '{name}' command"))
}

pub(crate) fn key_too_long<'a>(out: &mut Vec<u8>) -> Plan<'a> {
    refuse(out, format_args!("ERR key exceeds maximum allowed size ({KEY_BYTES_MAX} bytes)"))
}

/// Redis quotes at most this much of a name, and of all arguments together.
const QUOTED_BYTES_MAX: usize = 128;

fn cut(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.len().min(QUOTED_BYTES_MAX)]
}

fn unknown_command<'a>(args: &[&[u8]], dialect: Dialect, out: &mut Vec<u8>) -> Plan<'a> {
    if let Some(feature) = super::left_out::feature_of(args[0]) {
        // Clients look for Redis's first words, and then do without the command.
        return refuse_bytes(
            out,
            &[b"ERR unknown command '", cut(args[0]), b"': ringraft leaves out ", feature.as_bytes()],
        );
    }
    if dialect.is_8() && args.len() == 1 {
        return refuse_bytes(out, &[b"ERR unknown command '", cut(args[0]), b"'"]);
    }
    let mut quoted = Vec::new();
    for arg in &args[1..] {
        if quoted.len() >= QUOTED_BYTES_MAX {
            break;
        }
        let room = QUOTED_BYTES_MAX - quoted.len();
        quoted.push(b'\'');
        quoted.extend(arg.iter().take(room).take_while(|&&byte| byte != 0));
        quoted.extend_from_slice(b"' ");
    }
    refuse_bytes(out, &[b"ERR unknown command '", cut(args[0]), b"', with args beginning with: ", &quoted])
}
