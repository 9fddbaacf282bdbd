//! The function libraries of a group, and the bytes in which they are replicated.
//!
//! The bytes are the libraries in the order of their names, in the numbers and strings of the RDB format: name, code, count of functions,
//! and for each function its name, a byte of flags, and 0, or 1 and a description. Reading them needs no Lua.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use net::resp::{Limits, Parse, parse};

use super::Flags;
use crate::data::keyspace::LIBRARIES_BYTES_MAX;
use crate::data::rdb::input::Input;
use crate::data::rdb::{RdbError, output};

/// A function as its library has registered it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Declared {
    pub(crate) name: Vec<u8>,
    pub(crate) description: Option<Vec<u8>>,
    pub(crate) flags: Flags,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Library {
    pub(crate) name: Vec<u8>,
    /// The text as it was loaded, with its first line.
    pub(crate) code: Vec<u8>,
    pub(crate) functions: Vec<Declared>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Libraries {
    by_name: BTreeMap<Vec<u8>, Rc<Library>>,
    /// By a function's name in lower case: its library, and its place there.
    functions: HashMap<Vec<u8>, (Rc<Library>, usize)>,
}

impl Libraries {
    pub(crate) fn all(&self) -> impl ExactSizeIterator<Item = &Rc<Library>> + Clone {
        self.by_name.values()
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&Rc<Library>> {
        self.by_name.get(name)
    }

    /// The function of a name in any case.
    pub(crate) fn function(&self, name: &[u8]) -> Option<(&Rc<Library>, &Declared)> {
        let (library, at) = self.functions.get(&name.to_ascii_lowercase())?;
        Some((library, &library.functions[*at]))
    }

    /// Adds a library, unless its name or that of a function is taken.
    pub(crate) fn add(&mut self, library: Rc<Library>) -> Result<(), String> {
        if self.get(&library.name).is_some() {
            return Err(format!("ERR Library {} already exists", library.name.escape_ascii()));
        }
        if let Some(taken) = library.functions.iter().find(|function| self.function(&function.name).is_some())
        {
            return Err(format!("ERR Function {} already exists", taken.name.escape_ascii()));
        }
        for (at, function) in library.functions.iter().enumerate() {
            self.functions.insert(function.name.to_ascii_lowercase(), (Rc::clone(&library), at));
        }
        self.by_name.insert(library.name.clone(), library);
        Ok(())
    }

    pub(crate) fn remove(&mut self, name: &[u8]) -> Option<Rc<Library>> {
        let library = self.by_name.remove(name)?;
        for function in &library.functions {
            self.functions.remove(&function.name.to_ascii_lowercase());
        }
        Some(library)
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>, String> {
        let mut out = Vec::new();
        for library in self.all() {
            output::string(&mut out, &library.name);
            output::string(&mut out, &library.code);
            output::number(&mut out, library.functions.len() as u64);
            for Declared { name, description, flags } in &library.functions {
                output::string(&mut out, name);
                out.extend([flags.0, description.is_some().into()]);
                description.iter().for_each(|text| output::string(&mut out, text));
            }
        }
        check_size(out.len()).map(|()| out)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Libraries, RdbError> {
        let (mut input, mut libraries) = (Input::new(bytes), Libraries::default());
        while !input.is_at_end() {
            let mut library = Library { name: input.string()?, code: input.string()?, functions: Vec::new() };
            for _ in 0..input.number()? {
                let (name, flags) = (input.string()?, Flags(input.byte()?));
                let description = (input.byte()? == 1).then(|| input.string()).transpose()?;
                library.functions.push(Declared { name, description, flags });
            }
            libraries
                .add(Rc::new(library))
                .map_err(|_| RdbError::Damaged("a function or a library appears twice"))?;
        }
        Ok(libraries)
    }
}

/// The code of each library, by name, from the bytes that a group stores.
pub fn library_codes(stored: &[u8]) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, RdbError> {
    Ok(Libraries::decode(stored)?.all().map(|library| (library.name.clone(), library.code.clone())).collect())
}

/// How many libraries and how many functions a group's stored bytes hold. Damaged bytes hold none.
pub fn library_counts(stored: &[u8]) -> (u64, u64) {
    let libraries = Libraries::decode(stored).unwrap_or_default();
    (libraries.by_name.len() as u64, libraries.functions.len() as u64)
}

pub(super) fn check_size(bytes: usize) -> Result<(), String> {
    if bytes > LIBRARIES_BYTES_MAX {
        return Err(format!(
            "ERR all function libraries together have at most {} MiB",
            LIBRARIES_BYTES_MAX >> 20
        ));
    }
    Ok(())
}

/// Checks the name of a library or a function.
pub(super) fn checked_name(name: &[u8]) -> Result<&[u8], &'static str> {
    const RULE: &str = "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long";
    let is_valid = !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    is_valid.then_some(name).ok_or(RULE)
}

/// The name in a library's first line, and the Lua behind it. The line's end stays, so that lines keep their numbers.
pub(crate) fn split_header(code: &[u8]) -> Result<(Vec<u8>, &[u8]), String> {
    let Header { engine, name, len } = header(code)?;
    if !engine.eq_ignore_ascii_case(b"lua") {
        return Err(format!("ERR Engine '{}' not found", String::from_utf8_lossy(&engine)));
    }
    Ok((name, &code[len..]))
}

/// The first line of a library.
pub(super) struct Header {
    engine: Vec<u8>,
    pub(super) name: Vec<u8>,
    /// The line's length without its end.
    len: usize,
}

pub(super) fn header(code: &[u8]) -> Result<Header, String> {
    const INVALID: &str = "ERR Invalid library metadata";
    code.strip_prefix(b"#!").ok_or("ERR Missing library metadata")?;
    let end = memchr::memchr(b'\n', code).ok_or(INVALID)?;
    // The line is quoted like an inline command.
    let words = match parse(&code[..=end], &Limits::default()) {
        Parse::Command { args, .. } => args.iter().map(|word| word.to_vec()).collect(),
        Parse::Quoted { words, .. } => words,
        _ => return Err(INVALID.to_owned()),
    };
    let mut name = None;
    for word in &words[1..] {
        let given = word.split_at_checked(5).filter(|(key, _)| key.eq_ignore_ascii_case(b"name="));
        let (_, given) = given
            .ok_or_else(|| format!("ERR Invalid metadata value given: {}", String::from_utf8_lossy(word)))?;
        if name.replace(given).is_some() {
            return Err("ERR Invalid metadata value, name argument was given multiple times".to_owned());
        }
    }
    let name =
        checked_name(name.ok_or("ERR Library name was not given")?).map_err(|rule| format!("ERR {rule}"))?;
    Ok(Header { engine: words[0][2..].to_vec(), name: name.to_vec(), len: end })
}
