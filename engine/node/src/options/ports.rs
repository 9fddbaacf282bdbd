//! The check that a node's addresses fit together, shared by `ringraft serve` and programs that embed the engine.

use net::forming::MEMBERS_MAX;
use net::slot::Redirect;

use super::Options;
use crate::base::address::Address;

use crate::members::ZONE_BYTES_MAX;

/// The names of the settings in error messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Names {
    /// The list of nodes.
    pub(crate) cluster: &'static str,
    /// The word in front of one member of the list.
    pub(crate) member: &'static str,
    /// The setting for the address at which a node listens for peers, if peers dial another address.
    pub(crate) peer_listen: &'static str,
    /// The setting that a wildcard address for clients requires.
    pub(crate) advertise: &'static str,
}

/// The methods of `Builder`.
pub(crate) const BUILDER: Names = Names {
    cluster: "the cluster's list (Builder::peer)",
    member: "peer",
    peer_listen: "Builder::peer_listen",
    advertise: "Builder::advertise(host)",
};

/// The flags of `ringraft serve`.
pub(crate) const FLAGS: Names = Names {
    cluster: "cluster",
    member: "cluster",
    peer_listen: "--peer-listen",
    advertise: "--advertise HOST",
};

/// The addresses in a node's options, and how many shards it will have.
pub(crate) struct Given<'a> {
    pub(crate) options: &'a Options,
    pub(crate) names: Names,
    /// A wildcard client address is allowed: another address is advertised, or clients need none.
    pub(crate) is_advertised: bool,
    pub(crate) shards: u32,
}

/// The ports that one address takes: shard k listens on port + k.
struct Ports<'a> {
    name: String,
    address: &'a Address,
    count: u32,
    /// This node listens there.
    is_own: bool,
}

