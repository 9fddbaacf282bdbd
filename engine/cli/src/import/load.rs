//! Writes the keys and libraries of RDB data into a cluster.

use std::io::Read;

use redis::rdb::{File, Key, RdbError, Rebuild, Record};
use redis::{DATABASES, KEY_BYTES_MAX};

use super::{Summary, deadlines};
use crate::process::progress::Amount;
use crate::restore::replayer::{Replayer, unix_ms};
use tool::terminal::exit::Failure;

/// Says where a failure has happened.
pub(super) fn at(place: String, failure: impl Into<Failure>) -> Failure {
    let Failure { exit, error } = failure.into();
    Failure { exit, error: error.context(place) }
}

/// The database of a number, if the cluster has it.
pub(super) fn database(number: u64) -> Result<u8, Failure> {
    let missing = || Failure::failed(format!("database {number} is not supported: there are {DATABASES}"));
    u8::try_from(number).ok().filter(|db| *db < DATABASES).ok_or_else(missing)
}

pub(super) fn number(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// The role of RDB data in an import.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The RDB data is the whole dataset, unless its properties say otherwise.
    Whole,
    /// Changes will follow, so [no key may expire](deadlines).
    Base,
}

pub(super) struct Loader<'l, 't> {
    /// `None`: the data is only checked.
    pub(super) target: Option<&'l mut Replayer<'t>>,
    pub(super) summary: &'l mut Summary,
    pub(super) amount: Amount,
    pub(super) role: Role,
}

impl Loader<'_, '_> {
    /// Reads the data to its end. Returns the database in which a following replication stream begins.
    pub(super) fn load(&mut self, name: &str, source: impl Read) -> Result<u64, Failure> {
        let mut file = File::open(source).map_err(|error| at(name.to_owned(), error))?;
        let outcome = self.records(&mut file);
        self.amount.clear();
        outcome.map_err(|failure| at(format!("{name} at byte {}", file.offset()), failure))
    }

    fn records(&mut self, file: &mut File<impl Read>) -> Result<u64, Failure> {
        let (mut stream_db, mut shown) = (0, 0);
        while let Some(record) = file.record()? {
            match record {
                Record::Key(key) => {
                    self.key(file, &key).map_err(|failure| match failure.error.is::<RdbError>() {
                        true => at(
                            format!("key \"{}\"", key.name[..key.name.len().min(256)].escape_ascii()),
                            failure,
                        ),
                        false => failure,
                    })?
                }
                Record::Library(code) => {
                    self.summary.libraries += 1;
                    self.target.as_mut().map_or(Ok(()), |target| target.add_library(&code))?;
                }
                Record::Property(name, value) if name == b"repl-stream-db" => {
                    stream_db = number(&value).unwrap_or(0)
                }
                Record::Property(name, value) if self.role == Role::Whole && value == b"1" => match &name[..]
                {
                    b"aof-base" => return Err(super::source::only_a_part("this")),
                    b"aof-preamble" => self.role = Role::Base,
                    _ => {}
                },
                Record::Property(..) => {}
                Record::Module(name) => {
                    self.amount.say(&format!("ringraft: the data of the module {name} is left out"))
                }
            }
            self.amount.done(file.offset() - std::mem::replace(&mut shown, file.offset()));
        }
        Ok(stream_db)
    }

    fn key(&mut self, file: &mut File<impl Read>, key: &Key) -> Result<(), Failure> {
        let expires_ms =
            key.expires_ms.map(|at| if self.role == Role::Base { deadlines::held(at, 1) } else { at });
        if expires_ms.is_some_and(|at| at <= unix_ms()) {
            self.summary.expired += 1;
            return file.value(key, &mut |_| Ok(()));
        }
        if key.name.len() > KEY_BYTES_MAX {
            return Err(RdbError::Unsupported(format!("a key of more than {KEY_BYTES_MAX} bytes")).into());
        }
        let db = database(key.db)?;
        self.summary.keys += 1;
        let Some(target) = &mut self.target else {
            return Ok(file.value(key, &mut |element| element.check())?);
        };
        let mut rebuild = Rebuild::new(&key.name, |command| target.add(db, &key.name, command));
        file.value(key, &mut |element| {
            element.check()?;
            rebuild.add(element)
        })?;
        rebuild.finish(expires_ms)
    }
}
