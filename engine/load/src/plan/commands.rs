//! Any command as load: `HSET h:__key__ f __data__`.

use super::encode;
use super::options::Options;
use super::pattern::{self, Data, Pattern, Piece};
use super::requests::{Advance, Driver, weighted};
use super::source::{Class, Operation};
use super::workload::Workload;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use tool::connection::client::{Client, ClientError};
use tool::connection::resp::Reply;

/// Commands that change the state of a connection, so that it answers differently from the others.
const STATEFUL: [&str; 13] = [
    "AUTH",
    "CLIENT REPLY",
    "HELLO",
    "MONITOR",
    "MULTI",
    "PSUBSCRIBE",
    "PSYNC",
    "QUIT",
    "RESET",
    "SELECT",
    "SSUBSCRIBE",
    "SUBSCRIBE",
    "SYNC",
];

/// A command with placeholders: `__key__` for the number of the drawn key, `__rand_int__` for a uniform
/// number of the same range, `__rand_int_MIN_MAX__` for an integer, `__data__` for a value.
/// Quotes keep spaces in a word.
#[derive(Debug, Clone)]
pub struct Command {
    text: String,
    words: Vec<String>,
    /// The pieces of each word.
    pieces: Vec<Vec<Piece>>,
}

impl FromStr for Command {
    type Err = String;

    fn from_str(text: &str) -> Result<Command, String> {
        let words = split(text)?;
        if words.is_empty() {
            return Err("the command is empty".into());
        }
        let line = words.join(" ").to_ascii_uppercase() + " ";
        if let Some(name) = STATEFUL.iter().find(|name| line.starts_with(&format!("{name} "))) {
            return Err(format!("{name} changes the state of its connection, so it cannot be load"));
        }
        if let Some(word) = pattern::unknown(text).into_iter().find(|word| pattern::is_misspelt(word)) {
            return Err(format!(
                "{word} is no placeholder: write __key__, __rand_int__, __rand_int_MIN_MAX__ or __data__"
            ));
        }
        let pieces = words.iter().map(|word| pattern::pieces(word)).collect::<Result<_, _>>()?;
        Ok(Command { text: text.trim().to_owned(), words, pieces })
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The words of a line. A word may begin with a quote; within it a backslash escapes that quote and itself.
fn split(text: &str) -> Result<Vec<String>, String> {
    let (mut words, mut letters) = (Vec::new(), text.chars().peekable());
    while let Some(first) = letters.find(|letter| !letter.is_whitespace()) {
        let mut word = String::new();
        if matches!(first, '"' | '\'') {
            loop {
                match letters.next().ok_or_else(|| format!("the quote {first} is not closed"))? {
                    '\\' => word.push(letters.next_if(|next| [first, '\\'].contains(next)).unwrap_or('\\')),
                    letter if letter == first => break,
                    letter => word.push(letter),
                }
            }
        } else {
            word.push(first);
        }
        word.extend(letters.by_ref().take_while(|letter| !letter.is_whitespace()));
        words.push(word);
    }
    Ok(words)
}

impl Command {
    /// A read if the server calls it read-only, else a write.
    fn class(&self, server: &mut Client) -> Result<Class, ClientError> {
        let is_read = first_item(server, &[b"COMMAND", b"INFO", self.words[0].as_bytes()], |info| {
            let Reply::Array(mut info) = info else { return None };
            let Reply::Array(mut flags) = info.nth(2)? else { return None };
            Some(flags.any(|flag| matches!(flag, Reply::Simple(b"readonly") | Reply::Bulk(b"readonly"))))
        })?;
        Ok(if is_read == Some(true) { Class::Read } else { Class::Write })
    }

    /// The index of the command's first key: the word that the server names, or else the first argument.
    fn key_word(&self, server: &mut Client) -> Result<usize, ClientError> {
        let mut question: Vec<&[u8]> = vec![b"COMMAND", b"GETKEYS"];
        question.extend(self.words.iter().map(String::as_bytes));
        let position =
            |key: Reply<'_>| self.words.iter().position(|word| key == Reply::Bulk(word.as_bytes()));
        Ok(first_item(server, &question, position)?.unwrap_or(1))
    }
}

/// Reads the first item of the server's answer; none if it refuses the question.
fn first_item<T>(
    server: &mut Client,
    question: &[&[u8]],
    read: impl FnOnce(Reply<'_>) -> Option<T>,
) -> Result<Option<T>, ClientError> {
    let answer = server.ask(question, |reply| match reply {
        Reply::Array(mut items) => Ok(items.next().and_then(read)),
        _ => Ok(None),
    });
    match answer {
        Err(ClientError::Refused(_)) => Ok(None),
        other => other,
    }
}

/// A command of a driver.
#[derive(Debug, Clone)]
struct Template {
    class: Class,
    pattern: Pattern,
}

/// The driver of weighted commands.
#[derive(Debug, Clone)]
pub(crate) struct Commands {
    templates: Vec<Template>,
    weights: Vec<u32>,
    keys: Range<u64>,
}

pub(crate) fn driver(
    commands: &[(Command, u32)],
    workload: &Workload,
    options: &Options,
    server: &mut Client,
) -> Result<Commands, ClientError> {
    let data = match options.variety {
        None => Data::Same(encode::value(workload.value_bytes, workload.seed)),
        Some(variety) => Data::Random(variety.values(workload.value_bytes)),
    };
    let keys = options.first_key..options.first_key + workload.keys;
    let mut driver = Commands { templates: Vec::new(), weights: Vec::new(), keys };
    for (command, weight) in commands {
        let pattern = Pattern::new(&command.pieces, command.key_word(server)?, &data);
        driver.templates.push(Template { class: command.class(server)?, pattern });
        driver.weights.push(*weight);
    }
    Ok(driver)
}

impl Driver for Commands {
    fn draw(&self, rng: &mut fastrand::Rng) -> (Class, usize) {
        let kind = weighted(&self.weights, rng);
        (self.templates[kind].class, kind)
    }

    fn begin(&mut self, operation: &mut Operation, is_preload: bool, rng: &mut fastrand::Rng) {
        (operation.class, operation.stage.kind) =
            if is_preload { (self.templates[0].class, 0) } else { self.draw(rng) };
        operation.stage.choice = rng.u64(..);
    }

    fn key(&self, operation: &Operation, out: &mut Vec<u8>) {
        let template = &self.templates[operation.stage.kind];
        out.clear();
        template.pattern.key(operation, &self.keys, out);
    }

    fn encode(&self, operation: &Operation, _key: &[u8], out: &mut Vec<u8>) {
        let template = &self.templates[operation.stage.kind];
        template.pattern.encode(operation, &self.keys, out);
    }

    fn advance(&mut self, _operation: &mut Operation, reply: Reply<'_>) -> Advance {
        let found = match &reply {
            Reply::Null => false,
            Reply::Array(items) => items.count() > 0,
            _ => true,
        };
        Advance::Done { found }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_keep_words_together() {
        let words = split(r#" EVAL "return \"a\n\"" '' {"json":1} "#).unwrap();
        assert_eq!(words, ["EVAL", r#"return "a\n""#, "", r#"{"json":1}"#]);
    }

    #[test]
    fn what_cannot_be_load_is_named() {
        for (text, cause) in [(" ", "empty"), ("GET 'a", "not closed"), ("client  reply off", "CLIENT REPLY")]
        {
            assert!(text.parse::<Command>().unwrap_err().contains(cause), "{text}");
        }
    }
}
