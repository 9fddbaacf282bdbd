//! No update of a program makes its replicas differ without a word.

use ringraft::{Batch, Index, Level, Map, MetricValue, ProposeError, wait};

use super::*;

#[test]
fn a_version_counts_once_all_members_have_it_and_until_then_there_is_a_way_back() {
    let mut cluster = three_with_70(|node| node);
    let updated = make_leader(ready(cluster.restart(1, account::<2>).unwrap()));
    assert_eq!(send(updated, &Command::Withdraw { amount: 10 }).0, 60, "there is no fee yet");
    assert_eq!(
        updated.handle::<Account<2>>().unwrap().propose_blocking(&Command::Charge),
        Err(ProposeError::NotKnown)
    );
    assert_says(wait(updated.raise_version()), "node 2 runs version 1, not 2");
    assert_eq!(balance(make_leader(cluster.restart(1, account::<1>).unwrap())), 60);

    assert_says(cluster.restart(3, account::<3>), "does not read the commands of version 1");
    until(|| {
        wait(cluster.node(1).raise_version())
            .is_err_and(|error| error.to_string().contains("node 3 is not connected"))
    });
    [3, 2, 1].into_iter().for_each(|node| _ = ready(cluster.restart(node, account::<2>).unwrap()));
    until(|| wait(cluster.node(2).raise_version()) == Ok(2));
    assert_eq!(send(cluster.node(2), &Command::Withdraw { amount: 10 }).0, 49);
    let (_, last) = send(cluster.node(2), &Command::Charge);
    assert_eq!([1, 2, 3].map(|node| balance(make_leader(cluster.node(node)))), [48; 3]);

    assert_says(cluster.restart(3, account::<1>), "version 2");
    assert_says(cluster.restart(3, account::<3>), "take snapshots");
    checkpoint(cluster.restart(3, account::<2>).unwrap(), last);
    assert_eq!(balance(make_leader(cluster.restart(3, account::<3>).unwrap())), 48);
    assert!(cluster.nodes().iter().all(|node| node.status().groups[1].differs_at.is_none()));
}

#[test]
fn a_replica_that_differs_is_named_with_its_entry_and_stops_until_its_program_is_mended() {
    let mut cluster = three_with_70(|node| node);
    let (_, last) = send(cluster.node(1), &Command::Charge);
    checkpoint(cluster.node(3), last);
    cluster.stop(3).unwrap();
    let handle = cluster.node(1).handle::<Account<1>>().unwrap();
    let replies = [Command::Charge, Command::Withdraw { amount: 1 }, Command::Charge]
        .map(|command| handle.propose(&command));
    let [_, (_, entry), (_, last)] = replies.map(|reply| wait(reply).unwrap());
    until(|| wait(handle.revision()).unwrap() > last);
    let differs_at = |engine: &Engine| engine.status().groups[1].differs_at;
    #[cfg(feature = "cli")]
    let target = cluster.node(1).client_address().unwrap();
    let odd = cluster.restart(3, |_| Ordered::from(Account::<1>(5))).unwrap();
    until(|| differs_at(odd).is_some());
    let metric = odd.metrics().into_iter().find(|metric| metric.name == "ringraft_differing_entry").unwrap();
    assert_eq!((differs_at(odd), metric.value), (Some(Index(entry)), MetricValue::Gauge(entry)));
    assert!(odd.metrics_text().contains("\nringraft_differing_group 1\n"));
    #[cfg(feature = "cli")]
    {
        let (dir, words) = (tempfile::tempdir().unwrap(), format!("on node 3 since entry {entry}"));
        assert_says(tool(dir.path(), &format!("status --check --wait=60s --target={target}")), &words);
        assert!(
            tool(dir.path(), &format!("backup --out=backup --target={target}")).unwrap().contains(&words)
        );
    }
    until(|| odd.status().groups[1].stopped.is_some());
    assert_eq!(balance(odd), 66, "its node answers from the others");
    assert_eq!(balance(make_leader(ready(cluster.restart(3, account::<1>).unwrap()))), 66);
    assert_eq!([1, 2, 3].map(|node| differs_at(cluster.node(node))), [None; 3]);
}

