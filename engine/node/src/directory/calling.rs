//! Calls to a node's groups from threads that are no shards.

use std::time::Duration;

use machine::call::CallAnswer;
use machine::call::completion::{Completion, completion};
use raft::{GroupId, Time};

use super::Directory;
use crate::request::Kind;
use crate::request::calls::Call;
use crate::request::control::Control;

impl Directory {
    /// A request that a group answers only while it serves. An `Ordered` machine gets a query that it does not know, so a quorum has
    /// confirmed its leader.
    pub fn probe(&self) -> (Kind, Vec<u8>) {
        if self.machine.has_versions && self.takes_named() {
            (Kind::Read, vec![0])
        } else {
            (Kind::Control, Control::Serves.encode())
        }
    }

    /// Hands a call to the shard of its group, after `change` has set its optional fields.
    pub fn call(
        &self,
        group: GroupId,
        kind: Kind,
        bytes: Vec<u8>,
        timeout: Duration,
        change: impl FnOnce(Call) -> Call,
    ) -> Completion<CallAnswer> {
        let (completer, answer) = completion();
        let deadline =
            Time(runtime::now().saturating_add(timeout).as_micros().try_into().unwrap_or(u64::MAX));
        let call = Call {
            version: net::ranges::RangeVersion::FIRST,
            group,
            kind,
            bytes,
            fallback: None,
            files: None,
            is_urgent: false,
            deadline,
            timeout,
            completer,
        };
        self.shard(self.placement.shard_of(group)).calls.push(change(call));
        answer
    }
}
