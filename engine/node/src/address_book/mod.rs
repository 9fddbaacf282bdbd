//! Where the other nodes can be reached: every address that an operator or a node itself has named is a candidate. They are
//! called in turn; the one whose handshake proves the node's identity wins.
//!
//! Names are looked up at the start and again while their node is not reached, never on a shard's thread.

mod names;
mod trouble;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use net::handshake::Address;
use net::link::PeerShard;
use raft::{NodeId, Time};

pub(crate) use names::SystemNames;
pub use names::{Answer, Names};
pub(crate) use trouble::{Trouble, Way};

/// A name is looked up again after this at the earliest.
const LOOK_UP_INTERVAL: Duration = Duration::from_secs(2);

/// A start waits so long for the first look at all names: as long as a resolver usually takes to give up a server.
const FIRST_LOOK_MAX: Duration = Duration::from_secs(5);

/// The addresses that a node knows of the others, shared by its shards.
pub(crate) struct AddressBook {
    own: NodeId,
    names: Arc<dyn Names>,
    book: Mutex<Book>,
    /// A name was looked up.
    answered: Condvar,
}

#[derive(Default)]
struct Book {
    nodes: BTreeMap<NodeId, Known>,
    hosts: BTreeMap<String, Host>,
    /// Nodes that answer, and with which this one can form no cluster: why.
    notices: Vec<(NodeId, String)>,
}

/// One node.
#[derive(Default)]
struct Known {
    /// As this node's operator says it.
    listed: Option<Address>,
    /// As the node itself said it, and as the cluster formed or the node was added with.
    told: Vec<Address>,
    /// Where it answered last.
    proven: Option<SocketAddr>,
    /// What is wrong on the ways to its shards: by its shard and ours.
    troubles: BTreeMap<Way, Trouble>,
}

/// What a host name means.
#[derive(Default)]
struct Host {
    ips: Vec<IpAddr>,
    /// Why there are none.
    error: Option<String>,
    asked: bool,
    asked_at: Option<Time>,
}

impl AddressBook {
    /// The nodes that the operator of node `own` lists; `names` looks names up.
    pub(crate) fn new(
        own: NodeId,
        listed: Vec<(NodeId, Address)>,
        names: Arc<dyn Names>,
    ) -> Arc<AddressBook> {
        let mut book = Book::default();
        for (node, address) in listed {
            book.nodes.entry(node).or_default().listed = Some(address);
        }
        book.meet_hosts();
        Arc::new(AddressBook { own, names, book: Mutex::new(book), answered: Condvar::new() })
    }

    fn book(&self) -> MutexGuard<'_, Book> {
        self.book.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks all names up and waits for the answers, but not for long.
    pub(crate) fn look_up_all(self: &Arc<Self>) {
        let hosts: Vec<String> = {
            let mut book = self.book();
            book.hosts.values_mut().for_each(|host| host.asked = true);
            book.hosts.keys().cloned().collect()
        };
        for name in hosts {
            self.names.look_up(&name, Answer::new(self, &name));
        }
        let deadline = Instant::now() + FIRST_LOOK_MAX;
        let mut book = self.book();
        while book.hosts.values().any(|host| host.asked) {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            book = self.answered.wait_timeout(book, left).unwrap_or_else(PoisonError::into_inner).0;
        }
        for (name, host) in book.hosts.iter().filter(|(_, host)| host.ips.is_empty()) {
            let error = host.error.as_deref().unwrap_or("no answer yet");
            tracing::warn!(
                "{name} has no known address ({error}): it is looked up again while its node is not reached"
            );
        }
    }

    /// The answer to a look-up.
    fn answered(&self, name: &str, found: Result<Vec<IpAddr>, String>) {
        let mut book = self.book();
        let Some(host) = book.hosts.get_mut(name) else { return };
        host.asked = false;
        match found {
            Ok(ips) if ips.is_empty() => host.error = Some("it has no address".to_owned()),
            Ok(mut ips) => {
                // IPv4 first. Resolvers change the order, and all nodes are to say the same of a name.
                ips.sort_unstable();
                ips.dedup();
                host.error = None;
                if host.ips != ips {
                    tracing::info!(name, ?ips, "a name was looked up");
                    host.ips = ips;
                }
            }
            // What it was is as good a guess as any.
            Err(error) => host.error = Some(error),
        }
        drop(book);
        self.answered.notify_all();
    }

    /// What a member has said of itself, the newest first, or is known by to the cluster.
    pub(crate) fn learn(&self, node: NodeId, told: Vec<Address>) {
        let mut book = self.book();
        let known = book.nodes.entry(node).or_default();
        if known.told != told {
            known.told = told;
            book.meet_hosts();
        }
    }

