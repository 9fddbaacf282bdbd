//! Helpers for I/O on segment files: the recycled memory of batches (`buffers`), and reads around blocks that the
//! disk refuses (`salvage`).

pub(crate) mod buffers;
pub(crate) mod salvage;
