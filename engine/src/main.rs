//! The `ringraft` binary: a global allocator and the command line of [`ringraft::cli`].

use std::process::ExitCode;

use mimalloc::MiMalloc;
use runtime::MapsLarge;

/// Replies and requests are freed on other threads than they were made on; mimalloc is good at that.
#[global_allocator]
static ALLOCATOR: MapsLarge<MiMalloc> = MapsLarge(MiMalloc);

fn main() -> ExitCode {
    ringraft::cli::main()
}
