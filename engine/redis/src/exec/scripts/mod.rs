//! Lua 5.1 for EVAL and FCALL: scripts in a sandbox, with a budget of time.

mod bits;
mod bridge;
mod budget;
mod cache;
mod calling;
mod functions;
mod hook;
mod json;
pub(crate) mod libraries;
mod logging;
mod machine;
mod msgpack;
mod numbers;
mod packing;
mod patterns;
mod registration;
mod source;
mod strings;
mod texts;
mod values;
mod words;

use std::cell::{Cell, RefCell};
use std::collections::hash_map::Entry;
use std::rc::Rc;

use foldhash::HashMap;
use mlua::{BorrowedBytes, Function, IntoLuaMulti, Lua, MultiValue, RegistryKey, Table, Value, Variadic};
use net::resp::Proto;

use crate::base::dialect::Version;
use crate::base::sha::{Sha, sha_of};
use crate::data::scripts::StoredScripts;
pub(crate) use budget::{Budget, Stopped};
pub use budget::{KILLED, time_ms};
pub(crate) use functions::Functions;
pub use functions::TrialLibraries;
use json::Settings;
use machine::{Machine, Role};
use numbers::general;
pub(crate) use source::{Flags, Source};
pub use texts::{RecentScripts, ScriptTexts};

/// What Lua says when an allocation fails.
const NO_MEMORY: &str = "not enough memory";

/// The results of one function: Lua's stack has no room for more.
const RESULTS_MAX: usize = 8000;

/// The texts of the scripts that a leader keeps compiled.
const SOURCES_BYTES_MAX: usize = 16 << 20;

/// The longest text that `cjson`, `cmsgpack` and `struct` make. A table that holds another one many times would make one without end.
const ENCODED_BYTES_MAX: usize = 64 << 20;

fn check_encoded(out: &[u8]) -> Result<(), Failed> {
    if out.len() > ENCODED_BYTES_MAX {
        return Err(format!("Cannot serialise more than {} MiB", ENCODED_BYTES_MAX >> 20).into());
    }
    Ok(())
}

fn check_results(values: &[Value]) -> Result<(), Failed> {
    if values.len() > RESULTS_MAX { Err("too many results to unpack".into()) } else { Ok(()) }
}

/// The budget of the scripts that run in a Lua state.
fn budget_of(lua: &Lua) -> Rc<Budget> {
    Rc::clone(&lua.app_data_ref::<Rc<Budget>>().expect("a machine sets it first"))
}

/// What a function of a library answers.
struct Results(Vec<Value>);

impl<V: IntoValue> From<V> for Results {
    fn from(value: V) -> Results {
        Results(vec![value.into_value()])
    }
}

impl From<Vec<Value>> for Results {
    fn from(values: Vec<Value>) -> Results {
        Results(values)
    }
}

/// A Rust value that converts to a Lua value without failing.
trait IntoValue {
    fn into_value(self) -> Value;
}

impl IntoValue for Value {
    fn into_value(self) -> Value {
        self
    }
}

impl IntoValue for f64 {
    fn into_value(self) -> Value {
        Value::Number(self)
    }
}

impl IntoValue for usize {
    fn into_value(self) -> Value {
        Value::Number(as_float(i64::try_from(self).unwrap_or(i64::MAX)))
    }
}

/// Why a function of a library failed.
enum Failed {
    /// The script is told so.
    Words(String),
    /// A function of the script has raised this.
    Raised(Value),
    /// The script is stopped, or Lua has no memory.
    Lua(mlua::Error),
}

impl From<&str> for Failed {
    fn from(words: &str) -> Failed {
        Failed::Words(words.to_owned())
    }
}

impl From<String> for Failed {
    fn from(words: String) -> Failed {
        Failed::Words(words)
    }
}

impl From<Stopped> for Failed {
    fn from(stopped: Stopped) -> Failed {
        Failed::Lua(stopped.into())
    }
}

impl From<mlua::Error> for Failed {
    fn from(error: mlua::Error) -> Failed {
        Failed::Lua(error)
    }
}

#[expect(clippy::cast_precision_loss, reason = "a script's numbers are no more exact")]
fn as_float(number: i64) -> f64 {
    number as f64
}

/// A function that answers `true` and its results, `false` and what is wrong, or `nil` and what the script has raised.
fn fallible(
    lua: &Lua,
    function: impl Fn(&Lua, Variadic<Value>) -> Result<Results, Failed> + 'static,
) -> mlua::Result<Function> {
    lua.create_function(move |lua, args| match function(lua, args) {
        Ok(Results(mut values)) => {
            values.insert(0, Value::Boolean(true));
            Ok(MultiValue::from_vec(values))
        }
        Err(Failed::Words(words)) => (false, words).into_lua_multi(lua),
        Err(Failed::Raised(raised)) => (Value::Nil, raised).into_lua_multi(lua),
        Err(Failed::Lua(mlua::Error::MemoryError(_))) => (false, NO_MEMORY).into_lua_multi(lua),
        Err(Failed::Lua(error)) => Err(error),
    })
}

