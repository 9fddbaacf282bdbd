//! Pipelines, transactions and scripts over the keys of several groups, and their history. Simulated clients and threads send them.
//!
//! Most requests append to lists and strings or read them, and [`crate::checkers::serial`] judges those. `invariants.rs` has the rest.

mod invariants;
pub mod threads;

use std::collections::BTreeSet;

use fastrand::Rng;
use testkit::client::{Value, encode};

use crate::checkers::serial::{self, Access, End, Transaction};
use invariants::Judge;
pub use invariants::{ACCOUNTS, FILLED_BYTES, is_balanced};

/// The appends after which a key is left for a new one, on average.
const APPENDS_PER_KEY: u64 = 24;

/// Runs the commands in its arguments, each behind the number of its words.
const SCRIPT: &str = "local out, at = {}, 1 while ARGV[at] do \
    out[#out + 1] = redis.call(unpack(ARGV, at + 1, at + ARGV[at])) at = at + ARGV[at] + 1 end return out";

/// How accesses are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Command,
    MGet,
    Multi,
    Script,
    /// The first is a read under WATCH, and MULTI has the others.
    Watched,
}

/// A request that waits for its replies.
#[derive(Debug)]
pub struct Asked {
    /// Its commands.
    pub commands: Vec<Vec<String>>,
    /// Its place in the history, its form and its accesses; or the judge of its reply.
    meaning: Result<(usize, Form, Vec<Access>), Judge>,
}

impl Asked {
    /// What is sent.
    pub fn bytes(&self) -> Vec<u8> {
        self.commands
            .iter()
            .flat_map(|words| encode(&words.iter().map(String::as_bytes).collect::<Vec<_>>()))
            .collect()
    }
}

/// The requests of all clients, and what they were told.
pub struct Recording {
    random: Rng,
    /// The keys that are in use at a time.
    keys: u64,
    /// What makes the elements of lists long.
    padding: String,
    appended: u64,
    history: Vec<Transaction>,
    /// The requests that were answered without an error.
    pub done: u64,
    /// The errors by which the others were refused or left in doubt.
    pub errors: Vec<String>,
}

fn key_of(access: &Access) -> &String {
    let (Access::Append(key, _) | Access::Read(key, _)) = access;
    key
}

/// The elements in the reply to LRANGE or GET.
fn elements(reply: &Value) -> Vec<u64> {
    let text: String =
        reply.items().unwrap_or(std::slice::from_ref(reply)).iter().filter_map(Value::text).collect();
    text.split_terminator(';').map(|one| one.trim_start_matches('_').parse().unwrap_or(0)).collect()
}

impl Recording {
    /// An empty one.
    pub fn new(seed: u64) -> Recording {
        let mut random = Rng::with_seed(seed);
        let (keys, padding) = ([3, 6, 20][random.usize(..3)], "_".repeat([0, 0, 400][random.usize(..3)]));
        Recording { random, keys, padding, appended: 0, history: Vec::new(), done: 0, errors: Vec::new() }
    }

    /// Draws the requests that a connection sends in one write.
    pub fn draw(&mut self, connection: u64, now: u64) -> Vec<Asked> {
        let count = if self.random.bool() { 1 } else { self.random.usize(2..7) };
        // A pipeline whose requests all begin at one key goes to that group, until a script in it needs another.
        let home = (self.random.u8(..3) == 0).then(|| self.draw_key(1));
        (0..count).map(|_| self.draw_one(connection, now, home.as_ref())).collect()
    }

    /// A key with an even number is a string. A `step` of 2 draws only those.
    fn draw_key(&mut self, step: u64) -> String {
        let number = (self.appended / APPENDS_PER_KEY + self.random.u64(..self.keys)) / step * step;
        format!("{}{number}", if number.is_multiple_of(2) { 's' } else { 'l' })
    }

    fn draw_one(&mut self, connection: u64, now: u64, home: Option<&String>) -> Asked {
        let form = match self.random.u8(..if home.is_some() { 8 } else { 16 }) {
            0..6 => Form::Command,
            6..8 => Form::Script,
            8..10 => Form::Multi,
            10 => Form::MGet,
            11 => Form::Watched,
            _ => {
                let (commands, judge) = invariants::draw(&mut self.random);
                return Asked { commands, meaning: Err(judge) };
            }
        };
        let count = if form == Form::Command { 1 } else { self.random.usize(2..5) };
        let access = |at| {
            let key = match home.filter(|_| at == 0) {
                Some(home) if self.random.u8(..3) == 0 => format!("s{{{home}}}"),
                Some(home) => home.clone(),
                None => self.draw_key(if form == Form::MGet { 2 } else { 1 }),
            };
            if form == Form::MGet || form == Form::Watched && at == 0 || self.random.bool() {
                return Access::Read(key, Vec::new());
            }
            self.appended += 1;
            Access::Append(key, self.appended)
        };
        let accesses = (0..count).map(access).collect();
        self.ask((connection, now), form, accesses, home.is_some())
    }

