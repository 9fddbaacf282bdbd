//! The tools that look at a running cluster and change its members or its level.

pub mod member;
pub mod status;
pub mod upgrade;
