//! What a node shows of itself: its status, its metrics, and the pages with both.

pub(crate) mod http;
pub mod metrics;
pub mod status;
