//! Unions, intersections and differences of sorted sets, and of sets as if each member had the score 1.

use foldhash::fast::RandomState;
use indexmap::IndexMap;

use super::row;
use crate::SYNTAX;
use crate::base::answer::count;
use crate::base::args::{Options, float, integer, magnitude};
use crate::base::errors::Stop;
use crate::commands::sets;
use crate::data::keyspace::{Keyspace, Type};
use crate::data::types::{Collection, Set, SortedSet};
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{Light, Shows, Stores};
use crate::spec::Keys;

const fn shows(name: &'static str, since: &'static str, summary: &'static str) -> Row {
    row(name, -3, "readonly movablekeys", "RO access").on(Keys::COUNTED_FIRST).since(since, summary)
}

const fn stores(name: &'static str, since: &'static str, summary: &'static str) -> Row {
    row(name, -4, "write denyoom movablekeys", "OW update; RO access")
        .on(Keys::ONE_AND_COUNTED)
        .since(since, summary)
}

pub(in crate::commands) const ROWS: &[Row] = &[
    shows("zdiff", "6.2.0", "The members that only the first sorted set has")
        .work(147, Shows, |job| show(job, Operation::Difference)),
    stores("zdiffstore", "6.2.0", "Stores the difference of sorted sets")
        .work(148, Stores(0), |job| store(job, Operation::Difference)),
    shows("zinter", "6.2.0", "The members that all sorted sets have")
        .work(149, Shows, |job| show(job, Operation::Intersection)),
    shows("zintercard", "7.0.0", "How many members all sorted sets have").short().work(
        150,
        Light,
        count_common,
    ),
    stores("zinterstore", "2.0.0", "Stores the intersection of sorted sets")
        .work(151, Stores(0), |job| store(job, Operation::Intersection)),
    shows("zunion", "6.2.0", "The members that any sorted set has")
        .work(152, Shows, |job| show(job, Operation::Union)),
    stores("zunionstore", "2.0.0", "Stores the union of sorted sets")
        .work(153, Stores(0), |job| store(job, Operation::Union)),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Difference,
    Intersection,
    Union,
}

/// What a member takes while a union is made.
const UNITED_BYTES: u64 = 80;

type Members<'s> = Box<dyn Iterator<Item = (&'s [u8], f64)> + 's>;

fn zero_for_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// A key of a command. One of its two collections is empty.
struct Input {
    sorted: SortedSet,
    plain: Set,
    weight: f64,
}

impl Input {
    fn len(&self) -> usize {
        self.sorted.len() + self.plain.len()
    }

    fn score(&self, keys: &dyn Keyspace, member: &[u8]) -> Option<f64> {
        Some(
            self.sorted.score(keys, member).or_else(|| self.plain.contains(keys, member).then_some(1.0))?
                * self.weight,
        )
    }

    fn iter<'s>(&'s self, keys: &'s dyn Keyspace) -> impl Iterator<Item = (&'s [u8], f64)> {
        let all = self.sorted.iter(keys).chain(self.plain.iter(keys).map(|member| (member, 1.0)));
        all.map(|(member, score)| (member, zero_for_nan(score * self.weight)))
    }
}

/// The arguments of such a command.
struct Combination<'j> {
    operation: Operation,
    db: u8,
    names: &'j [&'j [u8]],
    weights: Vec<f64>,
    aggregate: fn(f64, f64) -> f64,
    with_scores: bool,
}

impl<'j> Combination<'j> {
    /// Reads the keys, whose number stands at a place, and answers the options behind them.
    fn of_keys(
        job: &Job<'j>,
        at: usize,
        operation: Operation,
    ) -> Result<(Combination<'j>, Options<'j, 'j>), Stop> {
        let len = integer(job.args[at])?;
        if len < 1 {
            return Err(format!("ERR at least 1 input key is needed for '{}' command", job.name).into());
        }
        let (names, options) = job.args[at + 1..].split_at_checked(magnitude(len)).ok_or(SYNTAX)?;
        let (weights, aggregate) = (vec![1.0; names.len()], |a, b| a + b);
        Ok((
            Combination { operation, db: job.db, names, weights, aggregate, with_scores: false },
            Options(options),
        ))
    }

