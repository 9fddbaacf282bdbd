//! How a group's leader decides FUNCTION and FCALL.

use std::rc::Rc;

use net::resp::{Proto, reply};

use super::STORE;
use crate::base::args::is;
use crate::data::keyspace::Keyspace;
use crate::data::rdb::Payload;
use crate::exec::deciding::Decision;
use crate::exec::scripts::libraries::{Declared, Libraries, split_header};

impl Decision<'_, '_> {
    /// FCALL and FCALL_RO.
    pub(super) fn fcall(&mut self, db: u8, args: &[&[u8]], out: &mut Vec<u8>) -> Result<(), String> {
        let libraries = self.leader.functions.libraries(self.keys.libraries())?;
        let (library, Declared { name, flags, .. }) =
            libraries.function(args[1]).ok_or("ERR Function not found")?;
        let mut functions = std::mem::take(&mut self.leader.functions);
        let answer =
            self.run_lua(db, args, name, Some(*flags), |run, host| functions.run(library, name, run, host));
        // Its local variables may hold what a run without effect has seen.
        if !self.leader.unconfirmed.contains(&library.name) {
            self.leader.unconfirmed.push(library.name.clone());
        }
        self.leader.functions = functions;
        answer.map(|answer| out.extend(answer))
    }

    /// FUNCTION.
    pub(in crate::commands) fn function(&mut self, args: &[&[u8]], out: &mut Vec<u8>) -> Result<(), String> {
        let libraries = self.leader.functions.libraries(self.keys.libraries())?;
        match (&args[1].to_ascii_lowercase()[..], &args[2..]) {
            (b"list", options) => list(&libraries, options, out)?,
            (b"stats", []) => stats(&libraries, out),
            (b"kill", []) => return Err(crate::base::errors::NOT_BUSY.to_owned()),
            (b"dump", []) => {
                reply::bulk(out, &Payload::of_libraries(libraries.all().map(|library| &library.code[..])))
            }
            (b"load", [options @ .., code]) => reply::bulk(out, &self.load(&libraries, options, code)?),
            (b"restore", [payload, policy @ ..]) if policy.len() < 2 => {
                self.restore(&libraries, payload, policy.first().copied().unwrap_or(b"append"))?;
                reply::ok(out);
            }
            (b"delete", [name]) => {
                let mut left = Libraries::clone(&libraries);
                left.remove(name).ok_or("ERR Library not found")?;
                self.store(&left)?;
                reply::ok(out);
            }
            (b"flush", [mode]) if !is(mode, "sync") && !is(mode, "async") => {
                return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".to_owned());
            }
            (b"flush", [] | [_]) => {
                self.store(&Libraries::default())?;
                reply::ok(out);
            }
            _ => {
                let name = args[1].escape_ascii();
                return Err(format!(
                    "ERR unknown subcommand or wrong number of arguments for '{name}'. Try FUNCTION HELP."
                ));
            }
        }
        Ok(())
    }

    /// FUNCTION LOAD: answers the library's name.
    fn load(&mut self, old: &Libraries, options: &[&[u8]], code: &[u8]) -> Result<Vec<u8>, String> {
        if let Some(unknown) = options.iter().find(|option| !is(option, "replace")) {
            return Err(format!("ERR Unknown option given: {}", String::from_utf8_lossy(unknown)));
        }
        let (name, _) = split_header(code)?;
        if options.is_empty() && old.get(&name).is_some() {
            return Err(format!("ERR Library '{}' already exists", name.escape_ascii()));
        }
        let new = self.leader.functions.examine([Ok(code.to_vec())], &self.leader.budget)?;
        self.join(old.clone(), &new, true).map(|()| name)
    }

    fn restore(&mut self, old: &Libraries, payload: &[u8], policy: &[u8]) -> Result<(), String> {
        if !["append", "replace", "flush"].iter().any(|known| is(policy, known)) {
            return Err(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.".to_owned()
            );
        }
        let new = self.leader.functions.examine(Payload::open(payload)?.libraries(), &self.leader.budget)?;
        let kept = if is(policy, "flush") { Libraries::default() } else { old.clone() };
        self.join(kept, &new, is(policy, "replace"))
    }

    /// Stores `all` with `new` added, or nothing.
    fn join(&mut self, mut all: Libraries, new: &Libraries, replaces: bool) -> Result<(), String> {
        if replaces {
            new.all().for_each(|library| drop(all.remove(&library.name)));
        }
        new.all().try_for_each(|library| all.add(Rc::clone(library)))?;
        self.store(&all)?;
        new.all().for_each(|library| self.leader.functions.reset(&library.name));
        Ok(())
    }

    fn store(&mut self, libraries: &Libraries) -> Result<(), String> {
        let bytes = libraries.encode()?;
        // Many clients load their library at each start.
        if bytes[..] != self.keys.libraries()[..] {
            self.write_own(&[b"function", STORE, &bytes]);
        }
        Ok(())
    }
}

fn texts(out: &mut Vec<u8>, texts: &[&[u8]]) {
    texts.iter().for_each(|text| reply::bulk(out, text));
}

fn list(libraries: &Libraries, mut options: &[&[u8]], out: &mut Vec<u8>) -> Result<(), String> {
    let (mut with_code, mut pattern) = (false, None);
    while let Some(option) = options.split_off_first() {
        if is(option, "withcode") && !with_code {
            with_code = true;
        } else if is(option, "libraryname") && pattern.is_none() {
            pattern = Some(
                options
                    .split_off_first()
                    .ok_or("ERR library name argument was not given")?
                    .to_ascii_lowercase(),
            );
        } else {
            return Err(format!("ERR Unknown argument {}", String::from_utf8_lossy(option)));
        }
    }
    let pattern = pattern.as_deref().unwrap_or(b"*");
    let listed = libraries
        .all()
        .filter(|library| crate::base::glob::matches(pattern, &library.name.to_ascii_lowercase()));
    reply::array_header(out, listed.clone().count());
    for library in listed {
        reply::map_header(out, 3 + usize::from(with_code), Proto::Resp3);
        texts(out, &[b"library_name", &library.name, b"engine", b"LUA", b"functions"]);
        reply::array_header(out, library.functions.len());
        for Declared { name, description, flags } in &library.functions {
            reply::map_header(out, 3, Proto::Resp3);
            texts(out, &[b"name", name, b"description"]);
            crate::base::answer::value(description.as_deref(), out);
            reply::bulk(out, b"flags");
            reply::set_header(out, flags.names().count(), Proto::Resp3);
            flags.names().for_each(|flag| reply::simple(out, flag));
        }
        if with_code {
            texts(out, &[b"library_code", &library.code]);
        }
    }
    Ok(())
}

fn stats(libraries: &Libraries, out: &mut Vec<u8>) {
    reply::map_header(out, 2, Proto::Resp3);
    reply::bulk(out, b"running_script");
    reply::null(out, Proto::Resp2);
    reply::bulk(out, b"engines");
    reply::map_header(out, 1, Proto::Resp3);
    reply::bulk(out, b"LUA");
    reply::map_header(out, 2, Proto::Resp3);
    reply::bulk(out, b"libraries_count");
    crate::base::answer::count(out, libraries.all().len());
    reply::bulk(out, b"functions_count");
    crate::base::answer::count(out, libraries.all().map(|library| library.functions.len()).sum());
}
