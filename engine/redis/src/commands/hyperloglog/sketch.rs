//! A HyperLogLog in Redis's string format: a header, and 16,384 registers as six bits each (dense) or as runs (sparse).

use std::cell::RefCell;
use std::ops::Range;

use runtime::with_wide_vectors;

const INDEX_BITS: u32 = 14;
pub(super) const REGISTERS: usize = 1 << INDEX_BITS;
/// The highest value of a register: one more than the bits of a hash beside the index.
const RANK_MAX: usize = 51;
const HASH_SEED: u64 = 0xadc8_3b19;

const MAGIC: &[u8] = b"HYLL";
const ENCODING_AT: usize = 4;
/// The cached count. Its highest bit says that it is stale.
pub(super) const CACHE: Range<usize> = 8..HEADER_BYTES;
const STALE: u64 = 1 << 63;
const HEADER_BYTES: usize = 16;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * 6 / 8;
/// Redis's default of `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3000;
const SPARSE_RANK_MAX: u8 = 32;

const CORRUPTED: &str = "INVALIDOBJ Corrupted HLL object detected";

/// A sparse sketch of no element.
const EMPTY: &[u8] = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0\x7f\xff";

/// The number of dense sketches whose counts a thread remembers.
const REMEMBERED: usize = 1024;

thread_local! {
    /// The counts of dense sketches, each with the hash of its registers.
    static COUNTS: RefCell<Vec<Option<(u128, i64)>>> = RefCell::new(vec![None; REMEMBERED]);
}

/// The index of a register, and a value for it.
type Register = (usize, u8);

/// The register that an element falls into, and the value that it asks for.
pub(super) fn place(element: &[u8]) -> Register {
    let hash = murmur2::murmur64a(element, HASH_SEED);
    let zeros = (hash >> INDEX_BITS).trailing_zeros().min(64 - INDEX_BITS);
    (usize::try_from(hash % REGISTERS as u64).expect("14 bits"), u8::try_from(zeros + 1).expect("at most 51"))
}

/// Registers in a row that have one value.
#[derive(Clone, Copy)]
pub(super) struct Run {
    pub(super) rank: u8,
    pub(super) len: usize,
}

/// A string whose header is that of a HyperLogLog.
#[derive(Clone, Copy)]
pub(super) struct Sketch<'a>(&'a [u8]);

impl<'a> Sketch<'a> {
    /// The sketch in a string; an empty one where there is no string.
    pub(super) fn open(string: Option<&'a [u8]>) -> Result<Sketch<'a>, &'static str> {
        let bytes = string.unwrap_or(EMPTY);
        match (bytes.get(ENCODING_AT), bytes.len()) {
            (Some(0), DENSE_BYTES) | (Some(1), HEADER_BYTES..) if bytes.starts_with(MAGIC) => {
                Ok(Sketch(bytes))
            }
            _ => Err("WRONGTYPE Key is not a valid HyperLogLog string value."),
        }
    }

    pub(super) fn is_dense(self) -> bool {
        self.0[ENCODING_AT] == 0
    }

    fn cache(self) -> u64 {
        u64::from_le_bytes(self.0[CACHE].try_into().expect("eight bytes"))
    }

    /// The bytes of the cache once a register has changed.
    pub(super) fn stale_cache(self) -> [u8; 8] {
        (self.cache() | STALE).to_le_bytes()
    }

