//! Recovery: rebuilds the index from the segment files at a start, and tells a torn tail from damage.
//!
//! `open` runs these steps in order, then deletes unused files of another size and starts a fresh segment:
//!
//! - `survey`: lists the files, deletes temporary ones, and reads the headers.
//! - `log_end`: decides where the log ends and which segments belong to it. It has the table of cases.
//! - `replay`: applies the valid batches to the groups.
//!
//! The steps use:
//!
//! - `scan`: walks the batches of one segment.
//! - `indexed`: reads a segment's index in place of a walk.
//! - `gaps`: skips unreadable batches, and decides whether the start may go on without them.
//! - `damage`: works out which entries each group has lost.
//! - `read_ahead`: reads a file sequentially, with several reads in flight.
//! - `salvage`: reads around blocks that the disk refuses. A running log uses it too.

pub(crate) mod damage;
mod gaps;
pub(crate) mod indexed;
pub(crate) mod log_end;
pub(crate) mod open;
mod read_ahead;
pub(crate) mod replay;
pub(crate) mod salvage;
pub(crate) mod scan;
pub(crate) mod survey;
