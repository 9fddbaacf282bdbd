//! Samples of the clients' requests, from which the [balancer](node::balance) learns where the work is and what a boundary would cut.

use redis::{Command, SLOT_COUNT, key_slot};

use crate::clients::bodies::{RequestBody, Requests};
use node::app::traffic::{Sample, Traffic};
use node::request::RequestHead;

/// The samples between two reviews, and of one turn.
const REVIEW_SAMPLES: usize = 16;
const TURN_SAMPLES: usize = 8;
/// The requests of a pipeline that are looked at.
const LOOKED_AT_MAX: usize = 32;

/// What a shard has seen since its last review.
#[derive(Default)]
pub(crate) struct Sampler {
    traffic: Traffic,
    /// The samples that it still wants.
    wanted: usize,
    /// A pipeline keeps its order across groups, so its requests belong together.
    joins_pipelines: bool,
    /// Counts the sampled turns, so that each begins at another of its connections.
    turns: usize,
}

impl Sampler {
    /// Counts the requests of a turn, and samples the first turns after a review.
    #[inline]
    pub(crate) fn note(&mut self, requests: &Requests<'_>) {
        self.traffic.requests += requests.len() as u64;
        if self.wanted > 0 && !requests.is_empty() {
            self.sample(requests);
        }
    }

    #[cold]
    fn sample(&mut self, requests: &Requests<'_>) {
        let joins_pipelines = self.joins_pipelines;
        let source = |head: &RequestHead| {
            head.reply_to.ticket().map(|to| (to.socket, (!joins_pipelines).then_some(to.reply)))
        };
        let units = || requests.chunk_by(|one, next| source(&one.0) == source(&next.0));
        let step = units().count().div_ceil(TURN_SAMPLES);
        self.turns += 1;
        for unit in units().skip(self.turns % step).step_by(step).take(self.wanted) {
            self.wanted -= 1;
            self.traffic.samples.extend(sample_of(unit));
        }
    }

    /// Hands out what it has seen, and begins anew.
    pub(crate) fn review(&mut self, joins_pipelines: bool) -> Traffic {
        (self.wanted, self.joins_pipelines) = (REVIEW_SAMPLES, joins_pipelines);
        std::mem::take(&mut self.traffic)
    }
}

/// `None`: the requests name no key.
fn sample_of(unit: &[(RequestHead, RequestBody<'_>)]) -> Option<Sample> {
    let mut sample = Sample::without_keys(unit.len());
    let mut add = |command: &Command<'_>| {
        command.for_each_key(|_, key| sample.widen(key_slot(key)));
        // A SCAN asks one group at a time.
        command.for_each_call(|call| {
            if call.reaches_all() && !call.is_named("scan") {
                [0, SLOT_COUNT - 1].into_iter().for_each(|slot| sample.widen(slot));
            }
        });
    };
    for (_, body) in unit
        .iter()
        .filter(|(head, _)| head.group.0 > 0 && head.kind != node::request::Kind::Control)
        .take(LOOKED_AT_MAX)
    {
        match body {
            RequestBody::Command(command) => add(command),
            RequestBody::Owned(bytes) => Command::unwrapped(bytes).iter().for_each(&mut add),
        }
    }
    sample.has_keys().then_some(sample)
}
