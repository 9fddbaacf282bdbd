//! Passes the commands of a replication stream or an append-only file to the groups that they concern.

use super::deadlines;
use super::load::{database, number};
use crate::restore::replayer::Replayer;
use server::kv::{SlotMap, key_slot};
use tool::terminal::exit::Failure;

/// A transaction waits in memory for its EXEC, so that an import that loses its server ends between transactions.
const TRANSACTION_BYTES_MAX: usize = 1 << 30;

type Words = Vec<Vec<u8>>;

/// Where commands go.
pub(super) struct Sink<'s, 't> {
    pub(super) map: SlotMap,
    /// `None`: the commands are only checked.
    pub(super) target: Option<&'s mut Replayer<'t>>,
}

impl<'s, 't> Sink<'s, 't> {
    pub(super) fn of(target: &'s mut Replayer<'t>) -> Sink<'s, 't> {
        Sink { map: target.map, target: Some(target) }
    }

    fn add(&mut self, db: u8, key: &[u8], command: &[&[u8]]) -> Result<(), Failure> {
        if key.len() > redis::KEY_BYTES_MAX {
            return Err(Failure::failed(format!(
                "a key of more than {} bytes is not supported",
                redis::KEY_BYTES_MAX
            )));
        }
        self.target.as_mut().map_or(Ok(()), |target| target.add(db, key, command))
    }

    fn add_to_all(&mut self, db: u8, command: &[&[u8]]) -> Result<(), Failure> {
        self.target
            .as_mut()
            .map_or(Ok(()), |target| target.add_to_all(db, command).and_then(|()| target.flush()))
    }
}

/// Says why the parser has refused a command.
pub(super) fn refusal(error: &net::resp::ProtocolError) -> String {
    let mut words = Vec::new();
    error.write(&mut words);
    format!("a command is refused: {}", words.trim_ascii().escape_ascii())
}

#[derive(Default)]
pub(super) struct Changes {
    /// The database that the stream has selected.
    pub(super) db: u64,
    /// How many commands were passed on.
    pub(super) count: u64,
    /// The commands since MULTI, and their memory.
    pub(super) transaction: Option<(Vec<Words>, usize)>,
}

impl Changes {
    /// Takes the next command, which has at least a name.
    pub(super) fn apply(&mut self, mut command: Words, target: &mut Sink<'_, '_>) -> Result<(), Failure> {
        command[0].make_ascii_lowercase();
        match (&command[0][..], &mut self.transaction) {
            (b"ping" | b"replconf" | b"publish" | b"spublish" | b"script", _) => {}
            (b"multi", None) => self.transaction = Some(Default::default()),
            (b"exec", queued) => {
                return queued
                    .take()
                    .unwrap_or_default()
                    .0
                    .into_iter()
                    .try_for_each(|command| self.pass(command, target));
            }
            (_, Some((queued, bytes))) => {
                *bytes += command.iter().map(|word| word.len() + size_of::<Words>()).sum::<usize>();
                if *bytes > TRANSACTION_BYTES_MAX {
                    return Err(Failure::failed("a transaction of more than 1 GiB is not supported"));
                }
                queued.push(command);
            }
            (_, None) => return self.pass(command, target),
        }
        Ok(())
    }