    /// Forgets what nodes that are no members any more have told.
    pub(crate) fn keep_only(&self, is_member: impl Fn(NodeId) -> bool) {
        let mut book = self.book();
        if book.nodes.keys().all(|node| is_member(*node)) {
            return;
        }
        book.nodes.retain(|node, known| known.listed.is_some() || is_member(*node));
        for (_, known) in book.nodes.iter_mut().filter(|(node, _)| !is_member(**node)) {
            *known = Known { listed: known.listed.take(), ..Known::default() };
        }
        book.meet_hosts();
    }

    /// Where to call a shard at the `attempt`th attempt; `None`: no address is known.
    pub(crate) fn candidate(&self, peer: PeerShard, attempt: u64) -> Option<SocketAddr> {
        let candidates = self.book().candidates(peer.node);
        let attempt = if runtime::mutant!("address.first_only") { 0 } else { attempt };
        let at = attempt.checked_rem(candidates.len() as u64)?;
        let base = candidates[usize::try_from(at).expect("less than their number")];
        Some(SocketAddr::new(base.ip(), base.port().checked_add(peer.shard)?))
    }

    /// A shard answered there and proved who it is: its node is called there first from now on.
    pub(crate) fn proven(&self, peer: PeerShard, at: SocketAddr) {
        if let Some(known) = self.book().nodes.get_mut(&peer.node) {
            known.proven = Some(SocketAddr::new(at.ip(), at.port() - peer.shard));
        }
    }

    /// Has the names of a node that is not reached looked up again, unless that was done lately.
    pub(crate) fn look_again(self: &Arc<Self>, now: Time, node: NodeId) {
        let due: Vec<String> = {
            let mut book = self.book();
            let Book { nodes, hosts, .. } = &mut *book;
            let Some(known) = nodes.get_mut(&node) else { return };
            known.proven = None;
            let names = known.addresses().map(|address| address.host().to_owned());
            names.filter(|name| hosts.get_mut(name).is_some_and(|host| host.is_due(now))).collect()
        };
        for name in due {
            self.names.look_up(&name, Answer::new(self, &name));
        }
    }

    /// Has names looked up again that mean nothing yet, this node's own too, unless that was done lately.
    pub(crate) fn look_for_unknown(self: &Arc<Self>, now: Time) {
        let due: Vec<String> = {
            let mut book = self.book();
            let unknown = book.hosts.iter_mut().filter(|(_, host)| host.ips.is_empty());
            unknown.filter_map(|(name, host)| host.is_due(now).then(|| name.clone())).collect()
        };
        for name in due {
            self.names.look_up(&name, Answer::new(self, &name));
        }
    }

    /// The nodes that the operator lists: names as what they mean now, if this host knows that.
    pub(crate) fn listed(&self) -> Vec<(NodeId, Address)> {
        let book = self.book();
        let listed = book.nodes.iter().filter_map(|(node, known)| Some((*node, known.listed.as_ref()?)));
        let meant = listed.map(|(node, address)| {
            let ip =
                if node == self.own { book.own_ip(node).ok() } else { book.ips(address).first().copied() };
            let meant = ip.and_then(|ip| Address::new(&ip.to_string(), address.port()).ok());
            (node, meant.unwrap_or_else(|| address.clone()))
        });
        meant.collect()
    }

    /// Where this node listens for peers: at its address, or at all that this host has if others know better what its name
    /// means; then with the reason. `None`: the operator does not list it.
    pub(crate) fn listening(&self) -> Option<(SocketAddr, Option<String>)> {
        let book = self.book();
        let port = book.nodes.get(&self.own)?.listed.as_ref()?.port();
        Some(match book.own_ip(self.own) {
            Ok(ip) => (SocketAddr::new(ip, port), None),
            Err(reason) => {
                let mut elsewhere = book.elsewhere(self.own).into_iter().peekable();
                let only_ipv6 = elsewhere.peek().is_some() && elsewhere.all(|ip| ip.is_ipv6());
                let any = if only_ipv6 { IpAddr::from([0_u16; 8]) } else { IpAddr::from([0_u8; 4]) };
                (SocketAddr::new(any, port), Some(reason))
            }
        })
    }

    /// What the operator calls a node.
    pub(crate) fn as_listed(&self, node: NodeId) -> Option<Address> {
        self.book().nodes.get(&node)?.listed.clone()
    }
}

impl Known {
    fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.listed.iter().chain(&self.told)
    }
}

