use super::*;
use crate::entry::command::{Call, Command, List as Args};
use crate::entry::wait::{Home, Waiter, WaiterAction};
use crate::test_keys::TestKeys;

/// A group whose queues go through a checkpoint after each entry.
#[derive(Default)]
struct Group {
    keys: TestKeys,
    queues: Queues,
    /// The numbers of the waiters that the last entry called.
    called: Vec<u64>,
    /// Leaves out the checks whose cost grows with the waiters.
    is_crowded: bool,
}

struct Client(Waiter, Blocked);

fn client(node: u64, number: u64, line: &str) -> Client {
    let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    let (command, _) = crate::front::table::find(args[0]).unwrap().work.unwrap();
    let call = Call { time_ms: 0, writes: true, db: 0, number: command, args: Args::slice(&args[1..]) };
    let mut blocked = Blocked::new(raft::GroupId(1), &call, None);
    blocked.shares_keys = number % 4 != 3; // the others came before the cluster had level 3
    Client(Waiter { home: Home { node, ..Home::default() }, number }, blocked)
}

impl Group {
    fn settle(&mut self) {
        let turns = self
            .queues
            .settle(&self.keys)
            .into_iter()
            .filter(|(_, news)| matches!(news, News::Turn | News::Moved));
        self.called = turns.map(|(waiter, _)| waiter.number).collect();
        if !self.is_crowded {
            assert_eq!(Queues::decode(&self.queues.encode()).as_ref(), Some(&self.queues));
            self.queues.touch_all();
            assert_eq!(self.queues.settle(&self.keys), [], "a look at all queues calls no more waiters");
        }
    }

    fn run(&mut self, line: &str) -> &[u64] {
        self.keys.run(line);
        self.queues.touch_all();
        self.settle();
        &self.called
    }

    fn apply(&mut self, entry: &[u8]) -> Vec<u8> {
        let (Ok(Command::Wait(wait)), mut out) = (Command::decode(entry), Vec::new()) else {
            panic!("no wait")
        };
        assert!(self.queues.apply(&mut self.keys, &wait, &mut out));
        self.settle();
        out
    }

    /// The last line of the reply, or "waits".
    fn attempt(&mut self, Client(waiter, blocked): &mut Client) -> String {
        let reply = self.apply(&blocked.attempt(*waiter, 0));
        let text = if blocked.waits_on(&reply) { "waits".into() } else { String::from_utf8_lossy(&reply) };
        text.lines().last().unwrap().to_owned()
    }
}

#[test]
fn the_first_to_come_is_served_first_and_a_newcomer_takes_only_what_is_left_over() {
    let mut group = Group::default();
    let [mut a, mut b, mut c, mut d] = [1, 2, 3, 4].map(|number| client(number, number, "blpop q 0"));
    assert_eq!([group.attempt(&mut a), group.attempt(&mut b)], ["waits"; 2]);
    assert_eq!(group.run("rpush q x y"), [1]);
    assert_eq!([group.attempt(&mut b), group.attempt(&mut c)], ["waits"; 2]);
    assert_eq!((group.attempt(&mut a), &group.called[..]), ("x".into(), &[2][..]));
    group.apply(&WaiterAction::Leave.entry(b.0, 0));
    assert_eq!(group.called, [3]);
    group.run("rpush q z");
    assert_eq!([group.attempt(&mut d), group.attempt(&mut c)], ["y", "z"]);
    assert!(group.queues.is_empty());
}

#[test]
fn the_waiters_of_a_silent_node_lose_one_turn_together_and_keep_their_tickets() {
    let mut group = Group::default();
    let mut all = [(1, 1), (1, 2), (2, 3), (2, 4)].map(|(node, number)| client(node, number, "bzpopmin z 0"));
    all.iter_mut().for_each(|client| assert_eq!(group.attempt(client), "waits"));
    assert_eq!(group.run("zadd z 7 m"), [1]);
    group.keys.advance(group.queues.due_ms());
    group.settle();
    assert_eq!(group.called, [1, 2, 3]);
    assert_eq!([group.attempt(&mut all[2]), group.attempt(&mut all[1])], [",7", "waits"]);
    assert_eq!(group.run("zadd z 8 n"), [2]);
}

#[test]
fn only_the_waiters_of_a_key_that_has_gone_are_dismissed() {
    let mut group = Group::default();
    let mut all = [client(1, 1, "blpop q 0"), client(1, 2, "blpop q gone 0")];
    all.iter_mut().for_each(|client| assert_eq!(group.attempt(client), "waits"));
    group.queues.dismiss_for(|key| key == b"gone");
    group.settle();
    assert_eq!(group.called, [2]);
    assert_eq!(group.run("rpush q x y"), [1]);
    assert_eq!(group.attempt(&mut all[0]), "x");
    assert!(group.queues.is_empty());
}

#[test]
fn an_attempt_behind_its_fence_takes_nothing() {
    let (mut group, mut late) = (Group::default(), client(1, 1, "blpop q 0"));
    group.run("rpush q x");
    group.apply(&WaiterAction::Fence.entry(late.0, 1));
    assert_eq!((group.attempt(&mut late), group.keys.run("llen q")), ("waits".into(), ":1\r\n".into()));
}

