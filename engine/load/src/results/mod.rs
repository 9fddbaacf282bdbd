//! What a load has measured, and its report.

pub mod curve;
pub mod findings;
pub mod gaps;
pub mod report;
pub mod stats;
pub mod timeline;
