//! A client's change of users or settings. It goes to group 0, and its reply waits until all shards of all
//! nodes have it.

use raft::GroupId;
use redis::{Broadcast, SetupChange};

use crate::clients::connection::Suspension;
use crate::clients::connection::table::Connections;
use node::members::{self, Command};
use node::request::{Kind, Outcome, ReplyTo};

/// Suspends the client and sends its change to group 0.
pub(crate) fn begin_change(
    connections: &mut Connections,
    index: usize,
    command_end: usize,
    change: SetupChange,
) {
    let Some(client) = connections.get_mut(index) else { return };
    client.suspend(Suspension::ChangingSetup, command_end);
    let reply_to = client.suspended_reply_to();
    connections.ask_group(
        GroupId(0),
        Kind::Write,
        reply_to,
        Command::Setup(members::SetupChange(change.0)).encode(),
    );
}

/// Handles the answer of group 0. Returns the broadcast that waits for the new version on all shards, or
/// `None` if the request failed and the client has its error.
pub(crate) fn on_answer(
    connections: &mut Connections,
    index: usize,
    outcome: Outcome,
    answer: &[u8],
) -> Option<(Broadcast, ReplyTo)> {
    let Some((version, reply)) = answer.split_first_chunk().filter(|_| outcome == Outcome::Done) else {
        connections.resume(index, answer);
        return None;
    };
    let client = connections.get_mut(index)?;
    client.suspended.iter_mut().for_each(|(_, step)| *step = Suspension::AwaitingSetup(reply.to_vec()));
    Some((Broadcast::AwaitSetup(u64::from_le_bytes(*version)), client.suspended_reply_to()))
}
