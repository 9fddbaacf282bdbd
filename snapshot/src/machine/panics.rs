//! Panics of a state machine's code, which stop its group and not the node.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs code of a machine. If it panics, the error is the panic's message.
pub fn caught<R>(work: impl FnOnce() -> R) -> Result<R, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).map(str::to_owned);
        // The simulator's checks unwind through machines with a verdict, which must not be caught.
        if text.is_none() && runtime::probe::is_on() {
            std::panic::resume_unwind(panic);
        }
        text.unwrap_or_else(|| "without a word".to_owned())
    })
}
