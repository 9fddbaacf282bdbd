//! Replies as values of scripts, and back.

use mlua::{Lua, Table, Value};
use net::resp::{Proto, reply};

use super::numbers::{exact, truncated};
use super::{Budget, as_float, budget_of, first_line};
use crate::base::proto::{LongReply, is_plain, split, to_proto};

/// Tables that are nested deeper are not answered.
const DEPTH_MAX: usize = 500;

/// The bytes of a reply that are converted between two looks at the budget.
const SLICE_BYTES: usize = 256 << 10;

/// The text of an error, on one line.
fn put_line(text: &[u8], out: &mut Vec<u8>) {
    out.extend(text.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }));
    out.extend_from_slice(b"\r\n");
}

/// An error as a reply.
pub(super) fn error(words: &str) -> Vec<u8> {
    let mut out = vec![b'-'];
    put_line(words.as_bytes(), &mut out);
    out
}

/// What `redis.error_reply` makes of a text: its first word says what kind of error it is.
pub(super) fn error_text(text: Vec<u8>) -> Vec<u8> {
    let text = text.strip_prefix(b"-").unwrap_or(&text);
    match text {
        b"" => b"ERR".to_vec(),
        text if text.contains(&b' ') => text.to_vec(),
        text => [b"ERR ", text].concat(),
    }
}

/// The text and the line of an error that the code of `chunk` has not caught.
pub(super) fn raised(raised: &Value, chunk: &str) -> (String, u32) {
    match raised {
        Value::Table(table) => {
            let words = table.raw_get::<Value>("err").ok();
            let words = words.as_ref().and_then(Value::as_string).map(|words| words.to_string_lossy());
            (words.unwrap_or_else(|| "ERR unknown error".to_owned()), table.raw_get("line").unwrap_or(1))
        }
        Value::Error(error) => (format!("ERR {}", first_line(error)), 1),
        other => {
            let words = other.to_string().unwrap_or_default();
            let line = words.strip_prefix(&chunk[1..]).and_then(|rest| rest.split(':').nth(1)?.parse().ok());
            (format!("ERR {words}"), line.unwrap_or(1))
        }
    }
}

/// A reply of a group as a value. The buffer of a long one is taken.
pub(super) fn read(lua: &Lua, budget: &Budget, reply: &mut Vec<u8>, is_resp3: bool) -> mlua::Result<Value> {
    let proto = if is_resp3 { Proto::Resp3 } else { Proto::Resp2 };
    let mut spoken = Vec::new();
    if reply.len() > SLICE_BYTES {
        if reply.len() > budget.outside_bytes_max(lua) {
            return Err(mlua::Error::MemoryError(super::NO_MEMORY.to_owned()));
        }
        spoken.reserve(reply.len());
        let mut long = LongReply::new(std::mem::take(reply), proto);
        while !long.append_slice(&mut spoken, SLICE_BYTES) {
            budget.spend(SLICE_BYTES as u64 / 16)?;
        }
    } else if !is_plain(reply, proto) {
        to_proto(reply, proto, &mut spoken);
    }
    Ok(read_one(lua, budget, if spoken.is_empty() { reply } else { &spoken })?
        .map_or(Value::Boolean(false), |(value, _)| value))
}

fn read_one<'r>(lua: &Lua, budget: &Budget, reply: &'r [u8]) -> mlua::Result<Option<(Value, &'r [u8])>> {
    let Some((element, mut rest)) = split(reply) else { return Ok(None) };
    budget.spend_on(element.len())?;
    let line = &element[1..element.len() - 2];
    let number = || net::resp::parse_integer(line).unwrap_or(0);
    let named = |name: &str, value: Value| -> mlua::Result<Value> {
        let table = lua.create_table()?;
        table.raw_set(name, value)?;
        Ok(Value::Table(table))
    };
    let text = |bytes: &[u8]| Ok::<_, mlua::Error>(Value::String(lua.create_string(bytes)?));
    let value = match element[0] {
        b'+' => named("ok", text(line)?)?,
        b'-' => named("err", text(line)?)?,
        b':' => Value::Number(as_float(number())),
        b'$' | b'*' if line.starts_with(b"-") => Value::Boolean(false),
        b'_' => Value::Nil,
        b'#' => Value::Boolean(line == b"t"),
        b',' => named("double", Value::Number(String::from_utf8_lossy(line).parse().unwrap_or(f64::NAN)))?,
        b'$' => {
            let start = element.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
            text(&element[start..element.len() - 2])?
        }
        kind @ (b'*' | b'~' | b'%') => {
            let table = lua.create_table()?;
            for at in 1..=number() {
                let Some((first, behind)) = read_one(lua, budget, rest)? else { return Ok(None) };
                rest = behind;
                if kind == b'%' {
                    let Some((second, behind)) = read_one(lua, budget, rest)? else { return Ok(None) };
                    rest = behind;
                    table.raw_set(first, second)?;
                } else if kind == b'~' {
                    table.raw_set(first, true)?;
                } else {
                    table.raw_set(at, first)?;
                }
            }
            match kind {
                b'%' => named("map", Value::Table(table))?,
                b'~' => named("set", Value::Table(table))?,
                _ => Value::Table(table),
            }
        }
        _ => return Ok(None),
    };
    Ok(Some((value, rest)))
}

