//! MIGRATE, without I/O: the group dumps the keys, the target restores them, the group removes them.
//!
//! The group serves other clients meanwhile. So the keys are watched, and stay if one is written: by a client, or by
//! the target, if that is this cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use net::resp::{Reply, read_reply, reply};
use raft::GroupId;

use crate::Ranges;
use crate::base::answer::long_bulk;
use crate::base::args::{Options, integer};
use crate::base::errors::{SYNTAX, Stop};
use crate::base::slot::key_slot;
use crate::data::rdb::stored;
use crate::data::rdb::{ItemLengths, Payload};
use crate::entry::command::{Call, Command, List};
use crate::exec::work::Job;
use crate::front::plan::{Ask, Asked, Plan, Way, on_keys};
use crate::front::transaction::Watch;
use crate::spec::{Keys, Movable, Places};

/// The command's number in logs.
pub(crate) const NUMBER: u16 = 206;
pub(crate) const KEYS: Keys =
    Keys::range(3, 3, 1).found_by(places, &[Movable::Keyword { word: "KEYS", from: -2, last: -1, limit: 0 }]);

/// Stands in the place of the port when the group is to dump the keys.
const READ: &[u8] = b"read";

const CHANGED: &[u8] =
    b"-ERR a key or its leader changed while it was sent, and all were kept: repeat with REPLACE\r\n";

/// The longest line that the target may answer.
const LINE_BYTES_MAX: usize = 64 << 10;

/// What follows the timeout.
#[derive(Default)]
struct Choices<'a> {
    copies: bool,
    replaces: bool,
    login: Vec<&'a [u8]>,
    keys: std::ops::Range<usize>,
}

impl<'a> Choices<'a> {
    fn parse(args: &[&'a [u8]]) -> Result<Choices<'a>, Stop> {
        let mut words = Options(args.get(6..).ok_or(SYNTAX)?);
        let mut choices = Choices { keys: 3..4, ..Choices::default() };
        loop {
            if words.flag("copy") {
                choices.copies = true;
            } else if words.flag("replace") {
                choices.replaces = true;
            } else if let Some([password]) = words.take("auth") {
                choices.login = vec![b"AUTH", password];
            } else if let Some([user, password]) = words.take("auth2") {
                choices.login = vec![b"AUTH", user, password];
            } else if !words.flag("keys") {
                return words.end().map(|()| choices);
            } else if args[3].is_empty() {
                return Ok(Choices { keys: args.len() - words.0.len()..args.len(), ..choices });
            } else {
                return Err(
                    "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string"
                        .into(),
                );
            }
        }
    }
}

fn places(args: &[&[u8]]) -> Places {
    Choices::parse(args).map_or(3..args.len().min(4), |choices| choices.keys).collect()
}

/// Answers name, time to live and payload of each key that exists.
pub(crate) fn work(job: &mut Job<'_>) -> Result<(), Stop> {
    let (args, db, start_ms, room) = (job.args, job.db, job.ttl_start_ms(), job.room);
    let names: Vec<&[u8]> = Choices::parse(args)?.keys.map(|at| job.key(at)).collect::<Result<_, _>>()?;
    let (_target_db, _timeout) = (job.integer(4)?, job.integer(5)?);
    let (keys, out) = job.read()?;
    if args[2] != READ {
        return Err("ERR MIGRATE is not allowed in a transaction or a script".into());
    }
    let found: Vec<_> = names.iter().filter_map(|name| Some((name, keys.value(db, name)?))).collect();
    reply::array_header(out, 3 * found.len());
    found.into_iter().try_for_each(|(name, value)| {
        let ttl = value.expires.map_or(0, |at| at.get().saturating_sub(start_ms).max(1)).to_string();
        for word in [name, ttl.as_bytes(), &stored::encode(value, keys)?.payload()[..]] {
            long_bulk(out, word);
        }
        room.check(out)
    })
}

/// What a node does next for a migration.
#[derive(PartialEq, Eq, Debug)]
pub enum MigrationAction {
    /// Asks the group, and gives its reply to [`Migration::hear`].
    Ask(Asked),
    /// Connects to the target, sends [`Migration::request`], and gives all that arrives to [`Migration::hear`].
    Send,
    /// Answers the client. This is the last step.
    Reply(Vec<u8>),
}

/// How the exchange with the target has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// There was no connection in time.
    Connecting,
    /// The request could not be sent.
    Writing,
    /// The replies did not arrive.
    Reading,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Watching,
    Reading,
    /// The target is asked for its version, on which the form of a payload depends.
    Probing,
    Sending,
    Removing,
}

/// One MIGRATE of a client.
#[derive(Debug)]
pub struct Migration {
    /// The target's name or IP address.
    pub host: String,
    /// The target's port.
    pub port: u16,
    /// How long the target may make no progress.
    pub timeout: Duration,
    /// The group of its keys, or the name for several.
    group: GroupId,
    /// The keys that are not watched yet.
    unwatched: BTreeMap<GroupId, Vec<Vec<u8>>>,
    db: u8,
    /// The number of its watch.
    token: u64,
    names: Vec<Vec<u8>>,
    copies: bool,
    replaces: bool,
    phase: Phase,
    /// AUTH and SELECT, and how many of their replies are missing.
    greeting: (Vec<u8>, usize),
    /// Name, time to live and payload of the keys that are not sent yet.
    dumped: Vec<[Vec<u8>; 3]>,
    /// The listpacks that the target reads, once it has been asked.
    lengths: Option<ItemLengths>,
    /// The keys whose replies are missing, the last one first.
    sent: Vec<Vec<u8>>,
    restored: Vec<Vec<u8>>,
    /// The target's incomplete line, or its replies to a probe so far.
    line: Vec<u8>,
    error: Option<String>,
}

fn encode(out: &mut Vec<u8>, words: &[&[u8]]) {
    reply::array_header(out, words.len());
    words.iter().for_each(|word| reply::bulk(out, word));
}

impl Migration {
    /// Reads a client's command. `None`: it is refused or redirected, and the reply is written.
    pub fn plan(ask: Ask<'_, '_>) -> Option<Migration> {
        let (args, db, token) = (ask.args, ask.session.db, ask.session.next_token());
        let Ask { row, session, view, out, .. } = ask;
        let Plan::One(request) = on_keys(Ask { row, args, session, view, out }) else { return None };
        Some(
            Migration::new(&view.ranges(), request.group, db, token, args)
                .expect("the arguments were checked"),
        )
    }

