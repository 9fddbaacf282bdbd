//! Scripts' `cjson`: tables as JSON and back.

use std::cell::RefCell;
use std::rc::Rc;

use mlua::{Lua, Table, Value, Variadic};

use super::numbers::{general, truncated, whole};
use super::{Budget, Failed, Results, budget_of, fallible, number_at, text_at};

/// Deeper tables are refused however deep a script allows them to be: each level takes a piece of this thread's stack.
const DEPTH_MAX: usize = 1000;

/// What scripts can set. Each script begins with these.
#[derive(Clone)]
pub(super) struct Settings {
    encode_depth_max: usize,
    decode_depth_max: usize,
    /// Significant digits of numbers.
    precision: usize,
    /// An array with many holes becomes an object, and is no error.
    sparse_as_object: bool,
    /// An array is sparse if its last index exceeds its length by this factor. 0: none is.
    sparse_ratio: usize,
    /// Up to this index it has none.
    sparse_from: usize,
    /// What is no number is written.
    encode_invalid: Invalid,
    /// What JSON does not take for a number is read.
    decode_invalid: bool,
    /// Decoded arrays get the [mark](ARRAY_MARK).
    marks_arrays: bool,
}

/// A table with this field in its metatable is an array even when it is empty.
const ARRAY_MARK: &str = "__is_cjson_array";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Invalid {
    Refused,
    Written,
    Null,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            encode_depth_max: DEPTH_MAX,
            decode_depth_max: DEPTH_MAX,
            precision: 14,
            sparse_as_object: false,
            sparse_ratio: 2,
            sparse_from: 10,
            encode_invalid: Invalid::Refused,
            decode_invalid: true,
            marks_arrays: false,
        }
    }
}

/// The functions of the library.
pub(super) fn library(lua: &Lua, settings: &Rc<RefCell<Settings>>) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let with = |function: fn(&Lua, &mut Settings, &[Value]) -> Result<Results, Failed>| {
        let settings = Rc::clone(settings);
        fallible(lua, move |lua, args: Variadic<Value>| function(lua, &mut settings.borrow_mut(), &args))
    };
    table.set("encode", with(encode)?)?;
    table.set("decode", with(decode)?)?;
    table.set(
        "encode_max_depth",
        with(|_, settings, args| set_number(&mut settings.encode_depth_max, args, 1, DEPTH_MAX))?,
    )?;
    table.set(
        "decode_max_depth",
        with(|_, settings, args| set_number(&mut settings.decode_depth_max, args, 1, DEPTH_MAX))?,
    )?;
    table.set(
        "encode_number_precision",
        with(|_, settings, args| set_number(&mut settings.precision, args, 1, 16))?,
    )?;
    table.set(
        "encode_keep_buffer",
        with(|_, _, args| Ok(args.first().cloned().unwrap_or(Value::Boolean(true)).into()))?,
    )?;
    table.set("encode_sparse_array", with(encode_sparse_array)?)?;
    table.set("encode_invalid_numbers", with(encode_invalid_numbers)?)?;
    table.set(
        "decode_invalid_numbers",
        with(|_, settings, args| Ok(set_flag(&mut settings.decode_invalid, args)))?,
    )?;
    table.set(
        "decode_array_with_array_mt",
        with(|_, settings, args| Ok(set_flag(&mut settings.marks_arrays, args)))?,
    )?;
    Ok(table)
}

fn set_flag(setting: &mut bool, args: &[Value]) -> Results {
    *setting = args.first().and_then(Value::as_boolean).unwrap_or(*setting);
    Value::Boolean(*setting).into()
}

fn set_number(setting: &mut usize, args: &[Value], least: usize, most: usize) -> Result<Results, Failed> {
    if !args.is_empty() {
        let number = usize::try_from(truncated(number_at(args, 0)?)).ok();
        *setting = number
            .filter(|number| (least..=most).contains(number))
            .ok_or_else(|| format!("bad argument #1 (expected integer between {least} and {most})"))?;
    }
    Ok((*setting).into())
}

