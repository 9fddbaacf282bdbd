//! The families of a run: which are in use, what was asked of each, and how it ended.
//!
//! The search for an order is exponential in the requests without an answer. So a family is replaced by a new one
//! before it has too many of them, and every history can be decided.

use fastrand::Rng;
use testkit::client::Value;

use super::draw::Draw;
use super::model::Type;
use super::request::Request;

/// A family is replaced when it has this many answers,
const ANSWERED_MAX: usize = 250;
/// or this many requests whose outcome will stay unknown,
const UNKNOWN_MAX: usize = 3;
/// or this many of those together with the requests in flight.
const OPEN_MAX: usize = 6;

/// How a request ended.
pub type Outcome = crate::history::Outcome<String>;

/// One request of a history.
#[derive(Clone, Debug)]
pub struct Operation {
    /// What was asked.
    pub request: Request,
    /// When, in nanoseconds.
    pub called: u64,
    /// How it ended.
    pub outcome: Outcome,
}

/// Two keys and their history.
#[derive(Debug)]
pub struct Family {
    /// The type of the keys.
    pub of: Type,
    /// In the order of their calls.
    pub operations: Vec<Operation>,
    draw: Draw,
    answered: usize,
    unknown: usize,
    in_flight: usize,
}

/// A request in flight.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// The number of its family.
    pub family: usize,
    operation: usize,
}

/// All families of a run.
#[derive(Debug)]
pub struct Recording {
    rng: Rng,
    families: Vec<Family>,
    in_use: Vec<usize>,
}

impl Recording {
    /// With one family in use for each of `types`.
    pub fn new(seed: u64, types: &[Type]) -> Recording {
        let mut recording = Recording { rng: Rng::with_seed(seed), families: Vec::new(), in_use: Vec::new() };
        recording.in_use = types.iter().map(|of| recording.add(*of)).collect();
        recording
    }

    fn add(&mut self, of: Type) -> usize {
        let number = self.families.len();
        let draw = Draw::new(number, of, self.rng.fork());
        self.families.push(Family {
            of,
            operations: Vec::new(),
            draw,
            answered: 0,
            unknown: 0,
            in_flight: 0,
        });
        number
    }

    /// The families by their numbers.
    pub fn families(&self) -> &[Family] {
        &self.families
    }

    /// How many requests were answered.
    pub fn answered(&self) -> usize {
        self.families.iter().map(|family| family.answered).sum()
    }

    /// The next request, and its family.
    pub fn draw(&mut self) -> (usize, Request) {
        let place = self.rng.usize(..self.in_use.len());
        let Family { of, answered, unknown, in_flight, .. } = self.families[self.in_use[place]];
        if answered >= ANSWERED_MAX || unknown >= UNKNOWN_MAX || unknown + in_flight >= OPEN_MAX {
            self.in_use[place] = self.add(of);
        }
        let family = self.in_use[place];
        (family, self.families[family].draw.request())
    }

    /// The requests that read all that is left, and their families.
    pub fn last_reads(&self) -> Vec<(usize, Request)> {
        let mut reads = Vec::new();
        for (number, Family { draw, .. }) in self.families.iter().enumerate() {
            reads.extend(
                draw.keys.iter().flat_map(|key| draw.whole(key)).map(|line| (number, Request::Plain(line))),
            );
        }
        reads
    }

    /// For each family of lists a pop that waits for ever, and a push that must end the wait: it has an element for every
    /// abandoned pop too.
    pub fn last_handovers(&self) -> impl Iterator<Item = [(usize, Request); 2]> {
        let lists = self.families.iter().enumerate().filter(|(_, family)| family.of == Type::List);
        lists.map(|(number, family)| {
            let (key, elements) = (&family.draw.keys[0], " last".repeat(family.unknown + 1));
            [format!("BLPOP {key} 0"), format!("RPUSH {key}{elements}")]
                .map(|line| (number, Request::Plain(line)))
        })
    }

    /// Notes a request before its first byte is sent.
    pub fn call(&mut self, family: usize, request: Request, called: u64) -> Call {
        let Family { operations, in_flight, .. } = &mut self.families[family];
        *in_flight += 1;
        operations.push(Operation { request, called, outcome: Outcome::Unknown });
        Call { family, operation: operations.len() - 1 }
    }

    /// Notes the last reply to a request, or that none came.
    pub fn end(&mut self, call: Call, reply: Option<&Value>, returned: u64) -> &Outcome {
        let family = &mut self.families[call.family];
        let Operation { request, outcome, .. } = &mut family.operations[call.operation];
        *outcome = reply.map_or(Outcome::Unknown, |reply| request.outcome(reply, returned));
        family.in_flight -= 1;
        family.unknown += usize::from(*outcome == Outcome::Unknown);
        family.answered += usize::from(matches!(outcome, Outcome::Ok { .. }));
        outcome
    }
}
