//! `ringraft member` and `ringraft transfer`: the members of a cluster, and the leaders of its groups.

use crate::arguments::added::Added;
use crate::arguments::settings::{Address, Member};
use crate::cluster::hindrances::{check_removal, waits_for};
use crate::cluster::status::{self, MemberStatus};
use clap::{Args, Subcommand};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tool::connection::client::{Client, ClientError};
use tool::connection::resp::Reply;
use tool::terminal::exit::{Exit, ExitContext, Failure};
use tool::terminal::{output, quantity};

/// A node answers within its own deadline of 2 s, or not at all.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How often `--wait` and `transfer` look.
const ASK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a command that found no leader is retried: a few elections.
const RETRY_FOR: Duration = Duration::from_secs(10);

/// Flags of `ringraft member`.
#[derive(Debug, Clone, Args)]
pub struct MemberArgs {
    /// What to do.
    #[command(subcommand)]
    pub action: Action,
}

/// What can be done about members.
#[derive(Debug, Clone, Subcommand)]
pub enum Action {
    /// Add a node: it gets its share of the replicas, or all data while the cluster has no more nodes than replicas
    Add {
        /// Its id and where its shard 0 listens for peers
        #[arg(value_name = "NODE=HOST:PORT")]
        member: Member,
        /// Wait until it is an active member; exit code 4 if that takes longer
        #[arg(long, value_name = "TIME", value_parser = quantity::parse_duration)]
        wait: Option<Duration>,
        /// The nodes to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Remove a node, also one that is dead or lost its disk. Its replicas go to other nodes first
    Remove {
        /// Its id
        node: u16,
        /// Wait until it is gone; exit code 4 if that takes longer
        #[arg(long, value_name = "TIME", value_parser = quantity::parse_duration)]
        wait: Option<Duration>,
        /// The nodes to ask.
        #[command(flatten)]
        target: Target,
    },
    /// List the nodes
    #[command(alias = "list")]
    Ls {
        /// Print JSON
        #[arg(long)]
        json: bool,
        /// The nodes to ask.
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Default, Args)]
pub(crate) struct RemovalArgs {
    /// Remove a node that answers, although another node with the same data does not
    #[arg(long)]
    force: bool,
    /// Cancel its removal, if that has not ended: the node gets its replicas back
    #[arg(long, conflicts_with = "force")]
    cancel: bool,
}

/// Flags of `ringraft transfer`.
#[derive(Debug, Clone, Args)]
pub struct TransferArgs {
    /// The group; group 0 holds the members and the users
    #[arg(long)]
    pub group: u32,
    /// The node that is to lead it
    #[arg(long, value_name = "NODE")]
    pub to: u16,
    /// The nodes to ask.
    #[command(flatten)]
    pub target: Target,
}

/// The nodes to ask. Any node finds the leader.
#[derive(Debug, Clone, Args)]
pub struct Target {
    /// Client addresses of some nodes; the first that answers is used
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = "127.0.0.1:6101")]
    #[arg(value_parser = Address::of_target)]
    pub target: Vec<Address>,
}

impl Target {
    pub(crate) fn resolve(&self) -> Result<Vec<SocketAddr>, Failure> {
        self.target.iter().map(|target| target.resolve().exit(Exit::Unavailable)).collect()
    }
}

impl Added for RemovalArgs {
    fn add_to(member: clap::Command) -> clap::Command {
        member.mut_subcommand("remove", RemovalArgs::augment_args)
    }

    fn read(flags: &clap::ArgMatches) -> Result<Self, clap::Error> {
        flags
            .subcommand_matches("remove")
            .map_or(Ok(RemovalArgs::default()), clap::FromArgMatches::from_arg_matches)
    }
}

/// Runs `ringraft member`.
///
/// # Errors
/// [`Exit::Unavailable`]: no node answered, or there is no leader. [`Exit::Timeout`]: `--wait` ran out; the change goes
/// on. [`Exit::Failed`]: the cluster refused, and says why.
pub fn run(args: &MemberArgs) -> Result<(), Failure> {
    run_with(args, &RemovalArgs { force: true, cancel: false })
}

