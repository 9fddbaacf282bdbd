//! Byte strings in a row, found by rank and, where they are sorted, by their bytes: a B+ tree whose inner pages count.
//!
//! A leaf is a pack of entries. An inner page has a [`Child`] for each page below. The root stands under the key, so a
//! small sequence has no parts.

use std::cmp::Ordering;
use std::ops::Range;

use smallvec::SmallVec;

use super::extent::{Reader, Writer};
use crate::base::pack::{self, Pack, put_number};

/// The most bytes of a page, unless it is one entry. Tests have small pages, and so have high trees.
pub(super) const PAGE_BYTES_MAX: usize = if cfg!(test) { 200 } else { 2048 };
/// The most entries of a leaf, which is searched from its front.
const LEAF_LEN_MAX: usize = 128;
const HEIGHT_MAX: u8 = 32;

const PREFIX_BYTES: usize = 23;
const CHILD_BYTES: usize = 17 + PREFIX_BYTES;

/// A page as its parent knows it: how many entries lie below, its number, and how its first entry begins.
#[derive(Clone, Copy)]
struct Child<'p>(&'p [u8; CHILD_BYTES]);

impl<'p> Child<'p> {
    fn word(self, at: usize) -> u64 {
        u64::from_le_bytes(self.0.as_chunks().0[at])
    }

    fn len(self) -> usize {
        usize::try_from(self.word(0) & 0xffff_ffff_ffff).unwrap_or(0)
    }

    fn number(self) -> u64 {
        self.word(1)
    }

    fn prefix(self) -> &'p [u8] {
        &self.0[17..][..usize::from(self.0[16]).min(PREFIX_BYTES)]
    }

    fn encode(number: u64, page: &[u8], len: usize, height: u8) -> [u8; CHILD_BYTES] {
        let first = if height == 0 { Pack(page).next() } else { children(page).next().map(Child::prefix) };
        let prefix = first.map_or(&[][..], |first| &first[..first.len().min(PREFIX_BYTES)]);
        let mut child = [0; CHILD_BYTES];
        child[..8].copy_from_slice(&(len as u64).to_le_bytes());
        child[8..16].copy_from_slice(&number.to_le_bytes());
        child[16] = u8::try_from(prefix.len()).expect("a prefix is short");
        child[17..][..prefix.len()].copy_from_slice(prefix);
        child
    }

    /// Its page, if that and a page of `len` entries and `bytes` together are at most half full.
    fn page_beside(self, parts: Reader<'_>, height: u8, (len, bytes): (usize, usize)) -> Option<&[u8]> {
        let room = (PAGE_BYTES_MAX / 2).saturating_sub(bytes);
        if room == 0 || height == 0 && len + self.len() > LEAF_LEN_MAX / 2 {
            return None;
        }
        Some(parts.get(self.number())).filter(|page| page.len() <= room)
    }

    /// Whether its first entry sorts before `key`. The page, which is of this height, is read only if the prefix ties.
    #[inline]
    fn starts_before(self, parts: Reader<'_>, height: u8, key: &[u8]) -> bool {
        match compare(self.prefix(), &key[..key.len().min(PREFIX_BYTES)]) {
            Ordering::Equal if key.len() > PREFIX_BYTES => {
                let (_, leaf) = leaf_at(parts, parts.get(self.number()), height, 0..self.len(), 0);
                Pack(leaf).next().is_some_and(|first| first < key)
            }
            order => order.is_lt(),
        }
    }
}

fn children(page: &[u8]) -> impl Iterator<Item = Child<'_>> {
    page.as_chunks().0.iter().map(Child)
}

/// Compares as slices do. The first eight bytes mostly tell, and need no call.
#[inline]
#[expect(clippy::big_endian_bytes, reason = "numbers compare as the bytes do")]
fn compare(one: &[u8], other: &[u8]) -> Ordering {
    match (one.first_chunk(), other.first_chunk()) {
        (Some(a), Some(b)) if a != b => u64::from_be_bytes(*a).cmp(&u64::from_be_bytes(*b)),
        (Some(_), Some(_)) => one.cmp(other),
        _ => one.iter().cmp(other),
    }
}

/// The place of the child that has a rank, or else of the last one, and the rank of its first entry.
fn child_at(all: &[[u8; CHILD_BYTES]], rank: usize) -> (usize, usize) {
    let (mut at, mut start) = (0, 0);
    while at + 1 < all.len() && start + Child(&all[at]).len() <= rank {
        start += Child(&all[at]).len();
        at += 1;
    }
    (at, start)
}

