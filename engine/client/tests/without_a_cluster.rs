//! Machines and the map over a `Test`. Nothing here needs Linux.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use ringraft_client::map::MapMachine;
use ringraft_client::*;
use serde::{Deserialize, Serialize};

const SECOND: Duration = Duration::from_secs(1);

/// Version `V` of a machine that does what it is told. One that is `CARELESS` forgets to ask for the version in force.
struct Told<const V: u32 = 1, const CARELESS: bool = false>;

#[derive(Serialize, Deserialize)]
enum Order {
    Count,
    Fill(String, usize),
    Clear,
    Timers(Vec<(String, u64)>),
    Fail,
    Unwritable,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Said {
    Count(u32),
    #[serde(skip_serializing)]
    Unwritable,
}

const COUNT: Table<(), u32> = Table::new("count");

impl<const V: u32, const CARELESS: bool> Machine for Told<V, CARELESS> {
    const NAME: &'static str = "told";
    const VERSION: u32 = V;
    type Command = Order;
    type Reply = Said;
    type Query = String;
    type Answer = Vec<(String, u64)>;

    fn older(version: u32) -> Option<Older<Order>> {
        (version + 1 == V).then(Older::of::<Order>)
    }

    fn apply(&self, entry: &Entry, order: Order, tx: &mut Tx<'_>) -> Result<Said, NotYet> {
        let count = COUNT.get(tx, &())?.unwrap_or(0)
            + if CARELESS && matches!(order, Order::Count) { V } else { tx.version() };
        COUNT.put(tx, &(), &count);
        match order {
            Order::Count => {}
            Order::Fill(key, bytes) => tx.put(key, vec![7; bytes]),
            Order::Clear => tx.delete_range(..)?,
            Order::Timers(all) => {
                all.iter().try_for_each(|(name, ms)| tx.set_timer(name, entry.unix_ms + ms))?
            }
            Order::Fail => return tx.set_timer("t/failed", 0).and_then(|()| tx.abort(Said::Count(0))),
            Order::Unwritable => return Ok(Said::Unwritable),
        }
        Ok(Said::Count(count))
    }

    fn on_timer(&self, entry: &Entry, name: &[u8], tx: &mut Tx<'_>) -> Result<(), NotYet> {
        tx.put(name, (entry.unix_ms % 1_000_000 - 800_000).to_key());
        if name == b"t/fails" { tx.abort(()) } else { tx.cancel_timer([name, b" cancelled"].concat()) }
    }

