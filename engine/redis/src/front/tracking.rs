//! The state of CLIENT TRACKING in a connection, and the messages that tell it which keys have changed.

use net::resp::{Proto, reply};

use super::session::Session;
use crate::base::answer::field;
use crate::spec::{Flag, Mark, Spec};

/// A RESP2 connection gets the invalidations of another one as messages of this channel.
const CHANNEL: &[u8] = b"__redis__:invalidate";

/// Which keys a client hears of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Those that it has read.
    #[default]
    Read,
    /// Those that it has read right behind CLIENT CACHING, or not right behind it.
    OptIn,
    OptOut,
    /// All with one of its prefixes.
    Broadcast,
}

/// How a connection tracks keys.
#[derive(Clone, Debug, Default)]
pub struct Tracking {
    /// The id of the connection that is told in its place.
    pub redirect: Option<u64>,
    /// It hears of all keys that begin with one of these.
    pub prefixes: Vec<Vec<u8>>,
    /// The keys that its last command has read. Its shard takes them.
    pub read: Vec<Vec<u8>>,
    /// Whether `read` holds the keys that a script declares, which it may not read.
    pub is_guess: bool,
    pub(crate) mode: Mode,
    /// NOLOOP: it does not hear of its own writes.
    pub has_no_loop: bool,
    /// The connection of `redirect` has missed an invalidation, as it is gone.
    pub(crate) has_lost_redirect: bool,
    /// CLIENT CACHING came before.
    pub(crate) has_opted: bool,
}

impl Tracking {
    /// Notes the keys that a command reads.
    pub(crate) fn note(&mut self, row: &Spec, args: &[&[u8]]) {
        let is_cached = match self.mode {
            Mode::Read | Mode::OptOut => !self.has_opted,
            Mode::OptIn => self.has_opted,
            Mode::Broadcast => false,
        };
        self.is_guess = is_cached && row.has(Flag::NoMandatoryKeys);
        if is_cached && (row.has(Flag::ReadOnly) || row.has(Flag::NoMandatoryKeys)) {
            self.read.extend(row.keys.of(args).map(<[u8]>::to_vec));
        }
    }

    /// A command has ended. CLIENT CACHING holds for one, or for one transaction.
    pub(crate) fn end(&mut self, row: &Spec) {
        self.has_opted &= row.is(Mark::KeepsCaching);
    }
}

impl Session {
    /// Writes that keys have changed, or all of them, if the connection can tell that from a reply.
    pub fn invalidation(&self, keys: Option<&[Vec<u8>]>, out: &mut Vec<u8>) {
        if self.proto == Proto::Resp3 {
            reply::push_header(out, 2, self.proto);
            field(out, "invalidate");
        } else if !self.subscriptions.is_empty() {
            reply::array_header(out, 3);
            reply::bulk(field(out, "message"), CHANNEL);
        } else {
            return;
        }
        let Some(keys) = keys else { return reply::null(out, self.proto) };
        reply::array_header(out, keys.len());
        keys.iter().for_each(|key| reply::bulk(out, key));
    }

    /// The connection that gets its invalidations is gone. Answers what it is told of that.
    pub fn lose_redirect(&mut self) -> Vec<u8> {
        self.tracking.iter_mut().for_each(|tracking| tracking.has_lost_redirect = true);
        let mut out = Vec::new();
        if self.proto == Proto::Resp3 {
            reply::push_header(&mut out, 2, self.proto);
            reply::integer(field(&mut out, "tracking-redir-broken"), self.redirect());
        }
        out
    }

    /// What CLIENT GETREDIR answers.
    pub(crate) fn redirect(&self) -> i64 {
        self.tracking.as_ref().map_or(-1, |tracking| tracking.redirect.unwrap_or(0).cast_signed())
    }
}
