//! The function libraries of a source.
//!
//! Each is first loaded in this process, so a check refuses what a cluster would.

use redis::rdb::{Payload, TrialLibraries};

use super::sink::Sink;
use crate::link::bulk;
use tool::connection::resp::Reply;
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
        self.summary.unsupported.add_library(&format!("the library \"{header}\": {why}"))?;
        // An older version would go on answering in its place.
        TrialLibraries::name_in(code).map_or(Ok(()), |name| self.remove_library(&name)).map(|()| false)
    }

    /// Passes on a FUNCTION command, given by the words behind that name.
    pub(super) fn change_libraries(&mut self, words: &[&[u8]]) -> Result<(), Failure> {
        let name = words.first().map(|name| name.to_ascii_lowercase()).unwrap_or_default();
        match (&name[..], words) {
            (b"load", [_, .., code]) => self.load_library(code).map(drop),
            (b"flush", _) => self.remove_libraries(),
            (b"delete", [_, library]) => self.remove_library(library),
            (b"restore", [_, payload, policy @ ..]) => {
                let has = |name: &[u8]| policy.iter().any(|policy| policy.eq_ignore_ascii_case(name));
                let codes =
                    Payload::open(payload).and_then(|all| all.libraries().collect::<Result<Vec<_>, _>>());
                match &codes {
                    Ok(_) => {}
                    Err(why) if has(b"replace") => {
                        return Err(Failure::failed(format!(
                            "the source has a FUNCTION RESTORE that replaces unknown libraries: {why}"
                        )));
                    }
                    Err(why) => {
                        let what = format!("the libraries of a FUNCTION RESTORE: {why}");
                        self.summary.unsupported.add_library(&what)?;
                    }
                }
                if has(b"flush") {
                    self.remove_libraries()?;
                }
                codes.iter().flatten().try_for_each(|code| self.load_library(code).map(drop))
            }
            _ => Err(Failure::failed(format!(
                "the source has FUNCTION {} in a form that is not supported",
                name.to_ascii_uppercase().escape_ascii()
            ))),
        }
    }

    /// Removes a library if the cluster has it. It lacks one that the import has left out.
    fn remove_library(&mut self, name: &[u8]) -> Result<(), Failure> {
        let mut exists = self.libraries.remove(name);
        if !exists && let Some(target) = &mut self.target {
            let list = [&b"FUNCTION"[..], b"LIST", b"LIBRARYNAME", name];
            exists = target.writer.ask(0, &list, listed_names)?.iter().any(|listed| listed == name);
        }
        if exists { self.add_to_all(0, &[b"FUNCTION", b"DELETE", name]) } else { Ok(()) }
    }

    fn remove_libraries(&mut self) -> Result<(), Failure> {
        self.libraries = TrialLibraries::default();
        self.add_to_all(0, &[b"FUNCTION", b"FLUSH"])
    }
}

/// The names in a reply to FUNCTION LIST.
fn listed_names(reply: Reply<'_>) -> Option<Vec<Vec<u8>>> {
    let Reply::Array(libraries) = reply else { return None };
    let names = libraries.map(|library| match library {
        Reply::Array(mut fields) => bulk(fields.nth(1)?),
        _ => None,
    });
    names.collect()
}
