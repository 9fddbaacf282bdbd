//! The functions of `string` that could run without bound in Lua's own library: those with [patterns](super::patterns), and `rep`.

use std::ops::Range;

use mlua::{Function, Lua, MultiValue, Table, Value};

use super::numbers::truncated;
use super::patterns::{Capture, Matcher};
use super::{Budget, Failed, IntoValue, NO_MEMORY, Results, budget_of, fallible, is_no, number_at, text_at};

/// The functions, which the sandbox puts into `string`.
pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    type Call = fn(&Lua, &Budget, &[Value]) -> Result<Results, Failed>;
    let all: [(&str, Call); 5] = [
        ("find", |lua, budget, args| search(lua, budget, args, true)),
        ("match", |lua, budget, args| search(lua, budget, args, false)),
        ("gmatch", next_match),
        ("gsub", substitute),
        ("rep", repeat),
    ];
    for (name, call) in all {
        let budget = budget_of(lua);
        let named = move |failed| match failed {
            Failed::Words(words) if words.starts_with("bad argument") => {
                Failed::Words(words.replacen(" (", &format!(" to '{name}' ("), 1))
            }
            other => other,
        };
        table.set(name, fallible(lua, move |lua, args| call(lua, &budget, &args).map_err(named))?)?;
    }
    Ok(table)
}

/// The optional integer at a place among the arguments.
fn integer_or(args: &[Value], at: usize, default: i64) -> Result<i64, Failed> {
    if args.get(at).is_none_or(Value::is_nil) { Ok(default) } else { number_at(args, at).map(truncated) }
}

/// A count that is 0 where the number is negative.
fn count_of(number: i64) -> usize {
    usize::try_from(number).unwrap_or(0)
}

/// The captures of a match; without parentheses at least `least` of them, which is the whole match.
fn captures(
    lua: &Lua,
    matcher: &Matcher<'_>,
    (text, whole): (&[u8], &Range<usize>),
    least: usize,
    out: &mut Vec<Value>,
) -> Result<(), Failed> {
    for index in 0..matcher.captures().max(least) {
        out.push(match matcher.capture(index, whole)? {
            Capture::Text(range) => Value::String(lua.create_string(&text[range])?),
            Capture::Position(at) => (at + 1).into_value(),
        });
    }
    Ok(())
}

/// `string.find`, which answers the place of the match first, and `string.match`.
fn search(lua: &Lua, budget: &Budget, args: &[Value], is_find: bool) -> Result<Results, Failed> {
    let (text, pattern) = (text_at(args, 0)?, text_at(args, 1)?);
    let start = match integer_or(args, 2, 1)? {
        from_end @ ..0 => text.len().saturating_sub(count_of(from_end.saturating_neg())),
        place => count_of(place - 1).min(text.len()),
    };
    let place = |found: &Range<usize>| vec![(found.start + 1).into_value(), found.end.into_value()];
    let is_told_plain = !matches!(args.get(3), None | Some(Value::Nil | Value::Boolean(false)));
    let is_plain = || !pattern.iter().take_while(|byte| **byte != 0).any(|byte| b"^$*+?.([%-".contains(byte));
    if is_find && (is_told_plain || is_plain()) {
        let found = memchr::memmem::find(&text[start..], &pattern);
        budget.spend_on(found.unwrap_or(text.len() - start) + pattern.len())?;
        return Ok(found
            .map_or(vec![Value::Nil], |at| place(&(start + at..start + at + pattern.len())))
            .into());
    }
    let mut matcher = Matcher::new(&text, &pattern, budget);
    let last = if matcher.strip_anchor() { start } else { text.len() };
    let Some(found) = matcher.find(start..last + 1)? else { return Ok(Value::Nil.into()) };
    let mut out = if is_find { place(&found) } else { Vec::new() };
    captures(lua, &matcher, (&text[..], &found), usize::from(!is_find), &mut out)?;
    Ok(out.into())
}

/// A step of `string.gmatch` from the offset in the third argument: the next offset and the captures, or nothing.
fn next_match(lua: &Lua, budget: &Budget, args: &[Value]) -> Result<Results, Failed> {
    let (text, pattern) = (text_at(args, 0)?, text_at(args, 1)?);
    let mut matcher = Matcher::new(&text, &pattern, budget);
    let mut out = Vec::new();
    if let Some(found) = matcher.find(count_of(integer_or(args, 2, 0)?)..text.len() + 1)? {
        out.push((found.end + usize::from(found.is_empty())).into_value());
        captures(lua, &matcher, (&text[..], &found), 1, &mut out)?;
    }
    Ok(out.into())
}

