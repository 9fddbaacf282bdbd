//! What a group is asked to do, and its bytes in the log. This layer knows a command's facts, and carries nothing out.

pub(crate) mod claim;
pub mod codec;
pub mod command;
pub(crate) mod stage;
pub(crate) mod wait;
