//! How other threads wake a shard: the `doorbell`, the `mailbox` that rings it, and the `watchdog` for a shard that
//! sleeps although it has work.

pub(crate) mod doorbell;
pub(crate) mod mailbox;
pub(crate) mod watchdog;
