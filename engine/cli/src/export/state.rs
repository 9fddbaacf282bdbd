//! The state that is exported: a backup.

use std::net::SocketAddr;
use std::time::Duration;

use node::backup::source::Source;
use redis::rdb::{Encoded, Flavour, Format};
use server::kv::SavedKey;
use server::saves::scratch::directory_in;
use tempfile::TempDir;
use tool::terminal::exit::Failure;

use super::Summary;
use crate::backup::{self, Extent};
use crate::process::progress::Amount;
use crate::process::scratch::Scratch;
use crate::restore::origin::{Origin, Unpacked};
use crate::restore::replayer::unix_ms;
use crate::restore::source::{self, Content};

/// What an older server lacks.
pub(super) const FIELD_DEADLINES: &str = "the deadlines of hash fields";

pub(super) struct State {
    source: Source,
    pub(super) content: Content,
    setup: Option<Vec<u8>>,
    _unpacked: Unpacked,
    _dir: Option<TempDir>,
}

impl State {
    /// Backs a running cluster up. The files last as long as the state.
    pub(super) fn take(
        targets: &[SocketAddr],
        scratch: &Scratch,
        wait: Duration,
        extent: Extent,
    ) -> Result<State, Failure> {
        let dir = directory_in(scratch.path())?;
        let mut origin = Origin::whole(dir.path());
        origin.reading.salvages =
            !backup::take(targets, dir.path(), wait, extent, backup::Parts::DATA)?.missing.is_empty();
        // The users and settings are only named as lacking, so an export needs no right to read them.
        let setup = backup::setup::fetch(targets).ok();
        State::open(&origin).map(|state| State { setup, _dir: Some(dir), ..state })
    }

    /// Opens a backup or a stopped node, and checks all of it.
    pub(super) fn open(origin: &Origin) -> Result<State, Failure> {
        let (source, unpacked) = origin.open()?;
        if let Some(machine) = &source.machine {
            return Err(Failure::usage(format!("there are no keys of Redis: the cluster runs {machine}")));
        }
        let checked = Amount::new("checked");
        let content = source::verify(&source, &checked)?;
        checked.clear();
        Ok(State { source, content, setup: unpacked.setup()?, _unpacked: unpacked, _dir: None })
    }

    /// Lists what the target will lack.
    pub(super) fn list_lacks(&self, format: Format, summary: &mut Summary) {
        match &self.setup {
            Some(setup) => redis::transfer::items(setup).for_each(|item| summary.add_lack(item.to_string())),
            None => summary.add_lack("any users and settings".to_owned()),
        }
        if !self.content.code.scripts.is_empty() {
            summary.add_lack("the scripts of SCRIPT LOAD".to_owned());
        }
        if format.flavour == Flavour::Redis70 && self.content.expiring_hashes > 0 {
            summary.add_lack(FIELD_DEADLINES.to_owned());
        }
    }

    /// Hands the wanted keys that have not expired to `write`, and counts them.
    pub(super) fn each_key(
        &self,
        format: Format,
        is_wanted: impl Fn(SavedKey<'_>) -> bool,
        mut write: impl FnMut((u8, &[u8]), Option<u64>, &Encoded<'_, Failure>) -> Result<(), Failure>,
    ) -> Result<u64, Failure> {
        let (amount, mut count) = (Amount::of_keys("exported"), 0);
        amount.more(self.content.keys);
        for group in &self.source.groups {
            source::each_key(group, |saved, parts| {
                amount.done(1);
                let (key, expires_ms) = ((saved.db, saved.key), saved.expires.map(u64::from));
                count += u64::from(
                    is_wanted(saved)
                        && parts.encode(saved, format, unix_ms(), |value| write(key, expires_ms, value))?,
                );
                Ok(())
            })?;
        }
        amount.clear();
        Ok(count)
    }
}
