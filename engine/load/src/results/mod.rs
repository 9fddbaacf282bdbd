//! What a load has measured, and its report.

pub(crate) mod coarse;
pub mod curve;
pub mod findings;
pub mod gaps;
pub(crate) mod recording;
pub mod report;
pub mod spread;
pub mod stats;
pub mod timeline;
