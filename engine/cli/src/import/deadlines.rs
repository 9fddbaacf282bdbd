//! Keeps keys and fields from expiring while a server is followed.
//!
//! The copy lags. A key that expired in it could be one whose life the server has just extended, and would be lost. So deadlines are
//! moved far into the future, the server's own DEL removes expired keys, and the deadlines are moved back at the end.

use redis::rdb::{Encoder, Payload, RdbError};
use redis::{DATABASES, FIELD_DEADLINE_MS_MAX, Position};

use super::load::number;
use crate::link::{bulk, encoded};
use crate::restore::replayer::Replayer;
use server::kv::key_slot;
use tool::connection::resp::Reply;
use tool::terminal::exit::Failure;

/// The distance by which deadlines are moved: about 31,700 years. Triple that is still exact in a script's numbers.
const HOLD_MS: u64 = 1_000_000_000_000_000;

/// The distance by which the deadlines of fields are moved: about 1,100 years.
/// It is over half of the latest deadline, so one that was moved back is not held.
const FIELD_HOLD_MS: u64 = 35_200_000_000_000;

/// Moves the deadlines of one page of a scan back. It may run twice, because a deadline that was moved back is not held.
/// A script copies what it changes, so after 8 MB it answers no cursor and is run on the same page again. If asked, it
/// also names the hashes.
const RELEASE: &str = "
redis.call('select', ARGV[1])
local page, hold, count, bytes = redis.call('scan', ARGV[2], 'count', 2000), tonumber(ARGV[3]), 0, 0
local hashes = {}
for _, key in ipairs(page[2]) do
    if ARGV[4] == '1' and redis.call('type', key).ok == 'hash' then hashes[#hashes + 1] = key end
    local at = redis.call('pexpiretime', key)
    if at >= hold and at < 3 * hold then
        if bytes > 8e6 then return {'', count, {}} end
        bytes = bytes + redis.call('memory', 'usage', key)
        count = count + redis.call('pexpireat', key, at - hold)
    end
end
return {page[1], count, hashes}";

/// The script that moves the deadlines of one page of a hash's fields back.
const RELEASE_FIELDS: &str = "
redis.call('select', ARGV[1])
if redis.call('type', KEYS[1]).ok ~= 'hash' then return {'0', 0, {}} end
local page, hold, count = redis.call('hscan', KEYS[1], ARGV[2], 'count', 500, 'novalues'), tonumber(ARGV[3]), 0
for _, field in ipairs(page[2]) do
    local at = redis.call('hpexpiretime', KEYS[1], 'fields', 1, field)[1]
    if at >= hold and at < tonumber(ARGV[4]) then
        redis.call('hpexpireat', KEYS[1], at - hold, 'fields', 1, field)
        count = count + 1
    end
end
return {page[1], count, {}}";

/// A deadline or a time to live, in units of `unit_ms`, moved into the future.
pub(super) fn held(time: u64, unit_ms: u64) -> u64 {
    let hold = HOLD_MS / unit_ms;
    if time < 2 * hold { time + hold } else { time }
}

/// A field's deadline or time to live, moved into the future.
/// A deadline that cannot be moved so far becomes the latest one, and stays that.
pub(super) fn held_field(time: u64, unit_ms: u64) -> u64 {
    time.saturating_add(FIELD_HOLD_MS / unit_ms).min(FIELD_DEADLINE_MS_MAX / unit_ms)
}

/// Moves the deadlines that a command sets, and returns whether some are of fields. The command's name is in lower case.
pub(super) fn hold(command: &mut [Vec<u8>]) -> bool {
    let place = match &command[0][..] {
        b"expire" | b"expireat" | b"setex" | b"hexpire" | b"hexpireat" => Some((2, 1000)),
        b"pexpire" | b"pexpireat" | b"psetex" | b"hpexpire" | b"hpexpireat" | b"restore"
        | b"restore-asking" => Some((2, 1)),
        b"set" => time_option(command, 3),
        b"hsetex" => time_option(command, 2),
        b"msetex" => behind_pairs(command, 1).and_then(|at| time_option(command, at)),
        _ => None,
    };
    let Some((at, unit_ms)) = place else { return false };
    let of_fields = command[0].starts_with(b"h");
    if let Some(time @ 1..) = command.get(at).and_then(|word| number(word)) {
        command[at] =
            if of_fields { held_field(time, unit_ms) } else { held(time, unit_ms) }.to_string().into_bytes();
    }
    of_fields || command[0].starts_with(b"restore") && command.get_mut(3).and_then(hold_in_payload).is_some()
}

/// The place behind the pairs whose count stands at `at`.
fn behind_pairs(command: &[Vec<u8>], at: usize) -> Option<usize> {
    usize::try_from(number(command.get(at)?)?).ok()?.checked_mul(2)?.checked_add(at + 1)
}

/// The place and the unit of the time among the options that begin at `at`. Of several, the last one counts.
fn time_option(command: &[Vec<u8>], mut at: usize) -> Option<(usize, u64)> {
    let mut found = None;
    while let Some(word) = command.get(at) {
        at += 1;
        match &word.to_ascii_lowercase()[..] {
            b"ex" | b"exat" => found = Some((at, 1000)),
            b"px" | b"pxat" => found = Some((at, 1)),
            b"ifeq" | b"ifne" | b"ifdeq" | b"ifdne" => at += 1,
            b"fields" => at = behind_pairs(command, at)?,
            _ => {}
        }
    }
    found
}

/// Moves the deadlines of the fields in a payload. `None`: it has none.
fn hold_in_payload(bytes: &mut Vec<u8>) -> Option<()> {
    let payload = Payload::open(bytes).ok().filter(|payload| payload.has_field_deadlines())?;
    let mut encoder = Encoder::default();
    let read = payload.value::<RdbError>(&mut |element| {
        encoder.add(element.with_time(|at| held_field(at, 1)));
        Ok(())
    });
    read.ok().map(|()| *bytes = encoder.payload())
}

/// Moves the held deadlines of all keys back, and with `of_fields` those of all fields. Returns their number. Clients may use the
/// cluster meanwhile.
pub(super) fn release(target: &mut Replayer<'_>, of_fields: bool) -> Result<u64, Failure> {
    let mut released = 0;
    for group in target.map.all() {
        let key = target.key_in(group);
        for db in 0..DATABASES {
            let mut cursor = Some(0);
            while let Some(from) = cursor {
                let [db, from, hold, lists] = [db.into(), from, HOLD_MS, of_fields.into()].map(word);
                let Page { next, count, hashes } = target.writer.ask(
                    key_slot(&key),
                    &[b"EVAL", RELEASE.as_bytes(), b"1", &key, &db, &from, &hold, &lists],
                    page,
                )?;
                released += count + release_fields(target, &db, &hashes)?;
                let Some(next) = next else { continue };
                cursor = Some(next).filter(|next| {
                    *next != 0 && target.map.group(Position::from_cursor(*next).slot()) == group
                });
            }
        }
    }
    Ok(released)
}

/// Goes through all these hashes at once, a page of each at a time.
fn release_fields(target: &mut Replayer<'_>, db: &[u8], hashes: &[Vec<u8>]) -> Result<u64, Failure> {
    let [hold, latest] = [FIELD_HOLD_MS, FIELD_DEADLINE_MS_MAX].map(word);
    let (mut left, mut released) = (hashes.iter().map(|key| (key, 0)).collect::<Vec<_>>(), 0);
    while !left.is_empty() {
        let asked = std::mem::take(&mut left);
        let requests = asked.iter().map(|(key, from)| {
            (
                key_slot(key),
                encoded(&[b"EVAL", RELEASE_FIELDS.as_bytes(), b"1", key, db, &word(*from), &hold, &latest]),
            )
        });
        target.writer.ask_all(requests, |at, reply| {
            let Some(Page { next, count, .. }) = page(reply) else { return false };
            left.extend(next.filter(|next| *next != 0).map(|next| (asked[at].0, next)));
            released += count;
            true
        })?;
    }
    Ok(released)
}

fn word(number: u64) -> Vec<u8> {
    number.to_string().into_bytes()
}

/// The answer of a script.
struct Page {
    next: Option<u64>,
    count: u64,
    hashes: Vec<Vec<u8>>,
}

fn page(reply: Reply<'_>) -> Option<Page> {
    let Reply::Array(mut words) = reply else { return None };
    let (Reply::Bulk(cursor), Reply::Integer(count), Reply::Array(hashes)) =
        (words.next()?, words.next()?, words.next()?)
    else {
        return None;
    };
    Some(Page {
        next: number(cursor),
        count: count.unsigned_abs(),
        hashes: hashes.map(bulk).collect::<Option<_>>()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_deadlines_are_moved() {
        for (line, expected) in [
            ("set k v NX PXAT 5", "set k v NX PXAT 1000000000000005"),
            ("setex k 5 7", "setex k 1000000000005 7"),
            ("set k v PXAT 5 IFEQ ex", "set k v PXAT 1000000000000005 IFEQ ex"),
            ("msetex 1 px 7 PXAT 5", "msetex 1 px 7 PXAT 1000000000000005"),
            ("hsetex k FIELDS 1 px 7 PXAT 5", "hsetex k FIELDS 1 px 7 PXAT 35200000000005"),
            ("hpexpireat k 50000000000000 FIELDS 1 f", "hpexpireat k 70368744177663 FIELDS 1 f"),
            ("set ex 5", "set ex 5"),
            ("set k v ex", "set k v ex"),
            ("restore k 0 x", "restore k 0 x"),
            ("pexpireat k 9000000000000000000", "pexpireat k 9000000000000000000"),
        ] {
            let mut command: Vec<Vec<u8>> = line.split(' ').map(Into::into).collect();
            hold(&mut command);
            assert_eq!(command.join(&b' '), expected.as_bytes());
        }
    }
}
