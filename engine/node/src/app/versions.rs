//! The versions of the cluster's machine, as all replicas of a node read them.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};

use machine::run::Versions;

/// [`Versions`] that any shard can bring up to date.
#[derive(Debug, Default)]
pub struct SharedVersions {
    first: AtomicU32,
    /// The version in force once `are_logged` holds. Until then that is `first`.
    current: AtomicU32,
    are_logged: AtomicBool,
    /// The cluster's level allows [dated keys](crate::base::level::DATING).
    pub(crate) may_date: AtomicBool,
}

impl SharedVersions {
    /// The versions as they are known now.
    #[inline]
    pub fn get(&self) -> Versions {
        let (are_logged, first) = (self.are_logged.load(SeqCst), self.first.load(SeqCst));
        Versions { first, current: if are_logged { self.current.load(SeqCst) } else { first }, are_logged }
    }

    /// Takes versions over. One that is in force never falls, though a start replays older ones.
    pub(crate) fn adopt(&self, versions: Versions) {
        self.first.store(versions.first, SeqCst);
        if versions.are_logged {
            self.current.fetch_max(versions.current, SeqCst);
            self.are_logged.store(true, SeqCst);
        }
    }
}
