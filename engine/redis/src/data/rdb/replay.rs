//! `RINGRAFT-REPLAY marker number [db count word ...] ...`: a batch of commands that takes effect once, however often it is sent.
//!
//! The marker is a key of database 0 that holds the number of the last batch. The next batch is applied
//! atomically, and a repetition of the last one is only acknowledged.

use net::resp::{parse_integer, reply};

use crate::base::args::database;

/// The command's name.
pub const REPLAY: &str = "ringraft-replay";

/// The commands of a batch, encoded.
#[derive(Default, Debug)]
pub struct Replay {
    bytes: Vec<u8>,
    words: usize,
    /// How many bytes and words stand before each command.
    starts: Vec<(usize, usize)>,
}

impl Replay {
    /// The refusal of a batch, or of a script, whose writes answer too much.
    pub const ANSWERS_TOO_MUCH: &str = "ERR its writes answer more than 24 MiB; nothing was changed";

    /// Takes out the second half of the commands, if there are several.
    pub fn split_off_half(&mut self) -> Option<Replay> {
        let half = Some(self.starts.len() / 2).filter(|half| *half > 0)?;
        let (bytes, words) = self.starts[half];
        let starts = self.starts.drain(half..).map(|start| (start.0 - bytes, start.1 - words)).collect();
        Some(Replay {
            bytes: self.bytes.split_off(bytes),
            words: std::mem::replace(&mut self.words, words) - words,
            starts,
        })
    }

    /// Adds a command.
    pub fn add(&mut self, db: u8, command: &[&[u8]]) {
        self.starts.push((self.bytes.len(), self.words));
        reply::bulk_integer(&mut self.bytes, db.into());
        reply::bulk(&mut self.bytes, command.len().to_string().as_bytes());
        command.iter().for_each(|word| reply::bulk(&mut self.bytes, word));
        self.words += 2 + command.len();
    }

    /// The request that carries the batch.
    pub fn request(&self, marker: &[u8], number: i64) -> Vec<u8> {
        let mut out = Vec::new();
        reply::array_header(&mut out, 3 + self.words);
        reply::bulk(&mut out, REPLAY.as_bytes());
        reply::bulk(&mut out, marker);
        reply::bulk_integer(&mut out, number);
        out.extend_from_slice(&self.bytes);
        out
    }
}

/// A database, and a command for it.
type Replayed<'a> = (u8, &'a [&'a [u8]]);

/// The number and the commands of a request.
pub(crate) fn parse<'a>(args: &'a [&'a [u8]]) -> Option<(i64, Vec<Replayed<'a>>)> {
    let (mut rest, mut steps) = (args.get(3..)?, Vec::new());
    while let Some(db) = rest.split_off_first() {
        let count =
            usize::try_from(parse_integer(rest.split_off_first()?)?).ok().filter(|count| *count > 0)?;
        steps.push((database(db).ok()?, rest.split_off(..count)?));
    }
    Some((parse_integer(args[2])?, steps))
}
