//! The difference between two forms of a value, so that a small change of a long value is a short entry.
//!
//! A patch is a [pack] of edits. Each keeps a number of the old bytes, skips a number of them, and inserts a string.
//! The old bytes behind the last edit stay.

use runtime::pulse;

use crate::base::pack::{self, Pack, put_numbers};

/// Bytes are compared in chunks of this size.
const CHUNK_BYTES: usize = 32;

/// A shorter value is not worth a patch.
pub(super) const VALUE_BYTES_MIN: usize = 4 * CHUNK_BYTES;

/// The patch that makes `new` of `old`. `None`: it would save less than half of `new`.
pub(super) fn between(old: &[u8], new: &[u8]) -> Option<Vec<u8>> {
    pulse::work(new.len() as u64 / 64);
    // An insertion or a removal shifts the bytes behind it, so those are compared from the end.
    let from_end = old.rchunks_exact(CHUNK_BYTES).zip(new.rchunks_exact(CHUNK_BYTES));
    let end_bytes = CHUNK_BYTES * from_end.take_while(|(old, new)| old == new).count();
    let (old, changed) = (&old[..old.len() - end_bytes], &new[..new.len() - end_bytes]);
    let is_same = |at: usize| old.get(at..at + CHUNK_BYTES).is_some_and(|old| changed[at..].starts_with(old));
    let (mut patch, mut at) = (Vec::new(), 0);
    while at < old.len().max(changed.len()) {
        let mut chunks = (at..changed.len()).step_by(CHUNK_BYTES);
        let start = chunks.find(|at| !is_same(*at)).unwrap_or(changed.len());
        let (old_end, end) = chunks.find(|at| is_same(*at)).map_or((old.len(), changed.len()), |at| (at, at));
        put_numbers(&mut patch, [(start - at) as u64, (old_end - start) as u64]);
        (patch.len() + end - start <= new.len() / 2).then(|| pack::put(&mut patch, &changed[start..end]))?;
        at = old_end.max(end);
    }
    Some(patch)
}

/// The bytes that a patch makes of `old`. `None`: it does not fit them.
pub(super) fn apply(mut old: &[u8], patch: &[u8]) -> Option<Vec<u8>> {
    let (mut new, mut edits) = (Vec::with_capacity(old.len() + patch.len()), Pack(patch));
    while !edits.0.is_empty() {
        new.extend_from_slice(old.split_off(..edits.number::<usize>()?)?);
        old.split_off(..edits.number::<usize>()?)?;
        new.extend_from_slice(edits.next()?);
    }
    new.extend_from_slice(old);
    Some(new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_gives_the_new_bytes_and_grows_with_the_change() {
        let mut rng = fastrand::Rng::with_seed(1);
        for round in 0..3000 {
            let (len, most) = (rng.usize(..5000), [0, 1, 255][round % 3]);
            let old = Vec::from_iter((0..len).map(|_| rng.u8(..=most)));
            let (mut new, writes) = (old.clone(), rng.usize(..4).min(len));
            (0..writes).for_each(|_| new[rng.usize(..len)] ^= 1);
            let (at, is_resized) = ([0, len, rng.usize(..=len)][rng.usize(..3)], rng.bool());
            if is_resized {
                new.splice(at..len.min(at + rng.usize(..40)), vec![7; rng.usize(..40)]);
            }
            let patch = between(&old, &new);
            if let Some(patch) = &patch {
                assert_eq!(apply(&old, patch).as_ref(), Some(&new), "{round}");
            }
            if len > 1000 && (writes == 0 || !is_resized || at == len) {
                assert!(patch.is_some_and(|patch| patch.len() < 120 + 40 * writes), "{round}");
            }
        }
    }

    #[test]
    fn a_patch_of_other_bytes_is_refused_and_its_form_is_pinned() {
        assert_eq!(apply(b"abcdef", b"\x01\x02\x01x\x01\x00\x01y").unwrap(), b"axdyef");
        assert_eq!(
            [&b"\x07\x00\x00"[..], b"\x06\x01\x00", b"\x01"].map(|patch| apply(b"abcdef", patch)),
            [None, None, None]
        );
    }
}
