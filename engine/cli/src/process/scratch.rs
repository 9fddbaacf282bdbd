//! A tool's temporary directory, for a copy of a cluster's data.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use server::saves::scratch::{directory_in, usual_place};
use signal_hook::iterator::Signals;
use tempfile::TempDir;
use tool::terminal::exit::{Exit, ExitContext, Failure};

use super::signals::ENDING;

/// The directories that this process has made.
static MADE: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
/// Whether the next signal ends the process.
static IS_ARMED: AtomicBool = AtomicBool::new(true);

/// A directory for its owner alone. It is removed when it is dropped, and when SIGINT or SIGTERM ends the process.
pub(crate) struct Scratch(TempDir);

impl Scratch {
    pub(crate) fn new() -> Result<Scratch, Failure> {
        Scratch::within(&usual_place())
    }

    pub(crate) fn within(parent: &Path) -> Result<Scratch, Failure> {
        let (mut made, dir) = (made(), directory_in(parent)?);
        if made.is_empty() {
            let signals = Signals::new(ENDING).exit(Exit::Failed)?;
            std::thread::Builder::new()
                .name("signals".into())
                .spawn(|| remove_at(signals))
                .exit(Exit::Failed)?;
        }
        made.push(dir.path().to_owned());
        Ok(Scratch(dir))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Lets the process outlive one signal, which raises the returned flag.
    pub(crate) fn outlive_signal(&self) -> &AtomicBool {
        IS_ARMED.store(false, Ordering::Relaxed);
        &IS_ARMED
    }
}

fn made() -> MutexGuard<'static, Vec<PathBuf>> {
    MADE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn remove_at(mut signals: Signals) {
    if let Some(signal) = signals.forever().find(|_| IS_ARMED.swap(true, Ordering::Relaxed)) {
        made().iter().for_each(|dir| drop(std::fs::remove_dir_all(dir)));
        let _ended = signal_hook::low_level::emulate_default_handler(signal);
    }
}
