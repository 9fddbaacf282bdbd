//! The name of a cluster.

use std::fmt;

/// The name of a cluster: random, given when it forms. All zeros: not yet part of one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ClusterId(pub [u8; 16]);

impl ClusterId {
    /// Not yet part of a cluster.
    pub const UNFORMED: ClusterId = ClusterId([0; 16]);

    /// Whether this names a cluster.
    pub fn is_formed(self) -> bool {
        self != ClusterId::UNFORMED
    }
}

impl fmt::Display for ClusterId {
    /// 32 hexadecimal digits.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
