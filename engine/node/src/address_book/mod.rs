//! The addresses of the other nodes. Every address that an operator or a node itself has named is a candidate.
//! Candidates are dialed in turn until a handshake proves the node's identity.
//!
//! Names are looked up at the start and again while their node is unreachable, never on a shard's thread.

mod names;
mod trouble;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use net::handshake::Address;
use net::link::PeerShard;
use raft::{NodeId, Time};
use runtime::AddressMark;

pub(crate) use names::SystemNames;
pub use names::{Answer, Names};
pub(crate) use trouble::{Trouble, Way};

/// The minimum time between two look-ups of a name.
const LOOK_UP_INTERVAL: Duration = Duration::from_secs(2);

/// The longest that a start waits for the first look-up of all names: a resolver's usual timeout for one server.
const FIRST_LOOK_MAX: Duration = Duration::from_secs(5);

/// The addresses that a node knows of the others, shared by its shards.
pub(crate) struct AddressBook {
    own: NodeId,
    names: Arc<dyn Names>,
    book: Mutex<Book>,
    /// Signalled when a look-up ends.
    answered: Condvar,
}

#[derive(Default)]
struct Book {
    nodes: BTreeMap<NodeId, Known>,
    hosts: BTreeMap<String, Host>,
    /// Nodes that answer but cannot form a cluster with this node, each with the reason.
    notices: Vec<(NodeId, String)>,
    /// The marks on the loopback addresses of the other members. A simulated node has `None`.
    marks: Option<BTreeMap<SocketAddr, AddressMark>>,
}

/// The known addresses of one node.
#[derive(Default)]
struct Known {
    /// The address that this node's operator lists.
    listed: Option<Address>,
    /// The address that the node last announced, or else the one that it formed the cluster or was added
    /// with.
    told: Option<Address>,
    /// The address that the member of `--join` has for it.
    hinted: Option<Address>,
    /// The address at which the node last answered.
    proven: Option<SocketAddr>,
    /// The failures to reach the node's shards, by remote and local shard.
    troubles: BTreeMap<Way, Trouble>,
}

/// The result of looking up a host name.
#[derive(Default)]
struct Host {
    ips: Vec<IpAddr>,
    /// The error of the last look-up.
    error: Option<String>,
    asked: bool,
    asked_at: Option<Time>,
}

impl AddressBook {
    /// Creates the book of node `own` from the nodes that its operator lists. `names` is the resolver.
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

    /// Looks up all names, and waits at most `FIRST_LOOK_MAX` for the answers.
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

    /// Records the result of a look-up.
    fn answered(&self, name: &str, found: Result<Vec<IpAddr>, String>) {
        let mut book = self.book();
        let Some(host) = book.hosts.get_mut(name) else { return };
        host.asked = false;
        match found {
            Ok(ips) if ips.is_empty() => host.error = Some("it has no address".to_owned()),
            Ok(mut ips) => {
                // Sorted, IPv4 first: resolvers vary the order, and all nodes must pick the same address.
                ips.sort_unstable();
                ips.dedup();
                host.error = None;
                if host.ips != ips {
                    tracing::info!(name, ?ips, "a name was looked up");
                    host.ips = ips;
                }
            }
            // The old addresses stay, as they are still the best guess.
            Err(error) => host.error = Some(error),
        }
        book.renew_marks(self.own);
        drop(book);
        self.answered.notify_all();
    }

    /// Marks the loopback addresses of the other members from now on. A founder that has lost its disk finds
    /// the mark at its start, and waits for their calls.
    pub(crate) fn begin_marking(&self) {
        self.book().marks.get_or_insert_default();
    }

