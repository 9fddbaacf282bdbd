//! Group 0: the members of the cluster. The directory of nodes is a state machine like any other, replicated to every
//! node, and holds no keys; a change of membership is an entry in it.
//!
//! What happens after `member add 4=HOST:PORT`:
//!
//! 1. [`Command::Add`]: node 4 is `joining`. The members with lower ids call it.
//! 2. A member that receives its greeting has group 0 record its disk ([`Command::Identify`]). From then on the members
//!    tell the node that it is a member, and it starts its replicas.
//! 3. The leader of each group compares the group's configuration with the directory (`reconcile`): the new node
//!    becomes a learner, and a voter once it has caught up. Group 0 changes its own voters last.
//! 4. The leader of group 0 sees when all configurations are committed and as they
//!    should be, and proposes [`Command::Joined`].
//!
//! A removal goes the same way: [`Command::Remove`], out of every group, [`Command::Left`]. Each step depends only on
//! replicated state, so a new leader continues after a crash. Applying a command twice is harmless.
//!
//! In a [placed](Placing) cluster step 3 concerns only group 0. The other groups gain and lose replicas by orders of the balancer.

mod balancing;
mod bounds;
mod command;
pub(crate) mod encoding;
mod joining;
mod levels;
mod machine;
mod passwords;
mod placing;
mod reconcile;
mod skips;
mod state;
mod table;
mod versions;
mod whereabouts;

pub(crate) use balancing::Trial;
pub use bounds::{BOUNDARY_BYTES_MAX, Bounds, key_of_text, key_text, spans_of};
#[cfg(feature = "fuzzing")]
pub use command::command_again;
#[cfg(feature = "simulation")]
pub(crate) use command::level_needed;
pub use command::{Ask, Command, PasswordChange, SetupChange, Verdict};
pub(crate) use levels::Release;
pub use placing::{Holders, Placing, PlacingChange, REPLICAS, ReplicaMove, ZONE_BYTES_MAX};
pub(crate) use reconcile::{
    Follower, PlacedStep, Situation, is_as_wanted, is_done_with, placed_step, reconcile,
};
pub(crate) use skips::write_words;
pub use skips::{GroupEntry, Stop, names_behind, read_words};
pub use state::{Member, MemberState};
pub use state::{Members, Node};
pub(crate) use table::Founders;
pub use table::{MoveOrder, Table, TableChange};
pub(crate) use versions::{Lineage, Program};
