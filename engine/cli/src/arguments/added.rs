//! Flags beside those of a released type, which cannot gain a field.

use clap::{ArgMatches, Args, Command, Error, FromArgMatches};

/// Flags that are added to a command. They may change its own flags.
pub(crate) trait Added: Sized {
    fn add_to(command: Command) -> Command;

    fn read(flags: &ArgMatches) -> Result<Self, Error>;
}

/// Added flags that change no others.
pub(crate) struct Plain<T>(pub(crate) T);

impl<T: Args> Added for Plain<T> {
    fn add_to(command: Command) -> Command {
        T::augment_args(command)
    }

    fn read(flags: &ArgMatches) -> Result<Self, Error> {
        T::from_arg_matches(flags).map(Plain)
    }
}

/// The flags of a command, and the added ones. Both may read the same flag.
pub(crate) struct With<T, A>(pub(crate) T, pub(crate) A);

impl<T: Args, A: Added> FromArgMatches for With<T, A> {
    fn from_arg_matches(flags: &ArgMatches) -> Result<Self, Error> {
        Ok(With(T::from_arg_matches(flags)?, A::read(flags)?))
    }

    fn update_from_arg_matches(&mut self, flags: &ArgMatches) -> Result<(), Error> {
        Self::from_arg_matches(flags).map(|new| *self = new)
    }
}

impl<T: Args, A: Added> Args for With<T, A> {
    fn augment_args(command: Command) -> Command {
        A::add_to(T::augment_args(command))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}
