//! Finds out from a source's INFO whether clients have written to it, which a copy would lack.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use crate::cluster::status::Status;
use crate::link::{Server, bulk, info_field};
use tool::terminal::exit::Failure;

/// How long a source is watched after the copy has ended.
const WATCHED_FOR: Duration = Duration::from_secs(1);

/// The commands by which a primary tells its replicas of expired keys and fields.
const REMOVALS: [&str; 3] = ["del", "unlink", "hdel"];

/// A source's counters at the moment from which on writes would be missed.
pub(super) struct Writers {
    before: io::Result<Infos>,
}

/// The INFO of each server that takes the source's writes, by address.
type Infos = BTreeMap<String, String>;

/// What has happened to a server between two INFOs. The greatest of several counts.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Verdict {
    Unchanged,
    /// A replica was told to remove keys or fields, as it is when they expire.
    Removals,
    Unknown,
    Written,
}

impl Writers {
    pub(super) fn watch(server: &Server) -> Writers {
        Writers { before: infos(server) }
    }

    /// Fails if clients have written to the source since, or do so in the next moment, or if that is unknown.
    pub(super) fn check(self, server: &Server) -> Result<(), Failure> {
        let unknown = |why: &dyn std::fmt::Display| {
            Failure::failed(format!(
                "the keys are copied, but {server} does not show whether it was written to ({why}): the copy \
                 is complete only if all writers were stopped"
            ))
        };
        let before = self.before.map_err(|error| unknown(&error))?;
        std::thread::sleep(WATCHED_FOR);
        let after = infos(server).map_err(|error| unknown(&error))?;
        if !before.keys().eq(after.keys()) {
            return Err(unknown(&"a node has come or gone"));
        }
        match before.values().zip(after.values()).map(|(before, after)| judge(before, after)).max() {
            Some(Verdict::Unchanged) => Ok(()),
            Some(Verdict::Removals) => {
                Err(unknown(&"it still loses keys, and only its primary can tell expiry from deletion"))
            }
            Some(Verdict::Written) => Err(Failure::failed(format!(
                "{server} is still written to, and the cluster lacks those writes: stop all writers, empty the \
                 cluster and import again"
            ))),
            Some(Verdict::Unknown) | None => Err(unknown(&"its INFO counts neither changes nor commands")),
        }
    }
}

/// Asks the source. If that is a ringraft node, it also asks the other nodes: each takes writes, and counts
/// only those of its own clients.
fn infos(server: &Server) -> io::Result<Infos> {
    let mut link = server.connect()?;
    let (own, mut all) = (link.info("all")?, Infos::new());
    if info_field(&own, "ringraft_nodes").is_some_and(|nodes| nodes != "1") {
        let status: Status = serde_json::from_slice(&link.call(&[b"RINGRAFT", b"STATUS"], bulk)?)?;
        for node in status.nodes.iter().filter(|node| node.id != status.node) {
            let address = node.client.as_deref().unwrap_or_default();
            // Behind a tunnel or a translation of addresses, another server may answer there.
            let is_node = |info: &str| {
                info_field(info, "ringraft_node") == Some(node.id.to_string().as_str())
                    && info_field(info, "master_replid") == info_field(&own, "master_replid")
            };
            match server.neighbour(address).and_then(|other| other.connect()?.info("all")) {
                Ok(info) if is_node(&info) => drop(all.insert(address.to_owned(), info)),
                // Neither the source nor the import reaches that node, so it counts as down.
                _ if !node.reachable => {}
                Ok(_) => {
                    return Err(io::Error::other(format!("node {} is not the server at {address}", node.id)));
                }
                Err(error) => return Err(io::Error::other(format!("node {}: {error}", node.id))),
            }
        }
    }
    all.insert(server.to_string(), own);
    Ok(all)
}

