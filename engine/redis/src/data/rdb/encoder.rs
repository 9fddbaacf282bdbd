//! Writes a value as a DUMP payload that Redis 7.0 and later read. Consumers whose two times differ need Redis 7.2, and
//! deadlines of fields need Redis 7.4 or Valkey 9.

use std::collections::BTreeMap;

use super::input::Input;
use super::packed::Listpack;
use super::{Activity, Delivery, Element, StreamId, StreamState, codes, output, payload};
use crate::base::limits::pulsing_slices;

/// A node of a stream is closed at this size, which is Redis's default.
const NODE_BYTES: usize = 4096;

/// The servers that written data is for.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Flavour {
    /// Redis 7.4 and later.
    #[default]
    Redis,
    /// Valkey 9 and later.
    Valkey,
    /// Redis 7.0 and later, and every Valkey. Fields lose their deadlines, and a consumer has one time.
    Redis70,
}

/// How values are written for a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Format {
    /// The types of RDB that it reads.
    pub flavour: Flavour,
    /// The listpacks that it reads.
    pub lengths: super::packed::ItemLengths,
}

/// Collects the elements of one value.
#[derive(Default, Debug)]
pub struct Encoder {
    format: Format,
    code: u8,
    /// The encoded elements; of a stream, the closed nodes.
    pub(super) body: Vec<u8>,
    /// How many of them were encoded.
    count: u64,
    node: Option<Node>,
    entries: u64,
    /// Some element [is disputed](Element::is_disputed).
    pub(crate) is_disputed: bool,
    first: Option<StreamId>,
    state: StreamState,
    groups: Vec<Group>,
}

/// Stream entries that share a listpack. Ids and fields are relative to the first entry.
#[derive(Debug)]
struct Node {
    base: StreamId,
    fields: Vec<Vec<u8>>,
    entries: Listpack,
    count: i64,
}

#[derive(Default, Debug)]
struct Group {
    /// Name, last id and read count, encoded.
    head: Vec<u8>,
    pending: BTreeMap<StreamId, Delivery>,
    /// The consumers with their pending ids.
    consumers: Vec<(Consumer, Vec<StreamId>)>,
}

/// A consumer's name and times.
type Consumer = (Vec<u8>, Activity);

impl Encoder {
    pub(super) fn new(format: Format) -> Encoder {
        Encoder { format, ..Encoder::default() }
    }

    /// An encoder with room for elements of `bytes`.
    pub(super) fn with_capacity(bytes: usize) -> Encoder {
        Encoder { body: Vec::with_capacity(bytes + 16), ..Encoder::default() }
    }

    /// An encoder for the same elements that knows their type from the start, so that its body is only appended to.
    pub(super) fn restarted(&self) -> Encoder {
        Encoder { code: self.code, ..Encoder::new(self.format) }
    }

    /// The number of the value's type. `None`: there was no element.
    pub(super) fn code(&self) -> Option<u8> {
        (self.count > 0 || self.code != codes::STRING).then_some(self.code)
    }

    /// Adds the next element.
    pub fn add(&mut self, element: Element<'_>) {
        match element {
            Element::String(text) => self.begin(codes::STRING, text),
            Element::Window(bytes, offset, len) => {
                if offset == 0 {
                    (self.code, self.count) = (codes::STRING, 1);
                    output::number(&mut self.body, len as u64);
                }
                self.body.extend_from_slice(bytes);
            }
            Element::Item(item) => self.begin(codes::LIST, item),
            Element::Member(member) => self.begin(codes::SET, member),
            Element::Scored(member, score) => {
                self.begin(codes::SORTED, member);
                self.body.extend(score.to_le_bytes());
            }
            Element::Field(field, value, at) => {
                if at.is_some() && self.format.flavour != Flavour::Redis70 && !self.has_deadlines() {
                    self.begin_deadlines();
                }
                self.count += 1;
                self.field(field, value, at.map(u64::from));
            }
            Element::Entry(id, words) => {
                self.is_disputed |= element.is_disputed();
                self.entry(id, words);
            }
            Element::State(state) => {
                self.close_node();
                (self.code, self.state) = (codes::STREAM_COUNTERS, state);
            }
            Element::Group(name, last, read) => {
                let mut head = Vec::new();
                output::string(&mut head, name);
                output::id(&mut head, last);
                output::number(&mut head, read.unwrap_or(u64::MAX));
                self.groups.push(Group { head, ..Group::default() });
            }
            Element::Consumer(name, activity) => {
                if activity != Activity::at(activity.seen_ms) && self.format.flavour != Flavour::Redis70 {
                    self.code = codes::STREAM_ACTIVE_TIMES;
                }
                let group = self.groups.last_mut().expect("a consumer follows its group");
                group.consumers.push(((name.to_vec(), activity), Vec::new()));
            }
            Element::Pending(id, delivery) => {
                let group = self.groups.last_mut().expect("a pending entry follows its group");
                group.pending.insert(id, delivery);
                group.consumers.last_mut().expect("a pending entry follows its consumer").1.push(id);
            }
        }
    }

    fn begin(&mut self, code: u8, text: &[u8]) {
        (self.code, self.count) = (code, self.count + 1);
        output::string(&mut self.body, text);
    }

    fn has_deadlines(&self) -> bool {
        matches!(self.code, codes::HASH_TTLS | codes::HASH_TTLS_VALKEY)
    }

