//! The text of a script, and what its first line says.

use std::cell::Cell;

use crate::base::sha::Sha;

/// What a script or a function declares about itself: a bit for each of [`Flags::NAMES`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Flags(pub(super) u8);

impl Flags {
    /// Stored libraries depend on this order.
    const NAMES: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

    /// With one more flag. `None`: there is no such flag.
    pub(super) fn with(self, name: &[u8]) -> Option<Flags> {
        let at = Flags::NAMES.iter().position(|known| known.as_bytes() == name)?;
        Some(Flags(self.0 | 1 << at))
    }

    pub(crate) fn names(self) -> impl Iterator<Item = &'static str> {
        (0..).zip(Flags::NAMES).filter_map(move |(at, name): (u8, _)| (self.0 >> at & 1 == 1).then_some(name))
    }

    pub(crate) fn has(self, flag: &str) -> bool {
        self.names().any(|name| name == flag)
    }
}

/// A script.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) sha: Sha,
    text: Vec<u8>,
    /// Where its code begins.
    code_at: usize,
    /// The flags of its first line, if that begins with `#!`.
    pub(crate) flags: Option<Flags>,
    pub(crate) has_run: Cell<bool>,
}

impl Source {
    /// Reads the first line, if it says in which language the rest is written.
    pub(super) fn parse(sha: Sha, text: &[u8]) -> Result<Source, String> {
        let mut source =
            Source { sha, text: text.to_vec(), code_at: 0, flags: None, has_run: Cell::new(false) };
        let Some(line) = text.strip_prefix(b"#!") else { return Ok(source) };
        let len = line.iter().position(|byte| *byte == b'\n').ok_or("ERR Invalid script shebang")?;
        source.code_at = len + 2; // its end stays: lines are counted as they are
        let line = String::from_utf8_lossy(&line[..len]);
        let mut words = line.split_ascii_whitespace();
        match words.next() {
            Some("lua") => {}
            engine => {
                return Err(format!(
                    "ERR Unexpected engine in script shebang: {}",
                    engine.unwrap_or_default()
                ));
            }
        }
        let declared = source.flags.insert(Flags::default());
        for word in words {
            let Some(flags) = word.strip_prefix("flags=") else {
                return Err(format!("ERR Unknown lua shebang option: {word}"));
            };
            for flag in flags.split(',').filter(|flag| !flag.is_empty()) {
                *declared = declared
                    .with(flag.as_bytes())
                    .ok_or_else(|| format!("ERR Unexpected flag in script shebang: {flag}"))?;
            }
        }
        Ok(source)
    }

    pub(crate) fn text(&self) -> &[u8] {
        &self.text
    }

    /// What is compiled.
    pub(super) fn code(&self) -> &[u8] {
        &self.text[self.code_at..]
    }
}