fn is_no(args: &[Value], at: usize, wanted: &str) -> Failed {
    let found = args.get(at).map_or("no value", Value::type_name);
    format!("bad argument #{} ({wanted} expected, got {found})", at + 1).into()
}

/// The number at a place among a function's arguments.
fn number_at(args: &[Value], at: usize) -> Result<f64, Failed> {
    let number = match args.get(at) {
        Some(Value::Integer(number)) => Some(as_float(*number)),
        Some(Value::Number(number)) => Some(*number),
        Some(Value::String(text)) => text.to_str().ok().and_then(|text| text.trim().parse().ok()),
        _ => None,
    };
    number.ok_or_else(|| is_no(args, at, "number"))
}

/// A string argument, or a number as Lua writes it.
enum Text {
    String(BorrowedBytes),
    Number(String),
}

impl std::ops::Deref for Text {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Text::String(bytes) => bytes,
            Text::Number(digits) => digits.as_bytes(),
        }
    }
}

/// The string at a place among a function's arguments.
fn text_at(args: &[Value], at: usize) -> Result<Text, Failed> {
    match args.get(at) {
        Some(Value::String(text)) => Ok(Text::String(text.as_bytes())),
        Some(Value::Integer(_) | Value::Number(_)) => Ok(Text::Number(general(number_at(args, at)?, 14))),
        _ => Err(is_no(args, at, "string")),
    }
}

/// The input of a script or a function.
pub(crate) struct Run<'r> {
    pub(crate) keys: &'r [&'r [u8]],
    pub(crate) args: &'r [&'r [u8]],
    /// Its random numbers begin here.
    pub(crate) seed: u64,
    /// The budget, which all scripts of one leader share.
    pub(crate) budget: &'r Rc<Budget>,
}

/// The server, as a script sees it.
pub(crate) trait Host {
    /// Carries out a command, and answers it as groups do into `out`, which is empty.
    fn call(&mut self, args: &[&[u8]], out: &mut Vec<u8>);

    /// Whether the script's user may send a command.
    fn permits(&self, args: &[&[u8]]) -> bool;
}

/// A leader's cache of compiled scripts, and what runs them.
#[derive(Default)]
pub(crate) struct Scripts {
    sources: cache::Cache<Rc<Source>, SOURCES_BYTES_MAX>,
    /// The flushes of the stored scripts that it has followed.
    flushes: u64,
    machine: Option<Machine>,
    compiled: HashMap<Sha, RegistryKey>,
}

impl Scripts {
    /// The script of a name.
    pub(crate) fn find(&mut self, sha: &Sha) -> Option<Rc<Source>> {
        self.sources.get(sha).cloned()
    }

    /// How many scripts are kept.
    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        self.sources.len()
    }

    /// Compiles a script and keeps it.
    ///
    /// # Errors
    /// What Redis says of it.
    pub(crate) fn keep(&mut self, text: &[u8], budget: &Rc<Budget>) -> Result<Rc<Source>, String> {
        let sha = self.sources.name_of(text, |source| source.text());
        if let Some(known) = self.find(&sha) {
            return Ok(known);
        }
        let source = Rc::new(Source::parse(sha, text)?);
        self.compile(&source, budget)?;
        for gone in self.sources.insert(sha, Rc::clone(&source), text.len()) {
            self.compiled.remove(&gone);
        }
        Ok(source)
    }

    /// Forgets all scripts.
    pub(crate) fn forget(&mut self) {
        *self = Scripts::default();
    }

    /// Forgets all if the stored scripts were flushed meanwhile, as another leader may have done.
    pub(crate) fn follow(&mut self, stored: &StoredScripts) {
        if self.flushes != stored.flushes() {
            *self = Scripts { flushes: stored.flushes(), ..Scripts::default() };
        }
    }

    fn compile(
        &mut self,
        source: &Source,
        budget: &Rc<Budget>,
    ) -> Result<(&mut Machine, &RegistryKey), String> {
        let machine = Machine::ready(&mut self.machine, Role::Scripts, budget, || self.compiled.clear())?;
        let refused = |error| format!("ERR Error compiling script (new function): {}", first_line(&error));
        let code = match self.compiled.entry(source.sha) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(machine.compile(source.code()).map_err(refused)?),
        };
        Ok((machine, code))
    }

    /// Runs a script and answers as groups do. The answer means nothing if the budget has stopped it.
    pub(crate) fn run(&mut self, source: &Source, run: &Run<'_>, host: &mut dyn Host) -> Vec<u8> {
        match self.compile(source, run.budget) {
            Ok((machine, code)) => machine.run(code, &source.sha, run, host),
            Err(words) => values::error(&words),
        }
    }
}

fn first_line(error: &mlua::Error) -> String {
    let text = match error {
        mlua::Error::SyntaxError { message, .. } | mlua::Error::RuntimeError(message) => message.clone(),
        mlua::Error::CallbackError { cause, .. } => return first_line(cause),
        other => other.to_string(),
    };
    text.lines().next().unwrap_or_default().to_owned()
}

