//! MIGRATE, without I/O: the group dumps the keys, the target restores them, the group removes them.
//!
//! The group serves other clients meanwhile. So it removes a key only if value and deadline are still those that were sent.

use std::time::Duration;

use net::resp::{Reply, read_reply, reply};
use raft::GroupId;

use super::stored::dump;
use crate::args::{Options, integer};
use crate::command::{Call, Command, List};
use crate::keyspace::Value;
use crate::plan::{Ask, Asked, Plan, Way, on_keys};
use crate::table::{Keys, Movable, Places};
use crate::work::{Job, Stop};

/// The command's number in logs.
pub(crate) const NUMBER: u16 = 206;
pub(crate) const KEYS: Keys =
    Keys::range(3, 3, 1).found_by(places, &[Movable::Keyword { word: "KEYS", from: -2, last: -1, limit: 0 }]);

/// The group's two steps. Their names stand in the place of the port, and the keys' fingerprints in that of the host.
const READ: &[u8] = b"read";
const REMOVE: &[u8] = b"remove";

/// The checksum of a key's payload, and its deadline.
const FINGERPRINT_BYTES: usize = 16;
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
        let mut words = Options(args.get(6..).ok_or(crate::SYNTAX)?);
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

fn fingerprint(value: Value<'_>, payload: &[u8]) -> Vec<u8> {
    [&payload[payload.len() - 8..], &value.expires.map_or(0, u64::from).to_le_bytes()].concat()
}

/// The group's steps. READ answers name, time to live, payload and fingerprint of each key that exists.
pub(crate) fn work(job: &mut Job<'_>) -> Result<(), Stop> {
    let (args, db, now_ms, room) = (job.args, job.db, job.now_ms, job.room);
    let names: Vec<&[u8]> = Choices::parse(args)?.keys.map(|at| job.key(at)).collect::<Result<_, _>>()?;
    let (_target_db, _timeout) = (job.integer(4)?, job.integer(5)?);
    let (keys, out) = job.write()?;
    match args[2] {
        READ => {
            let found: Vec<_> = names.iter().filter_map(|name| Some((name, keys.value(db, name)?))).collect();
            reply::array_header(out, 4 * found.len());
            found.into_iter().try_for_each(|(name, value)| {
                let ttl = value.expires.map_or(0, |at| at.get().saturating_sub(now_ms).max(1)).to_string();
                let payload = dump(value, keys)?;
                for word in [name, ttl.as_bytes(), &payload, &fingerprint(value, &payload)] {
                    reply::bulk(out, word);
                }
                room.check(out)
            })
        }
        REMOVE => {
            let mut outcome = Ok(());
            for (name, sent) in names.iter().zip(args[1].chunks(FINGERPRINT_BYTES)) {
                let Some(value) = keys.peek(db, name) else { continue };
                if dump(value, keys).is_ok_and(|payload| fingerprint(value, &payload) == sent) {
                    keys.delete(db, name);
                } else {
                    outcome =
                        Err("ERR a key changed while it was sent, and was kept: repeat with REPLACE".into());
                }
            }
            outcome.map(|()| reply::ok(out))
        }
        _ => Err("ERR MIGRATE is not allowed in a transaction or a script".into()),
    }
}

