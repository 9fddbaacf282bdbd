//! Requests that are repeated until they are acknowledged, without the connections that carry them.

use server::kv::{SavedKey, key_slot};
use tool::connection::resp::{self, Reply};

/// The most keys in a batch: half of what a node takes from one connection at a time.
const BATCH_KEYS_MAX: usize = 512;
/// The size at which a batch is full: what a node takes from one connection at a time. One key may exceed it.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// An encoded request.
struct Request {
    /// Its place in the batch when it was added.
    number: usize,
    slot: u16,
    request: Vec<u8>,
}

/// The result of a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The request is acknowledged.
    Stored,
    /// The request was not applied, or perhaps not. It is safe to repeat, so it is sent again.
    Again(String),
    /// The request is refused permanently.
    Refused(String),
}

/// Requests that are not acknowledged so far.
#[derive(Default)]
pub(crate) struct Batch {
    left: Vec<Request>,
    bytes: usize,
}

impl Batch {
    /// Adds a string. Returns whether the batch is full.
    pub(crate) fn add(&mut self, SavedKey { db, key, value, expires, .. }: SavedKey<'_>) -> bool {
        let mut request = Vec::with_capacity(key.len() + value.len() + 64);
        let (db, at) = (db.to_string(), expires.map(|at| at.to_string()));
        let plain: [&[u8]; 3] = [b"SET", key, value];
        let in_database: [&[u8]; 6] = [b"RINGRAFT", b"IN", db.as_bytes(), b"SET", key, value];
        let words = if db == "0" { &plain[..] } else { &in_database };
        match &at {
            Some(at) => resp::encode(&mut request, &[words, &[b"PXAT", at.as_bytes()]].concat()),
            None => resp::encode(&mut request, words),
        }
        self.add_request(key_slot(key), request)
    }

    /// Adds a request that may be applied twice. Returns whether the batch is full.
    pub(super) fn add_request(&mut self, slot: u16, request: Vec<u8>) -> bool {
        self.bytes += request.len();
        self.left.push(Request { number: self.left.len(), slot, request });
        self.left.len() >= BATCH_KEYS_MAX || self.bytes >= BATCH_BYTES_MAX
    }

    /// The number of requests that are left.
    pub(crate) fn len(&self) -> usize {
        self.left.len()
    }

    /// The hash slot of the key at a place.
    pub(crate) fn slot(&self, place: usize) -> u16 {
        self.left[place].slot
    }

    /// The place that the request at `place` had when it was added.
    pub(super) fn number(&self, place: usize) -> usize {
        self.left[place].number
    }

    /// The requests at these places, in this order.
    pub(crate) fn requests(&self, places: &[usize]) -> Vec<u8> {
        let requests: Vec<&[u8]> = places.iter().map(|place| &self.left[*place].request[..]).collect();
        requests.concat()
    }

    /// Keeps the requests whose place in `stored` is not true.
    pub(crate) fn keep_unstored(&mut self, stored: &[bool]) {
        let mut stored = stored.iter();
        self.left.retain(|_| stored.next() != Some(&true));
        if self.left.is_empty() {
            self.bytes = 0;
        }
    }
}

/// Reads the answer to a request.
pub(crate) fn answer(reply: Reply<'_>) -> Answer {
    let Reply::Error(text) = reply else {
        return match reply {
            Reply::Simple(b"OK") | Reply::Integer(_) => Answer::Stored,
            other => Answer::Refused(format!("OK was expected, not {other:?}")),
        };
    };
    let text = String::from_utf8_lossy(text).into_owned();
    let passes = ["TIMEOUT", "CLUSTERDOWN", "TRYAGAIN", "MOVED", "LOADING"];
    if passes.iter().any(|word| text.starts_with(word)) { Answer::Again(text) } else { Answer::Refused(text) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::num::NonZeroU64;

    #[test]
    fn what_is_not_stored_stays_and_in_its_order() {
        let mut batch = Batch::default();
        for key in [b"a", b"b", b"c"] {
            assert!(!batch.add(SavedKey::plain(key, b"12")));
        }
        batch.keep_unstored(&[false, true]);
        assert_eq!(batch.len(), 2);
        assert_eq!(batch.requests(&[1]), b"*3\r\n$3\r\nSET\r\n$1\r\nc\r\n$2\r\n12\r\n");
        batch.keep_unstored(&[true, true]);
        assert_eq!(batch.len(), 0);
    }

    #[test]
    fn keys_come_into_their_database_and_expire_when_they_did() {
        let mut batch = Batch::default();
        let plain = SavedKey::plain(b"k", b"v");
        batch.add(SavedKey { expires: NonZeroU64::new(7), ..plain });
        batch.add(SavedKey { db: 3, ..plain });
        let mut expected = Vec::new();
        resp::encode(&mut expected, &[b"SET", b"k", b"v", b"PXAT", b"7"]);
        resp::encode(&mut expected, &[b"RINGRAFT", b"IN", b"3", b"SET", b"k", b"v"]);
        assert_eq!(batch.requests(&[0, 1]), expected);
    }

    #[test]
    fn what_may_not_have_been_stored_is_given_again() {
        assert_eq!(answer(Reply::Simple(b"OK")), Answer::Stored);
        assert!(matches!(answer(Reply::Error(b"TIMEOUT outcome unknown")), Answer::Again(_)));
        assert!(matches!(answer(Reply::Error(b"ERR no")), Answer::Refused(_)));
        assert!(matches!(answer(Reply::Null), Answer::Refused(_)));
    }
}
