//! The names of scripts.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

/// A script's name: the SHA-1 of its text, in hexadecimal digits.
pub(crate) type Sha = [u8; 40];

/// The name of a text.
pub(crate) fn sha_of(text: &[u8]) -> Sha {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut sha = [0; 40];
    for (two, byte) in sha.as_chunks_mut().0.iter_mut().zip(digest(&SHA1_FOR_LEGACY_USE_ONLY, text).as_ref())
    {
        *two = [DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]];
    }
    sha
}

/// The name that a client has given, in either case. `None`: no script has such a name.
pub(crate) fn name_of(given: &[u8]) -> Option<Sha> {
    Sha::try_from(given).ok().map(|sha| sha.map(|digit| digit.to_ascii_lowercase()))
}