pub(crate) fn run_with(args: &MemberArgs, removal: &RemovalArgs) -> Result<(), Failure> {
    match &args.action {
        Action::Add { member, wait, target } => {
            let targets = target.resolve()?;
            let address =
                member.address.resolve().map_err(|error| Failure::usage(format!("{member}: {error}")))?;
            let asked = format!("{}={address}", member.node);
            command(&targets, &[b"RINGRAFT", b"MEMBER", b"ADD", asked.as_bytes()])?;
            let state = wait_for(&targets, *wait, member.node, |state| state == Some("active"))?;
            output::print(format!("node {}: {}", member.node, state.as_deref().unwrap_or("added")))
        }
        Action::Remove { node, wait, target } if removal.cancel => {
            let targets = target.resolve()?;
            command(&targets, &[b"RINGRAFT", b"MEMBER", b"KEEP", node.to_string().as_bytes()])?;
            wait_for(&targets, *wait, *node, |state| state == Some("active"))?;
            output::print(format!("node {node}: stays"))
        }
        Action::Remove { node, wait, target } => {
            let mut targets = target.resolve()?;
            // A login may have the right to remove a node, and not to see the status.
            if let Ok(status) = status::fetch(&targets) {
                check_removal(&targets, &status, *node, removal.force)?;
                if status.node == *node {
                    targets = super::leaders::with_other_nodes(&targets)?; // it cannot tell of its own end
                }
            }
            command(&targets, &[b"RINGRAFT", b"MEMBER", b"REMOVE", node.to_string().as_bytes()])?;
            let state = wait_for(&targets, *wait, *node, |state| state.is_none())?;
            output::print(format!("node {node}: {}", state.as_deref().unwrap_or("removed")))
        }
        Action::Ls { json, target } => {
            let members = list(&target.resolve()?)?;
            if !json && members.iter().any(|member| member.state != "active") {
                eprintln!("ringraft: a change is under way{}", waits_for(&target.resolve()?));
            }
            if *json { output::print_json(&members) } else { output::print(table(&members)) }
        }
    }
}

/// Flags of `ringraft skip`.
#[derive(Debug, Clone, Args)]
pub struct SkipArgs {
    /// The group
    #[arg(long)]
    pub group: u32,
    /// The index of the entry, as `ringraft status` shows it before the @
    #[arg(long)]
    pub entry: u64,
    /// The nodes to ask.
    #[command(flatten)]
    pub target: Target,
}

/// Runs `ringraft skip`.
///
/// # Errors
/// [`Exit::Unavailable`]: no node answered, or there is no leader. [`Exit::Failed`]: a node may have applied the entry.
pub fn run_skip(args: &SkipArgs) -> Result<(), Failure> {
    let SkipArgs { group, entry, target } = args;
    let words = [group.to_string(), entry.to_string()];
    command(&target.resolve()?, &[b"RINGRAFT", b"SKIP", words[0].as_bytes(), words[1].as_bytes()])?;
    output::print(format!(
        "group {group} steps over entry {entry}, whose command is lost: restart each node on which the group has stopped"
    ))
}

/// Runs `ringraft transfer`: asks for it, and waits until it is done.
///
/// # Errors
/// [`Exit::Unavailable`]: no node answered, or the group has no leader. [`Exit::Timeout`]: the transfer began, and
/// another node still leads. [`Exit::Failed`]: the group refused.
pub fn run_transfer(args: &TransferArgs) -> Result<(), Failure> {
    transfer(&args.target.resolve()?, args.group, args.to)?;
    output::print(format!("group {}: led by node {}", args.group, args.to))
}

/// Makes node `to` the leader of `group`, without printing anything.
///
/// # Errors
/// As [`run_transfer`].
pub(crate) fn transfer(targets: &[SocketAddr], group: u32, to: u16) -> Result<(), Failure> {
    let deadline = Instant::now() + RETRY_FOR;
    loop {
        let words = [group.to_string(), to.to_string()];
        command(targets, &[b"RINGRAFT", b"TRANSFER", words[0].as_bytes(), words[1].as_bytes()])?;
        let again = Instant::now() + Duration::from_secs(2);
        while Instant::now() < again {
            let status = status::fetch(targets)?;
            let of_group = status.groups.iter().find(|known| known.id == group);
            if of_group.and_then(|group| group.leader) == Some(to) {
                return Ok(());
            }
            std::thread::sleep(ASK_INTERVAL);
        }
        if Instant::now() >= deadline {
            return Err(Failure::timeout(format!(
                "node {to} does not lead group {group} yet: it may be down or catching up, and the leader waits a minute for that; `ringraft status` shows it"
            )));
        }
    }
}

/// Repeats a command until a node accepts or refuses it. All admin commands are safe to repeat.
pub(crate) fn command(targets: &[SocketAddr], words: &[&[u8]]) -> Result<(), Failure> {
    repeated(|| {
        ask_any(targets, words, |reply| match reply {
            Reply::Simple(b"OK") => Ok(()),
            other => Err(format!("OK was expected, not {other:?}")),
        })
    })
}

