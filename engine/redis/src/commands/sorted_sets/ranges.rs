//! Ranges of sorted sets: by rank, by score, by member. Each comes down to a range of ranks.

use std::ops::Range;

use super::row;
use crate::SYNTAX;
use crate::base::answer::count;
use crate::base::args::{Options, integer, ranks};
use crate::base::errors::Stop;
use crate::commands::{GROWS, READS, READS_FAST, WRITES};
use crate::data::keyspace::Keyspace;
use crate::data::types::End::{self, Back, Front};
use crate::data::types::{Collection, SortedSet};
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{Light, Removes, Shows, Stores};
use crate::spec::{Keys, Mark};

const fn shows(name: &'static str, since: &'static str, summary: &'static str) -> Row {
    row(name, -4, READS, "RO access").since(since, summary).mark(Mark::ReadsLinearly)
}

const fn removes(name: &'static str, since: &'static str, summary: &'static str) -> Row {
    row(name, 4, WRITES, "RW delete").since(since, summary)
}

pub(in crate::commands) const ROWS: &[Row] = &[
    row("zcount", 4, READS_FAST, "RO access")
        .since("2.0.0", "How many members lie between two scores")
        .short()
        .work(135, Light, |job| measure(job, By::Score)),
    row("zlexcount", 4, READS_FAST, "RO access")
        .since("2.8.9", "How many members lie between two strings")
        .short()
        .work(136, Light, |job| measure(job, By::Member)),
    shows("zrange", "1.2.0", "A range of members").work(137, Shows, |job| show(job, None)),
    shows("zrangebylex", "2.8.9", "The members between two strings")
        .work(138, Shows, |job| show(job, Some((By::Member, Front)))),
    shows("zrangebyscore", "1.0.5", "The members between two scores")
        .work(139, Shows, |job| show(job, Some((By::Score, Front)))),
    row("zrangestore", -5, GROWS, "OW update; RO access")
        .on(Keys::TWO)
        .since("6.2.0", "Stores a range of members")
        .work(140, Stores(0), store),
    removes("zremrangebylex", "2.8.9", "Removes the members between two strings")
        .work(141, Removes, |job| remove(job, By::Member)),
    removes("zremrangebyrank", "2.0.0", "Removes the members between two ranks")
        .work(142, Removes, |job| remove(job, By::Rank)),
    removes("zremrangebyscore", "1.2.0", "Removes the members between two scores").work(
        143,
        Removes,
        |job| remove(job, By::Score),
    ),
    shows("zrevrange", "1.2.0", "The members between two ranks, descending")
        .work(144, Shows, |job| show(job, Some((By::Rank, Back)))),
    shows("zrevrangebylex", "2.8.9", "The members between two strings, descending")
        .work(145, Shows, |job| show(job, Some((By::Member, Back)))),
    shows("zrevrangebyscore", "2.2.0", "The members between two scores, descending").work(
        146,
        Shows,
        |job| show(job, Some((By::Score, Back))),
    ),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Member,
}

/// A place between two members. With a score or a member: behind it, or else before it.
enum Cut<'a> {
    At(End),
    Score(f64, bool),
    Member(&'a [u8], bool),
}

impl<'a> Cut<'a> {
    fn parse(arg: &'a [u8], by: By, is_upper: bool) -> Result<Cut<'a>, Stop> {
        let (rest, is_open) = arg.strip_prefix(b"(").map_or((arg, false), |rest| (rest, true));
        if by == By::Score {
            let text = std::str::from_utf8(rest.trim_ascii_start()).ok();
            let score =
                if rest.is_empty() { Some(0.0) } else { text.and_then(|text| text.parse::<f64>().ok()) };
            let score = score.filter(|score| !score.is_nan()).ok_or("ERR min or max is not a float")?;
            return Ok(Cut::Score(score, is_open != is_upper));
        }
        match arg {
            b"-" => Ok(Cut::At(Front)),
            b"+" => Ok(Cut::At(Back)),
            [b'(' | b'[', member @ ..] => Ok(Cut::Member(member, is_open != is_upper)),
            _ => Err("ERR min or max not valid string range item".into()),
        }
    }

    fn rank(&self, set: &SortedSet, keys: &dyn Keyspace) -> usize {
        match *self {
            Cut::At(end) => end.ranks(0, set.len()).start,
            Cut::Score(score, false) => set.rank(keys, score, b""),
            Cut::Score(score, true) => set.rank_behind(keys, score),
            Cut::Member(member, is_behind) => {
                set.rank_by_member(keys, &[member, &[0][..is_behind.into()]].concat())
            }
        }
    }
}

enum Bounds<'a> {
    Ranks(i64, i64),
    Cuts(Cut<'a>, Cut<'a>),
}

