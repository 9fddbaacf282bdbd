//! The keys and libraries of a source that the cluster cannot take.

use std::collections::{BTreeMap, HashSet};

use serde::{Serialize, Serializer};
use tool::terminal::exit::Failure;
use tool::terminal::quantity::grouped;

const ADVICE: &str = "--skip-unsupported leaves out what is not supported";

/// What happens to such a key.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Handling {
    /// The import fails at once.
    #[default]
    Refuse,
    /// It is named, and the check fails at its end.
    List,
    /// It is named and left out.
    Skip,
    /// It is left out, and a later pass names it.
    SkipSilently,
}

#[derive(Default)]
pub(super) struct Unsupported {
    handling: Handling,
    /// The keys by database. Later commands on them are left out too.
    keys: BTreeMap<u64, HashSet<Vec<u8>>>,
    has_libraries: bool,
}

impl Unsupported {
    pub(super) fn new(handling: Handling) -> Unsupported {
        Unsupported { handling, ..Unsupported::default() }
    }

    /// Records a key with the reason, or fails.
    pub(super) fn add(&mut self, db: u64, key: &[u8], why: &str) -> Result<(), Failure> {
        let what = format!("{} of database {db}: {why}", named(key));
        let is_new = self.keys.entry(db).or_default().insert(key.to_vec());
        self.handle(&what, is_new)
    }

    /// Records function libraries, which `what` names with the reason, or fails.
    pub(super) fn add_library(&mut self, what: &str) -> Result<(), Failure> {
        self.has_libraries = true;
        self.handle(what, true)
    }

    fn handle(&self, what: &str, is_new: bool) -> Result<(), Failure> {
        match self.handling {
            Handling::Refuse => return Err(Failure::failed(format!("{what}; {ADVICE}"))),
            Handling::List if is_new => eprintln!("ringraft: {what}"),
            Handling::Skip if is_new => eprintln!("ringraft: left out: {what}"),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn has(&self, db: u64, key: &[u8]) -> bool {
        self.keys.get(&db).is_some_and(|keys| keys.contains(key))
    }

    pub(super) fn count(&self) -> u64 {
        self.keys.values().map(|keys| keys.len() as u64).sum()
    }

    /// Fails if keys or libraries were listed.
    pub(super) fn verdict(&self) -> Result<(), Failure> {
        match (self.handling, self.count()) {
            (Handling::List, count @ 1..) => {
                Err(Failure::failed(format!("{} keys cannot be imported; {ADVICE}", grouped(count))))
            }
            (Handling::List, 0) if self.has_libraries => {
                Err(Failure::failed(format!("function libraries cannot be imported; {ADVICE}")))
            }
            _ => Ok(()),
        }
    }
}

/// A summary has their number.
impl Serialize for Unsupported {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.count())
    }
}

/// A key in a message.
pub(crate) fn named(key: &[u8]) -> String {
    format!("key \"{}\"", key[..key.len().min(256)].escape_ascii())
}
