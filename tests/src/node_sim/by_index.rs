//! Every request of the clients, judged by the entry that it became or the state that it read ([`witness`]). Also those that
//! the search over the histories leaves undecided.
//!
//! No two writes of a life are alike ([`super::clients`]), so an entry's command tells whose it is. A read is known by its
//! key, its answer and its time. What this does not check: that replicas apply alike, which the witness sees at once
//! (`witnessed`), and group 0, which no client writes.

use std::collections::HashMap;

use redis::Dialect;
use ringraft::kv::{Call, Command, Condition, List, SlotMap, codec, key_slot};
use testkit::client::read_reply;

use super::clients::unused_key;
use super::violated;
use super::witnessed::{Ledger, hash_of, ledger};
use super::world::World;
use crate::checkers::witness::{self, Answer, Entry, Witness};
use crate::history::{Bytes, Operation, Reply, Request};
use crate::workload::session;

const CHECK: &str = "by_index";

impl World {
    /// Judges all that clients asked in this life. A script that its node could not trace has become a transaction, whose entries hold
    /// values and no request: the search alone judges the keys that it has borrowed.
    pub(super) fn check_by_index(&self, operations: &[Operation]) {
        // The indexes of two groups have no common order, and a bundle's requests share one. The search judges such lives.
        if ledger(|ledger| ledger.has_moves || ledger.has_bundles) {
            return;
        }
        let witness = ledger(|ledger| testify(ledger, operations));
        let (operations, witness) = &without_borrowed(operations, witness);
        let slots = SlotMap::new(u16::try_from(self.profile.groups).expect("few groups"));
        if let Err(violation) = witness::check(operations, witness, |key| slots.group(key_slot(key)).0) {
            violated(CHECK, violation.to_string());
        }
        self.check_backups(operations, &witness.entries);
    }
}

/// Whether a transaction has borrowed a key in this life.
pub(super) fn is_borrowed(key: &[u8]) -> bool {
    let claim = Command::Get { key }.claim().expect("a read takes its lock");
    ledger(|ledger| claim.numbers.iter().any(|number| ledger.borrowed.contains(number)))
}

/// Leaves out the requests, entries and reads of borrowed keys.
fn without_borrowed(all: &[Operation], mut witness: Witness) -> (Vec<Operation>, Witness) {
    let kept = Vec::from_iter((0..all.len()).filter(|at| !is_borrowed(&all[*at].key)));
    witness.answers.retain(|answer| !is_borrowed(&answer.key));
    witness.entries.retain_mut(|entry| {
        entry.operation.as_mut().is_none_or(|at| kept.binary_search(at).map(|place| *at = place).is_ok())
    });
    (kept.iter().map(|at| all[*at].clone()).collect(), witness)
}

/// What the ledger says about these requests.
fn testify(ledger: &Ledger, operations: &[Operation]) -> Witness {
    let mut writes = HashMap::<u64, usize>::new();
    let mut keys = HashMap::<u64, &Bytes>::new();
    // Keys that expire are judged elsewhere.
    let judged = operations.iter().enumerate().filter(|(_, operation)| !operation.key.starts_with(b"e"));
    for (at, Operation { key, request, .. }) in judged {
        let [plain, batches @ ..] = digests(key, request, at);
        if *request == Request::Get {
            keys.insert(plain, key);
        } else {
            writes.extend(batches.into_iter().chain([plain]).map(|digest| (digest, at)));
        }
    }
    let entry = |((group, index), entry): (&(raft::GroupId, raft::Index), &super::witnessed::Entry)| {
        let operation = writes.get(&entry.asked).copied();
        let of_one = entry.reply.strip_prefix(b"*1\r\n").unwrap_or(&entry.reply);
        let reply = operation.map_or(Reply::Stored, |at| reply(&operations[at].request, of_one));
        Entry { group: group.0, index: index.0, operation, reply }
    };
    let answer = |answer: &super::witnessed::Answer| {
        let key = keys.get(&answer.query)?.to_vec();
        let Reply::Value(value) = reply(&Request::Get, &answer.reply) else { return None };
        let (first, last) = (answer.state.0.0, answer.state.1.0);
        Some(Answer { group: answer.group.0, first, last, at: answer.at_us * 1000, key, value })
    };
    Witness {
        entries: ledger
            .applied
            .iter()
            .filter(|(_, entry)| !entry.hangs_on_time && !entry.is_step)
            .map(entry)
            .collect(),
        answers: ledger.answers.iter().filter_map(answer).collect(),
    }
}

/// The digests of the commands that a request may become: by itself, and as what a script or a transaction does in each dialect.
fn digests(key: &[u8], request: &Request, at: usize) -> [u64; 4] {
    let unused = unused_key(key, at);
    let keys = [key, &unused[..]];
    let command = match request {
        Request::Get => Command::Get { key },
        Request::Set(value) => Command::Set { key, value, condition: Condition::Always, get: false },
        Request::Del => Command::Del { keys: List::slice(&keys) },
        Request::Incr(by) => Command::IncrBy { key, by: *by },
        Request::Append(value) => Command::Append { key, value },
    };
    let mut words = session::command(key, request);
    if *request == Request::Del {
        words.push(unused.clone());
    }
    let row = redis::table::find(&words[0]).expect("it is a command");
    let args: Vec<&[u8]> = words[1..].iter().map(Vec::as_slice).collect();
    let (number, _) = row.work.expect("it is on keys");
    let batch =
        |dialect| codec::encode_batch(std::iter::once(Call::writing(dialect, 0, number, List::slice(&args))));
    [command.to_vec(), batch(Dialect::Redis7), batch(Dialect::Redis8), batch(Dialect::Redis8Rounded)]
        .map(hash_of)
}

/// What a machine's answer to a request means.
fn reply(request: &Request, mut bytes: &[u8]) -> Reply {
    let read = read_reply(&mut bytes).map(|value| session::answer(request, value));
    match read {
        Ok(session::Answer::Ok(reply)) => reply,
        _ => violated(CHECK, format!("a machine answers {request} with {}", bytes.escape_ascii())),
    }
}
