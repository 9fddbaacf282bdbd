//! The flags that say what `restore` and `export` read: `--from`, `--before` and `--salvage`.

use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use clap::{Arg, ArgAction, ArgMatches, Command};
use node::backup::source::{Cut, Reading, Source};
use raft::Index;
use tool::terminal::exit::Failure;

use crate::arguments::added::Added;
use crate::backup::{archive, setup};
use crate::process::scratch::Scratch;

const BEFORE: &str = "Leave out what the log of a stopped node has from this point on: `flush` for the last FLUSHALL or FLUSHDB, \
    a time such as 2026-05-04T12:30:00Z, or entries as GROUP:INDEX,...";
const SALVAGE: &str =
    "Take what is left of damaged directories, and go without the slots that none of them has";

/// Backups or stopped nodes, and how they are read.
#[derive(Default)]
pub(crate) struct Origin {
    pub(crate) dirs: Vec<PathBuf>,
    pub(crate) reading: Reading,
}

/// What an opened source needs beside itself.
pub(crate) struct Unpacked(Vec<(PathBuf, Option<Scratch>)>);

impl Unpacked {
    /// The users and settings of the first backup that has some.
    pub(crate) fn setup(&self) -> Result<Option<Vec<u8>>, Failure> {
        self.0.iter().find_map(|(dir, _)| setup::read(dir).transpose()).transpose()
    }
}

impl Origin {
    /// One directory, as a whole.
    pub(crate) fn whole(dir: impl Into<PathBuf>) -> Origin {
        Origin { dirs: vec![dir.into()], ..Origin::default() }
    }

    /// Opens the source, and prints what is missing or in doubt.
    pub(crate) fn open(&self) -> Result<(Source, Unpacked), Failure> {
        let unpacked =
            Unpacked(self.dirs.iter().map(|dir| archive::directory_of(dir)).collect::<Result<_, _>>()?);
        let mut source = Source::open_all(
            &Vec::from_iter(unpacked.0.iter().map(|(dir, _)| dir.clone())),
            self.reading.clone(),
        )?;
        match &source.machine {
            None => server::saves::settle(&mut source)?,
            Some(machine) if self.reading.before == Some(Cut::Flush) => {
                return Err(Failure::usage(format!("{machine} has no flush: name a time, or entries")));
            }
            Some(_) => {}
        }
        source.notes.iter().for_each(|note| eprintln!("ringraft: {note}"));
        Ok((source, unpacked))
    }
}

impl Added for Origin {
    fn add_to(command: Command) -> Command {
        let flag =
            |name: &'static str, help: &'static str| Arg::new(name).long(name).help(help).requires("from");
        command
            .mut_arg("from", |from| from.action(ArgAction::Append))
            .arg(flag("before", BEFORE).value_name("POINT").value_parser(parse_cut))
            .arg(flag("salvage", SALVAGE).action(ArgAction::SetTrue))
    }

    fn read(flags: &ArgMatches) -> Result<Self, clap::Error> {
        let before = flags.get_one("before").cloned();
        let prefers = (before == Some(Cut::Flush)).then_some(server::saves::has_flush as _);
        let checks = matches!(flags.try_get_one("check"), Ok(Some(true)));
        let reading = Reading { salvages: flags.get_flag("salvage"), checks, before, prefers };
        Ok(Origin { dirs: flags.get_many("from").into_iter().flatten().cloned().collect(), reading })
    }
}

fn parse_cut(text: &str) -> Result<Cut, &'static str> {
    let entry = |word: &str| {
        word.split_once(':')
            .and_then(|(group, index)| Some((group.parse().ok()?, Index(index.parse().ok()?))))
    };
    let time = || {
        u64::try_from(humantime::parse_rfc3339(text).ok()?.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
    };
    let is_flush = ["flush", "flushall", "flushdb"].iter().any(|word| text.eq_ignore_ascii_case(word));
    let cut =
        text.split(',').map(entry).collect::<Option<_>>().map(Cut::Entries).or_else(|| time().map(Cut::Time));
    cut.or(is_flush.then_some(Cut::Flush))
        .ok_or("give `flush`, a time in UTC such as 2026-05-04T12:30:00Z, or GROUP:INDEX,...")
}
