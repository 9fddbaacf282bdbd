//! What a shard is asked about its connections, and the line that describes one.

use std::time::Duration;

use net::resp::Proto;

use super::session::Session;
use super::transaction::Transaction;
use crate::exec::broadcast::Sort;

/// Which connections of the node a command is about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFilter {
    pub(crate) ids: Option<Vec<i64>>,
    pub(crate) address: Option<String>,
    pub(crate) local_address: Option<String>,
    pub(crate) user: Option<Vec<u8>>,
    /// It names a type of client that this server never has, so it matches nothing.
    pub(crate) is_empty: bool,
    /// The id of a connection to leave out.
    pub(crate) skipped: Option<u64>,
    /// Only subscribers, or only the others.
    pub(crate) listens: Option<bool>,
    /// Connected for at least this long, in seconds.
    pub(crate) age_min: Option<u64>,
}

/// What is asked of the clients of all shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientsAsk {
    /// Describe each connection in a line.
    List(ClientFilter),
    /// End the connections.
    Kill(ClientFilter),
    /// End their blocking command with this reply.
    Unblock(ClientFilter, &'static [u8]),
    /// Send these lines to the connections in MONITOR.
    Monitor(Vec<u8>),
    /// Tell them that these keys have changed. `None`: all keys.
    Invalidate(ClientFilter, Option<Vec<Vec<u8>>>),
}

impl ClientFilter {
    /// The connection of an id.
    pub fn of(id: u64) -> ClientFilter {
        ClientFilter { ids: Some(vec![id.cast_signed()]), ..ClientFilter::default() }
    }

    /// Whether a connection matches.
    pub fn takes(&self, session: &Session, now: Duration) -> bool {
        let is = |wanted: &Option<String>, address: std::net::SocketAddr| {
            wanted.as_ref().is_none_or(|wanted| *wanted == address.to_string())
        };
        !self.is_empty
            && self.skipped != Some(session.id)
            && self.ids.as_ref().is_none_or(|ids| ids.contains(&session.id.cast_signed()))
            && self.user.as_ref().is_none_or(|name| *name == session.user.name)
            && is(&self.address, session.address)
            && is(&self.local_address, session.local_address)
            && self.listens.is_none_or(|listens| listens != session.subscriptions.is_empty())
            && self.age_min.is_none_or(|age| now.saturating_sub(session.since).as_secs() >= age)
    }

    pub(crate) fn of_kind(&mut self, kind: &[u8]) -> Result<(), Vec<u8>> {
        let known = [&b"normal"[..], b"master", b"replica", b"slave", b"pubsub"];
        if !known.iter().any(|known| kind.eq_ignore_ascii_case(known)) {
            return Err([b"ERR Unknown client type '", kind, b"'"].concat());
        }
        self.is_empty |= kind.len() != 6; // replicas are no clients here
        self.listens = Some(kind.eq_ignore_ascii_case(b"pubsub"));
        Ok(())
    }
}

/// The line about a connection. What is not counted here stands as 0.
pub fn line(session: &Session, now: Duration) -> String {
    let age = now.saturating_sub(session.since).as_secs();
    let name = String::from_utf8_lossy(&session.name);
    let resp = if session.proto == Proto::Resp3 { 3 } else { 2 };
    let count = |sort| session.subscriptions.names(sort).len();
    format!(
        "id={} addr={} laddr={} fd=0 name={name} age={age} idle=0 flags={} db={} sub={} psub={} ssub={} multi={} watch={} \
         qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=0 events=r cmd={} \
         user={} redir={} resp={resp} lib-name={} lib-ver={}\n",
        session.id,
        session.address,
        session.local_address,
        session.flags(),
        session.db,
        count(Sort::Channel),
        count(Sort::Pattern),
        count(Sort::Shard),
        session.transaction.as_ref().map_or(-1, Transaction::len),
        session.watch.map_or(0, |watch| watch.keys),
        session.last_command,
        String::from_utf8_lossy(&session.user.name),
        session.redirect(),
        String::from_utf8_lossy(&session.lib_name),
        String::from_utf8_lossy(&session.lib_version),
    )
}
