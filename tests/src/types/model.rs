//! The sequential model of a family: its keys, and the commands that concern keys as a whole or two of them.
//!
//! It knows the forms of commands that are drawn, and panics at others.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::rc::Rc;
use std::str::FromStr;

use super::request::Request;
use super::{hash, list, set, sorted_set, stream};

pub(super) const OK: &str = "OK";
pub(super) const NIL: &str = "nil";
pub(super) const ERROR: &str = "-ERR";
const WRONG_TYPE: &str = "-WRONGTYPE";

pub(super) fn integer(number: impl Display) -> String {
    format!(":{number}")
}

pub(super) fn or_nil(value: Option<impl Display>) -> String {
    value.map_or(NIL.into(), |value| value.to_string())
}

pub(super) fn array(items: impl IntoIterator<Item = impl Display>) -> String {
    format!("[{}]", items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(" "))
}

pub(super) fn number<T: FromStr>(word: &str) -> T {
    word.parse().unwrap_or_else(|_| panic!("{word} is no number"))
}

/// The type of a family's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Type {
    Hash,
    Set,
    List,
    SortedSet,
    Stream,
}

impl Type {
    /// All of them.
    pub const ALL: [Type; 5] = [Type::Hash, Type::Set, Type::List, Type::SortedSet, Type::Stream];
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Data {
    /// A string, written over a collection.
    Text,
    Hash(hash::Hash),
    Set(set::Set),
    List(list::List),
    SortedSet(sorted_set::SortedSet),
    Stream(stream::Stream),
}

impl Data {
    /// What a missing key counts as.
    fn empty(of: Type) -> Data {
        match of {
            Type::Hash => Data::Hash(hash::Hash::new()),
            Type::Set => Data::Set(set::Set::new()),
            Type::List => Data::List(list::List::new()),
            Type::SortedSet => Data::SortedSet(sorted_set::SortedSet::new()),
            Type::Stream => Data::Stream(stream::Stream::default()),
        }
    }
}

/// The keys of a family.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Keys {
    of: Type,
    values: BTreeMap<String, Rc<Data>>,
}

impl Keys {
    pub(crate) fn new(of: Type) -> Keys {
        Keys { of, values: BTreeMap::new() }
    }

    /// Carries a request out and answers it.
    pub(crate) fn apply(&mut self, request: &Request) -> String {
        match request {
            Request::Plain(line) | Request::Script(line) => self.command(line),
            Request::Transaction(lines) => array(lines.iter().map(|line| self.command(line))),
        }
    }

    fn command(&mut self, line: &str) -> String {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["DEL", key] => integer(u8::from(self.values.remove(key).is_some())),
            ["EXISTS", key] => integer(u8::from(self.values.contains_key(key))),
            ["SET", key, _] => {
                self.values.insert(key.into(), Rc::new(Data::Text));
                OK.into()
            }
            ["RENAME", from, to] => {
                let Some(value) = self.values.remove(from) else { return ERROR.into() };
                self.values.insert(to.into(), value);
                OK.into()
            }
            ["COPY", from, to, "REPLACE"] => {
                let Some(value) = self.values.get(from).cloned() else { return integer(0) };
                self.values.insert(to.into(), value);
                integer(1)
            }
            ["LMOVE" | "BLMOVE", from, ..] if !self.values.contains_key(from) => NIL.into(),
            ["SMOVE", from, ..] if !self.values.contains_key(from) => integer(0),
            ["LMOVE" | "BLMOVE" | "SMOVE", from, to, ..] if self.is_text(from) || self.is_text(to) => {
                WRONG_TYPE.into()
            }
            ["LMOVE" | "BLMOVE", from, to, "LEFT", "RIGHT", ..] => {
                let element = self.on(from, &["LPOP", from]);
                self.on(to, &["RPUSH", to, &element]);
                element
            }
            ["SMOVE", from, to, member] => {
                let removed = self.on(from, &["SREM", from, member]);
                if removed == integer(1) {
                    self.on(to, &["SADD", to, member]);
                }
                removed
            }
            ref words @ (["XGROUP", _, key, ..] | [.., "STREAMS", key, _] | [_, key, ..]) => {
                self.on(key, words)
            }
            _ => panic!("the model lacks {line}"),
        }
    }

    fn is_text(&self, key: &str) -> bool {
        self.values.get(key).is_some_and(|value| **value == Data::Text)
    }

    /// A command on the elements of one key.
    fn on(&mut self, key: &str, words: &[&str]) -> String {
        let mut value = self.values.remove(key).map_or(Data::empty(self.of), Rc::unwrap_or_clone);
        let reply = match &mut value {
            Data::Text => WRONG_TYPE.into(),
            Data::Hash(value) => hash::apply(value, words),
            Data::Set(value) => set::apply(value, words),
            Data::List(value) => list::apply(value, words),
            Data::SortedSet(value) => sorted_set::apply(value, words),
            Data::Stream(value) => stream::apply(value, words),
        };
        if value != Data::empty(self.of) {
            self.values.insert(key.into(), Rc::new(value));
        }
        reply
    }
}