    fn new(map: &Ranges, group: GroupId, db: u8, token: u64, args: &[&[u8]]) -> Result<Migration, Stop> {
        let Choices { copies, replaces, login, keys } = Choices::parse(args)?;
        let mut greeting = (Vec::new(), 0);
        for command in [&login[..], &[b"SELECT", args[4]]].into_iter().filter(|command| !command.is_empty()) {
            encode(&mut greeting.0, command);
            greeting.1 += 1;
        }
        let timeout_ms = integer(args[5])?;
        let mut unwatched = BTreeMap::<_, Vec<_>>::new();
        for name in &args[keys.clone()] {
            unwatched.entry(map.group(key_slot(name))).or_default().push(name.to_vec());
        }
        Ok(Migration {
            unwatched,
            host: String::from_utf8_lossy(args[1]).into_owned(),
            port: integer(args[2]).ok().and_then(|port| port.try_into().ok()).unwrap_or(0),
            timeout: Duration::from_millis(if timeout_ms > 0 {
                timeout_ms.min(u32::MAX.into()).cast_unsigned()
            } else {
                1000
            }),
            names: args[keys].iter().map(|name| name.to_vec()).collect(),
            group,
            db,
            token,
            copies,
            replaces,
            greeting,
            phase: Phase::default(),
            dumped: Vec::new(),
            lengths: None,
            sent: Vec::new(),
            restored: Vec::new(),
            line: Vec::new(),
            error: None,
        })
    }

    /// The watch of its keys, in a cluster with these ranges.
    pub fn watch(&self, ranges: &Ranges) -> Watch {
        let mut watch = Watch::new(ranges.clone(), self.token);
        watch.add(&Vec::from_iter(self.names.iter().map(Vec::as_slice)), ranges);
        watch
    }

    /// The first step, and the next one until all groups watch their keys.
    pub fn start(&mut self) -> MigrationAction {
        let Some((group, names)) = self.unwatched.pop_first() else { return self.read() };
        let names: Vec<&[u8]> = names.iter().map(Vec::as_slice).collect();
        let bytes = Command::Watch { token: self.token, db: self.db, keys: List::slice(&names) }.to_vec();
        MigrationAction::Ask(Asked { group, way: Way::Read, bytes })
    }

