//! Samples of requests, from which the balancer learns where the work is and which keys are used together.

/// The most samples of clients' requests in a report, and of a shard between two reports.
pub(crate) const SAMPLES_MAX: usize = 512;

/// Requests that belong together: one command, or a pipeline that keeps its order. A boundary among their slots would *cut* them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// The lowest slot of their keys.
    pub first: u16,
    /// The highest one.
    pub last: u16,
    /// Their number. In a report it is that of the requests a second which they stand for.
    pub requests: u32,
}

impl Sample {
    /// The sample of some requests, before their keys are added.
    pub fn without_keys(requests: usize) -> Sample {
        let requests = u32::try_from(requests).unwrap_or(u32::MAX);
        Sample { first: u16::MAX, last: 0, requests }
    }

    /// Adds the slot of a key.
    pub fn widen(&mut self, slot: u16) {
        (self.first, self.last) = (self.first.min(slot), self.last.max(slot));
    }

    /// Whether a key was added.
    pub fn has_keys(&self) -> bool {
        self.first <= self.last
    }
}

/// Requests since the last report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Their number.
    pub requests: u64,
    /// Some of them.
    pub samples: Vec<Sample>,
}

impl Traffic {
    /// The same work on some slots, if it was on all of them.
    pub(crate) fn narrowed(mut self, slots: &std::ops::Range<u16>) -> Traffic {
        for slot in self.samples.iter_mut().flat_map(|sample| [&mut sample.first, &mut sample.last]) {
            let place = usize::from(*slot) * slots.len() / usize::from(net::slot::SLOT_COUNT);
            *slot = slots.clone().nth(place).unwrap_or(0);
        }
        self
    }

    /// Adds later requests.
    pub fn add(&mut self, later: Traffic) {
        self.requests += later.requests;
        self.samples.extend(later.samples);
        self.samples.truncate(SAMPLES_MAX);
    }
}
