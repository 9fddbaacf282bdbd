//! The queries that need no task because of what their keys hold.

use node::app::Ran;
use redis::codec::{self, FirstKey};
use redis::{Command, Keyspace, Limits, Type, Value};

use super::machine::Kv;

/// The limits for strings that are read outside of a task.
const STRINGS: Limits = Limits::of_entry(1 << 20);

/// The longest value that a [linear read](codec::key_of_linear_read) goes through outside of a task.
const VALUE_BYTES_MAX: usize = 2 << 10;

/// Whether a value is short, and stands whole under its key. A large string of zeros has no parts, and is long all the same.
fn is_small(value: Value<'_>) -> bool {
    value.bytes.len() <= VALUE_BYTES_MAX && value.kind != Type::LargeString && value.extent().id == 0
}

impl Kv {
    /// Whether a query that [may take long](codec::may_take_long) is short on the present state.
    pub(super) fn makes_brief(&self, query: &[u8]) -> bool {
        match codec::key_of_linear_read(query) {
            Some(FirstKey { db, key, .. }) => self.peek(db, key).is_none_or(is_small),
            // The engine assumes that a cold read without a task has one key, so an MGET that may miss a block needs a task.
            None => codec::reads_few_strings(query) && !self.store.may_miss(),
        }
    }

    /// Answers a GET, MGET or GETRANGE outside of a task, unless that is refused or takes many parts.
    #[inline]
    pub(super) fn get_briefly(&self, get: &Command<'_>, reply: &mut Vec<u8>) -> Ran {
        let start = reply.len();
        self.read_within(STRINGS, get, reply);
        if reply[start] != b'-' {
            return Ran::Done;
        }
        reply.truncate(start);
        Ran::NeedsTask
    }
}

#[cfg(test)]
mod tests {
    use node::app::App;
    use redis::{Plan, Redirect, plan};

    use super::*;
    use crate::kv::tests::fixture::FakeCluster;

    #[test]
    fn only_a_linear_read_of_little_data_needs_no_task() {
        let mut cluster = FakeCluster::new(1, Redirect::Proxy);
        let (long, longer) = ("x".repeat(VALUE_BYTES_MAX + 1), "x".repeat(600_000));
        cluster.line(&format!("MSET short x long {long} longer {longer}"));
        cluster.line(&format!("HSET wide field {long}"));
        cluster.line("HSET small field value");
        cluster.line("SETBIT zeros 8000000 0");
        (0..200).for_each(|field| drop(cluster.line(&format!("HSET large {field} v"))));
        let mut is_brief = |line: &str| {
            let (words, mut out) = (Vec::from_iter(line.split(' ').map(str::as_bytes)), Vec::new());
            let Plan::One(request) = plan(&mut cluster.session, &words, &cluster.view, &mut out) else {
                panic!("{line} is one query");
            };
            let (kv, query, mut in_task) = (&cluster.groups[0], request.command.to_vec(), Vec::new());
            let is_brief = App::query(kv, &query, false, &mut out) == Ran::Done;
            assert!(App::query(kv, &query, true, &mut in_task) == Ran::Done);
            assert_eq!(out, if is_brief { in_task } else { Vec::new() }, "{line}");
            is_brief
        };
        for line in [
            "HGETALL small",
            "HGETALL absent",
            "HGETALL short",
            "HMGET small field other",
            "BITCOUNT short",
            "MGET short absent small longer",
        ] {
            assert!(is_brief(line), "{line}");
        }
        for line in [
            "HGETALL large",
            "HGETALL wide",
            "BITCOUNT long",
            "BITPOS zeros 1",
            "HSCAN small 0 MATCH *a*",
            "HRANDFIELD small -1",
            "MGET longer longer",
            &format!("MGET{}", " short".repeat(17)),
            &format!("HMGET small{}", " field".repeat(50)),
        ] {
            assert!(!is_brief(line), "{line}");
        }
    }
}
