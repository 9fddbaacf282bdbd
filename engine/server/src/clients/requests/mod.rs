//! The way from bytes to requests, and from answers to replies.

pub(super) mod answering;
pub(super) mod parsing;
pub(super) mod planning;
mod retrying;
mod speculating;
