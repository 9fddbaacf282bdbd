//! The bootstrap of a cluster. Shard 0 drives `net::forming::Former` and stores the cluster's record.

use std::time::Duration;

use net::forming::{Birth, Cluster, Former, Notice, Output};
use net::handshake::ClusterId;
use net::link::PeerShard;
use raft::{NodeId, Time};

use crate::base::fatal::Fatal;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// The first and the longest pause before a record is stored again on a full disk. Each try blocks the shard.
const STORE_PAUSE_MIN: Duration = Duration::from_millis(250);
const STORE_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The bootstrap's state. It is empty on all shards but 0.
#[derive(Default)]
pub(super) struct Bootstrap {
    pub(super) former: Option<Former>,
    unstored: Option<Unstored>,
}

/// A record that the disk had no room for. The cluster is not announced before it is stored.
struct Unstored {
    cluster: Cluster,
    due: Time,
    pause: Duration,
}

impl Bootstrap {
    /// Dials the listed nodes. `cluster` is the record of an earlier start.
    pub(super) fn begin(&mut self, turn: &Turn, peers: &mut Peers, cluster: Option<Cluster>) {
        let list = turn.directory.address_book.listed();
        let nodes: Vec<NodeId> = list.iter().map(|(node, _)| *node).collect();
        let placement = turn.directory.placement;
        let birth = Birth {
            node: turn.directory.node,
            incarnation: turn.settings.incarnation,
            shard_count: placement.shards,
            group_count: placement.groups,
            client: peers.local().identity.client_address.clone(),
            list,
        };
        let candidate = ClusterId(turn.settings.cluster_candidate);
        self.former = Some(Former::new(turn.now, birth, turn.settings.boot, cluster, candidate));
        for node in nodes.into_iter().filter(|node| *node != turn.directory.node) {
            peers.connect(turn.now, PeerShard { node, shard: 0 }, 0);
        }
    }

    /// Resolves the listed names again until the cluster has formed.
    pub(super) fn resolve_names(&mut self, turn: &Turn) {
        if let Some(former) = self.former.as_mut().filter(|former| former.cluster().is_none()) {
            turn.directory.address_book.look_for_unknown(turn.now);
            former.relist(turn.now, turn.directory.address_book.listed());
        }
    }

    /// Carries out the outputs of [`Former`]. Stops and returns the cluster when it has formed.
    #[inline]
    pub(super) fn advance(&mut self, turn: &mut Turn, peers: &mut Peers) -> Option<Cluster> {
        let first = self.former.as_mut()?.take_output()?;
        self.carry_out(turn, peers, first)
    }

    #[cold]
    fn carry_out(&mut self, turn: &mut Turn, peers: &mut Peers, mut output: Output) -> Option<Cluster> {
        loop {
            match output {
                Output::Send { to, message } => peers.send_forming(turn.now, to, message),
                Output::Sync(cluster) => self.store(turn, cluster, STORE_PAUSE_MIN),
                Output::Formed(cluster) => {
                    tracing::info!(cluster = %cluster.record.cluster_id, "the cluster has formed");
                    return Some(cluster);
                }
                Output::Reconnect(node) => peers.regreet(turn.now, node),
                // A new node that has guessed the number of groups starts again with the cluster's.
                Output::Notice(Notice::GroupCount { theirs, .. }) if turn.settings.guesses_groups => {
                    turn.fatal = Some(match turn.settings.data_dir.store_groups(theirs) {
                        Ok(()) => Fatal::OtherGroups(theirs),
                        Err(error) => Fatal::DataDir { reason: error.to_string() },
                    });
                }
                // A node with `--join` is added already, and the members list it once they know its disk.
                Output::Notice(Notice::NotMember { .. }) if turn.settings.options.join.is_some() => {}
                Output::Notice(notice) => tracing::warn!("waiting: {notice}"),
            }
            output = self.former.as_mut()?.take_output()?;
        }
    }

    /// Stores the record by a blocking write. A full disk is tried again after `pause`; other failures are
    /// fatal.
    fn store(&mut self, turn: &mut Turn, cluster: Cluster, pause: Duration) {
        let (id, bytes) = (cluster.record.cluster_id.0, cluster.encode());
        match turn.settings.data_dir.store_record(id, &bytes) {
            Ok(()) => {
                if let Some(former) = &mut self.former {
                    former.synced(turn.now);
                }
            }
            Err(error) if error.is_passing() => {
                tracing::error!(%error, ?pause, "cannot store the cluster's record; tries again");
                self.unstored = Some(Unstored { cluster, due: turn.now + pause, pause });
            }
            Err(error) => turn.fatal = Some(Fatal::DataDir { reason: error.to_string() }),
        }
    }

    /// Lets time pass. True: storing was tried again, and [`Bootstrap::advance`] is due.
    pub(super) fn tick(&mut self, turn: &mut Turn) -> bool {
        if let Some(former) = self.former.as_mut().filter(|former| former.deadline() <= turn.now) {
            former.tick(turn.now);
        }
        let Some(unstored) = self.unstored.take_if(|unstored| unstored.due <= turn.now) else { return false };
        self.store(turn, unstored.cluster, (unstored.pause * 2).min(STORE_PAUSE_MAX));
        true
    }

    pub(super) fn deadline(&self) -> Time {
        let former = self.former.as_ref().map_or(Time::NEVER, Former::deadline);
        former.min(self.unstored.as_ref().map_or(Time::NEVER, |unstored| unstored.due))
    }
}
