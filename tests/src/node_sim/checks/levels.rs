//! Older releases open a data directory until it is prepared for a level that they do not support: until then it holds nothing that
//! they do not know.

use ringraft::Level;
use ringraft::simulation::EntryLook;

use super::{Look, Prepared};
use crate::core_sim::violation::require;

/// New entries came into a log. `known` is the level that the directory has shown since its node started, which spares reading it again.
pub fn check(look: &Look, entries: &[EntryLook], known: &mut Option<Level>, prepared: Prepared<'_>) {
    let covered = known.unwrap_or(Level::FIRST);
    if let Some(entry) = entries.iter().filter(|entry| entry.needs > covered).max_by_key(|entry| entry.needs)
    {
        let Look { node, group, .. } = look;
        let prepared = *known.insert(prepared());
        require!(
            entry.needs <= prepared,
            "levels",
            "node {node}, {group}: entry {} needs level {}, the directory is prepared for {prepared}",
            entry.id,
            entry.needs
        );
    }
}
