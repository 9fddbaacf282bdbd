//! The order of a client's writes. A group keeps the number of the last write of each lane, and applies a
//! write only at its [`Place`].
//!
//! The lanes in use are a part of the runner's state, so that a write costs no further access to the store.
//! A lane that has to make room is stored as the id of a command is.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ids;
use crate::call::reply::Misplaced;
use crate::call::request::{LaneName, Place};
use crate::state::{Key, Keys, NotYet, Writes};

/// The most lanes of a runner. Each adds about 35 bytes to every checkpoint.
const LANES_MAX: usize = 1024;

/// The number of the last write of each lane that is not in the store, or is outdated there.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Lanes(BTreeMap<LaneName, u64>);

impl Lanes {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Why a command may not be applied now. `None`: it may.
    pub(super) fn check(
        &self,
        keys: &dyn Keys,
        unix_ms: u64,
        Place { lane, number, after }: &Place,
    ) -> Result<Option<Misplaced>, NotYet> {
        let last = match self.0.get(lane) {
            Some(last) => *last,
            None => ids::find(keys, unix_ms, &lane.to_key())?.map_or(0, |(last, _)| last),
        };
        Ok(if last >= *number { Some(Misplaced::Late) } else { (last < *after).then_some(Misplaced::Early) })
    }

    /// The lane that makes room for `lane`, with its number. Names are random, so any neighbour will do.
    fn displaced_by(&self, lane: &LaneName) -> Option<(LaneName, u64)> {
        if self.0.len() < LANES_MAX {
            return None;
        }
        let (next, last) = self.0.range(lane..).next().or_else(|| self.0.first_key_value())?;
        (next != lane).then_some((*next, *last))
    }

    /// Adds the write that stores the lane which [`Lanes::advance`] will drop, if any.
    pub(super) fn make_room(&self, unix_ms: u64, place: &Place, writes: &mut Writes) {
        if let Some((lane, last)) = self.displaced_by(&place.lane) {
            ids::remember(unix_ms, Some((&lane.to_key(), last)), &[], writes);
        }
    }

    /// Moves a lane on to a command that has passed the check.
    pub(super) fn advance(&mut self, place: &Place) {
        if let Some((lane, _)) = self.displaced_by(&place.lane) {
            self.0.remove(&lane);
        }
        self.0.insert(place.lane, place.number);
    }
}

#[cfg(test)]
mod tests {
    use raft::{EntryId, Index, Term};

    use super::*;
    use crate::call::request;
    use crate::format::Format;
    use crate::run::{Runner, Versions};
    use crate::{Entry, Machine, Tx, View};

    struct Idle;

    impl Machine for Idle {
        const NAME: &'static str = "idle";
        type Command = ();
        type Reply = ();
        type Query = ();
        type Answer = ();

        fn apply(&self, _: &Entry, (): (), _: &mut Tx<'_>) -> Result<(), NotYet> {
            Ok(())
        }

        fn query(&self, (): (), _: &View<'_>) -> Result<(), NotYet> {
            Ok(())
        }
    }

    #[test]
    fn lanes_cost_no_stored_key_until_there_are_too_many_and_outlive_that_and_a_checkpoint() {
        let (mut runner, mut keys, mut index) = (Runner::new(Idle), BTreeMap::<Vec<u8>, Vec<u8>>::new(), 0);
        let mut write = |runner: &mut Runner<Idle>, client: usize, number, after| {
            let mut bytes = request::command::<Idle>(Format::Named, &()).unwrap();
            let lane = ((client as u128).wrapping_mul(u128::MAX / 1021), 1);
            request::set_place(&mut bytes, Some(Place { lane, number, after }));
            index += 1;
            let id = EntryId::new(Term(1), Index(index));
            let mut effect = runner.run(&keys, id, &bytes, Versions::only(1)).unwrap();
            std::mem::take(&mut effect.writes).commit(&mut keys);
            let misplaced = Misplaced::decode(&effect.reply);
            runner.commit(effect);
            (misplaced, keys.len())
        };
        for client in 0..LANES_MAX + 100 {
            assert_eq!(write(&mut runner, client, 5, 0), (None, (client + 1).saturating_sub(LANES_MAX)));
        }
        for last in [5, 7] {
            let saved = std::mem::replace(&mut runner, Runner::new(Idle)).save();
            runner.restore(0, &saved).unwrap();
            for client in 0..LANES_MAX + 100 {
                let found = [(last, 0), (last + 2, last + 1), (last + 2, last)]
                    .map(|(number, after)| write(&mut runner, client, number, after).0);
                assert_eq!(found, [Some(Misplaced::Late), Some(Misplaced::Early), None]);
            }
            assert_eq!(runner.lanes.0.len(), LANES_MAX);
        }
    }
}