fn judge(before: &str, after: &str) -> Verdict {
    let both = |name| [before, after].map(|info| info_field(info, name));
    let is_ringraft = both("ringraft_nodes")[0].is_some();
    let is_replica = both("role")[0] == Some("slave") && !is_ringraft;
    // A program that embeds a ringraft node writes without commands.
    if matches!(both("ringraft_library_writes_total"), [Some(old), Some(new)] if old != new) {
        return Verdict::Written;
    }
    // A primary's count of changes is exact. But a save resets it, and some servers always show 0. A ringraft
    // node counts log entries there, also those of expiry and elections.
    let [save_before, save_after] = both("rdb_last_save_time");
    match both("rdb_changes_since_last_save").map(|count| count?.parse::<u64>().ok()) {
        _ if is_replica || is_ringraft => {}
        [Some(old), Some(new)] if new > old => return Verdict::Written,
        [Some(old @ 1..), Some(new)] if new == old && save_before == save_after => return Verdict::Unchanged,
        _ => {}
    }
    let growth = |counts: fn(&str) -> bool| calls(after, counts).checked_sub(calls(before, counts));
    let (all, writes) = (growth(|_| true), growth(is_write));
    match (all, writes) {
        // The first INFO is itself a call, so the counts are missing, frozen or were reset.
        (None | Some(0), _) | (_, None) => Verdict::Unknown,
        (_, Some(0)) => Verdict::Unchanged,
        _ if is_replica && growth(|name| REMOVALS.contains(&name)) == writes => Verdict::Removals,
        _ => Verdict::Written,
    }
}

/// The calls of the commands that `counts` selects by their names, such as `set` and `function|load`.
fn calls(info: &str, counts: fn(&str) -> bool) -> u64 {
    let each = info.lines().filter_map(|line| {
        let (name, rest) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
        counts(name).then(|| rest.split(',').next()?.parse::<u64>().ok())?
    });
    each.fold(0, u64::saturating_add)
}

/// Scripts are not among the writes, because the commands that they call are counted.
fn is_write(name: &str) -> bool {
    let words: Vec<&[u8]> = name.split('|').map(str::as_bytes).collect();
    redis::table::find(words[0]).is_some_and(|row| row.called(&words).writes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_unchanged_only_by_evidence() {
        let info = |text: &str| {
            let lines = text.split(' ').map(|word| match word.split_once('=') {
                Some(("changes", count)) => format!("rdb_changes_since_last_save:{count}"),
                Some(("saved", time)) => format!("rdb_last_save_time:{time}"),
                Some((name, calls)) => format!("cmdstat_{name}:calls={calls},usec=7"),
                None => word.to_owned(),
            });
            lines.collect::<Vec<_>>().join("\r\n")
        };
        for (before, after, verdict) in [
            ("changes=3", "changes=4", Verdict::Written),
            ("changes=3 saved=1 brpop=1", "changes=3 saved=1 brpop=2", Verdict::Unchanged),
            ("changes=3 saved=1 set=3", "changes=3 saved=2 set=9", Verdict::Written),
            ("changes=3 saved=1 set=3", "changes=0 saved=2 set=3 info=1", Verdict::Unchanged),
            ("changes=0", "changes=0 get=5 eval=1 function|dump=1", Verdict::Unchanged),
            ("changes=0", "changes=0 rename=1", Verdict::Written),
            ("changes=0", "changes=0 function|load=1", Verdict::Written),
            ("changes=0", "changes=0", Verdict::Unknown),
            ("role:master", "role:master", Verdict::Unknown),
            ("set=5", "info=9", Verdict::Unknown),
            ("role:slave changes=1", "role:slave changes=2 del=1", Verdict::Removals),
            ("role:slave changes=1", "role:slave changes=3 del=1 set=1", Verdict::Written),
            ("ringraft_nodes:3 changes=3", "changes=4 info=1", Verdict::Unchanged),
            ("ringraft_nodes:3 changes=3", "changes=3 set=1", Verdict::Written),
            ("role:slave ringraft_nodes:3", "role:slave del=1", Verdict::Written),
        ] {
            assert_eq!(judge(&info(before), &info(after)), verdict, "{before} -> {after}");
        }
    }
}