/// Where the entries of some ranks stand in a leaf of `len` entries.
fn bytes_in_leaf(leaf: &[u8], len: usize, ranks: &Range<usize>) -> Range<usize> {
    let skip = |from: usize, count: usize, rank: usize| match rank == len {
        true => leaf.len(),
        false => from + Pack(&leaf[from..]).bytes_of(count),
    };
    let start = skip(0, ranks.start, ranks.start);
    start..skip(start, ranks.len(), ranks.end)
}

/// The entries below a page that an edit replaces.
#[derive(Clone)]
enum Target<'k> {
    Ranks(Range<usize>),
    /// In a sorted sequence: `len` entries, none or one, from the rank of `key` on. `is_last`: no page follows this one.
    Sorted {
        key: &'k [u8],
        len: usize,
        is_last: bool,
    },
}

impl Target<'_> {
    fn len(&self) -> usize {
        match self {
            Target::Ranks(ranks) => ranks.len(),
            Target::Sorted { len, .. } => *len,
        }
    }

    /// Where they stand in a leaf of `leaf_len` entries. `None`: they begin the next leaf.
    fn bytes_in(&self, leaf: &[u8], leaf_len: usize) -> Option<Range<usize>> {
        let (key, len, is_last) = match *self {
            Target::Ranks(ref ranks) => return Some(bytes_in_leaf(leaf, leaf_len, ranks)),
            Target::Sorted { key, len, is_last } => (key, len, is_last),
        };
        // Prefetches the leaf, whose cache lines the search would load one by one.
        std::hint::black_box(leaf.iter().step_by(64).fold(0, |all, byte| all ^ byte));
        let (mut rest, mut start) = (Pack(leaf), 0);
        while let Some(entry) = rest.next() {
            let end = leaf.len() - rest.0.len();
            if compare(entry, key).is_ge() {
                return Some(start..if len == 0 { start } else { end });
            }
            start = end;
        }
        (is_last && len == 0).then_some(start..start)
    }
}

/// The one child of a page that an edit concerns. Most edits split and join no page, and change the stored pages in place.
struct Below<'k> {
    /// Its place in its parent.
    at: usize,
    child: [u8; CHILD_BYTES],
    sibling: Option<[u8; CHILD_BYTES]>,
    height: u8,
    /// The target within the child.
    target: Target<'k>,
}

impl<'k> Below<'k> {
    /// The child of a page of this height that has all of a target.
    #[inline]
    fn find(parts: Reader<'_>, page: &[u8], height: u8, target: &Target<'k>) -> Option<Below<'k>> {
        let (height, all) = (height.checked_sub(1)?, page.as_chunks().0);
        let (at, target) = match *target {
            Target::Ranks(ref ranks) => {
                let (at, start) = child_at(all, ranks.start);
                let ranks = ranks.start - start..ranks.end - start;
                (ranks.end <= Child(all.get(at)?).len()).then_some((at, Target::Ranks(ranks)))?
            }
            Target::Sorted { key, len, is_last } => {
                let at =
                    all.get(1..)?.partition_point(|child| Child(child).starts_before(parts, height, key));
                (at, Target::Sorted { key, len, is_last: is_last && at + 1 == all.len() })
            }
        };
        Some(Below { at, child: all[at], sibling: all.get(at + 1).copied(), height, target })
    }

    /// Makes the edit, and returns the bytes that change in the parent. `None`: the tree needs another shape, and nothing has changed.
    fn edit(self, parts: &mut Writer<'_>, new: New<'_>) -> Option<(Range<usize>, [u8; CHILD_BYTES])> {
        let (number, old_len) = (Child(&self.child).number(), Child(&self.child).len());
        let (page, len) = (parts.reader().get(number), old_len.checked_sub(self.target.len())? + new.0);
        let mut child = self.child;
        child[..8].copy_from_slice(&(len as u64).to_le_bytes());
        if self.height > 0 {
            let (at, below) =
                Below::find(parts.reader(), page, self.height, &self.target)?.edit(parts, new)?;
            if at.start == 0 {
                child = Child::encode(number, &below, len, self.height);
            }
            parts.splice(number, at, &below);
        } else {
            let at = self.target.bytes_in(page, old_len)?;
            let bytes = page.len() - at.len() + new.1.len();
            let absorbs = |sibling| Child(&sibling).page_beside(parts.reader(), 0, (len, bytes)).is_some();
            let fits = (1..=PAGE_BYTES_MAX).contains(&bytes) && len <= LEAF_LEN_MAX;
            if page.is_empty() || !fits || bytes < page.len() && self.sibling.is_some_and(absorbs) {
                return None;
            }
            if at.start == 0 {
                child = Child::encode(number, if new.0 > 0 { new.1 } else { &page[at.end..] }, len, 0);
            }
            parts.splice(number, at, new.1);
        }
        Some((self.at * CHILD_BYTES..(self.at + 1) * CHILD_BYTES, child))
    }
}

