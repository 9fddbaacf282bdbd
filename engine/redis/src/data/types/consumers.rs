//! The consumer groups of a stream, as records in one sorted sequence. A difference of ranks counts any kind of them.
//!
//! | record | begins with | then |
//! |---|---|---|
//! | group | `G`, 0, its name | its number, the last id delivered, entries read plus one; 1 if it has the records by time |
//! | consumer | `C`, its group's number, its name | its number, when it was seen; when it was active plus one, or 0, unless that is the same time |
//! | pending entry | `P`, its group's number, its id | when and how often it was delivered, its consumer's name |
//! | the same by consumer | `P`, its consumer's number, its id | |
//! | the same by time, from the group's first `XREADGROUP CLAIM` on | `T`, its group's number, when it was delivered, its id | |

use std::ops::{Range, RangeInclusive};

use super::{Stream, StreamId};
use crate::base::limits::pulsing;
use crate::base::pack::{Pack, put_number};
use crate::data::keyspace::{Keyspace, Parts};

const GROUP: u8 = b'G';
const CONSUMER: u8 = b'C';
const PENDING: u8 = b'P';
const BY_TIME: u8 = b'T';

/// A group of consumers that share the entries of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroup {
    /// Its name.
    pub name: Vec<u8>,
    /// The last entry that it was given.
    pub last_id: StreamId,
    /// How many entries the stream ever had up to there, if that is known.
    pub entries_read: Option<u64>,
    number: u64,
    /// Its pending entries also have records by time.
    is_timed: bool,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer {
    /// Its name.
    pub name: Vec<u8>,
    /// When it last asked for entries, and got some.
    pub activity: Activity,
    number: u64,
}

/// The times of a consumer, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Activity {
    /// When it last asked for entries.
    pub seen_ms: u64,
    /// When it last got one to acknowledge.
    pub active_ms: Option<u64>,
}

impl Activity {
    /// That of a consumer which got entries when it last asked. Redis 7.0 knows no other.
    pub fn at(ms: u64) -> Activity {
        Activity { seen_ms: ms, active_ms: Some(ms) }
    }
}

/// An entry that was delivered and is not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The entry.
    pub id: StreamId,
    /// When it was last delivered, in milliseconds since 1970.
    pub delivered_ms: u64,
    /// How often.
    pub deliveries: u64,
    /// The name of its consumer.
    pub consumer: Vec<u8>,
}

fn prefix(kind: u8, number: u64) -> Vec<u8> {
    let mut prefix = Vec::with_capacity(64);
    prefix.push(kind);
    put_number(&mut prefix, number);
    prefix
}

/// A name ends with two zeros, and a 1 follows each zero within it. So names keep their order.
fn named(kind: u8, number: u64, name: &[u8]) -> Vec<u8> {
    let mut key = prefix(kind, number);
    for byte in name {
        key.push(*byte);
        key.extend((*byte == 0).then_some(1));
    }
    key.extend([0, 0]);
    key
}

fn split_name(mut rest: &[u8]) -> Option<(Vec<u8>, Pack<'_>)> {
    let mut name = Vec::new();
    loop {
        match rest {
            [0, 0, behind @ ..] => return Some((name, Pack(behind))),
            [byte @ 0, _, behind @ ..] | [byte, behind @ ..] => {
                name.push(*byte);
                rest = behind;
            }
            [] => return None,
        }
    }
}

fn pending_key(number: u64, id: StreamId) -> Vec<u8> {
    let mut key = prefix(PENDING, number);
    key.extend(id.to_bytes());
    key
}

#[expect(clippy::big_endian_bytes, reason = "records are compared as bytes")]
fn timed_key(group: &ConsumerGroup, delivered_ms: u64, id: StreamId) -> Vec<u8> {
    let mut key = prefix(BY_TIME, group.number);
    key.extend(delivered_ms.to_be_bytes());
    key.extend(id.to_bytes());
    key
}

