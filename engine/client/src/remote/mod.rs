//! A client that is no member of its cluster.

mod driver;
mod session;
mod socket;
#[cfg(feature = "tls")]
pub mod trust;
pub mod wire;

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use machine::Machine;
use machine::call::CallAnswer;
use machine::call::completion::{Completion, completion};
use raft::GroupId;

use crate::error::WrongMachine;
use crate::group::{Group, Handle};
use crate::link::feed::{Feed, Subscription};
use crate::link::{Doubt, Link, Sending, lock};
use crate::map::{Map, MapMachine, Router};
use driver::{Bell, Driver, Inbox};
use session::{Connection, Session};
use wire::Greeting;

/// A connection to a cluster whose nodes have a client address. It has a thread of its own, works on any executor, and is cheap
/// to clone. Its handles keep it alive.
///
/// When its node fails it turns to another one, and sends its calls again: each command of a machine is still
/// applied once and in the order of the calls, and watches miss nothing.
///
/// For a growing map it also connects to the leader of each range that it uses, with one more thread for each such node. The same holds
/// when one of those fails.
#[derive(Clone)]
pub struct Client {
    link: Arc<dyn Link>,
    /// Its clones share what they know of hot keys.
    map: Map,
    greeting: Arc<Greeting>,
}

/// The settings of a [`Client`].
#[derive(Clone)]
#[must_use = "it does nothing until it connects"]
pub struct Connector {
    addresses: Vec<String>,
    password: Option<String>,
    timeout: Duration,
    #[cfg(feature = "tls")]
    tls: Option<Arc<rustls::ClientConfig>>,
}

/// Why a client did not connect. The text names each address with its reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// No node served within the time-out.
    #[error("no node serves: {0}")]
    Unavailable(String),
    /// An address, the password or a certificate is wrong.
    #[error("cannot connect: {0}")]
    Refused(String),
}

impl ConnectError {
    /// True when trying again can succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, ConnectError::Unavailable(_))
    }
}

impl Client {
    /// Begins a client of the nodes at these addresses, each as `host:port`. It learns the other nodes from them.
    pub fn to(addresses: impl IntoIterator<Item: ToString>) -> Connector {
        Connector {
            addresses: addresses.into_iter().map(|address| address.to_string().trim().to_owned()).collect(),
            password: None,
            timeout: Duration::from_secs(10),
            #[cfg(feature = "tls")]
            tls: None,
        }
    }

    /// The map in the first group.
    ///
    /// # Errors
    /// The cluster has another machine.
    pub fn map(&self) -> Result<Map, WrongMachine> {
        self.handle::<MapMachine>().map(|_| self.map.clone())
    }

    /// The machine of the first group.
    ///
    /// # Errors
    /// The cluster has another machine.
    pub fn handle<M: Machine>(&self) -> Result<Handle<M>, WrongMachine> {
        WrongMachine::check::<M>(&self.greeting.machine)?;
        Ok(Handle::new(Group::new(GroupId(1), self.link.clone())))
    }

    /// The handle to a group; `None` when there is no such group. Groups are numbered from 1.
    pub fn group(&self, id: impl Into<GroupId>) -> Option<Group> {
        let id = id.into();
        (1..=self.groups()).contains(&id.0).then(|| Group::new(id, self.link.clone()))
    }

    /// How many groups the cluster has.
    pub fn groups(&self) -> u32 {
        self.greeting.groups
    }
}

impl Connector {
    /// Logs in with the cluster's password.
    pub fn password(self, password: impl Into<String>) -> Connector {
        Connector { password: Some(password.into()), ..self }
    }

    /// How long connecting, and later each call, may go on while the cluster does not serve. Default 10 s.
    pub fn timeout(self, timeout: Duration) -> Connector {
        Connector { timeout, ..self }
    }

    /// Speaks TLS with this configuration. A node's certificate must name the host of its address.
    #[cfg(feature = "tls")]
    pub fn tls(self, config: Arc<rustls::ClientConfig>) -> Connector {
        Connector { tls: Some(config), ..self }
    }

