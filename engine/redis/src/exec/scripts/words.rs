//! The name and the arguments of a command that a script calls.

use net::resp::{INTEGER_BYTES_MAX, format_integer};
use smallvec::SmallVec;

use super::bridge::Word;
use super::numbers::{exact, whole};
use crate::base::dialect::Dialect;

const TOO_LONG: &str = "a command of a script has at most 32 MiB";

/// The words of one command after the other. All calls use the same memory.
#[derive(Default)]
pub(super) struct Words {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Words {
    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes.capacity() + size_of::<usize>() * self.ends.capacity()
    }

    /// Takes the words of a call.
    #[inline]
    pub(super) fn read(
        &mut self,
        dialect: Dialect,
        given: &mut dyn Iterator<Item = Word<'_>>,
    ) -> Result<SmallVec<[&[u8]; 16]>, &'static str> {
        self.bytes.clear();
        self.ends.clear();
        for word in given {
            match word {
                Word::Text(text) => self.add(text)?,
                Word::Number(number) => match whole(number) {
                    Some(whole) => self.add(format_integer(whole, &mut [0; INTEGER_BYTES_MAX]))?,
                    None => self.add(&exact(number, dialect))?,
                },
                Word::Other => return Err("Lua redis lib command arguments must be strings or integers"),
            }
        }
        if self.ends.is_empty() {
            return Err("Please specify at least one argument for this redis lib call");
        }
        let mut start = 0;
        Ok(self.ends.iter().map(|end| &self.bytes[std::mem::replace(&mut start, *end)..*end]).collect())
    }

    #[inline]
    fn add(&mut self, word: &[u8]) -> Result<(), &'static str> {
        if self.bytes.len() + word.len() > raft::COMMAND_BYTES_MAX {
            return Err(TOO_LONG);
        }
        self.bytes.extend_from_slice(word);
        self.ends.push(self.bytes.len());
        Ok(())
    }
}
