//! A command and an option of feature level 3 that exist in tests alone, and the test of their levels.

use std::time::Duration;

use net::level::Level;
use net::resp::reply;
use raft::{GroupId, NodeId};

use crate::base::errors::Stop;
use crate::exec::work::Job;
use crate::front::plan::{Plan, on_keys, plan};
use crate::front::table::Row;
use crate::front::view::{ClusterView, Leader, Node, Place, Redirect, Statistics};
use crate::spec::Cost::Unknown;
use crate::spec::Keys;
use crate::test_keys::TestKeys;
use crate::{Decider, Session, SlotMap};

pub(super) const ROWS: &[Row] = &[
    Row::new("trial-new", 2, on_keys).flags("write").keys(Keys::ONE, "RW").work(255, Unknown, work).level(3),
    Row::new("trial-old", -2, on_keys).flags("write").keys(Keys::ONE, "RW").work(254, Unknown, work),
];

fn work(job: &mut Job<'_>) -> Result<(), Stop> {
    if job.is(2, "new") {
        job.needs(3)?;
    }
    reply::ok(job.write()?.1);
    Ok(())
}

/// A cluster of one group at a level.
pub(crate) struct At(pub(crate) Level);

impl ClusterView for At {
    fn level(&self) -> Level {
        self.0
    }
    fn sole_group(&self) -> Option<GroupId> {
        Some(GroupId(1))
    }
    fn cluster_id(&self) -> [u8; 16] {
        [0; 16]
    }
    fn nodes(&self) -> &[Node] {
        &[]
    }
    fn own(&self) -> Place {
        Place { node: NodeId(1), shard: 0 }
    }
    fn slot_map(&self) -> SlotMap {
        SlotMap::new(1)
    }
    fn leader(&self, _group: GroupId) -> Option<Leader> {
        None
    }
    fn epoch(&self) -> u64 {
        0
    }
    fn redirect(&self) -> Redirect {
        Redirect::Proxy
    }
    fn unix_time(&self) -> Duration {
        Duration::ZERO
    }
    fn statistics(&self) -> Statistics {
        Statistics::default()
    }
}

/// Whether one of `lines` is refused for its level: by its node, or by the leader that runs it.
fn is_refused(level: u16, lines: &[&str]) -> bool {
    let address = "127.0.0.1:1".parse().unwrap();
    let (mut session, mut out) = (Session::new(1, address, address, Duration::ZERO), Vec::new());
    for line in lines {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        if let Plan::One(request) = plan(&mut session, &args, &At(Level(level)), &mut out)
            && request.command.is_run()
        {
            let (mut decider, command) = (Decider::default(), request.command.to_vec());
            decider.tuning.level = Level(level);
            let mut decided = decider.decide(&TestKeys::default(), 0, &mut [&command[..]].into_iter());
            out.extend(decided.remove(0).reply);
        }
    }
    String::from_utf8_lossy(&out).contains("needs feature level 3")
}

#[test]
fn a_new_command_or_option_is_refused_below_its_level_alone_in_a_transaction_and_in_a_script() {
    for (command, is_new) in [("trial-new k", true), ("trial-old k new", true), ("trial-old k", false)] {
        let script = format!("EVAL return(redis.call('{}')) 0", command.replace(' ', "','"));
        for lines in [&[command][..], &["MULTI", command, "EXEC"], &[&script]] {
            assert_eq!((is_refused(2, lines), is_refused(3, lines)), (is_new, false), "{lines:?}");
        }
    }
}