    /// The transactions that read all keys in the end.
    pub fn read_all(&mut self, connection: u64, now: u64) -> Vec<Asked> {
        let keys: BTreeSet<&String> = self.history.iter().flat_map(|one| &one.accesses).map(key_of).collect();
        let reads: Vec<Access> = keys.into_iter().map(|key| Access::Read(key.clone(), Vec::new())).collect();
        reads.chunks(500).map(|some| self.ask((connection, now), Form::Multi, some.to_vec(), false)).collect()
    }

    fn ask(
        &mut self,
        (connection, called): (u64, u64),
        form: Form,
        accesses: Vec<Access>,
        declares_one: bool,
    ) -> Asked {
        let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let command = |access: &Access| {
            words(&match (access, key_of(access).starts_with('s')) {
                (Access::Append(key, element), true) => format!("APPEND {key} {element};"),
                (Access::Append(key, element), false) => format!("RPUSH {key} {}{element};", self.padding),
                (Access::Read(key, _), true) => format!("GET {key}"),
                (Access::Read(key, _), false) => format!("LRANGE {key} 0 -1"),
            })
        };
        let (each, keys): (Vec<_>, Vec<_>) =
            accesses.iter().map(|access| (command(access), key_of(access).clone())).unzip();
        let in_multi = |some: &[Vec<String>]| [&[words("MULTI")], some, &[words("EXEC")]].concat();
        let commands = match form {
            Form::Command => each,
            Form::MGet => vec![[words("MGET"), keys].concat()],
            Form::Multi => in_multi(&each),
            Form::Watched => {
                let watch = [&words("WATCH"), &keys[..self.random.usize(1..3)]].concat();
                [vec![watch, each[0].clone()], in_multi(&each[1..])].concat()
            }
            Form::Script => {
                let declared = if declares_one { 1 } else { self.random.usize(..=keys.len()) };
                let args: Vec<_> = each
                    .into_iter()
                    .flat_map(|words| [vec![words.len().to_string()], words].concat())
                    .collect();
                vec![
                    [&["EVAL".to_owned(), SCRIPT.to_owned(), declared.to_string()], &keys[..declared], &args]
                        .concat(),
                ]
            }
        };
        let appends =
            accesses.iter().filter(|access| matches!(access, Access::Append(..))).cloned().collect();
        self.history.push(Transaction { connection, called, end: End::Unknown, accesses: appends });
        Asked { commands, meaning: Ok((self.history.len() - 1, form, accesses)) }
    }

    /// Records the replies to a request, and returns whether it is done.
    ///
    /// # Errors
    /// They are wrong in themselves.
    pub fn end(
        &mut self,
        Asked { commands, meaning }: Asked,
        replies: &[Value],
        now: u64,
    ) -> Result<bool, String> {
        let (last, wrong) = (&replies[replies.len() - 1], || format!("{commands:?} answers {replies:?}"));
        let end = match last.error_code() {
            Some("CLUSTERDOWN" | "TRYAGAIN" | "NOSPACE") => End::Refused,
            Some("TIMEOUT") => End::Unknown,
            Some(_) => return Err(wrong()),
            None => End::Done(now),
        };
        let is_done = end == End::Done(now);
        self.done += u64::from(is_done);
        self.errors.extend(last.text().filter(|_| !is_done));
        let (at, form, accesses) = match meaning {
            Ok(recorded) => recorded,
            Err(judge) => return if !is_done || judge(last) { Ok(is_done) } else { Err(wrong()) },
        };
        let recorded = &mut self.history[at];
        recorded.end = if form == Form::Watched && *last == Value::Null { End::Refused } else { end };
        if recorded.end == End::Done(now) {
            let each = if form == Form::Command { replies } else { last.items().unwrap_or_default() };
            let watched = (form == Form::Watched).then(|| &replies[1]);
            if each.len() + watched.iter().len() != accesses.len()
                || each.iter().any(|one| one.error_code().is_some())
            {
                return Err(wrong());
            }
            let answered = accesses.into_iter().zip(watched.into_iter().chain(each));
            let seen =
                answered.filter(|(_, reply)| reply.error_code().is_none()).map(
                    |(access, reply)| match access {
                        Access::Read(key, _) => Access::Read(key, elements(reply)),
                        append => append,
                    },
                );
            recorded.accesses = seen.collect();
        }
        Ok(is_done)
    }

    /// Judges the history.
    ///
    /// # Errors
    /// The evidence of a violation.
    pub fn check(&self) -> Result<(), String> {
        serial::check(&self.history)
    }
}
