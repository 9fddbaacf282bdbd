//! Which reads of a pipeline are speculative. `connection/replies/speculative.rs` says what that means.

use redis::table::{Flag, ReplyClass, Row};
use redis::{Command, Request};

use crate::clients::connection::Connection;
use crate::clients::connection::limits::ReplyLimits;
use crate::clients::connection::pace::INITIAL_WINDOW;

/// The [planned](redis::Session::planned) commands of a connection: the previous one, and the present one.
type Planned = [Option<(&'static Row, bool)>; 2];

/// Whether the next command must be a speculative read, because its pipeline is deep. `None`: it must wait.
#[inline(always)] // the path of every command
pub(super) fn must_speculate(
    client: &Connection,
    limits: &ReplyLimits,
    is_large: bool,
    class: impl FnOnce() -> ReplyClass,
) -> Option<bool> {
    let is_deep = client.replies.speculative().is_open() || client.replies.len() >= limits.firm_requests;
    match is_deep.then(class) {
        None => Some(false),
        Some(ReplyClass::Short) if client.replies.speculative().lets_writes_pass() => Some(false),
        Some(ReplyClass::Read) if !is_large && client.may_read_speculatively() => Some(true),
        Some(_) => None,
    }
}

/// Whether a request is made as a speculative read. `None`: it must be and cannot, and so it waits.
#[inline(always)] // the path of every command
pub(super) fn speculates(
    client: &Connection,
    request: &Request<'_>,
    planned: Planned,
    must: bool,
) -> Option<bool> {
    match &request.command {
        _ if must => (!request.may_write()).then_some(true),
        Command::Call(call) => Some(!call.writes && is_in_run(client, planned)),
        Command::Get { .. } => Some(client.replies.len() >= INITIAL_WINDOW && is_in_run(client, planned)),
        _ => Some(false),
    }
}

/// Whether the present read continues a pipeline of reads. It is speculative then although it could be firm, which
/// keeps far less in memory. A read that may answer a whole collection is so from the third of a pipeline on.
#[inline]
fn is_in_run(client: &Connection, [previous, present]: Planned) -> bool {
    let is_deep_for = |row: &Row| client.replies.len() >= INITIAL_WINDOW || !row.has(Flag::Fast);
    client.replies.len() >= 2
        && present.is_some_and(|(row, _)| is_deep_for(row))
        && previous.is_some_and(|(row, _)| !row.writes())
        && !client.mixes_commands
        && client.may_read_speculatively()
}