/// The leaf below a page that has the entry of a rank, with the ranks of its entries.
fn leaf_at<'p>(
    parts: Reader<'p>,
    mut page: &'p [u8],
    height: u8,
    mut ranks: Range<usize>,
    rank: usize,
) -> (Range<usize>, &'p [u8]) {
    for _ in 0..height {
        let mut end = ranks.start;
        let found = children(page).find(|child| {
            end += child.len();
            rank < end
        });
        let Some(child) = found else { return (ranks, &[]) };
        (ranks, page) = (end - child.len()..end, parts.get(child.number()));
    }
    (ranks, page)
}

/// A tree: the whole sequence, or a page with all that lies below it.
#[derive(Clone, Debug, Default)]
pub(super) struct Sequence {
    len: usize,
    /// 0: the page is a leaf.
    height: u8,
    page: Vec<u8>,
}

/// Entries to insert: how many, and their pack.
type New<'n> = (usize, &'n [u8]);

/// The children that take the place of some.
type Children = SmallVec<[u8; CHILD_BYTES], 2>;

impl Sequence {
    #[inline]
    pub(super) fn decode(pack: &mut Pack<'_>) -> Option<Sequence> {
        let (len, height, page) = Sequence::split(pack)?;
        Some(Sequence { len, height, page: pack::editable(page) })
    }

