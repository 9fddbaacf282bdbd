//! Bundles on real threads, beside the same bundles in series and the same commands one by one.

use std::ops::Bound::Unbounded;
use std::sync::Arc;

use fastrand::Rng;
use node::app::bundle::{Bundle, BundleAnswer};
use node::app::rounds::{Handling, RoundBundle};
use node::app::{App, Decided, Matter, Pass, Ran, Stored};
use node::base::level::Level;
use node::request::{Kind, ReplyTo, RequestHead};
use raft::{EntryId, GroupId, Time};
use redis::{Command, Keyspace, Plan, Redirect, pieces, plan};
use runtime::SocketId;
use snapshot::{PARTITIONS, Progress, Store};

use super::packing::{Packed, Packer};
use crate::kv::Kv;
use crate::kv::tests::differential::types::draw_command;
use crate::kv::tests::fixture::FakeCluster;

const STRINGS: &str = "set W N px 5; set W N; incr|getdel|get|pttl W; append|setnx W P; mset W N W N W N; mget|del|exists W W W; pexpire W|H|Z P; pfadd hll W";

fn apply(kv: &mut Kv, entry: &[u8]) -> Vec<u8> {
    let (mut pass, mut reply) =
        (Pass { in_task: true, level: Level(4), blocks: None, writer: None }, Vec::new());
    assert_eq!(kv.apply(EntryId::default(), entry, &mut pass, &mut reply), Ran::Done);
    reply
}

/// Runs each share of a round on a thread, and returns how many pieces the threads have run.
fn run_shares(kv: &mut Kv, bundles: &Arc<[RoundBundle]>, workers: usize) -> usize {
    let ranges = Vec::from_iter(
        (0..workers).map(|place| place * PARTITIONS / workers..(place + 1) * PARTITIONS / workers),
    );
    let mut shares = kv.fork(bundles, &ranges).unwrap();
    std::thread::scope(|scope| {
        shares.iter_mut().for_each(|share| drop(scope.spawn(|| share.run(&Default::default()))))
    });
    let done = shares.iter().map(|share| share.outcome().0).sum();
    kv.take_back(shares);
    done
}

/// Applies bundles in a round. Returns their answers, and how many pieces the workers have run.
fn round(kv: &mut Kv, bundles: &Arc<[RoundBundle]>, workers: usize) -> (Vec<Vec<u8>>, usize) {
    let done = run_shares(kv, bundles, workers);
    (bundles.iter().map(|bundle| apply(kv, &bundle.bytes)).collect(), done)
}

fn pack(commands: &[Vec<u8>], time_ms: u64) -> (Packed, RoundBundle) {
    let (mut packer, head) = (
        Packer::default(),
        RequestHead::new(GroupId(1), Kind::Write, ReplyTo::whole(SocketId::simulated(0, 0), 0), Time(0)),
    );
    for command in commands.iter().map(|command| Command::decode(command).unwrap()) {
        let kind = match command {
            Command::Run(_) => Kind::Decide,
            _ if command.is_write() => Kind::Write,
            _ => Kind::Read,
        };
        packer.add(&RequestHead { kind, ..head }, &command);
    }
    let packed = packer.finish().unwrap();
    assert!(packed.singles().iter().map(|single| &single.bytes).eq(commands));
    let mut bytes = Bundle::into_logged(packed.request.bytes.clone());
    Bundle::stamp(&mut bytes, time_ms);
    (packed, RoundBundle { bytes, handling: Handling::Answer })
}

