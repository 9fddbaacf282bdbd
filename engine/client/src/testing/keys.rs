//! The keys of a test, with their values as a store has them.

use std::collections::BTreeMap;

use machine::call::reading::{Course, Disk, Readable, Unread, Visit, front, split};
use machine::run::Effect;
use machine::{Ends, Keys, MISSING, NotYet, Revisions, Walk};

#[derive(Clone, Default)]
pub(super) struct TestKeys(BTreeMap<Vec<u8>, Vec<u8>>);

fn stored(revision: u64, value: &[u8]) -> Vec<u8> {
    let front = front(revision);
    [&front[..front[0].into()], value].concat()
}

impl TestKeys {
    pub(super) fn store(&mut self, revision: u64, effect: &mut Effect<'_>) {
        let mut writes = std::mem::take(&mut effect.writes);
        writes.keys.values_mut().flatten().for_each(|value| *value = stored(0, value));
        writes.keys.extend(
            effect.dated().map(|(key, value)| (key.to_vec(), value.map(|value| stored(revision, value)))),
        );
        writes.commit(&mut self.0);
    }
}

impl Keys for TestKeys {
    fn value(&self, key: &[u8]) -> Result<Option<&[u8]>, NotYet> {
        Ok(self.0.get(key).map(|stored| split(stored).1))
    }

    fn walk(&self, ends: Ends<'_>, descending: bool) -> Walk<'_> {
        Box::new(self.0.walk(ends, descending).map(|item| item.map(|(key, stored)| (key, split(stored).1))))
    }

    fn revision(&self, key: &[u8]) -> Result<u64, NotYet> {
        Ok(self.0.get(key).map_or(MISSING, |stored| split(stored).0))
    }

    fn revisions(&self, ends: Ends<'_>) -> Revisions<'_> {
        Box::new(self.0.walk(ends, false).map(|item| item.map(|(key, stored)| (key, split(stored).0))))
    }
}

impl Readable for TestKeys {
    fn get(&self, key: &[u8], _: Disk, look: &mut dyn FnMut(&[u8])) -> Result<(), Unread> {
        self.0.get(key).into_iter().for_each(|stored| look(stored));
        Ok(())
    }

    fn walk(&self, ends: Ends<'_>, course: Course, _: Disk, visit: &mut dyn Visit) -> Result<(), Unread> {
        let _ended_early = self
            .0
            .walk(ends, course.descending)
            .flatten()
            .try_for_each(|(key, stored)| visit(key, Some(stored)));
        Ok(())
    }
}
