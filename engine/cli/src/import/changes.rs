//! Passes the commands of a replication stream or an append-only file to the groups that they concern.

use redis::Dialect;
use redis::rdb::{Encoder, Payload, RdbError};
use redis::table::Row;

use super::deadlines;
use super::load::number;
use super::sink::{Sink, database};
use super::unsupported::named;
use server::kv::key_slot;
use tool::terminal::exit::Failure;

/// A transaction waits in memory for its EXEC, so that an import that loses its server ends between transactions.
const TRANSACTION_BYTES_MAX: usize = 1 << 30;

type Words = Vec<Vec<u8>>;

/// A command with more words is split. A cluster takes somewhat more, which leaves room for the words of its batch.
const WORDS_MAX: usize = 1_000_000;

/// Commands that a cluster lacks, and whose first argument is not all that they change.
const BEYOND_ONE_KEY: [&[u8]; 6] =
    [b"bitroarop", b"lmovem", b"rreplay", b"trimslots", b"zmove", b"zmovemember"];

/// The limits on a source's commands.
pub(super) fn parser_limits() -> net::resp::Limits {
    net::resp::Limits { args_max: u32::MAX, ..redis::stages::parser_limits(redis::REQUEST_BYTES_MAX) }
}

/// How many words stand before the elements of a command that can be split between any two pairs of words.
fn words_before_elements(words: &[&[u8]]) -> Option<usize> {
    let is_option = |word: &[u8]| {
        [b"nx", b"xx", b"gt", b"lt", b"ch"].iter().any(|option| word.eq_ignore_ascii_case(*option))
    };
    match words[0] {
        b"lpush" | b"rpush" | b"lpushx" | b"rpushx" | b"sadd" | b"srem" | b"hset" | b"hmset" | b"hdel"
        | b"zrem" | b"pfadd" | b"xdel" => Some(2),
        b"zadd" => Some(2 + words[2..].iter().take_while(|word| is_option(word)).count()),
        _ => None,
    }
}

/// Passes on a command of more than [`WORDS_MAX`] words in pieces, or leaves its key out.
fn pass_split(db: u64, key: &[u8], words: &[&[u8]], target: &mut Sink<'_, '_>) -> Result<(), Failure> {
    let Some((head, elements)) = words_before_elements(words).map(|count| words.split_at(count)) else {
        let name = words[0].to_ascii_uppercase();
        return target.leave_out(
            db,
            key,
            &format!("the source has {} with over {WORDS_MAX} arguments", name.escape_ascii()),
        );
    };
    elements.chunks(WORDS_MAX / 100).try_for_each(|some| target.add(db, key, &[head, some].concat()))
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
            // The ids by which Redis detects a repeated XADD are left out, and so are the indexes of its search.
            (b"xcfgset" | b"xidmprecord" | [b'f', b't', b'.', ..], _) => {}
            // So are the flags against eviction, and the change of a string to a compressed bitmap.
            (b"bless" | b"bitconvert", _) => {}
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
        if let [name, key, _, payload, ..] = &mut command[..]
            && name.starts_with(b"restore")
            && let Err(error) = make_restorable(payload)
        {
            self.count += 1;
            return target.leave_out(self.db, key, &error.to_string());
        }
        target.has_field_deadlines |= deadlines::hold(&mut command);
        let dialect = Dialect::at(target.level);
        let words = adapted(command.iter().map(Vec::as_slice).collect(), dialect);
        if let [b"select", db] = words[..] {
            self.db = number(db).unwrap_or(u64::MAX);
            return Ok(());
        }
        self.count += 1;
        let db = self.db;
        let refused = |why: &str| Failure::failed(said(words[0], why));
        let Some(row) = redis::table::find(words[0]).filter(|row| row.takes(words.len())) else {
            let why = said(words[0], "which is not supported");
            return match words
                .get(1)
                .filter(|_| !words[0].ends_with(b"flush") && !BEYOND_ONE_KEY.contains(&words[0]))
            {
                Some(key) => target.leave_out(db, key, &why),
                None => Err(Failure::failed(why)),
            };
        };
        if let Some(why) = unsupported(&words, dialect) {
            return target.leave_out(db, words[1], &said(words[0], &why));
        }
        let mut keys = row.called(&words).keys.of(&words);
        match row.name {
            "del" | "unlink" => keys.try_for_each(|key| target.add(db, key, &[b"DEL", key])),
            "mset" | "msetnx" => set_each(db, &words[1..], &[], target),
            "msetex" => {
                let (pairs, options) = words[2..].split_at_checked(2 * keys.count()).unwrap_or_default();
                set_each(db, pairs, options, target)
            }
            "swapdb" if target.summary.unsupported.count() > 0 => {
                Err(refused("which may move keys that are left out"))
            }
            "flushdb" => database(db).map_or(Ok(()), |db| target.add_to_all(db, &words)),
            "flushall" | "swapdb" => target.add_to_all(0, &words),
            "function" => target.change_libraries(&words[1..]),
            "eval" | "evalsha" => {
                Err(refused("and must give the effects of scripts instead, as Redis 5 and later do"))
            }
            _ => {
                row.allowed_at(target.level).map_err(|why| refused(&format!("which is refused: {why}")))?;
                pass_on_keys(db, row, &words, &keys.collect::<Vec<_>>(), target)
            }
        }
    }
}

