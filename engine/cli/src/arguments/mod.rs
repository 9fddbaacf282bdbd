//! The handling of arguments: other spellings of flags, secrets to hide, and paths that are not local directories.

pub(crate) mod hidden;
pub(crate) mod places;
pub mod settings;
pub(crate) mod spellings;
