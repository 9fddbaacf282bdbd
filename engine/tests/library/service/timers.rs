//! Timers that panic.

use ringraft::{Index, wait};

use super::*;

/// Sets timers, each of which puts its name. Unless it is mended, it panics at the names that end with `!`.
struct Alarms {
    is_mended: bool,
}

impl Machine for Alarms {
    const NAME: &'static str = "alarms";
    type Command = String;
    type Reply = ();
    type Query = ();
    type Answer = Vec<u8>;

    fn apply(&self, _: &Entry, names: String, tx: &mut Tx<'_>) -> Result<(), NotYet> {
        names.split(' ').try_for_each(|name| tx.set_timer(name, 0))
    }

    fn on_timer(&self, _: &Entry, name: &[u8], tx: &mut Tx<'_>) -> Result<(), NotYet> {
        tx.put(name, "");
        assert!(self.is_mended || !name.ends_with(b"!"), "as told");
        Ok(())
    }

    fn query(&self, (): (), view: &View<'_>) -> Result<Vec<u8>, NotYet> {
        view.prefix("").map(|item| Ok(item?.0[0])).collect()
    }
}

#[test]
fn one_skip_drops_just_the_timers_that_panic_and_a_mended_program_replays_that() {
    let alarms = |is_mended| move |_| Ordered::from(Alarms { is_mended });
    let fired = |engine: &Engine| engine.handle::<Alarms>().unwrap().query_blocking(&()).unwrap();
    let mut cluster = LocalCluster::new(3, |node| node.deadline(PATIENCE), alarms(false)).unwrap();
    drop(cluster.node(1).handle::<Alarms>().unwrap().propose(&"a b! c d! e".into()));
    until(|| cluster.nodes().iter().all(|node| node.status().groups[1].stopped.is_some()));
    assert_says(cluster.node(1).ready_blocking(PATIENCE), r#"at the timer "b!": as told"#);
    let entry = Index(cluster.node(1).applied(GroupId(1)).unwrap().0 + 1);
    until(|| cluster.node(1).skip_entry_blocking(GroupId(1), entry).is_ok());
    cluster.stop(3).unwrap();
    [1, 2].into_iter().for_each(|node| _ = cluster.restart(node, alarms(false)).unwrap());
    wait(cluster.node(2).caught_up(PATIENCE)).unwrap();
    until(|| fired(cluster.node(2)) == b"ace");
    let mended = make_leader(cluster.restart(3, alarms(true)).unwrap());
    assert_eq!((fired(mended), mended.status().groups[1].differs_at), (b"ace".to_vec(), None));
}
