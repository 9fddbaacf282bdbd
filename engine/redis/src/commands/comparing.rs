//! Commands that depend on a key's string or on its digest.

use net::resp::reply;

use super::{READS_FAST, WRITES_FAST};
use crate::base::answer::{count, value};
use crate::base::args::is;
use crate::base::errors::Stop;
use crate::data::keyspace::Parts;
use crate::data::types::StoredString;
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::Edits;

const fn row(name: &'static str, arity: i8, flags: &'static str, key_flags: &'static str) -> Row {
    super::strings::row(name, arity, flags, key_flags).level(3)
}

pub(super) const ROWS: &[Row] = &[
    row("delex", -2, WRITES_FAST, "RW delete variable_flags")
        .since("8.4.0", "Deletes a key if its value or its digest compares as given")
        .narrower_key_flags(|args| (args.len() == 2).then_some("RM delete"))
        .short()
        .work(183, Edits, delete_if),
    row("delifeq", 3, WRITES_FAST, "RM delete")
        .since("9.0.0", "Deletes a key if it has the given value")
        .short()
        .work(184, Edits, |job| {
            let ((db, key), wanted) = (job.key_in(1)?, job.args[2]);
            let (keys, out) = job.write()?;
            let is_equal = keys.string(db, key)?.is_some_and(|string| string.equals(keys, wanted));
            count(out, (is_equal && keys.delete(db, key)).into());
            Ok(())
        }),
    row("digest", 2, READS_FAST, "RO access").since("8.4.0", "The XXH3 hash of a key's value").work(
        185,
        Edits,
        |job| {
            let (db, key) = job.key_in(1)?;
            let (keys, out) = job.read()?;
            value(
                keys.string(db, key)?.map(|string| digest(keys, string)).as_ref().map(String::as_bytes),
                out,
            );
            Ok(())
        },
    ),
];

fn digest(parts: &dyn Parts, string: StoredString<'_>) -> String {
    let mut hasher = xxhash_rust::xxh3::Xxh3::new();
    string.read(parts, 0..string.length(), |window| hasher.update(window));
    format!("{:016x}", hasher.digest())
}

/// One of the options IFEQ, IFNE, IFDEQ and IFDNE.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Comparison {
    of_digest: bool,
    wants_equal: bool,
}

impl Comparison {
    pub(super) fn of_option(option: &[u8]) -> Option<Comparison> {
        let word = ["IFEQ", "IFNE", "IFDEQ", "IFDNE"].into_iter().find(|word| is(option, word))?;
        Some(Comparison { of_digest: word.contains('D'), wants_equal: word.ends_with("EQ") })
    }

    /// Whether it holds between a key's string and the option's argument. A missing key equals nothing.
    pub(super) fn holds(
        self,
        parts: &dyn Parts,
        string: Option<StoredString<'_>>,
        given: &[u8],
    ) -> Result<bool, Stop> {
        let is_equal = match string {
            Some(_) if self.of_digest && given.len() != 16 => {
                return Err("ERR must be exactly 16 hexadecimal characters".into());
            }
            Some(string) if self.of_digest => is(given, &digest(parts, string)),
            string => string.is_some_and(|string| string.equals(parts, given)),
        };
        Ok(is_equal == self.wants_equal)
    }
}

fn delete_if(job: &mut Job<'_>) -> Result<(), Stop> {
    let condition = match job.args[2..] {
        [] => None,
        [option, given] => Some((option, given)),
        _ => return Err(job.wrong_arity()),
    };
    let (db, key) = job.key_in(1)?;
    let (keys, out) = job.write()?;
    let holds = match condition.filter(|_| keys.exists(db, key)) {
        None => true,
        Some((option, given)) => {
            let string =
                keys.get(db, key).ok_or("ERR Key should be of string type if conditions are specified")?;
            let comparison = Comparison::of_option(option);
            comparison.ok_or("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")?.holds(
                keys,
                Some(string),
                given,
            )?
        }
    };
    reply::integer(out, (holds && keys.delete(db, key)).into());
    Ok(())
}
