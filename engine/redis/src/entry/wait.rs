//! The entries by which a blocked client joins and leaves the [queues](crate::waiting) of a group.

use super::command::{Call, Command};

/// The shard that serves a client, in one life of its node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Home {
    /// The node.
    pub node: u64,
    /// The shard.
    pub shard: u16,
    /// Differs with each start of the node.
    pub start: u64,
}

/// One blocking command of one client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Waiter {
    /// Where the client is.
    pub home: Home,
    /// Its number there.
    pub number: u64,
}

/// An entry about a waiter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait<'a> {
    /// The time that the leader stamped.
    pub time_ms: u64,
    /// The waiter.
    pub waiter: Waiter,
    /// Voids all attempts of this home that have a lower epoch and are not applied yet.
    pub epoch: u64,
    /// What it does.
    pub step: WaiterAction<'a>,
    /// An attempt's place shares the bytes of its keys with other such places. It needs feature level 3.
    pub shares_keys: bool,
}

/// What a waiter does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaiterAction<'a> {
    /// It tries its command, with the ticket of its last attempt, or 0.
    Attempt(u64, Call<'a>),
    /// It gives up its place.
    Leave,
    /// It asks for `News::Fenced`, as the outcome of its attempt is unknown.
    Fence,
}

impl WaiterAction<'_> {
    /// The entry for this action of a waiter.
    pub fn entry(self, waiter: Waiter, epoch: u64) -> Vec<u8> {
        Command::Wait(Box::new(Wait { time_ms: 0, waiter, epoch, step: self, shares_keys: false })).to_vec()
    }
}