/// Random commands that can be cut, and the other writes that were drawn with them.
fn draw(planner: &mut FakeCluster, rng: &mut Rng, step: u32) -> [Vec<Vec<u8>>; 2] {
    let [mut fit, mut others] = [Vec::new(), Vec::new()];
    planner.line(["SELECT 0", "SELECT 0", "SELECT 5"][rng.usize(..3)]);
    while fit.len() < 30 {
        let words = draw_command(rng, step, &[STRINGS; 3].join("; "));
        let args = Vec::from_iter(words.iter().map(String::as_bytes));
        let request = match plan(&mut planner.session, &args, &planner.view, &mut Vec::new()) {
            Plan::One(request) => request,
            Plan::Scatter(parts, _) => parts.into_iter().next().unwrap(),
            _ => continue,
        };
        match (pieces::cut(&request.command, |_, _| ()), &request.command) {
            (Some(_), Command::Call(call)) if rng.u8(..8) == 0 => {
                let batch = redis::codec::encode_batch([call.clone(), call.clone()].into_iter());
                fit.extend(
                    pieces::cut(&Command::decode(&batch).unwrap(), |_, _| ())
                        .is_some()
                        .then(|| batch.clone()),
                );
            }
            (Some(_), command) => fit.push(command.to_vec()),
            (None, command) => others.extend(command.is_write().then(|| command.to_vec())),
        }
    }
    [fit, others]
}

fn assert_same_state(one: &mut Kv, other: &mut Kv) {
    let [one, other] = [one, other].map(|kv| {
        while kv.status(None).maintenance != snapshot::Maintenance::Done {
            kv.maintain();
        }
        &*kv
    });
    let [items, others] =
        [one, other].map(|kv| AsRef::<Store>::as_ref(kv).range((Unbounded, Unbounded), false));
    assert!(items.eq(others) && one.save_head() == other.save_head());
    assert_eq!(one.status(None).dataset.bytes, other.status(None).dataset.bytes);
}

#[test]
fn no_reply_and_no_state_depends_on_bundles_or_on_the_number_of_workers() {
    let (mut planner, mut rng, mut divided) = (FakeCluster::new(1, Redirect::Proxy), Rng::with_seed(7), 0);
    let [mut single, mut serial, mut parallel] = [(); 3].map(|()| Kv::new(0..redis::SLOT_COUNT));
    let mut expiries = 0;
    for step in 1..120 {
        let drawn = Vec::from_iter(
            (0..3)
                .map(|place| (draw(&mut planner, &mut rng, 30 * step + place), u64::from(3 * step + place))),
        );
        let (packed, bundles): (Vec<_>, Vec<_>) =
            drawn.iter().map(|([fit, _], time_ms)| pack(fit, *time_ms)).unzip();
        let bundles = Arc::from(bundles);
        // A flush is under way in one round, and its items move in the next.
        let image = (step % 8 == 0).then(|| AsMut::<Store>::as_mut(&mut parallel).begin_flush());
        let (answers, done) = round(&mut parallel, &bundles, rng.usize(2..9));
        drop(image);
        let store: &mut Store = parallel.as_mut();
        store.flushed(true);
        while step % 8 == 7 && store.maintain(1 << 20) == Progress::More {}
        divided += done;
        assert!(answers == round(&mut serial, &bundles, 0).0, "step {step}");
        for ((([fit, _], time_ms), packed), answer) in drawn.iter().zip(packed).zip(answers) {
            let (Some(BundleAnswer::Served(replies)), mut commands) =
                (BundleAnswer::decode(&answer), fit.iter())
            else {
                panic!("step {step}")
            };
            single.advance(*time_ms);
            let compare = |_, reply: &[u8]| {
                let command = commands.next().unwrap();
                assert!(reply == apply(&mut single, command), "step {step}: {}", command.escape_ascii());
            };
            packed.unpack(replies, compare).unwrap();
        }
        let range = redis::Position::DEADLINES..redis::Position::END;
        let time = Command::Expire { ms: u64::from(3 * step + 2), range }.to_vec();
        let due = parallel
            .decide(u64::from(3 * step + 2), Matter::Due(Some(&time)))
            .pop()
            .and_then(Decided::into_command);
        if let Some(bytes) = due.filter(|due| Bundle::logged(due).is_some()) {
            let bundles = Arc::from([RoundBundle { bytes, handling: Handling::Apply }]);
            expiries += round(&mut parallel, &bundles, 3).1 + round(&mut serial, &bundles, 0).1;
            apply(&mut single, &time);
            assert_eq!(parallel.len(), single.len(), "step {step}");
        }
        for other in
            drawn.iter().flat_map(|([_, others], _)| others).chain([&Command::Time { ms: 0 }.to_vec()])
        {
            let [first, second, third] = [&mut single, &mut serial, &mut parallel].map(|kv| apply(kv, other));
            assert!(first == second && second == third, "step {step}: {}", other.escape_ascii());
        }
        assert_same_state(&mut serial, &mut parallel);
    }
    assert!(
        divided > 8000 && expiries > 50,
        "the workers have run {divided} commands and {expiries} expiries"
    );
}

