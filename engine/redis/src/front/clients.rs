//! What a shard is asked about its connections, and the line that describes one.

use std::time::Duration;

use net::resp::Proto;

use super::session::Session;
use super::transaction::Transaction;
use crate::exec::broadcast::Sort;

/// Which connections of the node a command is about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFilter {
    /// Properties, each with whether a connection must have it or must lack it.
    pub(crate) properties: Vec<(Property, bool)>,
}

/// What a filter may ask of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Property {
    /// One of these ids.
    Id(Vec<i64>),
    Address(Vec<u8>),
    LocalAddress(Vec<u8>),
    Ip(Vec<u8>),
    User(Vec<u8>),
    Name(Vec<u8>),
    LibraryName(Vec<u8>),
    LibraryVersion(Vec<u8>),
    Database(u8),
    /// All of these letters.
    Flags(Vec<u8>),
    /// It has sent CLIENT CAPA REDIRECT.
    FollowsRedirects,
    /// It is a subscriber, or it is none.
    Listens(bool),
    /// It serves Redis's replication, as no connection does here.
    Replicates,
    /// At least these seconds.
    Age(u64),
    /// At least these seconds.
    Idle(u64),
}

impl Property {
    fn holds(&self, session: &Session, now: Duration) -> bool {
        match self {
            Property::Id(ids) => ids.contains(&session.id.cast_signed()),
            Property::Address(address) => address == session.address.to_string().as_bytes(),
            Property::LocalAddress(address) => address == session.local_address.to_string().as_bytes(),
            Property::Ip(ip) => ip == session.address.ip().to_string().as_bytes(),
            Property::User(name) => *name == session.user.name,
            Property::Name(name) => *name == session.name,
            Property::LibraryName(name) => *name == session.lib_name,
            Property::LibraryVersion(version) => *version == session.lib_version,
            Property::Database(db) => *db == session.db,
            Property::Flags(letters) => {
                letters.iter().all(|letter| session.flags().as_bytes().contains(letter))
            }
            Property::FollowsRedirects => session.follows_redirects,
            Property::Listens(listens) => *listens == session.is_subscriber(),
            Property::Replicates => false,
            Property::Age(seconds) => now.saturating_sub(session.since).as_secs() >= *seconds,
            Property::Idle(seconds) => session.idle_seconds >= *seconds,
        }
    }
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
        ClientFilter::having(Property::Id(vec![id.cast_signed()]))
    }

    pub(crate) fn having(property: Property) -> ClientFilter {
        ClientFilter { properties: vec![(property, true)] }
    }

    /// Whether a connection matches.
    pub fn takes(&self, session: &Session, now: Duration) -> bool {
        self.properties.iter().all(|(property, is_wanted)| property.holds(session, now) == *is_wanted)
    }

    /// The users that it names.
    pub(crate) fn users(&self) -> impl Iterator<Item = &[u8]> {
        self.properties.iter().filter_map(|(property, _)| {
            if let Property::User(name) = property { Some(&name[..]) } else { None }
        })
    }
}

/// The line about a connection. What is not counted here stands as 0.
pub fn line(session: &Session, now: Duration) -> String {
    let age = now.saturating_sub(session.since).as_secs();
    let name = String::from_utf8_lossy(&session.name);
    let resp = if session.proto == Proto::Resp3 { 3 } else { 2 };
    let count = |sort| session.subscriptions.names(sort).len();
    format!(
        "id={} addr={} laddr={} fd=0 name={name} age={age} idle={} flags={} db={} sub={} psub={} ssub={} multi={} watch={} \
         qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=0 events=r cmd={} \
         user={} redir={} resp={resp} lib-name={} lib-ver={}\n",
        session.id,
        session.address,
        session.local_address,
        session.idle_seconds,
        session.flags(),
        session.db,
        count(Sort::Channel),
        count(Sort::Pattern),
        count(Sort::Shard),
        session.transaction.as_ref().map_or(-1, Transaction::len),
        session.watch().map_or(0, |watch| watch.keys),
        session.last_command,
        String::from_utf8_lossy(&session.user.name),
        session.redirect(),
        String::from_utf8_lossy(&session.lib_name),
        String::from_utf8_lossy(&session.lib_version),
    )
}
