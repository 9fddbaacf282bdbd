//! Reads the keys and libraries of RDB data.

use std::io::Read;

use redis::rdb::{File, RdbError, Record};

use super::sink::Sink;
use super::unsupported::named;
use crate::process::streams;
use tool::terminal::exit::Failure;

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

/// Reads the data to its end. Returns the database in which a following replication stream begins.
pub(super) fn load(name: &str, source: impl Read, sink: &mut Sink<'_, '_>) -> Result<u64, Failure> {
    let mut file = File::open(source).map_err(|error| at(name.to_owned(), error))?;
    records(&mut file, sink).map_err(|failure| at(format!("{name} at byte {}", file.offset()), failure))
}

fn records(file: &mut File<impl Read>, sink: &mut Sink<'_, '_>) -> Result<u64, Failure> {
    let mut stream_db = 0;
    while let Some(record) = file.record()? {
        match record {
            Record::Key(key) => sink
                .add_value((key.db, &key.name), key.expires_ms, |take| file.value_or_skip(&key, take))
                .map_err(|failure| at_key(&key.name, failure))?,
            Record::Library(code) => sink.add_library(&code)?,
            Record::Property(name, value) if name == b"repl-stream-db" => {
                stream_db = number(&value).unwrap_or(0)
            }
            Record::Property(name, value) if !sink.holds_deadlines && value == b"1" => match &name[..] {
                b"aof-base" => return Err(super::source::only_a_part("this")),
                b"aof-preamble" => sink.holds_deadlines = true,
                _ => {}
            },
            Record::Property(..) => {}
            Record::Module(name) => eprintln!("ringraft: the data of the module {name} is left out"),
        }
    }
    Ok(stream_db)
}
