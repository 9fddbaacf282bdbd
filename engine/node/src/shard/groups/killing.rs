//! SCRIPT KILL at a leader. It names each killed request to the router of its client's node, so that no later
//! leader runs the script: see `router/kills.rs`.

use raft::GroupId;

use super::Groups;
use crate::base::level::{Feature, Level};
use crate::request::ReplyTo;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// A leader tells a node which of its requests a kill has ended. Below this level the node suspects all that
/// it has forwarded.
const NAMED_KILLS: Feature = Feature { what: "the name of a killed script", needs: Level(5) };

impl Groups {
    /// Ends the scripts of this shard's replicas, and counts them. `answer` is for the requests that are not
    /// retried.
    pub(in crate::shard) fn kill_scripts(&mut self, turn: &Turn, peers: &mut Peers, answer: &[u8]) -> u64 {
        let (mut count, are_named) = (0, turn.directory.allows(&NAMED_KILLS).is_ok());
        if !are_named {
            self.hosted
                .ids()
                .into_iter()
                .for_each(|group| self.hosted[group].router.suspect_forwarded(answer));
        }
        for number in self.numbers() {
            let (replica, router) = self.with_router(number);
            let is_killed = replica.kill_script();
            count += u64::from(is_killed);
            let leader = replica.target(router, turn).filter(|_| replica.raft().is_leader());
            for to in replica.killed_requests(is_killed) {
                match *to {
                    ReplyTo::Peer { .. } if !are_named => {}
                    ReplyTo::Peer { node, sequence, .. } => {
                        peers.tell_killed(turn.now, (node, replica.group()), sequence, answer)
                    }
                    own => router.note_kill(leader, own, answer),
                }
            }
        }
        count
    }

    /// Notes that the leader of a group has killed the script of a forwarded request.
    pub(in crate::shard) fn hear_kill(&mut self, group: GroupId, sequence: u64, answer: &[u8]) {
        let Some(router) = self.hosted.get_mut(group).map(|hosted| &mut hosted.router) else { return };
        let forwarded = router.forwarded();
        if let Some(head) = forwarded.find(sequence).and_then(|place| forwarded.open_head(place)) {
            router.note_kill(forwarded.target(), head.reply_to, answer);
        }
    }
}
