//! `ringraft serve --join`: what the command line adds to the joining of a node: a free id, its own address, and a member's address for clients.

use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;

use net::handshake::JoinAnswer;
use node::access::Credentials;
use node::data_dir::Identity;
use node::start::joining::{Asker, JoinError, address_towards, asker_of, briefly, look_up, try_ports};
use node::tls::AskError;
use raft::NodeId;
use tool::connection::access::{self, AccessArgs};
use tool::terminal::exit::{Exit, ExitContext, Failure};

use super::status;
use crate::arguments::implied;
use crate::arguments::settings::{Address, Layers, Member, Options, ServeArgs};

/// What the settings and the data directory say of a node that joins.
struct Newcomer {
    node: Option<u16>,
    peer: Option<Address>,
    data: PathBuf,
    client_port: u16,
    has_joined: bool,
    /// The other nodes of `--cluster`.
    others: Vec<String>,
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
    let with = |node: u16, address: &Address, others: Vec<String>| {
        let list = [others, vec![format!("{node}={address}")]].concat();
        ServeArgs { node: Some(node.to_string()), cluster: Some(list.join(",")), ..args.clone() }
    };
    let text = |name| layers.optional(name, |text| Ok(text.to_owned())).exit(Exit::Usage);
    let login =
        AccessArgs { password: text("password")?, password_file: text("password_file")?, ..login.clone() };
    let address = newcomer.peer_address(&member, args, &layers)?;
    // A member has the addresses of the others on its disk, and starts while they are all down.
    if let Newcomer { node: Some(node), has_joined: true, others, .. } = newcomer {
        let args = with(node, &address, others);
        let (options, _) = Options::load(&args).exit(Exit::Usage)?;
        let peer =
            (!args.print_config && access::set(&login).is_ok()).then(|| peer_for_client(options)).flatten();
        return Ok(ServeArgs { join: peer.map(|peer| peer.to_string()).or(args.join.clone()), ..args });
    }
    let (alone, _) =
        Options::load(&with(newcomer.node.unwrap_or(1), &address, Vec::new())).exit(Exit::Usage)?;
    check(&alone)?;
    access::set(&login)?;
    let credentials = Credentials::read(&alone).map_err(Failure::usage)?;
    let asker = look_up(&member)
        .and_then(|member| Asker::new(credentials, member, newcomer.node.map(NodeId), &address));
    let mut asker = asker.map_err(failure)?;
    // A member of no cluster yet names no id.
    let as_answered = |answer: JoinAnswer| {
        with(
            answer.node.0.max(1),
            &address,
            answer.others.iter().map(|(node, peer)| format!("{node}={peer}")).collect(),
        )
    };
    // The settings are checked beside the other members before anything changes.
    let planned = as_answered(ask_either_port(&mut asker)?);
    let (options, _) = Options::load(&planned).exit(Exit::Usage)?;
    if args.print_config {
        return Ok(planned);
    }
    let added = try_ports(&options, &address).and_then(|()| asker.await_addition()).map_err(failure)?;
    Ok(ServeArgs { join: Some(asker.member.to_string()), ..as_answered(added) })
}

fn failure(error: JoinError) -> Failure {
    match error {
        JoinError::Unreachable(_) => Failure::unavailable(error),
        JoinError::Refused(_) | JoinError::NoPeer(_) => Failure::usage(error),
    }
}

/// The address for peers that a member names at its address for clients, after a login.
fn peer_of(client: SocketAddr) -> Result<SocketAddr, Failure> {
    let status = status::fetch(&[client])?;
    let own = status.nodes.iter().find(|node| node.id == status.node);
    own.and_then(|own| own.peer.parse::<Address>().ok()?.resolve().ok())
        .ok_or_else(|| Failure::failed("it names no address for peers"))
}

/// Asks a member whose address may be that for clients.
fn ask_either_port(asker: &mut Asker) -> Result<JoinAnswer, Failure> {
    let first = match asker.ask() {
        Err(JoinError::NoPeer(first)) => first,
        answer => return answer.map_err(failure),
    };
    asker.member = peer_of(asker.member).map_err(|second| {
        let second = format!("{:#}", second.error);
        Failure::usage(match second.contains("WRONGPASS") {
            true => format!("--join {}: that member refuses this node's password: {second}", asker.member),
            false => format!(
                "{first}. As an address for clients, which may need --password-file and --tls-ca: {second}"
            ),
        })
    })?;
    asker.ask().map_err(failure)
}

/// At a later start: the member's address for peers, if `--join` is that for its clients.
fn peer_for_client(options: Options) -> Option<SocketAddr> {
    let (credentials, member, data) =
        (Credentials::read(&options).ok()?, options.join.clone()?, options.data.clone());
    let is_peer = briefly(&data, move || {
        Some(!matches!(asker_of(&options, &credentials)?.cluster(), Err(AskError::NoPeer)))
    });
    (is_peer != Some(true)).then(|| briefly(&data, move || peer_of(member.resolve().ok()?).ok())).flatten()
}

fn parsed<T: std::str::FromStr<Err: ToString>>(layers: &Layers, name: &str) -> Result<Option<T>, Failure> {
    layers.optional(name, |text| text.parse().map_err(|error: T::Err| error.to_string())).exit(Exit::Usage)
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
        let (listed, others): (Vec<_>, Vec<_>) = layers
            .optional("cluster", list)
            .exit(Exit::Usage)?
            .into_iter()
            .flatten()
            .partition(|member| Some(member.node) == node);
        let listening = parsed::<Address>(layers, "peer_listen")?;
        let stored = identity
            .iter()
            .flat_map(|identity| &identity.members)
            .find(|(id, _)| Some(id.0) == node)
            .map(|(_, address)| *address);
        // The host may have another address by now. Behind a translation, which --peer-listen allows, it has never had that one.
        let is_gone = |old: &SocketAddr| listening.is_none() && UdpSocket::bind((old.ip(), 0)).is_err();
        let stored =
            stored.map(|old| Address::from(if is_gone(&old) { ([0; 4], old.port()).into() } else { old }));
        let known =
            listed.into_iter().map(|member| member.address).chain(listening.clone()).chain(stored.clone());
        Ok(Newcomer {
            node,
            peer: known.clone().find(|address| !address.is_wildcard()).or(listening).or(stored),
            others: others.iter().map(Member::to_string).collect(),
            data,
            client_port: parsed::<Address>(layers, "client")?.map_or(0, |client| client.port),
            has_joined: identity.is_some_and(|identity| identity.cluster.is_some()),
        })
    }

    /// Where the others reach it. Without a host in its settings, that is the address from which it reaches `member`.
    fn peer_address(&self, member: &Address, args: &ServeArgs, layers: &Layers) -> Result<Address, Failure> {
        let port = match &self.peer {
            Some(peer) if !peer.is_wildcard() => return Ok(peer.clone()),
            Some(peer) => peer.port,
            None => implied::peer_port(args, layers, &self.data, self.client_port),
        };
        look_up(member).and_then(|member| address_towards(member, port)).map_err(failure)
    }
}
