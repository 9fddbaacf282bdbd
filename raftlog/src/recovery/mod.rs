//! Recovery: rebuilds the index from the segment files at a start, and tells a torn tail from damage.
//!
//! `Log::open` runs these steps in order, then starts a fresh segment:
//!
//! - `survey`: lists the files, deletes temporary ones, and reads the headers.
//! - `log_end`: decides where the log ends and which segments belong to it. It has the table of cases.
//! - `replay`: applies the valid batches to the groups.
//! - `recovered`: describes the groups for the caller.
//! - `adopt`: writes unconfirmed batches again, takes the files over, and deletes unused ones of another size.
//!
//! The steps use:
//!
//! - `scan`: walks the batches of one segment.
//! - `indexed`: reads a segment's index in place of a walk.
//! - `gaps`: skips unreadable batches, and decides whether the start may go on without them.
//! - `damage`: works out which entries each group has lost.
//! - `read_ahead`: reads a file sequentially, with several reads in flight.

pub(crate) mod adopt;
pub(crate) mod damage;
mod gaps;
pub(crate) mod indexed;
pub(crate) mod log_end;
mod read_ahead;
pub(crate) mod recovered;
pub(crate) mod replay;
pub(crate) mod scan;
pub(crate) mod survey;
