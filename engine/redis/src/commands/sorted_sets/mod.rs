//! Sorted sets: commands on single members, and pops.

pub(super) mod combining;
pub(super) mod ranges;

use net::resp::{Proto, reply};
use smallvec::SmallVec;

use super::pops::{EndNames, Pop};
use super::sampling::{Sample, Scan};
use super::{GROWS_FAST, RANDOM, READS, READS_FAST, WRITES_FAST, length, no_ops, on_key};
use crate::SYNTAX;
use crate::base::answer::{self, Room, count, header, no_array, number, value};
use crate::base::args::{NOT_A_FLOAT, NOT_POSITIVE, Options, at_least, element, float_in};
use crate::base::dialect::Dialect;
use crate::base::errors::Stop;
use crate::base::floats::shortest;
use crate::base::proto::PAIRS;
use crate::data::keyspace::Keyspace;
use crate::data::types::End::{self, Back, Front};
use crate::data::types::{Collection, KeyIn, SortedSet};
use crate::exec::waiting::Want;
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{Light, Pops, Shows, Takes, Unknown};
use crate::spec::{Keys, Mark};

const ENDS: EndNames = ["MIN", "MAX"];
const TAKES: &str = "RW access delete";

const fn row(name: &'static str, arity: i8, flags: &'static str, key_flags: &'static str) -> Row {
    on_key(name, arity, flags, key_flags).family("sorted-set", "@sortedset")
}

const fn pops_blocking(name: &'static str) -> Row {
    row(name, -3, "write blocking fast", TAKES)
        .on(Keys::BEFORE_ONE)
        .blocks(|args| Ok(Pop::one(Dialect::Redis8, args, Front)?.wants(&Want::Member)))
}

pub(super) const ROWS: &[Row] = &[
    row("bzmpop", -5, "write blocking movablekeys", TAKES)
        .on(Keys::COUNTED)
        .since("7.0.0", "Takes members from the first sorted set that has some, or waits")
        .blocks(|args| Ok(Pop::many_blocking(Dialect::Redis8, args, ENDS)?.wants(&Want::Member)))
        .mark(Mark::PopsMembers)
        .work(119, Takes, |job| pop_any(job, &Pop::many_blocking(job.dialect(), job.args, ENDS)?)),
    pops_blocking("bzpopmax").since("5.0.0", "Takes the highest member, or waits for one").work(
        120,
        Takes,
        |job| pop_any(job, &Pop::one(job.dialect(), job.args, Back)?),
    ),
    pops_blocking("bzpopmin").since("5.0.0", "Takes the lowest member, or waits for one").work(
        121,
        Takes,
        |job| pop_any(job, &Pop::one(job.dialect(), job.args, Front)?),
    ),
    row("zadd", -4, GROWS_FAST, "RW update")
        .since("1.2.0", "Adds members, or sets their scores")
        .no_op(no_ops::add_scored)
        .on_scored_member()
        .short()
        .work(122, Light, |job| add(job, Adding::default())),
    row("zcard", 2, READS_FAST, "RO").since("1.2.0", "How many members a sorted set has").short().work(
        123,
        Light,
        length::<SortedSet>,
    ),
    row("zincrby", 4, GROWS_FAST, "RW access update")
        .since("1.2.0", "Adds to the score of a member")
        .on_scored_member()
        .short()
        .work(124, Light, |job| add(job, Adding { increments: true, ..Adding::default() })),
    row("zmpop", -4, "write movablekeys", TAKES)
        .on(Keys::COUNTED_FIRST)
        .since("7.0.0", "Takes members from the first sorted set that has some")
        .brief_up_to(3)
        .work(125, Takes, |job| pop_any(job, &Pop::many(job.args, ENDS)?)),
    row("zmscore", -3, READS_FAST, "RO access").since("6.2.0", "The scores of members").on_field().work(
        126,
        Light,
        |job| scores(job, true),
    ),
    row("zpopmax", -2, WRITES_FAST, TAKES)
        .since("5.0.0", "Takes the highest members")
        .no_op(no_ops::pop_scored)
        .work(127, Pops, |job| pop(job, Back)),
    row("zpopmin", -2, WRITES_FAST, TAKES)
        .since("5.0.0", "Takes the lowest members")
        .no_op(no_ops::pop_scored)
        .work(128, Pops, |job| pop(job, Front)),
    row("zrandmember", -2, READS, "RO access")
        .tips(RANDOM)
        .since("6.2.0", "Random members")
        .brief_up_to(1)
        .work(129, Unknown, random),
    row("zrank", -3, READS_FAST, "RO access")
        .since("2.0.0", "How many members are lower than one")
        .on_field()
        .short()
        .work(130, Light, |job| rank(job, Front)),
    row("zrem", -3, WRITES_FAST, "RW delete")
        .since("1.2.0", "Removes members")
        .short()
        .on_field()
        .work(131, Light, remove),
    row("zrevrank", -3, READS_FAST, "RO access")
        .since("2.0.0", "How many members are higher than one")
        .on_field()
        .short()
        .work(132, Light, |job| rank(job, Back)),
    row("zscan", -3, READS, "RO access")
        .tips(RANDOM)
        .since("2.8.0", "Goes through a sorted set")
        .work(133, Shows, scan),
    row("zscore", 3, READS_FAST, "RO access")
        .since("1.2.0", "The score of a member")
        .on_field()
        .short()
        .work(134, Light, |job| scores(job, false)),
];

