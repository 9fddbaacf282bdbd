//! A machine without a cluster.

mod keys;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use machine::Machine;
use machine::call::changes::News;
use machine::call::completion::{Completion, completion};
use machine::call::reading::LocalSnapshot;
use machine::call::{CallAnswer, Outcome, put_sized, reply, request, take, take_sized};
use machine::format::Format;
use machine::run::{Halt, Runner, Versions};
use raft::{EntryId, GroupId, Index, Term};

use self::keys::TestKeys;
use crate::group::{Group, Handle};
use crate::link::feed::Subscription;
use crate::link::hub::Hub;
use crate::link::tasks::Tasks;
use crate::link::{AwaitedSnapshot, Link, Sending, lock};

/// The time at which a test begins: 2020-01-01.
const BEGIN_MS: u64 = 1_577_836_800_000;
/// A log is these bytes, its first version in 4 bytes, and its entries behind their lengths.
const MAGIC: &[u8] = b"ringraft test log 1\n";

/// One group of a machine in memory, with a clock that only [`Test::advance`] moves. It applies entries with the code of a real
/// replica, and gives the usual handles, whose calls are done when they return. A panic of the machine reaches the caller.
pub struct Test<M>(Arc<TestLink<M>>);

struct TestLink<M> {
    replica: Mutex<TestReplica<M>>,
    hub: Hub,
    tasks: Tasks,
}

struct TestReplica<M> {
    runner: Runner<M>,
    /// A write copies them while a snapshot has them.
    keys: Arc<TestKeys>,
    versions: Versions,
    index: u64,
    log: Vec<u8>,
}

/// Why a machine does not replay a log as it was applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// The bytes are not from [`Test::log`].
    #[error("this is no whole log of a test")]
    NoLog,
    /// The machine cannot read this entry, or fire its timers, for this reason.
    #[error("entry {0}: {1}")]
    Unreadable(u64, String),
    /// The machine's writes for this entry are not those of the machine that made the log.
    #[error("entry {0} has other writes than when it was first applied")]
    Differs(u64),
}

impl<M: Machine + Send> Test<M> {
    /// An empty group of this machine.
    pub fn new(machine: M) -> Test<M> {
        Test::at_version(machine, M::VERSION)
    }

    fn at_version(machine: M, version: u32) -> Test<M> {
        let (versions, log) = (
            Versions { are_logged: true, ..Versions::only(version) },
            [MAGIC, &version.to_le_bytes()].concat(),
        );
        let replica =
            TestReplica { runner: Runner::new(machine), keys: Arc::default(), versions, index: 1, log };
        let link = TestLink { replica: Mutex::new(replica), hub: Hub::default(), tasks: Tasks::default() };
        link.tasks.run(Duration::from_millis(BEGIN_MS));
        Test(Arc::new(link))
    }

    /// Applies the [log](Test::log) of another test, as a node does that starts with a new program. The log's version stays in
    /// force until [`Test::raise_version`].
    ///
    /// # Errors
    /// [`ReplayError`]: replicas with this machine would stop, or differ.
    pub fn replay(machine: M, log: &[u8]) -> Result<Test<M>, ReplayError> {
        let mut log = log.strip_prefix(MAGIC).ok_or(ReplayError::NoLog)?;
        let test = Test::at_version(machine, u32::from_le_bytes(take(&mut log).ok_or(ReplayError::NoLog)?));
        let mut replica = lock(&test.0.replica);
        while !log.is_empty() {
            let applied = replica.apply(take_sized(&mut log).ok_or(ReplayError::NoLog)?, &test.0.hub);
            applied.map_err(|halt| ReplayError::Unreadable(replica.index, halt.to_string()))?;
        }
        test.0.tasks.run(Duration::from_millis(replica.runner.unix_ms()));
        let differs_at = replica.runner.differs_at();
        drop(replica);
        differs_at.map_or(Ok(test), |index| Err(ReplayError::Differs(index)))
    }

    /// All entries so far, with the hashes of their writes. Keep the log of each released version in a file, and replay it.
    pub fn log(&self) -> Vec<u8> {
        self.0.tick();
        lock(&self.0.replica).log.clone()
    }

    /// Puts the machine's own version in force.
    pub fn raise_version(&self) {
        lock(&self.0.replica).versions.current = M::VERSION;
        self.0.tick();
    }

    /// The group, for [`Map::new`](crate::Map::new).
    pub fn group(&self) -> Group {
        Group::new(GroupId(1), self.0.clone())
    }

    /// The handle, for the code that uses the machine.
    pub fn handle(&self) -> Handle<M> {
        Handle::new(self.group())
    }

