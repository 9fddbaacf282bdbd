//! Values that differ from write to write, in their bytes and their sizes.

use std::ops::RangeInclusive;
use tool::connection::resp;

/// Redis's limit for one string.
pub(crate) const BYTES_MAX: usize = 512 << 20;
/// Each stretch of this length has its own compressible part, since a store may cut a large value into blocks.
const STRETCH_BYTES: usize = 1000;

/// How the values of a load differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Variety {
    /// Sizes are uniform from the workload's size up to and including this one.
    pub bytes_max: usize,
    /// The part of a value that repeats one byte. The rest is random.
    pub compressible_percent: u8,
}

/// Draws values.
#[derive(Debug, Clone)]
pub(crate) struct RandomValues {
    bytes: RangeInclusive<usize>,
    random_percent: usize,
}

impl Variety {
    /// Its values from the size `bytes_min` on.
    pub(crate) fn values(self, bytes_min: usize) -> RandomValues {
        let random_percent = 100_u8.saturating_sub(self.compressible_percent).into();
        RandomValues { bytes: bytes_min..=self.bytes_max, random_percent }
    }
}

impl RandomValues {
    /// Appends a value.
    pub(crate) fn append(&self, out: &mut Vec<u8>, rng: &mut fastrand::Rng) {
        self.append_of(rng.usize(self.bytes.clone()), out, rng);
    }

    /// Appends a value as a word of a command.
    pub(crate) fn append_word(&self, out: &mut Vec<u8>, rng: &mut fastrand::Rng) {
        let bytes = rng.usize(self.bytes.clone());
        resp::header(out, b'$', bytes);
        self.append_of(bytes, out, rng);
        out.extend_from_slice(b"\r\n");
    }

    fn append_of(&self, bytes: usize, out: &mut Vec<u8>, rng: &mut fastrand::Rng) {
        let start = out.len();
        out.resize(start + bytes, b'x');
        for stretch in out[start..].chunks_mut(STRETCH_BYTES) {
            let random = (stretch.len() * self.random_percent).div_ceil(100);
            rng.fill(&mut stretch[..random]);
        }
    }
}