fn decode_group((name, mut rest): (Vec<u8>, Pack<'_>)) -> Option<ConsumerGroup> {
    let (number, last_id) = (rest.number()?, StreamId::take(&mut rest)?);
    let entries_read = rest.number::<u64>()?.checked_sub(1);
    Some(ConsumerGroup { name, number, last_id, entries_read, is_timed: !rest.0.is_empty() })
}

fn decode_consumer((name, mut rest): (Vec<u8>, Pack<'_>)) -> Option<Consumer> {
    let (number, seen_ms) = (rest.number()?, rest.number()?);
    let active_ms = rest.number::<u64>().map_or(Some(seen_ms), |ms| ms.checked_sub(1));
    Some(Consumer { name, number, activity: Activity { seen_ms, active_ms } })
}

fn decode_pending(id: StreamId, mut rest: Pack<'_>) -> Option<Pending> {
    Some(Pending { id, delivered_ms: rest.number()?, deliveries: rest.number()?, consumer: rest.0.to_vec() })
}

impl Stream {
    fn record<'a>(&'a self, parts: &'a dyn Parts, key: &[u8]) -> Option<Pack<'a>> {
        self.records.find(self.extent.reader(parts), key).1.map(Pack)
    }

    fn ranks_of(&self, parts: &dyn Parts, first: &[u8], last: &[u8]) -> Range<usize> {
        let parts = self.extent.reader(parts);
        self.records.rank(parts, first)..self.records.rank_behind(parts, last)
    }

    /// The records of some ranks, without their kind and number.
    fn records_at<'a>(&'a self, parts: &'a dyn Parts, ranks: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        self.records.range(self.extent.reader(parts), ranks, false).filter_map(|record| {
            let mut rest = Pack(record.get(1..)?);
            rest.number::<u64>().map(|_| rest.0)
        })
    }

    fn ranks_under(&self, parts: &dyn Parts, kind: u8, number: u64) -> Range<usize> {
        let prefix = prefix(kind, number);
        self.ranks_of(parts, &prefix, &prefix)
    }

    fn put_record(&mut self, keys: &mut dyn Keyspace, mut record: Vec<u8>, numbers: &[u64], rest: &[u8]) {
        let (rank, old) = self.records.find(self.extent.reader(keys), &record);
        let ranks = rank..rank + usize::from(old.is_some());
        numbers.iter().for_each(|number| put_number(&mut record, *number));
        record.extend_from_slice(rest);
        self.records.splice(&mut self.extent.writer(keys), ranks, [record]);
    }

    fn remove_records(&mut self, keys: &mut dyn Keyspace, prefix: &[u8]) {
        let ranks = self.ranks_of(keys, prefix, prefix);
        self.records.remove(&mut self.extent.writer(keys), ranks);
    }

    fn next_number(&mut self) -> u64 {
        self.numbers = self.numbers.wrapping_add(1);
        self.numbers
    }

    /// The group of a name.
    pub fn group(&self, parts: &dyn Parts, name: &[u8]) -> Option<ConsumerGroup> {
        decode_group((name.to_vec(), self.record(parts, &named(GROUP, 0, name))?))
    }

    /// All groups, by name.
    pub fn groups(&self, parts: &dyn Parts) -> Vec<ConsumerGroup> {
        let records = self.records_at(parts, self.ranks_under(parts, GROUP, 0));
        records.filter_map(split_name).filter_map(decode_group).collect()
    }

    /// Adds a group of a new name, which is at most as long as a key.
    pub fn add_group(
        &mut self,
        keys: &mut dyn Keyspace,
        name: &[u8],
        last_id: StreamId,
        entries_read: Option<u64>,
    ) -> ConsumerGroup {
        let number = self.next_number();
        let group = ConsumerGroup { name: name.to_vec(), last_id, entries_read, number, is_timed: false };
        self.put_group(keys, &group);
        group
    }

    /// Writes down how far a group has come.
    pub fn put_group(&mut self, keys: &mut dyn Keyspace, group: &ConsumerGroup) {
        let read = group.entries_read.map_or(0, |read| read.saturating_add(1));
        let numbers = [group.number, group.last_id.ms, group.last_id.seq, read];
        self.put_record(
            keys,
            named(GROUP, 0, &group.name),
            &numbers,
            if group.is_timed { &[1] } else { &[] },
        );
    }

    /// Removes a group with its consumers and pending entries.
    pub fn remove_group(&mut self, keys: &mut dyn Keyspace, group: &ConsumerGroup) {
        for consumer in self.consumers(keys, group) {
            self.remove_records(keys, &prefix(PENDING, consumer.number));
        }
        if group.is_timed {
            self.remove_records(keys, &prefix(BY_TIME, group.number));
        }
        for key in
            [prefix(PENDING, group.number), prefix(CONSUMER, group.number), named(GROUP, 0, &group.name)]
        {
            self.remove_records(keys, &key);
        }
    }

    /// The consumer of a name.
    pub fn consumer(&self, parts: &dyn Parts, group: &ConsumerGroup, name: &[u8]) -> Option<Consumer> {
        decode_consumer((name.to_vec(), self.record(parts, &named(CONSUMER, group.number, name))?))
    }

    /// All consumers of a group, by name.
    pub fn consumers(&self, parts: &dyn Parts, group: &ConsumerGroup) -> Vec<Consumer> {
        let records = self.records_at(parts, self.ranks_under(parts, CONSUMER, group.number));
        records.filter_map(split_name).filter_map(decode_consumer).collect()
    }

    /// Changes the times of a consumer, whose name is at most as long as a key. Answers it, and whether it is new.
    pub fn see_consumer(
        &mut self,
        keys: &mut dyn Keyspace,
        group: &ConsumerGroup,
        name: &[u8],
        activity: impl FnOnce(Option<Activity>) -> Activity,
    ) -> (Consumer, bool) {
        let known = self.consumer(keys, group, name);
        let number = known.as_ref().map_or_else(|| self.next_number(), |known| known.number);
        let activity = activity(known.as_ref().map(|known| known.activity));
        let numbers = [number, activity.seen_ms, activity.active_ms.map_or(0, |ms| ms.saturating_add(1))];
        let len = if activity == Activity::at(activity.seen_ms) { 2 } else { 3 };
        self.put_record(keys, named(CONSUMER, group.number, name), &numbers[..len], b"");
        (Consumer { name: name.to_vec(), activity, number }, known.is_none())
    }

    /// Removes a consumer with its pending entries, and answers how many those were.
    pub fn remove_consumer(
        &mut self,
        keys: &mut dyn Keyspace,
        group: &ConsumerGroup,
        consumer: &Consumer,
    ) -> usize {
        let all = self.pending(keys, group, Some(consumer), StreamId::MIN..=StreamId::MAX);
        let ids: Vec<_> = all.map(|pending| (pending.delivered_ms, pending.id)).collect();
        ids.iter().for_each(|(delivered_ms, id)| self.remove_pending(keys, group, *delivered_ms, *id));
        self.remove_records(keys, &prefix(PENDING, consumer.number));
        self.remove_records(keys, &named(CONSUMER, group.number, &consumer.name));
        ids.len()
    }

    /// How many pending entries a group has, or one of its consumers.
    pub fn pending_len(&self, parts: &dyn Parts, group: &ConsumerGroup, of: Option<&Consumer>) -> usize {
        self.ranks_under(parts, PENDING, of.map_or(group.number, |of| of.number)).len()
    }

    /// The lowest and the highest id that is pending in a group.
    pub fn pending_ends(&self, parts: &dyn Parts, group: &ConsumerGroup) -> Option<[StreamId; 2]> {
        let ranks = self.ranks_under(parts, PENDING, group.number);
        let id = |rank| Some(StreamId::split(self.records_at(parts, rank..rank + 1).next()?)?.0);
        Some([id(ranks.start)?, id(ranks.last()?)?])
    }

    /// The pending entry of an id.
    pub fn find_pending(&self, parts: &dyn Parts, group: &ConsumerGroup, id: StreamId) -> Option<Pending> {
        decode_pending(id, self.record(parts, &pending_key(group.number, id))?)
    }

    /// The pending entries of a group, or of one of its consumers.
    pub fn pending<'a>(
        &'a self,
        parts: &'a dyn Parts,
        group: &'a ConsumerGroup,
        of: Option<&'a Consumer>,
        ids: RangeInclusive<StreamId>,
    ) -> impl Iterator<Item = Pending> + 'a {
        let number = of.map_or(group.number, |of| of.number);
        let ranks =
            self.ranks_of(parts, &pending_key(number, *ids.start()), &pending_key(number, *ids.end()));
        self.records_at(parts, ranks).filter_map(StreamId::split).filter_map(move |(id, rest)| match of {
            Some(_) => self.find_pending(parts, group, id),
            None => decode_pending(id, rest),
        })
    }

    /// Makes an entry pending with a consumer, also if another consumer had it.
    pub fn deliver(
        &mut self,
        keys: &mut dyn Keyspace,
        (group, consumer): (&ConsumerGroup, &Consumer),
        id: StreamId,
        delivered_ms: u64,
        deliveries: u64,
    ) {
        self.acknowledge(keys, group, id);
        self.put_record(keys, pending_key(group.number, id), &[delivered_ms, deliveries], &consumer.name);
        self.put_record(keys, pending_key(consumer.number, id), &[], b"");
        if group.is_timed {
            self.put_record(keys, timed_key(group, delivered_ms, id), &[], b"");
        }
    }

    /// Removes the group's records of a pending entry.
    fn remove_pending(
        &mut self,
        keys: &mut dyn Keyspace,
        group: &ConsumerGroup,
        delivered_ms: u64,
        id: StreamId,
    ) {
        self.remove_records(keys, &pending_key(group.number, id));
        if group.is_timed {
            self.remove_records(keys, &timed_key(group, delivered_ms, id));
        }
    }

    /// The pending entries of a group that has no records by time, in the order of their last delivery.
    fn sorted_by_time(&self, parts: &dyn Parts, group: &ConsumerGroup) -> Vec<(u64, StreamId)> {
        let all = (!group.is_timed).then(|| self.pending(parts, group, None, StreamId::MIN..=StreamId::MAX));
        let mut all: Vec<_> =
            all.into_iter().flatten().map(|pending| (pending.delivered_ms, pending.id)).collect();
        all.sort_unstable_by(pulsing(Ord::cmp));
        all
    }

    /// Gives a group the records by time, unless it has them. The group must be [put](Self::put_group) afterwards.
    pub(crate) fn keep_by_time(&mut self, keys: &mut dyn Keyspace, group: &mut ConsumerGroup) {
        for (delivered_ms, id) in self.sorted_by_time(keys, group) {
            self.put_record(keys, timed_key(group, delivered_ms, id), &[], b"");
        }
        group.is_timed = true;
    }

    /// The pending entries of a group that the stream still has, with their fields. The longest idle comes first.
    pub(crate) fn claimable<'a>(
        &'a self,
        parts: &'a dyn Parts,
        group: &'a ConsumerGroup,
    ) -> impl Iterator<Item = (Pending, Pack<'a>)> {
        let records = self.records_at(parts, self.ranks_under(parts, BY_TIME, group.number));
        let ids = records.filter_map(|record| Some(StreamId::split(record.get(8..)?)?.0));
        ids.chain(self.sorted_by_time(parts, group).into_iter().map(|(_, id)| id)).filter_map(move |id| {
            let fields = self.entry(parts, id).1?;
            Some((self.find_pending(parts, group, id)?, fields))
        })
    }

    /// Ends an entry's being pending, and answers whether it was.
    pub fn acknowledge(&mut self, keys: &mut dyn Keyspace, group: &ConsumerGroup, id: StreamId) -> bool {
        let Some(pending) = self.find_pending(keys, group, id) else { return false };
        if let Some(consumer) = self.consumer(keys, group, &pending.consumer) {
            self.remove_records(keys, &pending_key(consumer.number, id));
        }
        self.remove_pending(keys, group, pending.delivered_ms, id);
        true
    }
}
