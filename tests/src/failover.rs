//! What the clients of the other nodes see when a real leader goes: how long they wait, and whether each write counts once.
//!
//! Each connection counts under a key of its own with INCR, so every reply is known in advance.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use testkit::client::{Client, Value};
use testkit::poll;
use testkit::process::Cluster;

/// The cluster serves again within this, or the round fails.
const PATIENCE: Duration = Duration::from_secs(60);

/// What befalls the node that leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Event {
    /// `kill -9`.
    Kill,
    /// SIGTERM.
    Stop,
    /// `RINGRAFT TRANSFER`.
    Move,
}

/// The clients. They are spread over the nodes that do not lead group 1.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The number of connections.
    pub connections: usize,
    /// The commands that each sends at a time.
    pub pipeline: usize,
    /// The least time for which they run before the event.
    pub warm_up: Duration,
}

/// What the clients saw in one round.
#[derive(Debug, Default)]
pub struct Seen {
    /// The longest wait for the replies to one write of a socket, from the event on.
    pub longest_wait: Duration,
    /// The commands that got their right reply.
    pub counted: u64,
    /// Errors, and replies that show a lost or doubled write. Each ends its connection.
    pub faults: Vec<String>,
}

/// What the clients of a round share.
#[derive(Default)]
struct Round {
    has_begun: AtomicBool,
    is_over: AtomicBool,
}

/// Brings `event` upon the leader of group 1 under `load`, and starts that node again.
///
/// # Errors
/// A sentence, when the cluster does not serve or a node does not start.
pub fn round(cluster: &mut Cluster, event: Event, load: Load) -> Result<Seen, String> {
    cluster.wait_caught_up(PATIENCE)?;
    let leader =
        poll::until_some(Instant::now() + PATIENCE, || leader(cluster)).ok_or("group 1 has no leader")?;
    let others: Vec<u16> = cluster.ids().filter(|id| *id != leader).collect();
    let clients = others
        .iter()
        .cycle()
        .take(load.connections)
        .map(|id| Client::connect(cluster.address(*id), PATIENCE));
    let clients: Vec<Client> = clients.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
    let (round, steps) = (&Round::default(), &clients.iter().map(|_| AtomicU64::new(0)).collect::<Vec<_>>());
    let all_go_on = || {
        let before: Vec<u64> = steps.iter().map(|steps| steps.load(Ordering::Relaxed)).collect();
        let has_gone_on =
            |(steps, before): (&AtomicU64, &u64)| steps.load(Ordering::Relaxed) >= before.saturating_add(2);
        poll::until(Instant::now() + PATIENCE, || steps.iter().zip(&before).all(has_gone_on))
    };
    let (seen, result) = std::thread::scope(|scope| {
        let spawn = |(number, client)| {
            scope.spawn(move || count(client, number, load.pipeline, round, &steps[number]))
        };
        let threads: Vec<_> = clients.into_iter().enumerate().map(spawn).collect();
        poll::fault_phase(load.warm_up);
        all_go_on();
        round.has_begun.store(true, Ordering::Relaxed);
        let result = bring(cluster, event, leader, others[0]);
        let result = result
            .and_then(|()| all_go_on().then_some(()).ok_or_else(|| "the clients are not served".into()));
        round.is_over.store(true, Ordering::Relaxed);
        let mut all = Seen::default();
        for seen in threads.into_iter().map(|thread| thread.join().expect("a client does not panic")) {
            (all.longest_wait, all.counted) =
                (all.longest_wait.max(seen.longest_wait), all.counted + seen.counted);
            all.faults.extend(seen.faults);
        }
        (all, result)
    });
    result?;
    if event != Event::Move {
        cluster.start_node(leader)?;
    }
    Ok(seen)
}

fn leader(cluster: &Cluster) -> Option<u16> {
    let status = cluster.status(cluster.ids().next()?).ok()?;
    u16::try_from(status.groups.iter().find(|group| group.group == 1)?.leader?).ok()
}

fn bring(cluster: &mut Cluster, event: Event, from: u16, to: u16) -> Result<(), String> {
    match event {
        Event::Kill => cluster.kill(from),
        Event::Stop => drop(cluster.stop(from)?),
        Event::Move => {
            cluster.command(&format!("RINGRAFT TRANSFER 1 {to}"), PATIENCE)?;
            poll::until(Instant::now() + PATIENCE, || leader(cluster) == Some(to));
        }
    }
    Ok(())
}

/// Counts on one connection until the round is over. `steps` rises with each pipeline, and is at its maximum after a fault.
fn count(mut client: Client, number: usize, pipeline: usize, round: &Round, steps: &AtomicU64) -> Seen {
    let (key, mut seen) = (format!("counter:{number}"), Seen::default());
    let commands = vec![vec![&b"INCR"[..], key.as_bytes()]; pipeline];
    let mut next = client.call(&[b"DEL", key.as_bytes()]).map(|_| 1);
    while !round.is_over.load(Ordering::Relaxed) {
        let sent = Instant::now();
        let replies = next.and_then(|first| Ok((first, client.pipeline(&commands)?)));
        if round.has_begun.load(Ordering::Relaxed) {
            seen.longest_wait = seen.longest_wait.max(sent.elapsed());
        }
        match replies {
            Ok((first, replies))
                if replies.iter().cloned().eq((first..).map(Value::Integer).take(pipeline)) =>
            {
                (next, seen.counted) =
                    (Ok(first + pipeline.cast_signed() as i64), seen.counted + pipeline as u64);
                steps.fetch_add(1, Ordering::Relaxed);
            }
            wrong => {
                seen.faults.push(format!("{key}, the next count and the replies: {wrong:?}"));
                steps.store(u64::MAX, Ordering::Relaxed);
                break;
            }
        }
    }
    seen
}
