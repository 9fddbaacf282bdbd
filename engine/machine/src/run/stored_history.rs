//! The items of a history in the store. One has a *piece* of the changes of one entry, or is a *tail* of several small entries under the
//! revision of the last. A group's own history has this form, and so has that of an arrival.

use std::borrow::Cow;

use crate::call::changes::HistoryPage;
use crate::call::{put_sized, take, take_sized};
use crate::state::{Keys, NotYet};

/// A page ends with this many entries or bytes.
pub(super) const PAGE: (u64, u64) = (1024, 1 << 20);
/// Looking through this many bytes of changes counts as one [step](Keys::count_step).
const STEP_BYTES: usize = 128;

/// The value of an item.
pub(super) enum Item<'k> {
    Piece(u64, &'k [u8]),
    Tail(&'k [u8]),
}

/// The revision and the changes of an entry.
pub(super) type Logged<'k> = (u64, Cow<'k, [u8]>);

/// Entries whose revisions rise.
pub(super) type Entries<'k> = Box<dyn Iterator<Item = Result<Logged<'k>, NotYet>> + 'k>;

pub(super) fn add_to_tail(tail: &mut Vec<u8>, revision: u64, changes: &[u8]) {
    tail.extend(revision.to_le_bytes());
    put_sized(tail, changes);
}

fn take_from_tail<'k>(tail: &mut &'k [u8]) -> Option<Logged<'k>> {
    Some((u64::from_le_bytes(take(tail)?), take_sized(tail)?.into()))
}

/// The entries after a revision in some items, which are in the order of their keys.
pub(super) fn entries<'k>(
    items: impl Iterator<Item = Result<Item<'k>, NotYet>> + 'k,
    after: u64,
) -> Entries<'k> {
    let (mut items, mut tail) = (items.peekable(), &[][..]);
    let all = std::iter::from_fn(move || {
        loop {
            if let Some(entry) = take_from_tail(&mut tail) {
                return Some(Ok(entry));
            }
            let (revision, mut changes) = match items.next()? {
                Ok(Item::Piece(revision, piece)) => (revision, Cow::Borrowed(piece)),
                Ok(Item::Tail(next)) => {
                    tail = next;
                    continue;
                }
                Err(missed) => return Some(Err(missed)),
            };
            loop {
                match items.peek() {
                    Some(Ok(Item::Piece(of, piece))) if *of == revision => {
                        changes.to_mut().extend_from_slice(piece)
                    }
                    Some(Err(missed)) => return Some(Err(*missed)),
                    _ => return Some(Ok((revision, changes))),
                }
                items.next();
            }
        }
    });
    Box::new(all.filter(move |entry| !matches!(entry, Ok((revision, _)) if *revision <= after)))
}

/// The first of some entries, with what `keep` leaves of their changes. All of them reach a revision.
pub(super) fn page(
    keys: &dyn Keys,
    entries: Entries<'_>,
    (forgotten, reaches): (u64, u64),
    keep: impl Fn(&[u8]) -> Vec<u8>,
) -> Result<HistoryPage, NotYet> {
    let (mut page, mut bytes) = (HistoryPage { forgotten, reaches, entries: Vec::new() }, 0);
    for (entry, count) in entries.zip(0..) {
        let (revision, changes) = entry?;
        if count >= PAGE.0 || bytes >= PAGE.1 {
            page.reaches = revision - 1;
            break;
        }
        bytes += changes.len() as u64;
        changes.chunks(STEP_BYTES).for_each(|_| keys.count_step());
        page.entries.extend(Some((revision, keep(&changes))).filter(|(_, kept)| !kept.is_empty()));
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::state::{Ends, Walk};

    #[derive(Default)]
    struct Steps(Cell<usize>);

    impl Keys for Steps {
        fn value(&self, _: &[u8]) -> Result<Option<&[u8]>, NotYet> {
            Ok(None)
        }

        fn walk(&self, _: Ends<'_>, _: bool) -> Walk<'_> {
            Box::new(std::iter::empty())
        }

        fn count_step(&self) {
            self.0.set(self.0.get() + 1);
        }
    }

    #[test]
    fn a_page_counts_the_changes_that_it_leaves_out() {
        let (steps, batch) = (Steps::default(), vec![0; 1000 * STEP_BYTES]);
        let entries = entries([Ok(Item::Piece(1, &batch))].into_iter(), 0);
        assert!(page(&steps, entries, (0, 1), |_| Vec::new()).unwrap().entries.is_empty());
        assert_eq!(steps.0.get(), 1000);
    }
}
