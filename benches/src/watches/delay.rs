//! The delay from a machine's `apply` until a watcher that sleeps on a thread of its own has the event.

use std::path::Path;
use std::sync::{Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use ringraft::{Entry, Machine, NotYet, Ordered, Tx, View, wait};

use super::{WAIT, start_node};

const KEY: &[u8] = b"number";

/// When the last command was applied.
static APPLIED: Mutex<Option<Instant>> = Mutex::new(None);

/// Stores a number, and notes the time in [`APPLIED`].
struct Stopwatch;

impl Machine for Stopwatch {
    const NAME: &'static str = "stopwatch";
    const WATCHED: Option<&'static [u8]> = Some(KEY);
    type Command = u64;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&self, _: &Entry, number: u64, tx: &mut Tx<'_>) -> Result<(), NotYet> {
        *APPLIED.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        tx.put(KEY, number.to_le_bytes());
        Ok(())
    }

    fn query(&self, (): (), _: &View<'_>) -> Result<(), NotYet> {
        Ok(())
    }
}

/// The delays of `changes` that are made one after the other.
pub(super) fn measure(dir: &Path, changes: u64) -> anyhow::Result<Vec<Duration>> {
    let engine = start_node(dir, |_| Ordered::from(Stopwatch))?;
    let handle = engine.handle::<Stopwatch>()?;
    let (mut events, (sender, heard)) = (handle.watch(KEY, 0), mpsc::channel());
    std::thread::spawn(move || {
        (0..=changes).all(|_| sender.send((wait(events.recv()), Instant::now())).is_ok())
    });
    let change = |number: u64| {
        handle.propose_blocking(&number)?;
        let (event, woken) = heard.recv_timeout(WAIT).context("the watcher has heard nothing")?;
        let (found, made) = (event?.changes, (KEY.to_vec(), Some(number.to_le_bytes().to_vec())));
        ensure!(found == [made], "change {number} was heard as {found:?}");
        let applied = APPLIED.lock().unwrap_or_else(PoisonError::into_inner).take();
        applied
            .and_then(|applied| woken.checked_duration_since(applied))
            .context("an event came before its apply")
    };
    // The first change does not count: the watch may still be catching up.
    change(0)?;
    (1..=changes).map(change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_has_a_delay() {
        let dir = testkit::process::data_dir().unwrap();
        assert_eq!(measure(dir.path(), 10).unwrap().len(), 10);
    }
}
