//! `redis.call`, `redis.pcall` and `redis.acl_check_cmd`. The [bridge](super::bridge) returns short scalars, and a fallback all else.

use std::rc::Rc;

use mlua::{Lua, Table, Value};

use super::bridge::{self, Bridge, Callee, Scalar, Word};
use super::words::Words;
use super::{Budget, Host, Run, Shared, as_float, budget_of, values};
use crate::base::dialect::Dialect;
use crate::spec::{Registry, Specs};

/// The units of work of a command, beside its bytes and its keys.
const CALL_UNITS: u64 = 20;

/// A byte of a reply takes at most this much of Lua's memory.
const VALUE_BYTES_PER_BYTE_MAX: usize = 128;

const USUAL_REPLY_BYTES: usize = 256;
/// Buffers up to this size are kept for the next script.
const KEPT_BYTES_MAX: usize = 16 << 10;

/// The server's side of one script.
pub(super) struct Calling<'c> {
    lua: &'c Lua,
    shared: &'c Shared,
    run: &'c Run<'c>,
    host: &'c mut dyn Host,
    words: Words,
    reply: Vec<u8>,
}

impl<'c> Calling<'c> {
    pub(super) fn new(
        lua: &'c Lua,
        shared: &'c Shared,
        run: &'c Run<'c>,
        host: &'c mut dyn Host,
    ) -> Calling<'c> {
        let (words, reply) = shared.buffers.take();
        Calling { lua, shared, run, host, words, reply }
    }
}

impl Drop for Calling<'_> {
    fn drop(&mut self) {
        if self.words.memory_bytes() + self.reply.capacity() <= KEPT_BYTES_MAX {
            self.shared.buffers.set((std::mem::take(&mut self.words), std::mem::take(&mut self.reply)));
        }
    }
}

impl Callee for Calling<'_> {
    fn inputs(&self) -> [&[&[u8]]; 2] {
        [self.run.keys, self.run.args]
    }

    fn call(&mut self, only_checks: bool, given: &mut dyn Iterator<Item = Word<'_>>) -> Option<Scalar<'_>> {
        let Calling { lua, shared, run: Run { budget, .. }, host, words, reply } = self;
        budget.spend(CALL_UNITS).ok()?;
        let words = words.read(budget.dialect.get(), given);
        if only_checks {
            let answer = words.and_then(|words| permits(&words, *host, budget.dialect.get()));
            return answer.map_err(|problem| shared.reply.set(problem.into())).ok().map(Scalar::Boolean);
        }
        reply.clear();
        reply.reserve(USUAL_REPLY_BYTES);
        match &words {
            Ok(words) => budget.include(|| host.call(words, reply)),
            Err(problem) => *reply = values::error(&format!("ERR {problem}")),
        }
        budget.spend_on(reply.len() + words.iter().flatten().map(|word| word.len()).sum::<usize>()).ok()?;
        match reply[..] {
            [b':', ref digits @ .., _, _] => {
                Some(Scalar::Number(as_float(net::resp::parse_integer(digits).unwrap_or(0))))
            }
            [b'$', b'-', ..] if !shared.speaks_resp3.get() => Some(Scalar::Boolean(false)),
            [b'+', .., _, _] if surely_fits(lua, budget, reply) => {
                Some(Scalar::Status(&reply[1..reply.len() - 2]))
            }
            [b'$', b'0'..=b'9', ..] if surely_fits(lua, budget, reply) => {
                let start = reply.iter().position(|byte| *byte == b'\n')? + 1;
                reply.get(start..reply.len() - 2).map(Scalar::Text)
            }
            _ => {
                shared.reply.set(std::mem::take(reply));
                None
            }
        }
    }
}

/// Whether Lua has room for the value of a reply, whatever that is.
fn surely_fits(lua: &Lua, budget: &Budget, reply: &[u8]) -> bool {
    lua.used_memory() + reply.len() * VALUE_BYTES_PER_BYTE_MAX <= budget.lua_bytes_max() / 2
}

/// The parts from which the sandbox makes its functions. `chunk` is the name of a script's code.
pub(super) fn library(lua: &Lua, shared: &Rc<Shared>, chunk: &'static str) -> mlua::Result<Table> {
    let (table, bridge, budget) = (lua.create_table()?, Bridge::of(lua), budget_of(lua));
    table.set("inputs", bridge::inputs_function(lua)?)?;
    table.set("bridged", lua.create_function(bridge::call_function)?)?;
    let shared = Rc::clone(shared);
    let last_reply = move |lua: &Lua, raises: Option<bool>| {
        bridge.resume_panic();
        budget.spend(0)?;
        let mut reply = shared.reply.take();
        let Some(raises) = raises else { return Ok((Value::String(lua.create_string(reply)?), true)) };
        let has_failed = reply.first() == Some(&b'-');
        // Under a limit on memory each value takes a protected call.
        let limit = surely_fits(lua, &budget, &reply).then(|| lua.set_memory_limit(0)).transpose()?;
        let value = values::read(lua, &budget, &mut reply, shared.speaks_resp3.get());
        limit.map(|limit| lua.set_memory_limit(limit)).transpose()?;
        // The command has had its effect, so the script must not go on without its reply.
        let value = value.inspect_err(|_| budget.stop_for_memory())?;
        if let (Value::Table(error), true) = (&value, has_failed && raises) {
            error.raw_set("line", line_in(lua, chunk).unwrap_or(1))?;
        }
        Ok((value, has_failed))
    };
    table.set("last_reply", lua.create_function(last_reply)?)?;
    Ok(table)
}

/// The line of the script's function that has called, a few frames up.
fn line_in(lua: &Lua, chunk: &str) -> Option<usize> {
    (1..9).find_map(|level| {
        lua.inspect_stack(level, |frame| {
            let is_script = frame.source().source.is_some_and(|source| source == chunk);
            frame.current_line().filter(|_| is_script)
        })?
    })
}

/// `redis.acl_check_cmd`.
fn permits(words: &[&[u8]], host: &dyn Host, dialect: Dialect) -> Result<bool, &'static str> {
    let spec = Registry::named(words).ok_or("Invalid command passed to redis.acl_check_cmd()")?;
    if dialect.is_8() && !spec.takes(words.len()) {
        return Err("Wrong number of args for redis.acl_check_cmd()");
    }
    Ok(host.permits(words))
}
