//! The commands that a script calls.

use net::resp::reply;
use smallvec::SmallVec;

use super::{Decision, OUT_OF_REACH};
use crate::base::errors::OUT_OF_MEMORY;
use crate::base::slot::{SLOT_COUNT, key_slot};
use crate::data::keyspace::Keyspace;
use crate::entry::command::{Call, List};
use crate::exec::broadcast::Broadcast;
use crate::exec::calls::Ending;
use crate::exec::operation::{Operation, Operations};
use crate::exec::scripts::Host;
use crate::exec::users::Denied;
use crate::exec::work::check_at;
use crate::spec::{Flag, Mark, Registry, Spec};

/// A script that calls commands.
pub(crate) struct Caller<'c, 'a, 'k> {
    pub(crate) decision: &'c mut Decision<'a, 'k>,
    /// The database that it has chosen.
    pub(crate) db: u8,
    pub(crate) may_write: bool,
    /// False while memory is full and it has not written: a script is not stopped half way.
    pub(crate) may_grow: bool,
    /// Its first denial is told to all nodes, for ACL LOG.
    pub(crate) was_denied: bool,
    /// The error of its last failed call, which is not counted yet.
    pub(crate) last_error: Option<Vec<u8>>,
}

pub(crate) const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";

impl Host for Caller<'_, '_, '_> {
    fn call(&mut self, args: &[&[u8]], out: &mut Vec<u8>) {
        self.decision.has_called = true;
        let rows = Registry::operation_named(args);
        let known = rows.ok_or_else(|| "ERR Unknown Redis command called from script".to_owned());
        let admitted = known.and_then(|(row, called)| self.admit(row, called, args).map(|()| (row, called)));
        let mut ending = if admitted.is_ok() { Ending::Failed } else { Ending::Rejected };
        if let Err(words) = admitted.and_then(|(row, called)| self.carry_out(row, called, args, out)) {
            reply::error(out, format_args!("{words}"));
        }
        if out.starts_with(b"-") {
            self.count_last_error(b"");
            self.last_error = Some(out.clone());
        } else {
            ending = Ending::Done;
        }
        if let Some((_, called)) = rows {
            self.decision.leader.calls.get_or_insert_default().count(called.full_name, 1, 0, ending);
        }
    }

    fn permits(&self, args: &[&[u8]]) -> bool {
        self.decision.user.as_ref().is_none_or(|user| user.permits(args))
    }
}

impl<'c, 'a, 'k> Caller<'c, 'a, 'k> {
    pub(crate) fn new(decision: &'c mut Decision<'a, 'k>, db: u8) -> Self {
        Caller { decision, db, may_write: true, may_grow: true, was_denied: false, last_error: None }
    }

    /// Counts it, unless it is the script's `answer`, which the client's node counts.
    pub(crate) fn count_last_error(&mut self, answer: &[u8]) {
        if let Some(error) =
            self.last_error.take().filter(|error| !answer.starts_with(error.trim_ascii_end()))
        {
            self.decision.leader.calls.get_or_insert_default().count_error(&error);
        }
    }

    /// Says why the script may not call a command, whose subcommand or self is `called`.
    fn admit(&mut self, row: &Operation, called: &Spec, args: &[&[u8]]) -> Result<(), String> {
        if let Some(words) = &self.decision.refused {
            return Err(words.clone());
        }
        if !called.takes(args.len()) {
            return Err("ERR Wrong number of args calling Redis command from script".into());
        }
        if called.has(Flag::NoScript) || row.is_decided() && !row.has(Flag::PubSub) {
            return Err(NOT_ALLOWED.into());
        }
        self.check_rights(called, args)?;
        called.allowed_at(self.decision.leader.tuning.level)?;
        if (called.writes() || row.is_decided()) && !self.may_write {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }
        if !self.may_grow && called.has(Flag::DenyOom) {
            return Err(OUT_OF_MEMORY.into());
        }
        self.may_grow |= called.writes();
        Ok(())
    }

    fn carry_out(
        &mut self,
        row: &Operation,
        called: &Spec,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        self.decision.monitor(self.db, args);
        let Some((number, work)) = row.work else {
            return Ok(row.in_script.ok_or(NOT_ALLOWED)?(self, args, out)?);
        };
        if let Some(decide) = row.decide {
            return decide(self.decision, self.db, args, out);
        }
        check_at(self.decision.leader.tuning.level, row.name, work, args)?;
        if let Some(reach) = self.decision.reach
            && !reach.admits(
                &Call::writing(self.decision.dialect(), self.db, number, List::slice(&args[1..])),
                true,
            )
        {
            return Err(self.decision.refused.insert(OUT_OF_REACH.to_owned()).clone());
        }
        let slots = self.decision.keys.slots();
        if slots != (0..SLOT_COUNT) && called.keys.of(args).any(|key| !slots.contains(&key_slot(key))) {
            return Err(
                "ERR Script attempted to access a key of another group: name all keys behind the script"
                    .into(),
            );
        }
        let existing = row.is(Mark::IgnoresMissingKeys).then(|| self.existing(&args[1..]));
        let args = List::slice(existing.as_deref().unwrap_or(&args[1..]));
        let (start, call) = (out.len(), Call::writing(self.decision.dialect(), self.db, number, args));
        self.decision.write(&call, out);
        if let Some(reach) = self.decision.reach {
            reach.review_reply(&call, out, start);
        }
        Ok(())
    }

    /// The keys of a DEL that exist, or else its first. Job queues name several keys for each that exists, which would fill the entry.
    fn existing<'w>(&self, keys: &[&'w [u8]]) -> SmallVec<&'w [u8], 8> {
        let mut existing = SmallVec::new();
        if keys.len() > 1 {
            self.decision.keys.prefetch(self.db, keys);
            existing
                .extend(keys.iter().copied().filter(|key| self.decision.keys.peek(self.db, key).is_some()));
        }
        if existing.is_empty() { [keys[0]].into() } else { existing }
    }

    fn check_rights(&mut self, row: &Spec, args: &[&[u8]]) -> Result<(), String> {
        let Some(user) = &self.decision.user else { return Ok(()) };
        let Some(denial) = user.denial(row, args) else { return Ok(()) };
        if !std::mem::replace(&mut self.was_denied, true) {
            let denied = Denied::new(denial.reason.word(), "lua", denial.object, &user.name);
            self.decision.published.push(Broadcast::Denied(denied).encode());
        }
        Err(denial.to_script(self.decision.dialect(), &user.name))
    }
}
