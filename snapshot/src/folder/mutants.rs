//! Seeded bugs of the folder that take more than a line. Only the mutant runner turns them on.

use super::registry::Use;

/// Whether a file is removed despite this use. Always false without a mutant.
pub(super) fn ignores(usage: &Use) -> bool {
    match usage {
        Use::Sending | Use::SendingBeside => runtime::mutant!("snapshot.used_files_removed"),
        Use::BackingUp => runtime::mutant!("backup.held_files_removed"),
        _ => false,
    }
}
