//! What hashes, sets and sorted sets share: random elements, and scans.

use std::collections::BTreeSet;

use fastrand::Rng;
use net::resp::reply;

use super::everywhere::ScanOptions;
use crate::SYNTAX;
use crate::base::answer::{BULK_BYTES_MIN, Room};
use crate::base::args::cursor;
use crate::base::args::{Options, magnitude, symmetric};
use crate::base::errors::Stop;
use crate::base::glob;
use crate::data::keyspace::Keyspace;
use crate::exec::walks::SCAN_COUNT_MAX;
use crate::exec::work::Job;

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

    /// How many random elements there are, and those, of `all`, which are `len`. `pick` finds one by a random number.
    pub(super) fn take<'e, V: Copy + 'e>(
        &self,
        (keys, room): (&dyn Keyspace, Room),
        (len, all): (usize, impl Iterator<Item = (&'e [u8], V)> + 'e),
        pick: impl Fn(u64) -> Option<(&'e [u8], V)> + 'e,
    ) -> Result<(usize, Picked<'e, V>), Stop> {
        let (mut rng, asked) = (Rng::with_seed(keys.random()), self.count.unwrap_or(-1));
        let count = if asked < 0 && len > 0 { magnitude(asked) } else { magnitude(asked).min(len) };
        let room = Room::behind(&[], room.limits);
        room.expect(&[], count.saturating_mul(BULK_BYTES_MIN))?;
        if count > len / 3 {
            room.reserve(len, size_of::<(&[u8], V)>())?;
            let mut all: Vec<_> = all.collect();
            if asked < 0 {
                let shortest = all.iter().map(|(name, _)| name.len()).min().unwrap_or(0);
                room.expect(&[], count.saturating_mul(BULK_BYTES_MIN + shortest))?;
                return Ok((count, Box::new((0..count).map_while(move |_| rng.choice(&all).copied()))));
            }
            if count < len {
                rng.shuffle(&mut all);
            }
            return Ok((count, Box::new(all.into_iter().take(count))));
        }
        room.reserve(if asked < 0 { 0 } else { count }, 2 * size_of::<&[u8]>())?;
        let mut seen = BTreeSet::new();
        let picked = (0..8 * count).map_while(move |_| pick(rng.u64(..))).chain(all);
        Ok((count, Box::new(picked.filter(move |(name, _)| asked < 0 || seen.insert(*name)).take(count))))
    }
}

/// Random elements with their values, chosen one after the other.
type Picked<'e, V> = Box<dyn Iterator<Item = (&'e [u8], V)> + 'e>;

/// The arguments of HSCAN and its kin.
pub(super) struct Scan<'a> {
    pub(super) cursor: u64,
    pub(super) count: usize,
    pattern: Option<&'a [u8]>,
    is_bare: bool,
}

impl<'a> Scan<'a> {
    /// `bare` is the option that leaves the values out.
    pub(super) fn parse(job: &Job<'a>, bare: Option<&str>) -> Result<Scan<'a>, Stop> {
        let (cursor, mut rest, mut pairs) = (cursor(job.args[2])?, Options(&job.args[3..]), Vec::new());
        let mut is_bare = false;
        while !rest.is_empty() {
            if bare.is_some_and(|word| rest.flag(word)) {
                job.needs(3)?;
                is_bare = true;
            } else if job.dialect().is_8() && rest.flag("NOVALUES") {
                return Err("ERR NOVALUES option can only be used in HSCAN".into());
            } else {
                pairs.extend(rest.0.split_off(..rest.0.len().min(2)).unwrap_or_default());
            }
        }
        let options = ScanOptions::parse(&pairs)?;
        if options.kind.is_some() {
            return Err(SYNTAX.into());
        }
        let pattern = options.pattern.filter(|pattern| pattern != b"*");
        Ok(Scan { cursor, count: options.count.min(SCAN_COUNT_MAX) as usize, pattern, is_bare })
    }

    /// Answers the next cursor and the elements that match, with their values if there is a way to write them.
    pub(super) fn answer<V>(
        &self,
        (next, mut found): (u64, Vec<(&[u8], V)>),
        value: Option<fn(&mut Vec<u8>, V)>,
        out: &mut Vec<u8>,
    ) {
        let value = value.filter(|_| !self.is_bare);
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
