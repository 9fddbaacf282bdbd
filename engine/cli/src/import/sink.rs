//! Where the keys and commands of an import go: into a cluster, or only into the counts of a check.

use std::num::NonZeroU64;

use net::level::Level;
use redis::rdb::{self, Element, RdbError, Rebuild, TrialLibraries};
use redis::{DATABASES, KEY_BYTES_MAX};

use super::{Summary, deadlines};
use crate::restore::replayer::{Replayer, unix_ms};
use crate::restore::{FIELD_DEADLINES, Target};
use net::ranges::Ranges;
use tool::terminal::exit::Failure;

pub(super) struct Sink<'s, 't> {
    pub(super) map: Ranges,
    pub(super) level: Level,
    pub(super) spans_groups: bool,
    /// `None`: the data is only checked.
    pub(super) target: Option<&'s mut Replayer<'t>>,
    pub(super) summary: Summary,
    /// Deadlines are [held](deadlines), since a later command may extend one that has passed by now.
    pub(super) holds_deadlines: bool,
    /// Some field of a hash may have a deadline.
    pub(super) has_field_deadlines: bool,
    /// The source's libraries so far.
    pub(super) libraries: TrialLibraries,
}

/// The database of a number, or why the cluster lacks it.
pub(super) fn database(number: u64) -> Result<u8, String> {
    let missing = || format!("database {number} is not supported: there are {DATABASES}");
    u8::try_from(number).ok().filter(|db| *db < DATABASES).ok_or_else(missing)
}

/// The database of a key, or why the cluster cannot have the key.
fn place(db: u64, key: &[u8]) -> Result<u8, String> {
    if key.len() > KEY_BYTES_MAX {
        return Err(format!("a key of more than {KEY_BYTES_MAX} bytes is not supported"));
    }
    database(db)
}

impl<'s, 't> Sink<'s, 't> {
    pub(super) fn new(
        Target { map, level, spans_groups, .. }: Target,
        target: Option<&'s mut Replayer<'t>>,
        summary: Summary,
    ) -> Self {
        Sink {
            map,
            level,
            spans_groups,
            target,
            summary,
            holds_deadlines: false,
            has_field_deadlines: false,
            libraries: TrialLibraries::default(),
        }
    }

    /// The label of a progress bar.
    pub(super) fn doing(&self) -> &'static str {
        if self.target.is_some() { "imported" } else { "checked" }
    }

    pub(super) fn write(
        &mut self,
        write: impl FnOnce(&mut Replayer<'t>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.target.as_deref_mut().map_or(Ok(()), write)
    }

    /// Adds a command on a key, unless that key is left out.
    pub(super) fn add(&mut self, db: u64, key: &[u8], command: &[&[u8]]) -> Result<(), Failure> {
        match place(db, key) {
            _ if self.summary.unsupported.has(db, key) => Ok(()),
            Ok(db) => self.write(|target| target.add(db, key, command)),
            Err(why) => self.summary.unsupported.add(db, key, &why),
        }
    }

    pub(super) fn add_to_all(&mut self, db: u8, command: &[&[u8]]) -> Result<(), Failure> {
        self.write(|target| target.add_to_all(db, command).and_then(|()| target.flush()))
    }

    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        self.write(Replayer::flush)
    }

    /// Leaves a key out from now on, and removes what was written of it.
    pub(super) fn leave_out(&mut self, db: u64, key: &[u8], why: &str) -> Result<(), Failure> {
        let is_new = !self.summary.unsupported.has(db, key);
        self.summary.unsupported.add(db, key, why)?;
        match place(db, key) {
            Ok(db) if is_new => self.write(|target| target.add(db, key, &[b"DEL", key])),
            _ => Ok(()),
        }
    }

    /// Adds a key whose elements `read` hands out. `read` returns a reason if the value cannot be stored.
    pub(super) fn add_value(
        &mut self,
        (db, key): (u64, &[u8]),
        expires_ms: Option<u64>,
        read: impl FnOnce(&mut rdb::Sink<'_, Failure>) -> Result<Option<RdbError>, Failure>,
    ) -> Result<(), Failure> {
        let expires_ms = expires_ms.map(|at| if self.holds_deadlines { deadlines::held(at, 1) } else { at });
        if expires_ms.is_some_and(|at| at <= unix_ms()) {
            self.summary.expired += 1;
            return read(&mut |_| Ok(())).map(drop);
        }
        let (place, mut refusal) = place(db, key).map_or_else(|why| (0, Some(why)), |db| (db, None));
        let mut rebuild = self
            .target
            .as_deref_mut()
            .map(|target| Rebuild::new(key, move |command| target.add(place, key, command)));
        let skipped = read(&mut |mut element| {
            if let Element::Field(.., Some(at)) = &mut element {
                self.has_field_deadlines = true;
                if let Err(too_low) = FIELD_DEADLINES.allowed_at(self.level) {
                    refusal = Some(too_low.to_string());
                } else if self.holds_deadlines {
                    *at = NonZeroU64::new(deadlines::held_field(at.get(), 1)).unwrap_or(*at);
                }
            }
            if let Err(error) = element.check(redis::Dialect::at(self.level)) {
                refusal = Some(error.to_string());
            }
            rebuild.as_mut().filter(|_| refusal.is_none()).map_or(Ok(()), |rebuild| rebuild.add(element))
        })?;
        if let Some(why) = skipped.map(|error| error.to_string()).or(refusal) {
            return self.leave_out(db, key, &why);
        }
        self.summary.keys += 1;
        rebuild.map_or(Ok(()), |rebuild| rebuild.finish(expires_ms))
    }

    /// Gives a deadline to a field of a hash that was just added.
    pub(super) fn expire_field(
        &mut self,
        db: u64,
        key: &[u8],
        field: &[u8],
        at_ms: u64,
    ) -> Result<(), Failure> {
        if let Err(too_low) = FIELD_DEADLINES.allowed_at(self.level) {
            return self.take_back(db, key, &too_low.to_string());
        }
        self.has_field_deadlines = true;
        let at_ms = if self.holds_deadlines { deadlines::held_field(at_ms, 1) } else { at_ms };
        let at_ms = at_ms.min(redis::FIELD_DEADLINE_MS_MAX).to_string();
        self.add(db, key, &[b"HPEXPIREAT", key, at_ms.as_bytes(), b"FIELDS", b"1", field])
    }

    /// Leaves out a key that was just added.
    pub(super) fn take_back(&mut self, db: u64, key: &[u8], why: &str) -> Result<(), Failure> {
        self.summary.keys -= u64::from(!self.summary.unsupported.has(db, key));
        self.leave_out(db, key, why)
    }

    /// Ends the writes: see [`Replayer::finish`].
    pub(super) fn finish(&mut self, outcome: Result<(), Failure>) -> Result<(), Failure> {
        match &mut self.target {
            Some(target) => target.finish(outcome),
            None => outcome.and_then(|()| self.summary.unsupported.verdict()),
        }
    }

    /// Moves the held deadlines back.
    pub(super) fn release_deadlines(&mut self) -> Result<(), Failure> {
        if let Some(target) = &mut self.target {
            let of_fields = self.has_field_deadlines && FIELD_DEADLINES.allowed_at(self.level).is_ok();
            self.summary.deadlines = deadlines::release(target, of_fields)?;
        }
        Ok(())
    }
}
