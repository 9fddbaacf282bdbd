//! BITOP: a logical operation on strings, one window after the other.

use std::cmp::Reverse;

use crate::base::answer::count;
use crate::base::args::text;
use crate::base::errors::{SYNTAX, Stop};
use crate::base::limits::VALUE_BYTES_MAX;
use crate::data::keyspace::Expires;
use crate::data::types::{LargeString, SMALL_STRING_BYTES_MAX, WINDOW_BYTES};
use crate::exec::strings::{length, store, store_by};
use crate::exec::work::Job;

/// One window of the strings while they are combined.
#[derive(Default)]
struct Window {
    result: Vec<u8>,
    /// The first source. For ONE it collects the bits of all sources so far.
    first: Vec<u8>,
    /// The source whose turn it is. A shorter one ends in zeros.
    next: Vec<u8>,
}

impl Window {
    /// Gives each byte of the result a new value, from the bytes of the three fields.
    fn update(&mut self, new: impl Fn(u8, &mut u8, u8) -> u8) {
        let bytes = self.result.iter_mut().zip(&mut self.first).zip(&self.next);
        runtime::with_wide_vectors(
            #[inline(always)]
            || bytes.for_each(|((result, first), next)| *result = new(*result, first, *next)),
        );
    }
}

/// How an operation begins with the first source, and how it adds another one. The order of those others does not matter.
type Steps = (fn(&mut Window), fn(&mut Window));

fn steps(name: &str, sources: usize) -> Result<Steps, Stop> {
    let copy = |window: &mut Window| window.update(|_, first, _| *first);
    let clear = |window: &mut Window| window.result.fill(0);
    Ok(match name {
        "NOT" if sources > 1 => return Err("ERR BITOP NOT must be called with a single source key.".into()),
        "DIFF" | "DIFF1" | "ANDOR" if sources < 2 => {
            return Err(format!("ERR BITOP {name} must be called with at least two source keys.").into());
        }
        "NOT" => (|window| window.update(|_, first, _| !*first), |_| {}),
        "AND" => (copy, |window| window.update(|result, _, next| result & next)),
        "OR" => (copy, |window| window.update(|result, _, next| result | next)),
        "XOR" => (copy, |window| window.update(|result, _, next| result ^ next)),
        "DIFF" => (copy, |window| window.update(|result, _, next| result & !next)),
        "DIFF1" => (clear, |window| window.update(|result, first, next| result | !*first & next)),
        "ANDOR" => (clear, |window| window.update(|result, first, next| result | *first & next)),
        "ONE" => (copy, |window| {
            window.update(|once, seen, next| once & !next | next & !std::mem::replace(seen, *seen | next))
        }),
        _ => return Err(SYNTAX.into()),
    })
}

pub(super) fn bit_op(job: &mut Job<'_>) -> Result<(), Stop> {
    let (at @ (db, into), name, sources) =
        (job.key_in(2)?, text(job.args[1]).to_ascii_uppercase(), &job.args[3..]);
    let (begin, add) = steps(&name, sources.len())?;
    if !matches!(&name[..], "NOT" | "AND" | "OR" | "XOR") {
        job.needs(3)?;
    }
    (3..job.args.len()).try_for_each(|at| job.key(at).map(drop))?;
    let small_max =
        if job.dialect().probed("small_bitop").is_8() { SMALL_STRING_BYTES_MAX } else { VALUE_BYTES_MAX };
    let (keys, out) = job.write()?;
    let others = sources[1..].iter().map(|key| Ok((length(keys, (db, key))?, *key)));
    let mut others = others.collect::<Result<Vec<_>, Stop>>()?;
    others.sort_by_key(|(len, _)| Reverse(*len));
    let len = length(keys, (db, sources[0]))?.max(others.first().map_or(0, |(len, _)| *len));
    let (mut window, mut small, mut large) = (Window::default(), Vec::new(), LargeString::default());
    for start in (0..len).step_by(WINDOW_BYTES) {
        for bytes in [&mut window.result, &mut window.first, &mut window.next] {
            bytes.resize(WINDOW_BYTES.min(len - start), 0);
        }
        keys.read_at(db, sources[0], start, &mut window.first)?;
        begin(&mut window);
        // One source that has ended stands for all of them.
        others.truncate(others.partition_point(|(len, _)| *len > start) + 1);
        for (_, key) in &others {
            runtime::pulse::work(window.next.len() as u64 / 256);
            keys.read_at(db, key, start, &mut window.next)?;
            add(&mut window);
        }
        if len > small_max {
            large.write_at(keys, start, &window.result)
        } else {
            small.extend_from_slice(&window.result)
        }
    }
    match len {
        0 => drop(keys.delete(db, into)),
        _ if len > small_max => {
            store_by(keys, at, Expires::Never, |keys| large.put(keys, at, Expires::Never))
        }
        _ => store(keys, at, &small, Expires::Never),
    }
    count(out, len);
    Ok(())
}