    /// The length, the height and the root page of an encoded one.
    #[inline]
    pub(super) fn split<'p>(pack: &mut Pack<'p>) -> Option<(usize, u8, &'p [u8])> {
        Some((
            pack.number::<isize>()?.unsigned_abs(),
            pack.number().filter(|height| *height < HEIGHT_MAX)?,
            pack.next()?,
        ))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_number(out, self.len as u64);
        out.push(self.height);
        pack::put(out, &self.page);
    }

    pub(super) fn inline_bytes(&self) -> usize {
        self.page.len()
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_small(&self) -> bool {
        self.height == 0
    }

    pub(super) fn get<'a>(&'a self, parts: Reader<'a>, rank: usize) -> Option<&'a [u8]> {
        let (ranks, leaf) = leaf_at(parts, &self.page, self.height, 0..self.len, rank);
        Pack(leaf).nth(rank - ranks.start)
    }

    /// The entries of some ranks, ascending or `descending`.
    pub(super) fn range<'a>(
        &'a self,
        parts: Reader<'a>,
        ranks: Range<usize>,
        descending: bool,
    ) -> Entries<'a> {
        let unread = ranks.start..ranks.end.min(self.len);
        Entries { sequence: self, parts, unread, descending, leaf: Pack(&[]).take(0), stack: SmallVec::new() }
    }

    /// How many entries of a sorted sequence stand before `key`.
    pub(super) fn rank(&self, parts: Reader<'_>, key: &[u8]) -> usize {
        let (mut page, mut rank) = (&self.page[..], 0);
        for below in (0..self.height).rev() {
            let all = page.as_chunks().0;
            let before = all.partition_point(|child| Child(child).starts_before(parts, below, key));
            let Some(last) = before.checked_sub(1) else { return rank.min(self.len) };
            rank += children(page).take(last).map(Child::len).sum::<usize>();
            page = parts.get(Child(&all[last]).number());
        }
        (rank + Pack(page).take_while(|entry| compare(entry, key).is_lt()).count()).min(self.len)
    }

    /// The rank at which a binary search by `is_before` ends. Logs depend on the ranks that it probes, since the entries may be unsorted.
    pub(super) fn bisect(&self, parts: Reader<'_>, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let (mut ranks, mut in_leaf) = (0..self.len, 0..0);
        // The entries of the last leaf that have been read, and its rest.
        let (mut read, mut rest) = (Vec::with_capacity(LEAF_LEN_MAX.min(self.len)), Pack(&[]));
        while !ranks.is_empty() {
            let middle = ranks.start.midpoint(ranks.end);
            if !in_leaf.contains(&middle) {
                (in_leaf, rest.0) = leaf_at(parts, &self.page, self.height, 0..self.len, middle);
                read.clear();
            }
            let at = middle - in_leaf.start;
            while read.len() <= at
                && let Some(entry) = rest.next()
            {
                read.push(entry);
            }
            ranks = if read.get(at).is_some_and(|entry| is_before(entry)) {
                middle + 1..ranks.end
            } else {
                ranks.start..middle
            };
        }
        ranks.start
    }

    /// How many entries of a sorted sequence stand before `prefix` or begin with it.
    pub(super) fn rank_behind(&self, parts: Reader<'_>, prefix: &[u8]) -> usize {
        let Some(last) = prefix.iter().rposition(|byte| *byte != 0xff) else { return self.len };
        let mut behind = SmallVec::<u8, 32>::from(&prefix[..=last]);
        behind[last] += 1;
        self.rank(parts, &behind)
    }

    /// The rank for `prefix` in a sorted sequence, and the rest of the entry there if it begins so.
    pub(super) fn find<'a>(&'a self, parts: Reader<'a>, prefix: &[u8]) -> (usize, Option<&'a [u8]>) {
        let rank = self.rank(parts, prefix);
        (rank, self.get(parts, rank).and_then(|entry| entry.strip_prefix(prefix)))
    }

    pub(super) fn remove(&mut self, parts: &mut Writer<'_>, ranks: Range<usize>) {
        self.splice::<&[u8]>(parts, ranks, []);
    }

    /// Puts entries in the place of those of some ranks.
    pub(super) fn splice<E: AsRef<[u8]>>(
        &mut self,
        parts: &mut Writer<'_>,
        ranks: Range<usize>,
        entries: impl IntoIterator<Item = E>,
    ) {
        let mut count = 0;
        let new = pack::of(entries.into_iter().inspect(|_| count += 1));
        let end = ranks.end.min(self.len);
        let (ranks, is_append) = (ranks.start.min(end)..end, ranks.start >= self.len);
        if ranks.is_empty() && count == 0 {
            return;
        }
        if self.edit_in_place(parts, &Target::Ranks(ranks.clone()), (count, &new)).is_none() {
            self.edit(parts, ranks, (count, &new), is_append);
            self.fit_root(parts, is_append);
        }
    }

    /// Adds an entry to a sorted sequence.
    pub(super) fn insert_sorted(&mut self, parts: &mut Writer<'_>, key: &[u8]) {
        let target = Target::Sorted { key, len: 0, is_last: true };
        if self.is_small() || self.edit_in_place(parts, &target, (1, &pack::of([key]))).is_none() {
            let rank = self.rank(parts.reader(), key);
            self.splice(parts, rank..rank, [key]);
        }
    }

    /// Removes an entry that a sorted sequence has.
    pub(super) fn remove_sorted(&mut self, parts: &mut Writer<'_>, key: &[u8]) {
        if self.edit_in_place(parts, &Target::Sorted { key, len: 1, is_last: true }, (0, &[])).is_none() {
            let rank = self.rank(parts.reader(), key);
            self.remove(parts, rank..rank + 1);
        }
    }

    /// Makes an edit that splits and joins no page. `None`: nothing has changed.
    fn edit_in_place(&mut self, parts: &mut Writer<'_>, target: &Target<'_>, new: New<'_>) -> Option<()> {
        let len = self.len.checked_sub(target.len())? + new.0;
        let (at, child) = Below::find(parts.reader(), &self.page, self.height, target)?.edit(parts, new)?;
        self.page[at].copy_from_slice(&child);
        self.len = len;
        self.fit_root(parts, false);
        Some(())
    }

    /// Makes the tree higher while its root is too large, and lower while that has a single child.
    fn fit_root(&mut self, parts: &mut Writer<'_>, is_append: bool) {
        while !self.fits() {
            let mut below = Children::new();
            self.write(parts, None, is_append, &mut below);
            (self.page, self.height) = (below.concat(), self.height + 1);
        }
        while self.height > 0 && self.page.len() <= CHILD_BYTES {
            let Some(only) = children(&self.page).next() else { return *self = Sequence::default() };
            if parts.reader().get(only.number()).len() > PAGE_BYTES_MAX {
                break;
            }
            let below = self.load(parts, only);
            parts.put(only.number(), below.page.len(), &[]);
            *self = below;
        }
    }

    fn fits(&self) -> bool {
        self.page.len() <= PAGE_BYTES_MAX && (self.height > 0 || self.len <= LEAF_LEN_MAX)
    }

    fn load(&self, parts: &Writer<'_>, child: Child<'_>) -> Sequence {
        let page = pack::editable(parts.reader().get(child.number()));
        Sequence { len: child.len(), height: self.height - 1, page }
    }

    /// Changes the pages below, and this one in memory, where it may get any size.
    fn edit(&mut self, parts: &mut Writer<'_>, ranks: Range<usize>, new: New<'_>, is_append: bool) {
        if self.height > 0 {
            self.edit_children(parts, &ranks, new, is_append);
        } else {
            let bytes = bytes_in_leaf(&self.page, self.len, &ranks);
            pack::replace(&mut self.page, bytes, new.1);
        }
        self.len = self.len - ranks.len() + new.0;
    }

    fn edit_children(
        &mut self,
        parts: &mut Writer<'_>,
        ranks: &Range<usize>,
        mut new: New<'_>,
        is_append: bool,
    ) {
        let all = self.page.as_chunks().0;
        let (first, mut start) = child_at(all, ranks.start);
        let (mut next, mut written) = (first, Children::new());
        while let Some(child) = all.get(next).map(Child).filter(|_| next == first || start < ranks.end) {
            let within = |rank: usize| rank.saturating_sub(start).min(child.len());
            let mut below = self.load(parts, child);
            let old_bytes = below.page.len();
            below.edit(parts, within(ranks.start)..within(ranks.end), std::mem::take(&mut new), is_append);
            (start, next) = (start + child.len(), next + 1);
            let has_shrunk = (1..old_bytes).contains(&below.page.len()) && start >= ranks.end;
            if has_shrunk && all.get(next).is_some_and(|sibling| below.absorb(parts, Child(sibling))) {
                next += 1;
            }
            below.write(parts, Some((child.number(), old_bytes)), is_append, &mut written);
        }
        pack::replace(&mut self.page, first * CHILD_BYTES..next * CHILD_BYTES, written.as_flattened());
    }

    /// Takes in the page behind it, if that has room.
    fn absorb(&mut self, parts: &mut Writer<'_>, sibling: Child<'_>) -> bool {
        let Some(page) = sibling.page_beside(parts.reader(), self.height, (self.len, self.page.len())) else {
            return false;
        };
        self.page.extend_from_slice(page);
        self.len += sibling.len();
        parts.put(sibling.number(), page.len(), &[]);
        true
    }

    /// Writes the page as none, one or several, in the place of the part of an `old` number and length.
    fn write(
        &self,
        parts: &mut Writer<'_>,
        mut old: Option<(u64, usize)>,
        is_append: bool,
        out: &mut Children,
    ) {
        let mut rest = &self.page[..];
        while !rest.is_empty() {
            let (bytes, len) = if self.fits() { (rest.len(), self.len) } else { self.piece(rest, is_append) };
            let (number, old_bytes) = old.take().unwrap_or_else(|| (parts.new_page(), 0));
            parts.put(number, old_bytes, &rest[..bytes]);
            out.push(Child::encode(number, rest, len, self.height));
            rest = &rest[bytes..];
        }
        if let Some((number, old_bytes)) = old {
            parts.put(number, old_bytes, &[]);
        }
    }

    /// The bytes and entries that `rest` gives to the next page of a split. Appends leave full pages behind.
    fn piece(&self, rest: &[u8], is_append: bool) -> (usize, usize) {
        let share = |max: usize| if is_append { max } else { max * 5 / 8 };
        if self.height > 0 {
            let bytes = (share(PAGE_BYTES_MAX / CHILD_BYTES) * CHILD_BYTES).min(rest.len());
            return (bytes, children(&rest[..bytes]).map(Child::len).sum());
        }
        let (mut entries, mut piece) = (Pack(rest), (rest.len(), 0));
        while piece.1 < share(LEAF_LEN_MAX) && entries.next().is_some() {
            let bytes = rest.len() - entries.0.len();
            if piece.1 > 0 && bytes > share(PAGE_BYTES_MAX) {
                break;
            }
            piece = (bytes, piece.1 + 1);
        }
        piece
    }
}

