//! LCS: the longest sequence that two strings have in common.

use net::resp::{Proto, reply};
use runtime::pulse;

use crate::base::answer::count;
use crate::base::errors::Stop;
use crate::base::limits::Limits;
use crate::exec::work::Job;

/// Two strings are compared by a table of at most this many bits: 32 MiB, and twice the cells that Redis allows.
const CELLS_MAX: usize = 1 << 28;
/// The same within an entry of release 0.2.0, where the length of one reply bears on the commands behind it.
const RELEASED_CELLS_MAX: usize = 1 << 24;

pub(super) fn lcs(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, a, b) = (job.db, job.key(1)?, job.key(2)?);
    let (mut wants_len, mut wants_matches, mut with_len, mut least) = (false, false, false, 0);
    let mut at = 3;
    while at < job.args.len() {
        if job.is(at, "LEN") {
            wants_len = true;
        } else if job.is(at, "IDX") {
            wants_matches = true;
        } else if job.is(at, "WITHMATCHLEN") {
            with_len = true;
        } else if job.is(at, "MINMATCHLEN") && at + 1 < job.args.len() {
            at += 1;
            least = job.integer(at)?.max(0);
        } else {
            return Err("ERR syntax error".into());
        }
        at += 1;
    }
    if wants_len && wants_matches {
        return Err("ERR If you want both the length and indexes, please just use IDX.".into());
    }
    let (keys, out) = job.read()?;
    let string = |key| keys.string(db, key).map_err(|_| "ERR The specified keys must contain string values");
    let (a, b) = (string(a)?.unwrap_or_default(), string(b)?.unwrap_or_default());
    let cells_max = if keys.limits() == Limits::RELEASED { RELEASED_CELLS_MAX } else { CELLS_MAX };
    if (a.length() + 1).saturating_mul(b.length() + 1) > cells_max {
        let limit = format!("the product of their lengths is {cells_max} at most");
        return Err(format!("ERR the values are too long for LCS: {limit}").into());
    }
    keys.limits().reserve((a.length() + 3 * b.length()) as u64)?;
    let (a, b) = (&a.bytes(keys)[..], &b.bytes(keys)[..]);
    let common = Common::of(a, b);
    if wants_len {
        count(out, common.len);
    } else if wants_matches {
        common.write_matches(usize::try_from(least).unwrap_or(usize::MAX), with_len, out);
    } else {
        let text: Vec<u8> =
            common.runs.iter().rev().flat_map(|(at, _, len)| &a[*at..at + len]).copied().collect();
        reply::bulk(out, &text);
    }
    Ok(())
}

/// What two strings have in common: runs of bytes as (place in the first, place in the second, length), the last one first.
struct Common {
    len: usize,
    runs: Vec<(usize, usize, usize)>,
}

impl Common {
    fn of(a: &[u8], b: &[u8]) -> Common {
        // One row of lengths is kept, and for each cell whether the way back from it goes up.
        let mut longest = vec![0_u16; b.len() + 1];
        let mut goes_up = vec![0_u64; (a.len() * b.len()).div_ceil(64)];
        for (i, x) in a.iter().enumerate() {
            pulse::work(1 + b.len() as u64 / 16);
            let mut diagonal = 0;
            for (j, y) in b.iter().enumerate() {
                let (left, up, cell) = (longest[j], longest[j + 1], i * b.len() + j);
                longest[j + 1] = if x == y { diagonal + 1 } else { left.max(up) };
                goes_up[cell / 64] |= u64::from(up > left) << (cell % 64);
                diagonal = up;
            }
        }
        let (mut i, mut j, mut runs) = (a.len(), b.len(), Vec::<(usize, usize, usize)>::new());
        while i > 0 && j > 0 {
            let cell = (i - 1) * b.len() + j - 1;
            if a[i - 1] == b[j - 1] {
                (i, j) = (i - 1, j - 1);
                match runs.last_mut() {
                    Some((x, y, len)) if *x == i + 1 && *y == j + 1 => (*x, *y, *len) = (i, j, *len + 1),
                    _ => runs.push((i, j, 1)),
                }
            } else if goes_up[cell / 64] >> (cell % 64) & 1 == 1 {
                i -= 1;
            } else {
                j -= 1;
            }
        }
        Common { len: longest[b.len()].into(), runs }
    }

    fn write_matches(&self, least: usize, with_len: bool, out: &mut Vec<u8>) {
        let runs = self.runs.iter().filter(|(_, _, len)| *len >= least);
        reply::map_header(out, 2, Proto::Resp3);
        reply::bulk(out, b"matches");
        reply::array_header(out, runs.clone().count());
        for (a, b, len) in runs {
            reply::array_header(out, 2 + usize::from(with_len));
            for start in [a, b] {
                reply::array_header(out, 2);
                count(out, *start);
                count(out, start + len - 1);
            }
            if with_len {
                count(out, *len);
            }
        }
        reply::bulk(out, b"len");
        count(out, self.len);
    }
}
