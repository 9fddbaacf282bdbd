//! One Lua state: its sandbox and its compiler.

use std::rc::Rc;

use mlua::{Function, IntoLuaMulti, Lua, LuaOptions, LuaString, RegistryKey, StdLib, Table, Value};

use super::bridge::Bridge;
use super::calling::{self, Calling};
use super::hook::{COLLECTOR_UNITS, Hook};
use super::json::Settings;
use super::registration::{self, Registered};
use super::{
    Budget, Host, NO_MEMORY, Run, Shared, bits, budget_of, constants, first_line, helpers, json, msgpack,
    packing, random_numbers, strings, values,
};
use crate::base::dialect::Version;

/// The bytes of code that are compiled between two looks at the budget.
const PIECE_BYTES: usize = 1024;

/// A machine keeps at most this much garbage between scripts, beside as much as it has in use. Each group has a machine.
const GARBAGE_BYTES_MAX: usize = 4 << 20;

const SANDBOX: &str = include_str!("sandbox.lua");

/// What a machine runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Scripts,
    Functions,
}

impl Role {
    /// The name of the code in error messages.
    fn chunk(self) -> &'static str {
        match self {
            Role::Scripts => "@user_script",
            Role::Functions => "@user_function",
        }
    }
}

/// Lua, with what scripts find there.
pub(super) struct Machine {
    lua: Lua,
    role: Role,
    /// The version among its constants.
    version: Version,
    shared: Rc<Shared>,
    bridge: Rc<Bridge>,
    budget: Rc<Budget>,
    /// The entrances of the sandbox.
    run: Function,
    load: Function,
    compile: Function,
    /// Its memory was full, or a script was stopped half way.
    is_spoiled: bool,
    /// The memory in use after the last collection between scripts.
    kept_bytes: usize,
}

impl Machine {
    /// The machine in `place`. If there is none, or a spoiled one, `forget` is called and a new one starts.
    pub(super) fn ready<'p>(
        place: &'p mut Option<Machine>,
        role: Role,
        budget: &Rc<Budget>,
        forget: impl FnOnce(),
    ) -> Result<&'p mut Machine, String> {
        place.take_if(|machine| machine.is_spoiled || machine.version != budget.version.get());
        match place {
            Some(machine) => Ok(machine),
            None => {
                forget();
                Ok(place.insert(
                    Machine::new(role, budget)
                        .map_err(|error| format!("ERR Lua cannot start: {}", first_line(&error)))?,
                ))
            }
        }
    }

    fn new(role: Role, budget: &Rc<Budget>) -> mlua::Result<Machine> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::default())?;
        lua.set_app_data(Rc::clone(budget));
        let (shared, version) = (Rc::new(Shared::default()), budget.version.get());
        let given = lua.create_table()?;
        given.set("math", random_numbers(&lua, &shared)?)?;
        given.set("redis", constants(&lua, version)?)?;
        given.set("clock", lua.create_function(|_, ()| Ok(runtime::pulse::now().as_secs_f64()))?)?;
        let cjson = lua.create_table()?;
        cjson.set("null", Value::NULL)?;
        cjson.set("_NAME", "cjson")?;
        given.set("cjson", cjson)?;
        given.set("string", strings::library(&lua)?)?;
        given.set("compile", compiler(&lua)?)?;
        given.set("budget", budget_functions(&lua)?)?;
        given.set("calling", calling::library(&lua, &shared, role.chunk())?)?;
        let libraries = lua.create_table()?;
        libraries.set("bit", bits::library(&lua)?)?;
        libraries.set("cjson", json::library(&lua, &shared.json)?)?;
        libraries.set("cmsgpack", msgpack::library(&lua)?)?;
        libraries.set("struct", packing::library(&lua)?)?;
        libraries.set("redis", helpers(&lua, &shared)?)?;
        let sandbox = lua.load(SANDBOX).set_name("=redis").into_function()?;
        let register = registration::function(&lua, &shared)?;
        let (globals, run, load, compile): (Table, _, _, _) = sandbox.call((given, libraries, register))?;
        lua.set_globals(globals)?;
        lua.set_memory_limit(budget.lua_bytes_max())?;
        let (budget, kept_bytes) = (Rc::clone(budget), lua.used_memory());
        Ok(Machine {
            bridge: Bridge::of(&lua),
            lua,
            role,
            version,
            shared,
            budget,
            run,
            load,
            compile,
            is_spoiled: false,
            kept_bytes,
        })
    }

    /// Compiles code into the registry, because Lua has room for only eight thousand handles outside of it.
    pub(super) fn compile(&mut self, code: &[u8]) -> mlua::Result<RegistryKey> {
        self.budget.enter()?;
        self.lua.expire_registry_values();
        let code = self.lua.create_string(code);
        let compiled =
            code.and_then(|code| match self.compile.call::<(Value, Value)>((code, self.role.chunk()))? {
                (Value::Function(function), _) => self.lua.create_registry_value(function),
                (_, problem) => Err(mlua::Error::runtime(problem.to_string()?)),
            });
        self.is_spoiled |= compiled.is_err() && self.lua.used_memory() > self.budget.lua_bytes_max() / 4;
        compiled
    }

    /// Runs the code of a library. A new one has little time for that, as in Redis.
    pub(super) fn load(&mut self, code: &[u8], is_new: bool) -> Result<Registered, String> {
        let code = self
            .compile(code)
            .map_err(|error| format!("ERR Error compiling function: {}", first_line(&error)))?;
        self.shared.registered.replace(Some(registration::Loading::default()));
        let load = || self.load.call(&code);
        let answer = if is_new { self.budget.while_loading(load) } else { load() };
        let registered = self.shared.registered.take().unwrap_or_default().registered;
        let words = match self.outcome(answer) {
            Ok(_) => return Ok(registered),
            Err(raised) => values::raised(&raised, self.role.chunk()).0,
        };
        Err(format!("ERR Error registering functions: {words}"))
    }

    /// Runs a script or a function and answers as groups do. The answer means nothing if the budget has stopped it.
    pub(super) fn run(
        &mut self,
        code: &RegistryKey,
        name: &[u8],
        run: &Run<'_>,
        host: &mut dyn Host,
    ) -> Vec<u8> {
        let Machine { lua, shared, budget, .. } = &*self;
        shared.speaks_resp3.set(false);
        *shared.random.borrow_mut() = fastrand::Rng::with_seed(run.seed);
        *shared.json.borrow_mut() = Settings::default();
        let answer = self.bridge.serve(&mut Calling::new(lua, shared, run, host), || {
            budget.enter()?;
            self.run.call((code, self.role == Role::Functions))
        });
        shared.reply.take();
        let reply = match self.outcome(answer) {
            Ok(value) => values::write(&self.lua, &self.budget, &value, self.shared.speaks_resp3.get()),
            Err(raised) => {
                let (chunk, name) = (self.role.chunk(), String::from_utf8_lossy(name));
                let (words, line) = values::raised(&raised, chunk);
                if words.ends_with(NO_MEMORY) {
                    self.budget.stop_for_memory();
                }
                values::error(&format!("{words} script: {name}, on {chunk}:{line}."))
            }
        };
        self.collect_garbage();
        reply
    }

    /// Gives back the memory that a large script has left. Lua collects only while a script runs.
    fn collect_garbage(&mut self) {
        if self.lua.used_memory() <= 2 * self.kept_bytes + GARBAGE_BYTES_MAX {
            return;
        }
        // The cycle under way keeps what became garbage after it began.
        for _ in 0..2 {
            while !self.lua.gc_step().unwrap_or(true) {
                runtime::pulse::work(COLLECTOR_UNITS);
            }
        }
        self.kept_bytes = self.lua.used_memory();
    }

    /// The memory that Lua has.
    #[cfg(test)]
    pub(super) fn used_bytes(&self) -> usize {
        self.lua.used_memory()
    }

    /// What code has returned or raised.
    fn outcome(&mut self, answer: mlua::Result<(bool, Value)>) -> Result<Value, Value> {
        match self.budget.stopped().map_or(answer, |stopped| Err(stopped.into())) {
            Ok((true, value)) => Ok(value),
            Ok((false, raised)) => {
                // Lua 5.1 collects no garbage when an allocation fails.
                self.is_spoiled = self.lua.used_memory() > self.budget.lua_bytes_max() / 2;
                Err(raised)
            }
            Err(error) => {
                self.is_spoiled = true;
                Err(Value::Error(Box::new(error)))
            }
        }
    }
}

