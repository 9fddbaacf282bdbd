//! The versions of a machine, and the reading of an entry as its version wrote it.

use crate::call::fit::Fit;
use crate::call::request::Logged;
use crate::definition::{Machine, Older};
use crate::format::{self, FormatError};

/// The versions of a cluster's machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    /// The version that the cluster began with. Postcard entries, which name none, are of this one.
    pub first: u32,
    /// The version that leaders give new entries.
    pub current: u32,
    /// The cluster's feature level allows entries with versions.
    pub are_logged: bool,
}

impl Versions {
    /// Those of a cluster that has had one version so far.
    pub const fn only(version: u32) -> Versions {
        Versions { first: version, current: version, are_logged: false }
    }
}

pub(super) fn reader<M: Machine>(version: u32) -> Result<Older<M::Command>, FormatError> {
    let (name, own) = (M::NAME, M::VERSION);
    if version == own {
        Ok(Older::of::<M::Command>())
    } else if version > own {
        Err(FormatError::new(format_args!(
            "version {version} of {name:?} is in force, and this program has version {own}"
        )))
    } else {
        M::older(version).ok_or_else(|| {
            FormatError::new(format_args!(
                "version {own} of {name:?} does not read the commands of version {version}: name their type in Machine::older"
            ))
        })
    }
}

pub(super) fn read<M: Machine>(version: u32, logged: &Logged<'_>) -> Result<M::Command, FormatError> {
    reader::<M>(version)?.0(logged.format, logged.body).map(|(command, _)| command)
}

/// Reads a command that a leader is about to log as `version`, and refuses one that would lose a value.
pub(super) fn read_whole<M: Machine>(version: u32, logged: &Logged<'_>) -> Result<M::Command, FormatError> {
    match logged.fit {
        // A leader has stamped it, and so checked it, before it came back for another try.
        None if logged.unix_ms > 0 => read::<M>(version, logged),
        _ if crate::mutant!("machine.field_dropped") => read::<M>(version, logged),
        Some((sender, Fit::Lossy)) if version < sender => {
            Err(FormatError::new(format_args!("it needs version {sender}, and {version} is in force")))
        }
        Some((sender, Fit::Whole)) if sender.checked_sub(1) == Some(version) => read::<M>(version, logged),
        _ => {
            let Older(read) = reader::<M>(version)?;
            format::read_whole(logged.body, |sent| read(logged.format, sent))
        }
    }
}

/// Why this program cannot apply the entries behind a state of version `of_state`.
pub(super) fn objection<M: Machine>(of_state: u32, in_force: u32) -> Option<String> {
    match (reader::<M>(in_force), reader::<M>(of_state)) {
        (Err(cause), _) => Some(cause.to_string()),
        (_, Err(cause)) => Some(format!(
            "{cause}, or first take snapshots with a program that does, so that the log forgets them"
        )),
        _ => None,
    }
}
