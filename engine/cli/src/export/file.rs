//! Writes the RDB file. It gets its name only when it is whole and durable.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;

use node::backup::{create_file, disk_failed, sync};
use redis::rdb::{FileWriter, Format};
use tool::terminal::exit::{Exit, ExitContext, Failure};

use super::state::State;
use super::{ExportArgs, Summary};
use crate::arguments::places;
use crate::backup::archive;
use crate::cluster::status;
use crate::process::scratch::Scratch;
use crate::process::streams;

pub(super) fn run(args: &ExportArgs, out: &Path, format: Format) -> Result<Summary, Failure> {
    if streams::is_standard(out) {
        return write(args, &streams::standard_output()?, &Scratch::new()?, format);
    }
    let is_other = out.exists() && !out.is_file() || out.as_os_str().as_encoded_bytes().ends_with(b"/");
    if let Some(why) =
        places::doubt(out).or(is_other.then_some("is no regular file: `--out -` writes into a pipe"))
    {
        return Err(Failure::usage(format!("--out {} {why}", out.display())));
    }
    let folder = places::folder(out);
    let scratch = Scratch::within(folder).map_err(|failure| Failure::usage(failure.error))?;
    let unfinished = scratch.path().join("unfinished.rdb");
    let file = create_file(&unfinished).map_err(disk_failed(out))?;
    let summary = write(args, &file, &scratch, format)?;
    file.sync_all().and_then(|()| std::fs::rename(&unfinished, out)).map_err(disk_failed(out))?;
    sync(folder)?;
    Ok(summary)
}

fn write(args: &ExportArgs, out: &File, scratch: &Scratch, format: Format) -> Result<Summary, Failure> {
    let saved = args.from.as_deref().map(archive::directory_of).transpose()?;
    let state = match &saved {
        Some((dir, _unpacked)) => State::open(dir)?,
        None => State::take(&status::resolve(&args.target)?, scratch, args.wait)?,
    };
    let (mut summary, libraries) = (Summary::default(), &state.content.code.libraries);
    state.list_lacks(format, &mut summary);
    let mut out = BufWriter::with_capacity(1 << 20, out);
    let mut file = FileWriter::new(&mut out, format)?;
    libraries.values().try_for_each(|code| file.library(code))?;
    let keys = state.each_key(format, |_| true, |key, expires_ms, value| file.key(key, expires_ms, value))?;
    file.finish()?;
    out.flush().exit(Exit::Failed)?;
    Ok(Summary { keys, libraries: libraries.len(), ..summary })
}