/// What is shared with the functions that scripts call.
#[derive(Default)]
struct Shared {
    /// The memory for the words and the reply of a call, between two scripts.
    buffers: Cell<(words::Words, Vec<u8>)>,
    /// What `redis.setresp` chose.
    speaks_resp3: Cell<bool>,
    /// The reply that the bridge has left to its fallback.
    reply: Cell<Vec<u8>>,
    random: RefCell<fastrand::Rng>,
    json: Rc<RefCell<Settings>>,
    /// The functions of the library that is loading.
    registered: RefCell<Option<registration::Loading>>,
}

fn random_numbers(lua: &Lua, shared: &Rc<Shared>) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let numbers = Rc::clone(shared);
    let random = lua.create_function(move |_, args: Variadic<f64>| {
        let number = numbers.random.borrow_mut().f64();
        let (least, most) = match args[..] {
            [] => return Ok(number),
            [most] => (1.0, most.floor()),
            [least, most, ..] => (least.floor(), most.floor()),
        };
        if least > most {
            return Err(mlua::Error::runtime("bad argument to 'random' (interval is empty)"));
        }
        Ok((number * (most - least + 1.0)).floor() + least)
    })?;
    table.set("random", random)?;
    let numbers = Rc::clone(shared);
    let seed = lua.create_function(move |_, seed: f64| {
        *numbers.random.borrow_mut() = fastrand::Rng::with_seed(seed.to_bits());
        Ok(())
    })?;
    table.set("randomseed", seed)?;
    Ok(table)
}

fn constants(lua: &Lua, version: Version) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    for (name, number) in [
        ("LOG_DEBUG", 0),
        ("LOG_VERBOSE", 1),
        ("LOG_NOTICE", 2),
        ("LOG_WARNING", 3),
        ("REPL_NONE", 0),
        ("REPL_AOF", 1),
        ("REPL_SLAVE", 2),
        ("REPL_REPLICA", 2),
        ("REPL_ALL", 3),
    ] {
        table.set(name, number)?;
    }
    table.set("REDIS_VERSION", version.to_string())?;
    table.set("REDIS_VERSION_NUM", version.number())?;
    Ok(table)
}

/// The functions of `redis` that need no key.
fn helpers(lua: &Lua, shared: &Rc<Shared>) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let single = |name: &'static str, make: fn(Vec<u8>) -> Vec<u8>| {
        fallible(lua, move |lua, args: Variadic<Value>| {
            let reply = lua.create_table()?;
            match &args[..] {
                [Value::String(text)] => {
                    reply.raw_set(name, lua.create_string(make(text.as_bytes().to_vec()))?)?;
                }
                _ => reply.raw_set("err", "ERR wrong number or type of arguments")?,
            }
            Ok(Value::Table(reply).into())
        })
    };
    table.set("error_reply", single("err", values::error_text)?)?;
    table.set("status_reply", single("ok", |text| text)?)?;
    table.set(
        "sha1hex",
        fallible(lua, |lua, args: Variadic<Value>| {
            if args.len() != 1 {
                return Err("wrong number of arguments".into());
            }
            let text = text_at(&args, 0).unwrap_or(Text::Number(String::new()));
            budget_of(lua).spend_on(text.len())?;
            Ok(Value::String(lua.create_string(sha_of(&text))?).into())
        })?,
    )?;
    let speaks = Rc::clone(shared);
    table.set(
        "setresp",
        fallible(lua, move |_, args: Variadic<Value>| {
            if args.len() != 1 {
                return Err("redis.setresp() requires one argument.".into());
            }
            let version = number_at(&args, 0).unwrap_or(0.0);
            let proto =
                [(2.0, Proto::Resp2), (3.0, Proto::Resp3)].iter().find(|(number, _)| *number == version);
            let (_, proto) = proto.ok_or("RESP version must be 2 or 3.")?;
            speaks.speaks_resp3.set(*proto == Proto::Resp3);
            Ok(Vec::new().into())
        })?,
    )?;
    table.set("log", fallible(lua, |_, args| logging::log(&args))?)?;
    accept(lua, &table)?;
    Ok(table)
}

/// The functions of `redis` that change nothing here: what they are given is looked at as Redis does.
fn accept(lua: &Lua, table: &Table) -> mlua::Result<()> {
    table.set("replicate_commands", fallible(lua, |_, _| Ok(Value::Boolean(true).into()))?)?;
    table.set("breakpoint", fallible(lua, |_, _| Ok(Value::Boolean(false).into()))?)?;
    table.set("debug", fallible(lua, |_, _| Ok(Vec::new().into()))?)?;
    table.set(
        "set_repl",
        fallible(lua, |_, args: Variadic<Value>| {
            if args.len() != 1 {
                return Err("redis.set_repl() requires two arguments.".into());
            }
            if !(0.0..=3.0).contains(&number_at(&args, 0)?) {
                return Err(
                    "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.".into()
                );
            }
            Ok(Vec::new().into())
        })?,
    )?;
    Ok(())
}

impl std::fmt::Debug for Scripts {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Scripts").field("known", &self.sources.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod limit_tests;
#[cfg(test)]
mod tests;
