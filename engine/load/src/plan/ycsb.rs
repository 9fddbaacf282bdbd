//! The core workloads of the Yahoo! Cloud Serving Benchmark, with the commands of its Redis binding.
//!
//! A record is a hash. One sorted set lists all records by a hash of their keys, and scans follow it.

use super::encode;
use super::keys::{self, DIGITS, Picker};
use super::options::Options;
use super::requests::{Advance, Driver, weighted};
use super::source::{Class, Operation};
use super::values::RandomValues;
use super::workload::Workload;
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tool::connection::resp::{self, Elements, Reply};

/// What the keys of YCSB's records start with.
pub const KEY_PREFIX: &str = "user";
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

/// The weights of the kinds of operations, such as `read=70,update=20,scan=10`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shares([u32; KINDS.len()]);

impl FromStr for Shares {
    type Err = String;

    fn from_str(text: &str) -> Result<Shares, String> {
        let mut weights = [None; KINDS.len()];
        for share in text.split(',') {
            let (name, weight) =
                share.trim().split_once('=').ok_or("write shares as in read=70,update=30")?;
            let kind = KINDS.iter().position(|(_, known)| known.eq_ignore_ascii_case(name));
            let kind = kind.ok_or_else(|| format!("{name:?} is none of {}", Ycsb::kinds().join(", ")))?;
            let weight =
                weight.parse::<u32>().map_err(|_| format!("the share {weight:?} is no whole number"))?;
            if weights[kind].replace(weight).is_some() {
                return Err(format!("{name} has two shares"));
            }
        }
        let weights = weights.map(Option::unwrap_or_default);
        if weights == [0; KINDS.len()] {
            return Err("an operation must have a share above 0".into());
        }
        Ok(Shares(weights))
    }
}

impl fmt::Display for Shares {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let used = KINDS.iter().zip(self.0).filter(|(_, weight)| *weight > 0);
        f.write_str(&Vec::from_iter(used.map(|((_, name), weight)| format!("{name}={weight}"))).join(","))
    }
}

/// The records and operations of a YCSB load.
#[derive(Debug, Clone)]
pub struct Schema {
    /// These replace the shares of the core workload.
    pub shares: Option<Shares>,
    /// The fields of a record.
    pub fields: u16,
    /// The key of the sorted set that lists the records.
    pub index: String,
}

impl Default for Schema {
    fn default() -> Schema {
        Schema { shares: None, fields: 10, index: "_indices".into() }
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

    pub(crate) fn driver(self, workload: &Workload, options: &Options) -> Records {
        let field = |number: u16| {
            let value = encode::value(workload.value_bytes, workload.seed.wrapping_add(number.into()));
            [format!("field{number}").into_bytes(), value]
        };
        Records {
            weights: options.ycsb.shares.map_or(self.core.weights(), |shares| shares.0),
            latest: self.latest.then(|| Picker::new(workload.distribution, workload.keys)),
            prefix: workload.key_prefix.clone(),
            first_key: options.first_key,
            index: options.ycsb.index.clone(),
            fields: (0..options.ycsb.fields).map(field).collect(),
            values: options.variety.map(|variety| variety.values(workload.value_bytes)),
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
    first_key: u64,
    index: String,
    /// Names and values.
    fields: Vec<[Vec<u8>; 2]>,
    /// These replace the values of `fields`.
    values: Option<RandomValues>,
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
    /// The number in the name of an operation's record. It wraps, since a scan may find records below the first key.
    fn number(&self, operation: &Operation) -> u64 {
        self.first_key.wrapping_add(operation.key)
    }

    /// Appends the command that writes `fields`.
    fn write(&self, key: &[u8], fields: &[[Vec<u8>; 2]], rng: &mut fastrand::Rng, out: &mut Vec<u8>) {
        resp::header(out, b'*', 2 + 2 * fields.len());
        encode::word(out, b"HMSET");
        encode::word(out, key);
        for [name, value] in fields {
            encode::word(out, name);
            match &self.values {
                None => encode::word(out, value),
                Some(values) => values.append_word(out, rng),
            }
        }
    }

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
        operation.key = key.wrapping_sub(self.first_key);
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
            if self.values.is_some() {
                operation.stage.choice = rng.u64(..);
            }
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
            Request::AddToIndex | Request::ReadIndex => self.index.as_bytes().clone_into(out),
            _ => keys::name(out, &self.prefix, self.number(operation)),
        }
    }

    fn encode(&self, operation: &Operation, key: &[u8], out: &mut Vec<u8>) {
        let mut rng = fastrand::Rng::with_seed(operation.stage.choice);
        match request(operation) {
            Request::ReadRecord => resp::encode(out, &[b"HGETALL", key]),
            Request::WriteField => {
                let field = rng.usize(..self.fields.len());
                self.write(key, &self.fields[field..=field], &mut rng, out);
            }
            Request::WriteRecord => self.write(key, &self.fields, &mut rng, out),
            Request::AddToIndex => {
                let mut name = Vec::new();
                keys::name(&mut name, &self.prefix, self.number(operation));
                resp::encode(out, &[b"ZADD", key, &score(self.number(operation)), &name]);
            }
            Request::ReadIndex => {
                let (from, count) =
                    (score(self.number(operation)), rng.u64(1..=SCAN_RECORDS_MAX).to_string());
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
        let mut driver = Ycsb { core: Core::D, latest: true }.driver(&workload, &Options::default());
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
