//! A change of this node's passwords between two starts, which replaces those of the cluster.
//!
//! Unchanged settings replace nothing, since they may hold a password that an operator has withdrawn since.

use std::path::{Path, PathBuf};

use net::password::Password;

use crate::app::SharedSetup;
use crate::data_dir::given;

/// A change that the cluster has not made yet.
#[derive(Debug)]
pub(super) struct Replacement {
    /// The cluster's passwords when this node last ran. If the cluster has others by now, those stay.
    pub(super) old: Vec<Password>,
    data: PathBuf,
}

impl Replacement {
    /// Compares the passwords of this start with those of the last. `stored` is the setup of the last run.
    pub(super) fn find(data: &Path, own: &[Password], stored: &SharedSetup) -> Option<Replacement> {
        let before = given::read(data);
        if own.is_empty() || before.as_ref().is_some_and(|before| are_same(before, own)) {
            return None;
        }
        let replacement = Replacement { old: stored.passwords().to_vec(), data: data.to_owned() };
        if before.is_none() || !stored.needs_login() || are_same(&replacement.old, own) {
            replacement.finish(own);
            return None;
        }
        tracing::warn!(
            "this node has other passwords than at its last start: they replace those of the cluster, unless \
             those have changed meanwhile"
        );
        Some(replacement)
    }

    /// Records that the passwords of this start have been dealt with. Until then each start tries again.
    pub(super) fn finish(self, own: &[Password]) {
        if let Err(error) = given::write(&self.data, own) {
            tracing::warn!(%error, "the next start cannot tell whether this node's passwords have changed");
        }
    }
}

fn are_same(left: &[Password], right: &[Password]) -> bool {
    left.iter().all(|password| right.contains(password))
        && right.iter().all(|password| left.contains(password))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{Access, Gate};
    use crate::app::Valid;

    fn passwords(bytes: &[u8]) -> Vec<Password> {
        bytes.iter().map(|byte| Password::from_bytes([*byte; 32])).collect()
    }

    fn valid(version: u64, bytes: &[u8]) -> Valid {
        Valid { version, setup: SharedSetup::default().with_passwords(passwords(bytes)) }
    }

    /// A start with the passwords `own` on a directory that has stored `stored` as the cluster's.
    fn start(data: &Path, own: &[u8], stored: &[u8]) -> Access {
        let (own, stored) = (passwords(own), valid(1, stored));
        let replacement = Replacement::find(data, &own, &stored.setup).into();
        let access = Access { replacement, ..Access::new(&SharedSetup::default(), own, Gate::default()) };
        access.adopt(stored);
        access
    }

    #[test]
    fn changed_passwords_replace_the_cluster_s_once_even_if_a_start_is_cut_short() {
        let dir = tempfile::tempdir().unwrap();
        start(dir.path(), &[1], &[]);
        start(dir.path(), &[2], &[1]);
        let access = start(dir.path(), &[2], &[1]);
        assert_eq!(access.valid().setup.passwords(), passwords(&[2]));
        assert!(access.replacement().is_none(), "the cluster may have changed meanwhile");
        access.settle();
        let change = access.replacement().unwrap();
        assert_eq!((change.remove, change.add), (passwords(&[1]), passwords(&[2])));
        access.adopt(valid(2, &[2]));
        assert!(!access.has_own_passwords());
        assert_eq!(start(dir.path(), &[2], &[3]).valid().setup.passwords(), passwords(&[3]));
    }

    #[test]
    fn a_newer_change_of_the_cluster_stays_and_so_does_one_before_the_first_record() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!start(dir.path(), &[1], &[3]).has_own_passwords());
        let access = start(dir.path(), &[2], &[3]);
        access.adopt(valid(2, &[4]));
        access.settle();
        assert!(access.replacement().is_none());
        assert_eq!(access.valid().setup.passwords(), passwords(&[4]));
    }
}
