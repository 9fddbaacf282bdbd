//! Reads an RDB file from front to back.

use std::io::Read;

use super::input::Input;
use super::{RdbError, Sink, codes, values};

/// Files have a checksum from this version on.
const VERSION_WITH_CHECKSUM: u16 = 5;

/// An RDB file. No byte behind its end is read, so a replication stream may follow it.
pub struct File<R> {
    input: Input<R>,
    version: u16,
    db: u64,
}

/// What a file holds.
#[derive(PartialEq, Eq, Debug)]
pub enum Record {
    /// A key. [`File::value`] must be called next.
    Key(Key),
    /// The code of a function library.
    Library(Vec<u8>),
    /// A property of the file: name and value.
    Property(Vec<u8>, Vec<u8>),
    /// The name of a module whose data outside of keys was skipped.
    Module(String),
}

/// A key of a file.
#[derive(PartialEq, Eq, Debug)]
pub struct Key {
    /// Its database.
    pub db: u64,
    /// Its name.
    pub name: Vec<u8>,
    /// When it expires, in milliseconds since 1970.
    pub expires_ms: Option<u64>,
    code: u8,
}

impl<R: Read> File<R> {
    /// Reads the header. Any version is accepted, because an unknown type or record is refused where it appears.
    pub fn open(source: R) -> Result<File<R>, RdbError> {
        let mut input =
            Input::new(source).with_checksum().with_strings_up_to(crate::base::limits::STRING_BYTES_MAX);
        let header: [u8; 9] = input.array()?;
        let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
        Ok(File {
            input,
            version: version.ok_or(RdbError::Damaged("it does not begin as an RDB file does"))?,
            db: 0,
        })
    }

    /// How many bytes were read.
    pub fn offset(&self) -> u64 {
        self.input.offset()
    }

    /// The next record. `None`: the file has ended, and its checksum is right.
    pub fn record(&mut self) -> Result<Option<Record>, RdbError> {
        let (input, mut expires_ms) = (&mut self.input, None);
        loop {
            match input.byte()? {
                code @ ..codes::FIRST_RECORD => {
                    return Ok(Some(Record::Key(Key {
                        db: self.db,
                        name: input.string()?,
                        expires_ms,
                        code,
                    })));
                }
                codes::LIBRARY => return Ok(Some(Record::Library(input.string()?))),
                codes::PROPERTY => return Ok(Some(Record::Property(input.string()?, input.string()?))),
                codes::MODULE_DATA => return self.skip_module().map(|name| Some(Record::Module(name))),
                codes::END => return self.verify().map(|()| None),
                codes::DATABASE => self.db = input.number()?,
                codes::EXPIRES_MS => expires_ms = Some(input.time()?),
                codes::EXPIRES_SECONDS => {
                    expires_ms = Some(u64::from(u32::from_le_bytes(input.array()?)) * 1000)
                }
                codes::FREQUENCY => drop(input.byte()?),
                codes::IDLE_TIME => input.skip_numbers(1)?,
                codes::DATABASE_SIZES => input.skip_numbers(2)?,
                codes::SLOT_SIZES => input.skip_numbers(3)?,
                code => {
                    return Err(RdbError::Unsupported(format!(
                        "record {code} of RDB version {}",
                        self.version
                    )));
                }
            }
        }
    }

    /// Hands the elements of the key that was just read to `sink`.
    pub fn value<E: From<RdbError>>(&mut self, key: &Key, sink: &mut Sink<'_, E>) -> Result<(), E> {
        values::read(&mut self.input, key.code, sink)
    }

    /// Hands the key's elements to `sink`.
    ///
    /// It reads past a value that cannot be stored, if its end can be found. It then returns the reason, and the
    /// elements that `sink` got are not the value.
    pub fn value_or_skip<E: From<RdbError>>(
        &mut self,
        key: &Key,
        sink: &mut Sink<'_, E>,
    ) -> Result<Option<RdbError>, E> {
        self.input.skips_long_strings = true;
        let kind = match key.code {
            codes::MODULE => Some(format!("the module type {}", self.skip_module()?)),
            codes::ARRAY => self.skip_array().map(|()| Some("an array".to_owned()))?,
            _ => self.value(key, sink).map(|()| None)?,
        };
        self.input.skips_long_strings = false;
        Ok(kind.map(RdbError::Unsupported).or(self.input.skipped.take()))
    }

    /// Skips an array of Redis 8.8: a count, an optional cursor, and each element behind its index and its kind.
    fn skip_array(&mut self) -> Result<(), RdbError> {
        let (count, has_cursor) = (self.input.number()?, self.input.number()? != 0);
        self.input.skip_numbers(has_cursor.into())?;
        (0..count).try_for_each(|_| match (self.input.number()?, self.input.number()?) {
            (_, 0 | 3) => self.input.string().map(drop),
            (_, 1 | 2) => self.input.bytes(8).map(drop),
            _ => Err(RdbError::Damaged("an array has an unknown kind of element")),
        })
    }

    /// Skips a module's data, in which each field says its type. Returns the module's name.
    fn skip_module(&mut self) -> Result<String, RdbError> {
        let name = self.input.module_name()?;
        loop {
            match self.input.number()? {
                0 => return Ok(name),
                1 | 2 => self.input.skip_numbers(1)?,
                3 => drop(self.input.bytes(4)?),
                4 => drop(self.input.bytes(8)?),
                5 => drop(self.input.string()?),
                _ => return Err(RdbError::Damaged("a module's data has an unknown field")),
            }
        }
    }

    fn verify(&mut self) -> Result<(), RdbError> {
        // With `rdbchecksum no` Redis writes 0.
        let accepted = [0, self.input.checksum()];
        if self.version >= VERSION_WITH_CHECKSUM
            && !accepted.contains(&u64::from_le_bytes(self.input.array()?))
        {
            return Err(RdbError::Damaged("the checksum is wrong"));
        }
        Ok(())
    }
}
