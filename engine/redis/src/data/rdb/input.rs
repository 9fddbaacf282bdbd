//! Reads the numbers and strings of the RDB format.
#![expect(clippy::big_endian_bytes, reason = "the RDB format has them")]

use std::io::{self, Read};

use super::{RdbError, StreamId, lzf};

/// The longest string that is read where no long string is expected. One string may pack several elements.
pub(super) const PACKED_BYTES_MAX: usize = 64 << 20;

const CUT_OFF: RdbError = RdbError::Damaged("it ends too early");

/// RDB bytes, with the count of those read.
pub(crate) struct Input<R> {
    source: R,
    offset: u64,
    string_bytes_max: usize,
    /// Whether a string that is too long is skipped and read as empty, instead of being refused.
    pub(super) skips_long_strings: bool,
    /// Why the value that is being read cannot be stored, such as for a skipped string.
    pub(super) skipped: Option<RdbError>,
}

impl Input<&[u8]> {
    pub(crate) fn is_at_end(&self) -> bool {
        self.source.is_empty()
    }
}

impl<R: Read> Input<R> {
    pub(crate) fn new(source: R) -> Input<R> {
        Input {
            source,
            offset: 0,
            string_bytes_max: PACKED_BYTES_MAX,
            skips_long_strings: false,
            skipped: None,
        }
    }

    pub(super) fn with_strings_up_to(self, string_bytes_max: usize) -> Input<R> {
        Input { string_bytes_max, ..self }
    }

    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    pub(super) fn source(&mut self) -> &mut R {
        &mut self.source
    }

    /// Notes that the value that is being read cannot be stored, because it is `what`.
    pub(super) fn skip_value(&mut self, what: &str) {
        self.skipped = Some(RdbError::Unsupported(what.to_owned()));
    }

    #[inline(always)] // a single byte then needs no call
    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), RdbError> {
        self.source.read_exact(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => CUT_OFF,
            _ => RdbError::Io(error),
        })?;
        self.offset += bytes.len() as u64;
        Ok(())
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], RdbError> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, RdbError> {
        Ok(self.array::<1>()?[0])
    }

    /// The length of a string that takes `stored` bytes of the input. `None`: the string is too long, and was skipped.
    fn admit(&mut self, len: u64, stored: u64) -> Result<Option<usize>, RdbError> {
        const STEP: u64 = 64 << 10;
        match bounded(len, self.string_bytes_max) {
            Err(too_long) if self.skips_long_strings => self.skipped = Some(too_long),
            len => return len.map(Some),
        }
        (0..stored / STEP).try_for_each(|_| self.bytes(STEP).map(drop))?;
        self.bytes(stored % STEP).map(|_| None)
    }

    /// Reads in steps, so that a false length takes no memory.
    pub(super) fn bytes(&mut self, len: u64) -> Result<Vec<u8>, RdbError> {
        const STEP: usize = 64 << 10;
        let len = self.admit(len, len)?.unwrap_or(0);
        let mut bytes = Vec::with_capacity(len.min(STEP));
        while bytes.len() < len {
            let start = bytes.len();
            bytes.resize(len.min(start + STEP), 0);
            runtime::pulse::work((bytes.len() - start) as u64 / 64);
            self.fill(&mut bytes[start..])?;
        }
        Ok(bytes)
    }

    /// A number in the encoding of lengths.
    pub(crate) fn number(&mut self) -> Result<u64, RdbError> {
        let first = self.byte()?;
        self.number_from(first)
    }

    fn number_from(&mut self, first: u8) -> Result<u64, RdbError> {
        Ok(match first {
            0..0x40 => first.into(),
            0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            _ => return Err(RdbError::Damaged("a length has an unknown encoding")),
        })
    }

    pub(super) fn skip_numbers(&mut self, count: usize) -> Result<(), RdbError> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    pub(crate) fn string(&mut self) -> Result<Vec<u8>, RdbError> {
        let integer: i32 = match self.byte()? {
            0xc0 => i8::from_le_bytes(self.array()?).into(),
            0xc1 => i16::from_le_bytes(self.array()?).into(),
            0xc2 => i32::from_le_bytes(self.array()?),
            0xc3 => {
                let (compressed, len) = (self.number()?, self.number()?);
                let Some(len) = self.admit(len, compressed)? else { return Ok(Vec::new()) };
                return lzf::expand(&self.bytes(compressed)?, len)
                    .ok_or(RdbError::Damaged("a compressed string is malformed"));
            }
            first => return self.number_from(first).and_then(|len| self.bytes(len)),
        };
        Ok(integer.to_string().into_bytes())
    }

    /// Milliseconds since 1970; an earlier time reads as 0.
    pub(super) fn time(&mut self) -> Result<u64, RdbError> {
        Ok(u64::try_from(i64::from_le_bytes(self.array()?)).unwrap_or(0))
    }

    /// A time that is -1 where there is none.
    pub(super) fn optional_time(&mut self) -> Result<Option<u64>, RdbError> {
        Ok(i64::from_le_bytes(self.array()?).try_into().ok())
    }

    /// An id as two numbers.
    pub(super) fn id(&mut self) -> Result<StreamId, RdbError> {
        Ok(StreamId { ms: self.number()?, seq: self.number()? })
    }

    /// An id as 16 bytes.
    pub(super) fn fixed_id(&mut self) -> Result<StreamId, RdbError> {
        Ok(StreamId { ms: u64::from_be_bytes(self.array()?), seq: u64::from_be_bytes(self.array()?) })
    }

    /// The name of a module's type: nine letters of six bits above a version of ten bits.
    pub(super) fn module_name(&mut self) -> Result<String, RdbError> {
        const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        let id = self.number()?;
        Ok((0..9).map(|at| char::from(LETTERS[(id >> (58 - 6 * at) & 63) as usize])).collect())
    }
}

fn bounded(len: u64, bytes_max: usize) -> Result<usize, RdbError> {
    let too_long = || RdbError::Unsupported(format!("a string of more than {} MiB", bytes_max >> 20));
    usize::try_from(len).ok().filter(|len| *len <= bytes_max).ok_or_else(too_long)
}