/// Writes what a script returns as a reply of a group.
pub(super) fn write(lua: &Lua, budget: &Budget, value: &Value, is_resp3: bool) -> Vec<u8> {
    let (mut out, limits) = (Vec::new(), budget.limits.get());
    match write_all(lua, budget, value, is_resp3, &mut out) {
        _ if out.len() > limits.reply_bytes => error(&limits.too_long()),
        Ok(()) => out,
        Err(_) => {
            budget.stop_for_memory();
            error("ERR the script returns something that Lua has no memory for")
        }
    }
}

/// A sequence whose elements from these indexes are still to be written.
type Open = (Table, std::ops::RangeInclusive<usize>);

/// Keeps the open tables in a list, so that deep ones take none of the thread's stack.
fn write_all(
    lua: &Lua,
    budget: &Budget,
    value: &Value,
    is_resp3: bool,
    out: &mut Vec<u8>,
) -> mlua::Result<()> {
    let mut open = Vec::from_iter(write_one(lua, value, is_resp3, out)?);
    while out.len() <= budget.limits.get().reply_bytes
        && let Some((table, indexes)) = open.last_mut()
    {
        budget.spend(4)?;
        match indexes.next().map(|at| table.raw_get(at)).transpose()? {
            None => drop(open.pop()),
            Some(_) if open.len() > DEPTH_MAX => {
                reply::error(out, format_args!("ERR reached lua stack limit"))
            }
            Some(value) => open.extend(write_one(lua, &value, is_resp3, out)?),
        }
    }
    Ok(())
}

fn write_one(lua: &Lua, value: &Value, is_resp3: bool, out: &mut Vec<u8>) -> mlua::Result<Option<Open>> {
    match value {
        Value::String(text) => reply::bulk(out, &text.as_bytes()),
        Value::Integer(number) => reply::integer(out, *number),
        Value::Number(number) => reply::integer(out, truncated(*number)),
        Value::Boolean(is) if is_resp3 => out.extend_from_slice(if *is { b"#t\r\n" } else { b"#f\r\n" }),
        Value::Boolean(true) => reply::integer(out, 1),
        Value::Table(table) if write_scalar(lua, table, out)? => {}
        Value::Table(table) => return write_header(lua, table, out).map(Some),
        _ => reply::null(out, Proto::Resp2),
    }
    Ok(None)
}

/// Writes a table that stands for a single value.
fn write_scalar(lua: &Lua, table: &Table, out: &mut Vec<u8>) -> mlua::Result<bool> {
    for (name, head) in [("err", b'-'), ("ok", b'+')] {
        if let Value::String(text) = table.raw_get(name)? {
            out.push(head);
            put_line(text.as_bytes().strip_prefix(b"-").unwrap_or(&text.as_bytes()), out);
            return Ok(true);
        }
    }
    let double: Value = table.raw_get("double")?;
    if let Some(number) = double.as_number().or(double.as_integer().map(as_float)) {
        out.push(b',');
        put_line(&exact(number, super::budget_of(lua).dialect.get()), out);
        return Ok(true);
    }
    if let Value::String(number) = table.raw_get("big_number")? {
        out.push(b'(');
        put_line(&number.as_bytes(), out);
        return Ok(true);
    }
    if let Value::Table(verbatim) = table.raw_get("verbatim_string")?
        && let (Value::String(format), Value::String(text)) =
            (verbatim.raw_get("format")?, verbatim.raw_get("string")?)
    {
        // The format has three bytes.
        let (format, text) = (format.as_bytes(), text.as_bytes());
        out.extend_from_slice(format!("={}\r\n", text.len() + 4).as_bytes());
        out.extend(format.iter().take_while(|byte| **byte != 0).chain(b"   ").take(3));
        [b":", &text[..], b"\r\n"].iter().for_each(|part| out.extend_from_slice(part));
        return Ok(true);
    }
    Ok(false)
}

/// Writes the header of a map, a set or an array, and answers its elements.
fn write_header(lua: &Lua, table: &Table, out: &mut Vec<u8>) -> mlua::Result<Open> {
    let budget = budget_of(lua);
    for (name, head, width) in [("map", b'%', 2), ("set", b'~', 1)] {
        let Value::Table(inner) = table.raw_get(name)? else { continue };
        let flat = lua.create_table()?;
        inner.for_each(|key: Value, value| {
            budget.spend(4)?;
            [key, value].into_iter().take(width).try_for_each(|item| flat.raw_push(item))
        })?;
        let len = flat.raw_len();
        crate::base::answer::header(out, head, len / width);
        return Ok((flat, 1..=len));
    }
    let mut len = 0;
    while !table.raw_get::<Value>(len + 1)?.is_nil() {
        budget.spend(1)?;
        len += 1;
    }
    reply::array_header(out, len);
    Ok((table.clone(), 1..=len))
}
