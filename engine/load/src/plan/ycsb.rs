//! The core workloads of the Yahoo! Cloud Serving Benchmark, with the commands of its Redis binding.
//!
//! A record is a hash of ten fields. One sorted set lists all records by a hash of their keys, and scans follow it.

use super::encode;
use super::keys::{self, DIGITS, Picker};
use super::requests::{Advance, Driver, weighted};
use super::source::{Class, Operation};
use super::workload::Workload;
use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tool::connection::resp::{self, Elements, Reply};

/// What the keys of YCSB's records start with.
pub const KEY_PREFIX: &str = "user";
const INDEX: &[u8] = b"_indices";
const FIELDS: usize = 10;
const SCAN_RECORDS_MAX: u64 = 100;

/// The six core workloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Core {
    /// 50 % reads, 50 % updates
    A,
    /// 95 % reads, 5 % updates
    B,
    /// Reads only
    C,
    /// 95 % reads of the latest records, 5 % inserts
    D,
    /// 95 % scans of up to 100 records, 5 % inserts
    E,
    /// 50 % reads, 50 % read-modify-writes
    F,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    Update,
    Insert,
    Scan,
    Modify,
}

/// In the order of [`Kind`].
const KINDS: [(Kind, &str); 5] = [
    (Kind::Read, "read"),
    (Kind::Update, "update"),
    (Kind::Insert, "insert"),
    (Kind::Scan, "scan"),
    (Kind::Modify, "read-modify-write"),
];

impl Core {
    /// The percentage of each of [`KINDS`].
    fn weights(self) -> [u32; 5] {
        match self {
            Core::A => [50, 50, 0, 0, 0],
            Core::B => [95, 5, 0, 0, 0],
            Core::C => [100, 0, 0, 0, 0],
            Core::D => [95, 0, 5, 0, 0],
            Core::E => [0, 0, 5, 95, 0],
            Core::F => [50, 0, 0, 0, 50],
        }
    }
}

/// A YCSB load on [`Workload::keys`] records with fields of [`Workload::value_bytes`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ycsb {
    /// The mix of operations.
    pub core: Core,
    /// The most popular records are the newest instead of scattered ones: YCSB's distribution `latest`.
    pub latest: bool,
}

impl Ycsb {
    pub(crate) fn kinds() -> Vec<String> {
        KINDS.iter().map(|(_, name)| (*name).to_owned()).collect()
    }

    pub(crate) fn driver(self, workload: &Workload) -> Records {
        let field = |number: usize| {
            let value = encode::value(workload.value_bytes, workload.seed.wrapping_add(number as u64));
            [format!("field{number}").into_bytes(), value]
        };
        Records {
            weights: self.core.weights(),
            latest: self.latest.then(|| Picker::new(workload.distribution, workload.keys)),
            prefix: workload.key_prefix.clone(),
            fields: std::array::from_fn(field),
            inserts: Arc::new(Inserts::after(workload.keys)),
            scans: HashMap::new(),
        }
    }
}

/// The numbers of new records, shared by all threads.
#[derive(Debug)]
struct Inserts {
    next: AtomicU64,
    /// All inserts below this number have ended, so reads may ask for them.
    readable: AtomicU64,
    /// Inserts that ended before an earlier one.
    ahead: Mutex<BTreeSet<u64>>,
}

impl Inserts {
    fn after(records: u64) -> Inserts {
        Inserts { next: records.into(), readable: records.into(), ahead: Mutex::default() }
    }

