//! `ringraft confirm-copy`: lets a copy of a data directory replace its original.

use std::path::PathBuf;

use clap::Parser;
use tool::terminal::exit::{Exit, ExitContext, Failure};
use tool::terminal::output;

/// Confirm that a copy of a data directory replaces its original, which must never run again
#[derive(Debug, Parser)]
#[command(
    name = "confirm-copy",
    after_help = "The node may then take a new address, and a cluster that was copied whole starts without its \
                  missing members. Writes that only those have are lost.\n\n\
                  Example:\n  ringraft confirm-copy --data /var/lib/ringraft"
)]
pub(crate) struct ConfirmCopyArgs {
    /// The copy; its node may be running
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
}

/// Runs the command.
pub(crate) fn run(args: &ConfirmCopyArgs) -> Result<(), Failure> {
    let dir = args.data.display();
    output::print(match node::data_dir::confirm_copy(&args.data).exit(Exit::Usage)? {
        true => format!("{dir} replaces its original"),
        false => format!("{dir} is no copy, and needs no confirmation"),
    })
}
