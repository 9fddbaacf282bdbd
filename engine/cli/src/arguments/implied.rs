//! The settings of `ringraft serve` that follow from others: the id in the name of a pod, and those of a node for trying.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;

use node::data_dir::{Identity, shards_of};
use tool::terminal::exit::{Exit, ExitContext, Failure};

use super::settings::{Address, Layers, ServeArgs};

/// The distance from a node's port for clients to its port for peers, unless a setting names that.
const PEER_PORT_OFFSET: u16 = 1000;
/// The data directory of a node for trying.
const TRIAL_DIRECTORY: &str = "ringraft-data";

/// Adds the implied settings to the flags.
pub(crate) fn complete(args: &ServeArgs) -> Result<ServeArgs, Failure> {
    let layers = Layers::load(args).exit(Exit::Usage)?;
    let text = |name| layers.optional(name, |text| Ok(text.to_owned())).ok().flatten();
    if let Some(node) = text("node").as_deref().and_then(id_of_pod) {
        return Ok(ServeArgs { node: Some(node.to_string()), ..args.clone() });
    }
    let data = text("data").unwrap_or_else(|| TRIAL_DIRECTORY.to_owned());
    let address = |name| text(name).and_then(|address| address.parse::<Address>().ok());
    let listening = address("peer_listen");
    let host = listening.as_ref().filter(|listening| !listening.is_wildcard());
    if ["node", "cluster", "join"].into_iter().any(|name| text(name).is_some())
        || !is_alone(data.as_ref(), host)
    {
        return Ok(args.clone());
    }
    let usual_port =
        || address("client").map_or(0, |client| peer_port(args, &layers, data.as_ref(), client.port));
    let port = listening.as_ref().map_or_else(usual_port, |listening| listening.port).max(1);
    let peer =
        host.map_or_else(|| format!("127.0.0.1:{port}"), |host| Address { port, ..host.clone() }.to_string());
    Ok(ServeArgs {
        node: Some("1".to_owned()),
        cluster: Some(format!("1={peer}")),
        data: Some(data),
        ..args.clone()
    })
}

/// The first port for peers of a node whose settings name none. Each shard takes a port, so the usual ports
/// of two nodes at adjacent client ports overlap. The later node then moves up.
pub(crate) fn peer_port(args: &ServeArgs, layers: &Layers, data: &Path, client_port: u16) -> u16 {
    let usual = client_port.checked_add(PEER_PORT_OFFSET).unwrap_or_else(|| client_port - PEER_PORT_OFFSET);
    if args.print_config {
        return usual;
    }
    let count = |text: &str| text.parse::<u32>().map_err(|error| error.to_string());
    let shards = shards_of(data, layers.optional("shards", count).ok().flatten());
    let found = (usual..=usual.saturating_add(PEER_PORT_OFFSET))
        .find_map(|first| Some((first, reserve(first, u16::try_from(shards).ok()?)?)));
    let Some((first, reservation)) = found else { return usual };
    std::mem::forget(reservation); // it ends with the process
    first
}

/// Reserves a run of ports against the other nodes of this host, by abstract sockets that are named after
/// them. Trying to bind the ports would not do: two nodes that start together would both find them free.
fn reserve(first: u16, count: u16) -> Option<Vec<UnixDatagram>> {
    let reserve_one = |shard| {
        let name = format!("ringraft-peer-port-{}", first.checked_add(shard)?);
        UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name).ok()?).ok()
    };
    (0..count).map(reserve_one).collect()
}

/// Kubernetes counts the pods of a set from 0, and ids begin at 1.
fn id_of_pod(name: &str) -> Option<u16> {
    let (set, ordinal) = name.rsplit_once('-')?;
    ordinal.parse::<u16>().ok().filter(|_| !set.is_empty())?.checked_add(1)
}

/// Whether a directory is new, or was founded by one node: on loopback, unless the settings name its `host`.
/// A node of any other cluster would tell its peers a wrong address.
fn is_alone(data: &Path, host: Option<&Address>) -> bool {
    match Identity::read(data) {
        Ok(Some(identity)) => {
            matches!(identity.members[..], [(node, address)] if node.0 == 1 && (address.ip().is_loopback() || host.is_some()))
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_has_the_id_behind_its_ordinal() {
        let names = ["ringraft-0", "shop-2-redis-11", "7", "-1", "ringraft", "ringraft-65535"];
        assert_eq!(names.map(id_of_pod), [Some(1), Some(12), None, None, None, None]);
    }
}
