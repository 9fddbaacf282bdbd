//! LZF, the compression of strings in RDB data.

/// Expands `input`. `None`: it is malformed, or does not make `len` bytes.
pub(super) fn expand(mut input: &[u8], len: usize) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    while let Some(&head) = input.split_off_first() {
        runtime::pulse::work(1);
        let (high, low) = (usize::from(head >> 5), usize::from(head & 31));
        if high == 0 {
            out.extend_from_slice(input.split_off(..=low)?);
        } else {
            let more = if high == 7 { *input.split_off_first()? } else { 0 };
            let distance = (low << 8 | usize::from(*input.split_off_first()?)) + 1;
            let (from, end) = (out.len().checked_sub(distance)?, out.len() + high + usize::from(more) + 2);
            // A match may overlap its own output.
            while out.len() < end {
                out.extend_from_within(from..out.len().min(from + end - out.len()));
            }
        }
        if out.len() > len {
            return None;
        }
    }
    (out.len() == len).then_some(out)
}