    /// Records the addresses that the cluster has for its members, and forgets those that were learned from
    /// nodes that have left it.
    pub(crate) fn learn(&self, members: &[(NodeId, Address)]) {
        let mut book = self.book();
        let told = |node: &NodeId| members.iter().find(|(member, _)| member == node).map(|(_, told)| told);
        book.nodes.retain(|node, known| known.listed.is_some() || told(node).is_some());
        for (_, known) in book.nodes.iter_mut().filter(|(node, _)| told(node).is_none()) {
            *known = Known { listed: known.listed.take(), ..Known::default() };
        }
        for (node, told) in members {
            book.nodes.entry(*node).or_default().told = Some(told.clone());
        }
        book.meet_hosts();
        book.renew_marks(self.own);
    }

    /// Records the addresses that another member has for some nodes.
    pub(crate) fn hint(&self, nodes: Vec<(NodeId, Address)>) {
        let mut book = self.book();
        nodes
            .into_iter()
            .for_each(|(node, address)| book.nodes.entry(node).or_default().hinted = Some(address));
        book.meet_hosts();
    }

    /// The address to dial for a shard on attempt number `attempt`; `None`: no address is known.
    pub(crate) fn candidate(&self, peer: PeerShard, attempt: u64) -> Option<SocketAddr> {
        let candidates = self.book().candidates(peer.node);
        let attempt = if runtime::mutant!("address.first_only") { 0 } else { attempt };
        let at = attempt.checked_rem(candidates.len() as u64)?;
        let base = candidates[usize::try_from(at).expect("less than their number")];
        Some(SocketAddr::new(base.ip(), base.port().checked_add(peer.shard)?))
    }

    /// Whether the operator lists a node, and at another address than `at`.
    pub(crate) fn lists_elsewhere(&self, peer: PeerShard, at: SocketAddr) -> bool {
        let book = self.book();
        book.nodes.get(&peer.node).and_then(|known| known.listed.as_ref()).is_some_and(|listed| {
            listed.port().checked_add(peer.shard) != Some(at.port()) || !book.ips(listed).contains(&at.ip())
        })
    }

    /// Records that a shard proved its identity at `at`. Later dials of its node try that address first.
    pub(crate) fn proven(&self, peer: PeerShard, at: SocketAddr) {
        if let Some(known) = self.book().nodes.get_mut(&peer.node) {
            known.proven = Some(SocketAddr::new(at.ip(), at.port() - peer.shard));
        }
    }

    /// Looks up the names of an unreachable node again, unless they were looked up recently.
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

    /// Looks up again the names without an address, this node's too, unless they were looked up recently.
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

    /// The nodes that the operator lists, with each name replaced by its IP address if that is known.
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

    /// The address at which this node listens for peers. It is a wildcard, with the reason, if the node's name gives no
    /// usable address on this host. `None`: the operator does not list this node.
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

    /// A node's address as the operator lists it.
    pub(crate) fn as_listed(&self, node: NodeId) -> Option<Address> {
        self.book().nodes.get(&node)?.listed.clone()
    }
}

impl Known {
    fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.listed.iter().chain(&self.told).chain(&self.hinted)
    }
}

impl Host {
    /// Whether the name is due for a look-up. If so, marks the look-up as started.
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
    /// Updates `hosts` to hold exactly the names that occur in the nodes' addresses.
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

    /// Updates `marks` to hold exactly the loopback addresses of the other members.
    fn renew_marks(&mut self, own: NodeId) {
        let Some(mut before) = self.marks.take() else { return };
        let members = self.nodes.iter().filter(|(node, known)| **node != own && known.told.is_some());
        let addresses =
            members.flat_map(|(node, _)| self.candidates(*node)).filter(|at| at.ip().is_loopback());
        let mark = |at| Some((at, before.remove(&at).or_else(|| AddressMark::set(at).ok())?));
        self.marks = Some(addresses.filter_map(mark).collect());
    }

    fn ips(&self, address: &Address) -> Vec<IpAddr> {
        match address.host().parse() {
            Ok(ip) => vec![ip],
            Err(_) => self.hosts.get(address.host()).map(|host| host.ips.clone()).unwrap_or_default(),
        }
    }

    /// This node's IP address, or the reason why its name gives no address that peers can reach.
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

    /// The IP addresses of the other listed nodes.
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

    /// A resolver with a fixed table of names and addresses.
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