/// What a node does next for a migration.
#[derive(PartialEq, Eq, Debug)]
pub enum Step {
    /// Asks the group, and gives its reply to [`Migration::hear`].
    Ask(Asked),
    /// Connects to the target, sends these bytes, and gives all that arrives to [`Migration::hear`].
    Send(Vec<u8>),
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
    Reading,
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
    group: GroupId,
    db: u8,
    names: Vec<Vec<u8>>,
    copies: bool,
    replaces: bool,
    phase: Phase,
    /// AUTH and SELECT, and how many of their replies are missing.
    greeting: (Vec<u8>, usize),
    /// The names and fingerprints of the keys whose replies are missing, the last one first.
    sent: Vec<(Vec<u8>, Vec<u8>)>,
    restored: Vec<(Vec<u8>, Vec<u8>)>,
    /// The target's incomplete line.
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
        let (args, db) = (ask.args, ask.session.db);
        let Plan::One(request) = on_keys(ask) else { return None };
        Some(Migration::new(request.group, db, args).expect("the arguments were checked"))
    }

    fn new(group: GroupId, db: u8, args: &[&[u8]]) -> Result<Migration, Stop> {
        let Choices { copies, replaces, login, keys } = Choices::parse(args)?;
        let mut greeting = (Vec::new(), 0);
        for command in [&login[..], &[b"SELECT", args[4]]].into_iter().filter(|command| !command.is_empty()) {
            encode(&mut greeting.0, command);
            greeting.1 += 1;
        }
        let timeout_ms = integer(args[5])?;
        Ok(Migration {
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
            copies,
            replaces,
            greeting,
            phase: Phase::default(),
            sent: Vec::new(),
            restored: Vec::new(),
            line: Vec::new(),
            error: None,
        })
    }

    /// The first step.
    pub fn start(&self) -> Step {
        self.ask(READ, b"", &self.names)
    }

    fn ask(&self, step: &[u8], fingerprints: &[u8], names: &[Vec<u8>]) -> Step {
        let args: Vec<&[u8]> = [fingerprints, step, b"", b"0", b"0", b"KEYS"]
            .into_iter()
            .chain(names.iter().map(Vec::as_slice))
            .collect();
        let call = Call { time_ms: 0, writes: true, db: self.db, number: NUMBER, args: List::slice(&args) };
        Step::Ask(Asked { group: self.group, way: Way::Run, bytes: Command::Run(call).to_vec() })
    }

    /// Takes the group's reply, or the next bytes from the target. `None`: more must arrive from the target.
    pub fn hear(&mut self, bytes: &[u8]) -> Option<Step> {
        match self.phase {
            Phase::Reading => Some(self.send(bytes)),
            Phase::Sending => {
                bytes.split_inclusive(|byte| *byte == b'\n').find_map(|piece| self.hear_target(piece))
            }
            Phase::Removing => Some(self.reply(bytes)),
        }
    }

    /// Ends the exchange with the target. Keys that it has acknowledged are still removed.
    pub fn fail(&mut self, fault: Fault) -> Step {
        let doing = match fault {
            Fault::Connecting => "connecting to the client",
            Fault::Writing => "writing to target instance",
            Fault::Reading => "reading to target instance",
        };
        self.error.get_or_insert(format!("IOERR error or timeout {doing}"));
        self.remove()
    }

    fn send(&mut self, dumped: &[u8]) -> Step {
        let Ok(Some((Reply::Array(words), _))) = read_reply(dumped) else { return self.reply(dumped) };
        let mut request = std::mem::take(&mut self.greeting.0);
        for key in words.chunks(4) {
            if let [Reply::Bulk(name), Reply::Bulk(ttl), Reply::Bulk(payload), Reply::Bulk(fingerprint)] = key
            {
                let command: [&[u8]; 5] = [b"RESTORE", name, ttl, payload, b"REPLACE"];
                encode(&mut request, &command[..4 + usize::from(self.replaces)]);
                self.sent.push((name.clone(), fingerprint.clone()));
            }
        }
        self.sent.reverse();
        self.phase = Phase::Sending;
        if self.sent.is_empty() { self.reply(b"+NOKEY\r\n") } else { Step::Send(request) }
    }

    fn hear_target(&mut self, piece: &[u8]) -> Option<Step> {
        self.line.extend_from_slice(piece);
        if !piece.ends_with(b"\n") {
            return (self.line.len() > LINE_BYTES_MAX).then(|| self.fail(Fault::Reading));
        }
        let line = std::mem::take(&mut self.line);
        let refusal = line.trim_ascii_end().strip_prefix(b"-");
        if let Some(words) = refusal {
            self.error.get_or_insert(format!(
                "ERR Target instance replied with error: {}",
                crate::args::text(words)
            ));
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

    fn remove(&mut self) -> Step {
        self.phase = Phase::Removing;
        let (names, fingerprints): (Vec<_>, Vec<_>) = self.restored.drain(..).unzip();
        if self.copies || names.is_empty() {
            self.reply(b"+OK\r\n")
        } else {
            self.ask(REMOVE, &fingerprints.concat(), &names)
        }
    }

    /// The first error, or else `otherwise`.
    fn reply(&self, otherwise: &[u8]) -> Step {
        let mut out = Vec::new();
        match &self.error {
            Some(words) => reply::error(&mut out, format_args!("{words}")),
            None => out.extend_from_slice(otherwise),
        }
        Step::Reply(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_keys::TestKeys;

    /// Migrates the keys a and b while `meanwhile` runs. Answers the client's reply and the keys that are left.
    fn migrate(options: &str, target: &str, meanwhile: &str) -> (String, String) {
        let mut keys = TestKeys::default();
        keys.run("mset a 1 b 2");
        let line = format!("migrate localhost 1  0 10 {options}");
        let mut migration =
            Migration::new(GroupId(1), 0, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>()).unwrap();
        let mut step = migration.start();
        loop {
            step = match step {
                Step::Ask(asked) => {
                    let (Ok(Command::Run(call)), mut out) = (Command::decode(&asked.bytes), Vec::new())
                    else {
                        panic!("no run")
                    };
                    assert!(crate::work::execute_call(&call, &mut keys, &mut out));
                    migration.hear(&out).unwrap()
                }
                Step::Send(_) => {
                    keys.run(meanwhile);
                    target
                        .bytes()
                        .find_map(|byte| migration.hear(&[byte]))
                        .unwrap_or_else(|| migration.fail(Fault::Reading))
                }
                Step::Reply(reply) => {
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
        for (options, target, meanwhile, reply, left) in [
            ("keys a c b", all, "get a", "+OK", ""),
            ("copy keys a b", all, "get a", "+OK", "ab"),
            ("keys c", "", "get a", "+NOKEY", "ab"),
            ("keys a b", all, "incr a", "-ERR a key changed", "a"),
            ("keys a b", all, "expire b 9", "-ERR a key changed", "b"),
            (
                "keys a b",
                "+OK\r\n-BUSYKEY\r\n+OK\r\n",
                "get a",
                "-ERR Target instance replied with error: BUSYKEY",
                "a",
            ),
            ("auth keys keys a", "+OK\r\n-ERR no\r\n+OK\r\n", "get a", "-ERR Target", "ab"),
            ("keys a b", "+OK\r\n+OK\r\n", "get a", "-IOERR", "b"),
            ("keys a", "HTTP/1.1 400\r\n\r\n", "get a", "-IOERR", "ab"),
        ] {
            let outcome = migrate(options, target, meanwhile);
            assert!(outcome.0.starts_with(reply) && outcome.1 == left, "{options}, {target:?}: {outcome:?}");
        }
    }
}
