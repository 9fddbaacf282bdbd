//! The parts of a load's description beside [`Workload`], which is released and cannot gain a field.

use super::keys::COUNT_MAX;
use super::requests::Requests;
use super::values::{self, Variety};
use super::workload::Workload;
use super::ycsb::Schema;

/// The version of RESP that the connections speak.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Protocol {
    /// The version with which every connection begins.
    #[default]
    Resp2,
    /// Each connection begins with `HELLO 3`.
    Resp3,
}

/// Further choices for a load. The default leaves a [`Workload`] as it is.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// How the values differ; none if they are all the same.
    pub variety: Option<Variety>,
    /// The number of the first key.
    pub first_key: u64,
    /// The version of RESP.
    pub protocol: Protocol,
    /// The records and operations of YCSB.
    pub ycsb: Schema,
}

impl Options {
    /// The reason why these options do not fit the load, if there is one.
    pub(crate) fn contradiction(&self, workload: &Workload, requests: &Requests) -> Option<&'static str> {
        let end = self.first_key.saturating_add(workload.keys);
        let bytes_max = self.variety.map_or(workload.value_bytes, |variety| variety.bytes_max);
        let checks = [
            (end > COUNT_MAX, "the last key's number has more than twelve digits"),
            (
                matches!(requests, Requests::Ycsb(_)) && end > COUNT_MAX / 2,
                "the upper half of the keys' numbers is kept for inserts",
            ),
            (bytes_max < workload.value_bytes, "the largest size of a value is below the smallest"),
            (self.variety.is_some() && bytes_max > values::BYTES_MAX, "a value has at most 512 MiB"),
            (self.variety.is_some() && workload.verify, "random values cannot be verified"),
            (self.ycsb.fields == 0, "a record needs a field"),
        ];
        checks.into_iter().find(|(wrong, _)| *wrong).map(|(_, why)| why)
    }
}
