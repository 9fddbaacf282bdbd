//! The tools that look at a running cluster and change its members, its groups or its level.

pub(crate) mod balance;
pub(crate) mod group;
mod hindrances;
pub(crate) mod join;
pub(crate) mod leaders;
pub mod member;
pub mod status;
pub mod upgrade;
