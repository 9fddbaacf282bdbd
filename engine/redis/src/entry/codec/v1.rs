//! The forms of release 0.1: a few commands of database 0, each with an operation of its own. The list is closed.

use super::{DecodeError, Reader, Write};
use crate::entry::command::{Command, Condition};

pub(super) mod op {
    pub const SET: u8 = 1;
    pub const SET_NX: u8 = 2;
    pub const GET_DEL: u8 = 3;
    pub const M_SET: u8 = 4;
    pub const DEL: u8 = 5;
    pub const APPEND: u8 = 6;
    pub const SET_RANGE: u8 = 7;
    pub const INCR_BY: u8 = 8;
    pub const FLUSH: u8 = 9;
    pub const GET: u8 = 64;
    pub const M_GET: u8 = 65;
    pub const EXISTS: u8 = 66;
    pub const TYPE: u8 = 67;
    pub const STR_LEN: u8 = 68;
    pub const GET_RANGE: u8 = 69;
    pub const SCAN: u8 = 70;
    pub const KEYS: u8 = 71;
    pub const RANDOM_KEY: u8 = 72;
    pub const DB_SIZE: u8 = 73;
    pub const SLOT_LEN: u8 = 74;
    pub const SLOT_KEYS: u8 = 75;
}

/// Flags of SET.
const SET_ABSENT: u8 = 1;
const SET_PRESENT: u8 = 2;
const SET_GET: u8 = 4;

/// Flags of SCAN: which of the optional arguments follow.
const SCAN_PATTERN: u8 = 1;
const SCAN_KIND: u8 = 2;

impl<'a> Command<'a> {
    #[inline(always)] // a caller that knows the variant keeps only its arm
    pub(super) fn write_v1(&self, out: &mut impl Write) {
        match self {
            Self::Set { key, value, condition, get } => {
                let condition = match condition {
                    Condition::Always => 0,
                    Condition::Absent => SET_ABSENT,
                    Condition::Present => SET_PRESENT,
                };
                out.put(&[op::SET, condition | if *get { SET_GET } else { 0 }]);
                out.strings(&[key, value]);
            }
            Self::SetNx { key, value } => out.op_strings(op::SET_NX, &[key, value]),
            Self::GetDel { key } => out.op_strings(op::GET_DEL, &[key]),
            Self::MSet { pairs } => out.op_list(op::M_SET, pairs),
            Self::Del { keys } => out.op_list(op::DEL, keys),
            Self::Append { key, value } => out.op_strings(op::APPEND, &[key, value]),
            Self::SetRange { key, offset, value } => {
                out.op_strings(op::SET_RANGE, &[key, value]);
                out.put(&offset.to_le_bytes());
            }
            Self::IncrBy { key, by } => {
                out.op_strings(op::INCR_BY, &[key]);
                out.put(&by.to_le_bytes());
            }
            Self::Flush => out.put(&[op::FLUSH]),
            Self::Get { key } => out.op_strings(op::GET, &[key]),
            Self::MGet { keys } => out.op_list(op::M_GET, keys),
            Self::Exists { keys } => out.op_list(op::EXISTS, keys),
            Self::Type { key } => out.op_strings(op::TYPE, &[key]),
            Self::StrLen { key } => out.op_strings(op::STR_LEN, &[key]),
            Self::GetRange { key, start, end } => {
                out.op_strings(op::GET_RANGE, &[key]);
                out.put(&start.to_le_bytes());
                out.put(&end.to_le_bytes());
            }
            Self::Scan { cursor, then, count, pattern, kind } => {
                let flags = if pattern.is_some() { SCAN_PATTERN } else { 0 }
                    | if kind.is_some() { SCAN_KIND } else { 0 };
                out.put(&[op::SCAN, flags]);
                out.put(&cursor.to_le_bytes());
                out.put(&then.to_le_bytes());
                out.put(&u64::from(*count).to_le_bytes());
                for optional in [pattern, kind].into_iter().flatten() {
                    out.strings(&[optional]);
                }
            }
            Self::Keys { pattern } => out.op_strings(op::KEYS, &[pattern]),
            Self::RandomKey { seed } => {
                out.put(&[op::RANDOM_KEY]);
                out.put(&seed.to_le_bytes());
            }
            Self::DbSize => out.put(&[op::DB_SIZE]),
            Self::SlotLen { slot } => {
                out.put(&[op::SLOT_LEN]);
                out.put(&u64::from(*slot).to_le_bytes());
            }
            Self::SlotKeys { slot, count } => {
                out.put(&[op::SLOT_KEYS]);
                out.put(&u64::from(*slot).to_le_bytes());
                out.put(&u64::from(*count).to_le_bytes());
            }
            later => unreachable!("{later:?} is no form of release 0.1"),
        }
    }