    fn parse(job: &Job<'j>, stores: bool, operation: Operation) -> Result<Combination<'j>, Stop> {
        let (mut parsed, mut options) = Combination::of_keys(job, 1 + usize::from(stores), operation)?;
        while !options.is_empty() {
            if !stores && options.flag("WITHSCORES") {
                parsed.with_scores = true;
            } else if operation == Operation::Difference {
                return Err(SYNTAX.into());
            } else if options.flag("WEIGHTS") {
                let (weights, rest) = options.0.split_at_checked(parsed.names.len()).ok_or(SYNTAX)?;
                let weights: Option<_> = weights.iter().map(|weight| float(weight)).collect();
                (parsed.weights, options.0) = (weights.ok_or("ERR weight value is not a float")?, rest);
            } else {
                let [how] = options.take("AGGREGATE").ok_or(SYNTAX)?;
                parsed.aggregate = match &*how.to_ascii_uppercase() {
                    b"SUM" => |a, b| a + b,
                    b"MIN" => f64::min,
                    b"MAX" => f64::max,
                    _ => return Err(SYNTAX.into()),
                };
            }
        }
        Ok(parsed)
    }

    /// The smallest comes first where order is free, as in Redis: sums of fractions depend on it.
    fn inputs(&self, keys: &dyn Keyspace) -> Result<Vec<Input>, Stop> {
        let mut inputs = Vec::new();
        for (key, weight) in self.names.iter().zip(&self.weights) {
            let mut input = Input { sorted: SortedSet::default(), plain: Set::default(), weight: *weight };
            match keys.value(self.db, key) {
                Some(value) if value.kind == Type::Set => input.plain = Set::of(value)?,
                Some(value) => input.sorted = SortedSet::of(value)?,
                None => {}
            }
            inputs.push(input);
        }
        if self.operation != Operation::Difference {
            inputs.sort_by_key(Input::len);
        }
        if self.operation == Operation::Union {
            keys.limits().reserve(inputs.iter().map(|input| input.len() as u64 * UNITED_BYTES).sum())?;
        }
        Ok(inputs)
    }

    fn members<'s>(&'s self, inputs: &'s [Input], keys: &'s dyn Keyspace) -> Members<'s> {
        let (first, others) = (inputs[0].iter(keys), &inputs[1..]);
        let aggregate = |a, b| zero_for_nan((self.aggregate)(a, b));
        match self.operation {
            Operation::Difference => {
                Box::new(first.filter(move |(member, _)| {
                    others.iter().all(|other| other.score(keys, member).is_none())
                }))
            }
            Operation::Intersection => Box::new(first.filter_map(move |(member, score)| {
                let score = others
                    .iter()
                    .try_fold(score, |score, other| Some(aggregate(score, other.score(keys, member)?)));
                Some((member, score?))
            })),
            Operation::Union => {
                // Growing takes one step without a pulse, so the table begins with room for the largest inputs.
                let len = inputs.iter().rev().take(sets::FEW_SETS_MAX).map(Input::len).sum();
                let mut all = IndexMap::with_capacity_and_hasher(len, RandomState::default());
                all.extend(first.inspect(|_| runtime::pulse::work(4)));
                for (member, score) in others.iter().flat_map(|other| other.iter(keys)) {
                    runtime::pulse::work(4);
                    all.entry(member).and_modify(|known| *known = aggregate(*known, score)).or_insert(score);
                }
                Box::new(all.into_iter())
            }
        }
    }
}

fn show(job: &mut Job<'_>, operation: Operation) -> Result<(), Stop> {
    let (asked, room) = (Combination::parse(job, false, operation)?, job.room);
    let (keys, out) = job.read()?;
    let inputs = asked.inputs(keys)?;
    let mut members = room.collect(asked.members(&inputs, keys), size_of_val)?;
    let by_score =
        |a: &(&[u8], f64), b: &(&[u8], f64)| (a.1, a.0).partial_cmp(&(b.1, b.0)).expect("no score is NaN");
    members.sort_unstable_by(crate::base::limits::pulsing(by_score));
    room.members(out, members.len(), members, asked.with_scores)
}

fn store(job: &mut Job<'_>, operation: Operation) -> Result<(), Stop> {
    let (at, asked, event) = (job.key_in(1)?, Combination::parse(job, true, operation)?, job.name);
    let (room, (keys, out)) = (job.room, job.write()?);
    let members = super::gather(asked.members(&asked.inputs(keys)?, keys), room)?;
    super::store(keys, at, members, event, out);
    Ok(())
}

fn count_common(job: &mut Job<'_>) -> Result<(), Stop> {
    let (asked, options) = Combination::of_keys(job, 1, Operation::Intersection)?;
    let limit = sets::limit(options)?;
    let (keys, out) = job.read()?;
    count(out, asked.members(&asked.inputs(keys)?, keys).take(limit).count());
    Ok(())
}
