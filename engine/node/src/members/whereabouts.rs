//! Where members are now. What a node was added with, or the cluster formed with, stays in its line of the directory; a node that is
//! elsewhere says so in a setting of the cluster, which nodes of version 0.1 keep, too, though they do not look at it.
//!
//! A setting `peer-K` holds `INCARNATION HOST:PORT` of one member. Settings are few and for ever, so members share the numbers K:
//! who finds no line of its own takes one that is free. Two that take the same one at the same moment see it, and the loser takes another.

use net::forming::MEMBERS_MAX;
use net::handshake::Address;
use raft::NodeId;

use super::command::Command;
use super::state::{Members, Node};

fn name(place: usize) -> String {
    format!("peer-{place}")
}

impl Members {
    /// What stands in a place: the disk and its address. `None`: nothing that makes sense.
    fn told_in(&self, place: usize) -> Option<(u64, Address)> {
        let (incarnation, address) = self.settings.get(&name(place))?.split_once(' ')?;
        Some((u64::from_str_radix(incarnation, 16).ok()?, address.parse().ok()?))
    }

    /// The place of a disk.
    fn place_of(&self, incarnation: u64) -> Option<usize> {
        (0..MEMBERS_MAX).find(|place| self.told_in(*place).is_some_and(|(of, _)| of == incarnation))
    }

    /// Where a member's peers reach its shard 0: as it said last, else as it came in.
    pub(crate) fn peer_of(&self, node: &Node) -> Address {
        let told = self.place_of(node.incarnation).filter(|_| node.is_identified());
        told.and_then(|place| self.told_in(place)).map_or_else(|| node.peer.clone(), |(_, address)| address)
    }

    /// What tells the others that the member `node` is at `address`; `None`: they know, or it is no member.
    pub(crate) fn tell_where(&self, node: NodeId, incarnation: u64, address: &Address) -> Option<Command> {
        let own = self.node(node).filter(|own| own.is_identified() && own.incarnation == incarnation)?;
        if self.peer_of(own) == *address {
            return None;
        }
        let is_free = |place: &usize| {
            let is_held_by =
                |node: &Node| node.is_identified() && self.place_of(node.incarnation) == Some(*place);
            !self.nodes.iter().any(is_held_by)
        };
        // From its own number on, so that those who move together rarely want the same.
        let from = usize::from(node.0);
        let free = || (from..from + MEMBERS_MAX).map(|place| place % MEMBERS_MAX).find(is_free);
        let place = self.place_of(incarnation).or_else(free)?;
        Some(Command::Set { name: name(place), value: format!("{incarnation:016x} {address}") })
    }
}

#[cfg(test)]
mod tests {
    use net::forming::{Member, Record};
    use net::handshake::ClusterId;

    use super::*;

    fn at(port: u16) -> Address {
        Address::new("127.0.0.1", port).unwrap()
    }

    fn seven() -> Members {
        let member = |node| Member {
            node: NodeId(node),
            incarnation: 100 + u64::from(node),
            shard_count: 1,
            peer: at(7000 + node),
            client: at(6000 + node),
        };
        let members = (1..=7).map(member).collect();
        Members::founded(&Record { cluster_id: ClusterId([7; 16]), group_count: 1, members })
    }

    fn shown(members: &Members) -> Vec<String> {
        members.list().into_iter().map(|member| member.peer).collect()
    }

    #[test]
    fn all_members_may_move_at_once_and_again() {
        let mut members = seven();
        let as_formed = shown(&members);
        for round in 1..4 {
            let told = |members: &Members| -> Vec<Command> {
                let moved =
                    (1..=7).map(|node| (NodeId(node), 100 + u64::from(node), at(7000 + 100 * round + node)));
                moved.filter_map(|(node, disk, address)| members.tell_where(node, disk, &address)).collect()
            };
            // Each has seen the same directory: some may take the same place.
            for index in 1.. {
                let commands = told(&members);
                if commands.is_empty() {
                    break;
                }
                assert!(index <= 7, "somebody finds no place");
                for command in commands {
                    members.carry_out(index, command);
                }
            }
            let expected: Vec<String> =
                (1..=7).map(|node| at(7000 + 100 * round + node).to_string()).collect();
            assert_eq!(shown(&members), expected);
            let roster: Vec<String> =
                members.roster().members.iter().map(|member| member.peer.to_string()).collect();
            assert_eq!(roster, expected, "those who join are told the same");
        }
        assert_eq!(members.settings.len(), 7, "places are used again");
        let lines: Vec<String> = members.nodes.iter().map(|node| node.peer.to_string()).collect();
        assert_eq!(lines, as_formed, "version 0.1 has the same lines");
        assert_eq!(Members::decode(&members.encode()), Some(members));
    }

    #[test]
    fn what_a_removed_disk_said_is_not_said_of_its_successor() {
        let mut members = seven();
        let moved = members.tell_where(NodeId(3), 103, &at(7303)).unwrap();
        members.carry_out(1, moved);
        assert_eq!(members.tell_where(NodeId(3), 999, &at(7999)), None, "another disk than the member's");
        members.carry_out(2, Command::Remove { node: NodeId(3) });
        members.carry_out(3, Command::Left { node: NodeId(3), incarnation: 103 });
        members.carry_out(4, Command::Add { node: NodeId(3), peer: at(7403) });
        assert_eq!(shown(&members)[2], "127.0.0.1:7403");
        let client = at(6403);
        members.carry_out(5, Command::Identify { node: NodeId(3), incarnation: 203, shards: 1, client });
        assert_eq!(members.tell_where(NodeId(3), 203, &at(7403)), None);
        let moved = members.tell_where(NodeId(3), 203, &at(7503)).unwrap();
        members.carry_out(6, moved);
        assert_eq!(shown(&members)[2], "127.0.0.1:7503");
        assert_eq!(members.settings.len(), 1, "the place of the disk that is gone was free");
    }

    #[test]
    fn settings_that_make_no_sense_change_nothing() {
        let mut members = seven();
        for value in ["", "67", "xyz 127.0.0.1:1", "0000000000000067 nowhere", "0000000000000067 127.0.0.1:0"]
        {
            members.carry_out(1, Command::Set { name: "peer-0".into(), value: value.into() });
            assert_eq!(shown(&members)[2], "127.0.0.1:7003", "{value}");
        }
    }
}
