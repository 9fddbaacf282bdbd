//! The name and the arguments of a command that a script calls.

use net::resp::{INTEGER_BYTES_MAX, format_integer};
use smallvec::SmallVec;

use super::bridge::Word;
use super::numbers::{exact, whole};
use crate::base::dialect::Dialect;

const TOO_LONG: &str = "a command of a script has at most 32 MiB";

/// The numbers among the words of one command, as text. All calls use the same memory.
#[derive(Default)]
pub(super) struct Words {
    digits: Vec<u8>,
    /// The place of each number among the words, and where its digits end.
    numbers: Vec<(usize, usize)>,
}

impl Words {
    pub(super) fn memory_bytes(&self) -> usize {
        self.digits.capacity() + size_of::<(usize, usize)>() * self.numbers.capacity()
    }

    /// Takes the words of a call. Its strings stay where Lua has them.
    #[inline]
    pub(super) fn read<'w, 'g: 'w>(
        &'w mut self,
        dialect: Dialect,
        given: &mut dyn Iterator<Item = Word<'g>>,
    ) -> Result<SmallVec<&'w [u8], 16>, &'static str> {
        self.digits.clear();
        self.numbers.clear();
        let (mut words, mut text_bytes) = (SmallVec::<&'w [u8], 16>::new(), 0);
        for word in given {
            let text = match word {
                Word::Text(text) => text,
                Word::Number(number) => {
                    self.add_number(words.len(), number, dialect);
                    b""
                }
                Word::Other => return Err("Lua redis lib command arguments must be strings or integers"),
            };
            text_bytes += text.len();
            if text_bytes + self.digits.len() > raft::COMMAND_BYTES_MAX {
                return Err(TOO_LONG);
            }
            words.push(text);
        }
        if words.is_empty() {
            return Err("Please specify at least one argument for this redis lib call");
        }
        let mut start = 0;
        for &(place, end) in &self.numbers {
            words[place] = &self.digits[std::mem::replace(&mut start, end)..end];
        }
        Ok(words)
    }

    fn add_number(&mut self, place: usize, number: f64, dialect: Dialect) {
        match whole(number) {
            Some(whole) => self.digits.extend_from_slice(format_integer(whole, &mut [0; INTEGER_BYTES_MAX])),
            None => self.digits.extend_from_slice(&exact(number, dialect)),
        }
        self.numbers.push((place, self.digits.len()));
    }
}
