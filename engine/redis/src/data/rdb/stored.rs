//! Stored values as elements, and back.

use std::num::NonZeroU64;

use super::input::PACKED_BYTES_MAX;
use super::{Activity, Delivery, Element, Encoder, Payload, RdbError, Sink, StreamState, codes};
use crate::base::dialect::Dialect;
use crate::base::errors::Stop;
use crate::base::limits::{KEY_BYTES_MAX, Limits, STRING_BYTES_MAX, VALUE_BYTES_MAX};
use crate::data::keyspace::{Expires, Keyspace, Parts, Type, Value};
use crate::data::types::{
    Collection, End, Hash, KeyIn, List, Set, SortedSet, StoredString, Stream, StreamId,
};

/// What the value of one payload may expand to in the older dialect.
const RESTORED_BYTES_MAX: usize = 64 << 20;

pub(crate) const BAD_FORMAT: &str = "ERR Bad data format";

const UNKNOWN_FORM: RdbError = RdbError::Damaged("a stored value has an unknown form");

impl From<RdbError> for Stop {
    fn from(error: RdbError) -> Stop {
        match error {
            RdbError::Unsupported(_) => format!("{BAD_FORMAT}: {error}").into(),
            _ => BAD_FORMAT.into(),
        }
    }
}

impl Element<'_> {
    /// Refuses an element that is too long to be stored in a dialect.
    pub fn check(&self, dialect: Dialect) -> Result<(), RdbError> {
        let words = match *self {
            Element::String(_) if dialect.probed("restored_string").is_8() => &[],
            Element::String(text)
            | Element::Item(text)
            | Element::Member(text)
            | Element::Scored(text, _) => &[text][..],
            Element::Field(field, value, _) => &[field, value],
            Element::Entry(_, words) => words,
            Element::Group(name, ..) | Element::Consumer(name, _) if name.len() > KEY_BYTES_MAX => {
                return Err(RdbError::Unsupported(format!("a name of more than {KEY_BYTES_MAX} bytes")));
            }
            _ => &[],
        };
        if words.iter().any(|word| word.len() > VALUE_BYTES_MAX) || crate::base::args::element(words).is_err()
        {
            let what =
                if dialect.probed("long_element").is_8() { "an element" } else { "a string or an element" };
            return Err(RdbError::Unsupported(format!("{what} of more than {} MiB", VALUE_BYTES_MAX >> 20)));
        }
        Ok(())
    }

    /// Converts its times: the deadline of a field, those of a stream's consumer, or when an entry was delivered.
    #[must_use]
    pub fn with_time(self, convert: impl Fn(u64) -> u64) -> Self {
        match self {
            Element::Field(field, value, Some(at)) => {
                Element::Field(field, value, NonZeroU64::new(convert(at.get()).max(1)))
            }
            Element::Consumer(name, Activity { seen_ms, active_ms }) => Element::Consumer(
                name,
                Activity { seen_ms: convert(seen_ms), active_ms: active_ms.map(convert) },
            ),
            Element::Pending(id, delivery) => {
                Element::Pending(id, Delivery { at_ms: convert(delivery.at_ms), ..delivery })
            }
            other => other,
        }
    }

    /// Leaves a consumer the one time that Redis 7.0 has.
    fn without_active_time(self) -> Self {
        match self {
            Element::Consumer(name, activity) => Element::Consumer(name, Activity::at(activity.seen_ms)),
            other => other,
        }
    }

    fn kind(&self) -> Type {
        match self {
            Element::String(_) | Element::Window(..) => Type::String,
            Element::Item(_) => Type::List,
            Element::Member(_) => Type::Set,
            Element::Scored(..) => Type::SortedSet,
            Element::Field(..) => Type::Hash,
            _ => Type::Stream,
        }
    }
}

fn open<C: Collection>(value: Value<'_>) -> Result<C, RdbError> {
    C::of(value).map_err(|_| UNKNOWN_FORM)
}

/// Hands on all of `len` elements.
fn hand<T, E: From<RdbError>>(
    len: usize,
    mut elements: impl Iterator<Item = T>,
    mut take: impl FnMut(T) -> Result<(), E>,
) -> Result<(), E> {
    let count = elements.try_fold(0, |count, element| take(element).map(|()| count + 1))?;
    if count == len { Ok(()) } else { Err(RdbError::Damaged("a stored value lacks elements").into()) }
}

