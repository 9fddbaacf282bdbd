//! Writes and reads the little-endian fields of a message.

use super::address::{Address, HOST_BYTES_MAX};
use super::error::{HandshakeError, HandshakeFault};

/// Writes little-endian fields, one behind the other.
pub(crate) struct Writer<'a>(pub(crate) &'a mut Vec<u8>);

impl Writer<'_> {
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    pub(crate) fn u16(&mut self, value: u16) {
        self.bytes(&value.to_le_bytes());
    }

    pub(crate) fn u32(&mut self, value: u32) {
        self.bytes(&value.to_le_bytes());
    }

    pub(crate) fn u64(&mut self, value: u64) {
        self.bytes(&value.to_le_bytes());
    }

    /// A 16-bit length, then the text.
    pub(crate) fn text(&mut self, text: &str) {
        self.u16(u16::try_from(text.len()).expect("texts in messages are bounded"));
        self.bytes(text.as_bytes());
    }

    pub(crate) fn address(&mut self, address: &Address) {
        self.u16(address.port());
        self.text(address.host());
    }
}

/// Reads what a [`Writer`] wrote. Every error names the field and its position.
pub(crate) struct Fields<'a> {
    rest: &'a [u8],
    at: usize,
    field_at: usize,
}

impl<'a> Fields<'a> {
    /// Reads `bytes`. Errors count positions as if the first byte were at `at`.
    pub(crate) fn new(bytes: &'a [u8], at: usize) -> Fields<'a> {
        Fields { rest: bytes, at, field_at: at }
    }

    /// The error for an invalid value in the field that was read last.
    pub(crate) fn wrong(&self, field: &'static str) -> HandshakeError {
        HandshakeError { at: self.field_at, fault: HandshakeFault::Value(field) }
    }

    pub(crate) fn slice(&mut self, field: &'static str, bytes: usize) -> Result<&'a [u8], HandshakeError> {
        self.field_at = self.at;
        let Some((taken, rest)) = self.rest.split_at_checked(bytes) else {
            return Err(HandshakeError { at: self.at, fault: HandshakeFault::Short(field) });
        };
        self.rest = rest;
        self.at += bytes;
        Ok(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], HandshakeError> {
        let bytes = self.slice(field, N)?;
        Ok(bytes.try_into().expect("a slice of N bytes is an array of N"))
    }

    pub(crate) fn u16(&mut self, field: &'static str) -> Result<u16, HandshakeError> {
        self.array(field).map(u16::from_le_bytes)
    }

    pub(crate) fn u32(&mut self, field: &'static str) -> Result<u32, HandshakeError> {
        self.array(field).map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self, field: &'static str) -> Result<u64, HandshakeError> {
        self.array(field).map(u64::from_le_bytes)
    }

    pub(crate) fn text(&mut self, field: &'static str, bytes_max: usize) -> Result<&'a str, HandshakeError> {
        let bytes = usize::from(self.u16(field)?);
        if bytes > bytes_max {
            return Err(self.wrong(field));
        }
        let bytes = self.slice(field, bytes)?;
        std::str::from_utf8(bytes).map_err(|_| self.wrong(field))
    }

    pub(crate) fn address(&mut self, field: &'static str) -> Result<Address, HandshakeError> {
        let port = self.u16(field)?;
        let host = self.text(field, HOST_BYTES_MAX)?;
        Address::new(host, port).map_err(|_| self.wrong(field))
    }

    /// Checks that only padding, fewer than 16 zeros, follows the last field.
    pub(crate) fn finish(self) -> Result<(), HandshakeError> {
        if self.rest.len() < 16 && self.rest.iter().all(|&byte| byte == 0) {
            Ok(())
        } else {
            Err(HandshakeError { at: self.at, fault: HandshakeFault::Trailing })
        }
    }
}