/// Asks again for some time while the cluster is unavailable.
pub(super) fn repeated<T>(ask: impl Fn() -> Result<T, Failure>) -> Result<T, Failure> {
    let deadline = Instant::now() + RETRY_FOR;
    loop {
        match ask() {
            Err(failure) if failure.exit == Exit::Unavailable && Instant::now() < deadline => {
                std::thread::sleep(ASK_INTERVAL);
            }
            other => return other,
        }
    }
}

fn list(targets: &[SocketAddr]) -> Result<Vec<MemberStatus>, Failure> {
    ask_any(targets, &[b"RINGRAFT", b"MEMBER", b"LIST"], |reply| match reply {
        Reply::Bulk(json) => serde_json::from_slice(json).map_err(|error| format!("an odd list: {error}")),
        other => Err(format!("a list was expected, not {other:?}")),
    })
}

/// Asks the targets in turn, and returns the first answer.
pub(crate) fn ask_any<T>(
    targets: &[SocketAddr],
    words: &[&[u8]],
    read: impl Fn(Reply<'_>) -> Result<T, String>,
) -> Result<T, Failure> {
    let mut reasons = Vec::new();
    for target in targets {
        let answer = Client::connect(*target, ANSWER_TIMEOUT).and_then(|mut client| client.ask(words, &read));
        match answer {
            Ok(answer) => return Ok(answer),
            Err(ClientError::Refused(text)) if passes(&text) => reasons.push(format!("{target}: {text}")),
            Err(error @ ClientError::Link { .. }) => reasons.push(error.to_string()),
            Err(error) => return Err(Failure::failed(error)),
        }
    }
    Err(Failure::unavailable(reasons.join("; ")))
}

/// Whether a refusal is transient.
pub(super) fn passes(text: &str) -> bool {
    ["LOADING", "CLUSTERDOWN", "TIMEOUT", "TRYAGAIN", "NOSPACE"].iter().any(|word| text.starts_with(word))
}

/// Waits up to `wait` until `is_done` accepts the state of `node`, and returns that state.
fn wait_for(
    targets: &[SocketAddr],
    wait: Option<Duration>,
    node: u16,
    is_done: impl Fn(Option<&str>) -> bool,
) -> Result<Option<String>, Failure> {
    let deadline = Instant::now() + wait.unwrap_or_default();
    let state_of = || -> Result<Option<String>, Failure> {
        let members = list(targets)?;
        Ok(members.into_iter().find(|member| member.id == node).map(|member| member.state))
    };
    let mut told = None;
    loop {
        let state = state_of();
        if wait.is_some() && matches!(&state, Ok(Some(state)) if state == "leaving") {
            tell_holding(targets, node, &mut told);
        }
        match (state, wait) {
            (Ok(state), _) if is_done(state.as_deref()) => return Ok(state),
            (Ok(state), None) => return Ok(state),
            (Ok(state), Some(wait)) if Instant::now() >= deadline => {
                let state = state.unwrap_or_else(|| "not a member".to_owned());
                let progress = progress(targets) + &waits_for(targets);
                return Err(Failure::timeout(format!("node {node} is {state} after {wait:?}{progress}")));
            }
            (Err(failure), _) if failure.exit != Exit::Unavailable || Instant::now() >= deadline => {
                return Err(failure);
            }
            _ => std::thread::sleep(ASK_INTERVAL),
        }
    }
}

/// Says what a node that leaves still holds, whenever the number of its replicas is not the one that was `told`.
fn tell_holding(targets: &[SocketAddr], node: u16, told: &mut Option<u32>) {
    let Ok(Some(placing)) = status::placing(targets) else { return };
    let holding = placing.nodes.iter().find(|holding| holding.node == node && !placing.moves.is_empty());
    if let Some(holding) = holding.filter(|holding| told.replace(holding.replicas) != Some(holding.replicas))
    {
        eprintln!("ringraft: {holding}");
    }
}

fn progress(targets: &[SocketAddr]) -> String {
    match status::fetch(targets) {
        Ok(status) => format!(" ({} of {} groups are done)", status.groups_settled, status.groups.len()),
        Err(_) => String::new(),
    }
}

fn table(members: &[MemberStatus]) -> comfy_table::Table {
    let mut table = output::table(&["node", "state", "peer", "client", "shards", "incarnation"]);
    for member in members {
        table.add_row([
            &member.id.to_string(),
            &member.state,
            &member.peer,
            member.client.as_deref().unwrap_or("-"),
            &member.shards.to_string(),
            &member.incarnation,
        ]);
    }
    table
}
