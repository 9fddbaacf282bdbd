//! When keys expire: by the time of the group's log, in milliseconds since 1970.

use std::num::NonZeroU64;

use net::resp::{parse_integer, reply};

use crate::NOT_AN_INTEGER;
use crate::base::errors::Stop;
use crate::base::events::Class;
use crate::data::keyspace::Keyspace;
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{Edits, Light};

const fn sets(name: &'static str, since: &'static str, summary: &'static str) -> Row {
    super::on_key(name, -3, "write fast", "RW update")
        .hints("@keyspace", "")
        .short()
        .about("generic", since, summary)
}

const fn tells(name: &'static str, tips: &'static str, since: &'static str, summary: &'static str) -> Row {
    super::on_key(name, 2, "readonly fast", "RO access")
        .hints("@keyspace", tips)
        .short()
        .about("generic", since, summary)
}

pub(super) const ROWS: &[Row] = &[
    sets("expire", "1.0.0", "Has a key expire after seconds")
        .work(33, Edits, |job| expire(job, Unit::Seconds)),
    sets("expireat", "1.2.0", "Has a key expire at a time in seconds since 1970")
        .work(34, Edits, |job| expire(job, Unit::SecondsSince1970)),
    tells("expiretime", "", "7.0.0", "When a key expires, in seconds since 1970")
        .work(35, Light, |job| tell(job, Unit::SecondsSince1970)),
    super::on_key("persist", 2, "write fast", "RW update")
        .hints("@keyspace", "")
        .about("generic", "2.2.0", "Has a key never expire")
        .short()
        .brief_up_to(1)
        .no_op(super::no_ops::persist)
        .work(38, Edits, persist),
    sets("pexpire", "2.6.0", "Has a key expire after milliseconds")
        .work(39, Edits, |job| expire(job, Unit::Milliseconds)),
    sets("pexpireat", "2.6.0", "Has a key expire at a time in milliseconds since 1970").work(
        40,
        Edits,
        |job| expire(job, Unit::MillisecondsSince1970),
    ),
    tells("pexpiretime", "", "7.0.0", "When a key expires, in milliseconds since 1970").work(
        41,
        Light,
        |job| tell(job, Unit::MillisecondsSince1970),
    ),
    tells("pttl", "nondeterministic_output", "2.6.0", "Milliseconds until a key expires").work(
        42,
        Light,
        |job| tell(job, Unit::Milliseconds),
    ),
    tells("ttl", "nondeterministic_output", "1.0.0", "Seconds until a key expires")
        .work(48, Light, |job| tell(job, Unit::Seconds)),
];

/// What the number means that comes with an expiry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unit {
    Seconds,
    Milliseconds,
    SecondsSince1970,
    MillisecondsSince1970,
}

/// A time that was asked for, in milliseconds: from now on, or since 1970.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AskedTime {
    ms: i64,
    is_relative: bool,
}

impl Unit {
    /// That of an option of SET and GETEX.
    pub(crate) fn of_option(option: &[u8]) -> Option<Unit> {
        let units = [
            ("EX", Unit::Seconds),
            ("PX", Unit::Milliseconds),
            ("EXAT", Unit::SecondsSince1970),
            ("PXAT", Unit::MillisecondsSince1970),
        ];
        units.iter().find(|(name, _)| option.eq_ignore_ascii_case(name.as_bytes())).map(|(_, unit)| *unit)
    }

    /// Its length in milliseconds.
    pub(super) fn ms(self) -> u16 {
        if matches!(self, Unit::Seconds | Unit::SecondsSince1970) { 1000 } else { 1 }
    }

    fn is_relative(self) -> bool {
        matches!(self, Unit::Seconds | Unit::Milliseconds)
    }

    /// The milliseconds that a client is told of a deadline: from `start_ms` on, or since 1970.
    pub(super) fn shown_ms(self, keys: &dyn Keyspace, at: NonZeroU64, start_ms: u64) -> u64 {
        if self.is_relative() { at.get().saturating_sub(start_ms) } else { keys.to_wall_ms(at.get()) }
    }

    /// The time that a number asks for.
    pub(super) fn time(self, number: &[u8], job: &Job<'_>) -> Result<AskedTime, Stop> {
        let number = parse_integer(number).ok_or(NOT_AN_INTEGER)?;
        let ms = number.checked_mul(self.ms().into()).ok_or_else(|| invalid(job.name))?;
        let rounding_ms = if self.is_relative() && ms > 0 { job.dialect().rounding_ms() } else { 0 };
        Ok(AskedTime { ms: ms.saturating_add(rounding_ms.into()), is_relative: self.is_relative() })
    }