/// The text that `string.gsub` makes. Those of nested calls share a bound, because they lie outside of Lua's memory.
struct Output<'b> {
    text: Vec<u8>,
    budget: &'b Budget,
    bytes_max: usize,
}

impl Output<'_> {
    fn add(&mut self, bytes: &[u8]) -> Result<(), Failed> {
        let outside_bytes = self.budget.outside_bytes.get() + bytes.len();
        if outside_bytes > self.bytes_max {
            return Err(NO_MEMORY.into());
        }
        self.budget.outside_bytes.set(outside_bytes);
        self.text.extend_from_slice(bytes);
        Ok(self.budget.spend_on(bytes.len())?)
    }
}

impl Drop for Output<'_> {
    fn drop(&mut self) {
        self.budget.outside_bytes.set(self.budget.outside_bytes.get() - self.text.len());
    }
}

/// `string.gsub`. The sandbox turns a table or a function of the script into a function that answers like `pcall`.
fn substitute(lua: &Lua, budget: &Budget, args: &[Value]) -> Result<Results, Failed> {
    let (text, pattern) = (text_at(args, 0)?, text_at(args, 1)?);
    let replacement = match args.get(2) {
        Some(Value::Function(function)) => Err(function),
        _ => Ok(text_at(args, 2).map_err(|_| is_no(args, 2, "string/function/table"))?),
    };
    let mut matcher = Matcher::new(&text, &pattern, budget);
    let last = if matcher.strip_anchor() { 0 } else { text.len() };
    let most = count_of(integer_or(args, 3, i64::MAX)?);
    let mut out = Output { text: Vec::new(), budget, bytes_max: budget.outside_bytes_max(lua) };
    let (mut count, mut copied, mut next) = (0_usize, 0, 0);
    while count < most
        && let Some(found) = matcher.find(next..last + 1)?
    {
        out.add(&text[copied..found.start])?;
        match &replacement {
            Ok(template) => expand(template, &matcher, (&text[..], &found), &mut out)?,
            Err(function) => ask(lua, function, &matcher, (&text[..], &found), &mut out)?,
        }
        (count, copied, next) = (count + 1, found.end, found.end + usize::from(found.is_empty()));
    }
    out.add(&text[copied..])?;
    Ok(vec![Value::String(lua.create_string(&out.text)?), count.into_value()].into())
}

/// Writes a replacement in which `%0` to `%9` stand for the match and its captures.
fn expand(
    mut template: &[u8],
    matcher: &Matcher<'_>,
    (text, whole): (&[u8], &Range<usize>),
    out: &mut Output<'_>,
) -> Result<(), Failed> {
    while let Some(at) = memchr::memchr(b'%', template) {
        out.add(&template[..at])?;
        match template.get(at + 1).copied().unwrap_or(0) {
            b'0' => out.add(&text[whole.clone()])?,
            digit @ b'1'..=b'9' => match matcher.capture(usize::from(digit - b'1'), whole)? {
                Capture::Text(range) => out.add(&text[range])?,
                Capture::Position(at) => out.add((at + 1).to_string().as_bytes())?,
            },
            other => out.add(&[other])?,
        }
        template = template.get(at + 2..).unwrap_or_default();
    }
    out.add(template)
}

/// Writes the replacement that a function gives for the captures.
fn ask(
    lua: &Lua,
    function: &Function,
    matcher: &Matcher<'_>,
    (text, whole): (&[u8], &Range<usize>),
    out: &mut Output<'_>,
) -> Result<(), Failed> {
    let mut args = Vec::new();
    captures(lua, matcher, (text, whole), 1, &mut args)?;
    match function.call::<(bool, Value)>(MultiValue::from_vec(args))? {
        (false, raised) => Err(Failed::Raised(raised)),
        (true, Value::Nil | Value::Boolean(false)) => out.add(&text[whole.clone()]),
        (true, value) => {
            let invalid = |_| format!("invalid replacement value (a {})", value.type_name());
            out.add(&text_at(std::slice::from_ref(&value), 0).map_err(invalid)?)
        }
    }
}

/// `string.rep`.
fn repeat(lua: &Lua, budget: &Budget, args: &[Value]) -> Result<Results, Failed> {
    let (text, count) = (text_at(args, 0)?, count_of(truncated(number_at(args, 1)?)));
    let bytes = text
        .len()
        .checked_mul(count)
        .filter(|bytes| *bytes <= budget.outside_bytes_max(lua))
        .ok_or(NO_MEMORY)?;
    budget.spend_on(bytes)?;
    Ok(Value::String(lua.create_string(if bytes == 0 { Vec::new() } else { text.repeat(count) })?).into())
}
