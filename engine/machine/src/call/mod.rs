//! What passes between a handle and a replica. FORMAT.md has the bytes.

pub mod changes;
pub mod completion;
mod fallback;
pub(crate) mod fit;
mod outcome;
#[doc(hidden)]
pub mod reading;
pub mod reply;
pub mod request;
#[doc(hidden)]
pub mod token_floor;

pub use fallback::Fallback;
pub use outcome::Outcome;

/// The answer of a call through the library.
pub type CallAnswer = (Outcome, Vec<u8>);

/// Takes `N` bytes from the front.
pub fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

/// Appends bytes behind their length.
#[inline]
pub fn put_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// Takes what [`put_sized`] wrote from the front.
#[inline]
pub fn take_sized<'b>(bytes: &mut &'b [u8]) -> Option<&'b [u8]> {
    let len = u32::from_le_bytes(take(bytes)?);
    bytes.split_off(..len as usize)
}
