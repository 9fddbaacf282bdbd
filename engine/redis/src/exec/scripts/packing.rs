//! Scripts' `struct`: numbers and strings in the layout of C's structures.

use mlua::{Lua, Table, Value, Variadic};

use super::numbers::truncated;
use super::{
    Failed, Results, as_float, budget_of, check_encoded, check_results, fallible, number_at, text_at,
};

/// The functions of the library.
pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.set("pack", fallible(lua, |lua, args: Variadic<Value>| pack(lua, &args))?)?;
    table.set("unpack", fallible(lua, |lua, args: Variadic<Value>| unpack(lua, &args))?)?;
    table.set(
        "size",
        fallible(lua, |lua, args: Variadic<Value>| {
            let (mut size, budget) = (0, budget_of(lua));
            for part in Format::new(&text_at(&args, 0)?) {
                let part = part?;
                budget.spend(1)?;
                match part.kind {
                    Kind::Text | Kind::Rest => return Err("variable-length format".into()),
                    _ => size = part.start(size) + part.size,
                }
            }
            Ok(size.into())
        })?,
    )?;
    Ok(table)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    /// With a zero behind it.
    Text,
    /// Of a given length.
    Bytes,
    /// As long as the number before it says.
    Rest,
    Padding,
}

struct Part {
    kind: Kind,
    size: usize,
    align: usize,
    is_little: bool,
}

impl Part {
    /// Where it begins, from an offset on.
    fn start(&self, at: usize) -> usize {
        at.next_multiple_of(self.align.max(1))
    }
}

struct Format<'f> {
    rest: &'f [u8],
    is_little: bool,
    align_max: usize,
}

impl<'f> Format<'f> {
    fn new(rest: &'f [u8]) -> Format<'f> {
        Format { rest, is_little: true, align_max: 1 }
    }

    fn digits(&mut self) -> Result<Option<usize>, Failed> {
        let len = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.rest.split_at(len);
        self.rest = rest;
        if digits.is_empty() {
            return Ok(None);
        }
        let number = net::resp::parse_integer(digits).and_then(|number| usize::try_from(number).ok());
        number
            .filter(|number| i32::try_from(*number).is_ok())
            .ok_or("integral size overflow".into())
            .map(Some)
    }

    fn integer(&mut self, default: usize) -> Result<usize, Failed> {
        match self.digits()?.unwrap_or(default) {
            size @ 1..=32 => Ok(size),
            size => Err(format!("integral size {size} is larger than limit of 32").into()),
        }
    }
}

impl Iterator for Format<'_> {
    type Item = Result<Part, Failed>;

    fn next(&mut self) -> Option<Result<Part, Failed>> {
        loop {
            let (&letter, rest) = self.rest.split_first()?;
            self.rest = rest;
            let (kind, size) = match letter {
                b'>' => {
                    self.is_little = false;
                    continue;
                }
                b'<' | b'=' => {
                    self.is_little = true;
                    continue;
                }
                b'!' => {
                    match self.digits() {
                        Ok(align) => self.align_max = align.unwrap_or(8),
                        Err(failed) => return Some(Err(failed)),
                    }
                    if !self.align_max.is_power_of_two() {
                        return Some(Err("alignment is not a power of 2".into()));
                    }
                    continue;
                }
                b' ' => continue,
                b'b' => (Kind::Signed, Ok(1)),
                b'B' => (Kind::Unsigned, Ok(1)),
                b'h' => (Kind::Signed, Ok(2)),
                b'H' => (Kind::Unsigned, Ok(2)),
                b'i' => (Kind::Signed, self.integer(4)),
                b'I' => (Kind::Unsigned, self.integer(4)),
                b'l' => (Kind::Signed, Ok(8)),
                b'L' | b'T' => (Kind::Unsigned, Ok(8)),
                b'f' => (Kind::Float, Ok(4)),
                b'd' => (Kind::Float, Ok(8)),
                b'x' => (Kind::Padding, Ok(1)),
                b's' => (Kind::Text, Ok(0)),
                b'c' => match self.digits() {
                    Ok(Some(0)) => (Kind::Rest, Ok(0)),
                    size => (Kind::Bytes, size.map(|size| size.unwrap_or(1))),
                },
                letter => {
                    return Some(Err(format!("invalid format option '{}'", letter.escape_ascii()).into()));
                }
            };
            let is_number = matches!(kind, Kind::Signed | Kind::Unsigned | Kind::Float);
            return Some(size.map(|size| {
                let align = if is_number && size.is_power_of_two() { size.min(self.align_max) } else { 1 };
                Part { kind, size, align, is_little: self.is_little }
            }));
        }
    }
}

