//! The answer of a script or a transaction, with what the client's node is to do beside the reply.

use super::broadcast::Broadcast;
use crate::base::pack::{self, Pack};

/// The start of such an answer. No reply begins like this.
const CARRIES: &[u8] = b"|more\r\n";

/// An answer that carries more than its reply.
#[derive(Debug, PartialEq, Eq)]
pub struct Carrying<'a> {
    /// The commands that its scripts have called, for [the node's counts](crate::activity::CallStatistics::add_encoded).
    pub calls: &'a [u8],
    /// The messages that the node sends, as [`Broadcast::Several`].
    pub messages: Option<Broadcast>,
    /// The reply.
    pub reply: &'a [u8],
}

impl Carrying<'_> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let messages = self.messages.as_ref().map(Broadcast::encode).unwrap_or_default();
        [CARRIES, &pack::of([self.calls, &messages]), self.reply].concat()
    }

    /// Whether a group's answer is of this kind.
    #[inline]
    pub fn is_one(answer: &[u8]) -> bool {
        answer.starts_with(CARRIES)
    }

    /// Splits such an answer. `None`: it is malformed.
    pub fn decode(answer: &[u8]) -> Option<Carrying<'_>> {
        let mut pack = Pack(answer.strip_prefix(CARRIES)?);
        let calls = pack.next()?;
        let messages = match pack.next()? {
            [] => None,
            bytes => Some(Broadcast::decode(bytes).filter(|all| matches!(all, Broadcast::Several(_)))?),
        };
        (!Carrying::is_one(pack.0)).then_some(Carrying { calls, messages, reply: pack.0 })
    }
}
