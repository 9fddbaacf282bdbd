//! What hashes, sets and sorted sets share: random elements, and scans.

use std::collections::BTreeSet;

use fastrand::Rng;
use net::resp::reply;

use super::everywhere::{SCAN_COUNT_MAX, ScanOptions, cursor};
use crate::args::{Options, magnitude, symmetric};
use crate::keyspace::Keyspace;
use crate::work::{Job, RESULT_BYTES_MAX, Stop, TOO_MUCH};
use crate::{SYNTAX, glob};

/// The arguments of HRANDFIELD and its kin.
pub(super) struct Sample {
    /// `None`: one element, not in an array. Negative: elements may repeat.
    pub(super) count: Option<i64>,
    pub(super) with_values: bool,
}

impl Sample {
    /// `with` is the option that asks for values.
    pub(super) fn parse(args: &[&[u8]], with: &str) -> Result<Sample, Stop> {
        let count = args.get(2).map(|count| symmetric(count)).transpose()?;
        let mut options = Options(args.get(3..).unwrap_or_default());
        let with_values = options.flag(with);
        options.end()?;
        if with_values && count.is_some_and(|count| count.abs() > i64::MAX / 2) {
            return Err("ERR value is out of range".into());
        }
        Ok(Sample { count, with_values })
    }

    /// Random elements of `all`, which are `len`. `pick` finds one by a random number.
    pub(super) fn take<'e, V: Copy>(
        &self,
        keys: &dyn Keyspace,
        (len, all): (usize, impl Iterator<Item = (&'e [u8], V)>),
        pick: impl Fn(u64) -> Option<(&'e [u8], V)>,
    ) -> Result<Vec<(&'e [u8], V)>, Stop> {
        let (mut rng, asked) = (Rng::with_seed(keys.random()), self.count.unwrap_or(-1));
        let count = if asked < 0 && len > 0 { magnitude(asked) } else { magnitude(asked).min(len) };
        if count > RESULT_BYTES_MAX / b"$0\r\n\r\n".len() {
            return Err(TOO_MUCH.into());
        }
        if count > len / 3 {
            let mut all: Vec<_> = all.collect();
            if asked < 0 {
                return Ok((0..count).filter_map(|_| rng.choice(&all).copied()).collect());
            }
            if count < len {
                rng.shuffle(&mut all);
            }
            all.truncate(count);
            return Ok(all);
        }
        let mut seen = BTreeSet::new();
        let picked = (0..8 * count).map_while(|_| pick(rng.u64(..))).chain(all);
        Ok(picked.filter(|(name, _)| asked < 0 || seen.insert(*name)).take(count).collect())
    }
}

/// The arguments of HSCAN and its kin.
pub(super) struct Scan<'a> {
    pub(super) cursor: u64,
    pub(super) count: usize,
    pattern: Option<&'a [u8]>,
}

impl<'a> Scan<'a> {
    pub(super) fn parse(job: &Job<'a>) -> Result<Scan<'a>, Stop> {
        let (cursor, options) = (cursor(job.args[2])?, ScanOptions::parse(&job.args[3..])?);
        if options.kind.is_some() {
            return Err(SYNTAX.into());
        }
        let pattern = options.pattern.filter(|pattern| pattern != b"*");
        Ok(Scan { cursor, count: options.count.min(SCAN_COUNT_MAX) as usize, pattern })
    }

    /// Answers the next cursor and the elements that match, with their values if there is a way to write them.
    pub(super) fn answer<V>(
        &self,
        (next, mut found): (u64, Vec<(&[u8], V)>),
        value: Option<fn(&mut Vec<u8>, V)>,
        out: &mut Vec<u8>,
    ) {
        found.retain(|(name, _)| self.pattern.is_none_or(|pattern| glob::matches(pattern, name)));
        reply::array_header(out, 2);
        reply::bulk(out, next.to_string().as_bytes());
        reply::array_header(out, found.len() * (1 + usize::from(value.is_some())));
        for (name, of_name) in found {
            reply::bulk(out, name);
            if let Some(value) = value {
                value(out, of_name);
            }
        }
    }
}
