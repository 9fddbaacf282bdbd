//! Runs the functions of a group's libraries. A leader compiles a library when it first calls one of its functions.

use std::collections::HashMap;
use std::rc::Rc;

use mlua::RegistryKey;

use super::libraries::{Libraries, Library, check_size, header, split_header};
use super::machine::{Machine, Role};
use super::registration::Registered;
use super::{Budget, Host, Run, values};

/// A leader's cache of the replicated libraries.
#[derive(Default)]
pub(crate) struct Functions {
    /// The stored bytes, and what they say.
    decoded: Option<(Rc<[u8]>, Rc<Libraries>)>,
    machine: Option<Machine>,
    /// By the library's name.
    compiled: HashMap<Vec<u8>, (Rc<Library>, Registered)>,
}

/// Function libraries outside of a group. A tool learns from them whether a cluster would take a library.
#[derive(Default)]
pub struct TrialLibraries {
    functions: Functions,
    budget: Rc<Budget>,
    loaded: Libraries,
}

impl TrialLibraries {
    /// Adds or replaces a library as FUNCTION LOAD does, or returns the error of that command.
    pub fn load(&mut self, code: &[u8]) -> Result<(), String> {
        let mut all = self.loaded.clone();
        for library in self.functions.examine([Ok(code.to_vec())], &self.budget)?.all() {
            all.remove(&library.name);
            all.add(Rc::clone(library))?;
        }
        all.encode().map(|_| self.loaded = all)
    }

    /// The name in a library's first line, which even a library that does not load may have.
    pub fn name_in(code: &[u8]) -> Option<Vec<u8>> {
        header(code).ok().map(|header| header.name)
    }

    /// Removes a library, and returns whether there was one of that name.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        self.loaded.remove(name).is_some()
    }
}

impl Functions {
    /// The libraries in a group's stored bytes. Compiled libraries that differ from them are dropped.
    pub(crate) fn libraries(&mut self, stored: &Rc<[u8]>) -> Result<Rc<Libraries>, String> {
        if let Some((_, libraries)) = self.decoded.as_ref().filter(|(known, _)| Rc::ptr_eq(known, stored)) {
            return Ok(Rc::clone(libraries));
        }
        let libraries =
            Rc::new(Libraries::decode(stored).map_err(|error| format!("ERR the stored libraries: {error}"))?);
        self.compiled.retain(|name, (library, _)| libraries.get(name) == Some(library));
        self.decoded = Some((Rc::clone(stored), Rc::clone(&libraries)));
        Ok(libraries)
    }

    /// Runs the code of new libraries to learn their functions.
    pub(crate) fn examine(
        &mut self,
        codes: impl IntoIterator<Item = Result<Vec<u8>, &'static str>>,
        budget: &Rc<Budget>,
    ) -> Result<Libraries, String> {
        let (mut libraries, mut bytes) = (Libraries::default(), 0);
        for code in codes {
            let code = code?;
            bytes += code.len();
            check_size(bytes)?;
            let (name, lua) = split_header(&code)?;
            let machine =
                Machine::ready(&mut self.machine, Role::Functions, budget, || self.compiled.clear())?;
            let functions: Vec<_> =
                machine.load(lua, true)?.into_values().map(|(declared, _)| declared).collect();
            if functions.is_empty() {
                return Err("ERR No functions registered".to_owned());
            }
            bytes += functions
                .iter()
                .map(|function| function.name.len() + function.description.as_ref().map_or(0, Vec::len))
                .sum::<usize>();
            libraries.add(Rc::new(Library { name, code, functions }))?;
        }
        Ok(libraries)
    }

    /// Has a library start anew at its next call: its local variables lose their values.
    pub(crate) fn reset(&mut self, library: &[u8]) {
        self.compiled.remove(library);
    }

    /// Runs a function and answers as groups do. The answer means nothing if the budget has stopped it.
    pub(crate) fn run(
        &mut self,
        library: &Rc<Library>,
        name: &[u8],
        run: &Run<'_>,
        host: &mut dyn Host,
    ) -> Vec<u8> {
        match self.compile(library, name, run.budget) {
            Ok((machine, code)) => machine.run(code, name, run, host),
            Err(words) => values::error(&words),
        }
    }

    fn compile(
        &mut self,
        library: &Rc<Library>,
        name: &[u8],
        budget: &Rc<Budget>,
    ) -> Result<(&mut Machine, &RegistryKey), String> {
        let machine = Machine::ready(&mut self.machine, Role::Functions, budget, || self.compiled.clear())?;
        if !self.compiled.contains_key(&library.name) {
            let registered = machine.load(split_header(&library.code)?.1, false)?;
            self.compiled.insert(library.name.clone(), (Rc::clone(library), registered));
        }
        let (_, code) =
            self.compiled[&library.name].1.get(&name.to_ascii_lowercase()).ok_or("ERR Function not found")?;
        Ok((machine, code))
    }
}

impl std::fmt::Debug for Functions {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Functions").field("compiled", &self.compiled.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::scripts::tests::Echo;

    fn stored(lua: &str) -> Result<Rc<[u8]>, String> {
        Ok(Functions::default()
            .examine([Ok(format!("#!lua name=l\n{lua}").into_bytes())], &Rc::default())?
            .encode()?
            .into())
    }

    #[test]
    fn a_leader_runs_the_stored_version_of_a_library() {
        let (mut functions, budget) = (Functions::default(), &Rc::default());
        let mut call = |step: u8| {
            let lua = format!(
                "local n = 0 redis.register_function('Count', function(_, args) n = n + {step} return n .. args[1] end)"
            );
            let libraries = functions.libraries(&stored(&lua).unwrap()).unwrap();
            let (library, declared) = libraries.function(b"COUNT").unwrap();
            functions.run(
                library,
                &declared.name,
                &Run { keys: &[], args: &[b"x"], seed: 1, budget },
                &mut Echo,
            )
        };
        assert_eq!([call(1), call(1), call(5)], [b"$2\r\n1x\r\n", b"$2\r\n2x\r\n", b"$2\r\n5x\r\n"]);
    }

    #[test]
    fn the_stored_bytes_are_pinned() {
        let lua = "redis.register_function{function_name='f', callback=redis.log, description='d', flags={'no-writes','no-cluster'}}";
        let bytes = stored(lua).unwrap();
        assert_eq!(
            *bytes,
            [b"\x01l\x40\x7e#!lua name=l\n", lua.as_bytes(), b"\x01\x01f\x09\x01\x01d"].concat()
        );
        assert_eq!(*bytes, Libraries::decode(&bytes).unwrap().encode().unwrap());
        assert!((1..bytes.len()).all(|len| Libraries::decode(&bytes[..len]).is_err()));
    }

    #[test]
    fn loading_is_confined_and_bounded() {
        for (lua, error) in [
            ("redis.call('ping')", "nonexistent global variable 'call'"),
            ("return math.random()", "nonexistent global variable 'math'"),
            ("return 1", "No functions registered"),
            ("redis.register_function('a b', redis.log)", "can only contain letters"),
            (
                "local a = ('a'):rep(2^20) for n = 1, 1e9 do redis.register_function(a .. n, redis.log) end",
                "at most 8 MiB",
            ),
            (&" ".repeat(8 << 20), "at most 8 MiB"),
        ] {
            let words = stored(lua).unwrap_err();
            assert!(words.contains(error), "{words}");
        }
    }
}