/// Decides requests, applies their entries, and returns their replies.
fn decide(kv: &mut Kv, time_ms: u64, requests: &[&[u8]]) -> Vec<Vec<u8>> {
    let (commands, group, term) = (&mut requests.iter().copied(), GroupId(1), raft::Term(1));
    let matter =
        Matter::Commands { commands, are_forwarded: false, may_span: false, group, term, proposed: 0 };
    let decided = kv.decide(time_ms, matter);
    let reply_of = |decided| match decided {
        Decided::Write { command, reply, .. } => (apply(kv, &command), reply).1,
        Decided::Read { query, .. } => apply(kv, &query),
    };
    decided.into_iter().map(reply_of).collect()
}

#[test]
fn a_script_has_the_same_effect_in_a_bundle_as_alone() {
    const TWICE: &str =
        "return {redis.pcall(unpack(ARGV)), redis.pcall(unpack(ARGV)), redis.call('pttl', KEYS[1])}";
    let (mut planner, mut rng) = (FakeCluster::new(1, Redirect::Proxy), Rng::with_seed(9));
    let ([mut single, mut bundled], [mut served, mut returned]) =
        ([(); 2].map(|()| Kv::new(0..redis::SLOT_COUNT)), [0; 2]);
    for step in 1..400 {
        let (time_ms, mut requests) =
            (u64::from(step), draw(&mut planner, &mut rng, 10 * step)[0][..2].to_vec());
        while requests.len() < 6 {
            let words = draw_command(&mut rng, 10 * step, &[STRINGS; 3].join("; "));
            let head = ["eval", TWICE, "1", words.get(1).map_or("none", String::as_str)];
            let args =
                Vec::from_iter(head.into_iter().chain(words.iter().map(String::as_str)).map(str::as_bytes));
            if let Plan::One(request) = plan(&mut planner.session, &args, &planner.view, &mut Vec::new()) {
                requests.insert(rng.usize(..=requests.len()), request.command.to_vec());
            }
        }
        let (packed, bundles): (Vec<_>, Vec<_>) = requests.chunks(3).map(|some| pack(some, time_ms)).unzip();
        let handling = Handling::Decide { are_forwarded: false };
        let bundles = Arc::from_iter(bundles.into_iter().map(|bundle| RoundBundle { handling, ..bundle }));
        run_shares(&mut bundled, &bundles, rng.usize(..4));
        let answers = decide(&mut bundled, time_ms, &[&bundles[0].bytes, &bundles[1].bytes]);
        let alone = |kv: &mut Kv, request: &Vec<u8>| {
            kv.advance(time_ms);
            let is_script = matches!(Command::decode(request), Ok(Command::Run(_)));
            if is_script { decide(kv, time_ms, &[request]).remove(0) } else { apply(kv, request) }
        };
        for ((some, packed), answer) in requests.chunks(3).zip(packed).zip(answers) {
            let mut replies = Vec::new();
            if let Some(BundleAnswer::Served(all)) = BundleAnswer::decode(&answer) {
                packed.unpack(all, |_, reply| replies.push(reply.to_vec())).unwrap();
                served += 1;
            } else {
                replies.extend(some.iter().map(|request| alone(&mut bundled, request)));
                returned += 1;
            }
            for (request, reply) in some.iter().zip(replies) {
                assert!(reply == alone(&mut single, request), "step {step}: {}", request.escape_ascii());
            }
        }
    }
    assert!(served > 200 && returned > 20, "{served} bundles were served, and {returned} returned");
}