/// Hands the elements of a stored value to `sink`, also expired fields that are not pruned yet.
pub fn each_element<E: From<RdbError>>(
    value: Value<'_>,
    parts: &dyn Parts,
    sink: &mut Sink<'_, E>,
) -> Result<(), E> {
    match value.kind {
        Type::String => sink(Element::String(value.bytes)),
        Type::LargeString => {
            let string = StoredString::of(value).map_err(|_| UNKNOWN_FORM)?;
            string.each_window(parts, 0..string.length(), |at, bytes| {
                sink(Element::Window(bytes, at, string.length()))
            })
        }
        Type::List => {
            let list: List = open(value)?;
            hand(list.len(), list.iter(parts), |item| sink(Element::Item(item)))
        }
        Type::Set => {
            let set: Set = open(value)?;
            hand(set.len(), set.iter(parts), |member| sink(Element::Member(member)))
        }
        Type::SortedSet => {
            let set: SortedSet = open(value)?;
            hand(set.len(), set.iter(parts), |(member, score)| sink(Element::Scored(member, score)))
        }
        Type::Hash => {
            let hash: Hash = open(value)?;
            hand(hash.len(), hash.iter(parts), |(field, value)| {
                sink(Element::Field(field, value, hash.deadline(parts, field)))
            })
        }
        Type::Stream => each_of_stream(&open(value)?, parts, sink),
    }
}

fn each_of_stream<E: From<RdbError>>(
    stream: &Stream,
    parts: &dyn Parts,
    sink: &mut Sink<'_, E>,
) -> Result<(), E> {
    let entries = stream.range(parts, 0..stream.len(), End::Front);
    hand(stream.len(), entries, |(id, words)| sink(Element::Entry(id, &words.collect::<Vec<_>>())))?;
    sink(Element::State(StreamState {
        last: stream.last_id,
        max_deleted: stream.max_deleted_id,
        added: stream.entries_added,
    }))?;
    for group in stream.groups(parts) {
        sink(Element::Group(&group.name, group.last_id, group.entries_read))?;
        for consumer in stream.consumers(parts, &group) {
            sink(Element::Consumer(&consumer.name, consumer.activity))?;
            for pending in stream.pending(parts, &group, Some(&consumer), StreamId::MIN..=StreamId::MAX) {
                sink(Element::Pending(
                    pending.id,
                    Delivery { at_ms: pending.delivered_ms, count: pending.deliveries },
                ))?;
            }
        }
    }
    Ok(())
}

/// Encodes a stored value for its payload. That of a stream is for Redis 7.0 too.
pub(crate) fn encode(value: Value<'_>, keys: &dyn Keyspace) -> Result<Encoder, Stop> {
    let (known_bytes, bytes_max) =
        (StoredString::of(value).map_or(0, StoredString::length), keys.limits().reply_bytes);
    let (mut encoder, mut bytes) = (Encoder::with_capacity(known_bytes.min(bytes_max)), 0);
    each_element::<Stop>(value, keys, &mut |element| {
        bytes += element.bytes() + 1;
        if bytes.max(known_bytes) > bytes_max {
            return Err(format!("ERR the payload would be longer than {} MiB", bytes_max >> 20).into());
        }
        encoder.add(element.with_time(|at| keys.to_wall_ms(at)).without_active_time());
        Ok(())
    })?;
    Ok(encoder)
}

/// A payload that was read to its end, so that storing it cannot fail half way.
pub(crate) struct Checked<'a> {
    payload: Payload<'a>,
    kind: Type,
    dialect: Dialect,
    /// The counters of a stream without entries.
    bare_state: Option<StreamState>,
}