    /// The runs of a sparse sketch, one for each opcode.
    pub(super) fn runs(self) -> Result<Vec<Run>, &'static str> {
        let (mut rest, mut runs, mut left) =
            (&self.0[HEADER_BYTES..], Vec::with_capacity(self.0.len().min(REGISTERS)), REGISTERS);
        while let Some(&head) = rest.split_off_first() {
            let (rank, more) = match head {
                0..0x40 => (0, usize::from(head)),
                0x40..0x80 => (
                    0,
                    usize::from(head & 0x3f) << 8 | usize::from(*rest.split_off_first().ok_or(CORRUPTED)?),
                ),
                _ => ((head >> 2 & 31) + 1, usize::from(head & 3)),
            };
            left = left.checked_sub(more + 1).ok_or(CORRUPTED)?;
            runs.push(Run { rank, len: more + 1 });
        }
        if left == 0 { Ok(runs) } else { Err(CORRUPTED) }
    }

    /// The registers of a dense sketch, eight at a time.
    fn dense_registers(self) -> impl Iterator<Item = [u8; 8]> {
        self.0[HEADER_BYTES..].as_chunks().0.iter().map(|&[a, b, c, d, e, f]| {
            let halves = u64::from_le_bytes([a, b, c, 0, d, e, f, 0]);
            let quarters = halves & 0x0000_0fff_0000_0fff | halves << 4 & 0x0fff_0000_0fff_0000;
            (quarters & 0x003f_003f_003f_003f | quarters << 2 & 0x3f00_3f00_3f00_3f00).to_le_bytes()
        })
    }

    /// The count of its distinct elements.
    pub(super) fn count(self) -> Result<i64, &'static str> {
        if let Ok(cached) = self.cache().try_into() {
            return Ok(cached);
        }
        if self.is_dense() {
            return Ok(self.dense_count());
        }
        let mut histogram = [0; 64];
        for Run { rank, len } in self.runs()? {
            histogram[usize::from(rank)] += u32::try_from(len).expect("at most all registers");
        }
        Ok(estimate_by(&histogram))
    }

    fn dense_count(self) -> i64 {
        let hash = xxhash_rust::xxh3::xxh3_128(&self.0[HEADER_BYTES..]);
        COUNTS.with_borrow_mut(|counts| {
            let known = &mut counts[usize::try_from(hash % REMEMBERED as u128).expect("a remainder")];
            known.take_if(|(other, _)| *other != hash);
            known.get_or_insert_with(|| (hash, estimate_by(&histogram_of(self.dense_registers())))).1
        })
    }

    /// Raises each of `registers` to its value here.
    pub(super) fn merge_into(self, registers: &mut [u8]) -> Result<(), &'static str> {
        if self.is_dense() {
            with_wide_vectors(
                #[inline(always)]
                || self.merge_dense_into(registers),
            );
            return Ok(());
        }
        let mut at = 0;
        for Run { rank, len } in self.runs()? {
            if rank > 0 {
                registers[at..at + len].iter_mut().for_each(|register| *register = rank.max(*register));
            }
            at += len;
        }
        Ok(())
    }

    #[inline(always)] // into the caller that has wide vectors
    fn merge_dense_into(self, registers: &mut [u8]) {
        let mut own = [[0; 8]; REGISTERS / 8];
        own.iter_mut().zip(self.dense_registers()).for_each(|(place, eight)| *place = eight);
        registers
            .iter_mut()
            .zip(own.as_flattened())
            .for_each(|(register, rank)| *register = (*rank).max(*register));
    }

    /// The offset and the bytes that raise a register of a dense sketch. `None`: it is high enough.
    pub(super) fn patch(self, (index, rank): Register) -> Option<(usize, [u8; 3])> {
        let offset = HEADER_BYTES + index / 4 * 3;
        let mut four = unpack(&self.0[offset..]);
        (std::mem::replace(&mut four[index % 4], rank) < rank).then(|| (offset, pack(&four)))
    }

    /// A sparse sketch with some registers raised. `None`: all are high enough.
    pub(super) fn raised(
        self,
        places: impl Iterator<Item = Register>,
    ) -> Result<Option<Vec<u8>>, &'static str> {
        let runs = self.runs()?;
        let (mut used, mut end, mut has_changed) = (Vec::with_capacity(runs.len()), 0, false);
        for Run { rank, len } in runs {
            if rank > 0 {
                used.extend((end..end + len).map(|index| (index, rank)));
            }
            end += len;
        }
        for (index, rank) in places {
            match used.binary_search_by_key(&index, |(index, _)| *index) {
                Ok(at) if used[at].1 >= rank => continue,
                Ok(at) => used[at].1 = rank,
                Err(at) => used.insert(at, (index, rank)),
            }
            has_changed = true;
        }
        Ok(has_changed.then(|| {
            let mut out = self.stale_header();
            if write_sparse(used.iter().copied(), &mut out) {
                return out;
            }
            let mut registers = vec![0; REGISTERS];
            used.into_iter().for_each(|(index, rank)| registers[index] = rank);
            self.with(&registers, false)
        }))
    }

    /// Its header with a stale cache, and room for a few more runs.
    fn stale_header(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.0.len() + HEADER_BYTES);
        out.extend(self.0[..CACHE.start].iter().chain(&self.stale_cache()));
        out
    }

    /// A string with this header, its cache stale, and other registers. It is sparse if that is allowed and they fit.
    pub(super) fn with(self, registers: &[u8], may_be_sparse: bool) -> Vec<u8> {
        let mut out = self.stale_header();
        let is_sparse = may_be_sparse && write_sparse(used_of(registers), &mut out);
        if !is_sparse {
            out.resize(DENSE_BYTES, 0);
            with_wide_vectors(
                #[inline(always)]
                || pack_all(registers, &mut out[HEADER_BYTES..]),
            );
        }
        out[ENCODING_AT] = is_sparse.into();
        out
    }
}

