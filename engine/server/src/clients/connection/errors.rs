//! The error replies that a shard makes itself.

use node::request::Outcome;

/// The error reply for a request that ended with `outcome`, or `None` if it succeeded.
pub(crate) fn for_outcome(outcome: Outcome) -> Option<&'static [u8]> {
    match outcome {
        Outcome::Done => None,
        Outcome::NotLeader | Outcome::Refused => Some(REFUSED),
        Outcome::Unknown => Some(UNKNOWN),
        Outcome::NoSpace => Some(NO_SPACE),
        Outcome::NotKnown => Some(NOT_KNOWN),
        Outcome::Stopped => Some(STOPPED),
        Outcome::Failed => Some(FAILED),
        Outcome::Busy | Outcome::TooLong | Outcome::Spans | Outcome::Outdated => Some(BUSY),
        Outcome::Stopping => Some(STOPPING),
    }
}

/// Whether a reply says that nothing was applied because this node stops or has found no leader.
pub(crate) fn is_refusal(reply: &[u8]) -> bool {
    reply == REFUSED || reply == STOPPING
}

/// Not applied. CLUSTERDOWN is Redis Cluster's code for a missing leader, which clients retry.
pub(crate) const REFUSED: &[u8] =
    b"-CLUSTERDOWN no leader for this slot was found in time; nothing was applied, try again\r\n";

/// Not applied. It has its own code, because no election helps: an operator must make room.
const NO_SPACE: &[u8] =
    b"-NOSPACE the disk of this slot's leader is full, or its log is at its cap: the command was not \
applied; reads go on, writes too once there is room\r\n";

/// Not applied: the leader runs an older version that lacks the command.
const NOT_KNOWN: &[u8] =
    b"-ERR the node that leads this slot does not know the command, which was not applied: update the node\r\n";

/// Not applied: no node can serve the group.
const STOPPED: &[u8] =
    b"-CLUSTERDOWN the group of this slot has stopped on all nodes: `ringraft status` says why; nothing was applied\r\n";

/// A read made the state machine panic.
const FAILED: &[u8] = b"-ERR the state machine panicked at this query; nothing was changed\r\n";

/// Not applied: the leader is overloaded, or a transaction has kept the keys locked.
const BUSY: &[u8] =
    b"-TRYAGAIN more requests wait for this slot's leader than it took in time; nothing was applied, try again\r\n";

/// Not applied: this node is stopping.
pub(crate) const STOPPING: &[u8] =
    b"-CLUSTERDOWN this node stops; nothing was applied, try again at another node\r\n";

/// Perhaps applied. No client library retries this code blindly.
pub(crate) const UNKNOWN: &[u8] =
    b"-TIMEOUT outcome unknown: the command may or may not have been applied\r\n";

/// Perhaps delivered: the subscribers of this node have the message, and those of the others may lack it.
pub(crate) const UNCONFIRMED: &[u8] =
    b"-TIMEOUT no quorum of nodes has confirmed the message: subscribers may have missed it\r\n";

/// Protected mode. It begins with Redis's words, which clients look for.
pub(crate) const PROTECTED: &[u8] = b"-DENIED Redis is running in protected mode because no password is set for the default user: only connections \
from this machine are accepted. Set a password from there, with CONFIG SET requirepass or --password, or start the node with \
--insecure if everybody who reaches it may read and write\r\n";

/// Ends a connection that stays unauthenticated, to free its place.
pub(crate) const NO_LOGIN: &[u8] =
    b"-NOAUTH nobody has logged in on this connection in 30 seconds: it ends\r\n";

/// The connection limit is reached. The text is Redis's.
pub(crate) const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";

/// Ends a script that SCRIPT KILL has stopped, or may have stopped.
pub(crate) fn killed() -> Vec<u8> {
    format!("-{}\r\n", redis::KILLED).into()
}

/// Refuses a command of more than `bytes_max`.
pub(crate) fn too_large(bytes_max: usize) -> Vec<u8> {
    let mib = bytes_max >> 20;
    format!("-ERR the keys and values of one command have at most {mib} MiB; nothing was applied\r\n").into()
}

/// The command is too large to be carried out in steps.
pub(crate) const STEP_TOO_LARGE: &[u8] =
    b"-ERR the arguments of a blocking command or of MIGRATE have at most 4 MiB\r\n";

/// The shard already talks to as many MIGRATE targets as it may.
pub(crate) const TOO_MANY_MIGRATIONS: &[u8] =
    b"-TRYAGAIN 16 MIGRATE commands are under way; nothing was moved\r\n";

/// The thread of a MIGRATE could not start, or panicked.
pub(crate) const NO_THREAD: &[u8] = b"-IOERR the thread that talks to the target has failed\r\n";

/// Ends a connection whose client keeps sending without reading replies. `on` names the exceeded limit.
pub(crate) fn too_much_input(on: &str, bytes_max: usize) -> Vec<u8> {
    let mut error = Vec::new();
    let mib = bytes_max >> 20;
    net::resp::reply::error(
        &mut error,
        format_args!(
            "ERR more than {mib} MiB of commands wait on {on}, as replies are not read or the commands are large: this one and those behind it were not \
applied, and the connection ends; read replies while you send"
        ),
    );
    error
}

/// Refuses a read of several groups whose answers together exceed `bytes_max`.
pub(crate) fn too_long_gathered(bytes_max: usize) -> Vec<u8> {
    let mib = bytes_max >> 20;
    format!(
        "-ERR the reply is longer than {mib} MiB, the limit of this node: ask for fewer keys at a time\r\n"
    )
    .into()
}