/// The sentence that names a command of the source, and what is wrong with it.
fn said(name: &[u8], why: &str) -> String {
    format!("the source has {}, {why}", name.to_ascii_uppercase().escape_ascii())
}

/// Passes on a command as it is, to the group of its first key.
fn pass_on_keys(
    db: u64,
    row: &Row,
    words: &[&[u8]],
    keys: &[&[u8]],
    target: &mut Sink<'_, '_>,
) -> Result<(), Failure> {
    let refused = |why: &str| Failure::failed(said(words[0], why));
    let first = *keys.first().ok_or_else(|| refused("which names no key"))?;
    let spans = keys.iter().any(|key| target.map.group(key_slot(key)) != target.map.group(key_slot(first)));
    if spans && !target.spans_groups {
        return Err(refused(
            "whose keys are in several groups: that needs feature level 3, and no --redirect moved",
        ));
    }
    if let Some(key) = keys.iter().find(|key| target.summary.unsupported.has(db, key))
        && (keys.len() > 1 || row.name == "move")
    {
        return Err(refused(&format!("which needs the {} that is left out", named(key))));
    }
    if words.len() > WORDS_MAX {
        return pass_split(db, first, words, target);
    }
    if let Err(why) = row.check_arguments(target.level, words) {
        let why = said(words[0], &format!("which is refused: {why}"));
        return if keys.len() > 1 { Err(Failure::failed(why)) } else { target.leave_out(db, first, &why) };
    }
    if !spans && row.name != "sort" {
        return target.add(db, first, words);
    }
    // A batch of its own stands behind the earlier commands of all groups, and before the later ones.
    target.flush()?;
    target.add(db, first, words)?;
    target.flush()
}

/// Rewrites a payload of a type that RESTORE does not take. The error says why its value cannot be stored.
fn make_restorable(bytes: &mut Vec<u8>) -> Result<(), RdbError> {
    let payload = Payload::open(bytes).map_err(|_| RdbError::Damaged("a payload has a wrong checksum"))?;
    if payload.is_restorable() {
        return Ok(());
    }
    let mut encoder = Encoder::default();
    let refusal = payload.any_value::<RdbError>(&mut |element| {
        encoder.add(element);
        Ok(())
    })?;
    *bytes = encoder.payload();
    refusal.map_or(Ok(()), Err)
}

/// Sets each key by a command of its own. The source has judged the conditions.
fn set_each(db: u64, pairs: &[&[u8]], options: &[&[u8]], target: &mut Sink<'_, '_>) -> Result<(), Failure> {
    let options =
        options.iter().filter(|word| !word.eq_ignore_ascii_case(b"nx") && !word.eq_ignore_ascii_case(b"xx"));
    pairs.as_chunks::<2>().0.iter().try_for_each(|pair| {
        let command: Vec<&[u8]> =
            [b"SET", pair[0], pair[1]].into_iter().chain(options.clone().copied()).collect();
        target.add(db, pair[0], &command)
    })
}

