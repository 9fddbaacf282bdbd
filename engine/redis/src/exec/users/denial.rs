//! Why a user may not run a command, in the words that Redis has for each place.

use crate::base::args::text;
use crate::base::dialect::Dialect;

/// What is not allowed, in the order of the checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The command.
    Command,
    /// One of its keys.
    Key,
    /// BY or GET of SORT, which can read any key.
    SortOption,
    /// One of its channels.
    Channel,
}

impl Reason {
    /// The word of ACL LOG.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Reason::Command => "command",
            Reason::Key | Reason::SortOption => "key",
            Reason::Channel => "channel",
        }
    }
}

/// A failed check of rights. Of two denials the greater has passed more checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Denial<'a> {
    pub(crate) reason: Reason,
    /// How many keys or channels have passed.
    pub(super) place: usize,
    /// The command, key, option or channel.
    pub(crate) object: &'a [u8],
}

impl Denial<'_> {
    pub(crate) fn to_client(self, dialect: Dialect, user: &[u8]) -> String {
        let object = text(self.object);
        match self.reason {
            Reason::Command if dialect.is_8() => format!("NOPERM {}", self.to_dry_run(dialect, user)),
            Reason::Key | Reason::Channel if dialect.is_8() => {
                format!("NOPERM No permissions to access a {}", self.reason.word())
            }
            Reason::Command => format!("NOPERM this user has no permissions to run the '{object}' command"),
            Reason::SortOption => {
                format!("ERR {object} option of SORT denied due to insufficient ACL permissions.")
            }
            other => format!(
                "NOPERM this user has no permissions to access one of the {}s used as arguments",
                other.word()
            ),
        }
    }

    pub(crate) fn to_dry_run(self, dialect: Dialect, user: &[u8]) -> String {
        let verb = match self.reason {
            Reason::Command => "run",
            Reason::Key | Reason::Channel => "access",
            Reason::SortOption => return self.to_client(dialect, user).split_off("ERR ".len()),
        };
        let user = if dialect.is_8() { format!("User {}", text(user)) } else { "This user".into() };
        format!("{user} has no permissions to {verb} the '{}' {}", text(self.object), self.reason.word())
    }

    pub(crate) fn to_script(self, dialect: Dialect, user: &[u8]) -> String {
        let what = match self.reason {
            Reason::Command => "run this command or subcommand",
            Reason::Key => "access at least one of the keys mentioned in the command arguments",
            Reason::Channel => "publish to the channel mentioned in the command",
            Reason::SortOption => return self.to_client(dialect, user),
        };
        if dialect.is_8() {
            return self.to_client(dialect, user).replacen("NOPERM", "ERR ACL failure in script:", 1);
        }
        format!("ERR The user executing the script can't {what}")
    }

    pub(crate) fn to_exec(self) -> String {
        let what = match self.reason {
            Reason::Command => "execute the command or subcommand",
            Reason::Key | Reason::SortOption => "touch the specified keys",
            Reason::Channel => "access one of the channels used as arguments",
        };
        format!(
            "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. \
             This command is no longer allowed for the following reason: no permission to {what}"
        )
    }
}

/// The bytes that are kept of a name or a key.
const TEXT_BYTES_MAX: usize = 1024;

/// What ACL LOG says of a denial: its reason, context, object and user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denied(pub(crate) [Vec<u8>; 4]);

impl Denied {
    pub(crate) fn new(reason: &str, context: &str, object: &[u8], user: &[u8]) -> Denied {
        Denied([reason.as_bytes(), context.as_bytes(), object, user].map(cut))
    }
}

pub(crate) fn cut(text: &[u8]) -> Vec<u8> {
    text[..text.len().min(TEXT_BYTES_MAX)].to_vec()
}
