//! A request as bytes, and its replies as the text that the model speaks.

use std::fmt;

use testkit::client::{Value, encode};

use super::model::{NIL, array, integer};
use super::recording::Outcome;
use crate::workload::session::is_refusal;

/// What a `~` stands for. Both sort behind all other letters of elements.
fn padding() -> String {
    "z".repeat(700)
}

/// Commands that take effect at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// One command.
    Plain(String),
    /// One command, called by a script.
    Script(String),
    /// Commands between MULTI and EXEC.
    Transaction(Vec<String>),
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Request::Plain(line) => write!(f, "{line}"),
            Request::Script(line) => write!(f, "script: {line}"),
            Request::Transaction(lines) => write!(f, "MULTI; {}; EXEC", lines.join("; ")),
        }
    }
}

/// Whether a command may wait for an element.
pub(super) fn blocks(line: &str) -> bool {
    line.starts_with('B') || line.contains(" BLOCK ")
}

fn command(line: &str) -> Vec<u8> {
    encode(&line.replace('~', &padding()).split(' ').map(str::as_bytes).collect::<Vec<_>>())
}

impl Request {
    /// What goes over the wire.
    pub fn bytes(&self) -> Vec<u8> {
        match self {
            Request::Plain(line) => command(line),
            Request::Script(line) => {
                let keys: Vec<&str> = line.split(' ').filter(|word| word.starts_with('{')).collect();
                command(&format!(
                    "EVAL return(redis.pcall(unpack(ARGV))) {} {} {line}",
                    keys.len(),
                    keys.join(" ")
                ))
            }
            Request::Transaction(lines) => ["MULTI"]
                .into_iter()
                .chain(lines.iter().map(String::as_str))
                .chain(["EXEC"])
                .flat_map(command)
                .collect(),
        }
    }

    /// Whether it may wait for an element.
    pub fn blocks(&self) -> bool {
        matches!(self, Request::Plain(line) if blocks(line))
    }

    /// How many replies it gets.
    pub fn replies(&self) -> usize {
        match self {
            Request::Transaction(lines) => lines.len() + 2,
            _ => 1,
        }
    }

    /// What its last reply, read at `returned`, says of it.
    pub(super) fn outcome(&self, reply: &Value, returned: u64) -> Outcome {
        let reply = match (self, reply) {
            _ if reply.error_code() == Some("TIMEOUT") => return Outcome::Unknown,
            (_, Value::Error(error)) if is_refusal(error) => return Outcome::Fail,
            // Other clients may have been first in line all the time, so a wait in vain says nothing of the key.
            _ if self.blocks() && (*reply == Value::Null || reply.error_code() == Some("UNBLOCKED")) => {
                return Outcome::Fail;
            }
            (Request::Plain(line) | Request::Script(line), _) => reply_to(line, reply),
            (Request::Transaction(lines), Value::Array(replies)) if replies.len() == lines.len() => {
                array(lines.iter().zip(replies).map(|(line, reply)| reply_to(line, reply)))
            }
            (Request::Transaction(_), _) => text(reply),
        };
        Outcome::Ok { returned, reply }
    }
}

/// The text of a command's reply, sorted where Redis promises no order.
fn reply_to(line: &str, reply: &Value) -> String {
    let (items, width) = match (line.split(' ').next(), reply) {
        (Some("HGETALL"), Value::Array(items)) => (items, 2),
        (Some("SMEMBERS"), Value::Array(items)) => (items, 1),
        _ => return text(reply),
    };
    let mut rows: Vec<Vec<String>> = items.chunks(width).map(|row| row.iter().map(text).collect()).collect();
    rows.sort();
    array(rows.concat())
}

fn text(reply: &Value) -> String {
    match reply {
        Value::Null => NIL.into(),
        Value::Integer(number) => integer(number),
        Value::Array(items) => array(items.iter().map(text)),
        Value::Error(_) => format!("-{}", reply.error_code().unwrap_or_default()),
        _ => match reply.text() {
            Some(text) if text.contains('z') => text.replace(&padding(), "~"),
            Some(text) => text,
            None => format!("{reply:?}"),
        },
    }
}
