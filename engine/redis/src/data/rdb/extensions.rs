//! The types of values that RESTORE does not take: those of Redis after 8.8, of its candidates, and of forks.
//!
//! Forks give the same numbers to different types, so the version of the data selects the meaning.

use std::collections::HashMap;
use std::io::Read;

use super::input::Input;
use super::packed::{Packed, Packing};
use super::values::{self, deadline};
use super::{Element, RdbError, Sink, codes, roaring};
use crate::base::limits::STRING_BYTES_MAX;

/// The time from which Dragonfly counts the deadlines of fields and members, in seconds since 1970.
const DRAGONFLY_EPOCH: u64 = 1_675_209_600;

/// Why a set or sorted set cannot be stored if one of its members expires.
pub const MEMBER_DEADLINE: &str = "a member with a time to live";

/// The servers that share one numbering of types and records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Family {
    /// Redis up to 7.2, and KeyDB and Dragonfly, which add their numbers to those versions.
    Early,
    Redis,
    Valkey,
}

impl Family {
    pub(super) fn of(version: u16) -> Family {
        match version {
            ..codes::VERSION_FIELD_DEADLINES => Family::Early,
            codes::VERSION_FIELD_DEADLINES..codes::VERSION_VALKEY => Family::Redis,
            codes::VERSION_VALKEY.. => Family::Valkey,
        }
    }
}

/// How a value is laid out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Layout {
    /// A type that RESTORE takes, by its number.
    Common(u8),
    /// A hash of a candidate of Redis 7.4, with a deadline before each field.
    CandidateHash,
    /// A candidate's hash, stored as a listpack.
    CandidatePackedHash,
    /// A hash whose field names stand apart from its values.
    TemplateHash(Names, Values),
    /// A string as a compressed bitmap.
    Bitmap,
    /// A set with a deadline before each member.
    TimedSet,
    /// A listpack with a deadline behind each member.
    TimedPackedSet,
    /// A hash of Dragonfly, with a deadline behind each value.
    DragonflyHash,
    /// A set of Dragonfly, with a deadline behind each member.
    DragonflySet,
    // The remaining types cannot be stored.
    Module,
    Array,
    PathHash,
    Json,
    CronJob,
    /// A named type whose end cannot be found.
    Opaque(&'static str),
}

/// Where the field names of a [`Layout::TemplateHash`] are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Names {
    Inline,
    /// In an earlier record of the file.
    Template,
}

/// How the values of a [`Layout::TemplateHash`] are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Values {
    /// In one listpack, behind the number of the template.
    Packed,
    Strings,
}

/// The field names of a file's templates, by number.
pub(super) type Templates = HashMap<u64, Vec<Vec<u8>>>;

impl Layout {
    /// The layout of a type. `None`: the number is unknown.
    pub(super) fn of(family: Family, code: u8) -> Option<Layout> {
        Some(match (family, code) {
            (_, codes::MODULE) => Layout::Module,
            (Family::Redis, 22) => Layout::CandidateHash,
            (Family::Redis, 23) => Layout::CandidatePackedHash,
            (Family::Redis, codes::ARRAY) => Layout::Array,
            (Family::Redis, 29) => Layout::TemplateHash(Names::Inline, Values::Packed),
            (Family::Redis, 30) => Layout::TemplateHash(Names::Template, Values::Packed),
            (Family::Redis, 31) => Layout::TemplateHash(Names::Inline, Values::Strings),
            (Family::Redis, 32) => Layout::TemplateHash(Names::Template, Values::Strings),
            (Family::Redis, 33) => Layout::Bitmap,
            (Family::Redis, 34) => Layout::TimedPackedSet,
            (Family::Redis, 35) => Layout::TimedSet,
            (Family::Valkey, 23) => Layout::PathHash,
            (Family::Early, 30) => Layout::Json,
            (Family::Early, 31) => Layout::DragonflyHash,
            (Family::Early, 32) => Layout::DragonflySet,
            (Family::Early, 33..=37) => Layout::Opaque("a probabilistic filter or sketch of Dragonfly"),
            (Family::Early, 64) => Layout::CronJob,
            (_, 0..=6 | 9..=22) | (Family::Early | Family::Redis, 24..=27) => Layout::Common(code),
            _ => return None,
        })
    }

