//! The setting `join`. A new node asks that member for the others, and has itself added. At later starts it checks that the member is
//! of its own cluster, and learns changed addresses there.

use std::fmt::Display;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use net::forming::{FOUNDERS_MAX, MEMBERS_MAX};
use net::handshake::{self, ClusterId, Hello, JoinAnswer, JoinRequest, Message};
use net::password::Password;
use raft::NodeId;

use super::config::Config;
use crate::access::Credentials;
use crate::base::address::{Address, Peer};
use crate::base::error::StartError;
use crate::base::level::Level;
use crate::data_dir::{Identity, Restoring, has_peers};
use crate::directory::Directory;
use crate::directory::claim::Claimant;
use crate::members::Verdict;
use crate::options::Options;
use crate::tls::AskError;

/// The pause before a member is asked again.
const ASK_INTERVAL: Duration = Duration::from_millis(200);
/// The time between two log lines about that.
const TELL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a member may be out of reach, or a name unknown.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a later start waits for an answer. A node that is a cluster by itself waits longer, since that may be an accident.
const MEMBER_WAIT: Duration = Duration::from_millis(200);
const SINGLE_WAIT: Duration = Duration::from_secs(4);
/// The time between two questions of a running node that misses others.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(2);

/// Why a node has not joined.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The cluster does not take it with these settings.
    #[error("{0}")]
    Refused(String),
    /// An address cannot be reached or bound.
    #[error("{0}")]
    Unreachable(String),
    /// The address is not that of a node for its peers.
    #[error("{0}")]
    NoPeer(String),
}

/// A node's questions to a member.
#[derive(Clone)]
pub struct Asker {
    credentials: Credentials,
    /// Where the member listens for peers.
    pub member: SocketAddr,
    request: JoinRequest,
}

/// Repeats `attempt` for a while, since the nodes of a deployment start together.
pub fn patiently<T, E>(attempt: impl Fn() -> Result<T, E>) -> Result<T, E> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < TIMEOUT => std::thread::sleep(ASK_INTERVAL),
            result => return result,
        }
    }
}

/// What `ask` finds within the time that a later start on `data` waits.
pub fn briefly<T: Send + 'static>(
    data: &std::path::Path,
    ask: impl FnOnce() -> Option<T> + Send + 'static,
) -> Option<T> {
    let (sender, answer) = mpsc::channel();
    std::thread::Builder::new().name("ringraft-join".to_owned()).spawn(move || sender.send(ask())).ok()?;
    answer.recv_timeout(if has_peers(data) { MEMBER_WAIT } else { SINGLE_WAIT }).ok()?
}

