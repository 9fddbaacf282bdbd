//! Reads the files of a [`Source`]: RDB data, commands of an append-only file, or the one followed by the other.

use std::io::{BufRead, BufReader, Read};

use net::resp::{Parse, Parser};
use redis::rdb::begins_as_file;

use super::changes::{Changes, refusal};
use super::load::{at, load_file};
use super::sink::Sink;
use super::source::Source;
use super::tail::{NOT_RESP, flaw};
use crate::process::progress::Amount;
use crate::process::streams;
use tool::terminal::exit::{Exit, Failure};

/// The first bytes of compressed files other than gzip, and the commands that unpack them.
const COMPRESSED: [(&[u8], &str); 7] = [
    // Valkey 9.2 puts seven bytes in front.
    (b"VCS\x01\x01", "tail -c +8 FILE | lz4cat"),
    (b"VCS\x01\x02", "tail -c +8 FILE | zstdcat"),
    (b"\x28\xb5\x2f\xfd", "zstdcat FILE"),
    (b"\xfd7zXZ", "xzcat FILE"),
    (b"BZh", "bzcat FILE"),
    (b"\x04\x22\x4d\x18", "lz4cat FILE"),
    (b"PK\x03\x04", "unzip -p FILE"),
];

/// One pass over a source.
pub(super) struct Pass<'p, 's, 't> {
    pub(super) sink: &'p mut Sink<'s, 't>,
    /// The cluster has keys, so commands are refused: an old FLUSHALL would delete them, a second import count twice.
    pub(super) refuses_commands: bool,
    /// No pass that writes follows this one.
    pub(super) is_last_pass: bool,
}

impl Pass<'_, '_, '_> {
    pub(super) fn read(&mut self, source: &Source) -> Result<(), Failure> {
        self.sink.holds_deadlines = source.is_listed;
        for (number, path) in (1..).zip(&source.files) {
            let (name, amount) = (path.display().to_string(), Amount::new(self.sink.doing()));
            let input =
                streams::open(path, &amount).map_err(|error| Failure::usage(format!("{name}: {error}")))?;
            let outcome = self.file(&name, input, source.is_listed, number == source.files.len());
            amount.clear();
            outcome?;
        }
        Ok(())
    }

    fn file(&mut self, name: &str, input: impl Read, is_listed: bool, is_last: bool) -> Result<(), Failure> {
        let unreadable = |error| at(name.to_owned(), streams::unreadable(error));
        let mut input = BufReader::with_capacity(1 << 20, input);
        let front = input.fill_buf().map_err(unreadable)?;
        if !(is_commands(front) || is_listed && front.is_empty()) {
            check_front(name, front)?;
            load_file(name, &mut input, self.sink)?;
            let rest = input.fill_buf().map_err(unreadable)?;
            if !rest.is_empty() && begins_as_file(rest) {
                return Err(Failure::usage(format!("{name} holds several RDB files: import one at a time")));
            }
            if rest.is_empty() || !self.sink.holds_deadlines && !is_commands(rest) {
                return Ok(());
            }
        }
        self.sink.holds_deadlines = true;
        let mut changes = Changes::default();
        let is_whole = self.commands(&mut input, &mut changes);
        self.sink.summary.changes += changes.count;
        match is_whole.map_err(|failure| at(format!("{name} after {} changes", changes.count), failure))? {
            true => {}
            false if !is_last => {
                return Err(damaged(&format!("{name} ends inside a command or a transaction")));
            }
            // Redis was killed while it wrote this, and drops it too when it starts.
            false if self.is_last_pass => {
                eprintln!("ringraft: {name} ends inside a command or a transaction, which is left out");
            }
            false => {}
        }
        Ok(())
    }

    /// Passes on all commands. Returns whether the input ended between two commands, outside a transaction.
    fn commands(&mut self, input: &mut impl Read, changes: &mut Changes) -> Result<bool, Failure> {
        let (mut parser, limits, mut buffer, mut used) =
            (Parser::new(), super::changes::parser_limits(), Vec::new(), 0);
        let mut is_skipping = false;
        loop {
            let rest = &buffer[used..];
            let step = match rest.first() {
                None => None,
                // An annotation, such as a timestamp.
                Some(b'#') if !is_skipping => rest.iter().position(|byte| *byte == b'\n').map(|end| end + 1),
                Some(first) if *first != b'*' && !is_skipping => {
                    return Err(damaged("a command does not begin with *"));
                }
                Some(_) => match parser.next(rest, &limits) {
                    Parse::Incomplete { .. } => None,
                    Parse::Empty { consumed } => Some(consumed),
                    Parse::Skipped { consumed } => {
                        is_skipping = true;
                        Some(consumed)
                    }
                    Parse::Command { args, .. }
                        if self.refuses_commands && !args[0].eq_ignore_ascii_case(b"select") =>
                    {
                        return Err(Failure::usage(
                            "the commands of an append-only file would act on the keys that the cluster has: empty the \
                             cluster, or import an RDB file",
                        ));
                    }
                    // The parser does not look at the bytes that end a word.
                    Parse::Command { consumed, .. } if !rest[..consumed].ends_with(b"\r\n") => {
                        return Err(damaged(flaw(rest).unwrap_or(NOT_RESP)));
                    }
                    Parse::Command { args, consumed } => {
                        changes.apply(args.iter().map(|word| word.to_vec()).collect(), self.sink)?;
                        Some(consumed)
                    }
                    Parse::Refused { error, .. } => return Err(Failure::failed(refusal(&error))),
                    Parse::Quoted { .. } | Parse::Error(_) => {
                        return Err(damaged(flaw(rest).unwrap_or(NOT_RESP)));
                    }
                },
            };
            if let Some(bytes) = step {
                used += bytes;
                continue;
            }
            buffer.drain(..std::mem::take(&mut used));
            if input.by_ref().take(1 << 20).read_to_end(&mut buffer).map_err(streams::unreadable)? == 0 {
                if let Some(flaw) = flaw(&buffer).filter(|_| !is_skipping) {
                    return Err(damaged(flaw));
                }
                return Ok(buffer.is_empty() && !is_skipping && changes.transaction.is_none());
            }
        }
    }
}

fn is_commands(front: &[u8]) -> bool {
    matches!(front.first(), Some(b'*' | b'#'))
}

/// Refuses a file that does not begin as RDB data, and says what it is instead.
fn check_front(name: &str, front: &[u8]) -> Result<(), Failure> {
    let what = if let Some((_, unpack)) = COMPRESSED.iter().find(|(magic, _)| front.starts_with(magic)) {
        format!("compressed: run `{unpack} | ringraft import -`")
    } else if front.starts_with(b"file ") {
        "the manifest of an append-only directory: name that directory".to_owned()
    } else if front.is_empty() {
        "empty".to_owned()
    } else if begins_as_file(front) {
        return Ok(());
    } else {
        let shown = front[..front.len().min(8)].escape_ascii();
        format!("neither an RDB file nor an append-only file: it begins with \"{shown}\"")
    };
    Err(Failure::usage(format!("{name} is {what}")))
}

fn damaged(why: &str) -> Failure {
    Failure::new(Exit::Corruption, anyhow::anyhow!("damaged append-only data: {why}"))
}
