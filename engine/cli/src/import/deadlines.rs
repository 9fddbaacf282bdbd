//! Keeps keys from expiring while a server is followed.
//!
//! The copy lags. A key that expired in it could be one whose life the server has just extended, and would be lost. So deadlines are
//! moved far into the future, the server's own DEL removes expired keys, and the deadlines are moved back at the end.

use redis::{DATABASES, Position};

use super::load::number;
use crate::restore::replayer::Replayer;
use server::kv::key_slot;
use tool::connection::resp::Reply;
use tool::terminal::exit::Failure;

/// The distance by which deadlines are moved: about 31,700 years. Triple that is still exact in a script's numbers.
const HOLD_MS: u64 = 1_000_000_000_000_000;

/// Moves the deadlines of one page of a scan back. It may run twice, because a deadline that was moved back is not held.
/// A script copies what it changes, so after 8 MB it answers no cursor and is run on the same page again.
const RELEASE: &str = "
redis.call('select', ARGV[1])
local page, hold, count, bytes = redis.call('scan', ARGV[2], 'count', 2000), tonumber(ARGV[3]), 0, 0
for _, key in ipairs(page[2]) do
    local at = redis.call('pexpiretime', key)
    if at >= hold and at < 3 * hold then
        if bytes > 8e6 then return {'', count} end
        bytes = bytes + redis.call('memory', 'usage', key)
        count = count + redis.call('pexpireat', key, at - hold)
    end
end
return {page[1], count}";

/// A deadline or a time to live, in units of `unit_ms`, moved into the future.
pub(super) fn held(time: u64, unit_ms: u64) -> u64 {
    let hold = HOLD_MS / unit_ms;
    if time < 2 * hold { time + hold } else { time }
}

/// Moves the deadline that a command sets. The command's name is in lower case.
pub(super) fn hold(command: &mut [Vec<u8>]) {
    let option = |at: usize| match &command[at].to_ascii_lowercase()[..] {
        b"ex" | b"exat" => Some((at + 1, 1000)),
        b"px" | b"pxat" => Some((at + 1, 1)),
        _ => None,
    };
    let place = match &command[0][..] {
        b"expire" | b"expireat" | b"setex" => Some((2, 1000)),
        b"pexpire" | b"pexpireat" | b"psetex" | b"restore" | b"restore-asking" => Some((2, 1)),
        b"set" => (3..command.len()).rev().find_map(option),
        _ => None,
    };
    if let Some((at, unit_ms)) = place
        && let Some(time @ 1..) = command.get(at).and_then(|word| number(word))
    {
        command[at] = held(time, unit_ms).to_string().into_bytes();
    }
}

/// Moves all held deadlines back, and counts them. Clients may use the cluster meanwhile.
pub(super) fn release(target: &mut Replayer<'_>) -> Result<u64, Failure> {
    let mut released = 0;
    for group in target.map.all() {
        let key = target.key_in(group);
        for db in 0..DATABASES {
            let mut cursor = Some(0);
            while let Some(from) = cursor {
                let [db, from, hold] =
                    [db.into(), from, HOLD_MS].map(|number| number.to_string().into_bytes());
                let (next, count) = target.writer.ask(
                    key_slot(&key),
                    &[b"EVAL", RELEASE.as_bytes(), b"1", &key, &db, &from, &hold],
                    page,
                )?;
                released += count;
                let Some(next) = next else { continue };
                cursor = Some(next).filter(|next| {
                    *next != 0 && target.map.group(Position::from_cursor(*next).slot()) == group
                });
            }
        }
    }
    Ok(released)
}

fn page(reply: Reply<'_>) -> Option<(Option<u64>, u64)> {
    let Reply::Array(mut words) = reply else { return None };
    let (Reply::Bulk(cursor), Reply::Integer(count)) = (words.next()?, words.next()?) else { return None };
    Some((number(cursor), count.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_deadlines_are_moved() {
        for (line, expected) in [
            ("set k v NX PXAT 5", "set k v NX PXAT 1000000000000005"),
            ("setex k 5 7", "setex k 1000000000005 7"),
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