fn encode_sparse_array(_lua: &Lua, settings: &mut Settings, args: &[Value]) -> Result<Results, Failed> {
    if let Some(Value::Boolean(convert)) = args.first() {
        settings.sparse_as_object = *convert;
    }
    set_number(&mut settings.sparse_ratio, args.get(1..2).unwrap_or_default(), 0, usize::MAX)?;
    set_number(&mut settings.sparse_from, args.get(2..3).unwrap_or_default(), 0, usize::MAX)?;
    Ok(Value::Boolean(settings.sparse_as_object).into())
}

fn encode_invalid_numbers(lua: &Lua, settings: &mut Settings, args: &[Value]) -> Result<Results, Failed> {
    match args.first() {
        Some(Value::Boolean(true)) => settings.encode_invalid = Invalid::Written,
        Some(Value::Boolean(false)) => settings.encode_invalid = Invalid::Refused,
        Some(Value::String(word)) if *word.as_bytes() == *b"null" => settings.encode_invalid = Invalid::Null,
        _ => {}
    }
    Ok(match settings.encode_invalid {
        Invalid::Refused => Value::Boolean(false),
        Invalid::Written => Value::Boolean(true),
        Invalid::Null => Value::String(lua.create_string("null")?),
    }
    .into())
}

fn encode(lua: &Lua, settings: &mut Settings, args: &[Value]) -> Result<Results, Failed> {
    let [value] = args else { return Err("bad argument #1 to 'encode' (expected 1 argument)".into()) };
    let mut out = Vec::new();
    write(value, settings, &budget_of(lua), 0, &mut out)?;
    Ok(Value::String(lua.create_string(&out)?).into())
}

fn write(
    value: &Value,
    settings: &Settings,
    budget: &Budget,
    depth: usize,
    out: &mut Vec<u8>,
) -> Result<(), Failed> {
    super::check_encoded(out)?;
    budget.spend(4)?;
    match value {
        Value::Nil => out.extend_from_slice(b"null"),
        value if *value == Value::NULL => out.extend_from_slice(b"null"),
        Value::Boolean(true) => out.extend_from_slice(b"true"),
        Value::Boolean(false) => out.extend_from_slice(b"false"),
        Value::Integer(number) => write_number(super::as_float(*number), settings, out)?,
        Value::Number(number) => write_number(*number, settings, out)?,
        Value::String(text) => write_string(&text.as_bytes(), budget, out)?,
        Value::Table(table) => {
            if depth >= settings.encode_depth_max {
                return Err(format!("Cannot serialise, excessive depth ({})", depth + 1).into());
            }
            match array_len(table, settings, budget)? {
                Some(len) => {
                    out.push(b'[');
                    for at in 1..=len {
                        if at > 1 {
                            out.push(b',');
                        }
                        write(&table.raw_get(at)?, settings, budget, depth + 1, out)?;
                    }
                    out.push(b']');
                }
                None => write_object(table, settings, budget, depth, out)?,
            }
        }
        other => return Err(format!("Cannot serialise {}: type not supported", other.type_name()).into()),
    }
    Ok(())
}

fn write_number(number: f64, settings: &Settings, out: &mut Vec<u8>) -> Result<(), Failed> {
    match settings.encode_invalid {
        _ if number.is_finite() => out.extend_from_slice(general(number, settings.precision).as_bytes()),
        Invalid::Refused => return Err("Cannot serialise number: must not be NaN or Inf".into()),
        Invalid::Written => out.extend_from_slice(general(number, settings.precision).as_bytes()),
        Invalid::Null => out.extend_from_slice(b"null"),
    }
    Ok(())
}

fn write_string(text: &[u8], budget: &Budget, out: &mut Vec<u8>) -> Result<(), Failed> {
    out.push(b'"');
    for piece in text.chunks(1024) {
        super::check_encoded(out)?;
        budget.spend(piece.len() as u64 / 16)?;
        write_escaped(piece, out);
    }
    out.push(b'"');
    Ok(())
}