/// Entries of a sequence. A leaf that is not in memory is passed over, so that one run asks for all such leaves.
pub(super) struct Entries<'a> {
    sequence: &'a Sequence,
    parts: Reader<'a>,
    /// The ranks whose leaves are still to be read.
    unread: Range<usize>,
    descending: bool,
    /// The rest of the current leaf: ascending, and descending.
    leaf: std::iter::Take<Pack<'a>>,
    stack: SmallVec<&'a [u8], 1>,
}

impl Entries<'_> {
    fn read_leaf(&mut self) {
        let (Range { start, end }, Sequence { len, height, page }) = (self.unread.clone(), self.sequence);
        let rank = if self.descending { end - 1 } else { start };
        let (ranks, leaf) = leaf_at(self.parts, page, *height, 0..*len, rank);
        let wanted = ranks.start.max(start)..ranks.end.min(end);
        let skipped = Pack(leaf).bytes_of(wanted.start - ranks.start);
        self.leaf = Pack(&leaf[skipped..]).take(wanted.len());
        if self.descending {
            self.stack.extend(&mut self.leaf);
            self.unread.end = wanted.start;
        } else {
            self.unread.start = wanted.end;
        }
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        loop {
            let entry = self.leaf.next().or_else(|| self.stack.pop());
            if entry.is_some() || self.unread.is_empty() {
                return entry;
            }
            self.read_leaf();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::keyspace::Parts;
    use crate::data::types::Extent;
    use crate::test_keys::TestKeys;

    /// Replicas of two releases must have the same pages, because the size of a value follows from them.
    #[test]
    fn an_edit_in_place_gives_the_pages_of_an_edit_by_copies() {
        let mut rng = fastrand::Rng::with_seed(1);
        let [mut one, mut other] = <[(TestKeys, Extent, Sequence); 2]>::default();
        for step in 0..4000 {
            let len = one.2.len();
            let start = [0, len, rng.usize(..=len)][rng.usize(..3)];
            let ranks = start..len.min(start + rng.usize(..if step < 2000 { 2 } else { 6 }));
            let new: Vec<_> = (0..rng.usize(..3))
                .map(|_| vec![rng.u8(..); [0, 5, 5, 30, 30, 250][rng.usize(..6)]])
                .collect();
            one.2.splice(&mut one.1.writer(&mut one.0), ranks.clone(), &new);
            if !ranks.is_empty() || !new.is_empty() {
                let parts = &mut other.1.writer(&mut other.0);
                other.2.edit(parts, ranks, (new.len(), &pack::of(&new)), start == len);
                other.2.fit_root(parts, start == len);
            }
            assert_eq!((one.1, one.2.len, &one.2.page), (other.1, other.2.len, &other.2.page), "{step}");
            assert!(one.0.parts(one.1.id, 0).eq(other.0.parts(other.1.id, 0)), "{step}");
        }
    }

    #[test]
    fn an_edit_by_key_gives_the_pages_of_an_edit_by_rank() {
        let (mut rng, mut all) = (fastrand::Rng::with_seed(2), Vec::<Vec<u8>>::new());
        let [mut one, mut other] = <[(TestKeys, Extent, Sequence); 2]>::default();
        for step in 0..4000_usize {
            let (by_key, by_rank) = (&mut one.1.writer(&mut one.0), &mut other.1.writer(&mut other.0));
            if !all.is_empty() && rng.usize(..4) < if step < 2000 { 1 } else { 3 } {
                let rank = rng.usize(..all.len());
                one.2.remove_sorted(by_key, &all.remove(rank));
                other.2.remove(by_rank, rank..rank + 1);
            } else {
                let (number, width) =
                    ([step, rng.usize(..=step)][rng.usize(..2)], [4, 4, 30, 250][rng.usize(..4)]);
                let key = format!("{number:0width$}-{step}").into_bytes();
                let rank = all.binary_search(&key).unwrap_err();
                one.2.insert_sorted(by_key, &key);
                other.2.splice(by_rank, rank..rank, [&key]);
                all.insert(rank, key);
            }
            assert_eq!((one.1, one.2.len, &one.2.page), (other.1, other.2.len, &other.2.page), "{step}");
            assert!(one.0.parts(one.1.id, 0).eq(other.0.parts(other.1.id, 0)), "{step}");
        }
    }
}
