//! Who joins, who was removed, and calls out of turn.

use raft::NodeId;

use super::world::World;
use super::*;
use crate::forming::Tombstone;

/// Both ends are members, except that the second is formed and the first is not.
fn world_with_a_joiner(joiner: usize) -> World {
    let mut world = World::new();
    world.settings.patience = Some(SECOND);
    world.ends[joiner].local.identity.cluster_id = ClusterId::UNFORMED;
    world.ends[1 - joiner].local.directory.nodes.retain(|known| usize::from(known.node.0) != joiner + 1);
    world.relink();
    world
}

#[test]
fn who_joins_calls_even_out_of_turn() {
    for joiner in [0, 1] {
        let mut world = world_with_a_joiner(joiner);
        // The member would not call: it knows nobody there.
        world.ends[1 - joiner].link.stop(world.now);
        world.pass(2 * SECOND);
        assert_eq!(world.ends[joiner].seen, ["established for forming"], "end {joiner}");
    }
}

#[test]
fn of_two_calls_at_once_that_of_the_lower_id_stays() {
    let mut world = world_with_a_joiner(1);
    world.unreachable = true;
    world.settle();
    // Both call at the same moment, again and again.
    for round in 0..20 {
        world.unreachable = false;
        let deadline = world.ends[0].link.deadline().max(world.ends[1].link.deadline());
        world.now = deadline;
        world.settle();
        for end in [0, 1] {
            assert!(
                world.ends[end].link.identity().is_some(),
                "round {round}, end {end}: {:?}",
                world.ends[end].seen
            );
        }
        let [one, two] = [0, 1].map(|end| world.ends[end].link.socket().expect("up"));
        assert_eq!(one ^ 1, two, "both have the same connection");
        world.pass(2 * SECOND);
        world.unreachable = true;
        world.break_cables();
        world.settle();
    }
}

/// A node that moved calls those who are to call it, whether they know no address of it, or one at which nobody answers.
#[test]
fn who_moved_is_found_by_its_own_call() {
    for silent in [false, true] {
        let mut world = World::new();
        world.settings.patience = Some(SECOND);
        (world.moved, world.silent) = if silent { (None, Some(1)) } else { (Some(1), None) };
        world.relink();
        world.pass(Duration::from_millis(20));
        for end in &world.ends {
            assert_eq!(end.seen, ["established"], "silent: {silent}");
            assert!(end.link.is_up());
        }
        assert_eq!(world.ends[0].unreached, if silent { vec![] } else { vec![Lost::NoAddress] });
        // And again after the connection broke, each time.
        for _ in 0..10 {
            world.break_cables();
            world.pass(Duration::from_millis(2500)); // these ends send no heartbeats, and 3 s of silence end a link
            assert!(world.ends[0].link.is_up() && world.ends[1].link.is_up(), "silent: {silent}");
        }
    }
}

#[test]
fn who_comes_back_is_connected_at_once() {
    let mut world = World::new();
    world.settings.patience = Some(SECOND);
    world.unreachable = true;
    world.relink();
    while world.ends[0].link.deadline().saturating_sub(world.now) < SECOND {
        world.now = world.ends[0].link.deadline();
        world.settle();
    }
    assert!(world.ends[0].unreached.iter().all(|lost| *lost == Lost::Closed));
    // The second was away; the first is about to try again in a second.
    world.unreachable = false;
    world.forget(1);
    world.ends[1].seen.clear();
    world.pass(Duration::from_millis(20));
    assert!(world.ends[0].link.is_up() && world.ends[1].link.is_up(), "{:?}", world.ends[1].seen);
    assert_eq!(world.ends[1].seen, ["established"]);
}

#[test]
fn who_was_removed_is_told_so_and_believes_those_who_know_more() {
    for (known, believes) in [(9, true), (8, true), (7, false)] {
        let mut world = World::new();
        world.settings.patience = Some(SECOND);
        world.relink();
        let (member, removed) = (&mut world.ends[0].local, 1002);
        (member.identity.directory_version, member.directory.version) = (known, known);
        member.directory.nodes.retain(|known| known.node == NodeId(1));
        member.directory.removed = vec![Tombstone { node: NodeId(2), incarnation: removed }];
        world.ends[1].local.identity.directory_version = 8;
        world.ends[0].link.stop(world.now);
        world.pass(3 * SECOND);
        let sentence = "refused by peer, 14: node 2 was removed from this cluster: its data directory cannot come \
                        back; start it with an empty one and add it again";
        let seen = &world.ends[1].seen;
        assert_eq!(seen[0], sentence);
        assert_eq!(seen.contains(&"no member any more".to_string()), believes, "{seen:?}");
    }
}

#[test]
fn a_connection_to_another_disk_is_closed_when_the_members_change() {
    let mut world = World::new();
    world.settle();
    let now = world.now;
    world.ends[0].link.keep_only(now, 1002);
    assert!(world.ends[0].link.is_up());
    world.ends[0].local.directory.nodes[1].incarnation = 7;
    world.ends[0].link.keep_only(now, 7);
    world.settle();
    assert_eq!(world.ends[0].seen[..2], ["established", "lost: the link is not needed any more"]);
    assert!(!world.ends[0].link.is_up(), "the peer's next call is refused");
}
