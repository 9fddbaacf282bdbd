//! What to send next.

use super::keys::Picker;
use super::ledger::Ledger;
use super::requests::Stage;
use super::schedule::Schedule;
use super::workload::Phase;

/// Reads or writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    Read,
    Write,
}

/// One request that is to be sent, or was.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Operation {
    pub(crate) class: Class,
    pub(crate) key: u64,
    /// Its hash slot, once it is known and if it matters.
    pub(crate) slot: u16,
    /// For a verified write, its sequence. For a verified read, the lowest sequence that it may return.
    pub(crate) sequence: u32,
    /// The time at which the request was due. Its latency counts from then.
    pub(crate) due_ns: u64,
    /// The number of redirections so far.
    pub(crate) moves: u8,
    pub(crate) stage: Stage,
}

impl Operation {
    pub(crate) fn new(class: Class, key: u64, due_ns: u64) -> Operation {
        Operation { class, key, slot: 0, sequence: 0, due_ns, moves: 0, stage: Stage::default() }
    }
}

/// The result of [`Source::next`].
#[derive(Debug)]
pub(crate) enum Next {
    /// Send this.
    Send(Operation),
    /// Nothing is due before this time.
    At(u64),
    /// Nothing now; answers that are under way may change that.
    Wait,
    /// All was sent.
    Done,
}

/// One thread's requests of one phase.
#[derive(Debug)]
pub(crate) enum Source {
    Mix(Mix),
    Sweep(Sweep),
}

/// Random keys, reads and writes in a given proportion.
#[derive(Debug)]
pub(crate) struct Mix {
    pub(crate) picker: Picker,
    pub(crate) reads_percent: u8,
    /// Requests that are left.
    pub(crate) left: u64,
    pub(crate) end_ns: u64,
    /// None: a request is due when there is room for it.
    pub(crate) schedule: Option<Schedule>,
}

/// One request for every key, repeated until it succeeds.
#[derive(Debug)]
pub(crate) struct Sweep {
    pub(crate) phase: Phase,
    pub(crate) class: Class,
    /// The next key. The keys of one thread are `threads` apart.
    pub(crate) next: u64,
    pub(crate) threads: u64,
    pub(crate) keys: u64,
    pub(crate) again: Vec<u64>,
}

impl Source {
    /// An empty source, for a thread that has nothing to do yet.
    pub(crate) fn nothing() -> Source {
        let (phase, class) = (Phase::Preload, Class::Read);
        Source::Sweep(Sweep { phase, class, next: 0, threads: 1, keys: 0, again: Vec::new() })
    }

    pub(crate) fn next(&mut self, now_ns: u64, rng: &mut fastrand::Rng, ledger: Option<&mut Ledger>) -> Next {
        match self {
            Source::Mix(mix) => mix.next(now_ns, rng, ledger),
            Source::Sweep(sweep) => sweep.next(now_ns, ledger),
        }
    }

    /// The request was not answered as wanted, and had no effect that matters: a sweep sends it again.
    pub(crate) fn again(&mut self, operation: &Operation) {
        if let Source::Sweep(sweep) = self {
            sweep.again.push(operation.key);
        }
    }

    /// Takes a request that was due when the sending ended at `now_ns`. Returns its class and its due time.
    pub(crate) fn take_unsent(&mut self, now_ns: u64, rng: &mut fastrand::Rng) -> Option<(Class, u64)> {
        let Source::Mix(mix) = self else { return None };
        let end_ns = now_ns.min(mix.end_ns);
        let due_ns =
            mix.schedule.as_mut().filter(|schedule| mix.left > 0 && schedule.due() < end_ns)?.take(end_ns);
        mix.left -= 1;
        Some((mix.class(rng), due_ns))
    }

    /// The schedule's greatest lag behind its due times.
    pub(crate) fn lag_max_ns(&self) -> u64 {
        match self {
            Source::Mix(Mix { schedule: Some(schedule), .. }) => schedule.lag_max_ns(),
            _ => 0,
        }
    }

    /// Whether the source ends at a fixed time.
    pub(crate) fn ends_in_time(&self) -> bool {
        matches!(self, Source::Mix(mix) if mix.end_ns != u64::MAX)
    }

    /// Whether its time is up.
    pub(crate) fn is_over(&self, now_ns: u64) -> bool {
        matches!(self, Source::Mix(mix) if now_ns >= mix.end_ns)
    }

    pub(crate) fn is(&self, phase: Phase) -> bool {
        matches!(self, Source::Sweep(sweep) if sweep.phase == phase)
    }
}

impl Mix {
    fn class(&self, rng: &mut fastrand::Rng) -> Class {
        if rng.u8(0..100) < self.reads_percent { Class::Read } else { Class::Write }
    }

    fn next(&mut self, now_ns: u64, rng: &mut fastrand::Rng, ledger: Option<&mut Ledger>) -> Next {
        if self.left == 0 || now_ns >= self.end_ns {
            return Next::Done;
        }
        let due_ns = match &mut self.schedule {
            None => now_ns,
            Some(schedule) if schedule.due() >= self.end_ns => return Next::Done,
            Some(schedule) if schedule.due() > now_ns => return Next::At(schedule.due()),
            Some(schedule) => schedule.take(now_ns),
        };
        self.left -= 1;
        let class = self.class(rng);
        let key = self.picker.pick(rng);
        let operation = Operation::new(class, key, due_ns);
        Next::Send(match ledger {
            None => operation,
            Some(ledger) => verified(ledger, Operation { key: ledger.own(key), ..operation }),
        })
    }
}

