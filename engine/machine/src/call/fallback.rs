//! The postcard form of a request. A node that has just started may not know its cluster's feature level, so its shard chooses.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::format::{Format, FormatError};

/// The bytes of a request below feature level 3, or what it has that needs that level.
pub struct Fallback {
    bytes: Result<Vec<u8>, FormatError>,
    is_chosen: AtomicBool,
}

impl Fallback {
    /// One that is not chosen yet.
    pub fn new(bytes: Result<Vec<u8>, FormatError>) -> Fallback {
        Fallback { bytes, is_chosen: AtomicBool::new(false) }
    }

    /// Chooses it, and returns its bytes.
    pub fn choose(&self) -> Option<Vec<u8>> {
        self.is_chosen.store(true, Ordering::Relaxed);
        self.bytes.clone().ok()
    }

    /// The format of the answer, once that has come.
    ///
    /// # Errors
    /// It was chosen, and has no bytes.
    pub fn format(&self) -> Result<Format, FormatError> {
        if !self.is_chosen.load(Ordering::Relaxed) {
            return Ok(Format::Named);
        }
        self.bytes.as_ref().map(|_| Format::Postcard).map_err(FormatError::clone)
    }
}
