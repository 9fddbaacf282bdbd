//! Scripts' `cmsgpack`: values as `MessagePack` and back.

use mlua::{Lua, Table, Value, Variadic};

use super::numbers::{truncated, whole};
use super::{Budget, Failed, Results, as_float, budget_of, check_results, fallible, number_at, text_at};

/// Tables nested deeper than this are written as nil, so a table that holds itself has an end.
const DEPTH_MAX: usize = 16;

/// What is read may not be nested deeper: each level takes a piece of this thread's stack.
const READ_DEPTH_MAX: usize = 500;

/// The functions of the library.
pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.set(
        "pack",
        fallible(lua, |lua, args: Variadic<Value>| {
            if args.is_empty() {
                return Err("bad argument #0 to 'pack' (MessagePack pack needs input.)".into());
            }
            let (mut out, budget) = (Vec::new(), budget_of(lua));
            args.iter().try_for_each(|value| write(value, &budget, 0, &mut out))?;
            Ok(Value::String(lua.create_string(&out)?).into())
        })?,
    )?;
    table
        .set("unpack", fallible(lua, |lua, args: Variadic<Value>| unpack(lua, &text_at(&args, 0)?, 0, 0))?)?;
    table.set(
        "unpack_one",
        fallible(lua, |lua, args: Variadic<Value>| unpack(lua, &text_at(&args, 0)?, 1, offset(&args, 1)?))?,
    )?;
    table.set(
        "unpack_limit",
        fallible(lua, |lua, args: Variadic<Value>| {
            let limit = truncated(number_at(&args, 1)?).max(0);
            unpack(lua, &text_at(&args, 0)?, usize::try_from(limit).unwrap_or(0), offset(&args, 2)?)
        })?,
    )?;
    Ok(table)
}

fn offset(args: &[Value], at: usize) -> Result<usize, Failed> {
    let offset = if args.len() > at { truncated(number_at(args, at)?) } else { 0 };
    usize::try_from(offset).map_err(|_| "Invalid request to unpack with offset".into())
}

/// Writes the bytes of a number, the highest first.
fn put<const N: usize>(out: &mut Vec<u8>, head: u8, little_endian: [u8; N]) {
    out.push(head);
    out.extend(little_endian.iter().rev());
}

/// Writes the head of something that has a length: in one byte, in two, four or eight bits more.
fn put_len(
    out: &mut Vec<u8>,
    len: usize,
    (short, short_max): (u8, u8),
    of_8: Option<u8>,
    of_16: u8,
    of_32: u8,
) {
    match (u8::try_from(len), u16::try_from(len), of_8) {
        (Ok(len), _, _) if len <= short_max => out.push(short | len),
        (Ok(len), _, Some(of_8)) => out.extend([of_8, len]),
        (_, Ok(len), _) => put(out, of_16, len.to_le_bytes()),
        _ => put(out, of_32, u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes()),
    }
}

fn write(value: &Value, budget: &Budget, depth: usize, out: &mut Vec<u8>) -> Result<(), Failed> {
    super::check_encoded(out)?;
    budget.spend(4)?;
    match value {
        Value::Boolean(is) => out.push(if *is { 0xc3 } else { 0xc2 }),
        Value::Integer(number) => write_number(as_float(*number), out),
        Value::Number(number) => write_number(*number, out),
        Value::String(text) => {
            let text = text.as_bytes();
            budget.spend_on(text.len())?;
            put_len(out, text.len(), (0xa0, 31), Some(0xd9), 0xda, 0xdb);
            out.extend_from_slice(&text);
        }
        Value::Table(table) if depth < DEPTH_MAX => {
            let len = table.raw_len();
            let is_index = |key: &Value| match key {
                Value::Integer(index) => {
                    usize::try_from(*index).is_ok_and(|index| (1..=len).contains(&index))
                }
                Value::Number(index) => whole(*index).is_some_and(|index| {
                    usize::try_from(index).is_ok_and(|index| (1..=len).contains(&index))
                }),
                _ => false,
            };
            let (mut count, mut is_array) = (0, true);
            for pair in table.pairs::<Value, Value>() {
                budget.spend(2)?;
                (count, is_array) = (count + 1, is_array && is_index(&pair?.0));
            }
            if is_array && count == len {
                put_len(out, len, (0x90, 15), None, 0xdc, 0xdd);
                for at in 1..=len {
                    write(&table.raw_get(at)?, budget, depth + 1, out)?;
                }
            } else {
                put_len(out, count, (0x80, 15), None, 0xde, 0xdf);
                for pair in table.pairs::<Value, Value>() {
                    let (key, value) = pair?;
                    write(&key, budget, depth + 1, out)?;
                    write(&value, budget, depth + 1, out)?;
                }
            }
        }
        _ => out.push(0xc0),
    }
    Ok(())
}

