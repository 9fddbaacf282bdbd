//! Reads an RDB file from front to back.

use std::io::{self, Read};

use super::extensions::{self, Family, Layout, Templates};
use super::input::Input;
use super::{RdbError, Sink, codes};

/// Files have a checksum from this version on.
const VERSION_WITH_CHECKSUM: u16 = 5;

/// An RDB file. No byte behind its end is read, so a replication stream may follow it.
pub struct File<R> {
    input: Input<Summed<R>>,
    version: u16,
    db: u64,
    /// The deadline of the next key.
    expires_ms: Option<u64>,
    templates: Templates,
}

/// A source with the checksum of the bytes that were read from it.
struct Summed<R> {
    source: R,
    digest: crc::Digest<'static, u64, crc::Table<16>>,
}

impl<R: Read> Read for Summed<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.source.read(bytes).inspect(|len| self.digest.update(&bytes[..*len]))
    }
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
    /// Data that modules have attached to the next key was skipped.
    KeyMetadata,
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
    layout: Layout,
}

/// Whether these first bytes are those of an RDB file, or a part of them.
pub fn begins_as_file(front: &[u8]) -> bool {
    let agrees = |magic: &[u8]| front.iter().zip(magic).all(|(found, wanted)| found == wanted);
    agrees(b"REDIS") || agrees(b"VALKEY")
}

impl<R: Read> File<R> {
    /// Reads the header. Any version is accepted, because an unknown type or record is refused where it appears.
    pub fn open(source: R) -> Result<File<R>, RdbError> {
        let source = Summed { source, digest: codes::CHECKSUM.digest() };
        let mut input = Input::new(source).with_strings_up_to(crate::base::limits::STRING_BYTES_MAX);
        let header: [u8; 9] = input.array()?;
        let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
        Ok(File {
            input,
            version: version.ok_or(RdbError::Damaged("it does not begin as an RDB file does"))?,
            db: 0,
            expires_ms: None,
            templates: Templates::new(),
        })
    }

    /// How many bytes were read.
    pub fn offset(&self) -> u64 {
        self.input.offset()
    }

    /// The next record. `None`: the file has ended, and its checksum is right.
    pub fn record(&mut self) -> Result<Option<Record>, RdbError> {
        let (input, family) = (&mut self.input, Family::of(self.version));
        loop {
            let code = input.byte()?;
            if let Some(layout) = Layout::of(family, code) {
                let (name, expires_ms) = (input.string()?, self.expires_ms.take());
                return Ok(Some(Record::Key(Key { db: self.db, name, expires_ms, layout })));
            }
            match (code, family) {
                (codes::LIBRARY, _) => return Ok(Some(Record::Library(input.string()?))),
                (codes::PROPERTY, _) => return Ok(Some(Record::Property(input.string()?, input.string()?))),
                (codes::MODULE_DATA, _) => {
                    let name = input.module_name()?;
                    return extensions::skip_module_fields(input).map(|()| Some(Record::Module(name)));
                }
                (codes::KEY_METADATA, Family::Redis) => {
                    return extensions::skip_key_metadata(input).map(|()| Some(Record::KeyMetadata));
                }
                (codes::END, _) => return self.verify().map(|()| None),
                (codes::DATABASE, _) => self.db = input.number()?,
                (codes::EXPIRES_MS, _) => self.expires_ms = Some(input.time()?),
                (codes::EXPIRES_SECONDS, _) => {
                    self.expires_ms = Some(u64::from(u32::from_le_bytes(input.array()?)) * 1000)
                }
                (codes::TEMPLATE, Family::Redis) => {
                    self.templates.insert(input.number()?, extensions::strings(input)?);
                }
                (codes::NO_EVICTION, Family::Redis) => {}
                (codes::FREQUENCY, _) => drop(input.byte()?),
                (codes::IDLE_TIME | codes::ENTERPRISE_IDLE_TIME | codes::ENTERPRISE_SLOT, _) => {
                    input.skip_numbers(1)?
                }
                (codes::DATABASE_SIZES, _) => input.skip_numbers(2)?,
                (codes::SLOT_SIZES, _) => input.skip_numbers(3)?,
                (codes::DRAGONFLY_FLAGS, Family::Early) => {
                    if u32::from_le_bytes(input.array()?) & codes::HAS_MEMCACHED_FLAGS != 0 {
                        input.bytes(4)?;
                    }
                }
                _ => return Err(unknown(code, self.version)),
            }
        }
    }

    /// Hands the elements of the key that was just read to `sink`.
    ///
    /// It reads past a value that cannot be stored, if its end can be found. It then returns the reason, and the
    /// elements that `sink` got are not the value.
    pub fn value<E: From<RdbError>>(
        &mut self,
        key: &Key,
        sink: &mut Sink<'_, E>,
    ) -> Result<Option<RdbError>, E> {
        key.layout.read(&mut self.input, &self.templates, sink)
    }

    /// Reads the source to its end, and returns whether that is the checksum of all bytes before it. If so,
    /// an earlier error is no damage: the file is as its server wrote it.
    pub fn is_intact(&mut self) -> bool {
        let source = self.input.source();
        // The checksum of any bytes that are followed by their own checksum is 0.
        io::copy(source, &mut io::sink()).is_ok() && source.digest.clone().finalize() == 0
    }

    fn verify(&mut self) -> Result<(), RdbError> {
        // With `rdbchecksum no` Redis writes 0.
        let accepted = [0, self.input.source().digest.clone().finalize()];
        if self.version >= VERSION_WITH_CHECKSUM
            && !accepted.contains(&u64::from_le_bytes(self.input.array()?))
        {
            return Err(RdbError::Damaged("the checksum is wrong"));
        }
        Ok(())
    }
}

/// The refusal of a number that is no known type or readable record.
pub(super) fn unknown(code: u8, version: u16) -> RdbError {
    RdbError::Unsupported(match (code, Family::of(version)) {
        (codes::CANDIDATE_LIBRARY, _) => "a function library of a candidate of Redis 7.0".to_owned(),
        (codes::VALKEY_SLOT_IMPORT, Family::Valkey) => {
            "a file that was saved while slots migrated".to_owned()
        }
        _ => format!("type or record {code} of RDB version {version}"),
    })
}
