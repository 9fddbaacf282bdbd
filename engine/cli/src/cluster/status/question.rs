//! The questions that the exit code of `ringraft status` answers.

use std::net::SocketAddr;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use net::slot::{SLOT_COUNT, key_slot};
use tool::connection::client::{Client, ClientError};
use tool::connection::resp::{self, Reply};
use tool::terminal::exit::Failure;

use super::{Report, Status};
use crate::arguments::added::Added;
use crate::cluster::member::passes;

/// A node answers reads within its own deadline of 2 s, or not at all.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// A question about a cluster or one of its nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    /// Does the node answer?
    Answers,
    /// Does every group have a leader?
    Led,
    /// Does every group have a leader, and has the answering node caught up?
    Ready,
    /// Does every group serve requests?
    Serves,
    /// Does every group keep a quorum of caught-up voters without this node?
    MayStop(u16),
}

/// What one node's report says to a question.
pub(super) enum Verdict {
    Yes,
    No(Failure),
    /// No, unless another node knows better.
    Doubt(Failure),
}

impl Question {
    /// Judges the report of the node at `target`.
    pub(super) fn judge(self, target: SocketAddr, report: &Report) -> Verdict {
        let no = |reason: Option<String>| {
            reason.map_or(Verdict::Yes, |reason| Verdict::No(Failure::failed(reason)))
        };
        let status = &report.status;
        match self {
            Question::Answers => Verdict::Yes,
            Question::Led => no(leaderless(status)),
            _ if report
                .behind
                .as_ref()
                .is_some_and(|words| words.starts_with(node::directory::claim::SERVES_NO_CLIENT)) =>
            {
                no(report.behind.clone())
            }
            Question::Ready => no(leaderless(status).or_else(|| report.behind.clone())),
            Question::Serves => {
                let unread = || refused_read(target, report).unwrap_or_else(|error| Some(error.to_string()));
                leaderless(status).or_else(unread).map_or(Verdict::Yes, |reason| {
                    Verdict::Doubt(Failure::unavailable(format!("the cluster does not serve: {reason}")))
                })
            }
            Question::MayStop(node) => {
                let Some(stops) = &report.stops else {
                    let old = format!(
                        "node {} runs a release that cannot tell: ask an updated node, or see by `ringraft status` that no node lags",
                        status.node
                    );
                    return Verdict::Doubt(Failure::failed(old));
                };
                match stops.iter().find(|stop| stop.node == node) {
                    Some(stop) => no(stop.refusal.clone()),
                    None => {
                        Verdict::Doubt(Failure::failed(format!("node {} knows no node {node}", status.node)))
                    }
                }
            }
        }
    }
}

impl Added for Option<Question> {
    fn add_to(status: Command) -> Command {
        let check = Arg::new("check").long("check").action(ArgAction::SetTrue);
        let may_stop = Arg::new("may_stop").long("may-stop").value_name("NODE").conflicts_with("check");
        status.arg(check.help("Read from every group; exit code 3 if the cluster does not serve")).arg(
            may_stop.value_parser(value_parser!(u16).range(1..)).help(
                "Ask whether all groups keep a quorum of caught-up voters without NODE; exit code 1 if not",
            ),
        )
    }

    fn read(flags: &ArgMatches) -> Result<Self, clap::Error> {
        let may_stop = flags.get_one("may_stop").copied().map(Question::MayStop);
        Ok(may_stop.or(flags.get_flag("check").then_some(Question::Serves)))
    }
}

/// A sentence about the groups without a leader, if there are any.
fn leaderless(status: &Status) -> Option<String> {
    let missing = status.groups.iter().filter(|group| group.leader.is_none()).count();
    (!status.all_led()).then(|| match status.groups.len() {
        0 => "the cluster has not formed".to_owned(),
        all => format!("{missing} of {all} groups have no leader"),
    })
}

/// Reads a key of each group, as a known leader may have lost its quorum or still apply its log. Returns the first refusal
/// that shows an outage. `MOVED` and `NOPERM` show none.
fn refused_read(
    target: SocketAddr,
    Report { status, machine, .. }: &Report,
) -> Result<Option<String>, ClientError> {
    let keys = probe_keys(status);
    let mut requests = Vec::new();
    keys.iter().for_each(|(group, key)| match machine {
        Some(_) => resp::encode(&mut requests, &[b"RINGRAFT", b"CHECK", group.to_string().as_bytes()]),
        None => resp::encode(&mut requests, &[b"EXISTS", key.as_bytes()]),
    });
    let mut client = Client::connect(target, READ_TIMEOUT)?;
    client.send(&requests)?;
    let mut refusal = None;
    client.replies(keys.len(), |place, reply| {
        if let Reply::Error(text) = reply
            && let text = String::from_utf8_lossy(text)
            && passes(&text)
        {
            refusal.get_or_insert_with(|| format!("group {} answers {text}", keys[place].0));
        }
    })?;
    Ok(refusal)
}

/// Each group that has slots, with a key in one of them.
fn probe_keys(status: &Status) -> Vec<(u32, String)> {
    let mut by_slot = vec![None; usize::from(SLOT_COUNT)];
    let mut names = (0_u32..).map(|number| format!("ringraft:check:{number}"));
    let mut key_in = |first: u16, last: u16| {
        let slots = usize::from(first)..=usize::from(last);
        by_slot.get(slots.clone())?.first()?;
        let mut found = by_slot[slots.clone()].iter_mut().find_map(Option::take);
        while found.is_none() {
            let name: String = names.next()?;
            let slot = usize::from(key_slot(name.as_bytes()));
            *(if slots.contains(&slot) { &mut found } else { &mut by_slot[slot] }) = Some(name);
        }
        found
    };
    let ranges = status.groups.iter().filter_map(|group| Some((group.id, *group.slots.first()?)));
    ranges.filter_map(|(group, (first, last))| Some((group, key_in(first, last)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::super::{GroupStatus, StopStatus, example};
    use super::*;

    #[test]
    fn each_group_with_sound_slots_gets_a_key_even_if_it_has_only_one_slot() {
        let mut status = example(&[Some(1)]);
        let group = |slots| GroupStatus { slots, ..status.groups[0].clone() };
        let odd = [vec![], vec![(9, 8)], vec![(9, 2)], vec![(5, SLOT_COUNT)]];
        status.groups =
            odd.into_iter().chain((0..SLOT_COUNT).map(|slot| vec![(slot, slot)])).map(group).collect();
        assert!(probe_keys(&status).iter().map(|(_, key)| key_slot(key.as_bytes())).eq(0..SLOT_COUNT));
    }

    #[test]
    fn only_a_node_that_knows_the_answer_decides_a_stop() {
        let judge = |stops, node| {
            let report = Report {
                sick: None,
                placing: None,
                table: None,
                first_keys: Default::default(),
                machine: None,
                status: example(&[Some(1)]),
                behind: None,
                stops,
            };
            Question::MayStop(node).judge(([127, 0, 0, 1], 0).into(), &report)
        };
        let stop =
            |refusal: Option<&str>| Some(vec![StopStatus { node: 2, refusal: refusal.map(str::to_owned) }]);
        assert!(matches!(judge(stop(None), 2), Verdict::Yes));
        assert!(matches!(judge(stop(Some("why")), 2), Verdict::No(_)));
        assert!(matches!((judge(stop(None), 9), judge(None, 2)), (Verdict::Doubt(_), Verdict::Doubt(_))));
    }
}