    fn read(&mut self) -> MigrationAction {
        self.phase = Phase::Reading;
        let args: Vec<&[u8]> = [b"", READ, b"", b"0", b"0", b"KEYS"]
            .into_iter()
            .chain(self.names.iter().map(Vec::as_slice))
            .collect();
        let call = Call { time_ms: 0, writes: true, db: self.db, number: NUMBER, args: List::slice(&args) };
        MigrationAction::Ask(Asked { group: self.group, way: Way::Run, bytes: Command::Run(call).to_vec() })
    }

    /// Reads the group's reply, or the next bytes from the target. `None`: more must arrive from the target.
    pub fn hear(&mut self, bytes: &[u8]) -> Option<MigrationAction> {
        match self.phase {
            Phase::Watching | Phase::Removing if bytes.starts_with(b"-") => Some(self.reply(bytes)),
            Phase::Watching => Some(self.start()),
            Phase::Reading => Some(self.send(bytes)),
            Phase::Probing => self.hear_version(bytes),
            Phase::Sending => {
                bytes.split_inclusive(|byte| *byte == b'\n').find_map(|piece| self.hear_target(piece))
            }
            Phase::Removing => Some(self.reply(if bytes == b"*-1\r\n" { CHANGED } else { b"+OK\r\n" })),
        }
    }

    /// Ends the exchange with the target. Keys that it has acknowledged are still removed.
    pub fn fail(&mut self, fault: Fault) -> MigrationAction {
        let doing = match fault {
            Fault::Connecting => "connecting to the client",
            Fault::Writing => "writing to target instance",
            Fault::Reading => "reading to target instance",
        };
        self.error.get_or_insert(format!("IOERR error or timeout {doing}"));
        self.remove()
    }

    fn send(&mut self, dumped: &[u8]) -> MigrationAction {
        let Ok(Some((Reply::Array(words), _))) = read_reply(dumped) else { return self.reply(dumped) };
        let mut words = words
            .into_iter()
            .filter_map(|word| if let Reply::Bulk(bytes) = word { Some(bytes) } else { None });
        self.dumped = std::iter::from_fn(|| Some([words.next()?, words.next()?, words.next()?])).collect();
        if self.dumped.is_empty() { self.reply(b"+NOKEY\r\n") } else { MigrationAction::Send }
    }

    /// The bytes for the target. It reads all streams, so a shard should not call it.
    pub fn request(&mut self) -> Vec<u8> {
        let mut request = self.greeting.0.clone();
        for [.., payload] in &mut self.dumped {
            match (Payload::with_shortest_lengths(payload), self.lengths) {
                (Some(_), None) => {
                    self.phase = Phase::Probing;
                    encode(&mut request, &[b"INFO", b"server"]);
                    return request;
                }
                (Some(shortest), Some(ItemLengths::Shortest)) => *payload = shortest,
                _ => {}
            }
        }
        for [name, ttl, payload] in self.dumped.drain(..) {
            let command: [&[u8]; 5] = [b"RESTORE", &name, &ttl, &payload, b"REPLACE"];
            encode(&mut request, &command[..4 + usize::from(self.replaces)]);
            self.sent.push(name);
        }
        self.sent.reverse();
        self.phase = Phase::Sending;
        request
    }

    fn hear_version(&mut self, bytes: &[u8]) -> Option<MigrationAction> {
        self.line.extend_from_slice(bytes);
        let mut rest = &self.line[..];
        while let Some(after) = rest.strip_prefix(b"+OK\r\n") {
            rest = after;
        }
        match read_reply(rest) {
            Ok(None) if self.line.len() <= LINE_BYTES_MAX => None,
            Ok(Some((Reply::Bulk(info), _))) => {
                (self.lengths, self.line) =
                    (Some(ItemLengths::of_server(&String::from_utf8_lossy(&info))), Vec::new());
                Some(MigrationAction::Send)
            }
            Ok(Some((Reply::Error(_), end))) => {
                self.note_refusal(&Vec::from(rest[1..end].trim_ascii_end()));
                Some(self.remove())
            }
            _ => Some(self.fail(Fault::Reading)),
        }
    }

    fn note_refusal(&mut self, words: &[u8]) {
        self.error.get_or_insert(format!(
            "ERR Target instance replied with error: {}",
            crate::base::args::text(words)
        ));
    }

