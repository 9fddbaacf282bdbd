//! Stepping over an entry that a group's machine cannot apply, through the library.

use std::future::Future;

use raft::{GroupId, Index};

use crate::engine::Engine;
use machine::call::completion::Completion;
use node::base::error::SkipError;
use node::base::level::SKIP;
use node::members::{Command, Verdict, names_behind};
use node::request::CallAnswer;
use node::request::{Kind, Outcome};

impl Engine {
    /// Has all replicas of `group` step over the entry at `index`, where the group has stopped on every node
    /// ([`GroupStatus::stopped`](crate::GroupStatus::stopped)) and no version of the state machine gets past it. What the command would
    /// have done is lost. `Ok` says that this is decided, durably: each node goes on from its next start.
    ///
    /// It is refused while any member may have applied the entry. Then start, on the nodes where the group has stopped, the version that
    /// runs there: it gets past the entry.
    ///
    /// # Errors
    /// See [`SkipError`].
    pub fn skip_entry(
        &self,
        group: GroupId,
        index: Index,
    ) -> impl Future<Output = Result<(), SkipError>> + Send + use<> {
        let asked = self.ask_to_skip(group, index);
        async move { skipped(asked?.await) }
    }

    /// [`Engine::skip_entry`] for plain threads.
    ///
    /// # Errors
    /// As [`Engine::skip_entry`].
    pub fn skip_entry_blocking(&self, group: GroupId, index: Index) -> Result<(), SkipError> {
        skipped(self.ask_to_skip(group, index)?.wait())
    }

    fn ask_to_skip(&self, group: GroupId, index: Index) -> Result<Completion<CallAnswer>, SkipError> {
        if self.group(group).is_none() {
            return Err(SkipError::NoSuchGroup(group));
        }
        self.running.directory.allows(&SKIP).map_err(|too_low| SkipError::TooLow(too_low.to_string()))?;
        let command = Command::Skip { group, index }.encode();
        Ok(self.link.ask(GroupId(0), Kind::Write, command))
    }
}

fn skipped(answer: Option<CallAnswer>) -> Result<(), SkipError> {
    let (outcome, bytes) = answer.ok_or(SkipError::Dead)?;
    let verdict = bytes.first().copied().and_then(Verdict::from_byte).filter(|_| outcome == Outcome::Done);
    match verdict {
        Some(Verdict::Done) => Ok(()),
        Some(Verdict::NotStopped) => Err(SkipError::NotStopped(names_behind(&bytes))),
        Some(Verdict::TooMany) => Err(SkipError::TooMany),
        _ => Err(SkipError::Unavailable),
    }
}
