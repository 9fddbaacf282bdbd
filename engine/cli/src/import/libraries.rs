//! The function libraries of a source.
//!
//! Each is first loaded in this process, so a check refuses what a cluster would.

use redis::rdb::{Payload, TrialLibraries};

use super::sink::Sink;
use tool::terminal::exit::Failure;

impl Sink<'_, '_> {
    /// Adds or replaces a library of the source's snapshot.
    pub(super) fn add_library(&mut self, code: &[u8]) -> Result<(), Failure> {
        self.load_library(code).map(|is_loaded| self.summary.libraries += u64::from(is_loaded))
    }

    /// Adds or replaces a library, and returns false if it is left out.
    fn load_library(&mut self, code: &[u8]) -> Result<bool, Failure> {
        let Err(why) = self.libraries.load(code) else {
            return self.write(|target| target.add_library(code)).map(|()| true);
        };
        let header = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let header = header[..header.len().min(256)].escape_ascii();
        self.summary.unsupported.add_library(&format!("the library \"{header}\": {why}")).map(|()| false)
    }

    /// Passes on a FUNCTION command, given by the words behind that name.
    pub(super) fn change_libraries(&mut self, words: &[&[u8]]) -> Result<(), Failure> {
        let name = words.first().map(|name| name.to_ascii_lowercase()).unwrap_or_default();
        match (&name[..], words) {
            (b"load", [_, .., code]) => self.load_library(code).map(drop),
            (b"flush", _) => self.remove_libraries(),
            (b"delete", [_, library]) if self.libraries.remove(library) => {
                self.add_to_all(0, &[b"FUNCTION", b"DELETE", library])
            }
            // The import has skipped the library that this command deletes.
            (b"delete", [_, _]) => Ok(()),
            (b"restore", [_, payload, policy @ ..]) => {
                let codes =
                    Payload::open(payload).and_then(|all| all.libraries().collect::<Result<Vec<_>, _>>());
                let codes = match codes {
                    Ok(codes) => codes,
                    Err(why) => {
                        let what = format!("the libraries of a FUNCTION RESTORE: {why}");
                        return self.summary.unsupported.add_library(&what);
                    }
                };
                if policy.iter().any(|policy| policy.eq_ignore_ascii_case(b"flush")) {
                    self.remove_libraries()?;
                }
                codes.iter().try_for_each(|code| self.load_library(code).map(drop))
            }
            _ => Err(Failure::failed(format!(
                "the source has FUNCTION {} in a form that is not supported",
                name.to_ascii_uppercase().escape_ascii()
            ))),
        }
    }

    fn remove_libraries(&mut self) -> Result<(), Failure> {
        self.libraries = TrialLibraries::default();
        self.add_to_all(0, &[b"FUNCTION", b"FLUSH"])
    }
}
