//! What a reader asks of its sources, and what each of them offers.

use std::collections::BTreeMap;

use raft::Index;
use runtime::DirLock;

use super::BackupError;
use super::group::SourceGroup;
use crate::data_dir::MachineId;

/// How sources are read.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    /// What is damaged or missing is named and left out, and not refused.
    pub salvages: bool,
    /// Files that a start needs are verified, and lost entries are refused, even if a restore can go without them.
    pub checks: bool,
    /// Where the logs end early.
    pub before: Option<Cut>,
    /// Tells the replicas that go before more advanced ones.
    pub prefers: Option<fn(&SourceGroup) -> bool>,
}

/// The first thing in the logs that is left out, with all that follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cut {
    /// An entry of each of these groups.
    Entries(BTreeMap<u32, Index>),
    /// What the node has logged from this time on, in milliseconds since 1970.
    Time(u64),
    /// The last flush of a database. The reader of the commands finds it.
    Flush,
}

/// What one backup or stopped node has.
#[derive(Default)]
pub(super) struct Offer {
    pub(super) name: String,
    pub(super) cluster: String,
    pub(super) machine: Option<MachineId>,
    pub(super) group_count: u32,
    pub(super) has_moved_slots: bool,
    /// That of a growing map.
    pub(super) table: Option<crate::members::Table>,
    /// The version of a node's table.
    pub(super) table_version: u64,
    pub(super) groups: Vec<SourceGroup>,
    /// The groups that it has and cannot give, each with the reason.
    pub(super) unusable: Vec<(u32, BackupError)>,
    pub(super) notes: Vec<String>,
    pub(super) lock: Option<DirLock>,
}

pub(super) fn damaged(problem: impl ToString) -> BackupError {
    BackupError::Damaged(problem.to_string())
}
