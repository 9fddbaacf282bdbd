//! Writes RDB files, and payloads of any size, as a stream.
//!
//! A value begins with its type and its count, so a large one is encoded twice: once to learn those, and once to be written.

use std::io::Write;

use super::encoder::Flavour;
use super::{Encoder, Format, RdbError, Sink, codes, output, payload};

/// The encoded elements that are kept in memory.
const BODY_BYTES_MAX: usize = 1 << 20;
/// The type, the version and the checksum of a payload.
const FRAME_BYTES: usize = 11;

/// Hands the elements of one value to a sink, the same ones at each call.
pub type Elements<'e, E> = dyn Fn(&mut Sink<'_, E>) -> Result<(), E> + 'e;

/// An output, with the checksum of the bytes written.
struct Summed<W> {
    out: W,
    digest: crc::Digest<'static, u64, crc::Table<16>>,
}

impl<W: Write> Summed<W> {
    fn new(out: W) -> Summed<W> {
        Summed { out, digest: codes::CHECKSUM.digest() }
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), RdbError> {
        self.digest.update(bytes);
        self.out.write_all(bytes).map_err(RdbError::Io)
    }

    fn finish(mut self, last: &[u8]) -> Result<(), RdbError> {
        self.put(last)?;
        self.out.write_all(&self.digest.finalize().to_le_bytes()).map_err(RdbError::Io)
    }
}

/// A value that is ready to be written.
pub struct Encoded<'e, E> {
    code: u8,
    encoder: Encoder,
    /// The elements of a value whose body was too large to be kept.
    large: Option<&'e Elements<'e, E>>,
}

impl<'e, E: From<RdbError>> Encoded<'e, E> {
    /// Goes through the elements once. `None`: there are none.
    pub fn new(format: Format, elements: &'e Elements<'e, E>) -> Result<Option<Self>, E> {
        let (mut encoder, mut large) = (Encoder::new(format), None);
        elements(&mut |element| {
            if encoder.body.len() > BODY_BYTES_MAX {
                encoder.body.clear();
                large = Some(elements);
            }
            encoder.add(element);
            Ok(())
        })?;
        Ok(encoder.code().map(|code| Encoded { code, encoder, large }))
    }

    fn each_piece(&self, mut put: impl FnMut(&[u8]) -> Result<(), RdbError>) -> Result<(), E> {
        put(&self.encoder.head())?;
        if let Some(elements) = self.large {
            let mut encoder = self.encoder.restarted();
            elements(&mut |element| {
                encoder.add(element);
                put(&encoder.body)?;
                encoder.body.clear();
                Ok(())
            })?;
        } else {
            put(&self.encoder.body)?;
        }
        Ok(put(&self.encoder.tail())?)
    }

    /// Whether some element [is disputed](super::Element::is_disputed).
    pub fn is_disputed(&self) -> bool {
        self.encoder.is_disputed
    }

    /// The length of its payload.
    pub fn payload_bytes(&self) -> Result<usize, E> {
        let mut bytes = FRAME_BYTES;
        self.each_piece(|piece| {
            bytes += piece.len();
            Ok(())
        })?;
        Ok(bytes)
    }

    /// Writes it as a payload for RESTORE.
    pub fn write_payload(&self, out: impl Write) -> Result<(), E> {
        let mut out = Summed::new(out);
        out.put(&[self.code])?;
        self.each_piece(|piece| out.put(piece))?;
        Ok(out.finish(&payload::version_of(Some(self.code)).to_le_bytes())?)
    }
}

/// An RDB file that is being written. Databases may come in any order, and more than once.
pub struct FileWriter<W> {
    out: Summed<W>,
    db: Option<u8>,
    record: Vec<u8>,
}

impl<W: Write> FileWriter<W> {
    /// Writes the header.
    pub fn new(out: W, format: Format) -> Result<FileWriter<W>, RdbError> {
        let header = match format.flavour {
            Flavour::Redis => format!("REDIS{:04}", codes::VERSION_FIELD_DEADLINES),
            Flavour::Valkey => format!("VALKEY{:03}", codes::VERSION_VALKEY),
            Flavour::Redis70 => format!("REDIS{:04}", codes::VERSION),
        };
        let mut out = Summed::new(out);
        out.put(header.as_bytes())?;
        Ok(FileWriter { out, db: None, record: Vec::new() })
    }

    /// Writes the code of a function library.
    pub fn library(&mut self, code: &[u8]) -> Result<(), RdbError> {
        let mut record = vec![codes::LIBRARY];
        output::string(&mut record, code);
        self.out.put(&record)
    }

    /// Writes a key whose value was encoded for the file's format.
    pub fn key<E: From<RdbError>>(
        &mut self,
        (db, key): (u8, &[u8]),
        expires_ms: Option<u64>,
        value: &Encoded<'_, E>,
    ) -> Result<(), E> {
        self.record.clear();
        if self.db.replace(db) != Some(db) {
            self.record.push(codes::DATABASE);
            output::number(&mut self.record, db.into());
        }
        if let Some(at) = expires_ms {
            self.record.push(codes::EXPIRES_MS);
            self.record.extend(at.to_le_bytes());
        }
        self.record.push(value.code);
        output::string(&mut self.record, key);
        self.out.put(&self.record)?;
        value.each_piece(|piece| self.out.put(piece))
    }

    /// Writes the end and the checksum, without which no server loads the file.
    pub fn finish(self) -> Result<(), RdbError> {
        self.out.finish(&[codes::END])
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use super::*;
    use crate::data::rdb::Element;

    #[test]
    fn a_large_hash_whose_last_field_expires_is_written_as_if_it_were_kept() {
        let fields = |sink: &mut Sink<'_, RdbError>| {
            (0..=300_u64).try_for_each(|at| {
                sink(Element::Field(&at.to_le_bytes(), &[7; 9000], NonZeroU64::new(at / 300)))
            })
        };
        for format in [Flavour::Redis, Flavour::Valkey, Flavour::Redis70]
            .map(|flavour| Format { flavour, ..Format::default() })
        {
            let (mut whole, mut written) = (Encoder::new(format), Vec::new());
            fields(&mut |element| {
                whole.add(element);
                Ok(())
            })
            .unwrap();
            let value = Encoded::new(format, &fields).unwrap().unwrap();
            value.write_payload(&mut written).unwrap();
            assert!(value.encoder.body.len() < BODY_BYTES_MAX && written == whole.payload(), "{format:?}");
            assert_eq!(value.payload_bytes().unwrap(), written.len());
        }
    }
}