    /// Hands the elements of a value to `sink`.
    ///
    /// It reads past a value that cannot be stored, and returns the reason. The elements that `sink` got are
    /// then not the value.
    pub(super) fn read<E: From<RdbError>>(
        self,
        input: &mut Input<impl Read>,
        templates: &Templates,
        sink: &mut Sink<'_, E>,
    ) -> Result<Option<RdbError>, E> {
        input.skips_long_strings = true;
        match self {
            Layout::Common(code) => values::read(input, code, sink)?,
            Layout::CandidateHash => (0..input.number()?).try_for_each(|_| {
                let at = Some(input.number()?).filter(|at| *at != 0).map(deadline);
                sink(Element::Field(&input.string()?, &input.string()?, at))
            })?,
            Layout::CandidatePackedHash => {
                values::unpack(input, Packing::Listpack, codes::HASH_TTLS_LISTPACK, sink)?;
            }
            Layout::TemplateHash(names, values) => template_hash(input, (names, values), templates, sink)?,
            Layout::Bitmap => sink(Element::String(&bitmap(input)?))?,
            Layout::TimedSet | Layout::TimedPackedSet | Layout::DragonflySet => {
                self.timed_set(input, sink)?
            }
            Layout::DragonflyHash => (0..input.number()?).try_for_each(|_| {
                let (field, value) = (input.string()?, input.string()?);
                sink(Element::Field(&field, &value, dragonfly_time(input)?.map(deadline)))
            })?,
            Layout::Module => {
                let name = input.module_name()?;
                skip_module_fields(input)?;
                input.skip_value(&format!("the module type {name}"));
            }
            Layout::Array => skip_array(input).map(|()| input.skip_value("an array"))?,
            Layout::PathHash => skip_path_hash(input).map(|()| input.skip_value("a path hash of Valkey"))?,
            Layout::Json => input.string().map(|_| input.skip_value("a JSON value of Dragonfly"))?,
            Layout::CronJob => skip_cron_job(input).map(|()| input.skip_value("a cron job of KeyDB"))?,
            Layout::Opaque(what) => return Err(RdbError::Unsupported(what.to_owned()).into()),
        }
        input.skips_long_strings = false;
        Ok(input.skipped.take())
    }

    /// Reads a set whose members may have deadlines. It can be stored only if none has one.
    fn timed_set<E: From<RdbError>>(
        self,
        input: &mut Input<impl Read>,
        sink: &mut Sink<'_, E>,
    ) -> Result<(), E> {
        let mut has_deadline = false;
        if self != Layout::DragonflySet {
            input.time()?; // the earliest deadline
        }
        if self == Layout::TimedPackedSet {
            let bytes = input.string()?;
            if input.skipped.is_some() {
                return Ok(());
            }
            let mut packed = Packed::open(Packing::Listpack, &bytes)?;
            while packed.has_more() {
                sink(Element::Member(&packed.text()?))?;
                has_deadline |= packed.integer()? != 0;
            }
        } else {
            for _ in 0..input.number()? {
                has_deadline |= self == Layout::TimedSet && input.number()? != 0;
                sink(Element::Member(&input.string()?))?;
                has_deadline |= self == Layout::DragonflySet && dragonfly_time(input)?.is_some();
            }
        }
        if has_deadline {
            input.skip_value(MEMBER_DEADLINE);
        }
        Ok(())
    }
}

/// Reads a count and that many strings.
pub(super) fn strings(input: &mut Input<impl Read>) -> Result<Vec<Vec<u8>>, RdbError> {
    (0..input.number()?).map(|_| input.string()).collect()
}

/// Reads the items of a listpack. One that is skipped for its length has none.
fn packed_strings(input: &mut Input<impl Read>) -> Result<Vec<Vec<u8>>, RdbError> {
    let (bytes, mut items) = (input.string()?, Vec::new());
    if input.skipped.is_none() {
        let mut packed = Packed::open(Packing::Listpack, &bytes)?;
        while packed.has_more() {
            items.push(packed.text()?.into_owned());
        }
    }
    Ok(items)
}

