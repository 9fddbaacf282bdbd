//! Reads the fields of encoded commands.

use super::{DecodeError, op};
use crate::base::limits::DATABASES;
use crate::entry::command::{Batch, Call, Command, List};
use crate::entry::stage::{Stage, StageAction};
use crate::entry::wait::{Home, Wait, Waiter, WaiterAction};

/// Reads encoded arguments; never beyond the end.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    pub(super) rest: &'a [u8],
    size: usize,
}

impl<'a> Reader<'a> {
    #[inline]
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, size: bytes.len() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    #[inline(always)] // a call would keep the reader in memory
    pub(super) fn malformed(&self) -> DecodeError {
        DecodeError::Malformed { offset: self.size.wrapping_sub(self.rest.len()) }
    }

    #[inline]
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (array, rest) = self.rest.split_first_chunk().ok_or_else(|| self.malformed())?;
        self.rest = rest;
        Ok(*array)
    }

    #[inline]
    pub(super) fn byte(&mut self) -> Result<u8, DecodeError> {
        self.array().map(|[byte]| byte)
    }

    pub(super) fn flag(&mut self) -> Result<bool, DecodeError> {
        let byte = self.byte()?;
        if byte > 1 { Err(self.malformed()) } else { Ok(byte == 1) }
    }

    pub(super) fn db(&mut self) -> Result<u8, DecodeError> {
        let db = self.byte()?;
        if db < DATABASES { Ok(db) } else { Err(self.malformed()) }
    }

    pub(super) fn number<N: TryFrom<u64>>(&mut self) -> Result<N, DecodeError> {
        let number = u64::from_le_bytes(self.array()?);
        N::try_from(number).map_err(|_| self.malformed())
    }

    /// A length: at most 32 bits, in its shortest form.
    #[inline(always)] // a call would keep the reader in memory
    pub(super) fn length(&mut self) -> Result<usize, DecodeError> {
        let length;
        (length, self.rest) = match self.rest {
            [short @ ..0x80, rest @ ..] => (usize::from(*short), rest),
            [low, high @ 1..0x80, rest @ ..] => (usize::from(low & 0x7f) | usize::from(*high) << 7, rest),
            _ => self.clone().long_length()?,
        };
        Ok(length)
    }

    /// A length of three or more bytes, and the bytes behind it.
    #[cold]
    fn long_length(mut self) -> Result<(usize, &'a [u8]), DecodeError> {
        let mut value = 0_u64;
        for shift in (0..35).step_by(7) {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                let shortest = shift == 0 || byte != 0;
                let value = u32::try_from(value).ok().filter(|_| shortest).ok_or_else(|| self.malformed())?;
                return Ok((value as usize, self.rest));
            }
        }
        Err(self.malformed())
    }

    pub(super) fn limited(&mut self) -> Result<Command<'a>, DecodeError> {
        let (is_muted, reply_bytes) = (self.flag()?, self.number::<u32>()? as usize);
        if !matches!(self.rest, [op::CALL | op::BATCH | op::WAIT, ..]) {
            return Err(self.malformed());
        }
        let command = Box::new(Command::decode(std::mem::take(&mut self.rest))?);
        Ok(Command::Limited { reply_bytes, is_muted, command })
    }

    pub(super) fn wait(&mut self) -> Result<Wait<'a>, DecodeError> {
        let time_ms = self.number()?;
        let home = Home { node: self.number()?, shard: self.number()?, start: self.number()? };
        let (waiter, epoch) = (Waiter { home, number: self.number()? }, self.number()?);
        let action = self.byte()?;
        let step = match action {
            0 | 3 => WaiterAction::Attempt(self.number()?, self.call(true)?),
            1 => WaiterAction::Leave,
            2 => WaiterAction::Fence,
            _ => return Err(self.malformed()),
        };
        Ok(Wait { time_ms, waiter, epoch, step, shares_keys: action == 3 })
    }

    #[cold]
    pub(super) fn stage(&mut self) -> Result<Stage<'a>, DecodeError> {
        let (time_ms, id) = (self.number()?, self.number()?);
        let action = match self.byte()? {
            0 => StageAction::Open,
            1 => StageAction::Add(self.number::<u32>()? as usize, self.bytes()?),
            2 => StageAction::Apply(self.bytes()?),
            3 => StageAction::Close,
            _ => return Err(self.malformed()),
        };
        Ok(Stage { time_ms, id, action })
    }

    /// One call.
    #[inline(always)] // its result would travel through memory
    pub(crate) fn call(&mut self, writes: bool) -> Result<Call<'a>, DecodeError> {
        let [db, low, high] = self.array()?;
        if db >= DATABASES {
            return Err(self.malformed());
        }
        Ok(Call { time_ms: 0, writes, db, number: u16::from_le_bytes([low, high]), args: self.list()? })
    }

    pub(super) fn batch(&mut self, time_ms: u64) -> Result<Batch<'a>, DecodeError> {
        let len = self.length()?;
        let start = self.rest;
        for _ in 0..len {
            self.call(true)?;
        }
        Ok(Batch { time_ms, len, bytes: &start[..start.len() - self.rest.len()] })
    }

    #[inline(always)] // its result would travel through memory
    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let len = self.length()?;
        let (bytes, rest) = self.rest.split_at_checked(len).ok_or_else(|| self.malformed())?;
        self.rest = rest;
        Ok(bytes)
    }

    #[inline(always)] // its result would travel through memory
    pub(super) fn list(&mut self) -> Result<List<'a>, DecodeError> {
        let len = self.length()?;
        let start = self.rest;
        for _ in 0..len {
            self.bytes()?;
        }
        Ok(List::encoded(&start[..start.len() - self.rest.len()], len))
    }
}
