//! Expands a roaring bitmap, in the portable format of 64 bits, into the string that has those bits set.
//!
//! The bitmap is a list of buckets of 2^32 bits, each a list of containers of 2^16 bits. A container holds
//! offsets, runs of offsets, or plain bits.

/// The first number of a bucket without runs, and the lower half of that of a bucket with runs.
const WITHOUT_RUNS: u64 = 12346;
const WITH_RUNS: u64 = 12347;
/// A bucket with runs has an index of its containers only if it has this many.
const INDEXED_MIN: u64 = 4;
/// A container with more set bits than this holds plain bits, unless it holds runs.
const OFFSETS_MAX: u64 = 4096;
const CONTAINER_BYTES: u64 = 8192;

/// The string of `len` bytes. `None`: the bitmap is malformed, or has a bit behind the string's end.
pub(super) fn expand(mut rest: &[u8], len: usize) -> Option<Vec<u8>> {
    let (rest, mut string) = (&mut rest, vec![0; len]);
    for _ in 0..number(rest, 8)? {
        let bucket = number(rest, 4)? << 32;
        let (count, mut has_runs) = match number(rest, 4)? {
            WITHOUT_RUNS => (number(rest, 4)?, None),
            first if first & 0xffff == WITH_RUNS => {
                let count = (first >> 16) + 1;
                (count, Some(bits(take(rest, count.div_ceil(8))?)))
            }
            _ => return None,
        };
        let heads = &mut take(rest, 4 * count)?;
        if has_runs.is_none() || count >= INDEXED_MIN {
            take(rest, 4 * count)?;
        }
        for _ in 0..count {
            let (start, set_bits) = (bucket | number(heads, 2)? << 16, number(heads, 2)? + 1);
            let is_runs = has_runs.as_mut().and_then(Iterator::next) == Some(true);
            let mut found = 0;
            container(rest, is_runs, set_bits, |offset| {
                let at = start | u64::from(u16::try_from(offset).ok()?);
                let (byte, bit) = (string.get_mut(usize::try_from(at / 8).ok()?)?, 0x80 >> (at % 8));
                found += 1;
                (*byte & bit == 0).then(|| *byte |= bit)
            })?;
            (found == set_bits).then_some(())?;
        }
    }
    rest.is_empty().then_some(string)
}

/// Hands the offset of each set bit of a container to `set`.
fn container(
    rest: &mut &[u8],
    is_runs: bool,
    set_bits: u64,
    mut set: impl FnMut(u64) -> Option<()>,
) -> Option<()> {
    if is_runs {
        (0..number(rest, 2)?).try_for_each(|_| {
            let first = number(rest, 2)?;
            (first..=first + number(rest, 2)?).try_for_each(&mut set)
        })
    } else if set_bits > OFFSETS_MAX {
        let mut all = (0..).zip(bits(take(rest, CONTAINER_BYTES)?));
        all.try_for_each(|(offset, is_set)| if is_set { set(offset) } else { Some(()) })
    } else {
        (0..set_bits).try_for_each(|_| set(number(rest, 2)?))
    }
}

fn take<'a>(rest: &mut &'a [u8], len: u64) -> Option<&'a [u8]> {
    rest.split_off(..usize::try_from(len).ok()?)
}

/// Takes a number of `len` bytes, the lowest first.
fn number(rest: &mut &[u8], len: u64) -> Option<u64> {
    Some(take(rest, len)?.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

/// The bits of some bytes, the lowest of each first.
fn bits(bytes: &[u8]) -> impl Iterator<Item = bool> {
    bytes.iter().flat_map(|byte| (0..8).map(move |place| byte >> place & 1 == 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_runs_and_plain_bits_become_the_bits_of_a_string() {
        let head = b"\x01\0\0\0\0\0\0\0\0\0\0\0\x3b\x30\x02\0\x02\0\0\x01\0\x01\0\x09\0\x02\0\xff\x1f";
        let bitmap = [&head[..], b"\0\0\x09\0", b"\x01\0\x04\0\x09\0", &[1; 8192]].concat();
        let mut wanted = [vec![0; 2 * 8192], vec![0x80; 8192], vec![0]].concat();
        wanted[..2].copy_from_slice(&[0x80, 0x40]);
        wanted[8192..8194].copy_from_slice(&[0x0f, 0xfc]);
        assert!(expand(&bitmap, wanted.len()) == Some(wanted));
        assert_eq!(expand(&bitmap, 3 * 8192 - 1), None);
        assert_eq!(expand(&bitmap[..bitmap.len() - 1], 3 * 8192), None);
    }
}
