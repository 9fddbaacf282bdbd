//! SCRIPT and EVAL on a group's leader.

use std::rc::Rc;

use net::resp::reply;

use super::Act;
use crate::base::sha::name_of;
use crate::commands::scripting::{DROP, NO_SCRIPT, STORE, STORED, Script};
use crate::data::keyspace::Keyspace;
use crate::data::scripts::Origin;
use crate::scripts::Source;

/// A shorter text costs too little to be worth storing when it comes again by EVAL.
const REUSED_BYTES_MIN: usize = 512;

impl Act<'_, '_> {
    /// SCRIPT.
    pub(super) fn script(&mut self, args: &[&[u8]], out: &mut Vec<u8>) -> Result<(), String> {
        let (script, is_stored) = Script::parse_sent(args).ok_or("ERR syntax error")?;
        self.leader.scripts.follow(self.keys.scripts());
        match script {
            Script::Load(text) => {
                let sha = crate::base::sha::sha_of(text);
                let is_new = is_stored && !matches!(self.keys.scripts().get(&sha), Some((Origin::Loaded, _)));
                if is_new {
                    self.keys.scripts().check_room(Origin::Loaded, text)?;
                }
                self.leader.scripts.keep(text, &self.leader.budget)?;
                if is_new && !runtime::mutant!("scripts.load_stays_with_leader") {
                    self.write_own(&[b"script", STORE, &[Origin::Loaded as u8], text]);
                }
                reply::bulk(out, &sha);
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

    /// EVAL and its like.
    pub(super) fn eval(&mut self, db: u8, args: &[&[u8]], out: &mut Vec<u8>) -> Result<(), String> {
        let is_by_name = args[0].starts_with(b"evalsha");
        let source = self.source(args[1], is_by_name)?;
        let is_reused = source.has_run.replace(true) && source.text().len() >= REUSED_BYTES_MIN;
        if (is_by_name || is_reused) && self.keys.scripts().get(&source.sha).is_none() {
            self.reused.insert(source.sha, Rc::clone(&source));
        }
        let mut scripts = std::mem::take(&mut self.leader.scripts);
        let answer =
            self.run(db, args, &source.sha, source.flags, |run, host| scripts.run(&source, run, host));
        self.leader.scripts = scripts;
        answer.map(|answer| out.extend(answer))
    }

    /// The script of a name or of a text.
    fn source(&mut self, given: &[u8], is_name: bool) -> Result<Rc<Source>, String> {
        let (scripts, stored) = (&mut self.leader.scripts, self.keys.scripts());
        scripts.follow(stored);
        if !is_name {
            return scripts.keep(given, &self.leader.budget);
        }
        let sha = name_of(given).ok_or(NO_SCRIPT)?;
        match scripts.find(&sha) {
            Some(source) => Ok(source),
            None => scripts.keep(stored.get(&sha).ok_or(NO_SCRIPT)?.1, &self.leader.budget),
        }
    }

    /// Stores the scripts that this request has used again, where there is room. Only a request with an entry of its own does, so
    /// that one that reads stays a read.
    pub(super) fn store_reused(&mut self) {
        if self.refused.is_some() || STORED.allowed_at(self.leader.tuning.level).is_err() {
            return;
        }
        for (sha, source) in std::mem::take(&mut self.reused) {
            let fits = (1..raft::COMMAND_BYTES_MAX / 2).contains(&self.writes.bytes());
            let stored = self.keys.scripts();
            if fits && stored.get(&sha).is_none() && stored.check_room(Origin::Reused, source.text()).is_ok()
            {
                self.write_own(&[b"script", STORE, &[Origin::Reused as u8], source.text()]);
            }
        }
    }
}
