#![doc = include_str!("../FORMAT.md")]
//!
//! # The code
//!
//! Each folder imports only those listed above it:
//!
//! | folder | what it has |
//! |---|---|
//! | `format` | the bytes of segments and batches |
//! | `stats` | [`Stats`]: counters, durations, and the [`Report`] of a start |
//! | `disk` | recycled memory for batches, and reads around bad blocks |
//! | `index` | which batch holds each live entry; the entry cache |
//! | `writer` | the open batch, the writes in flight, and the segment files |
//! | `recovery` | rebuilds the index from the segment files |
//! | `log` | [`Log`], which owns the index and the writer and has all operations on them |
//! | [`inspect`] | shows a log's records to tools |

mod batch_seq;
mod disk;
mod error;
mod format;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod index;
pub mod inspect;
mod log;
mod options;
mod recovery;
mod stats;
mod writer;

pub use batch_seq::BatchSeq;
pub use error::{LogError, Loss, OpenError, ReadError};
pub use index::read::Cached;
pub use index::scrub::{ScrubJob, Scrubbed};
pub use log::Log;
pub use options::{Options, Past, Progress};
pub use recovery::damage::Lost;
pub use recovery::recovered::{Recovered, RecoveredGroup};
pub use stats::Stats;
pub use stats::measures::{Spread, Took};
pub use stats::report::{Phases, Report};
pub use writer::relocate::{Relocation, RelocationJob};
pub use writer::segments::{DiskSpace, PreparedSegment, SegmentJob, working_room_bytes};
