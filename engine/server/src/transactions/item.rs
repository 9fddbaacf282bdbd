//! A client's request that waits for its turn, or that a transaction carries.

use net::ranges::{RangeVersion, Ranges};
use net::steps::ACROSS;
use raft::{GroupId, Time};
use redis::Command;
use smallvec::SmallVec;

use node::request::{Kind, Ticket};

/// A longer request for one group goes there as it is.
const CARRIED_BYTES_MAX: usize = 256 << 10;

/// The requests with which one may share a transaction, from the fewest to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Company {
    /// It goes to its group as it is.
    NoTransaction,
    /// The other parts of its command.
    Command,
    Connection,
    Any,
}

/// One request.
#[derive(Debug)]
pub(crate) struct Item {
    pub(crate) to: Ticket,
    /// Its group, or [`ACROSS`].
    pub(crate) group: GroupId,
    pub(crate) kind: Kind,
    /// The version of that group's range by which it was planned.
    pub(crate) version: RangeVersion,
    /// The group's leader has a later one.
    pub(crate) is_behind: bool,
    pub(crate) deadline: Time,
    pub(crate) bytes: Vec<u8>,
    /// The slots in which an EXEC watches keys.
    pub(crate) watched: redis::WatchedSlots,
    pub(crate) company: Company,
    /// Its reply depends on the time, which only borrowed keys have in common.
    pub(crate) is_timed: bool,
    /// Its error, once a pass has refused it or ended its script. No later pass or attempt runs it.
    pub(crate) refusal: Option<Box<str>>,
}

impl Item {
    pub(crate) fn new(to: Ticket, (group, kind): (GroupId, Kind), deadline: Time, bytes: Vec<u8>) -> Item {
        let is_for_keys = group != GroupId(0) && kind != Kind::Control;
        let command = Command::unwrapped(&bytes).filter(|_| is_for_keys);
        let is_timed =
            kind == Kind::Read && matches!(&command, Some(Command::Call(call)) if call.tells_time());
        let company = match command {
            Some(command) if bytes.len() > CARRIED_BYTES_MAX => {
                company_of(&command, group).min(Company::Command)
            }
            Some(command) => company_of(&command, group),
            None => Company::NoTransaction,
        };
        let (version, is_behind) = (RangeVersion::ANY, false);
        Item {
            to,
            group,
            kind,
            version,
            is_behind,
            deadline,
            bytes,
            watched: SmallVec::new(),
            company,
            is_timed,
            refusal: None,
        }
    }

    /// Notes a refusal. The request stays with transactions, since a group's leader would not know of it.
    pub(crate) fn refuse(&mut self, words: &str) {
        (self.refusal, self.group) = (Some(words.into()), ACROSS);
    }

    /// Whether it was planned by other ranges than these.
    pub(crate) fn is_outdated(&self, ranges: &Ranges) -> bool {
        match self.group {
            _ if self.version == RangeVersion::ANY || self.kind == Kind::Control => false,
            GroupId(0) | ACROSS => false,
            group => ranges.of(group).is_none_or(|range| range.version != self.version),
        }
    }

    /// Whether it is known to need one of some groups.
    pub(crate) fn needs_any(&self, groups: &[GroupId], ranges: &Ranges) -> bool {
        let mut is_needed = groups.contains(&self.group);
        if let Some(command) = Command::unwrapped(&self.bytes).filter(|_| self.group == ACROSS) {
            command.for_each_key(|_, key| is_needed |= groups.contains(&ranges.group(redis::key_slot(key))));
        }
        is_needed
    }

    /// Whether its group can answer it under a shared lock.
    pub(crate) fn is_query(&self) -> bool {
        self.kind == Kind::Read && self.group != ACROSS && !self.is_timed
    }
}

fn company_of(command: &Command<'_>, group: GroupId) -> Company {
    let (mut reaches_all, mut is_of_one_moment) = (false, false);
    command.for_each_call(|call| {
        reaches_all |= call.reaches_all();
        is_of_one_moment = reaches_all && (call.is_named("keys") || call.is_named("dbsize"));
    });
    match command {
        _ if reaches_all && (group == ACROSS || is_of_one_moment) => Company::Command,
        _ if group == ACROSS => Company::Any,
        Command::Keys { .. } | Command::DbSize => Company::Command,
        // OBJECT reads what only the leader's memory has.
        Command::Call(call) if call.is_named("object") => Company::NoTransaction,
        _ if reaches_all => Company::NoTransaction,
        Command::Flush
        | Command::Scan { .. }
        | Command::RandomKey { .. }
        | Command::SlotLen { .. }
        | Command::SlotKeys { .. }
        | Command::Stage(_)
        | Command::Staged { .. }
        | Command::Wait(_)
        | Command::Watch { .. }
        | Command::WatchMore { .. }
        | Command::Unwatch { .. } => Company::NoTransaction,
        _ => Company::Any,
    }
}
