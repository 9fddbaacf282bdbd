//! Tells the routers of a SCRIPT KILL, so that no later leader runs a killed script: see `router/kills.rs`.

use std::sync::Arc;

use raft::{GroupId, Time};

use super::Groups;
use crate::shard::turn::Turn;

impl Groups {
    /// Has the routers remember a kill. `answer` is for the scripts that they do not retry.
    pub(in crate::shard) fn note_kill(&mut self, turn: &Turn, answer: &[u8]) {
        let (deadline, answer) = (Time(turn.now.0 + turn.settings.deadline_us), Arc::<[u8]>::from(answer));
        let groups: Vec<GroupId> = self.routers().map(|(group, _)| group).collect();
        for group in groups {
            let (replica, router) = self.parts(group);
            let leader = match replica {
                _ if !router.forwarded().is_empty() => router.forwarded().target(),
                Some(replica) if replica.raft().is_leader() => replica.target(router, turn),
                Some(replica) if replica.is_busy() => None,
                _ => continue,
            };
            router.note_kill(leader, deadline, Arc::clone(&answer));
        }
    }
}
