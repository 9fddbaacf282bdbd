//! The load client: drives any RESP server at full speed or at a fixed rate, measures honestly, and can check
//! that nothing acknowledged was lost.
//!
//! One thread is one `worker`: a poll loop over its connections, its share of the keys and of the rate.
//! Requests of one pass go out in one write per connection; the path of a GET or SET allocates nothing.
//!
//! **Honest latency.** With a rate, requests are due at times fixed in advance, and latency counts from that
//! time: a stall of the server is paid by every request due during it, not by the one that met it
//! (coordinated omission). Without a rate the loop is closed and latency counts from the send.
//! A request that fails or is never sent has a latency too: it waits until the server succeeds again, or the run ends.
//!
//! **Verification** is described in [`ledger`].

mod driver;
mod plan;
mod results;

pub use driver::run::{LoadError, measure, probe_with, record, run};
pub use driver::sweep::{sweep, sweep_with};
#[doc(hidden)]
pub use driver::{routes, run::probe};
pub use plan::options::{Options, Protocol};
pub use plan::requests::Requests;
pub use plan::values::Variety;
pub use plan::workload::{Bound, Pace, Phase, Progress, Workload};
pub use plan::{commands, keys, ledger, schedule, verdict, workload, ycsb};
pub use results::findings::Findings;
pub use results::recording::Recording;
pub use results::report::Report;
pub use results::{curve, findings, gaps, report, spread, stats, timeline};
