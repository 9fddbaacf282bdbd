//! Samples of the keys that scripts use without declaring them, for the [balancer](node::balance). Only a leader sees those.

use std::cell::{Cell, RefCell};

use node::balance::{Sample, Traffic};
use redis::{Command, key_slot};

/// The commands that are sampled between two reviews.
const REVIEW_SAMPLES: usize = 8;

/// What a leader has seen of its decided commands since the last review.
#[derive(Debug, Default)]
pub(super) struct ScriptSamples {
    traffic: RefCell<Traffic>,
    /// The samples that it still wants.
    wanted: Cell<usize>,
    /// The declared keys of the sampled command that is being decided.
    declared: Cell<Option<Sample>>,
}

impl ScriptSamples {
    /// Counts a command whose decision begins.
    #[inline]
    pub(super) fn begin(&self, command: &[u8]) {
        self.traffic.borrow_mut().requests += 1;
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
        // It gets keys only if some are undeclared, because its client's shard has sampled the others.
        self.traffic.borrow_mut().samples.push(Sample::without_keys(1));
    }

    /// Notes the slot of a key that a script uses.
    #[inline]
    pub(super) fn note(&self, slot: u16) {
        if let Some(declared) = self.declared.get().filter(|all| !(all.first..=all.last).contains(&slot))
            && let Some(sample) = self.traffic.borrow_mut().samples.last_mut()
        {
            *sample = if sample.has_keys() { *sample } else { declared };
            sample.widen(slot);
        }
    }

    /// Notes that no command is being decided.
    #[inline]
    pub(super) fn end(&self) {
        self.declared.set(None);
    }

    /// Hands out what it has seen, and begins anew.
    pub(super) fn review(&self) -> Traffic {
        self.wanted.set(REVIEW_SAMPLES);
        self.traffic.take()
    }
}
