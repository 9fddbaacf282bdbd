//! How a group's leader decides SCRIPT and EVAL.

use std::rc::Rc;

use net::resp::reply;

use super::{DROP, NO_SCRIPT, Script, keys_and_args};
use crate::base::args::is;
use crate::base::errors::NOT_BUSY;
use crate::base::limits::refusal_in;
use crate::base::sha::{Sha, name_of, sha_of};
use crate::data::keyspace::Keyspace;
use crate::data::scripts::Origin;
use crate::exec::deciding::{Caller, Decision, STORE};
use crate::exec::scripts::{Flags, Host, Run, Source};

/// A shorter text costs too little to be worth storing when it comes again by EVAL.
const REUSED_BYTES_MIN: usize = 512;

impl Decision<'_, '_> {
    /// SCRIPT.
    pub(super) fn script(&mut self, args: &[&[u8]], out: &mut Vec<u8>) -> Result<(), String> {
        // Only a MULTI brings a kill here, and no script runs beside that.
        if matches!(args, [name] if is(name, "kill")) {
            return Err(NOT_BUSY.to_owned());
        }
        let (script, is_stored) = Script::parse_sent(args).ok_or("ERR syntax error")?;
        self.leader.scripts.follow(self.keys.scripts());
        match script {
            Script::Load(text) => {
                reply::bulk(out, &self.load_script(text, is_stored.then_some(Origin::Loaded))?)
            }
            Script::Confirm(scripts) => {
                reply::array_header(out, scripts.len());
                for [name, text] in scripts {
                    let is_known = name_of(name).is_some_and(|sha| {
                        self.keys.scripts().get(&sha).is_some()
                            || sha_of(text) == sha && self.load_script(text, Some(Origin::Reused)).is_ok()
                    });
                    reply::integer(out, i64::from(is_known));
                }
            }
            Script::Exists(names) => {
                reply::array_header(out, names.len());
                for sha in names.iter().map(|name| name_of(name)) {
                    // The next leader lacks what this one merely has in its cache.
                    let is_known = sha.is_some_and(|sha| match is_stored {
                        true => self.keys.scripts().get(&sha).is_some(),
                        false => self.leader.scripts.find(&sha).is_some(),
                    });
                    reply::integer(out, i64::from(is_known));
                }
            }
            Script::Show(name) => {
                let source = self.source(name, true).map_err(|_| "NOSCRIPT No matching script.")?;
                reply::bulk(out, source.text());
            }
            Script::Flush => {
                self.leader.scripts.forget();
                self.reused.clear();
                if is_stored || !self.keys.scripts().is_unused() {
                    self.write_own(&[b"script", DROP]);
                }
                reply::ok(out);
            }
        }
        Ok(())
    }

    /// Compiles a script, stores it if it has an `origin`, and returns its name.
    fn load_script(&mut self, text: &[u8], origin: Option<Origin>) -> Result<Sha, String> {
        let sha = sha_of(text);
        let origin = origin.filter(|_| !matches!(self.keys.scripts().get(&sha), Some((Origin::Loaded, _))));
        origin.map_or(Ok(()), |origin| self.keys.scripts().check_room(origin, text))?;
        self.leader.scripts.keep(text, &self.leader.budget)?;
        if let Some(origin) = origin.filter(|_| !runtime::mutant!("scripts.load_stays_with_leader")) {
            self.write_own(&[b"script", STORE, &[origin as u8], text]);
        }
        Ok(sha)
    }

    /// EVAL, EVALSHA and their read-only forms.
    pub(super) fn eval(&mut self, db: u8, args: &[&[u8]], out: &mut Vec<u8>) -> Result<(), String> {
        let is_by_name = args[0].starts_with(b"evalsha");
        let source = self.source(args[1], is_by_name)?;
        let is_reused = source.has_run.replace(true) && source.text().len() >= REUSED_BYTES_MIN;
        if (is_by_name || is_reused) && self.keys.scripts().get(&source.sha).is_none() {
            self.reused.insert(source.sha, Rc::clone(&source));
        }
        let mut scripts = std::mem::take(&mut self.leader.scripts);
        let answer =
            self.run_lua(db, args, &source.sha, source.flags, |run, host| scripts.run(&source, run, host));
        self.leader.scripts = scripts;
        answer.map(|answer| if out.is_empty() { *out = answer } else { out.extend(answer) })
    }

    /// Runs the script or function `name` by `start`, for the command `args`.
    pub(in crate::commands) fn run_lua(
        &mut self,
        db: u8,
        args: &[&[u8]],
        name: &[u8],
        flags: Option<Flags>,
        start: impl FnOnce(&Run<'_>, &mut dyn Host) -> Vec<u8>,
    ) -> Result<Vec<u8>, String> {
        let (keys, rest) = keys_and_args(args)?;
        let is_read_only = args[0].ends_with(b"_ro");
        let may_write = flags.map_or(!is_read_only, |flags| !flags.has("no-writes"));
        if is_read_only && may_write {
            return Err("ERR Can not execute a script with write flag using *_ro command.".to_owned());
        }
        if self.is_out_of_memory && may_write && flags.is_some_and(|flags| !flags.has("allow-oom")) {
            return Err(crate::OUT_OF_MEMORY.to_owned());
        }
        let may_grow = !self.is_out_of_memory || flags.is_some();
        let budget = &Rc::clone(&self.leader.budget);
        let run = Run { keys, args: rest, seed: self.keys.random() ^ self.keys.now_ms(), budget };
        let mut caller = Caller::new(self, db);
        (caller.may_write, caller.may_grow) = (may_write, may_grow);
        let answer = start(&run, &mut caller);
        caller.count_last_error(&answer);
        if self.refused.is_none() {
            self.refused = refusal_in(&answer);
        }
        if let Some(stopped) = budget.stopped() {
            self.refused.get_or_insert_with(|| stopped.words(&format!("script {}", name.escape_ascii())));
        }
        Ok(answer)
    }

    /// The script of a name or of a text.
    fn source(&mut self, given: &[u8], is_name: bool) -> Result<Rc<Source>, String> {
        let (scripts, stored) = (&mut self.leader.scripts, self.keys.scripts());
        scripts.follow(stored);
        if !is_name {
            return scripts.keep(given, &self.leader.budget);
        }
        let sha = name_of(given).ok_or(NO_SCRIPT)?;
        // A coordinator's cache does not follow SCRIPT FLUSH.
        match scripts.find(&sha).filter(|_| !self.is_borrowed || stored.get(&sha).is_some()) {
            Some(source) => Ok(source),
            None => scripts.keep(stored.get(&sha).ok_or(NO_SCRIPT)?.1, &self.leader.budget),
        }
    }
}
