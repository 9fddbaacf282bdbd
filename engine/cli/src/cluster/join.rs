//! `ringraft serve --join`: a node asks one member for the others, and has itself added.

use std::fmt::Display;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use net::forming::{FOUNDERS_MAX, MEMBERS_MAX};
use net::handshake::{JoinAnswer, JoinRequest, Message};
use node::access::Credentials;
use node::data_dir::Identity;
use node::members::Verdict;
use node::tls::AskError;
use raft::NodeId;
use tool::connection::access::{self, AccessArgs};
use tool::terminal::exit::{Exit, ExitContext, Failure};

use super::status;
use crate::arguments::implied::PEER_PORT_OFFSET;
use crate::arguments::settings::{Address, Layers, Member, Options, ServeArgs};

/// The pause before a member is asked again.
const ASK_INTERVAL: Duration = Duration::from_millis(200);
/// The time between two log lines about that.
const TELL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a member may be out of reach, or a name unknown.
const PATIENCE: Duration = Duration::from_secs(10);

/// A new node's request to a member.
struct Asker {
    credentials: Credentials,
    member: SocketAddr,
    request: JoinRequest,
}

/// What the settings and the data directory say of a node that joins.
struct Newcomer {
    node: Option<u16>,
    peer: Option<Address>,
    client_port: u16,
    has_joined: bool,
}

/// Completes the flags of a node with `--join` by its id and a list. A new node is a member afterwards, if `check` accepts its settings.
pub(crate) fn complete(
    args: &ServeArgs,
    login: &AccessArgs,
    check: impl Fn(&Options) -> Result<(), Failure>,
) -> Result<ServeArgs, Failure> {
    let layers = Layers::load(args).exit(Exit::Usage)?;
    let Some(member) = parsed::<Address>(&layers, "join")? else { return Ok(args.clone()) };
    let newcomer = Newcomer::of(&layers)?;
    let with = |node: u16, address: &Address, others: &[(NodeId, net::handshake::Address)]| {
        let others = others.iter().map(|(node, peer)| format!("{node}={peer}"));
        let list = Vec::from_iter(others.chain([format!("{node}={address}")]));
        ServeArgs { node: Some(node.to_string()), cluster: Some(list.join(",")), ..args.clone() }
    };
    // A member has the addresses of the others on its disk, and starts while they are all down.
    if let Newcomer { node: Some(node), peer: Some(address), has_joined: true, .. } = &newcomer {
        return Ok(with(*node, address, &[]));
    }
    let member = patiently(|| member.resolve())
        .map_err(|error| Failure::unavailable(format!("--join {member}: {error}")))?;
    let address = newcomer.peer_address(member)?;
    let own =
        patiently(|| address.resolve()).map_err(|error| Failure::usage(format!("{address}: {error}")))?;
    let (alone, _) = Options::load(&with(newcomer.node.unwrap_or(1), &address, &[])).exit(Exit::Usage)?;
    check(&alone)?;
    let text = |name| layers.optional(name, |text| Ok(text.to_owned())).exit(Exit::Usage);
    access::set(&AccessArgs {
        password: text("password")?,
        password_file: text("password_file")?,
        ..login.clone()
    })?;
    let mut asker = Asker {
        credentials: Credentials::read(&alone).map_err(Failure::usage)?,
        member,
        request: JoinRequest {
            node: newcomer.node.map(NodeId),
            peer: net::handshake::Address::new(&own.ip().to_string(), own.port()).exit(Exit::Usage)?,
            is_meant: false,
        },
    };
    let mut answer = asker.ask_either_port()?;
    // The settings are checked beside the other members before anything changes. A member of no cluster yet names no id.
    let (options, _) =
        Options::load(&with(answer.node.0.max(1), &address, &answer.others)).exit(Exit::Usage)?;
    if !args.print_config {
        try_ports(&options, &address)?;
        answer = asker.await_addition()?;
    }
    Ok(with(answer.node.0, &address, &answer.others))
}

/// Repeats `attempt` for a while, since the nodes of a deployment start together.
fn patiently<T, E>(attempt: impl Fn() -> Result<T, E>) -> Result<T, E> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < PATIENCE => std::thread::sleep(ASK_INTERVAL),
            result => return result,
        }
    }
}

impl Asker {
    fn ask(&self) -> Result<JoinAnswer, Failure> {
        let question = Message::JoinRequest(self.request.clone());
        let attempt = || match self.credentials.ask(self.member, &question) {
            Err(error @ AskError::Unreachable(_)) => Err(error),
            answer => Ok(answer),
        };
        let said = |what: &dyn Display| format!("--join {}: {what}", self.member);
        match patiently(attempt).and_then(|answer| answer) {
            Ok(Message::JoinAnswer(answer)) => Ok(answer),
            Ok(_) => Err(Failure::usage(said(
                &"that node is of an older release: update it, or use `ringraft member add`",
            ))),
            Err(error @ AskError::OtherSecret) => Err(Failure::usage(said(&error))),
            Err(error @ AskError::Unreachable(_)) => Err(Failure::unavailable(said(&error))),
            Err(error @ AskError::NoPeer) => Err(Failure::failed(said(&format_args!(
                "{error}. Give a member's address as it stands in --cluster, and the cluster's secret if it has one"
            )))),
        }
    }

