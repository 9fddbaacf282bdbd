//! The keys that clients watch, as one replica knows them. Neither the log nor a checkpoint has them.
//!
//! A watch goes by the token of its newest WATCH, and a later WATCH names the token that it continues. So a token is
//! intact only if this replica has seen every WATCH of its chain and no change since. Any other token makes EXEC answer nil.
//! A leader that hands over gives its intact watches to the next one, and a slot move takes the watched keys of its slots along.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use std::num::NonZeroU64;
use std::ops::Range;

use redis::pack::{self, Pack};
use redis::{Command, List, Watched, key_slot};

/// The memory of a group's watches, at most. Beyond it the oldest are dropped, which breaks them.
const BYTES_MAX: usize = 16 << 20;

const TOO_MANY: &str =
    "ERR the keys that one client watches take at most 16 MiB, with 128 bytes more for each";

/// The memory of a watch beside its keys, and of a key beside its bytes.
const WATCH_BYTES: usize = 64;
const KEY_BYTES: usize = 128;

/// A watch's number in the order of creation. It stays when the token changes.
type Id = u64;

#[derive(Debug)]
struct Watch {
    token: u64,
    /// `None`: a key has changed. The watch is kept until it is given back, because a node of release 0.2.0 sends
    /// every WATCH of a transaction as a first one, under one token.
    keys: Option<Vec<Watched>>,
    /// The memory of the keys.
    bytes: usize,
}

/// The watches of one group.
#[derive(Debug, Default)]
pub(super) struct Watches {
    all: BTreeMap<Id, Watch>,
    by_token: HashMap<u64, Id>,
    /// The intact watches of a key, by database.
    by_key: HashMap<Vec<u8>, BTreeSet<(u8, Id)>>,
    last_id: Id,
    bytes: usize,
}