/// Why a cluster cannot apply a known command to its first key.
fn unsupported(words: &[&[u8]], dialect: Dialect) -> Option<String> {
    if let [b"restore" | b"restore-asking", _, _, payload, ..] = words {
        let error = Payload::open(payload).ok()?.value(&mut |element| element.check(dialect)).err()?;
        return Some(format!("whose value is refused: {error}"));
    }
    let option = newer_option(words, dialect)?.to_ascii_uppercase();
    let below = if dialect == Dialect::Redis7 { " below feature level 3" } else { "" };
    Some(format!("whose option {} is not supported{below}", option.escape_ascii()))
}

/// A replicated command as a cluster takes it from a client. An approximate trim comes as an exact one that keeps its LIMIT.
fn adapted(mut words: Vec<&[u8]>, dialect: Dialect) -> Vec<&[u8]> {
    match words[..] {
        // Redis 8 and Valkey 9 replicate HINCRBYFLOAT in this form.
        [b"hsetex", key, b"KEEPTTL", b"FIELDS", b"1", field, value] if dialect == Dialect::Redis7 => {
            vec![b"hset", key, field, value]
        }
        [b"xadd" | b"xtrim", ..] => {
            let mut at = 2;
            while at < words.len() {
                match &words[at].to_ascii_lowercase()[..] {
                    b"idmp" if at + 2 < words.len() => drop(words.drain(at..at + 3)),
                    b"limit" | b"idmpauto" if at + 1 < words.len() => drop(words.drain(at..at + 2)),
                    b"keepref" => drop(words.remove(at)), // what Redis 7.0 does
                    _ => match option_words(&words[at..], dialect) {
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

/// The number of words in the leading option of XADD or XTRIM, if the dialect has that option.
fn option_words(words: &[&[u8]], dialect: Dialect) -> Option<usize> {
    match &words.first()?.to_ascii_lowercase()[..] {
        b"nomkstream" => Some(1),
        b"delref" | b"acked" if dialect != Dialect::Redis7 => Some(1),
        b"maxlen" | b"minid" => Some(2 + usize::from(matches!(words.get(1), Some(&(b"=" | b"~"))))),
        _ => None,
    }
}

/// An option of XADD or XTRIM that the dialect lacks, and would take for a wrong id.
fn newer_option<'w>(words: &[&'w [u8]], dialect: Dialect) -> Option<&'w [u8]> {
    let [b"xadd" | b"xtrim", _, options @ ..] = words else { return None };
    let mut options = options;
    while let Some(count) = option_words(options, dialect) {
        options = options.get(count..)?;
    }
    options.first().copied().filter(|word| word.first().is_some_and(u8::is_ascii_alphabetic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_needs_level_3_is_named_below_it() {
        let take = |level, line: &str| {
            let sink = &mut Sink::new(
                crate::restore::Target { level: net::level::Level(level), ..super::super::any_target() },
                None,
                Default::default(),
            );
            let outcome = Changes::default().apply(line.split(' ').map(Into::into).collect(), sink);
            outcome.map_err(|failure| failure.error.to_string())
        };
        assert_eq!(take(2, "XADD x KEEPREF MAXLEN = 1 LIMIT 9 1-1 acked 1"), Ok(()));
        assert_eq!(take(2, "HSETEX h KEEPTTL FIELDS 1 f 1.5"), Ok(()));
        for line in ["XADD x ACKED MAXLEN 1 1-1 a 1", "XTRIM x MINID = 5 DELREF", "HPERSIST h FIELDS 1 f"] {
            assert!(take(2, line).unwrap_err().contains("level 3"), "{line}");
            assert_eq!(take(3, line), Ok(()));
        }
    }
}
