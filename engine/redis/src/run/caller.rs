//! The commands that a script calls.

use net::resp::reply;

use super::Act;
use crate::activity::Denied;
use crate::channels::Broadcast;
use crate::command::{Call, List};
use crate::commands::keys::database;
use crate::keyspace::Keyspace;
use crate::scripts::Host;
use crate::slot::key_slot;
use crate::table::{Row, find};
use crate::work::check;

/// A script that calls commands.
pub(super) struct Caller<'c, 'a, 'k> {
    pub(super) act: &'c mut Act<'a, 'k>,
    /// The database that it has chosen.
    pub(super) db: u8,
    pub(super) may_write: bool,
    /// False while memory is full and it has not written: a script is not stopped half way.
    pub(super) may_grow: bool,
    /// Its first denial is told to all nodes, for ACL LOG.
    pub(super) was_denied: bool,
}

const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";

impl Host for Caller<'_, '_, '_> {
    fn call(&mut self, args: &[&[u8]]) -> (Vec<u8>, u64) {
        let mut out = Vec::new();
        if let Err(words) = self.try_call(args, &mut out) {
            reply::error(&mut out, format_args!("{words}"));
        }
        (out, self.act.keys.take_work())
    }

    fn permits(&self, args: &[&[u8]]) -> bool {
        self.act.user.as_ref().is_none_or(|user| user.permits(args))
    }
}

impl Caller<'_, '_, '_> {
    fn try_call(&mut self, args: &[&[u8]], out: &mut Vec<u8>) -> Result<(), String> {
        if let Some(words) = &self.act.refused {
            return Err(words.clone());
        }
        let row = find(args[0]).ok_or("ERR Unknown Redis command called from script")?;
        let sub = args.get(1).and_then(|name| row.subcommand(name));
        let called: &Row = sub.unwrap_or(row);
        if !called.takes(args.len()) {
            return Err("ERR Wrong number of args calling Redis command from script".into());
        }
        if called.has("noscript") || row.is_led && !row.has("pubsub") {
            return Err(NOT_ALLOWED.into());
        }
        self.check_rights(called, args)?;
        if (called.writes() || row.is_led) && !self.may_write {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }
        if !self.may_grow && called.has("denyoom") {
            return Err(crate::OUT_OF_MEMORY.into());
        }
        self.may_grow |= called.writes();
        let Some((number, work)) = row.work else { return Ok(self.call_without_keys(row.name, args, out)?) };
        if matches!(row.name, "xread" | "xreadgroup") && asks_to_block(&args[1..]) {
            return Err(format!(
                "ERR {} command is not allowed with BLOCK option from scripts",
                args[0].escape_ascii()
            ));
        }
        if row.is_led {
            self.act.publish(row.name, args, out);
            return Ok(());
        }
        check(row.name, work, args)?;
        let slots = self.act.keys.slots();
        if called.keys.of(args).any(|key| !slots.contains(&key_slot(key))) {
            return Err(
                "ERR Script attempted to access a key of another group: name all keys behind the script"
                    .into(),
            );
        }
        let call = Call { time_ms: 0, writes: true, db: self.db, number, args: List::slice(&args[1..]) };
        self.act.write(&call, out);
        Ok(())
    }

    fn check_rights(&mut self, row: &Row, args: &[&[u8]]) -> Result<(), String> {
        let Some(user) = &self.act.user else { return Ok(()) };
        let Some(denial) = user.denial(row, args) else { return Ok(()) };
        if !std::mem::replace(&mut self.was_denied, true) {
            let denied = Denied::new(denial.reason.word(), "lua", denial.object, &user.name);
            self.act.published.push(Broadcast::Denied(denied).encode());
        }
        Err(denial.to_script())
    }

    fn call_without_keys(
        &mut self,
        name: &str,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> Result<(), &'static str> {
        match (name, args) {
            ("ping", [_]) => reply::simple(out, "PONG"),
            ("ping" | "echo", [_, text]) => reply::bulk(out, text),
            ("select", [_, db]) => match database(db) {
                Ok(db) => {
                    self.db = db;
                    reply::ok(out);
                }
                Err(_) => return Err("ERR DB index is out of range"),
            },
            ("time", _) => {
                let now_ms = self.act.keys.now_ms();
                reply::array_header(out, 2);
                reply::bulk(out, (now_ms / 1000).to_string().as_bytes());
                reply::bulk(out, (now_ms % 1000 * 1000).to_string().as_bytes());
            }
            _ => return Err(NOT_ALLOWED),
        }
        Ok(())
    }
}

/// Whether XREAD or XREADGROUP has the option BLOCK.
fn asks_to_block(mut options: &[&[u8]]) -> bool {
    while let Some(option) = options.first() {
        let len = match &option.to_ascii_lowercase()[..] {
            b"block" => return true,
            b"noack" => 1,
            b"count" => 2,
            b"group" => 3,
            _ => break,
        };
        options = options.get(len..).unwrap_or_default();
    }
    false
}
