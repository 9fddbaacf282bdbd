//! [Packs](net::pack), and what values add to them.

pub use net::pack::*;

/// Puts other bytes in the place of some.
pub(crate) fn replace(bytes: &mut Vec<u8>, range: std::ops::Range<usize>, with: &[u8]) {
    let (old_len, behind) = (bytes.len(), range.start + with.len());
    let new_len = old_len - range.len() + with.len();
    bytes.resize(old_len.max(new_len), 0);
    bytes.copy_within(range.end..old_len, behind);
    bytes[range.start..behind].copy_from_slice(with);
    bytes.truncate(new_len);
}

/// A copy with room for a small element more.
#[inline]
pub(crate) fn editable(bytes: &[u8]) -> Vec<u8> {
    if bytes.is_empty() {
        return Vec::new();
    }
    let mut copy = Vec::with_capacity(bytes.len() + 64);
    copy.extend_from_slice(bytes);
    copy
}

/// The next number as a database.
pub(crate) fn take_db(pack: &mut Pack<'_>) -> Option<u8> {
    pack.number().filter(|db| *db < super::limits::DATABASES)
}
