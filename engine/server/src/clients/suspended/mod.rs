//! Commands that wait for more than one answer.

pub(super) mod blocking;
pub(super) mod migrating;
pub(super) mod saving;
pub(super) mod setup;
pub(super) mod staging;
pub(super) mod syncing;
pub(super) mod wait;
