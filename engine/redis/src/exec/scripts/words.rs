//! The name and the arguments of a command that a script calls.

use mlua::Value;
use net::resp::{INTEGER_BYTES_MAX, format_integer};
use smallvec::SmallVec;

use super::numbers::{exact, whole};
use crate::base::dialect::Dialect;

const TOO_LONG: &str = "a command of a script has at most 32 MiB";

/// Up to this number of words are the arguments of a call from Lua. More come as a table in the first.
pub(super) const FEW_WORDS: usize = 4;

/// The words of one command after the other. All calls of a script use the same memory.
pub(super) struct Words {
    dialect: Dialect,
    bytes: SmallVec<[u8; 256]>,
    ends: SmallVec<[usize; 16]>,
}

impl Words {
    pub(super) fn new(dialect: Dialect) -> Words {
        Words { dialect, bytes: SmallVec::new(), ends: SmallVec::new() }
    }

    /// Takes the `count` words of a call.
    pub(super) fn read(
        &mut self,
        given: &[Value; FEW_WORDS],
        count: usize,
    ) -> Result<SmallVec<[&[u8]; 16]>, &'static str> {
        if count == 0 {
            return Err("Please specify at least one argument for this redis lib call");
        }
        self.bytes.clear();
        self.ends.clear();
        match given {
            [Value::Table(all), ..] if count > FEW_WORDS => {
                (1..=count).try_for_each(|at| self.add_value(&all.raw_get(at).unwrap_or_default()))?
            }
            few => few.iter().take(count).try_for_each(|word| self.add_value(word))?,
        }
        let starts = std::iter::once(&0).chain(&self.ends);
        Ok(starts.zip(&self.ends).map(|(start, end)| &self.bytes[*start..*end]).collect())
    }

    fn add_value(&mut self, word: &Value) -> Result<(), &'static str> {
        match word {
            Value::String(text) => self.add(&text.as_bytes()),
            Value::Integer(number) => self.add(format_integer(*number, &mut [0; INTEGER_BYTES_MAX])),
            Value::Number(number) => match whole(*number) {
                Some(whole) => self.add_value(&Value::Integer(whole)),
                None => self.add(&exact(*number, self.dialect)),
            },
            _ => Err("Lua redis lib command arguments must be strings or integers"),
        }
    }

    fn add(&mut self, word: &[u8]) -> Result<(), &'static str> {
        if self.bytes.len() + word.len() > raft::COMMAND_BYTES_MAX {
            return Err(TOO_LONG);
        }
        self.bytes.extend_from_slice(word);
        self.ends.push(self.bytes.len());
        Ok(())
    }
}
