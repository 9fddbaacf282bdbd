//! The `ringraft` binary: a global allocator and the command line of [`ringraft::cli`].

use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use mimalloc::MiMalloc;
use mimalloc::sys::{mi_option_allow_thp, mi_option_arena_purge_mult};
use runtime::MapsLarge;

/// Replies and requests are freed on other threads than they were made on; mimalloc is good at that.
#[global_allocator]
static ALLOCATOR: MapsLarge<MiMalloc> = MapsLarge(MiMalloc);

fn main() -> ExitCode {
    return_freed_memory();
    ringraft::cli::main()
}

/// Gives memory back to the system a second or two after it is freed. By itself mimalloc does so only while threads
/// allocate, and only in whole huge pages, so a node would keep its peak.
fn return_freed_memory() {
    // Huge pages stay allowed, and may be split. The environment can have turned them off.
    mimalloc::option_set(mi_option_allow_thp, mimalloc::option_get(mi_option_allow_thp).min(1));
    mimalloc::option_set(mi_option_arena_purge_mult, 1);
    // A program that cannot start this thread still works.
    _ = thread::Builder::new().name("purge".into()).spawn(|| {
        loop {
            thread::sleep(Duration::from_secs(1));
            mimalloc::collect(false);
        }
    });
}