/// The options of ZADD.
#[derive(Clone, Copy, Default)]
pub(super) struct Adding {
    pub(super) only_new: bool,
    pub(super) only_known: bool,
    pub(super) only_higher: bool,
    pub(super) only_lower: bool,
    pub(super) counts_changed: bool,
    pub(super) increments: bool,
}

impl Adding {
    /// Takes an option if one comes next.
    fn take(&mut self, options: &mut Options<'_, '_>) -> bool {
        let flags = [
            ("NX", &mut self.only_new),
            ("XX", &mut self.only_known),
            ("GT", &mut self.only_higher),
            ("LT", &mut self.only_lower),
            ("CH", &mut self.counts_changed),
            ("INCR", &mut self.increments),
        ];
        flags.into_iter().find(|(word, _)| options.flag(word)).map(|(_, flag)| *flag = true).is_some()
    }

    /// The score that a member gets, unless the options leave it alone.
    fn score(self, old: Option<f64>, given: f64) -> Result<Option<f64>, Stop> {
        let Some(old) = old else { return Ok((!self.only_known).then_some(given)) };
        let new = if self.increments { old + given } else { given };
        if new.is_nan() && !self.only_new {
            return Err("ERR resulting score is not a number (NaN)".into());
        }
        let stays = self.only_new || self.only_higher && new <= old || self.only_lower && new >= old;
        Ok((!stays).then_some(new))
    }

    /// Adds members to the sorted set under the first argument, and answers as ZADD does.
    pub(super) fn add(self, job: &mut Job<'_>, members: &[(f64, &[u8])]) -> Result<(), Stop> {
        members.iter().try_for_each(|(_, member)| element(&[member]))?;
        let dialect = job.dialect();
        let (mut set, at, keys, out) = job.edit::<SortedSet>()?;
        let (len, mut changed, mut last) = (set.len(), 0, None);
        for (given, member) in members {
            let old = set.score(keys, member);
            last = self.score(old, *given)?;
            if let Some(new) = last.filter(|_| last != old) {
                set.set(keys, member, old, new);
                changed += 1;
            }
        }
        if changed > 0 {
            set.save(keys, at, if self.increments { "zincr" } else { "zadd" });
        }
        match self.increments {
            true => answer::score(out, last, dialect),
            false => count(out, if self.counts_changed { changed } else { set.len().saturating_sub(len) }),
        }
        Ok(())
    }
}

fn add(job: &mut Job<'_>, mut adding: Adding) -> Result<(), Stop> {
    let mut options = Options(&job.args[2..]);
    while adding.take(&mut options) {}
    let (pairs @ [_, ..], []) = options.0.as_chunks::<2>() else { return Err(SYNTAX.into()) };
    if adding.only_new && adding.only_known {
        return Err("ERR XX and NX options at the same time are not compatible".into());
    }
    if u8::from(adding.only_new) + u8::from(adding.only_higher) + u8::from(adding.only_lower) > 1 {
        return Err("ERR GT, LT, and/or NX options at the same time are not compatible".into());
    }
    if adding.increments && pairs.len() > 1 {
        return Err("ERR INCR option supports a single increment-element pair".into());
    }
    let members: Option<SmallVec<_, 2>> =
        pairs.iter().map(|[score, member]| Some((float_in(job.dialect(), score)?, *member))).collect();
    adding.add(job, &members.ok_or(NOT_A_FLOAT)?)
}

fn remove(job: &mut Job<'_>) -> Result<(), Stop> {
    let members = &job.args[2..];
    let (mut set, at, keys, out) = job.edit::<SortedSet>()?;
    let removed = members.iter().filter(|member| set.remove(keys, member)).count();
    set.save_counted(keys, at, "zrem", removed, out);
    Ok(())
}

fn scores(job: &mut Job<'_>, in_array: bool) -> Result<(), Stop> {
    let (members, dialect) = (&job.args[2..], job.dialect());
    let (set, keys, out) = job.view::<SortedSet>()?;
    if in_array {
        reply::array_header(out, members.len());
    }
    members.iter().for_each(|member| answer::score(out, set.score(keys, member), dialect));
    Ok(())
}

