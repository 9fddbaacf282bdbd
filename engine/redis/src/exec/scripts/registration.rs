//! `redis.register_function`.

use std::collections::BTreeMap;
use std::rc::Rc;

use mlua::{Function, Lua, RegistryKey, Table, Value};

use super::libraries::{Declared, check_size, checked_name};
use super::{Failed, Flags, Shared, fallible, text_at};

/// The functions of a library and their code, by name in lower case.
pub(super) type Registered = BTreeMap<Vec<u8>, (Declared, RegistryKey)>;

/// The library that is loading.
#[derive(Default)]
pub(super) struct Loading {
    pub(super) registered: Registered,
    /// The memory of its declarations, which lies outside of Lua's.
    bytes: usize,
}

pub(super) fn function(lua: &Lua, shared: &Rc<Shared>) -> mlua::Result<Function> {
    let shared = Rc::clone(shared);
    fallible(lua, move |lua, args| {
        let mut loading = shared.registered.borrow_mut();
        let Loading { registered, bytes } =
            loading.as_mut().ok_or("redis.register_function can only be called on FUNCTION LOAD command")?;
        let (declared, callback) = match &args[..] {
            [Value::Table(table)] => named(table)?,
            [_] => return Err(ONLY_TABLES.into()),
            [name, callback] => {
                let name = text(name, "first argument")?;
                let callback =
                    callback.as_function().ok_or_else(|| must_be("second argument", "a function"))?;
                (Declared { name, ..Declared::default() }, callback.clone())
            }
            _ => return Err("wrong number of arguments to redis.register_function".into()),
        };
        let name = checked_name(&declared.name)?.to_ascii_lowercase();
        if registered.contains_key(&name) {
            return Err("Function already exists in the library".into());
        }
        *bytes += size_of::<Declared>() + name.len() + declared.description.as_ref().map_or(0, Vec::len);
        check_size(*bytes).map_err(|words| words.trim_start_matches("ERR ").to_owned())?;
        registered.insert(name, (declared, lua.create_registry_value(callback)?));
        Ok(Vec::new().into())
    })
}

const ONLY_TABLES: &str = "calling redis.register_function with a single argument is only applicable to Lua table \
(representing named arguments).";

fn must_be(argument: &str, kind: &str) -> Failed {
    format!("{argument} to redis.register_function must be {kind}").into()
}

fn text(value: &Value, argument: &str) -> Result<Vec<u8>, Failed> {
    text_at(std::slice::from_ref(value), 0)
        .map(|text| text.to_vec())
        .map_err(|_| must_be(argument, "a string"))
}

fn named(table: &Table) -> Result<(Declared, Function), Failed> {
    let (mut declared, mut name, mut callback) = (Declared::default(), None, None);
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        let key = text_at(&[key], 0)
            .map_err(|_| "named argument key given to redis.register_function is not a string")?;
        match (&key.to_ascii_lowercase()[..], value) {
            (b"function_name", value) => name = Some(text(&value, "function_name argument given")?),
            (b"description", value) => {
                declared.description = Some(text(&value, "description argument given")?)
            }
            (b"callback", Value::Function(function)) => callback = Some(function),
            (b"callback", _) => return Err(must_be("callback argument given", "a function")),
            (b"flags", Value::Table(names)) => declared.flags = flags(&names).ok_or("unknown flag given")?,
            (b"flags", _) => return Err(must_be("flags argument", "a table representing function flags")),
            _ => return Err("unknown argument given to redis.register_function".into()),
        }
    }
    declared.name = name.ok_or("redis.register_function must get a function name argument")?;
    Ok((declared, callback.ok_or("redis.register_function must get a callback argument")?))
}

fn flags(names: &Table) -> Option<Flags> {
    names.sequence_values::<Value>().try_fold(Flags::default(), |flags, name| {
        flags.with(&name.ok()?.as_string()?.as_bytes().to_ascii_lowercase())
    })
}