fn integer<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn template_hash<E: From<RdbError>>(
    input: &mut Input<impl Read>,
    (names, values): (Names, Values),
    templates: &Templates,
    sink: &mut Sink<'_, E>,
) -> Result<(), E> {
    let inline = match names {
        Names::Template => None,
        Names::Inline => Some(match input.number()? {
            0 => packed_strings(input)?,
            1 => strings(input)?,
            _ => return Err(RdbError::Damaged("a hash has an unknown form of field names").into()),
        }),
    };
    let template = |number: Option<u64>| {
        let fields = inline.as_ref().or_else(|| templates.get(&number?));
        fields.ok_or(RdbError::Damaged("a hash names a template that does not exist"))
    };
    if values == Values::Strings {
        let number = (names == Names::Template).then(|| input.number()).transpose()?;
        let mut fields = template(number)?.iter();
        return fields.try_for_each(|field| sink(Element::Field(field, &input.string()?, None)));
    }
    let items = packed_strings(input)?;
    if input.skipped.is_some() {
        return Ok(());
    }
    let fields = template(items.first().and_then(|number| integer(number)))?;
    if items.len() != 1 + fields.len() {
        return Err(RdbError::Damaged("a hash has another number of values than of fields").into());
    }
    fields.iter().zip(&items[1..]).try_for_each(|(field, value)| sink(Element::Field(field, value, None)))
}

/// Reads the length of a string and the offsets of its set bits, and returns the string.
fn bitmap(input: &mut Input<impl Read>) -> Result<Vec<u8>, RdbError> {
    let (len, compressed) = (input.number()?, input.string()?);
    let len = usize::try_from(len).unwrap_or(usize::MAX);
    if len > STRING_BYTES_MAX || input.skipped.is_some() {
        input.skip_value(&format!("a bitmap of more than {} MiB", STRING_BYTES_MAX >> 20));
        return Ok(Vec::new());
    }
    roaring::expand(&compressed, len).ok_or(RdbError::Damaged("a compressed bitmap is malformed"))
}

/// Reads a deadline of Dragonfly, in milliseconds since 1970. It is stored as a string, and -1 is none.
fn dragonfly_time(input: &mut Input<impl Read>) -> Result<Option<u64>, RdbError> {
    let seconds: i64 = integer(&input.string()?).ok_or(RdbError::Damaged("a deadline is not a number"))?;
    Ok(u64::try_from(seconds).ok().map(|seconds| (seconds + DRAGONFLY_EPOCH).saturating_mul(1000)))
}

/// Skips an array of Redis 8.8: a count, an optional cursor, and each element behind its index and its kind.
fn skip_array(input: &mut Input<impl Read>) -> Result<(), RdbError> {
    let (count, has_cursor) = (input.number()?, input.number()? != 0);
    input.skip_numbers(has_cursor.into())?;
    (0..count).try_for_each(|_| match (input.number()?, input.number()?) {
        (_, 0 | 3) => input.string().map(drop),
        (_, 1 | 2) => input.bytes(8).map(drop),
        _ => Err(RdbError::Damaged("an array has an unknown kind of element")),
    })
}

/// Skips a count of paths, each with a count of fields and values.
fn skip_path_hash(input: &mut Input<impl Read>) -> Result<(), RdbError> {
    (0..input.number()?).try_for_each(|_| {
        input.string()?;
        (0..input.number()?).try_for_each(|_| input.string().and_then(|_| input.string()).map(drop))
    })
}

/// Skips a script, its start and interval, its keys and its arguments.
fn skip_cron_job(input: &mut Input<impl Read>) -> Result<(), RdbError> {
    input.string()?;
    input.bytes(16)?;
    strings(input).and_then(|_| strings(input)).map(drop)
}

/// Skips a module's data, in which each field says its type.
pub(super) fn skip_module_fields(input: &mut Input<impl Read>) -> Result<(), RdbError> {
    loop {
        match input.number()? {
            0 => return Ok(()),
            1 | 2 => input.skip_numbers(1)?,
            3 => drop(input.bytes(4)?),
            4 => drop(input.bytes(8)?),
            5 => drop(input.string()?),
            _ => return Err(RdbError::Damaged("a module's data has an unknown field")),
        }
    }
}

/// Skips the data that modules have attached to a key: a count, and the fields of each class behind its id.
pub(super) fn skip_key_metadata(input: &mut Input<impl Read>) -> Result<(), RdbError> {
    (0..input.number()?).try_for_each(|_| input.bytes(4).and_then(|_| skip_module_fields(input)))
}
