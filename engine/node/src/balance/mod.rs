//! The balancer, which splits and merges groups and moves their replicas. docs/guide/balance.md and docs/guide/growing.md have its rules for operators.
//!
//! Each node reports its load to the leader of group 0, which runs the balancer. Nothing here reads a clock or does I/O.
//!
//! | file | holds |
//! |---|---|
//! | `report.rs` | what a node says of its cores and its requests |
//! | `profile.rs` | how the bytes of a group are spread over its slots |
//! | `findings.rs` | what is uneven at one moment, as a function of the table and the reports |
//! | `balancer.rs` | how long a finding must hold, the trial of a split, and the commands that follow |
//! | `planner.rs` | which nodes are away, and the commands that follow from the decisions of `placing/` |
//! | `placing/` | which nodes hold the replicas of each group |

mod balancer;
mod findings;
mod placing;
mod planner;
mod profile;
mod report;
#[cfg(test)]
mod tests;

pub(crate) use balancer::{Balancer, Basis, Sizes};
#[cfg(feature = "simulation")]
pub use findings::MERGED_APART_BYTES_MAX;
pub(crate) use planner::Outlook;
pub(crate) use profile::Profile;
pub(crate) use report::{Report, ShardLoad, interval};

/// What a node wants while the cluster has not been told `balance on` or `off`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wish {
    /// The groups stay as they are, and nothing is measured.
    #[default]
    Silence,
    /// The groups stay as they are, and the balancer says what it would do.
    Advice,
    /// Balance if the node was set up by a release that can, and else advice.
    BalanceIfNew,
    /// The groups split and merge.
    Balance,
}
