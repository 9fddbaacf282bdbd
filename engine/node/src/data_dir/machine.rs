//! The file `machine`: the state machine whose data a directory holds. `node.toml` cannot take new fields.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::durable;
use super::error::DataDirError;

/// The file.
pub(super) const FILE_NAME: &str = "machine";
const BYTES_MAX: u64 = 4096;
const HEAD: &str =
    "# The state machine whose data is here, and the lowest version of it that may run on them.\n";

/// A state machine, as data directories name it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineId {
    /// Empty for a machine without a name.
    pub name: String,
    /// The version of the machine's formats.
    pub version: u32,
    /// The version that the data began with, once its entries name their versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first: Option<u32>,
}

impl MachineId {
    /// Reads a directory's machine. `None`: the file does not exist yet.
    pub(crate) fn read(dir: &Path) -> Result<Option<MachineId>, DataDirError> {
        let Some(bytes) = durable::read(dir, FILE_NAME, BYTES_MAX)? else { return Ok(None) };
        let damaged = |problem: String| DataDirError::damaged(&dir.join(FILE_NAME), problem);
        let text = String::from_utf8(bytes).map_err(|_| damaged("it is not text".to_owned()))?;
        toml::from_str(&text).map(Some).map_err(|error| damaged(error.message().to_owned()))
    }

    /// Whether this machine may work on the data in `dir`. Changes nothing.
    ///
    /// # Errors
    /// [`DataDirError::Machine`]: the data belong to another machine, or to a newer version.
    pub(crate) fn check(&self, dir: &Path) -> Result<(), DataDirError> {
        MachineId::read(dir)?.map_or(Ok(()), |stored| self.check_against(&stored, &dir.join(FILE_NAME)))
    }

    /// The same for the data of the machine `stored`, which `path` names.
    pub(crate) fn check_against(&self, stored: &MachineId, path: &Path) -> Result<(), DataDirError> {
        let is_same = stored.name == self.name || stored.name.is_empty() && self.may_be_unnamed();
        if is_same && stored.version <= self.version {
            return Ok(());
        }
        let (path, stored, started) = (path.to_owned(), stored.to_string(), self.to_string());
        Err(DataDirError::Machine { path, stored, started })
    }

    /// Whether an earlier version of this machine may have had no name. The server's machine always had a name.
    fn may_be_unnamed(&self) -> bool {
        !self.name.starts_with("ringraft.")
    }

    /// `None`: it is the server's own machine.
    pub fn of_program(self) -> Option<MachineId> {
        self.may_be_unnamed().then_some(self)
    }

    /// Records durably that the data in `dir` belong to this machine.
    pub(super) fn write(&self, dir: &Path) -> Result<(), DataDirError> {
        if MachineId::read(dir)?.as_ref() == Some(self) {
            return Ok(());
        }
        let fields = toml::to_string(self).expect("plain fields can be written as TOML");
        durable::replace(dir, FILE_NAME, format!("{HEAD}{fields}").as_bytes())
    }
}

impl std::fmt::Display for MachineId {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &*self.name {
            "" => write!(out, "a machine without a name, version {}", self.version),
            name => write!(out, "{name:?}, version {}", self.version),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(name: &str, version: u32) -> MachineId {
        MachineId { name: name.to_owned(), version, first: None }
    }

    #[test]
    fn a_directory_is_refused_to_other_machines() {
        let dir = tempfile::tempdir().unwrap();
        let [kv, queue, unnamed] = [machine("ringraft.kv", 1), machine("a \"queue\"", 3), machine("", 0)];
        let takes = |machine: &MachineId| machine.check(dir.path()).is_ok();
        assert!([&kv, &queue, &unnamed].into_iter().all(takes), "nobody has said whose it is");
        unnamed.write(dir.path()).unwrap();
        assert!(takes(&queue) && takes(&unnamed) && !takes(&kv), "ours was never without a name");
        queue.write(dir.path()).unwrap();
        assert!(takes(&queue) && !takes(&unnamed) && !takes(&kv));
        let [older, newer] = [2, 4].map(|version| MachineId { version, ..queue.clone() });
        assert!(takes(&newer) && !takes(&older));
        let said = older.check(dir.path()).unwrap_err().to_string();
        assert!(said.contains(r#""a \"queue\"", version 3"#) && said.contains("version 2"), "{said}");
        kv.write(dir.path()).unwrap();
        assert!(takes(&kv) && !takes(&queue) && !takes(&unnamed));
    }

    #[test]
    fn unknown_fields_are_accepted_and_damage_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE_NAME);
        std::fs::write(&path, "name = \"queue\"\nversion = 1\nborn = 1970\n").unwrap();
        assert!(machine("queue", 1).check(dir.path()).is_ok());
        std::fs::write(&path, "name = \"que").unwrap();
        let damaged = machine("queue", 1).check(dir.path());
        assert!(matches!(damaged, Err(DataDirError::Damaged { .. })), "{damaged:?}");
    }
}