/// Four registers from three bytes.
fn unpack(bytes: &[u8]) -> [u8; 4] {
    [bytes[0] & 63, (bytes[0] >> 6 | bytes[1] << 2) & 63, (bytes[1] >> 4 | bytes[2] << 4) & 63, bytes[2] >> 2]
}

fn pack(four: &[u8]) -> [u8; 3] {
    [four[0] | four[1] << 6, four[1] >> 2 | four[2] << 4, four[2] >> 4 | four[3] << 2]
}

#[inline(always)] // into the caller that has wide vectors
fn pack_all(registers: &[u8], out: &mut [u8]) {
    out.as_chunks_mut()
        .0
        .iter_mut()
        .zip(registers.as_chunks::<4>().0)
        .for_each(|(place, four)| *place = pack(four));
}

/// The registers that are not zero. Most are, and are skipped 16 at a time.
fn used_of(registers: &[u8]) -> impl Iterator<Item = Register> {
    let chunks = (0..).step_by(16).zip(registers.as_chunks::<16>().0).filter(|(_, chunk)| **chunk != [0; 16]);
    chunks.flat_map(|(start, chunk)| (start..).zip(*chunk)).filter(|(_, rank)| *rank > 0)
}

/// Writes the shortest runs for the ascending registers that are not zero. False: they do not fit.
fn write_sparse(used: impl Iterator<Item = Register>, out: &mut Vec<u8>) -> bool {
    let write_zeros = |len: usize, out: &mut Vec<u8>| match len.checked_sub(1).map(usize::to_le_bytes) {
        None => {}
        Some([low @ ..64, 0, ..]) => out.push(low),
        Some([low, high, ..]) => out.extend([0x40 | high, low]),
    };
    let (mut end, mut last_rank) = (0, 0);
    for (index, rank) in used {
        write_zeros(index - end, out);
        match out.last_mut() {
            _ if rank > SPARSE_RANK_MAX => return false,
            Some(run) if (index, rank) == (end, last_rank) && *run & 3 < 3 => *run += 1,
            _ => out.push(0x80 | (rank - 1) << 2),
        }
        (end, last_rank) = (index + 1, rank);
    }
    write_zeros(REGISTERS - end, out);
    out.len() <= SPARSE_BYTES_MAX
}

/// The number of registers with each value.
type Histogram = [u32; 64];

/// Counts into eight tables, because the increments of one counter would wait for each other.
fn histogram_of(registers: impl Iterator<Item = [u8; 8]>) -> Histogram {
    let mut tables = [[0_u32; 64]; 8];
    for eight in registers {
        for (table, rank) in tables.iter_mut().zip(eight) {
            let count = &mut table[usize::from(rank & 63)];
            *count = count.wrapping_add(1);
        }
    }
    std::array::from_fn(|rank| tables.iter().map(|table| table[rank]).sum())
}

pub(super) fn estimate(registers: &[u8]) -> i64 {
    estimate_by(&histogram_of(registers.as_chunks().0.iter().copied()))
}

/// The count of distinct elements, by Ertl's improved raw estimator. It needs only operations that IEEE 754 defines exactly.
#[expect(clippy::cast_possible_truncation, reason = "the number is rounded, and the cast saturates")]
fn estimate_by(histogram: &Histogram) -> i64 {
    let all = f64::from(1 << INDEX_BITS);
    let share = |rank: usize| f64::from(histogram[rank]) / all;
    let sum = (1..RANK_MAX).rev().fold(tau(1.0 - share(RANK_MAX)), |sum, rank| (sum + share(rank)) / 2.0)
        + sigma(share(0));
    (std::f64::consts::LOG2_E / 2.0 * all / sum).round() as i64
}

/// The correction for empty registers: x plus the sum of x^(2^k) 2^(k-1) over k > 0.
fn sigma(x: f64) -> f64 {
    let terms =
        std::iter::successors(Some((x * x, 1.0)), |(power, weight)| Some((power * power, weight * 2.0)));
    terms.take(64).take_while(|(power, _)| *power > 0.0).fold(x, |sum, (power, weight)| sum + power * weight)
}

