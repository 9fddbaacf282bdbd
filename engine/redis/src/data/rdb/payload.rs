//! The payloads of DUMP and FUNCTION DUMP: RDB data, a version and a checksum.

use super::extensions::{self, Family, Layout, Templates};
use super::input::Input;
use super::{Encoder, Format, ItemLengths, RdbError, Sink, codes, output, values};
use crate::base::dialect::Dialect;
use crate::base::limits::{STRING_BYTES_MAX, pulsing_slices};

/// The bytes of version and checksum.
pub(super) const SEAL_BYTES: usize = 10;

/// A payload whose checksum is right: its RDB data, and its version.
#[derive(Clone, Copy, Debug)]
pub struct Payload<'a>(&'a [u8], u16);

impl<'a> Payload<'a> {
    /// Checks the checksum. Any version is taken, because an unknown type is refused when the value is read. The error is Redis's reply.
    pub fn open(bytes: &'a [u8]) -> Result<Payload<'a>, &'static str> {
        Payload::open_in(Dialect::Redis8, bytes)
    }

    /// Opens the payload of a call. The older dialect takes only the versions that release 0.2 knew.
    pub(crate) fn open_in(dialect: Dialect, bytes: &'a [u8]) -> Result<Payload<'a>, &'static str> {
        const WRONG: &str = "ERR DUMP payload version or checksum are wrong";
        let (summed, sum) = bytes.split_last_chunk().ok_or(WRONG)?;
        let (body, version) = summed.split_last_chunk().ok_or(WRONG)?;
        let version = u16::from_le_bytes(*version);
        let is_taken = dialect.probed("payload_version").is_8()
            || matches!(version, 0..=codes::VERSION_MAX | codes::VERSION_VALKEY);
        (is_taken && checksum(summed) == u64::from_le_bytes(*sum))
            .then_some(Payload(body, version))
            .ok_or(WRONG)
    }

    /// Whether RESTORE reads its type as [`Payload::any_value`] does.
    pub fn is_restorable(self) -> bool {
        matches!(self.code().and_then(|code| Layout::of(Family::of(self.1), code)), Some(Layout::Common(_)))
    }

    /// Hands the elements of its value to `sink`, whichever server has written it. If the value cannot be
    /// stored, it returns the reason, and the elements that `sink` got are not the value.
    pub fn any_value<E: From<RdbError>>(self, sink: &mut Sink<'_, E>) -> Result<Option<RdbError>, E> {
        let (mut input, family) =
            (Input::new(self.0).with_strings_up_to(STRING_BYTES_MAX), Family::of(self.1));
        let mut code = input.byte()?;
        if (code, family) == (codes::KEY_METADATA, Family::Redis) {
            code = extensions::skip_key_metadata(&mut input).and_then(|()| input.byte())?;
        }
        match Layout::of(family, code) {
            Some(Layout::Opaque(what)) => Ok(Some(RdbError::Unsupported(what.to_owned()))),
            Some(layout) => layout.read(&mut input, &Templates::new(), sink),
            None => Ok(Some(super::file::unknown(code, self.1))),
        }
    }

    /// Whether its value is a hash whose fields may have deadlines.
    pub fn has_field_deadlines(self) -> bool {
        matches!(self.code(), Some(codes::HASH_TTLS | codes::HASH_TTLS_LISTPACK | codes::HASH_TTLS_VALKEY))
    }

    /// Hands the elements of its value to `sink`, as RESTORE reads them.
    pub fn value<E: From<RdbError>>(self, sink: &mut Sink<'_, E>) -> Result<(), E> {
        self.value_within(STRING_BYTES_MAX, sink)
    }

    /// Hands the elements to `sink` up to the first string that is longer than `string_bytes_max`.
    pub(super) fn value_within<E: From<RdbError>>(
        self,
        string_bytes_max: usize,
        sink: &mut Sink<'_, E>,
    ) -> Result<(), E> {
        let mut input = Input::new(self.0).with_strings_up_to(string_bytes_max);
        let code = input.byte()?;
        values::read(&mut input, code, sink)
    }

    /// The same value with [`ItemLengths::Shortest`], if that makes a difference.
    pub(crate) fn with_shortest_lengths(bytes: &[u8]) -> Option<Vec<u8>> {
        let payload = Payload::open(bytes.starts_with(&[codes::STREAM_COUNTERS]).then_some(bytes)?).ok()?;
        let mut encoder = Encoder::new(Format { lengths: ItemLengths::Shortest, ..Format::default() });
        payload
            .value::<RdbError>(&mut |element| {
                encoder.add(element);
                Ok(())
            })
            .ok()?;
        encoder.is_disputed.then(|| encoder.payload())
    }

    /// The number of its value's type.
    pub(super) fn code(self) -> Option<u8> {
        self.0.first().copied()
    }

    /// The code of each of its function libraries, or Redis's error.
    pub fn libraries(self) -> impl Iterator<Item = Result<Vec<u8>, &'static str>> {
        let mut input = Input::new(self.0);
        std::iter::from_fn(move || {
            Some(match input.byte().ok()? {
                codes::LIBRARY => input.string().map_err(|_| "ERR Failed loading library payload"),
                _ => Err("ERR given type is not a function"),
            })
        })
    }

    /// Writes the payload of function libraries.
    pub(crate) fn of_libraries(libraries: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
        let mut body = Vec::new();
        for code in libraries {
            body.push(codes::LIBRARY);
            output::string(&mut body, code);
        }
        seal(body)
    }
}

/// The version of a payload that begins with this type.
pub(super) fn version_of(code: Option<u8>) -> u16 {
    match code {
        Some(codes::STREAM_ACTIVE_TIMES) => codes::VERSION_ACTIVE_TIMES,
        Some(codes::HASH_TTLS) => codes::VERSION_FIELD_DEADLINES,
        Some(codes::HASH_TTLS_VALKEY) => codes::VERSION_VALKEY,
        _ => codes::VERSION,
    }
}

/// Appends version and checksum.
pub(super) fn seal(mut body: Vec<u8>) -> Vec<u8> {
    body.extend(version_of(body.first().copied()).to_le_bytes());
    body.extend(checksum(&body).to_le_bytes());
    body
}

fn checksum(bytes: &[u8]) -> u64 {
    let mut digest = codes::CHECKSUM.digest();
    pulsing_slices(bytes).for_each(|slice| digest.update(slice));
    digest.finalize()
}
