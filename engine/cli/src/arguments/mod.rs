//! The handling of arguments: their help, implied values, other spellings of flags, secrets to hide, and paths that are not local directories.

pub(crate) mod added;
pub(crate) mod help;
pub(crate) mod hidden;
pub(crate) mod implied;
pub(crate) mod places;
pub mod settings;
pub(crate) mod spellings;
