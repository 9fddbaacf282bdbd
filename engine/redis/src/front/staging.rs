//! A request on its way through a [stage](crate::stages), without I/O. One step is under way at a time.

use net::level::{Feature, Level};
use net::resp::{Limits, parse_integer};
use raft::GroupId;

use super::gather::Gather;
use super::plan::{Asked, Plan, Request, Way};
use super::table::find;
use crate::base::dialect::Dialect;
use crate::base::limits::VALUE_BYTES_MAX;
use crate::entry::command::{Call, Command, List};
use crate::entry::stage::{LOST, Stage, StageAction};
use crate::spec::Mark;

/// The entries of stages.
pub const STAGES: Feature = Feature { what: "a request that is larger than one entry", needs: Level(3) };

/// How often a step is repeated, and how often a request begins anew.
const REPETITIONS_MAX: u8 = 8;

/// The limits for parsing requests of up to `bytes_max`.
pub fn parser_limits(bytes_max: usize) -> Limits {
    let (usual, bytes_max) =
        (Limits::default(), u32::try_from(bytes_max).expect("a request has about 512 MiB at most"));
    Limits { bulk_bytes_max: bytes_max, command_bytes_max: bytes_max.max(usual.command_bytes_max), ..usual }
}

/// Whether a command takes those of its arguments that are longer than [`VALUE_BYTES_MAX`].
pub fn takes_lengths(args: &[&[u8]], level: Level) -> bool {
    args.iter().position(|arg| arg.len() > VALUE_BYTES_MAX).is_none_or(|at| {
        at > 1 && level >= STAGES.needs && find(args[0]).is_some_and(|row| row.is(Mark::TakesLongStrings))
    })
}

/// Turns a plan for one group into an encoded request for its leader to decide. Any other plan stays as it is.
pub fn for_leader<'a>(plan: Plan<'a>, args: &'a [&'a [u8]]) -> Plan<'a> {
    let ask = |group, command: Command<'_>, gather| {
        Plan::Ask(Asked { group, way: Way::Run, bytes: command.to_vec() }, gather)
    };
    let row = find(args[0]).filter(|row| row.keys.places(args).next().is_some());
    match (plan, row.and_then(|row| row.work)) {
        (Plan::One(Request { group, command: Command::Call(call) | Command::Run(call), .. }), _) => {
            ask(group, Command::Run(call), Gather::only())
        }
        // The forms of release 0.1 are for database 0.
        (Plan::One(Request { group, .. }), Some((number, _))) => {
            let call = Call::writing(Dialect::Redis8, 0, number, List::slice(&args[1..]));
            ask(group, Command::Run(call), Gather::only())
        }
        (Plan::Ask(asked, gather), _) if asked.way == Way::Write && asked.group != GroupId(0) => {
            match Command::decode(&asked.bytes) {
                Ok(Command::Batch(batch)) => ask(asked.group, Command::Exec { watch: 0, batch }, gather),
                _ => Plan::Ask(asked, gather),
            }
        }
        (plan, _) => plan,
    }
}

/// A request that travels in pieces.
#[derive(Debug)]
pub struct Staging {
    group: GroupId,
    request: Vec<u8>,
    piece_bytes: usize,
    /// Its stage; 0 until that is open.
    id: u64,
    /// The bytes that the group has confirmed.
    staged_bytes: usize,
    repetitions: u8,
    restarts: u8,
}

impl Staging {
    /// Begins with a request that the leader decides.
    pub fn new(group: GroupId, request: Vec<u8>, piece_bytes: usize) -> Staging {
        Staging { group, request, piece_bytes, id: 0, staged_bytes: 0, repetitions: 0, restarts: 0 }
    }

    /// The whole request.
    pub fn request(&self) -> &[u8] {
        &self.request
    }

    /// Gives the stage up. The next answer is that of the whole request, which it returns.
    pub fn skip(&mut self) -> &[u8] {
        self.staged_bytes = self.request.len();
        &self.request
    }

    /// Whether the present step is the last one, which alone changes keys.
    pub fn is_deciding(&self) -> bool {
        self.staged_bytes == self.request.len()
    }

    fn piece(&self) -> &[u8] {
        self.request[self.staged_bytes..].chunks(self.piece_bytes).next().unwrap_or_default()
    }

    fn entry(&self, action: StageAction<'_>) -> Asked {
        let bytes = Command::Stage(Stage { time_ms: 0, id: self.id, action }).to_vec();
        Asked { group: self.group, way: Way::Write, bytes }
    }

    /// The present step.
    pub fn step(&self) -> Asked {
        match self.id {
            0 => self.entry(StageAction::Open),
            id if self.is_deciding() => {
                Asked { group: self.group, way: Way::Run, bytes: Command::Staged { id }.to_vec() }
            }
            _ => self.entry(StageAction::Add(self.staged_bytes, self.piece())),
        }
    }

    /// Takes the group's reply. True: another step follows. False: the reply is the client's.
    pub fn hear(&mut self, reply: &[u8]) -> bool {
        match reply {
            LOST if self.restarts < REPETITIONS_MAX => {
                (self.id, self.staged_bytes, self.restarts) = (0, 0, self.restarts + 1);
            }
            _ if self.is_deciding() => return false,
            [b':', id @ .., b'\r', b'\n'] => self.id = parse_integer(id).map_or(0, i64::cast_unsigned),
            b"+OK\r\n" => self.staged_bytes += self.piece().len(),
            _ => return false,
        }
        self.repetitions = 0;
        true
    }

    /// Whether the present step is sent again, after the group has not answered it in time.
    pub fn repeats(&mut self) -> bool {
        self.repetitions += 1;
        !self.is_deciding() && self.repetitions <= REPETITIONS_MAX
    }

    /// The entry that frees its stage, if it has one.
    pub fn end(self) -> Option<Asked> {
        (self.id != 0).then(|| self.entry(StageAction::Close))
    }
}