    /// Applies a command.
    ///
    /// # Panics
    /// Where [`Handle::propose`] gives an error.
    #[track_caller]
    pub fn apply(&self, command: &M::Command) -> M::Reply {
        self.handle().propose_blocking(command).expect("the command is answered")
    }

    /// Answers a query.
    ///
    /// # Panics
    /// Where [`Handle::query`] gives an error.
    #[track_caller]
    pub fn query(&self, query: &M::Query) -> M::Answer {
        self.handle().query_blocking(query).expect("the query is answered")
    }

    /// The clock, in milliseconds since 1970.
    pub fn unix_ms(&self) -> u64 {
        self.0.unix_ms()
    }

    /// Moves the clock on. Each timer fires at its time, and leases are renewed on the way.
    pub fn advance(&self, time: Duration) {
        let TestLink { replica, tasks, .. } = &*self.0;
        let (mut now, end) = (tasks.now(), tasks.now() + time);
        loop {
            let pause = tasks.run(now).unwrap_or(end);
            let due = Duration::from_millis(lock(replica).due_ms());
            match now {
                _ if due <= now => self.0.tick(),
                _ if now == end => return,
                _ => now = due.min(pause).min(end),
            }
        }
    }
}

impl<M: Machine> TestReplica<M> {
    fn due_ms(&self) -> u64 {
        self.runner.due_ms(self.versions)
    }

    fn apply(&mut self, entry: &[u8], hub: &Hub) -> Result<Vec<u8>, Halt> {
        self.index += 1;
        let mut effect =
            self.runner.run(&*self.keys, EntryId::new(Term(1), Index(self.index)), entry, self.versions)?;
        Arc::make_mut(&mut self.keys).store(self.index, &mut effect);
        let reply = std::mem::take(&mut effect.reply);
        hub.publish(&News { has_gap: false, entries: vec![(self.index, self.runner.commit_whole(effect))] });
        put_sized(&mut self.log, entry);
        Ok(reply)
    }
}

impl<M: Machine> TestLink<M> {
    fn unix_ms(&self) -> u64 {
        self.tasks.now().as_millis().try_into().unwrap_or(u64::MAX)
    }

    fn tick(&self) {
        let replica = lock(&self.replica);
        let tick = replica.runner.tick(&*replica.keys, self.unix_ms(), replica.versions);
        drop(replica);
        self.lead(tick).unwrap_or_else(|halt| panic!("{halt}"));
    }

    fn lead(&self, mut entry: Vec<u8>) -> Result<Vec<u8>, Halt> {
        let mut replica = lock(&self.replica);
        replica.runner.check(&entry, replica.versions)?;
        if M::IS_DATED {
            request::date(&mut entry);
        }
        request::stamp(&mut entry, self.unix_ms(), replica.runner.in_force(replica.versions));
        replica.apply(&entry, &self.hub)
    }
}

impl<M: Machine + Send> Link for TestLink<M> {
    fn call(&self, request: Sending) -> Completion<CallAnswer> {
        let done = if request.is_write {
            self.lead(request.bytes).ok()
        } else if request::as_snapshot::<M>(&request.bytes).is_some() {
            // A handle with a replica asks only for the revision, which its snapshot has already.
            let mut answer = Vec::new();
            reply::encode(Format::Named, 0, &(), &mut answer);
            Some(answer)
        } else {
            let (replica, mut answer) = (lock(&self.replica), Vec::new());
            replica
                .runner
                .query(&*replica.keys, &request.bytes, replica.versions, &mut answer)
                .ok()
                .map(|()| answer)
        };
        let (caller, answer) = completion();
        caller.complete(done.map_or((Outcome::NotKnown, Vec::new()), |bytes| (Outcome::Done, bytes)));
        answer
    }

    fn subscribe(&self, _group: GroupId, prefix: &[u8]) -> Subscription {
        self.hub.subscribe(prefix)
    }

    fn demand_snapshot(
        &self,
        _group: GroupId,
        _offered: machine::call::reading::Offered,
    ) -> Option<AwaitedSnapshot> {
        let replica = lock(&self.replica);
        let now: LocalSnapshot = (*replica.runner.revisions().end(), replica.keys.clone());
        Some(Box::new(move |_| {
            let (caller, snapshot) = completion();
            caller.complete(now.clone());
            Some(snapshot)
        }))
    }

    fn tasks(&self) -> Tasks {
        self.tasks.clone()
    }
}

impl<M: Machine> std::fmt::Debug for Test<M> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Test")
            .field("machine", &M::NAME)
            .field("unix_ms", &self.0.unix_ms())
            .finish_non_exhaustive()
    }
}