/// The correction for full registers: a third of 1 - x minus the sum of (1 - x^(2^-k))^2 2^-k over k > 0.
fn tau(x: f64) -> f64 {
    let terms =
        std::iter::successors(Some((x.sqrt(), 0.5)), |(root, weight)| Some((root.sqrt(), weight / 2.0)));
    terms
        .take(64)
        .take_while(|(root, _)| *root < 1.0)
        .fold(1.0 - x, |sum, (root, weight)| sum - (1.0 - root) * (1.0 - root) * weight)
        / 3.0
}

/// Whether sketches of growing size read back from both encodings, and count within 5 %.
pub(super) fn self_test() -> bool {
    let mut registers = vec![0; REGISTERS];
    (1..=1_i64 << 16).all(|count| {
        let (index, rank) = place(&count.to_le_bytes());
        registers[index] = registers[index].max(rank);
        let reads_back = |sparse| {
            let (string, mut back) = (Sketch(EMPTY).with(&registers, sparse), vec![0; REGISTERS]);
            Sketch(&string).merge_into(&mut back).is_ok()
                && back == registers
                && Sketch(&string).count() == Ok(estimate(&registers))
        };
        count.count_ones() > 1
            || reads_back(true) && reads_back(false) && (estimate(&registers) - count).abs() <= 1 + count / 20
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_encodings_hold_the_registers_and_counts_are_close() {
        assert!(self_test());
        assert_eq!(estimate(&[0; REGISTERS]), 0);
        let mut registers = [0; REGISTERS];
        registers[7] = SPARSE_RANK_MAX + 1;
        assert_eq!(Sketch(EMPTY).with(&registers, true).len(), DENSE_BYTES);
    }

    #[test]
    fn raising_runs_gives_the_bytes_that_raising_registers_does() {
        let mut rng = fastrand::Rng::with_seed(1);
        for (indexes, rank_max) in
            [(0..40, 2), (REGISTERS - 200..REGISTERS, 3), (0..REGISTERS, 33), (0..REGISTERS, 9)]
        {
            let (mut string, mut registers) = (EMPTY.to_vec(), vec![0; REGISTERS]);
            for _ in 0..150 {
                let places = [(); 16].map(|()| (rng.usize(indexes.clone()), rng.u8(1..=rank_max)));
                let has_changed = places.iter().any(|(index, rank)| registers[*index] < *rank);
                places.iter().for_each(|(index, rank)| registers[*index] = registers[*index].max(*rank));
                let raised = Sketch(&string).raised(places.into_iter()).unwrap();
                assert_eq!(raised, has_changed.then(|| Sketch(&string).with(&registers, true)));
                string = raised.unwrap_or(string);
                if Sketch(&string).is_dense() {
                    break;
                }
            }
        }
    }

    #[test]
    fn runs_keep_their_released_bytes() {
        let places = (64..70).map(|index| (index, 1)).chain([(70, 32), (136, 2), (REGISTERS - 1, 2)]);
        let string = Sketch(EMPTY).raised(places).unwrap().unwrap();
        assert_eq!(string[HEADER_BYTES..], [0x3f, 0x83, 0x81, 0xfc, 0x40, 0x40, 0x84, 0x7f, 0x75, 0x84]);
    }

    #[test]
    fn runs_must_cover_the_registers_exactly() {
        for body in [&b""[..], b"\x7f", b"\x7f\xfe", b"\x7f\xff\x80", b"\x7f\xfe\x81"] {
            let string = [&EMPTY[..HEADER_BYTES], body].concat();
            assert_eq!(Sketch::open(Some(&string)).unwrap().merge_into(&mut [0; REGISTERS]), Err(CORRUPTED));
        }
    }

    #[test]
    fn a_remembered_count_is_that_of_the_same_registers() {
        let mut string = Sketch(EMPTY).with(&[0; REGISTERS], false);
        let mut before = 0;
        for index in 0..REMEMBERED / 4 {
            let (offset, bytes) = Sketch(&string).patch((index, 1)).unwrap();
            string[offset..][..3].copy_from_slice(&bytes);
            let [count, again] = [(); 2].map(|()| Sketch(&string).count().unwrap());
            assert!(count == again && (1..=2).contains(&(count - before)), "{before}, {count}, {again}");
            before = count;
        }
    }
}
