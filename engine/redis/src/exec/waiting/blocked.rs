//! A blocking command, as its client's shard keeps it between attempts.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::GroupId;

use super::WAITS;
use crate::Ranges;
use crate::base::pack::Pack;
use crate::base::slot::key_slot;
use crate::data::types::StreamId;
use crate::entry::command::{Call, Command, List};
use crate::entry::wait::{Wait, Waiter, WaiterAction};
use crate::exec::users::{Reason, User};
use crate::spec::{Registry, Specs};

/// A command that may have to wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocked {
    /// The group of its keys, or [`ACROSS`](net::steps::ACROSS).
    pub group: GroupId,
    /// The groups in whose queues it waits.
    pub queued_in: smallvec::SmallVec<GroupId, 4>,
    /// `None`: it waits for ever.
    pub timeout: Option<Duration>,
    /// See [`Wait::shares_keys`].
    pub(crate) shares_keys: bool,
    /// When its last attempt wants the next one, even without a turn.
    pub retries_after: Option<Duration>,
    db: u8,
    number: u16,
    args: Vec<Vec<u8>>,
    ticket: u64,
}

impl Blocked {
    /// The reply when its time is up.
    pub const TIMED_OUT: &[u8] = b"*-1\r\n";

    /// A command that has made no attempt yet.
    pub fn new(group: GroupId, call: &Call<'_>, timeout: Option<Duration>) -> Blocked {
        let args = call.args.iter().map(<[u8]>::to_vec).collect();
        let Call { db, number, .. } = *call;
        Blocked {
            group,
            queued_in: [group].into(),
            timeout,
            shares_keys: false,
            retries_after: None,
            db,
            number,
            args,
            ticket: 0,
        }
    }

    /// The groups of its keys by these ranges, if they are not [`Blocked::queued_in`].
    pub fn other_groups(&self, ranges: &Ranges) -> Option<smallvec::SmallVec<GroupId, 4>> {
        let (args, mut groups) = (Vec::from_iter(self.args.iter().map(Vec::as_slice)), BTreeSet::new());
        self.call(&args).for_each_key(|_, key| _ = groups.insert(ranges.group(key_slot(key))));
        (!groups.iter().eq(&self.queued_in)).then(|| groups.into_iter().collect())
    }

    fn call<'a>(&self, args: &'a [&'a [u8]]) -> Call<'a> {
        Call { time_ms: 0, writes: true, db: self.db, number: self.number, args: List::slice(args) }
    }

    /// Whether it has a place in the queues.
    pub fn is_queued(&self) -> bool {
        self.ticket != 0
    }

    /// Its error, if its user has lost the right to it.
    pub(crate) fn denial(&self, user: &User) -> Option<&'static [u8]> {
        let spec = Registry::spec(self.number).filter(|_| !user.has_all_rights())?;
        let words: Vec<&[u8]> =
            std::iter::once(spec.name.as_bytes()).chain(self.args.iter().map(Vec::as_slice)).collect();
        Some(match user.denial(spec, &words)?.reason {
            Reason::Key => b"-NOPERM No permissions to access a key\r\n",
            _ => b"-NOPERM No permissions to run the command\r\n",
        })
    }

    /// The entry of its next attempt.
    pub fn attempt(&self, waiter: Waiter, epoch: u64) -> Vec<u8> {
        let args: Vec<&[u8]> = self.args.iter().map(Vec::as_slice).collect();
        let step = WaiterAction::Attempt(self.ticket, self.call(&args));
        Command::Wait(Box::new(Wait { time_ms: 0, waiter, epoch, step, shares_keys: self.shares_keys }))
            .to_vec()
    }

    /// Reads the reply to an attempt. False: the command has ended, and the reply is the client's.
    pub fn waits_on(&mut self, reply: &[u8]) -> bool {
        let [WAITS, rest @ ..] = reply else { return false };
        let mut rest = Pack(rest);
        self.ticket = rest.number().unwrap_or(self.ticket);
        // The ids are XREAD's last arguments. `$` keeps the meaning that it had at the first attempt.
        let numbers: Vec<u64> = std::iter::from_fn(|| rest.number()).collect();
        let (ids, retry_ms) = numbers.as_chunks();
        for (arg, &[ms, seq]) in self.args.iter_mut().rev().zip(ids.iter().rev()) {
            *arg = StreamId { ms, seq }.to_string().into_bytes();
        }
        self.retries_after = retry_ms.first().copied().map(Duration::from_millis);
        true
    }
}