fn pack(lua: &Lua, args: &[Value]) -> Result<Results, Failed> {
    let (mut out, mut next, budget) = (Vec::new(), 1, budget_of(lua));
    for part in Format::new(&text_at(args, 0)?) {
        let part = part?;
        check_encoded(&out)?;
        budget.spend(2)?;
        out.resize(part.start(out.len()), 0);
        let mut bytes = match part.kind {
            Kind::Padding => {
                out.push(0);
                continue;
            }
            Kind::Signed | Kind::Unsigned => {
                let number = truncated(number_at(args, next)?);
                let mut bytes = vec![if number < 0 { 0xff } else { 0 }; part.size.max(8)];
                bytes[..8].copy_from_slice(&number.to_le_bytes());
                bytes.truncate(part.size);
                bytes
            }
            Kind::Float if part.size == 4 => {
                #[expect(clippy::cast_possible_truncation, reason = "the script asks for fewer digits")]
                let number = number_at(args, next)? as f32;
                number.to_le_bytes().to_vec()
            }
            Kind::Float => number_at(args, next)?.to_le_bytes().to_vec(),
            Kind::Text | Kind::Bytes | Kind::Rest => {
                let text = text_at(args, next)?;
                let len = if part.kind == Kind::Bytes { part.size } else { text.len() };
                out.extend_from_slice(text.get(..len).ok_or("string too short")?);
                out.extend((part.kind == Kind::Text).then_some(0));
                next += 1;
                continue;
            }
        };
        if !part.is_little {
            bytes.reverse();
        }
        out.append(&mut bytes);
        next += 1;
    }
    Ok(Value::String(lua.create_string(&out)?).into())
}

fn unpack(lua: &Lua, args: &[Value]) -> Result<Results, Failed> {
    let text = text_at(args, 1)?;
    let first = if args.len() > 2 { truncated(number_at(args, 2)?) } else { 1 };
    let mut at = usize::try_from(first)
        .ok()
        .and_then(|first| first.checked_sub(1))
        .ok_or("offset must be 1 or greater")?;
    let (mut values, budget) = (Vec::<Value>::new(), budget_of(lua));
    for part in Format::new(&text_at(args, 0)?) {
        let part = part?;
        at = part.start(at);
        let size = match part.kind {
            Kind::Rest => match values.pop() {
                Some(Value::Number(len)) => usize::try_from(truncated(len)).unwrap_or(usize::MAX),
                _ => return Err("format 'c0' needs a previous size".into()),
            },
            Kind::Text => {
                let rest = text.get(at..).ok_or("data string too short")?;
                rest.iter().position(|byte| *byte == 0).ok_or("unfinished string in data")?
            }
            _ => part.size,
        };
        let end = at.checked_add(size).ok_or("data string too short")?;
        let bytes = text.get(at..end).ok_or("data string too short")?;
        check_results(&values)?;
        budget.spend_on(size)?;
        at = end + usize::from(part.kind == Kind::Text);
        if part.kind == Kind::Padding {
            continue;
        }
        if matches!(part.kind, Kind::Text | Kind::Bytes | Kind::Rest) {
            values.push(Value::String(lua.create_string(bytes)?));
            continue;
        }
        let mut bytes = bytes.to_vec();
        if !part.is_little {
            bytes.reverse();
        }
        values.push(Value::Number(number(&part, &bytes)));
    }
    values.push(Value::Number(as_float(i64::try_from(at + 1).unwrap_or(i64::MAX))));
    Ok(values.into())
}

/// The number that these bytes are, the lowest first.
fn number(part: &Part, bytes: &[u8]) -> f64 {
    let is_negative = part.kind == Kind::Signed && bytes.last().is_some_and(|highest| *highest > 127);
    let mut all = [if is_negative { 0xff } else { 0 }; 8];
    let len = bytes.len().min(8);
    all[..len].copy_from_slice(&bytes[..len]);
    match (part.kind, part.size) {
        (Kind::Float, 4) => f32::from_bits(u32::from_le_bytes([all[0], all[1], all[2], all[3]])).into(),
        (Kind::Float, _) => f64::from_le_bytes(all),
        (Kind::Unsigned, _) => super::msgpack::as_unsigned_float(u64::from_le_bytes(all)),
        _ => as_float(i64::from_le_bytes(all)),
    }
}