impl<'a> Checked<'a> {
    pub(crate) fn new(payload: Payload<'a>, dialect: Dialect, limits: Limits) -> Result<Checked<'a>, Stop> {
        let too_new = || RdbError::Unsupported("a hash field with a time to live".to_owned());
        if !dialect.probed("valkey_hash").is_8() && payload.code() == Some(codes::HASH_TTLS_VALKEY) {
            return Err(too_new().into());
        }
        let (mut checked, mut bytes) = (None, 0);
        let memory_bytes = usize::try_from(limits.memory_bytes).unwrap_or(usize::MAX);
        let (bytes_max, string_bytes_max) = match dialect.probed("restored_bytes") {
            Dialect::Redis7 => (RESTORED_BYTES_MAX, PACKED_BYTES_MAX),
            _ => (memory_bytes, STRING_BYTES_MAX.min(memory_bytes)),
        };
        payload.value_within(string_bytes_max, &mut |element| {
            runtime::pulse::work(2);
            let bare_state = if let Element::State(state) = element { Some(state) } else { None };
            checked.get_or_insert(Checked { payload, kind: element.kind(), dialect, bare_state });
            bytes +=
                element.bytes() + 8 * if let Element::Entry(_, words) = element { words.len() } else { 1 };
            if bytes > bytes_max {
                return Err(RdbError::Unsupported(format!(
                    "a payload that expands to more than {} MiB",
                    bytes_max >> 20
                )));
            }
            match element {
                Element::Field(.., Some(_)) if !dialect.probed("field_deadline").is_8() => Err(too_new()),
                _ => element.check(dialect),
            }
        })?;
        checked.ok_or(BAD_FORMAT.into())
    }

    fn each(&self, mut take: impl FnMut(Element<'_>)) {
        let read = self.payload.value::<RdbError>(&mut |element| {
            take(if self.dialect.probed("restored_time").is_8() {
                element
            } else {
                element.without_active_time()
            });
            Ok(())
        });
        read.expect("it was read before");
    }

    /// Puts the value under a key.
    pub(crate) fn store(&self, keys: &mut dyn Keyspace, at: KeyIn<'_>, expires: Expires) {
        if self.kind == Type::Stream {
            return self.extend(keys, Stream::default()).put(keys, at, expires);
        }
        let (mut list, mut set, mut sorted, mut hash) = <(List, Set, SortedSet, Hash)>::default();
        self.each(|element| match element.with_time(|at| keys.to_group_ms(at)) {
            Element::String(text) => keys.put(at.0, at.1, text, expires),
            Element::Item(item) => list.push(keys, End::Back, &[item]),
            Element::Member(member) => drop(set.add(keys, member)),
            Element::Field(field, value, at) => {
                hash.update(keys, field, value);
                hash.set_deadline(keys, field, at);
            }
            Element::Scored(member, score) => {
                let old = sorted.score(keys, member);
                sorted.set(keys, member, old, score);
            }
            _ => {}
        });
        match self.kind {
            Type::List => list.put(keys, at, expires),
            Type::Set => set.put(keys, at, expires),
            Type::SortedSet => sorted.put(keys, at, expires),
            Type::Hash => hash.put(keys, at, expires),
            Type::String | Type::LargeString | Type::Stream => {}
        }
    }

    /// Adds the counters and groups of a stream without entries to the stream under a key.
    pub(crate) fn store_groups(&self, keys: &mut dyn Keyspace, at: KeyIn<'_>) -> Result<(), Stop> {
        let stream = Stream::open(keys, at)?;
        self.bare_state
            .filter(|state| state.last >= stream.last_id && state.added >= stream.entries_added)
            .ok_or(BAD_FORMAT)?;
        self.extend(keys, stream).put(keys, at, Expires::AsBefore);
        Ok(())
    }

    fn extend(&self, keys: &mut dyn Keyspace, mut stream: Stream) -> Stream {
        let (mut group, mut consumer) = (None, None);
        self.each(|element| match (element.with_time(|at| keys.to_group_ms(at)), &group, &consumer) {
            (Element::Entry(id, words), ..) => stream.add(keys, id, words),
            (Element::State(state), ..) => {
                (stream.last_id, stream.max_deleted_id, stream.entries_added) =
                    (state.last, state.max_deleted, state.added);
            }
            (Element::Group(name, last, read), ..) => {
                group = stream.group(keys, name).or_else(|| Some(stream.add_group(keys, name, last, read)));
            }
            (Element::Consumer(name, activity), Some(group), _) => {
                consumer = Some(stream.see_consumer(keys, group, name, |_| activity).0)
            }
            (Element::Pending(id, delivery), Some(group), Some(consumer)) => {
                stream.deliver(keys, (group, consumer), id, delivery.at_ms, delivery.count);
            }
            _ => {}
        });
        stream
    }
}
