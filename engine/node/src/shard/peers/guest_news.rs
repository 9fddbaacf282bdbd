//! The questions between the holders of a group and its guests. They are sent only in a placed cluster, which has feature level 3.
//!
//! | question | bytes | answer |
//! |---|---|---|
//! | the bulletins of a shard's leaders | `[version 1][6]`, each [`Bulletin`] | nothing |
//! | a guest polls | `[version 1][7]`, the [`Poll`] | nothing: an open question would keep the places of all later ones |
//! | a holder answers a poll | `[version 1][8]`, the [`Portion`] | nothing |
//! | a guest asks about files, for a backup | `[version 1][9]`, the [`FilesRequest`] | the [`FilesAnswer`](crate::request::files::FilesAnswer) |
//! | that backup goes on | `[version 1][10]` | nothing |

use raft::GroupId;

use crate::members::encoding::{Fields, Malformed};
use crate::request::ReplyTo;
use crate::request::bulletin::Bulletin;
use crate::request::feed::{Poll, Portion};
use crate::request::files::FilesRequest;

pub(super) const BULLETINS: [u8; 2] = [1, 6];
pub(super) const POLL: [u8; 2] = [1, 7];
pub(super) const PORTION: [u8; 2] = [1, 8];
pub(super) const FILES: [u8; 2] = [1, 9];
pub(super) const BACKUP_GOES_ON: [u8; 2] = [1, 10];

/// One of those questions.
pub(in crate::shard) enum GuestNews {
    Bulletins(Vec<(GroupId, Bulletin)>),
    Poll(Poll),
    Portion(Portion),
    Files(FilesRequest),
    BackupGoesOn,
}

impl GuestNews {
    /// Reads a question whose answer goes to `reply_to`. An error also stands for any other question.
    pub(in crate::shard) fn read(question: &[u8], reply_to: ReplyTo) -> Result<GuestNews, Malformed> {
        let (kind, rest) = question.split_first_chunk().ok_or(Malformed)?;
        let fields = &mut Fields(rest);
        match *kind {
            BULLETINS => {
                let all = std::iter::from_fn(|| (!fields.0.is_empty()).then(|| Bulletin::read(fields)));
                all.collect::<Result<_, _>>().map(GuestNews::Bulletins)
            }
            POLL => Poll::read(fields).map(GuestNews::Poll),
            PORTION => Portion::read(fields).map(GuestNews::Portion),
            FILES => FilesRequest::read(fields, reply_to).map(GuestNews::Files),
            BACKUP_GOES_ON => Ok(GuestNews::BackupGoesOn),
            _ => Err(Malformed),
        }
    }
}
