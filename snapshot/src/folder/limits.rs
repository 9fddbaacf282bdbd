//! How many files a shard may build, send and receive at the same time.

/// Limits on the concurrent file work of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Files built at the same time.
    pub builds_max: usize,
    /// Files sent at the same time.
    pub sends_max: usize,
    /// Files received at the same time.
    pub receives_max: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { builds_max: 2, sends_max: 4, receives_max: 4 }
    }
}
