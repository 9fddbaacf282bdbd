//! The released form of a command's plan. The server works with its own, which may gain cases.

use std::time::Duration;

use redis::waiting::Blocked;
use redis::{Asked, Broadcast, ClientsAsk, ClusterView, FilesAsk, Gather, Request, Session, SetupChange};

/// What is left to do for a command.
#[derive(Debug)]
#[must_use = "a plan that nobody carries out leaves its client waiting"]
pub enum Plan<'a> {
    /// Nothing: the reply is written.
    Done,
    /// Nothing: the reply is written; close the connection once it is sent.
    Close,
    /// One group answers; its reply goes through [`to_proto`](redis::to_proto).
    One(Request<'a>),
    /// Each part goes to its group, in any order or at once; the replies make one in the [`Gather`].
    Scatter(Vec<Request<'a>>, Gather),
    /// A command that may have to wait for its keys. The client's next commands wait for its reply.
    Block(Box<Blocked>),
    /// MIGRATE. The client's next commands wait for its reply.
    Migrate(Box<redis::rdb::migrate::Migration>),
    /// A change of users or settings, for group 0. The client's next commands wait until it is in force on all nodes.
    ChangeSetup(SetupChange),
    /// WAIT: answer, as an integer, how many replicas besides the leader hold all writes of this connection, once
    /// there are `replicas` of them or after `timeout` (none: wait for as long as it takes). For WAITAOF the
    /// beginning of the reply is written.
    Wait {
        /// How many are asked for.
        replicas: u64,
        /// How long to wait.
        timeout: Option<Duration>,
    },
    /// CLIENT LIST and KILL: all shards are asked. The function makes the [`Gather`] for their number.
    Clients(ClientsAsk, fn(usize) -> Gather),
    /// A group gets an encoded request. Its answer is the only part of the [`Gather`].
    Ask(Asked, Gather),
    /// A push is written, which the client gets even if it wants no replies.
    Push,
    /// All shards of all nodes get a broadcast. Their joint answer is the only part of the [`Gather`].
    Broadcast(Broadcast, Gather),
    /// RINGRAFT STATUS: the arguments behind STATUS.
    Status(&'a [&'a [u8]]),
    /// CONFIG RESETSTAT: the reply is written; what is counted for INFO starts anew.
    ResetStatistics,
    /// RINGRAFT SNAPSHOT, SAVE, BGSAVE and SYNC: all groups of this node are saved. No reply is written.
    TakeSnapshots,
    /// RINGRAFT FILES, READ and SNAPSHOT GROUP: this shard's files of a group are asked for; its answer is the reply.
    Files(FilesAsk),
}

/// Plans a command. A reply that needs no group is appended to `out`.
pub fn plan<'a>(
    session: &mut Session,
    args: &'a [&'a [u8]],
    view: &dyn ClusterView,
    out: &mut Vec<u8>,
) -> Plan<'a> {
    use redis::Plan as Own;
    match redis::plan(session, args, view, out) {
        Own::Done => Plan::Done,
        Own::Close => Plan::Close,
        Own::Push => Plan::Push,
        Own::ResetStatistics => Plan::ResetStatistics,
        Own::One(request) => Plan::One(request),
        Own::Scatter(parts, gather) => Plan::Scatter(parts, gather),
        Own::Block(blocked) => Plan::Block(blocked),
        Own::Migrate(migration) => Plan::Migrate(migration),
        Own::ChangeSetup(change) => Plan::ChangeSetup(change),
        Own::Wait { replicas, timeout } => Plan::Wait { replicas, timeout },
        Own::Clients(ask, gather) => Plan::Clients(ask, gather),
        Own::Ask(asked, gather) => Plan::Ask(asked, gather),
        Own::RunInEach(..) => unreachable!("only a node's own view has the texts of scripts"),
        Own::Broadcast(broadcast, gather) => Plan::Broadcast(broadcast, gather),
        Own::Status(words) => Plan::Status(words),
        Own::Files(ask) => Plan::Files(ask),
        Own::CheckpointAll | Own::Save(_) | Own::Sync | Own::Cut => Plan::TakeSnapshots,
    }
}
