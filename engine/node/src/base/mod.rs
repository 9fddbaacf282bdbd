//! Small types that all layers use.

pub mod address;
pub mod by_group;
pub mod clock;
pub mod error;
pub mod fatal;
pub mod health;
pub mod io;
pub mod level;
pub mod placement;
pub mod serial;
pub(crate) mod wire;
