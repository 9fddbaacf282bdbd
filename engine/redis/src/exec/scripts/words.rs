//! The name and the arguments of a command that a script calls.

use mlua::{Table, Value};
use net::resp::{INTEGER_BYTES_MAX, format_integer};
use smallvec::SmallVec;

use super::number_text;

const TOO_LONG: &str = "a command of a script has at most 32 MiB";

/// The words of one command after the other. All calls of a script use the same memory.
#[derive(Default)]
pub(super) struct Words {
    bytes: SmallVec<[u8; 256]>,
    ends: SmallVec<[usize; 16]>,
}

impl Words {
    /// Takes the first `count` values of a table.
    pub(super) fn read(&mut self, args: &Table, count: usize) -> Result<SmallVec<[&[u8]; 16]>, &'static str> {
        if count == 0 {
            return Err("Please specify at least one argument for this redis lib call");
        }
        self.bytes.clear();
        self.ends.clear();
        for at in 1..=count {
            match args.raw_get(at) {
                Ok(Value::String(text)) => self.add(&text.as_bytes())?,
                Ok(Value::Integer(number)) => {
                    self.add(format_integer(number, &mut [0; INTEGER_BYTES_MAX]))?
                }
                Ok(Value::Number(number)) => self.add(number_text(number, 17).as_bytes())?,
                _ => return Err("Lua redis lib command arguments must be strings or integers"),
            }
        }
        let starts = std::iter::once(&0).chain(&self.ends);
        Ok(starts.zip(&self.ends).map(|(start, end)| &self.bytes[*start..*end]).collect())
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
