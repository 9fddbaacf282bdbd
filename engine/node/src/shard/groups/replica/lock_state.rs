//! Whether an application has [locks](crate::app::Locks).

use raft::Term;

use super::machine::Machine;

/// Whether an application has locks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Locking {
    Never,
    /// A slot move would give it some. The replica has last made sure that it has none as the leader of this term.
    LackingIn(Term),
    Present,
}

impl Locking {
    pub(super) fn of(machine: &Machine) -> Locking {
        let without = || machine.status().has_locks.map_or(Locking::Never, |_| Locking::LackingIn(Term(0)));
        machine.with_locks(|_| Locking::Present).unwrap_or_else(without)
    }
}
