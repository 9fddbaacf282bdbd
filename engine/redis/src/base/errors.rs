//! How a command is refused, and the words of Redis for the common errors.

use std::borrow::Cow;

/// Why a command's function ended early.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Stop {
    /// Its arguments make sense, and no more was asked.
    Checked,
    /// It is refused in these words.
    Refused(Cow<'static, str>),
}

impl Stop {
    /// The words of its error reply.
    pub(crate) fn words(&self) -> &str {
        if let Stop::Refused(words) = self { words } else { SYNTAX }
    }
}

impl From<&'static str> for Stop {
    fn from(words: &'static str) -> Stop {
        Stop::Refused(words.into())
    }
}

impl From<String> for Stop {
    fn from(words: String) -> Stop {
        Stop::Refused(words.into())
    }
}

/// Redis's words for a value that would get too long, with the limit of release 0.2. They have the length of Redis's: within a
/// released entry the length of one reply bears on the commands behind it.
pub const TOO_LONG: &str = "ERR string exceeds maximum allowed size (16 MiB in ringraft)";
/// Redis's words for what should be an integer and is not.
pub const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
/// Redis's words for a command on a key of another type.
pub const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";
/// Redis's words for a command that would take memory beyond `maxmemory`.
pub const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";
/// The reply to a command that may add data, while a node cannot tell whether that fits.
pub const UNKNOWN_SIZE: &str =
    "CLUSTERDOWN 'maxmemory' is set, and this node cannot learn the size of all groups; nothing was changed";
/// Redis's words for options that make no sense.
pub const SYNTAX: &str = "ERR syntax error";

/// The answer to a kill that finds no script.
pub(crate) const NOT_BUSY: &str = "NOTBUSY No scripts in execution right now.";