fn rank(job: &mut Job<'_>, from: End) -> Result<(), Stop> {
    let (member, dialect, with_score) = (job.args[2], job.dialect(), job.args.len() > 3);
    match job.args.len() {
        3 => {}
        4 if job.is(3, "WITHSCORE") => job.needs(3)?,
        4 if dialect.is_8() => return Err(SYNTAX.into()),
        _ => return Err(job.wrong_arity()),
    }
    let (set, keys, out) = job.view::<SortedSet>()?;
    let score = set.score(keys, member);
    let rank = score.map(|score| set.rank(keys, score, member));
    let rank = rank.map(|rank| if from == Front { rank } else { set.len().saturating_sub(rank + 1) });
    match (with_score, score) {
        (false, _) => number(out, rank),
        (true, None) => no_array(out),
        (true, Some(_)) => {
            reply::array_header(out, 2);
            number(out, rank);
            answer::score(out, score, dialect);
        }
    }
    Ok(())
}

/// Takes members from an end, and writes each with its score behind `before_each`.
fn take(
    (at, mut set): (KeyIn<'_>, SortedSet),
    (end, count): (End, usize),
    before_each: &[u8],
    keys: &mut dyn Keyspace,
    room: Room,
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    let (ranks, mut only) = (end.ranks(count, set.len()), None);
    room.each(out, set.range(keys, ranks.clone(), end), |out, (member, score)| {
        only = (ranks.len() == 1).then(|| member.to_vec());
        out.extend_from_slice(before_each);
        reply::bulk(out, member);
        answer::score(out, Some(score), room.dialect);
    })?;
    if !ranks.is_empty() {
        match only {
            Some(member) => set.pop(keys, end, &member),
            None => set.remove_range(keys, ranks),
        }
        set.save(keys, at, if end == Front { "zpopmin" } else { "zpopmax" });
    }
    Ok(())
}

fn pop(job: &mut Job<'_>, end: End) -> Result<(), Stop> {
    Options(job.args.get(3..).unwrap_or_default()).end()?;
    let (asked, room) =
        (job.args.get(2).map(|count| at_least(count, 0, NOT_POSITIVE)).transpose()?, job.room);
    let (set, at, keys, out) = job.edit::<SortedSet>()?;
    let len = asked.unwrap_or(1).min(set.len());
    if asked.is_some() {
        header(out, PAIRS, len)
    } else {
        reply::array_header(out, 2 * len)
    }
    take((at, set), (end, len), b"", keys, room, out)
}

fn pop_any(job: &mut Job<'_>, pop: &Pop<'_, '_>) -> Result<(), Stop> {
    let (db, room, skipped) = (job.db, job.room, job.skipped);
    let (keys, out) = job.write()?;
    let Some((at, set)) = pop.source::<SortedSet>(keys, db, skipped)? else {
        no_array(out);
        return Ok(());
    };
    reply::array_header(out, if pop.count.is_some() { 2 } else { 3 });
    reply::bulk(out, at.1);
    let Some(count) = pop.count else { return take((at, set), (pop.end, 1), b"", keys, room, out) };
    reply::array_header(out, count.min(set.len()));
    take((at, set), (pop.end, count), b"*2\r\n", keys, room, out)
}

fn random(job: &mut Job<'_>) -> Result<(), Stop> {
    let (sample, room) = (Sample::parse(job.args, "WITHSCORES")?, job.room);
    let (set, keys, out) = job.view::<SortedSet>()?;
    let (len, mut picked) = sample.take((keys, room), (set.len(), set.iter(keys)), |random| {
        let rank = usize::try_from(random.checked_rem(set.len() as u64)?).ok()?;
        set.range(keys, rank..rank + 1, Front).next()
    })?;
    if sample.count.is_none() {
        value(picked.next().map(|(member, _)| member), out);
        return Ok(());
    }
    room.members(out, len, picked, sample.with_values)
}

fn scan(job: &mut Job<'_>) -> Result<(), Stop> {
    let scan = Scan::parse(job, Some("NOSCORES"))?;
    let write: fn(&mut Vec<u8>, f64) = match job.dialect().probed("scanned_score") {
        Dialect::Redis7 => |out, score| reply::double(out, score, Proto::Resp2),
        _ => |out, score| reply::bulk(out, &shortest(score)),
    };
    let (set, keys, out) = job.view::<SortedSet>()?;
    scan.answer(set.scan(keys, scan.cursor, scan.count), Some(write), out);
    Ok(())
}

/// Copies members for a new sorted set, as long as memory allows.
pub(super) fn gather<'m>(
    members: impl Iterator<Item = (&'m [u8], f64)>,
    room: Room,
) -> Result<Vec<(Vec<u8>, f64)>, Stop> {
    // A member is copied on its way into the order and into the dictionary, and stands in both.
    room.collect(members.map(|(member, score)| (member.to_vec(), score)), |(member, _)| {
        320 + 6 * member.len()
    })
}

/// Stores members that all differ as a sorted set, and answers how many they are.
pub(super) fn store(
    keys: &mut dyn Keyspace,
    at: KeyIn<'_>,
    members: Vec<(Vec<u8>, f64)>,
    event: &'static str,
    out: &mut Vec<u8>,
) {
    count(out, members.len());
    SortedSet::build(keys, members).store(keys, at, event);
}
