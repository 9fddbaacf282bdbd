//! The tools that look at a running cluster and change its members, its groups, its password or its level.

pub(crate) mod balance;
pub(crate) mod confirm_copy;
pub(crate) mod cores;
pub(crate) mod group;
mod hindrances;
pub(crate) mod join;
pub(crate) mod leaders;
pub mod member;
pub(crate) mod password;
pub mod status;
pub mod upgrade;
