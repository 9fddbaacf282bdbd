//! Data that comes from a file or from standard input, and data that goes to standard output.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::os::fd::AsFd;
use std::path::Path;

use flate2::read::MultiGzDecoder;
use serde::Serialize;
use tool::terminal::exit::{Exit, ExitContext, Failure};
use tool::terminal::output;

use super::progress::Amount;

const GZIP: &[u8] = b"\x1f\x8b";

/// Whether a path stands for standard input or output.
pub(crate) fn is_standard(path: &Path) -> bool {
    ["-", "/dev/stdin", "/dev/stdout"].iter().any(|name| path.as_os_str() == *name)
}

/// Opens a file or standard input, and unpacks it if it is gzip. `amount` shows how much of it was read.
pub(crate) fn open(path: &Path, amount: &Amount) -> io::Result<Box<dyn Read>> {
    let file =
        if is_standard(path) { io::stdin().as_fd().try_clone_to_owned()?.into() } else { File::open(path)? };
    amount.more(file.metadata()?.len());
    let (mut file, mut front) = (amount.counting(file), Vec::new());
    // A pipe may give the first bytes one by one.
    file.by_ref().take(16).read_to_end(&mut front)?;
    let is_packed = front.starts_with(GZIP);
    let whole = io::Cursor::new(front).chain(file);
    Ok(if is_packed { Box::new(MultiGzDecoder::new(whole)) } else { Box::new(whole) })
}

/// The exit code for a failed read. An error that is not the system's comes from unpacking, and means damage.
pub(crate) fn exit_of(error: &io::Error) -> Exit {
    if error.raw_os_error().is_some() { Exit::Failed } else { Exit::Corruption }
}

/// The failure of a read.
pub(crate) fn unreadable(error: io::Error) -> Failure {
    Failure::new(exit_of(&error), error)
}

/// Standard output for binary data.
pub(crate) fn standard_output() -> Result<File, Failure> {
    if io::stdout().is_terminal() {
        return Err(Failure::usage("standard output is a terminal: redirect it to a file or a program"));
    }
    Ok(io::stdout().as_fd().try_clone_to_owned().exit(Exit::Failed)?.into())
}

/// Prints a summary as JSON or else in words: to standard error, if the data has gone to standard output.
pub(crate) fn summarize(json: Option<&impl Serialize>, words: String, has_data: bool) -> Result<(), Failure> {
    let text = json.map_or(Ok(words), serde_json::to_string_pretty).exit(Exit::Failed)?;
    if !has_data {
        return output::print(text);
    }
    eprintln!("{text}");
    Ok(())
}
