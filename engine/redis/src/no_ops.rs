//! Common writes that turn out to change nothing. A leader answers them as reads, so polling an empty queue costs no flush.

use crate::base::args::float;
use crate::command::Call;
use crate::data::keyspace::Keyspace;
use crate::data::types::{Collection, Set, SortedSet};
use crate::table::by_number;

/// The reply of a write, if it surely leaves the keys as they are. The answer depends on nothing but the keys.
pub fn no_op_reply(keys: &dyn Keyspace, call: &Call<'_>) -> Option<&'static [u8]> {
    let mut args = call.args.iter();
    let (db, key) = (call.db, args.next()?);
    let (is_no_op, reply): (bool, &[u8]) = match (by_number(call.number)?.name, call.args.len()) {
        ("lpop" | "rpop" | "spop", 1) | ("rpoplpush", 2) | ("lmove", 4) => {
            (keys.value(db, key).is_none(), b"$-1\r\n")
        }
        ("zpopmin" | "zpopmax", 1) => (keys.value(db, key).is_none(), b"*0\r\n"),
        ("sadd", 2..) => {
            let set = Set::find(keys, (db, key)).ok()??;
            (args.all(|member| set.contains(keys, member)), b":0\r\n")
        }
        ("zadd", 3) => {
            let (set, score) = (SortedSet::find(keys, (db, key)).ok()??, float(args.next()?)?);
            (set.score(keys, args.next()?) == Some(score), b":0\r\n")
        }
        _ => return None,
    };
    is_no_op.then_some(reply)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rehearsal::Rehearsal;
    use crate::test_keys::TestKeys;

    #[test]
    fn a_no_op_answers_as_its_command_would() {
        let lines = "lpop k;rpop k;spop k;lpop k 1;rpoplpush k t;lmove k t left left;zpopmin k;zpopmax k;sadd k a;sadd k a b;zadd k 1 a;zadd k 2 a";
        let mut found = 0;
        for before in ["set t 1", "set k 1", "rpush k a", "sadd k a", "zadd k 1 a"] {
            let mut keys = TestKeys::default();
            keys.run(before);
            for line in lines.split(';') {
                let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
                let (number, _) = crate::table::find(words[0]).unwrap().work.unwrap();
                let call =
                    Call { time_ms: 0, writes: true, db: 0, number, args: crate::List::slice(&words[1..]) };
                let Some(reply) = no_op_reply(&keys, &call) else { continue };
                let (mut rehearsal, mut out) = (Rehearsal::new(&keys, 0), Vec::new());
                assert!(crate::work::execute_call(&call, &mut rehearsal, &mut out));
                assert_eq!((&out[..], rehearsal.changes()), (reply, 0), "{before}; {line}");
                found += 1;
            }
        }
        assert_eq!(found, 9);
    }
}
