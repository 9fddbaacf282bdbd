//! What the [balancer](crate::balance) keeps in the cluster's settings, so that it outlives a leader.
//!
//! | setting | value |
//! |---|---|
//! | `balance` | `on` or `off`, once an operator has said so |
//! | `balance-trial` | the numbers of a [`Trial`] |
//! | `balance-undone` | ranges of slots as `START-END`, the newest last |

use std::ops::Range;

use net::ranges::Ranges;
use net::slot::SLOT_COUNT;
use raft::GroupId;

use super::command::{Command, Verdict};
use super::state::Members;

const BALANCE: &str = "balance";
const TRIAL: &str = "balance-trial";
const UNDONE: &str = "balance-undone";
/// The most undone splits that are remembered.
const UNDONE_MAX: usize = 256;

/// A split whose gain is still to be measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Trial {
    /// The first slot of the new group.
    pub(crate) at: u16,
    /// The cluster's requests a second before it, and the thousandths of a core that its shards used.
    pub(crate) rate: u64,
    pub(crate) used: u64,
}

impl Trial {
    pub(crate) fn begin(self) -> Command {
        Command::Set { name: TRIAL.to_owned(), value: self.text() }
    }

    fn text(self) -> String {
        format!("{} {} {}", self.at, self.rate, self.used)
    }

    pub(crate) fn end() -> Command {
        Command::Unset { name: TRIAL.to_owned() }
    }
}

impl Members {
    /// Whether an operator has turned the balancer on. `None`: the nodes' wishes count.
    pub(crate) fn balance(&self) -> Option<bool> {
        self.settings.get(BALANCE).map(|value| value == "on")
    }

    /// Turns the balancer on or off. On allows the splits again that were undone.
    pub(super) fn set_balance(&mut self, is_on: bool) -> Verdict {
        if is_on {
            self.settings.remove(UNDONE);
        }
        self.set(BALANCE.to_owned(), if is_on { "on" } else { "off" }.to_owned())
    }

    pub(crate) fn trial(&self) -> Option<Trial> {
        let mut numbers = self.settings.get(TRIAL)?.split(' ').map(|word| word.parse::<u64>().ok());
        let at = u16::try_from(numbers.next()??).ok().filter(|at| (1..SLOT_COUNT).contains(at))?;
        Some(Trial { at, rate: numbers.next()??, used: numbers.next()?? })
    }

    /// The ranges whose split was undone.
    pub(crate) fn undone(&self) -> Vec<Range<u16>> {
        let range = |word: &str| {
            word.split_once('-').and_then(|(start, end)| Some(start.parse().ok()?..end.parse().ok()?))
        };
        self.settings.get(UNDONE).into_iter().flat_map(|value| value.split(' ')).filter_map(range).collect()
    }

    /// The command that adds the slots of two neighbours to those ranges.
    pub(crate) fn note_undone(&self, ranges: &Ranges, groups: [GroupId; 2]) -> Command {
        let ([one, other], mut all) = (groups.map(|group| ranges.slots(group)), self.undone());
        all.push(one.start.min(other.start)..one.end.max(other.end));
        Command::Set { name: UNDONE.to_owned(), value: undone_text(&all) }
    }

    /// Renumbers the trial and the undone splits, after the same groups have got other slots. It drops those whose boundaries are gone.
    pub(super) fn follow_slots(&mut self, before: &Ranges, after: &Ranges) {
        let edge = |slot: u16| match slot {
            SLOT_COUNT.. => Some(SLOT_COUNT),
            _ => Some(before.group(slot))
                .filter(|group| before.slots(*group).start == slot)
                .map(|group| after.slots(group).start),
        };
        let trial = self.trial().and_then(|trial| Some(Trial { at: edge(trial.at)?, ..trial }.text()));
        let undone = self.undone().into_iter().filter_map(|slots| Some(edge(slots.start)?..edge(slots.end)?));
        let undone = Some(undone_text(&Vec::from_iter(undone))).filter(|text| !text.is_empty());
        for (name, value) in [(TRIAL, trial), (UNDONE, undone)] {
            self.settings.remove(name);
            self.settings.extend(value.map(|value| (name.to_owned(), value)));
        }
    }
}

/// The setting for the newest of some undone splits.
fn undone_text(all: &[Range<u16>]) -> String {
    let newest = all[all.len().saturating_sub(UNDONE_MAX)..].iter();
    Vec::from_iter(newest.map(|slots| format!("{}-{}", slots.start, slots.end))).join(" ")
}