impl Given<'_> {
    /// Returns a sentence about the first problem with the addresses. Changes nothing.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.check_members()?;
        let is_name = |zone: &String| {
            (1..=ZONE_BYTES_MAX).contains(&zone.len()) && zone.chars().all(|letter| letter.is_ascii_graphic())
        };
        if let Some(zone) = self.options.zone.as_ref().filter(|zone| !is_name(zone)) {
            return Err(format!(
                "zone {zone:?} must be 1 to {ZONE_BYTES_MAX} letters, digits and signs of ASCII, without a space"
            ));
        }
        let Names { advertise, .. } = self.names;
        if let Some(client) = self.options.client.as_ref().filter(|client| client.is_wildcard())
            && !self.is_advertised
        {
            return Err(format!(
                "client {client} is a wildcard address, which clients cannot be told: give {advertise}"
            ));
        }
        self.check_ports()?;
        self.check_sentinel()
    }

    /// A connection's port tells whether it is a Sentinel client's, so it is never the client port.
    fn check_sentinel(&self) -> Result<(), String> {
        let Some(sentinel) = &self.options.sentinel else { return Ok(()) };
        match &self.options.client {
            Some(client) if client.port == sentinel.port => {
                Err(format!("sentinel {sentinel} needs another port than client {client}"))
            }
            Some(_) if self.options.redirect == Redirect::Proxy => Ok(()),
            _ => Err(format!("sentinel {sentinel} needs an address for clients, and redirect proxy")),
        }
    }

    fn check_members(&self) -> Result<(), String> {
        let Given {
            options: Options { node, cluster: members, .. },
            names: Names { cluster, member, .. },
            ..
        } = self;
        if members.is_empty() || members.len() > MEMBERS_MAX {
            return Err(format!("{cluster} must name 1 to {MEMBERS_MAX} members, not {}", members.len()));
        }
        let mut ids: Vec<u16> = members.iter().map(|member| member.node).collect();
        ids.sort_unstable();
        if ids[0] == 0 || *node == 0 {
            return Err("node 0: a node is a number from 1 to 65535".to_owned());
        }
        if let Some(pair) = ids.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(format!("{cluster} names node {} twice", pair[0]));
        }
        if !ids.contains(node) {
            let ids: Vec<String> = ids.iter().map(u16::to_string).collect();
            return Err(format!("node {node} is not in {cluster}, which names {}", ids.join(", ")));
        }
        match members.iter().find(|member| member.address.is_wildcard()) {
            None => Ok(()),
            Some(wildcard) => Err(format!(
                "{member} {wildcard}: nodes cannot connect to a wildcard address; name the host, and say with {} where the \
                 node listens",
                self.names.peer_listen
            )),
        }
    }

    /// Checks that the port ranges on one host do not overlap. Other nodes count as one shard, as theirs are unknown.
    fn check_ports(&self) -> Result<(), String> {
        let Given { options, names, shards, .. } = self;
        let Options { node, cluster, peer_listen, client, sentinel, http, .. } = options;
        let mut all: Vec<Ports<'_>> = Vec::new();
        for member in cluster {
            let (name, is_own) = (format!("{} {member}", names.member), member.node == *node);
            let count = match peer_listen {
                Some(_) if is_own => 0, // it listens elsewhere
                _ if is_own => *shards,
                _ => 1,
            };
            all.push(Ports { name, address: &member.address, count, is_own });
        }
        let own = [
            ("peer_listen", peer_listen, *shards),
            ("client", client, if options.has_client_port_per_shard() { *shards } else { 1 }),
            ("sentinel", sentinel, 1),
            ("http", http, 1),
        ];
        for (name, address, count) in own {
            let Some(address) = address else { continue };
            all.push(Ports { name: format!("{name} {address}"), address, count, is_own: true });
        }
        for Ports { name, address, count, .. } in &all {
            if address.port == 0 {
                return Err(format!("{name}: 0 is not a port from 1 to 65535, which others must know"));
            }
            if u32::from(address.port) + count.saturating_sub(1) > u32::from(u16::MAX) {
                return Err(format!("{name}: {count} shards need ports beyond 65535"));
            }
        }
        for (position, left) in all.iter().enumerate() {
            for right in &all[position + 1..] {
                if let Some(port) = left.shared_with(right) {
                    let (left, right) = (&left.name, &right.name);
                    return Err(format!(
                        "{left} and {right} overlap at port {port}: with {shards} shards this node takes \
                         {shards} ports in a row for peers, and with redirect moved for clients too"
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Options {
    /// Refuses peer addresses that other hosts can reach, unless there is a secret or `--insecure`. Client addresses
    /// need no check: without a password only local clients are served.
    pub(crate) fn check_reach(&self, secret: &str, insecure: &str) -> Result<(), String> {
        let members = self.cluster.iter().map(|member| ("cluster", &member.address));
        let own = self.peer_listen.iter().map(|address| ("peer_listen", address));
        let is_proven = self.insecure || self.secret.is_some() || self.secret_file.is_some();
        let open = |(_, address): &(&str, &Address)| !is_proven && !address.is_loopback();
        match own.chain(members).find(open) {
            None => Ok(()),
            Some((name, address)) => Err(format!(
                "{name} {address} can be reached from other hosts, and whoever reaches it could be a node of the cluster: give all \
                 nodes the same {secret}, or keep the address behind a firewall and {insecure}"
            )),
        }
    }
}

impl Options {
    /// Whether shard k listens on the client port plus k. Only clients that follow redirections choose a
    /// shard. The others share one port, since the next may be that of another server.
    pub(crate) fn has_client_port_per_shard(&self) -> bool {
        self.redirect == Redirect::Moved
    }
}

impl Ports<'_> {
    /// The first port that both take on the same host.
    fn shared_with(&self, other: &Ports<'_>) -> Option<u32> {
        let first = u32::from(self.address.port.max(other.address.port));
        let reaches = |ports: &Ports<'_>| u32::from(ports.address.port) + ports.count > first;
        (self.is_on_host_of(other) && reaches(self) && reaches(other)).then_some(first)
    }

    fn is_on_host_of(&self, other: &Ports<'_>) -> bool {
        let (left, right) = (self.address, other.address);
        let are_loopback = left.is_loopback() && right.is_loopback();
        let is_here = |ports: &Ports<'_>| ports.is_own || ports.address.is_loopback();
        left.host.eq_ignore_ascii_case(&right.host)
            || are_loopback && (left.is_localhost() || right.is_localhost())
            || (left.is_wildcard() || right.is_wildcard()) && is_here(self) && is_here(other)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;
    use crate::base::address::Peer;

    fn given(members: &[(u16, &str)]) -> Options {
        let member = |(node, text): &(u16, &str)| {
            let address: SocketAddr = text.parse().unwrap();
            Peer { node: *node, address: address.into() }
        };
        let client = Some("127.0.0.1:6101".parse().unwrap());
        Options { node: 1, cluster: members.iter().map(member).collect(), client, ..Options::default() }
    }

    fn check(options: &Options, is_advertised: bool) -> Result<(), String> {
        Given { options, names: BUILDER, is_advertised, shards: 2 }.check()
    }

    #[track_caller]
    fn refused(members: &[(u16, &str)], words: &str) {
        let message = check(&given(members), false).unwrap_err();
        assert!(message.contains(words), "{message:?} lacks {words:?}");
    }

    #[test]
    fn lists_that_no_cluster_can_have_are_refused_by_name() {
        refused(&[], "must name 1 to 64 members, not 0");
        refused(&[(0, "127.0.0.1:7101"), (1, "127.0.0.1:7201")], "1 to 65535");
        refused(&[(1, "127.0.0.1:7101"), (1, "127.0.0.1:7201")], "(Builder::peer) names node 1 twice");
        refused(&[(3, "127.0.0.1:7101"), (2, "127.0.0.1:7201")], "node 1 is not in the cluster's list");
        refused(&[(1, "127.0.0.1:0")], "peer 1=127.0.0.1:0: 0 is not a port");
        refused(&[(1, "0.0.0.0:7101")], "peer 1=0.0.0.0:7101: nodes cannot connect to a wildcard");
        refused(&[(1, "127.0.0.1:65535")], "2 shards need ports beyond 65535");
        assert_eq!(check(&given(&[(1, "127.0.0.1:7101"), (2, "[::1]:7101")]), false), Ok(()));
    }

    #[test]
    fn ports_overlap_where_they_are_on_one_host() {
        refused(&[(1, "127.0.0.1:7101"), (2, "127.0.0.1:7101")], "2=127.0.0.1:7101 overlap at port 7101");
        refused(&[(1, "127.0.0.1:7101"), (2, "127.0.0.1:7102")], "overlap at port 7102: with 2 shards");
        refused(
            &[(1, "127.0.0.1:6100")],
            "peer 1=127.0.0.1:6100 and client 127.0.0.1:6101 overlap at port 6101",
        );
        for others in
            [[(1, "10.0.0.1:7101"), (2, "10.0.0.2:7101")], [(1, "127.0.0.1:7102"), (2, "127.0.0.1:7101")]]
        {
            assert_eq!(check(&given(&others), false), Ok(()), "another node has perhaps one shard");
        }
    }

    #[test]
    fn a_sentinel_port_is_no_client_port_and_needs_the_proxy() {
        let with = |address: &str, redirect| {
            check(
                &Options { sentinel: address.parse().ok(), redirect, ..given(&[(1, "127.0.0.1:7101")]) },
                false,
            )
        };
        assert_eq!(with("127.0.0.1:6102", Redirect::Proxy), Ok(()));
        assert!(with("10.0.0.1:6101", Redirect::Proxy).unwrap_err().contains("another port than client"));
        assert!(with("127.0.0.1:6103", Redirect::Moved).unwrap_err().contains("redirect proxy"));
    }

    #[test]
    fn a_wildcard_takes_the_port_on_every_address_of_this_machine() {
        let mut given = given(&[(1, "10.0.0.1:7101"), (2, "10.0.0.2:6101")]);
        given.client = Some("0.0.0.0:6101".parse().unwrap());
        assert!(check(&given, false).unwrap_err().contains("give Builder::advertise(host)"));
        assert_eq!(check(&given, true), Ok(()), "node 2 is another machine");
        given.client = Some("0.0.0.0:7102".parse().unwrap());
        assert!(check(&given, true).unwrap_err().contains("overlap at port 7102"));
    }
}
