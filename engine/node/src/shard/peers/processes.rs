//! What peers remember of each other's processes, so that a node learns when its disk has gone back.
//!
//! A copy of a whole directory is sound by itself. But its boot number repeats, or its log ends before a batch that its frames have
//! called durable. Peers keep the batch in memory only, and store the start in their file `seen`.

use raft::NodeId;
use raftlog::BatchSeq;

use super::Peers;
use super::link::Heard;
use crate::base::wire::{Note, Process};

impl Peers {
    fn process(&self) -> Process {
        let identity = &self.local.identity;
        let disk = u32::try_from(identity.incarnation & u64::from(u32::MAX)).expect("the lower half");
        Process { id: self.seed, boot: identity.boot, disk, shards: identity.shard_count }
    }

    /// What the data directory remembers of a peer. It names no batch.
    pub(super) fn heard_before_start(&self, node: NodeId) -> Option<Heard> {
        let process = self.data_dir.seen(node).filter(|_| !runtime::mutant!("rollback.starts_not_stored"))?;
        Some(Heard { process, durable: 0, before: None, is_connected: false })
    }

    /// Queues the first notes of a connection.
    pub(super) fn introduce(&mut self, link: usize) {
        self.note(link, Note::Process(self.process()));
        if let Some(Heard { process, durable, .. }) = self.links[link].heard {
            self.note(link, Note::Heard { process, durable });
        }
    }

    /// Takes the process of a link's peer. True: it has restarted under the same boot number.
    pub(in crate::shard) fn handle_process(&mut self, link: usize, process: Process) -> bool {
        let known = self.links[link].heard;
        let same = known.filter(|known| known.process == process);
        let heard = same.unwrap_or(Heard {
            process,
            durable: 0,
            before: known.map(|known| (known.process, known.durable)),
            is_connected: true,
        });
        self.links[link].heard = Some(Heard { is_connected: true, ..heard });
        // Its first frame may be read before this end has introduced itself.
        heard
            .before
            .into_iter()
            .for_each(|(process, durable)| self.note(link, Note::Heard { process, durable }));
        same.is_none() && known.is_some_and(|known| known.process.boot == process.boot)
    }

    /// Takes the header of a frame, after its notes.
    #[inline]
    pub(in crate::shard) fn handle_durable(&mut self, link: usize, durable: u64) {
        if let Some(heard @ Heard { is_connected: true, .. }) = &mut self.links[link].heard {
            heard.durable = durable;
        }
    }

    /// The frames that follow on a link are of another connection.
    pub(in crate::shard) fn forget_connection(&mut self, link: usize) {
        self.links[link].heard.iter_mut().for_each(|heard| heard.is_connected = false);
    }

    /// Whether a peer's memory proves, for the first time, that this shard lacks what another process has written.
    pub(in crate::shard) fn proves_rollback(
        &mut self,
        other: Process,
        durable: u64,
        recovered: BatchSeq,
        resharded_after: u64,
    ) -> bool {
        let own = self.process();
        // A change of shards numbers the batches anew.
        let is_same_log = other.boot > resharded_after && other.shards == own.shards;
        other.disk == own.disk
            && other.id != own.id
            && (other.boot >= own.boot || is_same_log && durable > recovered.0)
            && !runtime::mutant!("rollback.peers_not_believed")
            && self.lost_process.replace(other.id) != Some(other.id)
    }
}