#[test]
fn a_damaged_bundle_has_one_effect_on_any_number_of_workers() {
    let (mut planner, mut rng) = (FakeCluster::new(1, Redirect::Proxy), Rng::with_seed(8));
    let [mut serial, mut parallel] = [(); 2].map(|()| Kv::new(0..redis::SLOT_COUNT));
    for step in 1..300 {
        let (_, mut bundle) = pack(&draw(&mut planner, &mut rng, step)[0], 1);
        for within in [100, 200, usize::MAX] {
            let at = rng.usize(9..bundle.bytes.len().min(within));
            bundle.bytes[at] ^= 1 << rng.u8(..8);
        }
        let bundles = Arc::from([bundle]);
        round(&mut serial, &bundles, 0);
        round(&mut parallel, &bundles, 3);
    }
    assert_same_state(&mut serial, &mut parallel);
}

#[test]
fn reads_beyond_the_room_of_a_bundle_are_repeated_unless_a_write_follows() {
    let (mut kv, large) = (Kv::new(0..redis::SLOT_COUNT), vec![b'v'; 10 << 20]);
    let set = |key, value| Command::Set { key, value, condition: Default::default(), get: false }.to_vec();
    apply(&mut kv, &set(b"large", &large));
    let [get_large, get_small] = [b"large", b"small"].map(|key| Command::Get { key }.to_vec());
    let commands = [get_large.clone(), get_large.clone(), set(b"small", b"1"), get_large, get_small];
    let (packed, bundle) = pack(&commands, 1);
    let (answer, mut starts) = (round(&mut kv, &Arc::from([bundle]), 2).0.remove(0), Vec::new());
    let again = packed.unpack(&answer[1..], |_, reply| starts.push(reply[..3].to_vec())).unwrap();
    assert_eq!(starts, [b"$10", b"-ER", b"+OK"]);
    assert!(again.iter().map(|request| &request.bytes).eq(&commands[3..]));
}

#[test]
fn a_transaction_that_writes_and_gives_values_is_left_to_its_leader() {
    for (lines, is_cut) in [
        ("LRANGE q 0 -1;DEL q", false),
        ("GET a;SET a 1", false),
        ("INCR a;EXPIRE a 5;SET b 1", true),
        ("GET a;HGETALL h", true),
    ] {
        let mut planner = FakeCluster::new(1, Redirect::Proxy);
        ["MULTI"].into_iter().chain(lines.split(';')).for_each(|line| drop(planner.line(line)));
        let Plan::Ask(asked, _) = plan(&mut planner.session, &[b"EXEC"], &planner.view, &mut Vec::new())
        else {
            panic!("{lines}")
        };
        assert_eq!(
            pieces::cut(&Command::decode(&asked.bytes).unwrap(), |_, _| ()).is_some(),
            is_cut,
            "{lines}"
        );
    }
}

#[test]
fn a_transaction_tells_of_its_write_although_its_read_has_found_no_room() {
    let mut planner = FakeCluster::new(1, Redirect::Proxy);
    ["MULTI", "INCR a", "STRLEN a"].into_iter().for_each(|line| drop(planner.line(line)));
    let Plan::Ask(asked, _) = plan(&mut planner.session, &[b"EXEC"], &planner.view, &mut Vec::new()) else {
        panic!("EXEC asks its group")
    };
    let mut replies = Vec::new();
    let again = pack(&[asked.bytes], 1)
        .0
        .unpack(b"\x04\0\0\0:1\r\n\0\0\0\0", |_, reply| replies.extend_from_slice(reply));
    assert!(
        again.unwrap().is_empty() && replies.starts_with(b"*2\r\n:1\r\n-ERR too many"),
        "{}",
        replies.escape_ascii()
    );
}