    /// The same if the address may be that for clients, where the member names its address for peers after a login.
    fn ask_either_port(&mut self) -> Result<JoinAnswer, Failure> {
        let failure = match self.ask() {
            Err(failure) if failure.exit == Exit::Failed => failure,
            answer => return answer,
        };
        let peer = status::fetch(&[self.member]).and_then(|status| {
            let own = status.nodes.iter().find(|node| node.id == status.node);
            own.and_then(|own| own.peer.parse::<Address>().ok()?.resolve().ok())
                .ok_or_else(|| Failure::failed("it names no address for peers"))
        });
        self.member = peer.map_err(|second| {
            Failure::usage(format!(
                "{:#}. As an address for clients, which may need --password-file and --tls-ca: {:#}",
                failure.error, second.error
            ))
        })?;
        self.ask()
    }

    /// Asks until group 0 has added this node.
    fn await_addition(&mut self) -> Result<JoinAnswer, Failure> {
        self.request.is_meant = true;
        let mut tells_at = Instant::now() + TELL_INTERVAL;
        loop {
            let (answer, peer) = (self.ask()?, &self.request.peer);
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
            return Err(Failure::usage(refusal));
        }
    }
}

fn parsed<T: std::str::FromStr<Err: ToString>>(layers: &Layers, name: &str) -> Result<Option<T>, Failure> {
    layers.optional(name, |text| text.parse().map_err(|error: T::Err| error.to_string())).exit(Exit::Usage)
}

/// Fails if a first port of the node is taken. A member that never starts would hold up all splits.
fn try_ports(options: &Options, peer: &Address) -> Result<(), Failure> {
    for address in options.client.iter().chain([options.peer_listen.as_ref().unwrap_or(peer)]) {
        if let Err(error) = address
            .resolve()
            .map(TcpListener::bind)
            .unwrap_or_else(|error| Err(std::io::Error::other(error.to_string())))
        {
            return Err(Failure::unavailable(format!("cannot listen at {address}: {error}")));
        }
    }
    Ok(())
}

impl Newcomer {
    fn of(layers: &Layers) -> Result<Newcomer, Failure> {
        let data = layers.required("data", |text| Ok(PathBuf::from(text))).exit(Exit::Usage)?;
        let identity = Identity::read(&data).exit(Exit::Usage)?;
        let node = parsed(layers, "node")?.or(identity.as_ref().map(|identity| identity.node.0));
        let list = |text: &str| {
            text.split(',')
                .map(|member| member.trim().parse::<Member>().map_err(|error| error.to_string()))
                .collect::<Result<Vec<_>, _>>()
        };
        let listed = layers
            .optional("cluster", list)
            .exit(Exit::Usage)?
            .into_iter()
            .flatten()
            .find(|member| Some(member.node) == node);
        let listening = parsed::<Address>(layers, "peer_listen")?;
        let stored = identity
            .iter()
            .flat_map(|identity| &identity.members)
            .find(|(id, _)| Some(id.0) == node)
            .map(|(_, address)| Address::from(*address));
        let known = listed.map(|member| member.address).into_iter().chain(listening.clone()).chain(stored);
        Ok(Newcomer {
            node,
            peer: known.clone().find(|address| !address.is_wildcard()).or(listening),
            client_port: parsed::<Address>(layers, "client")?.map_or(0, |client| client.port),
            has_joined: identity.is_some_and(|identity| identity.cluster.is_some()),
        })
    }

    /// Where the others reach it. Without a host in its settings, that is the address from which it reaches `member`.
    fn peer_address(&self, member: SocketAddr) -> Result<Address, Failure> {
        let port = match &self.peer {
            Some(peer) if !peer.is_wildcard() => return Ok(peer.clone()),
            Some(peer) => peer.port,
            None => self
                .client_port
                .checked_add(PEER_PORT_OFFSET)
                .ok_or_else(|| Failure::usage("give --peer-listen"))?,
        };
        // Connecting a datagram socket only looks the route up.
        let socket = UdpSocket::bind(if member.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" });
        let own = socket
            .and_then(|socket| socket.connect(member).and_then(|()| socket.local_addr()))
            .exit(Exit::Unavailable)?;
        Ok(SocketAddr::new(own.ip(), port).into())
    }
}
