//! What operators see of the clients, and do to them.

pub(super) mod activity;
pub(super) mod admin;
pub(super) mod monitors;
pub(super) mod pausing;
pub(super) mod surveys;
