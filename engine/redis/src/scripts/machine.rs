//! One Lua state: its sandbox, its budget, and the calls from scripts to the server.

use std::cell::RefCell;
use std::rc::Rc;

use mlua::{
    Function, HookTriggers, IntoLuaMulti, Lua, LuaOptions, RegistryKey, StdLib, Table, Value, VmState,
};

use super::json::Settings;
use super::registration::{self, Registered};
use super::{
    Host, INSTRUCTIONS_MAX, Run, Shared, bits, constants, first_line, helpers, json, msgpack, number_text,
    packing, random_numbers, values,
};

/// The count is looked at so often.
const LOOKED_AT: u32 = 1000;

/// What a command counts for, beside its bytes.
const CALL_INSTRUCTIONS: u64 = 200;

/// The error of a script that has used up its instructions.
const SPENT: &str = "the budget is spent";

/// Memory of all scripts of a group.
const MEMORY_BYTES_MAX: usize = 128 << 20;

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
    shared: Rc<Shared>,
    /// The two entrances of the sandbox.
    run: Function,
    load: Function,
    /// Its memory was full.
    is_spoiled: bool,
}

impl Machine {
    /// The machine in `place`. If there is none, or a spoiled one, `forget` is called and a new one starts.
    pub(super) fn ready(
        place: &mut Option<Machine>,
        role: Role,
        forget: impl FnOnce(),
    ) -> Result<&mut Machine, String> {
        place.take_if(|machine| machine.is_spoiled);
        match place {
            Some(machine) => Ok(machine),
            None => {
                forget();
                Ok(place.insert(
                    Machine::new(role)
                        .map_err(|error| format!("ERR Lua cannot start: {}", first_line(&error)))?,
                ))
            }
        }
    }