fn write_escaped(text: &[u8], out: &mut Vec<u8>) {
    for &byte in text {
        match byte {
            b'"' | b'\\' | b'/' => out.extend([b'\\', byte]),
            0x08 => out.extend_from_slice(b"\\b"),
            0x0c => out.extend_from_slice(b"\\f"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            0..0x20 | 0x7f => out.extend_from_slice(format!("\\u{byte:04x}").as_bytes()),
            byte => out.push(byte),
        }
    }
}

fn write_object(
    table: &Table,
    settings: &Settings,
    budget: &Budget,
    depth: usize,
    out: &mut Vec<u8>,
) -> Result<(), Failed> {
    out.push(b'{');
    let mut is_first = true;
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        if !std::mem::take(&mut is_first) {
            out.push(b',');
        }
        match key {
            Value::String(text) => write_string(&text.as_bytes(), budget, out)?,
            Value::Integer(_) | Value::Number(_) => {
                out.push(b'"');
                write(&key, settings, budget, depth, out)?;
                out.push(b'"');
            }
            _ => return Err("Cannot serialise table: table key must be a number or string".into()),
        }
        out.push(b':');
        write(&value, settings, budget, depth + 1, out)?;
    }
    out.push(b'}');
    Ok(())
}

/// The last index of a table that is an array; an empty one is none.
fn array_len(table: &Table, settings: &Settings, budget: &Budget) -> Result<Option<usize>, Failed> {
    let (mut last, mut count) = (0, 0_usize);
    for pair in table.pairs::<Value, Value>() {
        budget.spend(2)?;
        let index = match pair?.0 {
            Value::Integer(index) => Some(index),
            Value::Number(index) => whole(index),
            _ => None,
        };
        let Some(index) = index.and_then(|index| usize::try_from(index).ok()).filter(|index| *index > 0)
        else {
            return Ok(None);
        };
        (last, count) = (last.max(index), count + 1);
    }
    let is_sparse = settings.sparse_ratio > 0
        && last > count.saturating_mul(settings.sparse_ratio)
        && last > settings.sparse_from;
    let is_marked = || table.metatable().is_some_and(|meta| meta.raw_get(ARRAY_MARK).unwrap_or(false));
    match is_sparse {
        true if settings.sparse_as_object => Ok(None),
        true => Err("Cannot serialise table: excessively sparse array".into()),
        false => Ok(Some(last).filter(|last| *last > 0 || is_marked())),
    }
}

fn decode(lua: &Lua, settings: &mut Settings, args: &[Value]) -> Result<Results, Failed> {
    let text = text_at(args, 0)?;
    let mut reader = Reader { lua, budget: budget_of(lua), settings, text: &text, at: 0 };
    let value = reader.value(0)?;
    reader.skip_blanks();
    if reader.at < text.len() {
        return Err(reader.unexpected("the end"));
    }
    Ok(value.into())
}

struct Reader<'r> {
    lua: &'r Lua,
    budget: Rc<Budget>,
    settings: &'r Settings,
    text: &'r [u8],
    at: usize,
}

