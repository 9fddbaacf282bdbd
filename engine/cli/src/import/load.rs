//! Reads the keys and libraries of RDB data.

use std::io::Read;

use redis::rdb::{Element, File, Key, MEMBER_DEADLINE, RdbError, Record};

use super::sink::Sink;
use super::unsupported::named;
use crate::process::streams;
use tool::terminal::exit::{Exit, Failure};

/// Says where a failure has happened.
pub(super) fn at(place: String, failure: impl Into<Failure>) -> Failure {
    let Failure { exit, error } = failure.into();
    let exit = match error.downcast_ref() {
        Some(RdbError::Io(error)) => streams::exit_of(error),
        _ => exit,
    };
    Failure { exit, error: error.context(place) }
}

/// Names the key in a failure of its value.
pub(super) fn at_key(key: &[u8], failure: Failure) -> Failure {
    if failure.error.is::<RdbError>() { at(named(key), failure) } else { failure }
}

pub(super) fn number(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Reads the snapshot of a server. Returns the database in which its replication stream begins.
pub(super) fn load_snapshot(name: &str, source: impl Read, sink: &mut Sink<'_, '_>) -> Result<u64, Failure> {
    let mut file = File::open(source).map_err(|error| at(name.to_owned(), error))?;
    records(name, &mut file, sink)
}

/// Reads the RDB data at the front of a file.
pub(super) fn load_file(name: &str, source: impl Read, sink: &mut Sink<'_, '_>) -> Result<(), Failure> {
    let mut file = File::open(source).map_err(|error| at(name.to_owned(), error))?;
    let Err(failure) = records(name, &mut file, sink) else { return Ok(()) };
    let offset = file.offset();
    match failure.error.downcast_ref() {
        Some(RdbError::Damaged(why)) if failure.exit == Exit::Corruption && file.is_intact() => {
            Err(Failure::failed(format!(
                "{name} has the right checksum, so it is as its server wrote it, but its form before byte \
                 {offset} is not supported: {why}"
            )))
        }
        _ => Err(failure),
    }
}

fn records(name: &str, file: &mut File<impl Read>, sink: &mut Sink<'_, '_>) -> Result<u64, Failure> {
    let mut loader = Loader::default();
    let mut read = || {
        while let Some(record) = file.record()? {
            loader.take(record, file, sink)?;
        }
        Ok::<_, Failure>(loader.stream_db)
    };
    read().map_err(|failure| at(format!("{name} at byte {}", file.offset()), failure))
}

/// What the records so far mean for the later ones.
#[derive(Default)]
struct Loader {
    stream_db: u64,
    /// The last key, if it was added.
    last: Option<Key>,
    /// Whether that key is a hash.
    is_hash: bool,
    /// The field or member of that key whose deadline KeyDB gives next.
    member: Option<Vec<u8>>,
    is_of_dragonfly: bool,
    has_named_metadata: bool,
}

impl Loader {
    fn take(
        &mut self,
        record: Record,
        file: &mut File<impl Read>,
        sink: &mut Sink<'_, '_>,
    ) -> Result<(), Failure> {
        match record {
            Record::Key(key) => {
                let before = sink.summary.keys;
                let added = sink.add_value((key.db, &key.name), key.expires_ms, |take| {
                    file.value(&key, &mut |element| {
                        self.is_hash = matches!(element, Element::Field(..));
                        take(element)
                    })
                });
                added.map_err(|failure| at_key(&key.name, failure))?;
                self.last = (sink.summary.keys > before).then_some(key);
            }
            Record::Library(code) => sink.add_library(&code)?,
            Record::Property(name, value) => self.property(&name, value, sink)?,
            Record::Module(name) => eprintln!("ringraft: the data of the module {name} is left out"),
            Record::KeyMetadata if std::mem::replace(&mut self.has_named_metadata, true) => {}
            Record::KeyMetadata => eprintln!("ringraft: what modules have attached to keys is left out"),
        }
        Ok(())
    }

    fn property(&mut self, name: &[u8], value: Vec<u8>, sink: &mut Sink<'_, '_>) -> Result<(), Failure> {
        match name {
            b"repl-stream-db" => self.stream_db = number(&value).unwrap_or(0),
            b"aof-base" if value == b"1" && !sink.holds_deadlines => {
                return Err(super::source::only_a_part("this"));
            }
            b"aof-preamble" if value == b"1" => sink.holds_deadlines = true,
            b"df-ver" => self.is_of_dragonfly = true,
            b"shard-id" | b"shard-count" if self.is_of_dragonfly => {
                return Err(Failure::usage(
                    "this is one file of a snapshot in Dragonfly's own format, and lacks the keys of the others: \
                     have Dragonfly write one file with SAVE RDB",
                ));
            }
            b"keydb-subexpire-key" => self.member = Some(value),
            b"keydb-subexpire-when" => {
                let Some((key, member)) = self.last.as_ref().zip(self.member.take()) else { return Ok(()) };
                if !self.is_hash {
                    let why = RdbError::Unsupported(MEMBER_DEADLINE.to_owned());
                    return sink.take_back(key.db, &key.name, &why.to_string());
                }
                // A time before 1970 has passed.
                sink.expire_field(key.db, &key.name, &member, number(&value).unwrap_or(0))?;
            }
            _ => {}
        }
        Ok(())
    }
}
