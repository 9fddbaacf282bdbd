//! Whether several cores apply the commands of a load, and why not. It follows from the nodes' metrics at two moments.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};

use node::base::serial::Serial;

use super::status::{self, Status};

/// Fewer commands are no load.
const COMMANDS_MIN: u64 = 100;
/// A reason is named from this percentage of the commands on.
const NAMED_PERCENT_MIN: u64 = 10;

type Metrics = BTreeMap<String, u64>;

/// The metrics of some nodes at one moment, with the address of each.
#[derive(Default)]
pub(crate) struct Sample(BTreeMap<u16, (SocketAddr, Metrics)>);

impl Sample {
    /// Asks these nodes. One that does not answer is left out.
    pub(crate) fn of(targets: &[SocketAddr]) -> Sample {
        let ask = |target: &SocketAddr| {
            status::fetch(&[*target]).ok().map(|Status { node, metrics, .. }| (node, (*target, metrics)))
        };
        Sample(targets.iter().filter_map(ask).collect())
    }

    /// Asks the members that the first target reaches.
    pub(crate) fn of_cluster(targets: &[SocketAddr]) -> Sample {
        let Ok(Status { node, members, missing, .. }) = status::fetch(targets) else {
            return Sample::default();
        };
        let others = members
            .iter()
            .filter(|member| member.id != node && missing.iter().all(|missing| missing.id != member.id));
        Sample::of(&Vec::from_iter(
            others
                .filter_map(|member| member.client.as_ref()?.to_socket_addrs().ok()?.next())
                .chain(targets.first().copied()),
        ))
    }

    /// Asks the nodes again, and returns a sentence for each that has had a load since.
    pub(crate) fn since(&self) -> Vec<String> {
        let of_node = |(node, (target, before)): (&u16, &(SocketAddr, Metrics))| {
            Some(format!("node {node} {}", verdict(before, &status::fetch(&[*target]).ok()?.metrics)?))
        };
        self.0.iter().filter_map(of_node).collect()
    }
}

fn verdict(before: &Metrics, after: &Metrics) -> Option<String> {
    let grown = |name: &str| {
        after.get(name).zip(before.get(name)).map_or(0, |(after, before)| after.saturating_sub(*before))
    };
    let (divided, serial) = (
        grown("ringraft_round_commands_total"),
        Serial::ALL.iter().map(|reason| grown(reason.metric())).sum::<u64>(),
    );
    let percent = (divided + serial >= COMMANDS_MIN).then(|| 100 * serial / (divided + serial))?;
    let reason = Serial::ALL.iter().max_by_key(|reason| grown(reason.metric()))?.sentence();
    Some(match percent {
        ..NAMED_PERCENT_MIN => format!("applied {} % of the commands on several cores", 100 - percent),
        _ => format!("applied {percent} % of the commands on their group's one core: {reason}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_frequent_reason_since_the_first_sample_is_named() {
        let metrics = |counts: [u64; 3]| {
            ["ringraft_round_commands_total", Serial::HotKeys.metric(), Serial::Level.metric()]
                .map(String::from)
                .into_iter()
                .zip(counts)
                .collect()
        };
        let after = |counts| verdict(&metrics([0, 0, 5000]), &metrics(counts));
        assert_eq!(after([0, 9, 5000]), None);
        assert_eq!(after([950, 50, 5000]).unwrap(), "applied 95 % of the commands on several cores");
        assert!(after([100, 800, 5100]).unwrap().ends_with(
            "90 % of the commands on their group's one core: the commands are for one key or hash tag"
        ));
    }
}
