//! What a leader tells all nodes of its group. A shard sends the bulletins of its groups together, once a second and after each election.

use raft::{Config, GroupId, Index, Term};

use crate::app::{Counts, Dataset, KeyCount};
use crate::members::encoding::{Fields, Malformed, put_long_bytes, put_u32, put_u64};

/// The facts of a group that its guests cannot read from a replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bulletin {
    pub(crate) term: Term,
    pub(crate) applied: Index,
    pub(crate) config: Config,
    pub(crate) is_config_committed: bool,
    /// Its size for the balancer.
    pub(crate) bytes: u64,
    /// Only the fields that do not count the work of one replica.
    pub(crate) dataset: Dataset,
    pub(crate) counts: Counts,
}

impl Bulletin {
    /// Appends the group in 4 bytes, its configuration, two flags, eleven numbers of 8 bytes, and the count of the databases in one byte.
    /// Each database is its number in one byte, and two counts.
    pub(crate) fn encode(&self, group: GroupId, out: &mut Vec<u8>) {
        let Bulletin { term, applied, config, is_config_committed, bytes, dataset, counts } = self;
        put_u32(out, group.0);
        put_long_bytes(out, &config.encode());
        out.extend([u8::from(*is_config_committed), dataset.can_spare.into()]);
        let of_dataset = [dataset.bytes, dataset.expiring, dataset.awaited[0], dataset.awaited[1]];
        let of_counts = [counts.keys.unwrap_or(0), counts.expired, counts.functions.0, counts.functions.1];
        [term.0, applied.0, *bytes]
            .into_iter()
            .chain(of_dataset)
            .chain(of_counts)
            .for_each(|number| put_u64(out, number));
        let databases = &counts.databases[..counts.databases.len().min(u8::MAX.into())];
        out.push(u8::try_from(databases.len()).expect("they were cut"));
        for KeyCount { database, keys, expiring } in databases {
            out.push(*database);
            [*keys, *expiring].into_iter().for_each(|number| put_u64(out, number));
        }
    }

    pub(crate) fn read(fields: &mut Fields<'_>) -> Result<(GroupId, Bulletin), Malformed> {
        let (group, config) =
            (GroupId(fields.u32()?), Config::decode(fields.long_bytes()?).ok_or(Malformed)?);
        let (is_config_committed, can_spare) = (fields.flag()?, fields.flag()?);
        // The nodes add these up, so none may be near the largest number.
        let number = |fields: &mut Fields<'_>| fields.u64().map(|number| number.min(1 << 48));
        let (term, applied, bytes) = (Term(fields.u64()?), Index(fields.u64()?), number(fields)?);
        let (in_memory, expiring, awaited) =
            (number(fields)?, number(fields)?, [number(fields)?, number(fields)?]);
        let dataset = Dataset { bytes: in_memory, expiring, awaited, can_spare, ..Dataset::default() };
        let (keys, expired, functions) =
            (Some(number(fields)?), number(fields)?, (number(fields)?, number(fields)?));
        let mut counts = Counts { keys, expired, functions, ..Counts::default() };
        for _ in 0..fields.byte()? {
            counts.databases.push(KeyCount {
                database: fields.byte()?,
                keys: number(fields)?,
                expiring: number(fields)?,
            });
        }
        Ok((group, Bulletin { term, applied, config, is_config_committed, bytes, dataset, counts }))
    }
}

#[cfg(test)]
mod tests {
    use raft::NodeId;

    use super::*;

    #[test]
    fn a_bulletin_is_read_as_it_was_written() {
        let dataset =
            Dataset { bytes: 4, expiring: 5, awaited: [6, 7], can_spare: true, ..Dataset::default() };
        let databases = vec![KeyCount { database: 3, keys: 8, expiring: 5 }];
        let counts = Counts { keys: Some(8), databases, expired: 9, functions: (10, 11), differs_at: None };
        let config = Config::of_voters(&[NodeId(2), NodeId(5)]);
        let bulletin = Bulletin {
            term: Term(1),
            applied: Index(2),
            config,
            is_config_committed: true,
            bytes: 3,
            dataset,
            counts,
        };
        let mut bytes = Vec::new();
        bulletin.encode(GroupId(7), &mut bytes);
        assert_eq!(
            format!("{:?}", Bulletin::read(&mut Fields(&bytes)).unwrap()),
            format!("{:?}", (GroupId(7), bulletin))
        );
        assert!((0..bytes.len()).all(|end| Bulletin::read(&mut Fields(&bytes[..end])).is_err()));
    }
}