    fn end(&self, key: u64) {
        if key < self.readable.load(Ordering::Relaxed) {
            return; // a record of the preload
        }
        let mut ahead = self.ahead.lock().expect("no thread panics with it");
        ahead.insert(key);
        while ahead.remove(&self.readable.load(Ordering::Relaxed)) {
            self.readable.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The driver of YCSB's operations.
#[derive(Debug, Clone)]
pub(crate) struct Records {
    weights: [u32; 5],
    latest: Option<Picker>,
    prefix: String,
    /// Names and values.
    fields: [[Vec<u8>; 2]; FIELDS],
    inserts: Arc<Inserts>,
    /// The records that each scan has yet to read, by its 64 random bits.
    scans: HashMap<u64, std::vec::IntoIter<u64>>,
}

/// The requests that operations are made of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    ReadRecord,
    WriteField,
    WriteRecord,
    AddToIndex,
    ReadIndex,
}

fn kind(operation: &Operation) -> Kind {
    KINDS[operation.stage.kind].0
}

fn request(operation: &Operation) -> Request {
    match (kind(operation), operation.stage.step) {
        (Kind::Read, _) | (Kind::Modify, 0) | (Kind::Scan, 1..) => Request::ReadRecord,
        (Kind::Update, _) | (Kind::Modify, 1..) => Request::WriteField,
        (Kind::Insert, 0) => Request::WriteRecord,
        (Kind::Insert, 1..) => Request::AddToIndex,
        (Kind::Scan, 0) => Request::ReadIndex,
    }
}

/// A record's place in the index: a hash of 32 bits, so that inserts land all over it.
fn score(key: u64) -> [u8; DIGITS] {
    let mut digits = [0; DIGITS];
    encode::digits(&mut digits, key.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32);
    digits
}

impl Records {
    /// The numbers of the records that a scan found; none if the index holds other keys.
    fn numbers(&self, names: Elements<'_>) -> Option<Vec<u64>> {
        let number = |name| {
            let Reply::Bulk(name) = name else { return None };
            let digits = name.strip_prefix(self.prefix.as_bytes()).filter(|digits| digits.len() == DIGITS)?;
            std::str::from_utf8(digits).ok()?.parse().ok()
        };
        names.map(number).collect()
    }

    /// Moves a scan on to its next record.
    fn scan_on(&mut self, operation: &mut Operation) -> Advance {
        let Some(key) = self.scans.get_mut(&operation.stage.choice).and_then(Iterator::next) else {
            return Advance::Done { found: operation.stage.step > 0 };
        };
        operation.key = key;
        Advance::More
    }
}

impl Driver for Records {
    fn draw(&self, rng: &mut fastrand::Rng) -> (Class, usize) {
        let kind = weighted(&self.weights, rng);
        (if matches!(KINDS[kind].0, Kind::Read | Kind::Scan) { Class::Read } else { Class::Write }, kind)
    }

    fn begin(&mut self, operation: &mut Operation, is_preload: bool, rng: &mut fastrand::Rng) {
        if is_preload {
            operation.stage.kind = Kind::Insert as usize;
            return;
        }
        (operation.class, operation.stage.kind) = self.draw(rng);
        operation.stage.choice = rng.u64(..);
        if kind(operation) == Kind::Insert {
            operation.key = self.inserts.next.fetch_add(1, Ordering::Relaxed);
        } else if let Some(picker) = &self.latest {
            operation.key = self.inserts.readable.load(Ordering::Relaxed) - 1 - picker.rank(rng);
        }
    }

    fn key(&self, operation: &Operation, out: &mut Vec<u8>) {
        match request(operation) {
            Request::AddToIndex | Request::ReadIndex => INDEX.clone_into(out),
            _ => keys::name(out, &self.prefix, operation.key),
        }
    }

    fn encode(&self, operation: &Operation, key: &[u8], out: &mut Vec<u8>) {
        let mut rng = fastrand::Rng::with_seed(operation.stage.choice);
        match request(operation) {
            Request::ReadRecord => resp::encode(out, &[b"HGETALL", key]),
            Request::WriteField => {
                let [name, value] = &self.fields[rng.usize(..FIELDS)];
                resp::encode(out, &[b"HMSET", key, name, value]);
            }
            Request::WriteRecord => {
                let words: [&[u8]; 2 + 2 * FIELDS] = std::array::from_fn(|at| match at {
                    0 => b"HMSET".as_slice(),
                    1 => key,
                    _ => &self.fields.as_flattened()[at - 2],
                });
                resp::encode(out, &words);
            }
            Request::AddToIndex => {
                let mut name = Vec::new();
                keys::name(&mut name, &self.prefix, operation.key);
                resp::encode(out, &[b"ZADD", key, &score(operation.key), &name]);
            }
            Request::ReadIndex => {
                let (from, count) = (score(operation.key), rng.u64(1..=SCAN_RECORDS_MAX).to_string());
                resp::encode(out, &[b"ZRANGEBYSCORE", key, &from, b"+inf", b"LIMIT", b"0", count.as_bytes()]);
            }
        }
    }

    fn advance(&mut self, operation: &mut Operation, reply: Reply<'_>) -> Advance {
        match (request(operation), &reply) {
            (Request::ReadRecord, Reply::Array(fields)) => match kind(operation) {
                Kind::Scan => self.scan_on(operation),
                Kind::Modify => Advance::More,
                _ => Advance::Done { found: fields.count() > 0 },
            },
            (Request::ReadIndex, Reply::Array(names)) => {
                let Some(numbers) = self.numbers(*names) else { return Advance::Odd };
                self.scans.insert(operation.stage.choice, numbers.into_iter());
                self.scan_on(operation)
            }
            (Request::WriteRecord, Reply::Simple(_)) => Advance::More,
            (Request::WriteField, Reply::Simple(_)) | (Request::AddToIndex, Reply::Integer(_)) => {
                Advance::Done { found: true }
            }
            _ => Advance::Odd,
        }
    }

    fn end(&mut self, operation: &Operation) {
        match kind(operation) {
            Kind::Insert => self.inserts.end(operation.key),
            Kind::Scan => drop(self.scans.remove(&operation.stage.choice)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::keys::Distribution;
    use super::*;

    #[test]
    fn a_record_is_readable_once_all_inserts_before_it_have_ended() {
        let inserts = Inserts::after(10);
        let readable = [3, 11, 13, 10, 12].map(|key| {
            inserts.end(key);
            inserts.readable.load(Ordering::Relaxed)
        });
        assert_eq!(readable, [10, 10, 10, 12, 14]);
    }

    #[test]
    fn latest_follows_the_inserts() {
        let distribution = Distribution::Zipf { exponent: 0.99 };
        let workload = Workload { keys: 1000, distribution, ..Workload::default() };
        let mut driver = Ycsb { core: Core::D, latest: true }.driver(&workload);
        let (mut rng, mut newest, mut reads_of_newest) = (fastrand::Rng::with_seed(3), 999, 0);
        for _ in 0..10_000 {
            let mut operation = Operation::new(Class::Read, 0, 0);
            driver.begin(&mut operation, false, &mut rng);
            newest += u64::from(kind(&operation) == Kind::Insert);
            reads_of_newest += u32::from(kind(&operation) == Kind::Read && operation.key == newest);
            assert!(operation.key <= newest);
            driver.end(&operation);
        }
        assert!((1400..1600).contains(&newest), "5 % are inserts: {newest}");
        assert!((1100..1400).contains(&reads_of_newest), "the first rank has 13 %: {reads_of_newest}");
    }
}