/// Sets the hook, and makes the functions by which the sandbox counts what the hook does not see. They raise an error once the
/// script is stopped.
fn budget_functions(lua: &Lua) -> mlua::Result<Table> {
    let (table, budget) = (lua.create_table()?, budget_of(lua));
    let hook = Hook::install(lua, Rc::clone(&budget))?;
    table.set("count_resumption", lua.create_function(move |lua, ()| hook.count_resumption(lua))?)?;
    table.set("is_native", lua.create_function(|_, function: Function| Ok(function.info().what == "C"))?)?;
    let asked = Rc::clone(&budget);
    table.set("is_stopped", lua.create_function(move |_, ()| Ok(asked.stopped().is_some()))?)?;
    table.set("spend", lua.create_function(move |_, units: u64| Ok(budget.spend(units)?))?)?;
    Ok(table)
}

/// The function that compiles a text under a name, and answers like `loadstring`.
///
/// Lua's parser gets the text in pieces, because its time can be quadratic. No garbage is collected and no script runs between
/// them, because the parser does not protect all of its objects from the collector (CVE-2025-49844).
fn compiler(lua: &Lua) -> mlua::Result<Function> {
    let load: Function = lua.globals().get("load")?;
    lua.create_function(move |lua, (text, name): (LuaString, LuaString)| {
        let (text, budget, mut at) = (text.as_bytes(), budget_of(lua), 0);
        if text.starts_with(b"\x1b") {
            return (Value::Nil, "compiled code is not loaded").into_lua_multi(lua);
        }
        lua.gc_stop();
        let compiled = lua.scope(|scope| {
            let next_piece = scope.create_function_mut(|lua, ()| {
                let piece = &text[at..text.len().min(at + PIECE_BYTES)];
                at += piece.len();
                budget.spend(piece.len() as u64 / 2)?;
                lua.create_string(piece)
            })?;
            load.call::<mlua::MultiValue>((next_piece, name))
        });
        lua.gc_restart();
        budget.look()?;
        compiled
    })
}