impl Host {
    /// Whether it is to be looked up now; if so, it is.
    fn is_due(&mut self, now: Time) -> bool {
        let waits = self.asked_at.is_some_and(|at| now.saturating_sub(at) < LOOK_UP_INTERVAL);
        if waits || self.asked {
            return false;
        }
        (self.asked, self.asked_at) = (true, Some(now));
        true
    }
}

impl Book {
    /// Keeps a place for each name that some node is known by, and for no other.
    fn meet_hosts(&mut self) {
        let mut hosts = BTreeMap::new();
        for address in self.nodes.values().flat_map(Known::addresses) {
            if address.host().parse::<IpAddr>().is_err() {
                let host = self.hosts.remove(address.host());
                hosts.entry(address.host().to_owned()).or_insert_with(|| host.unwrap_or_default());
            }
        }
        self.hosts = hosts;
    }

    fn ips(&self, address: &Address) -> Vec<IpAddr> {
        match address.host().parse() {
            Ok(ip) => vec![ip],
            Err(_) => self.hosts.get(address.host()).map(|host| host.ips.clone()).unwrap_or_default(),
        }
    }

    /// The address of this node, or why its name does not tell here where others find it.
    fn own_ip(&self, own: NodeId) -> Result<IpAddr, String> {
        let listed =
            self.nodes.get(&own).and_then(|known| known.listed.as_ref()).ok_or("it is not listed")?;
        let (host, ips) = (listed.host(), self.ips(listed));
        let Some(ip) = ips.iter().find(|ip| !ip.is_loopback()).or(ips.first()).copied() else {
            return Err(format!("{host} has no known address here"));
        };
        // Debian gives a host's own name the address 127.0.1.1.
        let is_name = host.parse::<IpAddr>().is_err();
        if is_name && ip.is_loopback() && self.elsewhere(own).iter().any(|ip| !ip.is_loopback()) {
            return Err(format!("{host} is {ip} here, where no other machine reaches it"));
        }
        Ok(ip)
    }

    /// Where the other listed nodes are.
    fn elsewhere(&self, own: NodeId) -> Vec<IpAddr> {
        let others = self.nodes.iter().filter(|(node, _)| **node != own);
        others.filter_map(|(_, known)| known.listed.as_ref()).flat_map(|listed| self.ips(listed)).collect()
    }

    fn candidates(&self, node: NodeId) -> Vec<SocketAddr> {
        let Some(known) = self.nodes.get(&node) else { return Vec::new() };
        let mut candidates: Vec<SocketAddr> = known.proven.into_iter().collect();
        for address in known.addresses() {
            for ip in self.ips(address) {
                let candidate = SocketAddr::new(ip, address.port());
                if !candidates.contains(&candidate) {
                    candidates.push(candidate);
                }
            }
        }
        candidates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What each name means.
    struct Hosts(&'static [(&'static str, &'static str)]);

    impl Names for Hosts {
        fn look_up(&self, name: &str, answer: Answer) {
            let ips = self.0.iter().filter(|(known, _)| *known == name).map(|(_, ip)| ip.parse().unwrap());
            answer.give(Ok(ips.collect()));
        }
    }

    fn listening(hosts: &'static [(&'static str, &'static str)]) -> (String, Option<String>) {
        let listed = [(1, "node1:7101"), (2, "node2:7101")];
        let listed = listed.map(|(node, address)| (NodeId(node), address.parse().unwrap()));
        let addresses = AddressBook::new(NodeId(1), listed.into(), Arc::new(Hosts(hosts)));
        addresses.look_up_all();
        let (address, elsewhere) = addresses.listening().unwrap();
        (address.to_string(), elsewhere)
    }

    /// Debian's installer writes `127.0.1.1 node1` to /etc/hosts of node1.
    #[test]
    fn a_name_that_means_loopback_here_alone_does_not_hide_the_node() {
        let (address, reason) = listening(&[("node1", "127.0.1.1"), ("node2", "10.0.0.2")]);
        assert_eq!(address, "0.0.0.0:7101");
        assert_eq!(reason.unwrap(), "node1 is 127.0.1.1 here, where no other machine reaches it");
        let (address, reason) = listening(&[("node1", "127.0.1.1"), ("node2", "fd00::2")]);
        assert_eq!((address.as_str(), reason.is_some()), ("[::]:7101", true));
        let two_machines = &[("node1", "10.0.0.1"), ("node2", "10.0.0.2")];
        assert_eq!(listening(two_machines), ("10.0.0.1:7101".to_owned(), None));
        let one_machine = &[("node1", "127.0.1.1"), ("node2", "127.0.1.2")];
        assert_eq!(listening(one_machine), ("127.0.1.1:7101".to_owned(), None));
    }
}