    fn query(&self, prefix: String, view: &View<'_>) -> Result<Self::Answer, NotYet> {
        view.prefix(prefix)
            .map(|item| Ok((item?.0.escape_ascii().to_string(), u64::from_key(item?.1).unwrap())))
            .collect()
    }
}

fn timers(all: &[(&str, u64)]) -> Vec<(String, u64)> {
    all.iter().map(|(name, ms)| (format!("t/{name}"), *ms)).collect()
}

#[test]
fn a_timer_fires_once_at_its_time_and_a_failure_takes_back_only_its_own_writes() {
    let test = Test::new(Told::<1>);
    test.apply(&Order::Timers(timers(&[
        ("a", 500),
        ("a cancelled", 500),
        ("fails", 500),
        ("moved", 100),
        ("z", 5000),
    ])));
    test.apply(&Order::Timers(timers(&[("moved", 700), ("past", 0)])));
    assert_eq!([Order::Fail, Order::Clear].map(|order| test.apply(&order)), [0, 3].map(Said::Count));
    test.advance(SECOND);
    assert_eq!(test.query(&String::new()), timers(&[("a", 500), ("moved", 700), ("past", 1)]));
    test.apply(&Order::Timers((0..20_000).map(|number| (format!("many/{number}"), 9)).collect()));
    test.advance(9 * SECOND);
    assert_eq!(
        (test.query(&"many".into()).len(), test.query(&"t/z".into())),
        (20_000, timers(&[("z", 5000)]))
    );
}

#[test]
fn a_command_with_an_id_is_applied_once_for_at_least_a_day() {
    let (test, day) = (Test::new(Told::<1>), 24 * 3600 * SECOND);
    let once = |id: &str| wait(test.handle().propose_once(id, &Order::Count));
    test.advance(day - SECOND);
    assert_eq!(["a", "b", "a"].map(once), [1, 2, 1].map(Said::Count).map(Ok));
    test.advance(day);
    assert_eq!(once("a"), Ok(Said::Count(1)));
    test.advance(SECOND);
    assert_eq!(once("a"), Ok(Said::Count(3)));
    assert!(once(&"x".repeat(256)).unwrap_err().to_string().contains("1 to 255 bytes"));
}

#[test]
fn an_error_of_encoding_names_its_cause_and_whether_the_command_was_applied() {
    let test = Test::new(Told::<1>);
    let error = test.handle().propose_blocking(&Order::Unwritable).unwrap_err();
    assert!(
        matches!(&error, ProposeError::Reply(cause) if cause.to_string().contains("Said::Unwritable")),
        "{error}"
    );
    assert!(!error.is_retryable() && !error.outcome_unknown());
    assert_eq!(test.apply(&Order::Count), Said::Count(2));
    let other = Map::new(test.group());
    assert_eq!(other.put("a", "b").wait(), Err(ProposeError::NotKnown.into()));
    assert!(other.get("a").wait().unwrap_err().to_string().contains(r#"not for the machine "told""#));
}

#[test]
fn a_replay_finds_the_entry_that_a_new_version_cannot_read_or_applies_otherwise() {
    let test = Test::new(Told::<1>);
    [Order::Clear, Order::Clear, Order::Count, Order::Count].iter().for_each(|order| _ = test.apply(order));
    let log = test.log();
    assert_eq!(Test::replay(Told::<2, true>, &log).unwrap_err(), ReplayError::Differs(4));
    assert!(Test::replay(Told::<3>, &log).unwrap_err().to_string().contains("Machine::older"));
    assert_eq!(Test::replay(Told::<1>, &log[..log.len() - 1]).unwrap_err(), ReplayError::NoLog);
    let second = Test::replay(Told::<2>, &log).unwrap();
    assert_eq!(second.apply(&Order::Count), Said::Count(3));
    assert!(Test::replay(Told::<1>, &second.log()).is_ok(), "the way back is open");
    second.raise_version();
    assert_eq!(second.apply(&Order::Count), Said::Count(5));
    assert!(
        Test::replay(Told::<1>, &second.log())
            .unwrap_err()
            .to_string()
            .contains("version 2 of \"told\" is in force")
    );
}

#[test]
fn a_slow_watcher_gets_every_change_until_it_falls_behind_the_history_and_an_idle_one_never_does() {
    let test = Test::new(Told::<1>);
    let [mut slow, mut idle] = ["big/", "quiet"].map(|prefix| test.handle().watch(prefix, 0));
    assert!(slow.recv().now_or_never().is_none());
    let sizes = || (0..3000).chain([16 << 20, 5]);
    sizes().for_each(|bytes| _ = test.apply(&Order::Fill("big/".into(), bytes)));
    for (revision, bytes) in (2..).zip(sizes()) {
        let event = wait(slow.recv()).unwrap();
        assert!((event.revision, event.changes) == (revision, vec![("big/".into(), Some(vec![7; bytes]))]));
    }
    assert!(slow.recv().now_or_never().is_none());
    (0..70).for_each(|_| _ = test.apply(&Order::Fill("big/".into(), 1 << 20)));
    let Err(WatchError::TooOld { from }) = wait(slow.recv()).and_then(|_| wait(slow.recv())) else {
        panic!("the history has no end")
    };
    assert!(wait(slow.next()).is_none());
    assert_eq!(wait(test.handle().watch("big/", from).recv()).unwrap().revision, from + 1);
    test.apply(&Order::Clear);
    assert_eq!(wait(idle.recv()).unwrap().cleared.len(), 1);
}

fn map() -> (Test<MapMachine>, Map) {
    let test = Test::new(MapMachine);
    let map = Map::new(test.group());
    (test, map)
}

#[test]
fn a_lease_lives_while_it_is_held_and_takes_just_its_own_keys_along() {
    let (test, map) = map();
    let [one, two, three] = [(); 3].map(|()| map.lease(10 * SECOND).wait().unwrap());
    let many =
        (0..10_000).fold(Batch::new().lease(&one), |batch, number| batch.put(format!("many/{number}"), ""));
    let late = Batch::new().lease(&one).put("late", "");
    assert!(map.commit(many.put("freed", "").put("moved", "")).wait().unwrap());
    map.put("freed", "").wait().unwrap();
    map.put_leased("moved", "", &two).wait().unwrap();
    let revision = map.put_leased("third", "", &three).wait().unwrap();
    let count = || map.page(.., 20_000).wait().unwrap().len();
    test.advance(100 * SECOND);
    assert!(count() == 10_003 && !one.is_lost());
    let lost = one.lost();
    [one, three].into_iter().for_each(Lease::abandon);
    test.advance(6 * SECOND);
    assert_eq!((count(), lost.now_or_never()), (10_003, Some(())));
    test.advance(5 * SECOND);
    assert_eq!((count(), map.commit(late).wait()), (2, Ok(false)));
    assert_eq!(map.watch("third", revision).changes().wait(), Ok(vec![("third".into(), None)]));
    drop(two);
    assert_eq!(map.page(.., 9).wait(), Ok(vec![("freed".into(), Vec::new())]));
}

#[test]
fn a_lock_passes_on_in_the_order_of_arrival_with_rising_tokens() {
    let (test, map) = map();
    let first = map.lock("a", SECOND).wait().unwrap();
    let _of_another_name = map.lock("a/b", SECOND).wait().unwrap();
    let [mut gives_up, mut second, mut third] = ["x", "y", "z"].map(|value| map.campaign("a", value, SECOND));
    let mut next = map.next_holder("a", first.token());
    assert!([&mut gives_up, &mut second, &mut third].into_iter().all(|lock| lock.now_or_never().is_none()));
    drop(gives_up);
    test.advance(60 * SECOND);
    assert!((&mut second).now_or_never().is_none() && (&mut next).now_or_never().is_none());
    let (fenced, token) = (Batch::new().require_lock(&first).put("k", "v"), first.token());
    assert_eq!(map.commit(fenced.clone()).wait(), Ok(true));
    drop(first);
    let (second, holder) = (second.wait().unwrap(), next.wait().unwrap());
    assert!(second.token() > token && (&mut third).now_or_never().is_none());
    assert_eq!(
        (holder.token, &holder.value[..], map.commit(fenced).wait()),
        (second.token(), &b"y"[..], Ok(false))
    );
    second.unlock().wait().unwrap();
    third.wait().unwrap().unlock().wait().unwrap();
    assert_eq!(map.holder("a").wait(), Ok(None));
    assert!(matches!(map.lock(vec![7; 1 << 17], SECOND).wait(), Err(MapError::KeyTooLong(_))));
}

#[test]
fn a_table_of_a_map_has_typed_rows_revisions_and_changes() {
    let (_test, map) = map();
    let rows = map.table(Table::<(u8, i32), serde_json::Value>::new("rows"));
    let mut changes = rows.watch(&(1,), 0);
    let revision = rows.put_if(&(1, 5), 0, &"five".into()).wait().unwrap().unwrap();
    assert_eq!(rows.put_if(&(1, 5), 0, &0.into()).wait(), Ok(None));
    assert_eq!(rows.get_with_revision(&(1, 5)).wait(), Ok((Some("five".into()), revision)));
    [(2, 0), (1, -5)].iter().for_each(|key| rows.put(key, &key.1.into()).wait().unwrap());
    assert_eq!(rows.prefix(&(1,), 9).wait(), Ok(vec![((1, -5), (-5).into()), ((1, 5), "five".into())]));
    rows.delete(&(1, 5)).wait().unwrap();
    assert_eq!(rows.get_with_revision(&(1, 5)).wait(), Ok((None, 0)));
    assert_eq!(wait(changes.next()), Some(Ok((revision, vec![((1, 5), Some("five".into()))]))));
    assert_eq!(wait(changes.skip(1).next()).unwrap().unwrap().1, [((1, 5), None)]);
    assert!(matches!(
        map.table(Table::<(u8, i32), String>::new("rows")).get(&(2, 0)).wait(),
        Err(MapError::Row(_))
    ));
}
