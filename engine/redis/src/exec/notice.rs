//! What a replica tells its own node of the entries that it applies. A node without a replica gets them from the leader.

use crate::base::limits::Limits;
use crate::data::scripts::StoredScripts;
use crate::entry::wait::Waiter;
use crate::exec::waiting::News;
use net::steps::TransactionId;

/// Something that clients of this node may want to know.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants name their fields")]
pub enum Notice {
    /// A keyspace event.
    Event(Event),
    /// A key has changed, in any database. The shard and socket are those of the writer, if that is a client of this node.
    Changed(Vec<u8>, Option<(u16, runtime::SocketId)>),
    /// Any key may have changed.
    AllChanged,
    /// The entry `index` has flushed a database, or all.
    Flushed { db: Option<u8>, index: raft::Index },
    /// A snapshot has taken the place of entries, whose notices are lost.
    Restored,
    /// The group has given away its last slots, so no notice about a key follows.
    Emptied,
    /// The commands that scripts have called on this leader. It comes last.
    Calls(Box<crate::exec::calls::CallStatistics>),
    /// The stored scripts, after a change.
    Scripts(StoredScripts),
    /// This leader has heard nothing of a transaction's coordinator for long. Without `groups` it is prepared nowhere here.
    Stale { id: TransactionId, groups: Vec<raft::GroupId>, is_committed: bool },
    /// News for a blocked client.
    Waiter(Waiter, News),
}

/// A keyspace event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Its name, such as `set`.
    pub name: std::borrow::Cow<'static, str>,
    /// The database of its key.
    pub db: u8,
    /// That key.
    pub key: Vec<u8>,
    /// `None`: it is not of a transaction over groups.
    pub place: Option<Place>,
    /// The term of its entry, or 0 if it has come from another node.
    pub term: raft::Term,
}

/// The place of an event among those of its transaction, in all groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The transaction.
    pub id: TransactionId,
    /// The count of the events before it.
    pub number: usize,
    /// None follows.
    pub is_last: bool,
}

/// What a node asks of its replicas beside the log. No replicated state depends on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tuning {
    /// The cluster's settings.
    pub settings: crate::base::settings::Settings,
    /// What the keys of all groups take at this node; 0 where there is no limit.
    pub dataset_bytes: u64,
    /// Whether some group is above its share of the limit and has keys that may go.
    pub some_can_spare: bool,
    /// A group whose next victims are less cold than this leaves the eviction to others.
    pub eviction_bar: u64,
    /// This node's monotonic clock.
    pub now_ms: u64,
    /// Whether to tell which keys change.
    pub tells_changes: bool,
    /// The cluster's feature level. It may decide what a leader proposes, never what an entry does.
    pub level: net::level::Level,
    /// What a read or a rehearsal may take.
    pub limits: Limits,
}

impl Tuning {
    /// How many bytes all groups together are to evict.
    pub fn excess_bytes(&self) -> u64 {
        self.settings.policy.map_or(0, |_| self.dataset_bytes.saturating_sub(self.settings.dataset_bytes_max))
    }
}
