//! The settings of `ringraft serve` that follow from others: the id in the name of a pod, and those of a node for trying.

use std::path::Path;

use node::data_dir::Identity;
use tool::terminal::exit::{Exit, ExitContext, Failure};

use super::settings::{Address, Layers, ServeArgs};

/// The distance from a node's port for clients to its port for peers, unless a setting names that.
pub(crate) const PEER_PORT_OFFSET: u16 = 1000;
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
    if ["node", "cluster", "join"].into_iter().any(|name| text(name).is_some()) || !is_alone(data.as_ref()) {
        return Ok(args.clone());
    }
    let client = text("client").and_then(|client| client.parse::<Address>().ok());
    let peer_port = client.map_or(0, |client| {
        client.port.checked_add(PEER_PORT_OFFSET).unwrap_or_else(|| client.port - PEER_PORT_OFFSET)
    });
    Ok(ServeArgs {
        node: Some("1".to_owned()),
        cluster: Some(format!("1=127.0.0.1:{}", peer_port.max(1))),
        data: Some(data),
        ..args.clone()
    })
}

/// Kubernetes counts the pods of a set from 0, and ids begin at 1.
fn id_of_pod(name: &str) -> Option<u16> {
    let (set, ordinal) = name.rsplit_once('-')?;
    ordinal.parse::<u16>().ok().filter(|_| !set.is_empty())?.checked_add(1)
}

/// Whether a directory is new, or was founded by one node on loopback. A node of any other cluster would tell its peers a wrong address.
fn is_alone(data: &Path) -> bool {
    match Identity::read(data) {
        Ok(Some(identity)) => {
            matches!(identity.members[..], [(node, address)] if node.0 == 1 && address.ip().is_loopback())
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
