//! The [tests](crate::table::NoOp) for common writes that turn out to change nothing.

use crate::base::args::float;
use crate::data::keyspace::Keyspace;
use crate::data::types::{Collection, Set, SortedSet};
use crate::entry::command::Call;

type Reply = Option<&'static [u8]>;

const NULL: &[u8] = b"$-1\r\n";
const ZERO: &[u8] = b":0\r\n";

/// `reply`, if the call has `len` arguments and its first key does not exist.
fn without_key(keys: &dyn Keyspace, call: &Call<'_>, len: usize, reply: &'static [u8]) -> Reply {
    (call.args.len() == len && keys.value(call.db, call.args.iter().next()?).is_none()).then_some(reply)
}

/// LPOP, RPOP and SPOP without a count.
pub(super) fn pop(keys: &dyn Keyspace, call: &Call<'_>) -> Reply {
    without_key(keys, call, 1, NULL)
}

/// RPOPLPUSH and LMOVE, which have `LEN` arguments.
pub(super) fn move_element<const LEN: usize>(keys: &dyn Keyspace, call: &Call<'_>) -> Reply {
    without_key(keys, call, LEN, NULL)
}

/// ZPOPMIN and ZPOPMAX without a count.
pub(super) fn pop_scored(keys: &dyn Keyspace, call: &Call<'_>) -> Reply {
    without_key(keys, call, 1, b"*0\r\n")
}

/// PERSIST of a key without a deadline.
pub(super) fn persist(keys: &dyn Keyspace, call: &Call<'_>) -> Reply {
    let key = call.args.iter().next().filter(|_| call.args.len() == 1)?;
    keys.expires(call.db, key).flatten().is_none().then_some(ZERO)
}

/// SADD of members that are there.
pub(super) fn add_members(keys: &dyn Keyspace, call: &Call<'_>) -> Reply {
    let mut args = call.args.iter();
    let key = args.next().filter(|_| call.args.len() >= 2)?;
    let set = Set::find(keys, (call.db, key)).ok()??;
    args.all(|member| set.contains(keys, member)).then_some(ZERO)
}

/// ZADD of one member that has this score.
pub(super) fn add_scored(keys: &dyn Keyspace, call: &Call<'_>) -> Reply {
    let mut args = call.args.iter();
    let key = args.next().filter(|_| call.args.len() == 3)?;
    let (set, score) = (SortedSet::find(keys, (call.db, key)).ok()??, float(args.next()?)?);
    (set.score(keys, args.next()?) == Some(score)).then_some(ZERO)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::rehearsal::Rehearsal;
    use crate::no_op_reply;
    use crate::test_keys::TestKeys;

    #[test]
    fn a_no_op_answers_as_its_command_would() {
        let lines = "lpop k;rpop k;spop k;lpop k 1;rpoplpush k t;lmove k t left left;zpopmin k;zpopmax k;sadd k a;sadd k a b;zadd k 1 a;zadd k 2 a;persist k";
        let mut found = 0;
        for before in ["set t 1", "set k 1", "set k 1 ex 9", "rpush k a", "sadd k a", "zadd k 1 a"] {
            let mut keys = TestKeys::default();
            keys.run(before);
            for line in lines.split(';') {
                let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
                let (number, _) = crate::front::table::find(words[0]).unwrap().work.unwrap();
                let call =
                    Call { time_ms: 0, writes: true, db: 0, number, args: crate::List::slice(&words[1..]) };
                let Some(reply) = no_op_reply(&keys, &call) else { continue };
                let (mut rehearsal, mut out) = (Rehearsal::new(&keys, 0), Vec::new());
                assert!(crate::exec::work::execute_call(&call, &mut rehearsal, &mut out));
                assert_eq!((&out[..], rehearsal.changes()), (reply, 0), "{before}; {line}");
                found += 1;
            }
        }
        assert_eq!(found, 14);
    }
}
