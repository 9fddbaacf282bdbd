//! What the clients of all shards of a node share.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use redis::ScriptTexts;
use redis::activity::{CountedCalls, Journal};

use super::messaging::relay::Heard;
use super::transit::Transit;
use crate::audience::Audience;
use crate::saves::dump::Dump;

pub(super) struct Shared {
    pub(super) audience: Arc<Audience>,
    /// Some client has sent a blocking command since the start.
    pub(super) has_workers: AtomicBool,
    /// A thread serves a SYNC.
    pub(super) is_syncing: AtomicBool,
    pub(super) transit: Transit,
    dump: OnceLock<Arc<Dump>>,
    heard: Mutex<Heard>,
    journal: Mutex<Journal>,
    script_texts: Mutex<ScriptTexts>,
    shards: Box<[OfShard]>,
}

/// Aligned, so that two shards do not write to one cache line.
#[derive(Default)]
#[repr(align(128))]
struct OfShard {
    call_statistics: CountedCalls,
    client_ids: Mutex<BTreeSet<u64>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    pub(super) fn new(shards: u16) -> Shared {
        let shards = (0..shards).map(|_| OfShard::default()).collect();
        Shared {
            audience: Arc::default(),
            has_workers: AtomicBool::new(false),
            is_syncing: AtomicBool::new(false),
            transit: Transit::default(),
            dump: OnceLock::new(),
            heard: Mutex::default(),
            journal: Mutex::default(),
            script_texts: Mutex::default(),
            shards,
        }
    }

    /// The node's `dump.rdb`, which the first shard to start looks for.
    pub(super) fn dump(&self, data: &Path) -> Arc<Dump> {
        Arc::clone(self.dump.get_or_init(|| Arc::new(Dump::find_in(data))))
    }

    pub(super) fn heard(&self) -> MutexGuard<'_, Heard> {
        lock(&self.heard)
    }

    pub(super) fn journal(&self) -> MutexGuard<'_, Journal> {
        lock(&self.journal)
    }

    pub(super) fn script_texts(&self) -> MutexGuard<'_, ScriptTexts> {
        lock(&self.script_texts)
    }

    pub(super) fn call_statistics(&self, shard: u16) -> &CountedCalls {
        &self.shards[usize::from(shard)].call_statistics
    }

    /// The part of the ids of the open connections that has this one, if it is open.
    pub(super) fn client_ids(&self, id: u64) -> MutexGuard<'_, BTreeSet<u64>> {
        let shard = usize::try_from(id % self.shards.len() as u64).expect("it is below the shards");
        lock(&self.shards[shard].client_ids)
    }
}