#[test]
fn a_node_or_a_handle_of_another_machine_is_refused() {
    let (dir, peers) = (tempfile::tempdir().unwrap(), addresses::<3>());
    let odd = node(1, dir.path(), &peers).start(Map::machine).unwrap();
    let [usual, _other] = [2, 3].map(|id| node(id, dir.path(), &peers).start(account::<1>).unwrap());
    assert_says(odd.ready_blocking(PATIENCE), r#"runs the machine "map", and its cluster "account""#);
    assert_eq!(send(&usual, &Command::Deposit { amount: 100 }).0, 100);
    assert_eq!(odd.map().unwrap().put("a", "b").wait(), Err(ProposeError::NotKnown.into()));
    assert_says(usual.map(), r#"is "account", not "map""#);
    assert!(odd.machine::<Account<1>>(1).is_none());
}

/// The machine of the example `archive`. From version 2 on its amounts are `u64`, as which postcard reads other numbers.
struct Archive<const V: u32, Amount>(std::marker::PhantomData<Amount>);

#[derive(Serialize, Deserialize)]
struct Booking<Amount>(String, Amount);

impl<const V: u32, Amount> Machine for Archive<V, Amount>
where
    Amount: Serialize + serde::de::DeserializeOwned + Into<i128> + 'static,
    (String, i64): Into<Booking<Amount>>,
{
    const NAME: &'static str = "accounts";
    const VERSION: u32 = V;
    type Command = Booking<Amount>;
    type Reply = i64;
    type Query = ();
    type Answer = ();

    fn older(_: u32) -> Option<Older<Booking<Amount>>> {
        Some(Older::of::<(String, i64)>())
    }

    fn apply(
        &self,
        _: &Entry,
        Booking(name, amount): Booking<Amount>,
        tx: &mut Tx<'_>,
    ) -> Result<i64, NotYet> {
        let before = tx.get(&name)?.map_or(0, |bytes| i64::from_le_bytes(bytes.try_into().unwrap()));
        let now = before + i64::try_from(amount.into()).unwrap();
        tx.put(name, now.to_le_bytes());
        Ok(now)
    }

    fn query(&self, (): (), _: &View<'_>) -> Result<(), NotYet> {
        Ok(())
    }
}

impl<Amount: TryFrom<i64, Error: std::fmt::Debug>> From<(String, i64)> for Booking<Amount> {
    fn from((name, amount): (String, i64)) -> Booking<Amount> {
        Booking(name, amount.try_into().unwrap())
    }
}

/// Unpacks the directories that a release wrote. Their makers stand beside them.
pub(super) fn released(version: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let archive = format!("{}/tests/library/released/data/{version}.tar.xz", env!("CARGO_MANIFEST_DIR"));
    testkit::packed::unpack(archive.as_ref(), dir.path()).unwrap();
    dir
}

pub(super) fn upgrade(nodes: &[Engine]) {
    until(|| {
        nodes[0].upgrade_blocking(Level::NEWEST).is_ok()
            && nodes.iter().all(|node| node.level() == Level::NEWEST)
    });
}

#[test]
fn a_released_machine_opens_and_its_entries_are_never_read_as_a_later_version() {
    let (dir, peers) = (released("0.2.0"), addresses::<3>());
    let settings = |id| node(id, &dir.path().join("accounts"), &peers);
    let second = |id| settings(id).start(|_| Ordered::from(Archive::<2, u64>(Default::default())));
    let balances = |engine: &Engine| {
        let handle = make_leader(engine).handle::<Archive<1, i64>>().unwrap();
        [0, 1, 2, 3].map(|number| handle.propose_blocking(&Booking(format!("account {number}"), 0)).unwrap())
    };
    assert_says(second(1), "First run version 1 with this release");
    let nodes = [1, 2, 3]
        .map(|id| settings(id).start(|_| Ordered::from(Archive::<1, i64>(Default::default()))).unwrap());
    nodes
        .iter()
        .for_each(|node| assert_eq!((balances(node), node.level()), ([550, 475, 500, 525], Level(2))));
    upgrade(&nodes);
    drop(nodes);
    [1, 2, 3]
        .map(|id| second(id).unwrap())
        .iter()
        .for_each(|node| assert_eq!(balances(node), [550, 475, 500, 525]));
}

#[test]
fn a_released_map_opens_and_gets_revisions_with_the_new_level() {
    let (dir, peers) = (released("0.2.0"), addresses::<3>());
    let nodes = [1, 2, 3].map(|id| node(id, &dir.path().join("map"), &peers).start(Map::machine).unwrap());
    let all: Vec<_> = (51..=100)
        .map(|number| (format!("{number:03}").into_bytes(), number.to_string().into_bytes()))
        .collect();
    nodes
        .iter()
        .for_each(|node| assert_eq!(make_leader(node).map().unwrap().page(.., 100).wait().unwrap(), all));
    let map = nodes[0].map().unwrap();
    let mut watch = map.watch("", 0);
    assert_eq!(watch.changes().wait().unwrap().len(), 101);
    assert_says(map.lease(PATIENCE).wait(), "feature level 3");
    assert_says(map.get_with_revision("051").wait(), "feature level 3");
    assert_says(map.commit(Batch::new().once("id")).wait(), "feature level 3");
    map.delete("100").wait().unwrap();
    assert_eq!(watch.changes().wait(), Ok(vec![("100".into(), None)]));

    upgrade(&nodes);
    let mut events = map.watch("", map.revision().wait().unwrap());
    assert_eq!(map.get_with_revision("051").wait(), Ok((Some("51".into()), 1)));
    let revision = map.write(Batch::new().require_revision("051", 1).put("051", "new")).wait().unwrap();
    let event = wait(events.recv()).unwrap();
    assert_eq!((Some(event.revision), Ok(event.changes)), (revision, watch.changes().wait()));
}