/// Fits an operation to the ledger: a write moves to a nearby free key, or becomes a read if there is none.
fn verified(ledger: &mut Ledger, operation: Operation) -> Operation {
    if operation.class == Class::Write
        && let Some(key) = ledger.writable(operation.key)
    {
        return Operation { key, sequence: ledger.attempt(key), ..operation };
    }
    Operation { class: Class::Read, sequence: ledger.floor(operation.key), ..operation }
}

impl Sweep {
    fn next(&mut self, now_ns: u64, ledger: Option<&mut Ledger>) -> Next {
        let key = match self.again.pop() {
            Some(key) => key,
            None if self.next < self.keys => {
                self.next += self.threads;
                self.next - self.threads
            }
            None => return Next::Wait,
        };
        let sequence = match (ledger, self.class) {
            (None, _) => 0,
            (Some(ledger), Class::Write) => ledger.attempt(key),
            (Some(ledger), Class::Read) => ledger.floor(key),
        };
        Next::Send(Operation { sequence, ..Operation::new(self.class, key, now_ns) })
    }
}

#[cfg(test)]
mod tests {
    use super::super::keys::Distribution;
    use super::super::ledger::Outcome;
    use super::super::schedule::Arrival;
    use super::*;

    fn mix(left: u64, end_ns: u64, schedule: Option<Schedule>) -> Source {
        let picker = Picker::new(Distribution::Uniform, 100);
        Source::Mix(Mix { picker, reads_percent: 30, left, end_ns, schedule })
    }

    /// Runs in virtual time: time passes only when the source has nothing due.
    fn drain(source: &mut Source, mut now_ns: u64) -> (Vec<Operation>, u64) {
        let mut rng = fastrand::Rng::with_seed(4);
        let mut sent = Vec::new();
        loop {
            match source.next(now_ns, &mut rng, None) {
                Next::Send(operation) => sent.push(operation),
                Next::At(at) => now_ns = at,
                Next::Wait | Next::Done => return (sent, now_ns),
            }
        }
    }

    #[test]
    fn a_rate_is_kept_until_the_end() {
        let schedule = Schedule::new(Arrival::Fixed, 1000.0, 0, 0.0, 1);
        let (sent, now) = drain(&mut mix(u64::MAX, 2_000_000_000, Some(schedule)), 0);
        assert_eq!(sent.len(), 2000);
        assert!(now < 2_000_000_000);
        assert!(sent.iter().zip(0u64..).all(|(operation, n)| operation.due_ns == n * 1_000_000));
    }

    #[test]
    fn unsent_requests_end_with_the_time_or_with_their_number() {
        let unsent = |left, end_ns| {
            let mut source = mix(left, end_ns, Some(Schedule::new(Arrival::Fixed, 1e6, 0, 0.0, 1)));
            let mut rng = fastrand::Rng::with_seed(4);
            Vec::from_iter(std::iter::from_fn(|| Some(source.take_unsent(9000, &mut rng)?.1)))
        };
        assert_eq!(unsent(u64::MAX, 3000), [0, 1000, 2000]);
        assert_eq!(unsent(2, u64::MAX), [0, 1000]);
    }

    #[test]
    fn requests_end_a_mix_too_and_have_the_proportion() {
        let (sent, _) = drain(&mut mix(10_000, u64::MAX, None), 7);
        assert_eq!(sent.len(), 10_000);
        let reads = sent.iter().filter(|operation| operation.class == Class::Read).count();
        assert!((2_800..3_200).contains(&reads), "{reads} reads of 30 %");
        assert!(sent.iter().all(|operation| operation.key < 100 && operation.due_ns == 7));
    }

    #[test]
    fn a_sweep_sends_each_own_key_and_repeats_on_demand() {
        let sweep =
            Sweep { phase: Phase::Preload, class: Class::Write, next: 1, threads: 3, keys: 8, again: vec![] };
        let mut source = Source::Sweep(sweep);
        let (sent, _) = drain(&mut source, 0);
        assert_eq!(sent.iter().map(|operation| operation.key).collect::<Vec<_>>(), [1, 4, 7]);
        source.again(&sent[1]);
        let (sent, _) = drain(&mut source, 0);
        assert_eq!(sent.iter().map(|operation| operation.key).collect::<Vec<_>>(), [4]);
    }

    #[test]
    fn verified_writes_of_one_key_never_overlap() {
        let mut ledger = Ledger::new(1, 0, 1, 5, &[b'x'; 40]);
        let mut rng = fastrand::Rng::with_seed(4);
        let picker = Picker::new(Distribution::Uniform, 5);
        let mut source =
            Source::Mix(Mix { picker, reads_percent: 0, left: 12, end_ns: u64::MAX, schedule: None });
        let mut sent = Vec::new();
        while let Next::Send(operation) = source.next(0, &mut rng, Some(&mut ledger)) {
            sent.push(operation);
        }
        let writes: Vec<&Operation> =
            sent.iter().filter(|operation| operation.class == Class::Write).collect();
        let mut keys: Vec<u64> = writes.iter().map(|operation| operation.key).collect();
        keys.sort_unstable();
        assert_eq!(keys, [0, 1, 2, 3, 4], "each key is written once while nothing is answered");
        assert_eq!(sent.len(), 12, "the rest became reads");
        for write in writes {
            ledger.settle(write.key, write.sequence, Outcome::Acknowledged);
        }
        assert_eq!(ledger.verdict().acknowledged, 5);
    }
}
