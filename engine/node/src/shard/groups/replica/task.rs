//! A call of a state machine that may take long. It runs as a task of the shard's [pulse](runtime::pulse), and owns the
//! machine until it ends.

use raft::{EntryId, Index, Term, Time};
use runtime::pulse::{Pulse, Task};
use smallvec::SmallVec;
use snapshot::{Attempts, Lookups, NotYet, PausedLook};

use super::machine::Machine;
use crate::app::{Decided, Ran};
use crate::base::health::Doing;
use crate::request::ReplyTo;
use crate::shard::groups::leader::Warmth;

/// How often the next request of each kind has missed blocks. With one count for all, the requests that pass a large one would reset
/// its count, and it would never end.
#[derive(Clone, Copy, Default)]
pub(crate) struct NextAttempts {
    pub(super) entry: Attempts,
    pub(super) decision: Attempts,
    reads: [Attempts; 3],
}

/// The line in which a read waits.
#[derive(Clone, Copy)]
pub(super) enum ReadLine {
    Independent,
    Ordered,
    Deferred,
}

impl ReadLine {
    #[inline]
    pub(super) fn of(proof: Proof, to: ReplyTo) -> ReadLine {
        match proof {
            Proof::Before(_) => ReadLine::Deferred,
            _ if to.is_independent() || runtime::mutant!("read.passing_resets_attempts") => {
                ReadLine::Independent
            }
            _ => ReadLine::Ordered,
        }
    }
}

impl NextAttempts {
    #[inline]
    pub(super) fn of_read(&mut self, line: ReadLine) -> &mut Attempts {
        &mut self.reads[line as usize]
    }
}

/// What a task takes along from its replica, and brings back.
pub(crate) struct Worker {
    pub(crate) machine: Machine,
    pub(crate) attempts: NextAttempts,
    /// The machine's answer.
    pub(crate) reply: Vec<u8>,
    /// The task's result. It travels in the worker's box, since a fiber copies what it takes and returns several times.
    pub(crate) ended: Option<Ended>,
}

impl Worker {
    #[cold]
    pub(super) fn empty() -> Box<Worker> {
        Box::new(Worker {
            machine: Machine::ABSENT,
            attempts: NextAttempts::default(),
            reply: Vec::new(),
            ended: None,
        })
    }
}

/// The result of a task.
pub(crate) enum Ended {
    /// An entry is applied, unless the group has stopped at it.
    Applied {
        entry: EntryId,
        command_bytes: usize,
        ran: Ran,
    },
    /// The next entry needs blocks that are not resident.
    NeedsBlocks,
    /// A query has run. `Ok(None)`: it panicked.
    Answered {
        query: SmallVec<u8, 64>,
        proof: Proof,
        answer: Result<Option<Ran>, NotYet>,
    },
    Decided(Decision),
    /// The answers to the first bundles of a round.
    Joined(Vec<Vec<u8>>),
    /// Later requests have run ahead, to request their blocks.
    Probed,
    /// The same at a leader, with the warmth of each place in its queue.
    Found(Vec<(usize, Warmth)>),
}

/// Why a read may be answered from the present state.
#[derive(Clone, Copy)]
pub(crate) enum Proof {
    /// A round or a lease has confirmed the leader.
    Confirmed,
    /// The next entry is committed, and of this leader's term.
    NextCommits,
    /// The read is deferred until just before this entry.
    Before(EntryId),
}

/// Commands that a leader is about to decide, at the end of its log. [`Matter::Commands`](crate::app::Matter::Commands) explains the flags.
pub(super) struct Undecided {
    pub(super) last: EntryId,
    pub(super) unix_ms: u64,
    pub(super) commands: Vec<Vec<u8>>,
    pub(super) are_forwarded: bool,
    pub(super) may_span: bool,
    /// Its only command was killed in a [void](Void) decision, and must end at once.
    pub(super) is_killed: bool,
}

/// What a leader has decided. It holds only while the log still ends at `last` in `term`.
pub(crate) struct Decision {
    pub(crate) term: Term,
    pub(crate) last: Index,
    pub(crate) unix_ms: u64,
    pub(crate) commands: Vec<Vec<u8>>,
    /// `Ok(None)`: the machine panicked.
    pub(crate) decided: Result<Option<Vec<Decided>>, Void>,
}

/// What is known of a decision that has missed blocks, by the places of its commands.
pub(crate) struct Void {
    pub(super) missed: Vec<usize>,
    /// The command that a kill has ended.
    pub(super) killed: Option<usize>,
}

/// A task that has paused.
pub(crate) struct Paused {
    task: Task<Box<Worker>>,
    lookups: Lookups,
    look: PausedLook,
    pub(crate) doing: Doing,
    /// When it was first resumed.
    pub(crate) since: Option<Time>,
}

/// Runs `call` until it ends or pauses.
#[inline]
pub(crate) fn start(
    pulse: &Pulse,
    lookups: &Lookups,
    doing: Doing,
    mut worker: Box<Worker>,
    call: impl FnOnce(&mut Worker, &Lookups) -> Ended + 'static,
) -> Result<Box<Worker>, Box<Paused>> {
    let own_lookups = lookups.clone();
    let mut task = pulse.task(move || {
        worker.ended = Some(call(&mut worker, &own_lookups));
        worker
    });
    // A lookup in cold files takes ten times as long as its units say.
    if matches!(doing, Doing::Reading(_)) && lookups.may_miss() {
        task.pause_often();
    }
    match task.resume() {
        Some(worker) => Ok(worker),
        None => Err(Box::new(Paused {
            task,
            lookups: lookups.clone(),
            look: lookups.pause(),
            doing,
            since: None,
        })),
    }
}

impl Paused {
    /// Runs the task until it ends or pauses again.
    pub(crate) fn resume(&mut self) -> Option<Box<Worker>> {
        self.lookups.resume(self.look);
        let ended = self.task.resume();
        self.look = self.lookups.pause();
        ended
    }

    /// Ends the script that the task runs. False: it runs none.
    pub(crate) fn kill_script(&mut self) -> bool {
        matches!(self.doing, Doing::Deciding(_)) && self.task.kill()
    }
}

impl Drop for Paused {
    /// Gives the task its look back, because a dropped task runs to its end and must still know of the blocks that it has missed.
    fn drop(&mut self) {
        self.lookups.resume(self.look);
    }
}
