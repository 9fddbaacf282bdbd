//! Whether the version before its sender's reads a command whole.
//!
//! Only the sender can tell. A leader that still runs the older program sees a field that it does not know,
//! but not whether that field is at its default.

use crate::definition::Machine;
use crate::format::{Format, FormatError, are_alike};

/// What the version before its sender's makes of a command. It stands where the leader writes the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Fit {
    /// The older version reads the command that was sent.
    Whole = 1,
    /// Another command, or none.
    Lossy = 2,
}

impl Fit {
    /// The fit of a named command of this program. `None`: the machine does not read its previous version.
    pub(super) fn of<M: Machine>(body: &[u8]) -> Option<Fit> {
        let older = (M::VERSION > 1).then(|| M::older(M::VERSION.saturating_sub(1))).flatten()?;
        let encoded = |command: Result<M::Command, FormatError>| {
            let mut bytes = Vec::with_capacity(body.len());
            Format::Named.encode(&command.ok()?, &mut bytes).ok().map(|()| bytes)
        };
        // A type need not read all that it writes, so the measure is what this version reads.
        let is_whole =
            encoded(older.0(Format::Named, body).map(|(command, _)| command)).is_some_and(|then| {
                then == body || encoded(Format::Named.decode(body)).is_some_and(|now| are_alike(&then, &now))
            });
        Some(if is_whole { Fit::Whole } else { Fit::Lossy })
    }

    /// `None`: the number is a time, or the sender has said nothing.
    #[inline]
    pub(super) fn decode(number: u64) -> Option<Fit> {
        [Fit::Whole, Fit::Lossy].into_iter().find(|own| number == *own as u64)
    }
}
