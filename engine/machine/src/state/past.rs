//! The history of a group, as its readers see it.

use super::dated::Dating;
use super::source::NotYet;

/// A part of a group's history.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct HistoryPage {
    /// The changes up to this revision are forgotten.
    pub forgotten: u64,
    /// The revision up to which the page reaches.
    pub reaches: u64,
    /// The revision and the encoded changes of each entry that has some.
    pub entries: Vec<(u64, Vec<u8>)>,
}

/// The history of a group with dated keys, as a query sees it.
#[doc(hidden)]
pub struct Past<'p> {
    pub dating: Dating,
    /// The group is a range of a growing map.
    pub is_range: bool,
    pub page: &'p ReadPage<'p>,
}

/// Reads the changes under a prefix after a revision.
type ReadPage<'p> = dyn Fn(&[u8], u64) -> Result<HistoryPage, NotYet> + 'p;