impl Reader<'_> {
    fn unexpected(&self, wanted: &str) -> Failed {
        let found = if self.at < self.text.len() { "invalid token" } else { "T_END" };
        format!("Expected {wanted} but found {found} at character {}", self.at + 1).into()
    }

    fn skip_blanks(&mut self) {
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
    }

    fn takes(&mut self, token: &[u8]) -> bool {
        self.skip_blanks();
        let is_there = self.text[self.at..].starts_with(token);
        self.at += if is_there { token.len() } else { 0 };
        is_there
    }

    fn value(&mut self, depth: usize) -> Result<Value, Failed> {
        self.budget.spend(4)?;
        self.skip_blanks();
        if matches!(self.text.get(self.at), Some(b'{' | b'[')) && depth >= self.settings.decode_depth_max {
            return Err(format!("Found too many nested data structures ({})", depth + 1).into());
        }
        if self.takes(b"{") {
            return self.object(depth);
        }
        if self.takes(b"[") {
            return self.array(depth);
        }
        if self.takes(b"\"") {
            return Ok(Value::String(self.lua.create_string(self.string()?)?));
        }
        for (word, value) in
            [(&b"true"[..], Value::Boolean(true)), (b"false", Value::Boolean(false)), (b"null", Value::NULL)]
        {
            if self.takes(word) {
                return Ok(value);
            }
        }
        self.number()
    }

    fn object(&mut self, depth: usize) -> Result<Value, Failed> {
        let table = self.lua.create_table()?;
        if self.takes(b"}") {
            return Ok(Value::Table(table));
        }
        loop {
            if !self.takes(b"\"") {
                return Err(self.unexpected("object key string"));
            }
            let key = self.lua.create_string(self.string()?)?;
            if !self.takes(b":") {
                return Err(self.unexpected("colon"));
            }
            table.raw_set(key, self.value(depth + 1)?)?;
            if self.takes(b"}") {
                return Ok(Value::Table(table));
            }
            if !self.takes(b",") {
                return Err(self.unexpected("comma or object end"));
            }
        }
    }

    fn array(&mut self, depth: usize) -> Result<Value, Failed> {
        let table = self.lua.create_table()?;
        if self.settings.marks_arrays {
            // Scripts get the sandbox's read-only table in its place, as they do for strings.
            let sealed = self
                .lua
                .type_metatable::<mlua::LuaString>()
                .map(|meta| meta.raw_get("__metatable"))
                .transpose()?;
            let fields = [(ARRAY_MARK, Value::Boolean(true)), ("__metatable", sealed.unwrap_or_default())];
            table.set_metatable(Some(self.lua.create_table_from(fields)?))?;
        }
        if self.takes(b"]") {
            return Ok(Value::Table(table));
        }
        for at in 1.. {
            table.raw_set(at, self.value(depth + 1)?)?;
            if self.takes(b"]") {
                break;
            }
            if !self.takes(b",") {
                return Err(self.unexpected("comma or array end"));
            }
        }
        Ok(Value::Table(table))
    }

    /// The string behind a quotation mark.
    fn string(&mut self) -> Result<Vec<u8>, Failed> {
        let mut out = Vec::new();
        loop {
            let Some(&byte) = self.text.get(self.at) else { return Err(self.unexpected("string end")) };
            self.at += 1;
            match byte {
                b'"' => return Ok(self.budget.spend(out.len() as u64 / 16).map(|()| out)?),
                b'\\' => self.escaped(&mut out)?,
                0 => {
                    self.at -= 1;
                    return Err(self.unexpected("string"));
                }
                byte => out.push(byte),
            }
        }
    }

    fn escaped(&mut self, out: &mut Vec<u8>) -> Result<(), Failed> {
        let Some(&byte) = self.text.get(self.at) else { return Err(self.unexpected("string end")) };
        self.at += 1;
        out.push(match byte {
            b'"' | b'\\' | b'/' => byte,
            b'b' => 0x08,
            b'f' => 0x0c,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'u' => {
                let mut code = self.hex()?;
                if (0xd800..0xdc00).contains(&code) && self.text[self.at..].starts_with(b"\\u") {
                    self.at += 2;
                    let low = self.hex()?;
                    code = 0x1_0000 + ((code - 0xd800) << 10) + low.wrapping_sub(0xdc00) % 0x400;
                }
                let Some(char) = char::from_u32(code) else { return Err(self.unexpected("string")) };
                out.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes());
                return Ok(());
            }
            _ => return Err(self.unexpected("string")),
        });
        Ok(())
    }

    fn hex(&mut self) -> Result<u32, Failed> {
        let digits =
            self.text.get(self.at..self.at + 4).filter(|digits| digits.iter().all(u8::is_ascii_hexdigit));
        let digits = digits.and_then(|digits| std::str::from_utf8(digits).ok());
        let code = digits.and_then(|digits| u32::from_str_radix(digits, 16).ok());
        let code = code.ok_or_else(|| self.unexpected("string"))?;
        self.at += 4;
        Ok(code)
    }

    fn number(&mut self) -> Result<Value, Failed> {
        let rest = &self.text[self.at..];
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
        let len = rest.iter().position(|byte| !is_part(byte)).unwrap_or(rest.len());
        let text = std::str::from_utf8(&rest[..len]).unwrap_or_default();
        let digits = text.strip_prefix('-').unwrap_or(text);
        let is_plain = digits.starts_with(|first: char| first.is_ascii_digit())
            && (!digits.starts_with('0') || !digits[1..].starts_with(|next: char| next.is_ascii_digit()));
        let hex = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X"));
        let number = match hex.filter(|_| self.settings.decode_invalid) {
            Some(hex) => u32::from_str_radix(hex, 16).ok().map(f64::from),
            None if is_plain || self.settings.decode_invalid => text.parse().ok(),
            None => None,
        };
        let number: f64 = number.ok_or_else(|| self.unexpected("value"))?;
        self.at += len;
        Ok(Value::Number(number))
    }
}