    fn pass(&mut self, mut command: Words, target: &mut Sink<'_, '_>) -> Result<(), Failure> {
        deadlines::hold(&mut command);
        let words = in_redis_7(command.iter().map(Vec::as_slice).collect());
        if let [b"select", db] = words[..] {
            self.db = number(db).unwrap_or(u64::MAX);
            return Ok(());
        }
        self.count += 1;
        let db = database(self.db)?;
        let refused = |why: &str| {
            Failure::failed(format!("the source has {}, {why}", words[0].to_ascii_uppercase().escape_ascii()))
        };
        let row = redis::table::find(words[0])
            .filter(|row| row.takes(words.len()))
            .ok_or_else(|| refused("which is not supported"))?;
        if let Some(option) = newer_option(&words) {
            let option = option.to_ascii_uppercase();
            return Err(refused(&format!("whose option {} is not supported", option.escape_ascii())));
        }
        let (mut keys, map) = (row.keys.of(&words), target.map);
        match row.name {
            "del" | "unlink" => keys.try_for_each(|key| target.add(db, key, &[b"DEL", key])),
            "mset" | "msetnx" => words[1..]
                .chunks_exact(2)
                .try_for_each(|pair| target.add(db, pair[0], &[b"SET", pair[0], pair[1]])),
            "flushall" | "flushdb" | "swapdb" | "function" => target.add_to_all(db, &words),
            "eval" | "evalsha" => {
                Err(refused("and must give the effects of scripts instead, as Redis 5 and later do"))
            }
            _ => {
                let first = keys
                    .next()
                    .or_else(|| row.called(&words).keys.of(&words).next())
                    .ok_or_else(|| refused("which names no key"))?;
                if keys.any(|key| map.group(key_slot(key)) != map.group(key_slot(first))) {
                    return Err(refused(
                        "whose keys are in several groups: import into a cluster with one group",
                    ));
                }
                target.add(db, first, &words)
            }
        }
    }
}

/// Redis 8 and Valkey 9 replicate HINCRBYFLOAT as HSETEX. An approximate trim comes as an exact one that keeps its LIMIT.
fn in_redis_7(mut words: Vec<&[u8]>) -> Vec<&[u8]> {
    match words[..] {
        [b"hsetex", key, b"KEEPTTL", b"FIELDS", b"1", field, value] => vec![b"hset", key, field, value],
        // As with RDB data, an imported library takes the place of the cluster's.
        [b"function", load, code] if load.eq_ignore_ascii_case(b"load") => {
            vec![b"function", load, b"REPLACE", code]
        }
        [b"xadd" | b"xtrim", ..] => {
            let mut at = 2;
            while at < words.len() {
                match &words[at].to_ascii_lowercase()[..] {
                    b"limit" if at + 1 < words.len() => drop(words.drain(at..at + 2)),
                    b"keepref" => drop(words.remove(at)), // what Redis 7.0 does
                    _ => match option_words(&words[at..]) {
                        Some(count) => at += count,
                        None => break,
                    },
                }
            }
            words
        }
        _ => words,
    }
}

/// The number of words in the leading option of XADD or XTRIM, if Redis 7.0 has that option.
fn option_words(words: &[&[u8]]) -> Option<usize> {
    match &words.first()?.to_ascii_lowercase()[..] {
        b"nomkstream" => Some(1),
        b"maxlen" | b"minid" => Some(2 + usize::from(matches!(words.get(1), Some(&(b"=" | b"~"))))),
        _ => None,
    }
}

/// An option of XADD or XTRIM that Redis 7.0 lacks, and would take for a wrong id.
fn newer_option<'w>(words: &[&'w [u8]]) -> Option<&'w [u8]> {
    let [b"xadd" | b"xtrim", _, options @ ..] = words else { return None };
    let mut options = options;
    while let Some(count) = option_words(options) {
        options = options.get(count..)?;
    }
    options.first().copied().filter(|word| word.first().is_some_and(u8::is_ascii_alphabetic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_option_of_a_stream_is_named() {
        let take = |line: &str| {
            let sink = &mut Sink { map: SlotMap::new(1), target: None };
            let outcome = Changes::default().apply(line.split(' ').map(Into::into).collect(), sink);
            outcome.map_err(|failure| failure.error.to_string())
        };
        assert_eq!(take("XADD x KEEPREF MAXLEN = 1 LIMIT 9 1-1 acked 1"), Ok(()));
        let refusal = take("XADD x ACKED MAXLEN 1 1-1 a 1").unwrap_err();
        assert_eq!(refusal, "the source has XADD, whose option ACKED is not supported");
        assert!(take("XTRIM x MINID = 5 DELREF").unwrap_err().contains("DELREF"));
    }
}