    #[inline]
    pub(super) fn decode_v1(op: u8, reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Ok(match op {
            op::SET => {
                let flags = reader.byte()?;
                let condition = match flags & !SET_GET {
                    0 => Condition::Always,
                    SET_ABSENT => Condition::Absent,
                    SET_PRESENT => Condition::Present,
                    _ => return Err(DecodeError::Malformed { offset: 1 }),
                };
                let get = flags & SET_GET != 0;
                Self::Set { key: reader.bytes()?, value: reader.bytes()?, condition, get }
            }
            op::SET_NX => Self::SetNx { key: reader.bytes()?, value: reader.bytes()? },
            op::GET_DEL => Self::GetDel { key: reader.bytes()? },
            op::M_SET => {
                let pairs = reader.list()?;
                if pairs.len() % 2 != 0 {
                    return Err(reader.malformed());
                }
                Self::MSet { pairs }
            }
            op::DEL => Self::Del { keys: reader.list()? },
            op::APPEND => Self::Append { key: reader.bytes()?, value: reader.bytes()? },
            op::SET_RANGE => {
                let (key, value) = (reader.bytes()?, reader.bytes()?);
                Self::SetRange { key, offset: u64::from_le_bytes(reader.array()?), value }
            }
            op::INCR_BY => Self::IncrBy { key: reader.bytes()?, by: i64::from_le_bytes(reader.array()?) },
            op::FLUSH => Self::Flush,
            op::GET => Self::Get { key: reader.bytes()? },
            op::M_GET => Self::MGet { keys: reader.list()? },
            op::EXISTS => Self::Exists { keys: reader.list()? },
            op::TYPE => Self::Type { key: reader.bytes()? },
            op::STR_LEN => Self::StrLen { key: reader.bytes()? },
            op::GET_RANGE => {
                let key = reader.bytes()?;
                let (start, end) = (i64::from_le_bytes(reader.array()?), i64::from_le_bytes(reader.array()?));
                Self::GetRange { key, start, end }
            }
            op::SCAN => {
                let flags = reader.byte()?;
                if flags & !(SCAN_PATTERN | SCAN_KIND) != 0 {
                    return Err(DecodeError::Malformed { offset: 1 });
                }
                let (cursor, then) =
                    (u64::from_le_bytes(reader.array()?), u64::from_le_bytes(reader.array()?));
                let count = reader.number()?;
                let pattern = if flags & SCAN_PATTERN != 0 { Some(reader.bytes()?) } else { None };
                let kind = if flags & SCAN_KIND != 0 { Some(reader.bytes()?) } else { None };
                Self::Scan { cursor, then, count, pattern, kind }
            }
            op::KEYS => Self::Keys { pattern: reader.bytes()? },
            op::RANDOM_KEY => Self::RandomKey { seed: u64::from_le_bytes(reader.array()?) },
            op::DB_SIZE => Self::DbSize,
            op::SLOT_LEN => Self::SlotLen { slot: reader.number()? },
            op::SLOT_KEYS => Self::SlotKeys { slot: reader.number()?, count: reader.number()? },
            unknown => return Err(DecodeError::Unknown(unknown)),
        })
    }
}