/// The members that a command asks for.
struct Query<'a> {
    bounds: Bounds<'a>,
    from: End,
    /// LIMIT: how many to pass over, and to take.
    limit: (i64, i64),
    with_scores: bool,
}

impl<'a> Query<'a> {
    /// Reads two bounds and the options. A command's name may have `fixed` what ZRANGE is told by options.
    fn parse(args: &[&'a [u8]], fixed: Option<(By, End)>, may_show_scores: bool) -> Result<Query<'a>, Stop> {
        let ((mut by, mut from), mut options) = (fixed.unzip(), Options(&args[2..]));
        let (mut limit, mut with_scores) = ((0, -1), false);
        while !options.is_empty() {
            if may_show_scores && options.flag("WITHSCORES") {
                with_scores = true;
            } else if let Some([offset, count]) = options.take("LIMIT") {
                limit = (integer(offset)?, integer(count)?);
            } else if from.is_none() && options.flag("REV") {
                from = Some(Back);
            } else if by.is_none() && options.flag("BYLEX") {
                by = Some(By::Member);
            } else if by.is_none() && options.flag("BYSCORE") {
                by = Some(By::Score);
            } else {
                return Err(SYNTAX.into());
            }
        }
        let from = from.unwrap_or(Front);
        let (lower, upper) = if from == Front { (args[0], args[1]) } else { (args[1], args[0]) };
        let bounds = match by.unwrap_or(By::Rank) {
            By::Rank if limit.1 != -1 => {
                return Err(
                    "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"
                        .into(),
                );
            }
            By::Member if with_scores => {
                return Err("ERR syntax error, WITHSCORES not supported in combination with BYLEX".into());
            }
            By::Rank => Bounds::Ranks(integer(args[0])?, integer(args[1])?),
            by => Bounds::Cuts(Cut::parse(lower, by, false)?, Cut::parse(upper, by, true)?),
        };
        Ok(Query { bounds, from, limit, with_scores })
    }

    fn ranks(&self, set: &SortedSet, keys: &dyn Keyspace) -> Range<usize> {
        // A range, and the steps within it from the query's end.
        let (whole, steps) = match &self.bounds {
            Bounds::Ranks(first, last) => (0..set.len(), ranks(*first, *last, set.len())),
            Bounds::Cuts(lower, upper) => {
                let whole = lower.rank(set, keys)..upper.rank(set, keys);
                let up_to = |number: i64, most: usize| {
                    usize::try_from(number).map_or(most, |number| number.min(most))
                };
                let skipped = up_to(self.limit.0, whole.len());
                (whole.clone(), skipped..skipped + up_to(self.limit.1, whole.len() - skipped))
            }
        };
        match self.from {
            Front => whole.start + steps.start..whole.start + steps.end,
            Back => whole.end - steps.end..whole.end - steps.start,
        }
    }
}

fn show(job: &mut Job<'_>, fixed: Option<(By, End)>) -> Result<(), Stop> {
    let (query, room) = (Query::parse(&job.args[2..], fixed, true)?, job.room);
    let (set, keys, out) = job.view::<SortedSet>()?;
    let ranks = query.ranks(&set, keys);
    room.members(out, ranks.len(), set.range(keys, ranks, query.from), query.with_scores)
}

fn measure(job: &mut Job<'_>, by: By) -> Result<(), Stop> {
    let query = Query::parse(&job.args[2..], Some((by, Front)), false)?;
    let (set, keys, out) = job.view::<SortedSet>()?;
    count(out, query.ranks(&set, keys).len());
    Ok(())
}

fn remove(job: &mut Job<'_>, by: By) -> Result<(), Stop> {
    let (query, event) = (Query::parse(&job.args[2..], Some((by, Front)), false)?, job.name);
    let (mut set, at, keys, out) = job.edit::<SortedSet>()?;
    let ranks = query.ranks(&set, keys);
    set.remove_range(keys, ranks.clone());
    set.save_counted(keys, at, event, ranks.len(), out);
    Ok(())
}

fn store(job: &mut Job<'_>) -> Result<(), Stop> {
    let (to, from, query) = (job.key_in(1)?, job.key_in(2)?, Query::parse(&job.args[3..], None, false)?);
    let (room, (keys, out)) = (job.room, job.write()?);
    let set = SortedSet::open(keys, from)?;
    let members = super::gather(set.range(keys, query.ranks(&set, keys), Front), room)?;
    super::store(keys, to, members, "zrangestore", out);
    Ok(())
}