#[test]
fn readers_of_a_stream_are_all_served_and_a_group_hears_that_it_is_gone() {
    let mut group = Group::default();
    group.run("xadd s 1 f old");
    group.run("xgroup create s g $");
    let [mut a, mut b] = [1, 2].map(|number| client(number, number, "xread block 0 streams s $"));
    let mut c = client(3, 3, "xreadgroup group g c block 0 streams s >");
    assert_eq!([group.attempt(&mut a), group.attempt(&mut b), group.attempt(&mut c)], ["waits"; 3]);
    assert_eq!(group.run("xgroup destroy s g"), [3]);
    assert!(group.attempt(&mut c).starts_with("-NOGROUP the consumer group this client"));
    assert_eq!(group.run("xadd s 2 f new"), [1, 2]);
    assert_eq!([group.attempt(&mut b), group.attempt(&mut a)], ["new"; 2]);
}

#[test]
fn readers_at_several_ids_and_of_several_groups_are_called_when_there_is_something_for_them() {
    let mut group = Group::default();
    ["xadd s 1 f v", "xgroup create s g $", "xgroup create s h $"]
        .into_iter()
        .for_each(|line| _ = group.run(line));
    let lines = [
        "xread block 0 streams s 5",
        "xread block 0 streams s 3",
        "xread block 0 streams s 1",
        "xreadgroup group g c count 1 block 0 streams s >",
        "xreadgroup group g c count 1 block 0 streams s >",
        "xreadgroup group h c block 0 streams s >",
    ];
    let mut all: Vec<_> = (1..).zip(lines).map(|(number, line)| client(number, number, line)).collect();
    all.iter_mut().for_each(|client| assert_eq!(group.attempt(client), "waits"));
    assert_eq!(group.run("xadd s 2 f v"), [3, 4, 6]);
    assert_eq!(group.run("xadd s 4 f w"), [2]);
    assert_eq!((group.attempt(&mut all[3]), &group.called[..]), ("v".into(), &[5][..]));
    assert_eq!(group.run("xadd s 6 f w"), [1]);
}

#[test]
fn all_groups_hear_of_an_expired_stream_when_one_waiter_leaves() {
    let mut group = Group::default();
    ["xgroup create s g $ mkstream", "xgroup create s h $", "pexpire s 5"]
        .into_iter()
        .for_each(|line| _ = group.run(line));
    let mut a = client(1, 1, "xreadgroup group g c block 0 streams s >");
    let mut b = client(2, 2, "xreadgroup group h c block 0 streams s >");
    assert_eq!([group.attempt(&mut a), group.attempt(&mut b)], ["waits"; 2]);
    group.keys.advance(group.keys.now_ms() + 5);
    group.apply(&WaiterAction::Leave.entry(a.0, 0));
    assert_eq!(group.called, [2]);
}

/// A quadratic loop would take minutes here.
#[test]
fn ten_thousand_readers_of_one_stream_are_served() {
    type Line = fn(u64) -> String;
    let kinds: [(u64, Line); 3] = [
        (10_000, |_| "xread block 0 streams s $".into()),
        (10_000, |number| format!("xread block 0 streams s {number}")),
        (2_000, |number| format!("xreadgroup group {} c count 1 block 0 streams s >", number / 2)),
    ];
    for (count, line) in kinds {
        let mut group = Group { is_crowded: true, ..Group::default() };
        (0..1000).for_each(|name| _ = group.keys.run(&format!("xgroup create s {name} $ mkstream")));
        let mut all: Vec<_> = (0..count).map(|number| client(1, number, &line(number))).collect();
        all.iter_mut().for_each(|client| assert_eq!(group.attempt(client), "waits"));
        group.keys.run("xadd s 20000 f new");
        assert_eq!(group.run("xadd s 20001 f new").len(), all.len());
        all.iter_mut().for_each(|client| assert_eq!(group.attempt(client), "new"));
        assert!(group.queues.is_empty());
    }
}

#[test]
fn ten_thousand_workers_on_forty_queues_fit_into_a_checkpoint_and_leave_nothing() {
    let mut group = Group { is_crowded: true, ..Group::default() };
    let worker = |number: u64| {
        let queues: Vec<String> =
            (number..=number + 40).map(|queue| format!("queue:{:022}", queue % 40)).collect();
        client(1, 4 * number, &format!("brpop {} 0", queues.join(" ")))
    };
    let mut all: Vec<Client> = (0..10_000).map(worker).collect();
    all.iter_mut().for_each(|client| assert_eq!(group.attempt(client), "waits"));
    let encoded = group.queues.encode();
    assert!(encoded.len() < 2 << 20 && Queues::decode(&encoded).as_ref() == Some(&group.queues));
    assert_eq!(group.run(&format!("rpush queue:{:022} job", 7)), [0]);
    all.iter().for_each(|client| drop(group.apply(&WaiterAction::Leave.entry(client.0, 0))));
    assert!(group.queues.is_empty() && Queues::decode(&group.queues.encode()) == Some(group.queues));
}

#[test]
fn shared_keys_are_bounded_in_memory_too() {
    let mut group = Group { is_crowded: true, ..Group::default() };
    let line = format!("brpop {} 0", "k".repeat(64 << 10));
    let waiting = (0..1100).filter(|number| group.attempt(&mut client(1, 4 * number, &line)) == "waits");
    assert_eq!(waiting.count(), 1024);
}