    fn hear_target(&mut self, piece: &[u8]) -> Option<MigrationAction> {
        self.line.extend_from_slice(piece);
        if !piece.ends_with(b"\n") {
            return (self.line.len() > LINE_BYTES_MAX).then(|| self.fail(Fault::Reading));
        }
        let line = std::mem::take(&mut self.line);
        let refusal = line.trim_ascii_end().strip_prefix(b"-");
        if let Some(words) = refusal {
            self.note_refusal(words);
        } else if line != b"+OK\r\n" {
            return Some(self.fail(Fault::Reading));
        }
        if self.greeting.1 > 0 {
            self.greeting.1 -= 1;
            return refusal.map(|_| self.remove());
        }
        self.restored.extend(self.sent.pop().filter(|_| refusal.is_none()));
        self.sent.is_empty().then(|| self.remove())
    }

    fn remove(&mut self) -> MigrationAction {
        self.phase = Phase::Removing;
        let names: Vec<&[u8]> = self.restored.iter().map(Vec::as_slice).collect();
        if self.copies || names.is_empty() {
            return self.reply(b"+OK\r\n");
        }
        let (number, _) =
            crate::front::table::find(b"del").and_then(|row| row.work).expect("it stands in the table");
        let delete = Call { time_ms: 0, writes: true, db: self.db, number, args: List::slice(&names) };
        let bytes = crate::entry::codec::encode_exec(self.token, std::iter::once(delete));
        MigrationAction::Ask(Asked { group: self.group, way: Way::Run, bytes })
    }

    /// The first error, or else `otherwise`.
    fn reply(&self, otherwise: &[u8]) -> MigrationAction {
        let mut out = Vec::new();
        match &self.error {
            Some(words) => reply::error(&mut out, format_args!("{words}")),
            None => out.extend_from_slice(otherwise),
        }
        MigrationAction::Reply(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_keys::TestKeys;

    /// Migrates the keys a and b while one `is_written`, or none. Answers the client's reply and the keys that are left.
    fn migrate(options: &str, target: &str, is_written: bool) -> (String, String) {
        let mut keys = TestKeys::default();
        keys.run("mset a 1 b 2");
        let line = format!("migrate localhost 1  0 10 {options}");
        let mut migration = Migration::new(
            &crate::SlotMap::new(1).into(),
            GroupId(1),
            0,
            7,
            &line.split(' ').map(str::as_bytes).collect::<Vec<_>>(),
        )
        .unwrap();
        let mut step = migration.start();
        loop {
            step = match step {
                MigrationAction::Ask(asked) => {
                    let mut out = Vec::new();
                    match Command::decode(&asked.bytes).unwrap() {
                        Command::Watch { token: 7, .. } => reply::ok(&mut out),
                        Command::Run(call) => {
                            assert!(crate::exec::work::execute_call(&call, &mut keys, &mut out))
                        }
                        Command::Exec { watch: 7, .. } if is_written => out.extend(b"*-1\r\n"),
                        Command::Exec { watch: 7, batch } => {
                            assert!(crate::execute(&mut keys, &Command::Batch(batch), &mut out))
                        }
                        other => panic!("{other:?}"),
                    }
                    migration.hear(&out).unwrap()
                }
                MigrationAction::Send => {
                    migration.request();
                    target
                        .bytes()
                        .find_map(|byte| migration.hear(&[byte]))
                        .unwrap_or_else(|| migration.fail(Fault::Reading))
                }
                MigrationAction::Reply(reply) => {
                    let left =
                        ["a", "b"].into_iter().filter(|key| keys.run(&format!("exists {key}")) == ":1\r\n");
                    return (String::from_utf8(reply).unwrap(), left.collect());
                }
            };
        }
    }

    #[test]
    fn a_key_is_removed_only_if_the_target_has_it_as_it_is() {
        let all = "+OK\r\n+OK\r\n+OK\r\n";
        for (options, target, is_written, reply, left) in [
            ("keys a c b", all, false, "+OK", ""),
            ("copy keys a b", all, false, "+OK", "ab"),
            ("keys c", "", false, "+NOKEY", "ab"),
            ("keys a b", all, true, "-ERR a key or its leader changed", "ab"),
            (
                "keys a b",
                "+OK\r\n-BUSYKEY\r\n+OK\r\n",
                false,
                "-ERR Target instance replied with error: BUSYKEY",
                "a",
            ),
            ("auth keys keys a", "+OK\r\n-ERR no\r\n+OK\r\n", false, "-ERR Target", "ab"),
            ("keys a b", "+OK\r\n+OK\r\n", false, "-IOERR", "b"),
            ("keys a", "HTTP/1.1 400\r\n\r\n", false, "-IOERR", "ab"),
        ] {
            let outcome = migrate(options, target, is_written);
            assert!(outcome.0.starts_with(reply) && outcome.1 == left, "{options}, {target:?}: {outcome:?}");
        }
    }
}