    /// The time that a number asks for, where it must lie ahead, or at least after 1970.
    pub(crate) fn positive(self, number: &[u8], job: &Job<'_>) -> Result<AskedTime, Stop> {
        self.time(number, job).and_then(|time| if time.ms > 0 { Ok(time) } else { Err(invalid(job.name)) })
    }
}

pub(super) fn invalid(name: &str) -> Stop {
    format!("ERR invalid expire time in '{name}' command").into()
}

impl AskedTime {
    /// The same as a time of the group.
    pub(crate) fn in_group(self, keys: &dyn Keyspace, name: &str) -> Result<NonZeroU64, Stop> {
        let now = if self.is_relative { i64::try_from(keys.now_ms()).unwrap_or(i64::MAX) } else { 0 };
        let at = self.ms.checked_add(now).ok_or_else(|| invalid(name))?;
        // Whatever was before 1970 has passed.
        let at = u64::try_from(at).map_or(0, |at| if self.is_relative { at } else { keys.to_group_ms(at) });
        Ok(NonZeroU64::new(at).unwrap_or(NonZeroU64::MIN))
    }
}

/// Sets when a key expires; one whose time has passed is deleted.
pub(crate) fn deadline(keys: &mut (impl Keyspace + ?Sized), (db, key): (u8, &[u8]), at: Option<NonZeroU64>) {
    if at.is_some_and(|at| at.get() <= keys.now_ms()) {
        keys.delete(db, key);
    } else if at.or_else(|| keys.expires(db, key)?).is_some() && keys.expire(db, key, at) {
        keys.notify(Class::Generic, if at.is_some() { "expire" } else { "persist" }, db, key);
    }
}

/// The conditions of EXPIRE.
#[derive(Default)]
pub(super) struct Conditions {
    never: bool,
    ever: bool,
    later: bool,
    earlier: bool,
}

impl Conditions {
    pub(super) fn parse(options: &[&[u8]]) -> Result<Conditions, Stop> {
        let mut asked = Conditions::default();
        for option in options {
            match option.to_ascii_uppercase().as_slice() {
                b"NX" => asked.never = true,
                b"XX" => asked.ever = true,
                b"GT" => asked.later = true,
                b"LT" => asked.earlier = true,
                _ => return Err(format!("ERR Unsupported option {}", String::from_utf8_lossy(option)).into()),
            }
        }
        if asked.never && (asked.ever || asked.later || asked.earlier) {
            return Err("ERR NX and XX, GT or LT options at the same time are not compatible".into());
        }
        if asked.later && asked.earlier {
            return Err("ERR GT and LT options at the same time are not compatible".into());
        }
        Ok(asked)
    }

    pub(super) fn hold(&self, before: Option<NonZeroU64>, at: NonZeroU64) -> bool {
        match before {
            None => !self.ever && !self.later,
            Some(before) => !self.never && (!self.later || at > before) && (!self.earlier || at < before),
        }
    }
}

fn expire(job: &mut Job<'_>, unit: Unit) -> Result<(), Stop> {
    let (db, key, name) = (job.db, job.key(1)?, job.name);
    let conditions = Conditions::parse(&job.args[3..])?;
    let asked = unit.time(job.args[2], job)?;
    let (keys, out) = job.write()?;
    let at = asked.in_group(keys, name)?;
    let is_set = keys.expires(db, key).is_some_and(|before| conditions.hold(before, at));
    if is_set {
        deadline(keys, (db, key), Some(at));
    }
    reply::integer(out, is_set.into());
    Ok(())
}

fn persist(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    let (keys, out) = job.write()?;
    let is_set = keys.expires(db, key).flatten().is_some();
    if is_set {
        deadline(keys, (db, key), None);
    }
    reply::integer(out, is_set.into());
    Ok(())
}

fn tell(job: &mut Job<'_>, unit: Unit) -> Result<(), Stop> {
    let (db, key, start_ms) = (job.db, job.key(1)?, job.ttl_start_ms());
    let (keys, out) = job.read()?;
    let answer = match keys.expires(db, key) {
        None => -2,
        Some(None) => -1,
        Some(Some(at)) => {
            let time = unit.shown_ms(keys, at, start_ms).saturating_add((unit.ms() / 2).into())
                / u64::from(unit.ms());
            i64::try_from(time).unwrap_or(i64::MAX)
        }
    };
    reply::integer(out, answer);
    Ok(())
}
