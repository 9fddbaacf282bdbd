//! Clusters on this machine, for trying ringraft.

pub mod certificates;
pub mod demo;
pub mod dev;
mod growth;
pub mod launch;
