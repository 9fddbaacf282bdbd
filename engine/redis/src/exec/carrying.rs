//! The answer of a script or a transaction, with what the client's node is to do beside the reply.

use super::broadcast::{Broadcast, Rank};
use crate::base::pack::{self, Pack};
use crate::spec::{Flag, Registry, Specs};

/// The start of such an answer. No reply begins like this.
const CARRIES: &[u8] = b"|more\r\n";

/// An answer carries the commands of its scripts up to about this many bytes.
pub(crate) const MONITORED_BYTES_MAX: usize = 1 << 20;

/// An answer that carries more than its reply.
#[derive(Debug, PartialEq, Eq)]
pub struct Carrying<'a> {
    /// The commands that its scripts have called, for [the node's counts](crate::activity::CallCounter::add_encoded).
    pub calls: &'a [u8],
    /// The scripts' commands for MONITOR and CLIENT TRACKING: each as its database, and a pack of its words.
    pub monitored: &'a [u8],
    /// The messages that the node sends, as [`Broadcast::Several`].
    pub messages: Option<Broadcast>,
    /// The reply.
    pub reply: &'a [u8],
}

impl Carrying<'_> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let messages = self.messages.as_ref().map(Broadcast::encode).unwrap_or_default();
        [CARRIES, &pack::of([self.calls, self.monitored, &messages]), self.reply].concat()
    }

    /// The database and the words of each [monitored](Self::monitored) command.
    pub(crate) fn commands(&self) -> impl Iterator<Item = (u8, Vec<&[u8]>)> {
        let mut rest = Pack(self.monitored);
        std::iter::from_fn(move || Some((rest.number()?, Pack(rest.next()?).collect())))
    }

    /// The keys that the scripts have read. `None`: the answer does not carry all commands.
    pub fn read_keys(&self) -> Option<Vec<Vec<u8>>> {
        let keys = |(_, words): (u8, Vec<&[u8]>)| {
            let spec = Registry::named(&words).filter(|spec| spec.has(Flag::ReadOnly))?;
            Some(spec.keys.of(&words).map(<[u8]>::to_vec).collect::<Vec<_>>())
        };
        let is_whole = (1..MONITORED_BYTES_MAX).contains(&self.monitored.len());
        is_whole.then(|| self.commands().filter_map(keys).flatten().collect())
    }

    /// Whether an answer carries messages.
    pub fn has_messages(answer: &[u8]) -> bool {
        answer.strip_prefix(CARRIES).and_then(|rest| Pack(rest).nth(2)).is_some_and(|bytes| !bytes.is_empty())
    }

    /// Gives an answer's messages their rank, behind those in `awaited`.
    pub fn rank(answer: &mut Vec<u8>, rank: Rank, awaited: &[Rank]) {
        if let Some(mut carried) = Carrying::decode(answer)
            && let Some(Broadcast::Several(all, _)) = carried.messages
        {
            carried.messages = Some(Broadcast::ranked(all, rank, awaited));
            *answer = carried.encode();
        }
    }

    /// Whether a group's answer is of this kind.
    #[inline]
    pub fn is_one(answer: &[u8]) -> bool {
        answer.starts_with(CARRIES)
    }

    /// Splits such an answer. `None`: it is malformed.
    pub fn decode(answer: &[u8]) -> Option<Carrying<'_>> {
        let mut pack = Pack(answer.strip_prefix(CARRIES)?);
        let (calls, monitored) = (pack.next()?, pack.next()?);
        let messages = match pack.next()? {
            [] => None,
            bytes => Some(Broadcast::decode(bytes).filter(|all| matches!(all, Broadcast::Several(..)))?),
        };
        (!Carrying::is_one(pack.0)).then_some(Carrying { calls, monitored, messages, reply: pack.0 })
    }
}

/// Gives a leader's decisions that publish their [ranks](Rank). A decision that is not proposed leaves no gap.
#[derive(Debug, Default)]
pub struct Ranking {
    group: u32,
    term: u64,
    /// The count of all proposed decisions, and of those in this term that have a rank, before this round.
    proposed: u64,
    ranked: u64,
    /// The places in this round of the decisions that have a rank.
    places: Vec<u64>,
    /// The ranks that its next messages wait for: those of groups that have given slots to this one, and of cross-group transactions.
    awaited: Vec<Rank>,
    /// The messages of this round name all of `awaited`.
    are_named: bool,
}

impl Ranking {
    pub(crate) fn begin_round(&mut self, group: u32, term: u64, proposed: u64) {
        let kept = self.places.drain(..).filter(|place| self.proposed + place < proposed).count() as u64;
        if std::mem::take(&mut self.are_named) && kept > 0 {
            self.awaited.clear();
        }
        self.ranked = if term == self.term { self.ranked + kept } else { 0 };
        (self.group, self.term, self.proposed) = (group, term, proposed);
    }

    /// The ranks that messages must wait for to follow all of this group's.
    pub fn ends(&self) -> impl Iterator<Item = Rank> {
        let own = Rank { group: self.group, term: self.term, number: self.ranked + self.places.len() as u64 };
        self.awaited.iter().copied().chain((own.number > 0).then_some(own))
    }

    /// Has its next messages wait for those below `end`.
    pub fn follow(&mut self, end: Rank) {
        self.are_named = false;
        match self.awaited.iter_mut().find(|known| known.group == end.group) {
            Some(known) => *known = end.max(*known),
            None => self.awaited.push(end),
        }
    }

    /// Ranks the messages of the decision at `place` in this round.
    pub(crate) fn rank(&mut self, place: usize, messages: Vec<Vec<u8>>) -> Broadcast {
        self.are_named = true;
        Broadcast::ranked(messages, self.next(place), &self.awaited)
    }

    fn next(&mut self, place: usize) -> Rank {
        let number = self.ranked + self.places.len() as u64;
        self.places.push(place as u64);
        Rank { group: self.group, term: self.term, number }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_count_only_the_proposed_decisions_of_their_term() {
        let mut ranking = Ranking::default();
        let round = |(term, proposed)| {
            ranking.begin_round(1, term, proposed);
            [0, 2].map(|place| ranking.next(place).number)
        };
        assert_eq!(
            [(1, 0), (1, 3), (1, 3), (1, 5), (2, 8)].map(round),
            [[0, 1], [2, 3], [2, 3], [3, 4], [0, 1]]
        );
    }
}