    /// Speaks TLS, and trusts the authorities in a PEM file. That may be a node's self-signed certificate.
    ///
    /// # Errors
    /// The file cannot be read, or has no certificate.
    #[cfg(any(feature = "ring", feature = "aws-lc-rs"))]
    #[cfg_attr(feature = "ring", allow(deprecated, reason = "the program has chosen ring"))]
    pub fn tls_ca(self, file: impl AsRef<std::path::Path>) -> Result<Connector, ConnectError> {
        #[cfg(feature = "aws-lc-rs")]
        use rustls::crypto::aws_lc_rs::default_provider;
        #[cfg(not(feature = "aws-lc-rs"))]
        use rustls::crypto::ring::default_provider;
        use rustls::pki_types::{CertificateDer, pem::PemObject};

        let wrong =
            |cause: &dyn fmt::Display| ConnectError::Refused(format!("{}: {cause}", file.as_ref().display()));
        let all: Result<Vec<_>, _> = CertificateDer::pem_file_iter(&file).and_then(Iterator::collect);
        let (trusted, mut roots) = (all.map_err(|error| wrong(&error))?, rustls::RootCertStore::empty());
        roots.add_parsable_certificates(trusted.iter().cloned());
        let provider = Arc::new(default_provider());
        let signed =
            rustls::client::WebPkiServerVerifier::builder_with_provider(roots.into(), provider.clone());
        let signed = signed.build().map_err(|_| wrong(&"it has no certificate in PEM"))?;
        let config = rustls::ClientConfig::builder_with_provider(provider);
        let config = config.with_safe_default_protocol_versions().map_err(|error| wrong(&error))?.dangerous();
        let config = config.with_custom_certificate_verifier(Arc::new(trust::Verifier { signed, trusted }));
        Ok(self.tls(config.with_no_client_auth().into()))
    }

    /// Connects to the first node that serves. On a plain thread, give the future to [`wait`](crate::wait).
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub async fn connect(self) -> Result<Client, ConnectError> {
        if self.addresses.is_empty() {
            return Err(ConnectError::Refused("no address is given".to_owned()));
        }
        let lacks = |cause: &dyn fmt::Display| {
            ConnectError::Unavailable(format!("this process cannot make a client: {cause}"))
        };
        let (mut id, (poll, bell)) = ([0; 16], Bell::with_poll().map_err(|error| lacks(&error))?);
        getrandom::fill(&mut id).map_err(|error| lacks(&error))?;
        let inbox = Arc::new(Inbox {
            session: Mutex::new(Session::new(id, self.timeout, Arc::clone(&bell).into())),
            began: Instant::now(),
            bell: Arc::clone(&bell),
            is_dropped: false.into(),
        });
        let (link, (connecting, greeting)) =
            (Arc::new(Remote(AssertUnwindSafe(Arc::clone(&inbox)))), completion());
        let (connection, connecting) = (Connection::MAIN, Some(connecting));
        let driver = Driver { connector: self, inbox, connection, poll, bell, known: None, connecting };
        driver.start(Driver::run).map_err(|error| lacks(&error))?;
        let greeting: Arc<Greeting> = greeting.await.ok_or_else(|| lacks(&"its thread has ended"))??.into();
        let link = if greeting.machine == MapMachine::NAME { Router::over(link) } else { link };
        Ok(Client { map: Map::new(Group::new(GroupId(1), link.clone())), link, greeting })
    }
}

/// The handles' end of a client. Once it is dropped, the thread finishes the calls and ends.
struct Remote(AssertUnwindSafe<Arc<Inbox>>);

impl Link for Remote {
    fn call(&self, request: Sending) -> Completion<CallAnswer> {
        let (caller, answer) = completion();
        lock(&self.0.session).call(self.0.began.elapsed(), request, caller);
        answer
    }

    fn subscribe(&self, group: GroupId, prefix: &[u8]) -> Subscription {
        let (feed, inbox) = (Feed::default(), Arc::clone(&self.0));
        let id = lock(&inbox.session).watch(group, prefix, feed.clone());
        inbox.wake();
        Subscription::new(feed, move || lock(&inbox.session).unwatch(id))
    }

    fn doubt_in(&self, answer: &[u8]) -> Option<Doubt> {
        Doubt::decode(answer)
    }

    fn give_up(&self, doubt: Doubt) {
        lock(&self.0.session).give_up(doubt);
    }

    fn epoch(&self) -> u32 {
        lock(&self.0.session).epoch
    }

    fn has_growing_map(&self) -> Option<bool> {
        None
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        self.0.is_dropped.store(true, Ordering::SeqCst);
        self.0.wake();
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Client")
            .field("machine", &self.greeting.machine)
            .field("nodes", &self.greeting.addresses)
            .finish()
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Connector").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}
