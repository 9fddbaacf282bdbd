//! The requests that the clients make in one turn. They borrow from its input.

use redis::Command;

use node::request::{Encode, RequestHead};

pub(crate) type Requests<'t> = Vec<(RequestHead, RequestBody<'t>)>;

/// The command or query of a request.
pub(crate) enum RequestBody<'t> {
    /// A client's parsed command, not encoded yet.
    Command(Command<'t>),
    /// Encoded already: a step of a longer command, or a request to group 0 or to a leader.
    Owned(Vec<u8>),
}

impl Encode for RequestBody<'_> {
    fn encoded_bytes(&self) -> usize {
        match self {
            RequestBody::Command(command) => command.encoded_bytes(),
            RequestBody::Owned(bytes) => bytes.len(),
        }
    }

    fn encode(&self, out: &mut [u8]) {
        match self {
            RequestBody::Command(command) => command.encode(out),
            RequestBody::Owned(bytes) => out.copy_from_slice(bytes),
        }
    }

    fn may_need_time(&self) -> bool {
        let RequestBody::Command(command) = self else { return true };
        matches!(command, Command::Call(_) | Command::Batch(_) | Command::Time { .. } | Command::Run(_))
    }

    fn is_light(&self) -> bool {
        matches!(self, RequestBody::Command(command) if redis::screen::is_light(command))
    }

    fn foreign(&self) -> Option<&[u8]> {
        if let RequestBody::Owned(bytes) = self { Some(bytes) } else { None }
    }
}
