//! Writes the RDB file. It gets its name only when it is whole and durable.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;

use node::backup::{create_file, disk_failed, sync};
use redis::rdb::{FileWriter, Format};
use tool::terminal::exit::{Exit, ExitContext, Failure};

use super::state::State;
use super::{ExportArgs, Reader, Summary};
use crate::arguments::places;
use crate::cluster::status;
use crate::process::scratch::Scratch;
use crate::process::streams;
use crate::restore::origin::Origin;

pub(super) fn run(
    args: &ExportArgs,
    origin: &Origin,
    out: &Path,
    reader: Reader,
) -> Result<Summary, Failure> {
    if streams::is_standard(out) {
        return write(args, origin, &streams::standard_output()?, &Scratch::new()?, reader);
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
    let summary = write(args, origin, &file, &scratch, reader)?;
    file.sync_all().and_then(|()| std::fs::rename(&unfinished, out)).map_err(disk_failed(out))?;
    sync(folder)?;
    Ok(summary)
}

fn write(
    args: &ExportArgs,
    origin: &Origin,
    out: &File,
    scratch: &Scratch,
    reader: Reader,
) -> Result<Summary, Failure> {
    let state = match args.from {
        Some(_) => State::open(origin)?,
        None => State::take(&status::resolve(&args.target)?, scratch, args.wait, args.extent)?,
    };
    if let Some(key) = &state.content.disputed_stream {
        let what = format!("the stream {} {}", key.escape_ascii(), redis::rdb::DISPUTED);
        if reader.lengths().is_none() {
            return Err(Failure::usage(format!(
                "{what}: give --for redis-7.4, redis-8.8, valkey-9.0 or valkey-9.1, or use --follow"
            )));
        }
        eprintln!("ringraft: warning: {what}: load this file only into the server of --for");
    }
    let format = Format { flavour: reader.flavour(), lengths: reader.lengths().unwrap_or_default() };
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