/// This host's address on the way to `member`, with a port.
pub fn address_towards(member: SocketAddr, port: u16) -> Result<Address, JoinError> {
    // Connecting a datagram socket only looks the route up.
    let socket = UdpSocket::bind(if member.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" });
    let own = socket.and_then(|socket| socket.connect(member).and_then(|()| socket.local_addr()));
    own.map(|own| SocketAddr::new(own.ip(), port).into())
        .map_err(|error| JoinError::Unreachable(format!("--join {member}: {error}")))
}

/// The socket address of the member.
pub fn look_up(member: &Address) -> Result<SocketAddr, JoinError> {
    patiently(|| member.resolve())
        .map_err(|error| JoinError::Unreachable(format!("--join {member}: {error}")))
}

impl Asker {
    /// That of a node which the others reach at `own`. Without an id it takes any.
    pub fn new(
        credentials: Credentials,
        member: SocketAddr,
        node: Option<NodeId>,
        own: &Address,
    ) -> Result<Asker, JoinError> {
        let wrong = |error: &dyn Display| JoinError::Refused(format!("{own}: {error}"));
        let found = patiently(|| own.resolve()).map_err(|error| wrong(&error))?;
        let peer =
            handshake::Address::new(&found.ip().to_string(), found.port()).map_err(|error| wrong(&error))?;
        Ok(Asker {
            credentials,
            member,
            request: JoinRequest { node, peer, is_meant: false, password: None },
        })
    }

    /// Asks what the cluster would say. A member that demands a login gets each of this node's passwords.
    pub fn ask(&self) -> Result<JoinAnswer, JoinError> {
        let passwords = std::iter::once_with(|| self.credentials.logins_for(self.member)).flatten();
        for password in [None].into_iter().chain(passwords.map(Some)) {
            let answer = self.ask_with(password)?;
            if Verdict::from_byte(answer.verdict) != Some(Verdict::NeedsLogin) {
                return Ok(answer);
            }
        }
        Err(JoinError::Refused(format!(
            "--join {}: the cluster takes only a node with the password of the user default (--password-file). If \
             that user may not change users, or clients need certificates, give all nodes a secret (--secret-file), \
             or use `ringraft member add`",
            self.member
        )))
    }

    fn ask_with(&self, password: Option<Password>) -> Result<JoinAnswer, JoinError> {
        let question = Message::JoinRequest(JoinRequest { password, ..self.request.clone() });
        let attempt = || match self.credentials.ask(self.member, &question) {
            Err(error @ AskError::Unreachable(_)) => Err(error),
            answer => Ok(answer),
        };
        let said = |what: &dyn Display| format!("--join {}: {what}", self.member);
        match patiently(attempt).and_then(|answer| answer) {
            Ok(Message::JoinAnswer(answer)) => Ok(answer),
            Ok(_) => Err(JoinError::Refused(said(
                &"that node is of an older release: update it, or use `ringraft member add`",
            ))),
            Err(error @ AskError::OtherSecret) => Err(JoinError::Refused(said(&error))),
            Err(error @ AskError::Unreachable(_)) => Err(JoinError::Unreachable(said(&error))),
            Err(error @ AskError::NoPeer) => Err(JoinError::NoPeer(said(&format_args!(
                "{error}. Give a member's address as it stands in --cluster, and the cluster's secret if it has one"
            )))),
        }
    }

    /// Asks until group 0 has added this node.
    pub fn await_addition(&mut self) -> Result<JoinAnswer, JoinError> {
        self.request.is_meant = true;
        let mut tells_at = Instant::now() + TELL_INTERVAL;
        loop {
            // A member that is busy or restarts can leave a question unanswered.
            let attempt = || match self.ask() {
                Err(error @ JoinError::NoPeer(_)) => Err(error),
                answer => Ok(answer),
            };
            let (answer, peer) = (patiently(attempt)??, &self.request.peer);
            let node = answer.node;
            let refusal = match Verdict::from_byte(answer.verdict) {
                Some(Verdict::Done) if answer.is_added => return Ok(answer),
                Some(Verdict::Done | Verdict::Busy | Verdict::StillLeaving) => {
                    if Instant::now() >= tells_at {
                        tracing::warn!(
                            "is not added yet: the cluster has no quorum, or another node joins or leaves"
                        );
                        tells_at += TELL_INTERVAL;
                    }
                    std::thread::sleep(ASK_INTERVAL);
                    continue;
                }
                Some(Verdict::AlreadyMember) => {
                    format!(
                        "node {node} is a member already. A node that has lost its disk joins again after `ringraft member remove {node}`"
                    )
                }
                Some(Verdict::AddressTaken) => {
                    format!("another member has the address {peer}: `ringraft member ls` shows it")
                }
                Some(Verdict::TooMany) => {
                    format!(
                        "a cluster has at most {FOUNDERS_MAX} nodes, and {MEMBERS_MAX} after `ringraft balance replicas`"
                    )
                }
                _ => format!("the cluster cannot add a node {node} at {peer}: give --node and --peer-listen"),
            };
            return Err(JoinError::Refused(refusal));
        }
    }

    /// The member's cluster. A greeting for no node is refused, and every release names its cluster then.
    pub fn cluster(&self) -> Result<ClusterId, AskError> {
        let caller = handshake::Identity {
            cluster_id: ClusterId::UNFORMED,
            node: self.request.node.unwrap_or(NodeId(1)),
            incarnation: 1,
            boot: 1,
            shard: 0,
            shard_count: 1,
            group_count: 1,
            format_version: Level::NEWEST.0,
            directory_version: 0,
            client_address: self.request.peer.clone(),
        };
        match self.credentials.ask(
            self.member,
            &Message::Hello(Hello {
                kind: handshake::Kind::Raft,
                caller,
                wanted: NodeId(0),
                wanted_shard: 0,
            }),
        )? {
            Message::Refused(refused) => Ok(refused.cluster_id),
            _ => Err(AskError::NoPeer),
        }
    }
}

/// Fails if a first port of the node is taken. A member that never starts would hold up all splits.
pub fn try_ports(options: &Options, peer: &Address) -> Result<(), JoinError> {
    for address in options.client.iter().chain([options.peer_listen.as_ref().unwrap_or(peer)]) {
        if let Err(error) = address
            .resolve()
            .map(TcpListener::bind)
            .unwrap_or_else(|error| Err(std::io::Error::other(error.to_string())))
        {
            return Err(JoinError::Unreachable(format!("cannot listen at {address}: {error}")));
        }
    }
    Ok(())
}

fn own_address(options: &Options) -> Option<&Address> {
    options.cluster.iter().find(|peer| peer.node == options.node).map(|peer| &peer.address)
}

/// An asker for the member as its name stands now.
pub fn asker_of(options: &Options, credentials: &Credentials) -> Option<Asker> {
    Asker::new(
        credentials.clone(),
        options.join.as_ref()?.resolve().ok()?,
        Some(NodeId(options.node)),
        own_address(options)?,
    )
    .ok()
}

fn other_cluster(member: &Address, theirs: ClusterId) -> String {
    format!(
        "--join {member} is of cluster {theirs}, and this data directory of another. To keep its data, leave --join out or name a member of its own cluster. To change clusters, join with an empty directory"
    )
}

/// Lists a node that joins, and has only `peer_listen`.
pub(super) fn list_itself(options: &mut Options) -> Result<(), StartError> {
    let (Some(member), None) = (&options.join, own_address(options)) else { return Ok(()) };
    let address = match options.peer_listen.clone() {
        Some(own) if own.is_wildcard() => look_up(member)
            .and_then(|member| address_towards(member, own.port))
            .map_err(|error| error.to_string()),
        own => own.ok_or_else(|| {
            "a node that joins needs its own address, by Builder::peer or Builder::peer_listen".to_owned()
        }),
    };
    options.cluster.push(Peer { node: options.node, address: address.map_err(StartError::Settings)? });
    Ok(())
}

/// Has a new node added and completes its list, or checks the cluster of one that has data.
pub(super) fn join(config: &mut Config, credentials: &Credentials) -> Result<(), JoinError> {
    let options = &mut config.options;
    let (Some(member), Some(own), Ok(identity)) =
        (options.join.clone(), own_address(options).cloned(), Identity::read(&options.data))
    else {
        return Ok(());
    };
    if let Some(ours) = identity.and_then(|identity| identity.cluster) {
        let (settings, credentials) = (options.clone(), credentials.clone());
        let theirs = briefly(&options.data, move || asker_of(&settings, &credentials)?.cluster().ok());
        let other = theirs.filter(|theirs| theirs.is_formed() && theirs.0 != ours.0);
        return other.map_or(Ok(()), |theirs| Err(JoinError::Refused(other_cluster(&member, theirs))));
    }
    if config.restore_from.is_some() || matches!(Restoring::read(&options.data), Ok(Some(_))) {
        return Err(JoinError::Refused(
            "restored data founds a cluster of its own, and joins none".to_owned(),
        ));
    }
    try_ports(options, &own)?;
    let answer = Asker::new(credentials.clone(), look_up(&member)?, Some(NodeId(options.node)), &own)?
        .await_addition()?;
    let others = answer.others.iter().map(|(node, peer)| Peer {
        node: node.0,
        address: Address { host: peer.host().to_owned(), port: peer.port() },
    });
    options.cluster = others.chain([Peer { node: options.node, address: own }]).collect();
    Ok(())
}

/// Asks the member in the background while this node misses others, or is a cluster by itself.
pub(super) fn follow(options: &Options, credentials: Credentials, directory: &Arc<Directory>) {
    let (Some(member), options, directory) =
        (options.join.clone(), options.clone(), Arc::downgrade(directory))
    else {
        return;
    };
    let work = move || loop {
        std::thread::sleep(FOLLOW_INTERVAL);
        let Some(directory) = directory.upgrade() else { return };
        let is_due = !directory.address_book.troubles().is_empty() || directory.members().nodes.len() == 1;
        let Some(asker) = is_due.then(|| asker_of(&options, &credentials)).flatten() else { continue };
        match asker.cluster() {
            Ok(theirs) if theirs.0 == directory.nodes.cluster() => {
                asker.ask().into_iter().for_each(|answer| directory.address_book.hint(answer.others))
            }
            Ok(theirs) if theirs.is_formed() => {
                directory.note_claim(Claimant::Joined(other_cluster(&member, theirs)))
            }
            _ => {}
        }
    };
    if let Err(error) = std::thread::Builder::new().name("ringraft-join".to_owned()).spawn(work) {
        tracing::warn!(%error, "cannot follow changed addresses by --join");
    }
}
