//! The scripts in a group's replicated state, which every leader of the group knows. They exist from feature level 3 on.
//!
//! Their bytes are a [pack](crate::base::pack): the number of flushes, then for each script, in the order of their names, its [`Origin`] as a
//! number and its text.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::base::pack::{self, Pack};
use crate::base::sha::{Sha, sha_of};

/// The scripts of one origin.
const LEN_MAX: usize = 10_000;

/// Why a script is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Origin {
    /// By SCRIPT LOAD.
    Loaded = 0,
    /// It came by EVAL, and was used again or confirmed by SCRIPT EXISTS. Nodes need not send its text any more.
    Reused = 1,
}

impl Origin {
    pub(crate) fn from_number(number: u8) -> Option<Origin> {
        [Origin::Loaded, Origin::Reused].into_iter().find(|origin| *origin as u8 == number)
    }

    /// The bytes of all scripts of this origin. They stand in the head of each checkpoint.
    fn bytes_max(self) -> usize {
        match self {
            Origin::Loaded => 8 << 20,
            Origin::Reused => 4 << 20,
        }
    }
}

/// A script's origin and text.
type Stored = (Origin, Arc<[u8]>);

/// The stored scripts. Only SCRIPT FLUSH removes one, so a node may rely on those that its own replica has. Clones are cheap.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StoredScripts {
    flushes: u64,
    by_name: Arc<BTreeMap<Sha, Stored>>,
}

impl StoredScripts {
    /// How often they were flushed.
    pub(crate) fn flushes(&self) -> u64 {
        self.flushes
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &Sha> {
        self.by_name.keys()
    }

    pub(crate) fn get(&self, sha: &Sha) -> Option<(Origin, &Arc<[u8]>)> {
        self.by_name.get(sha).map(|(origin, text)| (*origin, text))
    }

    /// The texts that came by SCRIPT LOAD.
    pub fn loaded(&self) -> impl Iterator<Item = &[u8]> {
        self.by_name.values().filter(|(origin, _)| *origin == Origin::Loaded).map(|(_, text)| &**text)
    }

    /// Whether there is room for another script, or else the error for a client.
    pub(crate) fn check_room(&self, origin: Origin, text: &[u8]) -> Result<(), String> {
        let others = self.by_name.values().filter(|(other, _)| *other == origin);
        let (len, bytes) =
            others.fold((1, text.len()), |(len, bytes), (_, text)| (len + 1, bytes + text.len()));
        if len <= LEN_MAX && bytes <= origin.bytes_max() {
            return Ok(());
        }
        Err(format!(
            "ERR SCRIPT LOAD keeps at most {LEN_MAX} scripts and {} MiB: remove them with SCRIPT FLUSH, or use EVAL",
            origin.bytes_max() >> 20
        ))
    }

    pub(crate) fn add(&mut self, origin: Origin, text: &[u8]) {
        Arc::make_mut(&mut self.by_name).insert(sha_of(text), (origin, text.into()));
    }

    pub(crate) fn flush(&mut self) {
        *self = StoredScripts { flushes: self.flushes.wrapping_add(1), by_name: Arc::default() };
    }

    /// Whether no script was ever stored or flushed.
    pub fn is_unused(&self) -> bool {
        self.flushes == 0 && self.by_name.is_empty()
    }

    /// Their bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        pack::put_number(&mut out, self.flushes);
        self.lend(&[], &mut out);
        out
    }

    /// Appends the script of a name, or all for an empty name.
    pub(crate) fn lend(&self, name: &[u8], out: &mut Vec<u8>) {
        let range = Sha::try_from(name)
            .map_or_else(|_| self.by_name.range::<Sha, _>(..), |sha| self.by_name.range(sha..=sha));
        for (_, (origin, text)) in range {
            pack::put_number(out, *origin as u64);
            pack::put(out, text);
        }
    }

    /// Adds the scripts that [`lend`](Self::lend) wrote.
    pub(crate) fn add_encoded(&mut self, rest: &mut Pack<'_>) -> Option<()> {
        while !rest.0.is_empty() {
            self.add(Origin::from_number(rest.number()?)?, rest.next()?);
        }
        Some(())
    }

    /// Adds a script whose name is known.
    pub(crate) fn add_named(&mut self, sha: Sha, text: Arc<[u8]>) {
        Arc::make_mut(&mut self.by_name).insert(sha, (Origin::Reused, text));
    }

    /// Appends the names alone, for a node without a replica.
    pub fn put_names(&self, out: &mut Vec<u8>) {
        self.names().for_each(|sha| out.extend(sha));
    }

    /// Scripts of those names, without their texts.
    pub fn of_names(bytes: &[u8]) -> StoredScripts {
        let textless: Stored = (Origin::Reused, Arc::default());
        StoredScripts {
            flushes: 0,
            by_name: Arc::new(bytes.as_chunks().0.iter().map(|sha| (*sha, textless.clone())).collect()),
        }
    }

    /// Reads what [`encode`](Self::encode) wrote.
    pub fn decode(bytes: &[u8]) -> Option<StoredScripts> {
        let mut rest = Pack(bytes);
        let mut scripts = StoredScripts { flushes: rest.number()?, by_name: Arc::default() };
        scripts.add_encoded(&mut rest)?;
        Some(scripts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_bytes_are_pinned() {
        let mut scripts = StoredScripts::default();
        scripts.flush();
        scripts.add(Origin::Loaded, b"return 1");
        scripts.add(Origin::Reused, b"return 2");
        let bytes = b"\x01\x01\x08return 2\x00\x08return 1";
        assert_eq!((scripts.encode(), StoredScripts::decode(bytes)), (bytes.to_vec(), Some(scripts)));
        assert_eq!(StoredScripts::decode(&bytes[..5]), None);
    }
}
