//! A service over its years: versions, clients, backups, and the programs of the guide.

mod backend;
mod clients;
mod fourth_release;
mod growing;
mod guide;
mod long_work;
mod operations;
mod relay;
mod revisions;
mod spread;
mod third_release;
mod timers;
mod versions;

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use ringraft::{
    Builder, Engine, Entry, GroupId, LocalCluster, Machine, NotYet, Older, Ordered, Table, Tx, View,
};
use serde::{Deserialize, Serialize};

const PATIENCE: Duration = Duration::from_secs(60);
const BALANCE: Table<(), i64> = Table::new("balance");

/// Version `V` of a balance. From version 2 on a withdrawal costs a fee; the field is a further fee, of one node alone.
#[derive(Default)]
struct Account<const V: u32>(i64);

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Command {
    Charge,
    Deposit { amount: i64 },
    Withdraw { amount: i64 },
    Panic,
}

#[derive(Deserialize)]
#[serde(tag = "type")]
enum FirstCommand {
    Deposit { amount: i64 },
    Withdraw { amount: i64 },
}

impl From<FirstCommand> for Command {
    fn from(command: FirstCommand) -> Command {
        match command {
            FirstCommand::Deposit { amount } => Command::Deposit { amount },
            FirstCommand::Withdraw { amount } => Command::Withdraw { amount },
        }
    }
}

impl<const V: u32> Machine for Account<V> {
    const NAME: &'static str = "account";
    const VERSION: u32 = V;
    type Command = Command;
    /// The balance, and the entry's index.
    type Reply = (i64, u64);
    type Query = ();
    type Answer = i64;

    fn older(version: u32) -> Option<Older<Command>> {
        (version + 1 == V).then(if V == 2 { Older::of::<FirstCommand> } else { Older::of::<Command> })
    }

    fn apply(&self, entry: &Entry, command: Command, tx: &mut Tx<'_>) -> Result<(i64, u64), NotYet> {
        let change = match command {
            Command::Charge => -1,
            Command::Deposit { amount } => amount,
            Command::Withdraw { amount } => -amount - self.0 - i64::from(tx.version() >= 2),
            Command::Panic => panic!("as told"),
        };
        let balance = BALANCE.get(tx, &())?.unwrap_or(0) + change;
        BALANCE.put(tx, &(), &balance);
        Ok((balance, entry.id.index.0))
    }

    fn query(&self, (): (), view: &View<'_>) -> Result<i64, NotYet> {
        Ok(BALANCE.get(view, &())?.unwrap_or(0))
    }
}

fn account<const V: u32>(_: GroupId) -> Ordered<Account<V>> {
    Account(0).into()
}

fn send(engine: &Engine, command: &Command) -> (i64, u64) {
    engine.handle::<Account<1>>().unwrap().propose_blocking(command).unwrap()
}

fn balance(engine: &Engine) -> i64 {
    engine.handle::<Account<1>>().unwrap().query_blocking(&()).unwrap()
}

/// Three nodes of version 1 with a balance of 70.
fn three_with_70(settings: impl Fn(Builder) -> Builder) -> LocalCluster {
    let cluster = LocalCluster::new(3, |node| settings(node.deadline(PATIENCE)), account::<1>).unwrap();
    send(cluster.node(1), &Command::Deposit { amount: 100 });
    assert_eq!(send(cluster.node(2), &Command::Withdraw { amount: 30 }).0, 70);
    ready(cluster.node(3));
    cluster
}

fn addresses<const N: usize>() -> [SocketAddr; N] {
    [(); N].map(|()| ([127, 0, 0, 1], testkit::process::free_ports(2)).into())
}

fn node(id: u16, dir: &Path, peers: &[SocketAddr]) -> Builder {
    let builder = Engine::embedded(id, dir.join(format!("node-{id}"))).deadline(PATIENCE);
    (1..).zip(peers).fold(builder, |builder, (peer, address)| builder.peer(peer, *address))
}

#[track_caller]
fn ready(engine: &Engine) -> &Engine {
    engine.ready_blocking(PATIENCE).unwrap();
    engine
}

#[track_caller]
fn until(holds: impl FnMut() -> bool) {
    assert!(testkit::poll::until(Instant::now() + PATIENCE, holds));
}

fn make_leader(engine: &Engine) -> &Engine {
    until(|| {
        engine.transfer_leader_blocking(GroupId(1), engine.node().0).is_ok()
            && engine.leader(GroupId(1)) == Some(engine.node())
    });
    engine
}

fn checkpoint(engine: &Engine, index: u64) {
    until(|| {
        engine.take_snapshots();
        engine.status().groups[1].snapshot.0 >= index
    });
}

/// Runs a tool in `dir`, and returns its output or its error.
#[cfg(feature = "cli")]
fn tool(dir: &Path, line: &str) -> Result<String, String> {
    let mut tool = std::process::Command::new(env!("CARGO_BIN_EXE_ringraft"));
    let output =
        tool.args(line.split(' ')).env("RINGRAFT_PASSWORD", "a password").current_dir(dir).output().unwrap();
    let [said, error] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    if output.status.success() { Ok(said + &error) } else { Err(error) }
}

#[track_caller]
fn assert_says<T: std::fmt::Debug>(result: Result<T, impl ToString>, words: &str) {
    let said = result.map_err(|error| error.to_string()).unwrap_err();
    assert!(said.contains(words), "{said:?} lacks {words:?}");
}
