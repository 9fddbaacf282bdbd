//! What users type: other spellings of flags, secrets to hide, and names that are no directories.

pub(crate) mod hidden;
pub(crate) mod places;
pub mod settings;
pub(crate) mod spellings;
