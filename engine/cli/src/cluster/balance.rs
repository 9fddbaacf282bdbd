//! `ringraft balance`, and what other tools ask of the balancer.

use std::net::SocketAddr;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use clap::{Parser, Subcommand};
use serde::{Deserialize, Serialize};
use tool::connection::resp::Reply;
use tool::terminal::exit::Failure;
use tool::terminal::output;

use super::member::{Target, ask_any, command, repeated};
use super::status::{self, SlotMove};

/// How often a hold is renewed. The balancer keeps one for 10 s.
const HOLD_INTERVAL: Duration = Duration::from_secs(2);
/// The status watches the nodes' commands for this long.
const SAMPLE_TIME: Duration = Duration::from_millis(300);

/// Let groups split and merge by themselves, and show what is uneven
#[derive(Debug, Parser)]
#[command(name = "balance")]
pub(crate) struct BalanceArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Split busy and large groups, and merge small ones; splits that were undone are allowed again
    On(Target),
    /// Begin no further split or merge, and move replicas only where a group needs that
    Off(Target),
    /// Set the number of copies of each group. A cluster with more nodes than that spreads them over its nodes
    Replicas {
        /// The number of copies
        #[arg(value_parser = clap::value_parser!(u8).range(3..=7))]
        count: u8,
        #[command(flatten)]
        target: Target,
    },
    /// Show the load of each shard, what is uneven, what is under way, and what waits for what
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        target: Target,
    },
}

/// The answer to `RINGRAFT BALANCE STATUS`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BalanceStatus {
    pub(crate) on: bool,
    why_off: Option<String>,
    /// A larger group is split.
    pub(crate) group_bytes_max: u64,
    waits_for: Option<String>,
    findings: Vec<FindingStatus>,
    shards: Vec<ShardLoad>,
    /// The command line adds it from the node's status.
    #[serde(default, rename = "move")]
    slot_move: Option<SlotMove>,
    /// The same for what the nodes' metrics say about their cores.
    #[serde(default)]
    cores: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct FindingStatus {
    text: String,
    /// `None`: no move follows from it.
    due_in_seconds: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
struct ShardLoad {
    node: u16,
    shard: u16,
    busy_percent: u16,
    room_percent: u16,
    groups: Vec<u32>,
    mib: u64,
}

/// Runs `ringraft balance`.
pub(crate) fn run(args: &BalanceArgs) -> Result<(), Failure> {
    let targets = match &args.action {
        Action::Replicas { target, .. } => target.resolve()?,
        Action::On(target) | Action::Off(target) | Action::Status { target, .. } => {
            super::group::open(target)?.0
        }
    };
    let turn = |word: &str| {
        command(&targets, &[b"RINGRAFT", b"BALANCE", word.as_bytes()])
            .and_then(|()| output::print(format!("balance is {word}")))
    };
    match args.action {
        Action::On(_) => turn("on"),
        Action::Off(_) => turn("off"),
        Action::Replicas { count, .. } => {
            command(&targets, &[b"RINGRAFT", b"MEMBER", b"REPLICAS", count.to_string().as_bytes()])?;
            output::print(format!("each group gets {count} replicas: `ringraft status` shows the moves"))
        }
        Action::Status { json, .. } => {
            let sample = super::cores::Sample::of_cluster(&targets);
            std::thread::sleep(SAMPLE_TIME);
            let balance = BalanceStatus {
                cores: sample.since(),
                slot_move: status::layout(&targets)?.table.slot_move,
                ..fetch(&targets)?
            };
            if json { output::print_json(&balance) } else { output::print(shown(&balance)) }
        }
    }
}

/// Asks the leader of group 0.
pub(crate) fn fetch(targets: &[SocketAddr]) -> Result<BalanceStatus, Failure> {
    repeated(|| {
        ask_any(targets, &[b"RINGRAFT", b"BALANCE", b"STATUS"], |reply| match reply {
            Reply::Bulk(json) => {
                serde_json::from_slice(json).map_err(|error| format!("an odd status: {error}"))
            }
            other => Err(format!("a status was expected, not {other:?}")),
        })
    })
}

fn shown(balance: &BalanceStatus) -> String {
    let mut table = output::table(&["node", "shard", "busy", "room on its core", "groups", "MiB"]);
    for ShardLoad { node, shard, busy_percent, room_percent, groups, mib } in &balance.shards {
        let groups = if groups.is_empty() {
            "-".to_owned()
        } else {
            Vec::from_iter(groups.iter().map(u32::to_string)).join(",")
        };
        table.add_row([
            node.to_string(),
            shard.to_string(),
            format!("{busy_percent} %"),
            format!("{room_percent} %"),
            groups,
            mib.to_string(),
        ]);
    }
    let mut lines = vec![
        balance
            .why_off
            .as_ref()
            .map_or("balance is on".to_owned(), |why| format!("balance is off and only advises: {why}")),
    ];
    lines.extend((!balance.shards.is_empty()).then(|| table.to_string()));
    lines.extend(balance.cores.iter().cloned());
    lines.extend(balance.slot_move.map(|slot_move| slot_move.to_string()));
    lines.extend(balance.waits_for.iter().map(|what| format!("the balancer waits for {what}")));
    lines.extend(balance.findings.iter().map(
        |FindingStatus { text, due_in_seconds }| match due_in_seconds {
            Some(seconds) => format!("{text}; that begins in {seconds} s if it still holds"),
            None => text.clone(),
        },
    ));
    lines.extend(
        (balance.findings.is_empty() && balance.waits_for.is_none() && !balance.shards.is_empty())
            .then(|| "nothing is uneven".to_owned()),
    );
    lines.join("\n")
}

/// Keeps the balancer from beginning a move until it is dropped.
pub(crate) struct Hold {
    _stop: mpsc::Sender<()>,
}

impl Hold {
    /// Takes the hold, and renews it on a thread. A cluster that refuses it has no balancer, or the tool notices its moves.
    pub(crate) fn take(targets: &[SocketAddr]) -> Hold {
        let (targets, (stop, stopped)) = (targets.to_vec(), mpsc::channel());
        let renew = move || drop(ask_any(&targets, &[b"RINGRAFT", b"BALANCE", b"HOLD"], |_| Ok(())));
        renew();
        std::thread::spawn(move || {
            while stopped.recv_timeout(HOLD_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                renew();
            }
        });
        Hold { _stop: stop }
    }
}
