//! The checks that concern other nodes: the round trips to their peer ports, and their clocks.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tool::connection::client::{Client, ClientError};
use tool::connection::resp::Reply;
use tool::terminal::quantity::latency;

use super::finding::{Finding, median_time};
use crate::arguments::settings::{Address, Member};
use crate::cluster::status::{self, NodeStatus};

const TIMEOUT: Duration = Duration::from_secs(2);
/// A longer round trip is one between regions.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(5);
/// Clocks that a time service keeps differ by far less.
const OFFSET_MAX_MS: f64 = 500.0;

/// Checks the members of the cluster at `targets`, or else the `listed` nodes.
pub(super) fn check(listed: Vec<Member>, targets: &[Address]) -> Vec<Finding> {
    let of_list = || listed.iter().map(|member| round_trip(member.node, &member.address.to_string()));
    if targets.is_empty() {
        return of_list().collect();
    }
    match status::resolve(targets).and_then(|targets| status::fetch(&targets)) {
        Ok(status) => status
            .nodes
            .iter()
            .map(|node| round_trip(node.id, &node.peer))
            .chain(status.nodes.iter().filter_map(clock))
            .collect(),
        Err(failure) => {
            let silent = Finding::new("cluster", format!("{:#}", failure.error));
            [silent.fail_if(true, "give the client address of a running node, and its password")]
                .into_iter()
                .chain(of_list())
                .collect()
        }
    }
}

fn resolve(address: &str) -> io::Result<SocketAddr> {
    address.parse::<Address>().map_err(|error| io::Error::other(error.to_string()))?.resolve()
}

/// A connection takes one round trip, also if it is refused.
fn round_trip(node: u16, peer: &str) -> Finding {
    let (check, mut is_refused) = (format!("node {node}"), false);
    let mut connect = |address| match TcpStream::connect_timeout(&address, TIMEOUT) {
        Err(error) if error.kind() != io::ErrorKind::ConnectionRefused => Err(error),
        result => {
            is_refused = result.is_err();
            Ok(())
        }
    };
    match resolve(peer).and_then(|address| median_time(5, || connect(address))) {
        Ok(time) => Finding::new(check, format!("a round trip to {peer} takes {}", latency(time)))
            .warn_if(is_refused, "nothing listens there: start that node, or open the port in its firewall")
            .warn_if(
                time > ROUND_TRIP_MAX,
                "a request waits for one or two round trips: keep the nodes within one region",
            ),
        Err(error) => Finding::new(check, format!("{peer}: {error}"))
            .fail_if(true, "check the name, the route, and the firewalls of both machines"),
    }
}

fn clock(node: &NodeStatus) -> Option<Finding> {
    let (check, address) = (format!("clock of node {}", node.id), node.client.as_ref()?);
    let offset = resolve(address)
        .map_err(|error| error.to_string())
        .and_then(|address| offset_ms(address).map_err(|error| error.to_string()));
    Some(match offset {
        Ok(ms) => Finding::new(
            check,
            format!("is {:.1} ms {} this machine's", ms.abs(), if ms < 0.0 { "behind" } else { "ahead of" }),
        )
        .warn_if(
            ms.abs() > OFFSET_MAX_MS,
            "run chrony or systemd-timesyncd on both machines: keys expire by the clocks of a quorum",
        ),
        Err(error) => Finding::new(check, format!("is unknown: {error}"))
            .warn_if(true, "start that node, or let this machine reach its client port"),
    })
}

/// How far a node's clock is ahead of this machine's.
fn offset_ms(address: SocketAddr) -> Result<f64, ClientError> {
    let own = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
    let number = |reply: Reply<'_>| {
        if let Reply::Bulk(text) = reply { std::str::from_utf8(text).ok()?.parse::<f64>().ok() } else { None }
    };
    let mut client = Client::connect(address, TIMEOUT)?;
    let asked = own();
    let theirs = client.ask(&[b"TIME"], |reply| {
        let numbers =
            if let Reply::Array(all) = reply { all.filter_map(number).collect() } else { Vec::new() };
        if let [seconds, micros] = numbers[..] {
            Ok(seconds + micros / 1e6)
        } else {
            Err("two numbers were expected".to_owned())
        }
    })?;
    Ok(1000.0 * (theirs - asked.midpoint(own())))
}
