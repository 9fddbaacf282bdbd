//! Samples of the keys that scripts use without declaring them, for the [balancer](node::balance). Only a leader sees those.

use std::cell::{Cell, RefCell};

use node::app::traffic::{Sample, Traffic};
use redis::cross_group::Reach;
use redis::{Call, Command, key_slot};

/// The commands that are sampled between two reviews.
const REVIEW_SAMPLES: usize = 8;

/// What a leader has seen of its decided commands since the last review.
#[derive(Debug, Default)]
pub(super) struct ScriptSamples {
    decided: Cell<u64>,
    /// A sample has keys only if some are undeclared, because the shard of its client has sampled the others.
    samples: RefCell<Vec<Sample>>,
    /// The samples that it still wants.
    wanted: Cell<usize>,
    /// The declared keys of the sampled command that is being decided.
    declared: Cell<Option<Sample>>,
}

impl ScriptSamples {
    /// Whether it wants to see the calls of the next commands.
    pub(super) fn is_looking(&self) -> bool {
        self.wanted.get() > 0 || self.declared.get().is_some()
    }

    /// Counts a command whose decision begins.
    #[inline]
    pub(super) fn begin(&self, command: &[u8]) {
        self.decided.update(|count| count + 1);
        self.end();
        if self.wanted.get() > 0 {
            self.begin_sample(command);
        }
    }

    #[cold]
    fn begin_sample(&self, command: &[u8]) {
        self.wanted.update(|wanted| wanted - 1);
        let mut declared = Sample::without_keys(1);
        if let Some(command) = Command::unwrapped(command) {
            command.for_each_key(|_, key| declared.widen(key_slot(key)));
        }
        self.declared.set(Some(declared));
        self.samples.borrow_mut().push(Sample::without_keys(1));
    }

    /// Notes the keys of a script's call.
    #[inline]
    pub(super) fn note(&self, call: &Call<'_>) {
        let Some(declared) = self.declared.get() else { return };
        call.for_each_key(|_, key| {
            let slot = key_slot(key);
            if !(declared.first..=declared.last).contains(&slot)
                && let Some(sample) = self.samples.borrow_mut().last_mut()
            {
                *sample = if sample.has_keys() { *sample } else { declared };
                sample.widen(slot);
            }
        });
    }

    /// Notes that no command is being decided.
    #[inline]
    pub(super) fn end(&self) {
        self.declared.set(None);
    }

    /// Hands out the commands with undeclared keys, and begins anew. Each sample stands for its part of the decided ones.
    pub(super) fn review(&self) -> Traffic {
        self.wanted.set(REVIEW_SAMPLES);
        let mut samples = self.samples.take();
        let each = self.decided.take() / samples.len().max(1) as u64;
        samples.retain(Sample::has_keys);
        samples.iter_mut().for_each(|sample| sample.requests = u32::try_from(each).unwrap_or(u32::MAX));
        Traffic { requests: each * samples.len() as u64, samples }
    }
}

/// The reach of the only group, which is all keys.
impl Reach for ScriptSamples {
    fn admits(&self, call: &Call<'_>, is_scripted: bool) -> bool {
        if is_scripted {
            self.note(call);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use node::app::App;

    use super::*;
    use crate::kv::tests::fixture::FakeCluster;

    #[test]
    fn only_scripts_with_undeclared_keys_are_sampled_and_weigh_as_their_part_of_all() {
        let mut cluster = FakeCluster::new(1, redis::Redirect::Proxy).at_level(4);
        cluster.groups[0].take_traffic();
        for keys in ["1 a", "2 a b", "2 a b", "2 a b"].repeat(10) {
            cluster.line(&format!("EVAL redis.call('mget','a','b') {keys}"));
        }
        let sample = Sample { first: key_slot(b"b"), last: key_slot(b"a"), requests: 5 };
        assert_eq!(cluster.groups[0].take_traffic(), Traffic { requests: 10, samples: vec![sample; 2] });
    }
}
