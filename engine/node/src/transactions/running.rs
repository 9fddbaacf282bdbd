//! The transactions that a shard coordinates. Each is a function that awaits the answers to its steps, and runs as a task.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Waker};

use net::ranges::Ranges;
use net::steps::{StepAction, TransactionId};
use runtime::pulse::{Pulse, Task};

use super::commit;
use super::coordinator::Coordinator;
use super::link::{Link, StepId};
use super::participant::Stale;
use crate::request::{Outcome, Sponsor};

type Function = Pin<Box<dyn Future<Output = ()>>>;

enum Work {
    Waiting(Function),
    /// Its task ends with the function, if that waits for answers.
    Paused(Task<Option<Function>>),
}

struct Running {
    link: Rc<Link>,
    work: Option<Work>,
}

/// The open transactions of one shard, by their numbers.
pub struct Transactions {
    /// What they share.
    pub coordinator: Rc<Coordinator>,
    running: BTreeMap<u32, Running>,
    last_number: u32,
}

impl Transactions {
    /// None yet.
    pub fn new(coordinator: Coordinator) -> Transactions {
        Transactions { coordinator: Rc::new(coordinator), running: BTreeMap::new(), last_number: 0 }
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.running.len()
    }

    /// The link of one, while it is open.
    pub fn link(&self, number: u32) -> Option<&Link> {
        self.running.get(&number).map(|running| &*running.link)
    }

    /// The links of those for which clients wait.
    pub fn of_clients(&self) -> impl Iterator<Item = &Link> {
        self.running.values().map(|running| &*running.link).filter(|link| link.sponsor == Sponsor::Clients)
    }

    /// The number of the next one.
    pub fn next_number(&self) -> u32 {
        self.last_number.checked_add(1).unwrap_or(1)
    }

    /// Begins one, and returns its number. Its age is the wall clock.
    pub fn start<F>(&mut self, age_ms: u64, sponsor: Sponsor, make: impl FnOnce(Rc<Link>) -> F) -> u32
    where
        F: Future<Output = ()> + 'static,
    {
        self.last_number = self.next_number();
        let link =
            Link::new(&self.coordinator, self.last_number, TransactionId { age_ms, nonce: 0 }, sponsor);
        let work = Some(Work::Waiting(Box::pin(make(Rc::clone(&link)))));
        self.running.insert(self.last_number, Running { link, work });
        self.last_number
    }

    /// Ends a transaction of which the leader of `group` has heard nothing for long.
    pub fn recover(&mut self, group: raft::GroupId, Stale { id, groups, is_committed }: Stale) {
        let is_recovery =
            |Running { link, .. }: &Running| link.sponsor == Sponsor::Cluster && link.id.get() == id;
        if groups.is_empty() {
            self.coordinator.tell(group, id, StepAction::Abort);
        } else if !self.running.values().any(is_recovery) {
            self.start(id.age_ms, Sponsor::Cluster, |link| {
                link.id.set(id);
                async move { commit::recover(&link, &groups, is_committed).await }
            });
        }
    }

    /// Has new attempts go by other ranges.
    pub fn follow_ranges(&mut self, ranges: &Ranges) {
        self.coordinator.ranges.replace(ranges.clone());
        self.running.values().for_each(|running| running.link.is_due.set(true));
    }

    /// Takes the answer to a step.
    pub fn hear(&self, id: StepId, outcome: Outcome, bytes: Cow<'_, [u8]>) {
        match self.running.get(&id.number) {
            Some(running) => running.link.hear(id, outcome, bytes.into_owned()),
            None => self.coordinator.hear_late(id, &bytes),
        }
    }

    /// Does the work that time makes due.
    pub fn tick(&self) {
        self.running.values().for_each(|running| running.link.tick());
        self.coordinator.forget_commits();
    }

    /// Ends the scripts of the tasks that have paused, and counts them.
    pub fn kill_scripts(&mut self) -> u64 {
        let paused = self.running.values_mut().filter_map(|running| match &mut running.work {
            Some(Work::Paused(task)) => Some(task),
            _ => None,
        });
        paused.map(|task| u64::from(task.kill())).sum()
    }

    /// Runs those that are due, from a number on, and returns whether one can go on at once. `ended` sees each that ends.
    pub fn advance(&mut self, pulse: &Pulse, first: u32, ended: impl Fn(&Link)) -> bool {
        let mut has_more = false;
        self.running.retain(|number, Running { link, work }| {
            let is_working = |work: &Work| matches!(work, Work::Paused(_)) && !link.is_blocked.get();
            let is_due = |work: &mut Work| *number >= first && (is_working(work) || link.is_due.take());
            let mut task = match work.take_if(is_due) {
                None => return true,
                Some(Work::Paused(task)) => task,
                Some(Work::Waiting(mut function)) => pulse.task(|| {
                    let poll = function.as_mut().poll(&mut Context::from_waker(Waker::noop()));
                    poll.is_pending().then_some(function)
                }),
            };
            *work = match task.resume() {
                None => Some(Work::Paused(task)),
                Some(rest) => rest.map(Work::Waiting),
            };
            has_more |= work.as_ref().is_some_and(is_working) || link.is_due.get();
            if work.is_none() {
                ended(link);
            }
            work.is_some()
        });
        has_more
    }
}
