//! Passes the commands of a replication stream to the groups that they concern.

use super::deadlines;
use super::load::{database, number};
use crate::cli::Failure;
use crate::cli::restore::replayer::Replayer;
use crate::kv::key_slot;

/// A transaction waits in memory for its EXEC, so that an import that loses its server ends between transactions.
const TRANSACTION_BYTES_MAX: usize = 1 << 30;

type Words = Vec<Vec<u8>>;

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
    pub(super) fn take(&mut self, mut command: Words, target: &mut Replayer<'_>) -> Result<(), Failure> {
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

    fn pass(&mut self, mut command: Words, target: &mut Replayer<'_>) -> Result<(), Failure> {
        deadlines::hold(&mut command);
        let words = in_redis_7(command.iter().map(Vec::as_slice).collect());
        if let [b"select", db] = words[..] {
            self.db = number(db).unwrap_or(u64::MAX);
            return Ok(());
        }
        self.count += 1;
        let db = database(self.db)?;
        let refused = |why: &str| {
            Failure::failed(format!(
                "the server has sent {}, {why}",
                words[0].to_ascii_uppercase().escape_ascii()
            ))
        };
        let row = redis::table::find(words[0])
            .filter(|row| row.takes(words.len()))
            .ok_or_else(|| refused("which is not supported"))?;
        let (mut keys, map) = (row.keys.of(&words), target.map);
        match row.name {
            "del" | "unlink" => keys.try_for_each(|key| target.add(db, key, &[b"DEL", key])),
            "mset" | "msetnx" => words[1..]
                .chunks_exact(2)
                .try_for_each(|pair| target.add(db, pair[0], &[b"SET", pair[0], pair[1]])),
            "flushall" | "flushdb" | "swapdb" | "function" => {
                target.add_to_all(db, &words).and_then(|()| target.flush())
            }
            "eval" | "evalsha" => {
                Err(refused("and must send the effects of scripts instead, as Redis 5 and later do"))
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
        [b"xadd" | b"xtrim", ..] => {
            let mut at = 2;
            while at + 1 < words.len() {
                match &words[at].to_ascii_lowercase()[..] {
                    b"nomkstream" => at += 1,
                    b"maxlen" | b"minid" => at += 2 + usize::from(words[at + 1] == b"="),
                    b"limit" => drop(words.drain(at..at + 2)),
                    _ => break,
                }
            }
            words
        }
        _ => words,
    }
}
