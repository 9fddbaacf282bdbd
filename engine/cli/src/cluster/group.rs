//! `ringraft group`: lists, splits, merges and moves the groups of a running cluster.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use clap::{Parser, Subcommand};
use net::slot::SLOT_COUNT;
use node::members::key_of_text;
use tool::terminal::exit::{Exit, Failure};
use tool::terminal::{output, quantity};

use super::hindrances::waits_for;
use super::leaders::with_other_nodes;
use super::member::{Target, command, repeated};
use super::status::{self, GroupStatus, Layout};

/// How often `--wait` looks.
const ASK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node may take to learn of a change that group 0 has taken.
const LEARNED_WITHIN: Duration = Duration::from_secs(10);

const GIVEN_UP: &str = "the move was cancelled or undone. If nobody has asked for that, it was given up: deadlines of hash fields do not move between groups whose times differ, \
    as they can after the clocks were set back";

const NO_BOUNDARY: &str =
    "the move was cancelled or undone. If nobody has asked for that, the range has too few keys to split";

/// List, split, merge and move the groups of a running cluster
#[derive(Debug, Parser)]
#[command(name = "group")]
pub(crate) struct GroupArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the groups in the order of their slots or keys, and the move that is under way
    #[command(alias = "list")]
    Ls {
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Give the upper slots of a group, or the upper keys of a range of a map, to a new group, in the background
    Split {
        /// The group. A map finds it by `--at`
        #[arg(required_unless_present = "at")]
        group: Option<u32>,
        /// The first slot of the new group, or in a growing map its first key, with \xNN for any byte [default: the middle of the range]
        #[arg(long, value_name = "SLOT|KEY")]
        at: Option<String>,
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Give all slots or keys of a group to its neighbour, in the background, and remove the group. Of two ranges of a map the upper one goes
    Merge {
        /// The group that goes
        group: u32,
        /// The group whose slots or keys come just before or after
        into: u32,
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Move a replica of a group to another node, in the background. The balancer moves others if that makes the nodes uneven
    Move {
        /// The group
        group: u32,
        /// The node that has the replica
        from: u16,
        /// The node that gets it
        to: u16,
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Cancel the split, merge or move of a group. Slots that have moved stay where they are, and the balancer may begin again
    Cancel {
        /// The group
        group: u32,
        #[command(flatten)]
        waiting: Waiting,
    },
}

#[derive(Debug, clap::Args)]
struct Waiting {
    /// Wait until the move has ended; exit code 4 if that takes longer
    #[arg(long, value_name = "TIME", value_parser = quantity::parse_duration)]
    wait: Option<Duration>,
    #[command(flatten)]
    target: Target,
}

/// Runs `ringraft group`.
pub(crate) fn run(args: &GroupArgs) -> Result<(), Failure> {
    match &args.action {
        Action::Ls { json, target } => {
            let layout = status::layout(&target.resolve()?)?;
            let reasons = if layout.table.slot_move.is_some() && !json {
                waits_for(&target.resolve()?)
            } else {
                String::new()
            };
            if *json { output::print_json(&layout) } else { output::print(listed(&layout) + &reasons) }
        }
        Action::Split { group, at, waiting } => {
            let (targets, layout) = open(&waiting.target)?;
            let targets = with_other_nodes(&targets)?;
            match at.as_deref() {
                Some(key) if layout.table.last_range.is_some() => {
                    split_at_key((&targets, &layout), *group, key, waiting)
                }
                slot => split_at_slot((&targets, &layout), *group, slot, waiting),
            }
        }
        Action::Cancel { group, waiting } => cancel(*group, waiting),
        Action::Move { group, from, to, waiting } => move_replica(*group, [*from, *to], waiting),
        Action::Merge { group, into, waiting } => {
            let (targets, layout) = open(&waiting.target)?;
            let targets = with_other_nodes(&targets)?;
            let [from, into] = [find(&layout, *group)?.id, find(&layout, *into)?.id];
            let words = [from, into].map(|id| id.to_string());
            command(&targets, &[b"RINGRAFT", b"GROUP", b"MERGE", words[0].as_bytes(), words[1].as_bytes()])?;
            // Of two ranges of a map the upper one goes.
            let upper = layout.groups.iter().rev().map(|own| own.id).find(|id| [from, into].contains(id));
            let goes = layout.table.last_range.and(upper).unwrap_or(from);
            follow(&targets, waiting.wait, (goes, layout.table.version), |layout| find(layout, goes).is_err())
        }
    }
}

/// The nodes to ask, and their groups.
type Cluster<'c> = (&'c [SocketAddr], &'c Layout);

fn split_at_slot(
    (targets, layout): Cluster<'_>,
    group: Option<u32>,
    at: Option<&str>,
    waiting: &Waiting,
) -> Result<(), Failure> {
    let group = group
        .ok_or_else(|| Failure::usage("name the group to split: `ringraft group ls` shows the groups"))?;
    let slot = |text: &str| {
        text.parse()
            .map_err(|_| Failure::usage(format!("--at is a slot from 1 to {}, not {text:?}", SLOT_COUNT - 1)))
    };
    let at = first_new_slot(find(layout, group)?, at.map(slot).transpose()?)?;
    command(targets, &[b"RINGRAFT", b"GROUP", b"SPLIT", at.to_string().as_bytes()])?;
    // The slots of a map's ranges can be given out anew.
    follow(targets, waiting.wait, (group, layout.table.version), |now| match layout.table.last_range {
        Some(_) => owners(now) > owners(layout),
        None => now.has_boundary(at),
    })
}

fn split_at_key(
    (targets, layout): Cluster<'_>,
    group: Option<u32>,
    text: &str,
    waiting: &Waiting,
) -> Result<(), Failure> {
    let key = key_of_text(text)
        .ok_or_else(|| Failure::usage(r"a backslash in a key begins \xNN, or is doubled"))?;
    let owner =
        layout.first_keys.keys().filter(|(first, _)| *first < key).max().map_or(1, |(_, group)| group);
    if group.is_some_and(|group| group != owner) {
        return Err(Failure::usage(format!("that key lies in the range of group {owner}")));
    }
    command(targets, &[b"RINGRAFT", b"GROUP", b"SPLIT", b"KEY", &key])?;
    follow(targets, waiting.wait, (owner, layout.table.version), |now| {
        now.first_keys.keys().any(|(first, _)| first == key)
    })
}

fn move_replica(group: u32, [from, to]: [u16; 2], waiting: &Waiting) -> Result<(), Failure> {
    let (targets, words) =
        (waiting.target.resolve()?, [group, from.into(), to.into()].map(|number| number.to_string()));
    let status = status::fetch(&targets)?;
    if status.members.iter().all(|member| member.id != to) {
        return Err(Failure::usage(format!("node {to} is no member of the cluster")));
    }
    let known = status.groups.into_iter().find(|known| known.id == group);
    if let Some(known) =
        known.filter(|known| !known.config.voters.contains(&from) || known.config.voters.contains(&to))
    {
        return Err(Failure::usage(format!(
            "a replica moves from a voter to a node without a replica, and the voters of group {group} are {}",
            status::members(&known)
        )));
    }
    command(
        &targets,
        &[b"RINGRAFT", b"MEMBER", b"MOVE", words[0].as_bytes(), words[1].as_bytes(), words[2].as_bytes()],
    )?;
    let Some(deadline) = waiting.wait.map(|wait| Instant::now() + wait) else {
        return output::print(format!("group {group} moves a replica from node {from} to node {to}"));
    };
    let mut seen_at = Instant::now();
    loop {
        let is_moving = repeated(|| status::placing(&targets))?
            .is_some_and(|placing| placing.moves.iter().any(|order| order.group == group));
        let groups = repeated(|| status::fetch(&targets))?.groups;
        let has_moved = groups.iter().any(|known| {
            known.id == group && known.config.voters.contains(&to) && !known.config.voters.contains(&from)
        });
        match (is_moving, has_moved) {
            (false, true) => return output::print(format!("group {group} has its replica on node {to}")),
            _ if Instant::now() >= deadline => {
                return Err(Failure::timeout(format!(
                    "node {to} is no voter of group {group} yet{}",
                    waits_for(&targets)
                )));
            }
            (true, _) => seen_at = Instant::now(),
            (false, false) if seen_at.elapsed() > LEARNED_WITHIN => {
                return Err(Failure::failed(format!(
                    "the move was given up or undone: node {to} is away, is full or has only just started, or the rules of the placing \
                    forbid it there"
                )));
            }
            (false, false) => {}
        }
        std::thread::sleep(ASK_INTERVAL);
    }
}

/// The commands that cancel what a group has under way: each is a subcommand of RINGRAFT and a group.
fn under_way(targets: &[SocketAddr], group: u32) -> Result<Vec<(&'static str, u32)>, Failure> {
    let slots = repeated(|| status::layout(targets))?
        .table
        .slot_move
        .filter(|order| [order.from, order.to].contains(&group));
    let replica = repeated(|| status::placing(targets))?
        .filter(|placing| placing.moves.iter().any(|order| order.group == group));
    Ok(slots
        .map(|order| ("GROUP", order.from))
        .into_iter()
        .chain(replica.map(|_| ("MEMBER", group)))
        .collect())
}

fn cancel(group: u32, waiting: &Waiting) -> Result<(), Failure> {
    let (targets, began) = (waiting.target.resolve()?, Instant::now());
    let (before, moves) = (repeated(|| status::layout(&targets))?, under_way(&targets, group)?);
    if moves.is_empty() {
        return Err(Failure::failed(format!("group {group} has no split, merge or move under way")));
    }
    for (name, group) in moves {
        command(&targets, &[b"RINGRAFT", name.as_bytes(), b"CANCEL", group.to_string().as_bytes()])?;
    }
    let Some(wait) = waiting.wait else {
        return output::print(format!(
            "group {group}: cancelled; `ringraft group ls` shows what has moved until then"
        ));
    };
    while !under_way(&targets, group)?.is_empty() {
        if began.elapsed() >= wait {
            return Err(Failure::timeout(format!(
                "the move is cancelled, and has not ended yet{}",
                waits_for(&targets)
            )));
        }
        std::thread::sleep(ASK_INTERVAL);
    }
    let after = repeated(|| status::layout(&targets))?;
    if has_completed(group, &before, &after) {
        output::print(listed(&after))?;
        return Err(Failure::failed("the cancellation has come too late: the move has been completed"));
    }
    output::print(format!("group {group}: cancelled\n{}", listed(&after)))
}

/// Whether the split, merge or move of a replica that a group had under way `before` has had its whole effect.
fn has_completed(group: u32, before: &Layout, after: &Layout) -> bool {
    let slots = |layout, id| {
        find(layout, id)
            .into_iter()
            .flat_map(|own| &own.slots)
            .map(|(first, last)| last - first + 1)
            .sum::<u16>()
    };
    let voters = |layout| find(layout, group).ok().map(|own| &own.config.voters);
    match before.table.slot_move.filter(|order| [order.from, order.to].contains(&group)) {
        // A range of a map moves in one step.
        Some(order) if before.table.last_range.is_some() => {
            order.slots_left == 0 || owners(before) != owners(after)
        }
        Some(order) => slots(after, order.from) + order.slots_left <= slots(before, order.from),
        None => voters(before)
            .zip(voters(after))
            .is_some_and(|(old, new)| new.iter().any(|node| !old.contains(node))),
    }
}

/// The number of the groups that own keys.
fn owners(layout: &Layout) -> usize {
    layout.groups.iter().filter(|own| !own.slots.is_empty()).count()
}

/// The nodes to ask, and their groups.
pub(super) fn open(target: &Target) -> Result<(Vec<SocketAddr>, Layout), Failure> {
    let targets = target.resolve()?;
    let layout = status::layout(&targets)?;
    match status::machine(&targets)?.filter(|_| layout.table.last_range.is_none()) {
        Some(machine) => Err(Failure::usage(format!(
            "only groups of Redis's keys split and merge, and those of a map after `Engine::grow_map` or `grow_spread_map`: this cluster runs {}",
            machine.id
        ))),
        None => Ok((targets, layout)),
    }
}

fn find(layout: &Layout, id: u32) -> Result<&GroupStatus, Failure> {
    let missing =
        || Failure::usage(format!("there is no group {id} of keys: `ringraft group ls` shows the groups"));
    layout.groups.iter().find(|group| group.id == id).ok_or_else(missing)
}

/// Where a group is split.
fn first_new_slot(group: &GroupStatus, at: Option<u16>) -> Result<u16, Failure> {
    let id = group.id;
    let Some(&(first, last)) = group.slots.first().filter(|(first, last)| first < last) else {
        return Err(Failure::usage(format!("group {id} has fewer than two slots")));
    };
    let outside = || {
        Failure::usage(format!(
            "group {id} has the slots {first}-{last}, so --at is from {} to {last}",
            first + 1
        ))
    };
    Some(at.unwrap_or((first + last).div_ceil(2)))
        .filter(|at| (first + 1..=last).contains(at))
        .ok_or_else(outside)
}

/// Lists the groups once the move of the group `from` shows there, or with `wait` once it `has_ended`. The table had `version` before.
fn follow(
    targets: &[SocketAddr],
    wait: Option<Duration>,
    (from, version): (u32, u64),
    has_ended: impl Fn(&Layout) -> bool,
) -> Result<(), Failure> {
    let deadline = Instant::now() + wait.unwrap_or(LEARNED_WITHIN);
    loop {
        let state = match status::layout(targets) {
            Ok(layout) => match layout.table.slot_move.filter(|slot_move| slot_move.from == from) {
                Some(_) if wait.is_some() && !has_ended(&layout) => {
                    layout.table.move_text().unwrap_or_default()
                }
                // The new group of a cancelled split has still to go, and no other move can begin until then.
                None if !has_ended(&layout) && layout.table.slot_move.is_some_and(|own| own.to == from) => {
                    layout.table.move_text().unwrap_or_default()
                }
                None if !has_ended(&layout) && layout.table.version > version + 1 => {
                    return Err(Failure::failed(layout.table.last_range.map_or(GIVEN_UP, |_| NO_BOUNDARY)));
                }
                None if !has_ended(&layout) => "the node has not heard of the move".to_owned(),
                _ => return output::print(listed(&layout)),
            },
            Err(failure) if failure.exit == Exit::Unavailable => failure.error.to_string(),
            Err(failure) => return Err(failure),
        };
        if Instant::now() >= deadline {
            return Err(Failure::timeout(format!("the move goes on: {state}{}", waits_for(targets))));
        }
        std::thread::sleep(ASK_INTERVAL);
    }
}

/// Waits for the end of the move under way, and returns the groups then.
pub(crate) fn await_rest(targets: &[SocketAddr]) -> Result<Layout, Failure> {
    let mut is_told = false;
    loop {
        let layout = repeated(|| status::layout(targets))?;
        let Some(slot_move) = layout.table.move_text() else { return Ok(layout) };
        if !std::mem::replace(&mut is_told, true) {
            eprintln!("ringraft: waiting for the end of a move: {slot_move}");
        }
        std::thread::sleep(ASK_INTERVAL);
    }
}

/// Splits the one group of an empty cluster as far as its balancer would for `bytes` of keys, so that those need not move later.
pub(crate) fn split_for(targets: &[SocketAddr], bytes: u64) -> Result<(), Failure> {
    let balance = super::balance::fetch(targets)?;
    let shards = status::fetch(targets)?.members.iter().map(|member| member.shards).min().unwrap_or(1);
    let count = bytes.div_ceil(balance.group_bytes_max.max(1)).min(shards.into());
    for place in (1..count).rev().filter(|_| balance.on) {
        let at =
            u16::try_from(place * u64::from(SLOT_COUNT) / count).expect("it is below the number of slots");
        eprintln!("ringraft: splitting the empty target at slot {at}, for {} MiB of keys", bytes >> 20);
        command(targets, &[b"RINGRAFT", b"GROUP", b"SPLIT", at.to_string().as_bytes()])?;
        let deadline = Instant::now() + LEARNED_WITHIN;
        while !await_rest(targets)?.has_boundary(at) {
            if Instant::now() >= deadline {
                return Err(Failure::timeout("the node has not heard of the split"));
            }
            std::thread::sleep(ASK_INTERVAL);
        }
    }
    Ok(())
}

fn listed(layout: &Layout) -> String {
    let mut table = output::table(&["group", layout.first_keys.heading(), "leader", "voters"]);
    for group in &layout.groups {
        let leader = group.leader.map_or("-".to_owned(), |node| node.to_string());
        table.add_row([
            group.id.to_string(),
            layout.first_keys.owned_by(group),
            leader,
            status::members(group),
        ]);
    }
    layout.table.move_text().map_or(table.to_string(), |slot_move| format!("{table}\n{slot_move}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancellation_is_too_late_only_if_all_has_moved() {
        let example = status::example(&[None]).groups.remove(0);
        let layout = |first_of_2: u16| {
            let group = |id, slots| GroupStatus { id, slots: vec![slots], ..example.clone() };
            let mut groups = vec![group(1, (0, first_of_2 - 1)), group(2, (first_of_2, 99))];
            groups.truncate(if first_of_2 < 100 { 2 } else { 1 });
            Layout { table: Default::default(), first_keys: Default::default(), groups }
        };
        let is_late = |[from, to, left]: [u16; 3], first_of_2| {
            let (mut before, order) =
                (layout(50), serde_json::json!({"from": from, "to": to, "slots": 50, "slots_left": left}));
            before.table.slot_move = serde_json::from_value(order).unwrap();
            has_completed(1, &before, &layout(first_of_2))
        };
        assert_eq!([50, 99, 100].map(|first| is_late([2, 1, 50], first)), [false, false, true]);
        assert_eq!([50, 31, 30].map(|first| is_late([1, 2, 20], first)), [false, false, true]);
        let mut moved = layout(50);
        moved.groups[0].config.voters[0] = 4;
        assert_eq!([1, 2].map(|group| has_completed(group, &layout(50), &moved)), [true, false]);
    }

    #[test]
    fn a_split_leaves_slots_on_both_sides() {
        let example = status::example(&[None]).groups.remove(0);
        let split =
            |slots, at| first_new_slot(&GroupStatus { slots: vec![slots], ..example.clone() }, at).ok();
        assert_eq!([(0, 16383), (7, 8), (7, 7)].map(|slots| split(slots, None)), [Some(8192), Some(8), None]);
        assert_eq!([10, 11, 20, 21].map(|at| split((10, 20), Some(at))), [None, Some(11), Some(20), None]);
    }
}