    fn new(role: Role) -> mlua::Result<Machine> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::default())?;
        let shared = Rc::new(Shared::default());
        let given = lua.create_table()?;
        given.set("math", random_numbers(&lua, &shared)?)?;
        given.set("redis", constants(&lua)?)?;
        let cjson = lua.create_table()?;
        cjson.set("null", Value::NULL)?;
        cjson.set("_NAME", "cjson")?;
        given.set("cjson", cjson)?;
        let libraries = lua.create_table()?;
        libraries.set("bit", bits::library(&lua)?)?;
        libraries.set("cjson", json::library(&lua, &shared.json)?)?;
        libraries.set("cmsgpack", msgpack::library(&lua)?)?;
        libraries.set("struct", packing::library(&lua)?)?;
        libraries.set("redis", helpers(&lua, &shared)?)?;
        let sandbox = lua.load(SANDBOX).set_name("=redis").into_function()?;
        let register = registration::function(&lua, &shared)?;
        let (globals, run, load): (Table, _, _) = sandbox.call((given, libraries, register))?;
        lua.set_globals(globals)?;
        lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        let machine = Machine { lua, role, shared, run, load, is_spoiled: false };
        machine.count_instructions()?;
        Ok(machine)
    }

    fn count_instructions(&self) -> mlua::Result<()> {
        let shared = Rc::clone(&self.shared);
        let triggers = HookTriggers::new().every_nth_instruction(LOOKED_AT);
        self.lua.set_global_hook(triggers, move |lua, _| {
            shared.spend(LOOKED_AT.into());
            if shared.left.get() > 0 {
                return Ok(VmState::Continue);
            }
            // Whatever catches this error comes to its next instruction.
            let each = HookTriggers::new().every_nth_instruction(1);
            lua.set_global_hook(each, |_, _| Err(mlua::Error::runtime(SPENT)))?;
            Err(mlua::Error::runtime(SPENT))
        })
    }

    /// Compiles code into the registry, because Lua has room for only eight thousand handles outside of it.
    pub(super) fn compile(&mut self, code: &[u8]) -> mlua::Result<RegistryKey> {
        self.lua.expire_registry_values();
        let chunk = self.lua.load(code).set_name(self.role.chunk()).set_mode(mlua::chunk::ChunkMode::Text);
        let compiled = chunk.into_function().and_then(|function| self.lua.create_registry_value(function));
        self.is_spoiled |= matches!(compiled, Err(mlua::Error::MemoryError(_)));
        compiled
    }

    /// Runs the code of a library, within `instructions`, and takes those used from it.
    pub(super) fn load(&mut self, code: &[u8], instructions: &mut u64) -> Result<Registered, String> {
        let code = self
            .compile(code)
            .map_err(|error| format!("ERR Error compiling function: {}", first_line(&error)))?;
        self.shared.left.set(*instructions);
        self.shared.registered.replace(Some(Registered::new()));
        let answer = self.load.call(&code);
        let registered = self.shared.registered.take().unwrap_or_default();
        *instructions = self.shared.left.get();
        let words = match self.outcome(answer) {
            Some(Ok(_)) => return Ok(registered),
            Some(Err(raised)) => values::raised(&raised, self.role.chunk()).0,
            None => "ERR FUNCTION LOAD timeout".to_owned(),
        };
        Err(format!("ERR Error registering functions: {words}"))
    }

    /// Runs a script or a function and answers as groups do. `None`: its budget is spent.
    pub(super) fn run(
        &mut self,
        code: &RegistryKey,
        name: &[u8],
        run: &Run<'_>,
        host: &mut dyn Host,
    ) -> Option<Vec<u8>> {
        let Machine { lua, shared, .. } = &*self;
        shared.left.set(INSTRUCTIONS_MAX);
        shared.speaks_resp3.set(false);
        *shared.random.borrow_mut() = fastrand::Rng::with_seed(run.seed);
        *shared.json.borrow_mut() = Settings::default();
        let host = RefCell::new(host);
        let answer = lua.scope(|scope| {
            let call = scope.create_function(|_, (raises, args, count): (bool, Table, usize)| {
                self.call(raises, words(&args, count), *host.borrow_mut())
            })?;
            let check = scope.create_function(|lua, (args, count): (Table, usize)| {
                match words(&args, count).and_then(|words| permits(&words, *host.borrow())) {
                    Ok(permits) => (true, permits).into_lua_multi(lua),
                    Err(problem) => (false, problem).into_lua_multi(lua),
                }
            })?;
            let strings = |all: &[&[u8]]| {
                let table = lua.create_table()?;
                all.iter().try_for_each(|text| table.raw_push(lua.create_string(text)?))?;
                Ok::<_, mlua::Error>(table)
            };
            self.run.call((
                code,
                self.role == Role::Functions,
                strings(run.keys)?,
                strings(run.args)?,
                call,
                check,
            ))
        });
        Some(match self.outcome(answer)? {
            Ok(value) => values::write(&self.lua, &value, self.shared.speaks_resp3.get()),
            Err(raised) => {
                let (chunk, name) = (self.role.chunk(), String::from_utf8_lossy(name));
                let (words, line) = values::raised(&raised, chunk);
                values::error(&format!("{words} script: {name}, on {chunk}:{line}."))
            }
        })
    }

    /// What code has returned or raised. `None`: its budget is spent.
    fn outcome(&mut self, answer: mlua::Result<(bool, Value)>) -> Option<Result<Value, Value>> {
        if self.shared.left.get() == 0 {
            self.is_spoiled = self.count_instructions().is_err();
            return None;
        }
        Some(match answer {
            Ok((true, value)) => Ok(value),
            Ok((false, raised)) => {
                // Lua 5.1 collects no garbage when an allocation fails.
                self.is_spoiled = self.lua.used_memory() > MEMORY_BYTES_MAX / 2;
                Err(raised)
            }
            Err(error) => {
                self.is_spoiled = true;
                Err(Value::Error(Box::new(error)))
            }
        })
    }

    /// `redis.call` and `redis.pcall`: answers the reply, and whether it is an error.
    fn call(
        &self,
        raises: bool,
        words: Result<Vec<Vec<u8>>, &str>,
        host: &mut dyn Host,
    ) -> mlua::Result<(Value, bool)> {
        let Machine { lua, shared, .. } = self;
        if shared.left.get() == 0 {
            return Err(mlua::Error::runtime(SPENT));
        }
        let (reply, work) = match &words {
            Ok(words) => host.call(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()),
            Err(problem) => (
                values::error(&format!("ERR {problem}")),
                if *problem == TOO_LONG { raft::COMMAND_BYTES_MAX as u64 } else { 0 },
            ),
        };
        let bytes = reply.len() + words.iter().flatten().map(Vec::len).sum::<usize>();
        shared.spend(CALL_INSTRUCTIONS + bytes as u64 / 16 + work / 64);
        let value = values::read(lua, &reply, shared.speaks_resp3.get())?;
        let has_failed = reply.first() == Some(&b'-');
        if let Value::Table(table) = &value
            && has_failed
            && raises
        {
            // The function that asked stands above this one and `redis.call`.
            let line = (1..8).find_map(|level| {
                lua.inspect_stack(level, |frame| {
                    let is_script = frame.source().source.is_some_and(|source| source == self.role.chunk());
                    frame.current_line().filter(|_| is_script)
                })
                .flatten()
            });
            table.raw_set("line", line.unwrap_or(1))?;
        }
        Ok((value, has_failed))
    }
}

const TOO_LONG: &str = "a command of a script has at most 32 MiB";

/// The name and the arguments of a command.
fn words(args: &Table, count: usize) -> Result<Vec<Vec<u8>>, &'static str> {
    if count == 0 {
        return Err("Please specify at least one argument for this redis lib call");
    }
    let mut bytes = 0;
    let word = |at| {
        let word = match args.raw_get(at) {
            Ok(Value::String(text)) => text.as_bytes().to_vec(),
            Ok(Value::Integer(number)) => number.to_string().into_bytes(),
            Ok(Value::Number(number)) => number_text(number, 17).into_bytes(),
            _ => return Err("Lua redis lib command arguments must be strings or integers"),
        };
        bytes += word.len();
        if bytes > raft::COMMAND_BYTES_MAX { Err(TOO_LONG) } else { Ok(word) }
    };
    (1..=count).map(word).collect()
}

/// `redis.acl_check_cmd`.
fn permits(words: &[Vec<u8>], host: &dyn Host) -> Result<bool, &'static str> {
    crate::table::find(&words[0]).ok_or("Invalid command passed to redis.acl_check_cmd()")?;
    Ok(host.permits(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()))
}
