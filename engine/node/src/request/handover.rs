//! What a leader that hands over passes on to the next one: [queries](crate::app::Matter::Handover) for the state at its last entry.
//!
//! The bytes are the group (4), the entry's term and index (8 each), and each query behind its length (4).

use raft::{EntryId, GroupId, Index, Term};

/// The message to the next leader.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Handover {
    pub(crate) group: GroupId,
    pub(crate) at: EntryId,
    pub(crate) queries: Vec<Vec<u8>>,
}

impl Handover {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.group.0.to_le_bytes());
        out.extend(self.at.term.0.to_le_bytes());
        out.extend(self.at.index.0.to_le_bytes());
        for query in &self.queries {
            out.extend(u32::try_from(query.len()).expect("a query fits a frame").to_le_bytes());
            out.extend_from_slice(query);
        }
    }

    /// `None`: the bytes are cut short.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Handover> {
        let (group, rest) = bytes.split_first_chunk()?;
        let (term, rest) = rest.split_first_chunk()?;
        let (index, mut rest) = rest.split_first_chunk()?;
        let mut queries = Vec::new();
        while !rest.is_empty() {
            let (length, after) = rest.split_first_chunk()?;
            let (query, after) =
                after.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
            queries.push(query.to_vec());
            rest = after;
        }
        let at = EntryId::new(Term(u64::from_le_bytes(*term)), Index(u64::from_le_bytes(*index)));
        Some(Handover { group: GroupId(u32::from_le_bytes(*group)), at, queries })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handover_is_read_back_and_a_cut_query_is_refused() {
        let (at, queries) = (EntryId::new(Term(2), Index(9)), vec![b"one".to_vec(), b"two".to_vec()]);
        let (handover, mut bytes) = (Handover { group: GroupId(7), at, queries }, Vec::new());
        handover.encode(&mut bytes);
        assert_eq!(Handover::decode(&bytes), Some(handover));
        assert_eq!(
            (0..bytes.len()).filter(|cut| Handover::decode(&bytes[..*cut]).is_some()).collect::<Vec<_>>(),
            [20, 27]
        );
    }
}