    /// Redis has the deadline or 0 before a field, and Valkey has the deadline or -1 behind its value.
    fn field(&mut self, field: &[u8], value: &[u8], at: Option<u64>) {
        match self.code {
            codes::HASH_TTLS => output::number(&mut self.body, at.unwrap_or(0)),
            codes::HASH_TTLS_VALKEY => {}
            _ => self.code = codes::HASH,
        }
        [field, value].iter().for_each(|text| output::string(&mut self.body, text));
        if self.code == codes::HASH_TTLS_VALKEY {
            self.body.extend(at.unwrap_or(u64::MAX).to_le_bytes());
        }
    }

    /// Changes a hash to the form in which each field has room for a deadline.
    fn begin_deadlines(&mut self) {
        self.code =
            if self.format.flavour == Flavour::Valkey { codes::HASH_TTLS_VALKEY } else { codes::HASH_TTLS };
        let plain = std::mem::take(&mut self.body);
        let mut input = Input::new(&plain[..]);
        while let (Ok(field), Ok(value)) = (input.string(), input.string()) {
            runtime::pulse::work(1);
            self.field(&field, &value, None);
        }
    }

    fn entry(&mut self, id: StreamId, words: &[&[u8]]) {
        self.first.get_or_insert(id);
        self.entries += 1;
        let fields = || words.iter().step_by(2).copied();
        let node = self.node.get_or_insert_with(|| Node {
            base: id,
            fields: fields().map(<[u8]>::to_vec).collect(),
            entries: Listpack::new(self.format.lengths),
            count: 0,
        });
        let (shares, pairs) = (fields().eq(&node.fields), signed(words.len() / 2));
        node.count += 1;
        node.entries.integer(if shares { codes::ENTRY_SHARES_FIELDS } else { 0 });
        node.entries.integer(id.ms.wrapping_sub(node.base.ms).cast_signed());
        node.entries.integer(id.seq.wrapping_sub(node.base.seq).cast_signed());
        // The last integer counts the items of the entry before it.
        if shares {
            words.iter().skip(1).step_by(2).for_each(|value| node.entries.text(value));
            node.entries.integer(3 + pairs);
        } else {
            node.entries.integer(pairs);
            words.iter().for_each(|word| node.entries.text(word));
            node.entries.integer(4 + 2 * pairs);
        }
        if node.entries.bytes() >= NODE_BYTES {
            self.close_node();
        }
    }

    fn close_node(&mut self) {
        let Some(node) = self.node.take() else { return };
        let mut header = Listpack::new(self.format.lengths);
        header.integer(node.count);
        header.integer(0); // deleted entries
        header.integer(signed(node.fields.len()));
        node.fields.iter().for_each(|field| header.text(field));
        header.integer(0);
        self.begin(codes::STREAM_COUNTERS, &node.base.to_bytes());
        output::string(&mut self.body, &header.finish(&node.entries));
    }

    /// The payload of the elements so far.
    pub fn payload(&self) -> Vec<u8> {
        let (mut all, tail) = ([&[self.code][..], &self.head()].concat(), self.tail());
        all.reserve(self.body.len() + tail.len() + payload::SEAL_BYTES);
        pulsing_slices(&self.body).chain([&tail[..]]).for_each(|slice| all.extend_from_slice(slice));
        payload::seal(all)
    }

    /// The bytes before the body.
    pub(super) fn head(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if self.code == codes::HASH_TTLS {
            out.extend(1_u64.to_le_bytes()); // the deadlines count from here, plus one
        }
        if self.code != codes::STRING {
            output::number(&mut out, self.count);
        }
        out
    }

    /// The bytes behind the body.
    pub(super) fn tail(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if matches!(self.code, codes::STREAM_COUNTERS | codes::STREAM_ACTIVE_TIMES) {
            output::number(&mut out, self.entries);
            for id in [self.state.last, self.first.unwrap_or_default(), self.state.max_deleted] {
                output::id(&mut out, id);
            }
            output::number(&mut out, self.state.added);
            output::number(&mut out, self.groups.len() as u64);
            self.groups.iter().for_each(|group| group.write(self.code, &mut out));
        }
        out
    }

    /// Forgets the groups of a stream, except the last group and its last consumer: later elements may belong to them.
    pub(super) fn forget_groups(&mut self) {
        self.groups.drain(..self.groups.len().saturating_sub(1));
        for group in &mut self.groups {
            group.pending.clear();
            group.consumers = group.consumers.pop().map(|(head, _)| (head, Vec::new())).into_iter().collect();
        }
    }
}

impl Group {
    fn write(&self, code: u8, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.head);
        output::number(out, self.pending.len() as u64);
        for (id, delivery) in &self.pending {
            out.extend(id.to_bytes());
            out.extend(delivery.at_ms.to_le_bytes());
            output::number(out, delivery.count);
        }
        output::number(out, self.consumers.len() as u64);
        for ((name, activity), ids) in &self.consumers {
            output::string(out, name);
            out.extend(activity.seen_ms.to_le_bytes());
            if code == codes::STREAM_ACTIVE_TIMES {
                out.extend(activity.active_ms.unwrap_or(u64::MAX).to_le_bytes());
            }
            output::number(out, ids.len() as u64);
            out.extend(ids.iter().copied().flat_map(StreamId::to_bytes));
        }
    }
}

fn signed(count: usize) -> i64 {
    (count as u64).cast_signed()
}
