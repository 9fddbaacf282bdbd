//! `ringraft demo --grow`: a cluster under load gets twice as many nodes, and its replicas spread over them.

use std::net::{Ipv4Addr, TcpListener};
use std::time::{Duration, Instant};

use load::{Phase, Progress};
use tool::terminal::exit::{Exit, ExitContext, Failure};

use super::launch::Cluster;
use crate::cluster::status::{self, PlacingStatus};
use crate::process::progress::Bar;

/// The time between two looks at the replicas.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// The longest wait for the last moves, after the load.
const SPREAD_WITHIN: Duration = Duration::from_secs(120);

/// The part of the demo that adds nodes.
pub(super) struct Growth {
    founders: u16,
    grows_at: Duration,
    has_grown: bool,
    looked_at: Instant,
    /// The last line about the replicas.
    told: String,
}

/// The flags of `nodes` nodes that balance at once, and the address of the first one's live page.
pub(super) fn flags(nodes: u16) -> Result<(Vec<Vec<String>>, String), Failure> {
    let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 9101))
        .or_else(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
    let page = free.and_then(|listener| listener.local_addr()).exit(Exit::Failed)?.to_string();
    let mut flags = vec![vec!["--balance-after".to_owned(), "1s".to_owned()]; nodes.into()];
    flags[0].extend(["--http".to_owned(), page.clone()]);
    Ok((flags, page))
}

impl Growth {
    pub(super) fn new(founders: u16, time: Duration) -> Growth {
        Growth {
            founders,
            grows_at: time / 5,
            has_grown: false,
            looked_at: Instant::now(),
            told: String::new(),
        }
    }

    pub(super) fn play(
        &mut self,
        cluster: &mut Cluster,
        progress: &Progress,
        bar: &Bar,
    ) -> Result<(), Failure> {
        let is_due = progress.phase == Phase::ReadBack
            || progress.phase == Phase::Measure && progress.elapsed >= self.grows_at;
        if is_due && !std::mem::replace(&mut self.has_grown, true) {
            (self.founders + 1..=2 * self.founders).try_for_each(|node| cluster.spawn(node))?;
            bar.say(&format!("{} more nodes join", self.founders));
        }
        if self.looked_at.elapsed() >= LOOK_INTERVAL {
            self.look(cluster, bar);
        }
        cluster.check().exit(Exit::Failed)
    }

    /// Waits until every node has replicas and none moves.
    pub(super) fn finish(
        &mut self,
        cluster: &mut Cluster,
        bar: &Bar,
        stop: &dyn Fn() -> bool,
    ) -> Result<(), Failure> {
        let (deadline, nodes, mut calm_looks) =
            (Instant::now() + SPREAD_WITHIN, usize::from(2 * self.founders), 0);
        let is_spread = |placing: PlacingStatus| {
            placing.moves.is_empty()
                && placing.nodes.iter().filter(|holding| holding.replicas > 0).count() == nodes
        };
        // There is a short pause between one round of moves and the next.
        while calm_looks < 3 && !stop() {
            if Instant::now() >= deadline {
                return Err(Failure::timeout(format!("the replicas have not spread: {}", self.told)));
            }
            cluster.check().exit(Exit::Failed)?;
            calm_looks = if self.look(cluster, bar).is_some_and(is_spread) { calm_looks + 1 } else { 0 };
            std::thread::sleep(LOOK_INTERVAL);
        }
        Ok(())
    }

    /// Says how many replicas each node has, if that has changed.
    fn look(&mut self, cluster: &Cluster, bar: &Bar) -> Option<PlacingStatus> {
        self.looked_at = Instant::now();
        let placing = status::placing(&cluster.clients()[..1]).ok()??;
        let counts = Vec::from_iter(placing.nodes.iter().map(|holding| format!("{:>3}", holding.replicas)));
        let line = format!("replicas on each node:{}", counts.concat());
        if line != self.told {
            bar.say(&line);
            self.told = line;
        }
        Some(placing)
    }
}
