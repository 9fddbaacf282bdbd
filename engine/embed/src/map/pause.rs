//! Time for tasks that may run on any executor, or on none that knows of time.

use std::future::Future;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use node::base::completion::{Completer, completion};

type Pause = (Instant, Completer<()>);

/// Ends after `time`, to some milliseconds. One thread serves the whole process.
pub(super) fn pause(time: Duration) -> impl Future<Output = Option<()>> + Send {
    static THREAD: OnceLock<Mutex<Sender<Pause>>> = OnceLock::new();
    let sender = THREAD.get_or_init(|| {
        let (sender, pauses) = channel::<Pause>();
        let clock = move || {
            let mut waiting: Vec<Pause> = Vec::new();
            loop {
                let now = Instant::now();
                for (_, completer) in waiting.extract_if(.., |(end, _)| *end <= now) {
                    completer.complete(());
                }
                let next = waiting.iter().map(|(end, _)| end.saturating_duration_since(now)).min();
                match pauses.recv_timeout(next.unwrap_or(Duration::from_secs(3600))) {
                    Ok(pause) => waiting.push(pause),
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
        };
        // Without a thread pauses end at once, as their other half is dropped.
        if let Err(error) = std::thread::Builder::new().name("ringraft-pause".to_owned()).spawn(clock) {
            tracing::warn!(%error, "no thread for pauses: who watches asks without any");
        }
        Mutex::new(sender)
    });
    let (completer, answer) = completion();
    let _no_thread =
        sender.lock().unwrap_or_else(PoisonError::into_inner).send((Instant::now() + time, completer));
    answer
}