impl Watches {
    /// Whether no key is watched.
    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// The watched keys of all databases.
    pub(super) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.by_key.keys().map(Vec::as_slice)
    }

    /// Adds keys to the watch `previous`, or to a new one, which goes by `token` from then on. A repeated call changes nothing.
    ///
    /// # Errors
    /// The watch alone exceeds the limit, and is broken.
    pub(super) fn add(
        &mut self,
        previous: Option<u64>,
        token: u64,
        keys: Vec<Watched>,
    ) -> Result<(), &'static str> {
        let id = match previous.filter(|_| !runtime::mutant!("watch.begins_anew")) {
            None => self.by_token.get(&token).copied().unwrap_or_else(|| self.create(token)),
            Some(previous) if self.by_token.contains_key(&token) => {
                self.remove(previous);
                return Ok(());
            }
            Some(previous) => {
                let Some(id) = self.by_token.remove(&previous) else { return Ok(()) };
                self.by_token.insert(token, id);
                id
            }
        };
        let watch = self.all.get_mut(&id).expect("a token names a watch");
        watch.token = token;
        if let Some(known) = &mut watch.keys {
            for key in keys {
                if self.by_key.entry(key.key.clone()).or_default().insert((key.db, id)) {
                    watch.bytes += key.key.len() + KEY_BYTES;
                    self.bytes += key.key.len() + KEY_BYTES;
                    known.push(key);
                }
                if watch.bytes + WATCH_BYTES > BYTES_MAX {
                    self.break_watch(id);
                    return Err(TOO_MANY);
                }
            }
        }
        while self.bytes > BYTES_MAX
            && let Some((_, oldest)) = self.all.first_key_value()
        {
            self.remove(oldest.token);
        }
        Ok(())
    }

    fn create(&mut self, token: u64) -> Id {
        self.last_id += 1;
        self.all.insert(self.last_id, Watch { token, keys: Some(Vec::new()), bytes: 0 });
        self.by_token.insert(token, self.last_id);
        self.bytes += WATCH_BYTES;
        self.last_id
    }

    /// Removes a watch.
    pub(super) fn remove(&mut self, token: u64) {
        if let Some(id) = self.by_token.remove(&token) {
            self.break_watch(id);
            self.all.remove(&id);
            self.bytes -= WATCH_BYTES;
        }
    }

    /// The keys of an intact watch.
    pub(super) fn get(&self, token: u64) -> Option<Vec<Watched>> {
        self.all.get(self.by_token.get(&token)?)?.keys.clone()
    }

    /// Breaks the watches of a key that has changed.
    #[inline]
    pub(super) fn touch(&mut self, db: u8, key: &[u8]) {
        while !self.is_empty()
            && let Some(ids) = self.by_key.get(key)
            && let Some(&(_, id)) = ids.range((db, 0)..=(db, Id::MAX)).next()
        {
            self.break_watch(id);
        }
    }

    /// The watched keys of some databases, in their order.
    pub(super) fn keys(&self, is_wanted: impl Fn(u8) -> bool) -> BTreeSet<(u8, Vec<u8>)> {
        let all = self.all.values().flat_map(|watch| watch.keys.iter().flatten());
        all.filter(|watched| is_wanted(watched.db)).map(|watched| (watched.db, watched.key.clone())).collect()
    }

    /// The queries that make the intact watches on another replica with the same state. A watch gets its token with its last
    /// database, so that it is never intact with only some of its keys.
    pub(super) fn as_queries(&self) -> Vec<Vec<u8>> {
        let mut queries = Vec::new();
        for Watch { token, keys, .. } in self.all.values() {
            let (token, mut by_database) = (*token, BTreeMap::<u8, Vec<&[u8]>>::new());
            keys.iter()
                .flatten()
                .for_each(|watched| by_database.entry(watched.db).or_default().push(&watched.key));
            for (place, (&db, keys)) in (1..).zip(&by_database) {
                let keys = List::slice(keys);
                let query = match by_database.len() {
                    1 => Command::Watch { token, db, keys },
                    count if place < count => Command::Watch { token: !token, db, keys },
                    _ => Command::WatchMore { previous: !token, token, db, keys },
                };
                queries.push(query.to_vec());
            }
        }
        queries
    }

    /// Encodes the keys that intact watches have in some slots. Those of a watch are left out together if they exceed `bytes_max`.
    pub(super) fn in_slots(&self, slots: &Range<u16>, bytes_max: usize) -> Vec<u8> {
        let mut out = Vec::new();
        for Watch { token, keys, .. } in self.all.values() {
            let before = out.len();
            for Watched { db, key, expires } in
                keys.iter().flatten().filter(|watched| slots.contains(&key_slot(&watched.key)))
            {
                pack::put_numbers(&mut out, [*token, (*db).into(), expires.map_or(0, u64::from)]);
                pack::put(&mut out, key);
            }
            out.truncate(if out.len() > bytes_max { before } else { usize::MAX });
        }
        out
    }

    /// Adds what [`Watches::in_slots`] has encoded in a group whose time is `shift_ms` earlier.
    pub(super) fn adopt(&mut self, bytes: &[u8], shift_ms: i64) -> Option<()> {
        let (mut by_token, rest) = (BTreeMap::<u64, Vec<Watched>>::new(), &mut Pack(bytes));
        while !rest.0.is_empty() {
            let (token, db, at) = (rest.number()?, rest.number()?, rest.number::<u64>()?);
            let expires =
                NonZeroU64::new(if at == 0 { 0 } else { at.saturating_add_signed(shift_ms).max(1) });
            by_token.entry(token).or_default().push(Watched { db, key: rest.next()?.to_vec(), expires });
        }
        // A watch that is too large with them is broken.
        by_token.into_iter().for_each(|(token, keys)| _ = self.add(None, token, keys));
        Some(())
    }

    /// Takes the keys of some slots out of all watches, and removes a watch that has no others.
    pub(super) fn forget(&mut self, slots: &Range<u16>) {
        let has_gone = |watched: &Watched| slots.contains(&key_slot(&watched.key));
        let affected = self.all.values().filter(|watch| watch.keys.iter().flatten().any(has_gone));
        for (token, keys) in Vec::from_iter(affected.map(|watch| (watch.token, watch.keys.clone()))) {
            let left = Vec::from_iter(keys.into_iter().flatten().filter(|watched| !has_gone(watched)));
            self.remove(token);
            if !left.is_empty() {
                _ = self.add(None, token, left);
            }
        }
    }

    fn break_watch(&mut self, id: Id) {
        let watch = self.all.get_mut(&id).expect("the indexes name watches");
        self.bytes -= std::mem::take(&mut watch.bytes);
        for Watched { db, key, .. } in watch.keys.take().unwrap_or_default() {
            if self.by_key.get_mut(&key).is_some_and(|ids| ids.remove(&(db, id)) && ids.is_empty()) {
                self.by_key.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(names: &str) -> Vec<Watched> {
        names.split(' ').map(|name| Watched { db: 0, key: name.into(), expires: None }).collect()
    }

    impl Watches {
        fn watch(&mut self, previous: Option<u64>, token: u64, names: &str) {
            self.add(previous, token, keys(names)).unwrap();
        }

        fn holds_nothing(&self) -> bool {
            self.all.is_empty() && self.by_token.is_empty() && self.by_key.is_empty() && self.bytes == 0
        }
    }

    #[test]
    fn a_change_breaks_the_watches_of_its_key_and_no_others() {
        let mut watches = Watches::default();
        watches.watch(None, 1, "a b");
        watches.watch(None, 2, "b b");
        watches.watch(None, 3, "c");
        watches.touch(1, b"a");
        assert_eq!(watches.get(1), Some(keys("a b")), "that of another database");
        watches.touch(0, b"b");
        assert_eq!([1, 2, 3].map(|token| watches.get(token)), [None, None, Some(keys("c"))]);
        (1..=3).for_each(|token| watches.remove(token));
        assert!(watches.holds_nothing());
    }

    #[test]
    fn a_later_watch_continues_only_an_intact_one() {
        let mut watches = Watches::default();
        for _repeated in 0..2 {
            watches.watch(None, 1, "a");
            watches.watch(Some(1), 2, "b a");
            assert_eq!((watches.get(1), watches.get(2)), (None, Some(keys("a b"))));
        }
        watches.touch(0, b"a");
        watches.watch(Some(2), 3, "c");
        watches.watch(None, 3, "c"); // as release 0.2.0 asks
        watches.watch(Some(77), 4, "d");
        assert_eq!((watches.get(3), watches.get(4)), (None, None));
        watches.remove(3);
        assert!(watches.holds_nothing());
    }

    #[test]
    fn the_oldest_watch_breaks_for_good_when_there_are_too_many() {
        let mut watches = Watches::default();
        let long = "x".repeat(1 << 20);
        (0..20).for_each(|token| watches.watch(None, token, &format!("{long}{token}")));
        watches.watch(Some(0), 20, "a");
        assert!(watches.get(0).is_none() && watches.get(20).is_none() && watches.get(19).is_some());
        assert!(watches.bytes <= BYTES_MAX);
        let too_many = (0..20).flat_map(|number| keys(&format!("{long}{number}"))).collect();
        assert_eq!(watches.add(None, 21, too_many), Err(TOO_MANY));
        assert!(watches.get(21).is_none() && watches.get(19).is_some(), "it displaces no other");
    }

    /// A quadratic loop would take minutes here.
    #[test]
    fn many_watches_of_a_key_and_many_keys_of_a_watch_are_cheap() {
        let mut watches = Watches::default();
        (1..=80_000).for_each(|token| watches.watch(None, token, "k"));
        watches.touch(0, b"k");
        (1..=80_000).for_each(|token| watches.remove(token));
        watches.watch(None, 0, "k");
        (1..=80_000).for_each(|token| watches.watch(Some(token - 1), token, &token.to_string()));
        assert_eq!(watches.get(80_000).map(|keys| keys.len()), Some(80_001));
        watches.remove(80_000);
        assert!(watches.holds_nothing());
    }
}
