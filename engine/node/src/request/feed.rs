//! What a guest asks a holder of its group, and the answers. Numbers are little-endian, and bytes have a length of 4 in front.

use raft::{EntryId, GroupId, Index, Term};

use super::control::ControlAnswer;
use crate::app::Changes;
use crate::members::encoding::{Fields, Malformed, put_long_bytes, put_u32, put_u64};

/// Asks for the events of the entries `after` one. It takes the place of the guest's earlier poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Poll {
    pub(crate) group: GroupId,
    pub(crate) after: Index,
    pub(crate) changes: Changes,
    /// The guest has had no portion yet, or wants one at once.
    pub(crate) wants_state: bool,
}

/// The term and the number of an identified request.
pub(crate) type RequestId = (Term, u64);

/// The answer to a poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Portion {
    pub(crate) poll: Poll,
    /// The last entry that it covers.
    pub(crate) to: Index,
    pub(crate) has_gap: bool,
    pub(crate) lacks_changes: bool,
    /// Each event, with the guest's own request if that has caused it.
    pub(crate) events: Vec<(Option<RequestId>, Vec<u8>)>,
}

/// The answer to an inquiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outcomes {
    /// The leader's term and last entry.
    pub(crate) last: EntryId,
    pub(crate) applied: EntryId,
    /// No other request has an entry up to `applied`.
    pub(crate) are_complete: bool,
    /// The number of each request that has one, and its reply unless that was too long.
    pub(crate) replies: Vec<(u64, Option<Vec<u8>>)>,
}

impl Poll {
    /// Appends `[group 4][after 8][changes 1][wants state 1]`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_u32(out, self.group.0);
        put_u64(out, self.after.0);
        out.extend([self.changes as u8, self.wants_state.into()]);
    }

    pub(crate) fn read(fields: &mut Fields<'_>) -> Result<Poll, Malformed> {
        let (group, after, changes) =
            (GroupId(fields.u32()?), Index(fields.u64()?), usize::from(fields.byte()?));
        let changes = *[Changes::Unwanted, Changes::Begin, Changes::GoOn].get(changes).ok_or(Malformed)?;
        Ok(Poll { group, after, changes, wants_state: fields.flag()? })
    }
}

impl Portion {
    /// Appends `[poll][to 8][gap 1][lacks changes 1]` and the events, each `[identified 1]`, `[term 8][number 8]` if so, and its bytes.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        self.poll.encode(out);
        put_u64(out, self.to.0);
        out.extend([u8::from(self.has_gap), self.lacks_changes.into()]);
        for (identified, bytes) in &self.events {
            out.push(identified.is_some().into());
            identified
                .iter()
                .flat_map(|(term, sequence)| [term.0, *sequence])
                .for_each(|number| put_u64(out, number));
            put_long_bytes(out, bytes);
        }
    }

    pub(crate) fn read(fields: &mut Fields<'_>) -> Result<Portion, Malformed> {
        let (poll, to, has_gap, lacks_changes) =
            (Poll::read(fields)?, Index(fields.u64()?), fields.flag()?, fields.flag()?);
        let mut events = Vec::new();
        while !fields.0.is_empty() {
            let identified = if fields.flag()? { Some((Term(fields.u64()?), fields.u64()?)) } else { None };
            events.push((identified, fields.long_bytes()?.to_vec()));
        }
        Ok(Portion { poll, to, has_gap, lacks_changes, events })
    }
}

impl Outcomes {
    /// The control answer: both entries, `[complete 1]`, and the replies, each `[number 8][is there 1]` and its bytes if so.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![ControlAnswer::Begun as u8];
        [self.last, self.applied]
            .iter()
            .flat_map(|id| [id.term.0, id.index.0])
            .for_each(|number| put_u64(&mut out, number));
        out.push(self.are_complete.into());
        for (sequence, reply) in &self.replies {
            put_u64(&mut out, *sequence);
            out.push(reply.is_some().into());
            reply.iter().for_each(|reply| put_long_bytes(&mut out, reply));
        }
        out
    }

    pub(crate) fn decode(answer: &[u8]) -> Result<Outcomes, Malformed> {
        let mut fields = Fields(answer.strip_prefix(&[ControlAnswer::Begun as u8]).ok_or(Malformed)?);
        let mut entry = || Ok(EntryId::new(Term(fields.u64()?), Index(fields.u64()?)));
        let (last, applied) = (entry()?, entry()?);
        let mut outcomes = Outcomes { last, applied, are_complete: fields.flag()?, replies: Vec::new() };
        while !fields.0.is_empty() {
            let sequence = fields.u64()?;
            outcomes
                .replies
                .push((sequence, if fields.flag()? { Some(fields.long_bytes()?.to_vec()) } else { None }));
        }
        Ok(outcomes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_read_as_they_were_written_and_cut_ones_never_panic() {
        let poll = Poll { group: GroupId(3), after: Index(7), changes: Changes::GoOn, wants_state: true };
        let events = vec![(None, b"one".to_vec()), (Some((Term(2), 9)), Vec::new())];
        let (portion, mut bytes) =
            (Portion { poll, to: Index(8), has_gap: false, lacks_changes: true, events }, Vec::new());
        portion.encode(&mut bytes);
        assert_eq!(Portion::read(&mut Fields(&bytes)).as_ref(), Ok(&portion));
        assert!(
            (0..bytes.len()).all(|end| Portion::read(&mut Fields(&bytes[..end])).as_ref() != Ok(&portion))
        );

        let (last, replies) = (EntryId::new(Term(3), Index(8)), vec![(9, Some(b"+OK".to_vec())), (10, None)]);
        let outcomes = Outcomes { last, applied: EntryId::ZERO, are_complete: true, replies };
        let bytes = outcomes.encode();
        assert_eq!(Outcomes::decode(&bytes).as_ref(), Ok(&outcomes));
        assert!((0..bytes.len()).all(|end| Outcomes::decode(&bytes[..end]).as_ref() != Ok(&outcomes)));
    }
}