fn write_number(number: f64, out: &mut Vec<u8>) {
    let Some(whole) = whole(number) else {
        #[expect(clippy::cast_possible_truncation, reason = "what is lost is looked at")]
        let short = number as f32;
        return if f64::from(short) == number {
            put(out, 0xca, short.to_le_bytes())
        } else {
            put(out, 0xcb, number.to_le_bytes())
        };
    };
    if let Ok(number) = u64::try_from(whole) {
        match (u8::try_from(number), u16::try_from(number), u32::try_from(number)) {
            (Ok(number), ..) if number < 128 => out.push(number),
            (Ok(number), ..) => out.extend([0xcc, number]),
            (_, Ok(number), _) => put(out, 0xcd, number.to_le_bytes()),
            (.., Ok(number)) => put(out, 0xce, number.to_le_bytes()),
            _ => put(out, 0xcf, number.to_le_bytes()),
        }
    } else {
        match (i8::try_from(whole), i16::try_from(whole), i32::try_from(whole)) {
            (Ok(number), ..) if number >= -32 => out.push(number.cast_unsigned()),
            (Ok(number), ..) => out.extend([0xd0, number.cast_unsigned()]),
            (_, Ok(number), _) => put(out, 0xd1, number.to_le_bytes()),
            (.., Ok(number)) => put(out, 0xd2, number.to_le_bytes()),
            _ => put(out, 0xd3, whole.to_le_bytes()),
        }
    }
}

/// Reads values from an offset on; with a limit (0: none) answers first where the next one is, -1 at the end.
fn unpack(lua: &Lua, text: &[u8], limit: usize, offset: usize) -> Result<Results, Failed> {
    let rest = text.get(offset..).ok_or_else(|| {
        Failed::from(format!("Start offset {offset} greater than input length {}.", text.len()))
    })?;
    let mut reader = Reader { lua, budget: &budget_of(lua), rest };
    let mut values = Vec::new();
    while !reader.rest.is_empty() && (limit == 0 || values.len() < limit) {
        check_results(&values)?;
        values.push(reader.value(0)?);
    }
    if limit > 0 {
        let next = text.len() - reader.rest.len();
        let next = if reader.rest.is_empty() { -1 } else { i64::try_from(next).unwrap_or(i64::MAX) };
        values.insert(0, Value::Number(as_float(next)));
    }
    Ok(values.into())
}

struct Reader<'r> {
    lua: &'r Lua,
    budget: &'r Budget,
    rest: &'r [u8],
}

impl Reader<'_> {
    fn take(&mut self, len: usize) -> Result<&[u8], Failed> {
        let (taken, rest) = self.rest.split_at_checked(len).ok_or("Missing bytes in input.")?;
        self.rest = rest;
        self.budget.spend_on(len)?;
        Ok(taken)
    }

    /// Reads a big-endian number.
    fn number(&mut self, bytes: usize) -> Result<u64, Failed> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn len(&mut self, bytes: usize) -> Result<usize, Failed> {
        Ok(usize::try_from(self.number(bytes)?).unwrap_or(usize::MAX))
    }

    fn string(&mut self, len: usize) -> Result<Value, Failed> {
        let lua = self.lua;
        Ok(Value::String(lua.create_string(self.take(len)?)?))
    }

    fn value(&mut self, depth: usize) -> Result<Value, Failed> {
        if depth > READ_DEPTH_MAX {
            return Err("Too many nested values in input.".into());
        }
        let head = self.take(1)?[0];
        let signed = |number: u64, bits: u32| as_float((number << (64 - bits)).cast_signed() >> (64 - bits));
        let number = match head {
            0..0x80 => f64::from(head),
            0xe0.. => f64::from(head.cast_signed()),
            0x80..0x90 => return self.map(usize::from(head & 15), depth),
            0x90..0xa0 => return self.array(usize::from(head & 15), depth),
            0xa0..0xc0 => return self.string(usize::from(head & 31)),
            0xc0 => return Ok(Value::Nil),
            0xc2 | 0xc3 => return Ok(Value::Boolean(head == 0xc3)),
            0xca => f32::from_bits(u32::try_from(self.number(4)?).unwrap_or(0)).into(),
            0xcb => f64::from_bits(self.number(8)?),
            0xcc..0xd0 => as_unsigned_float(self.number(1 << (head - 0xcc))?),
            0xd0..0xd4 => signed(self.number(1 << (head - 0xd0))?, 8 << (head - 0xd0)),
            0xc4..0xc7 | 0xd9..0xdc => {
                let first = if head < 0xc7 { 0xc4 } else { 0xd9 };
                let len = self.len(1 << (head - first))?;
                return self.string(len);
            }
            0xdc | 0xdd => {
                let len = self.len(2 << (head - 0xdc))?;
                return self.array(len, depth);
            }
            0xde | 0xdf => {
                let len = self.len(2 << (head - 0xde))?;
                return self.map(len, depth);
            }
            _ => return Err("Bad data format in input.".into()),
        };
        Ok(Value::Number(number))
    }

    fn array(&mut self, len: usize, depth: usize) -> Result<Value, Failed> {
        let table = self.lua.create_table()?;
        for at in 1..=len {
            table.raw_set(at, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }

    fn map(&mut self, len: usize, depth: usize) -> Result<Value, Failed> {
        let table = self.lua.create_table()?;
        for _ in 0..len {
            let key = self.value(depth + 1)?;
            let value = self.value(depth + 1)?;
            if key.is_nil() {
                return Err("Bad data format in input.".into());
            }
            table.raw_set(key, value)?;
        }
        Ok(Value::Table(table))
    }
}

#[expect(clippy::cast_precision_loss, reason = "a script's numbers are no more exact")]
pub(super) fn as_unsigned_float(number: u64) -> f64 {
    number as f64
}
