//! Reads a stream. Each newer type of stream adds fields to the one before.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use super::input::Input;
use super::packed::{Packed, Packing};
use super::{Activity, Delivery, Element, RdbError, Sink, StreamId, StreamState, codes};

/// The fields of one entry: with their values as many as a command has arguments.
const FIELDS_MAX: i64 = 1 << 19;

fn require(holds: bool, otherwise: &'static str) -> Result<(), RdbError> {
    if holds { Ok(()) } else { Err(RdbError::Damaged(otherwise)) }
}

pub(super) fn read<E: From<RdbError>>(
    input: &mut Input<impl Read>,
    code: u8,
    sink: &mut Sink<'_, E>,
) -> Result<(), E> {
    let (mut len, mut newest) = (0, StreamId::MIN);
    for _ in 0..input.number()? {
        let base = Input::new(&input.string()?[..]).fixed_id()?;
        let entries = input.string()?;
        if input.skipped.is_some() {
            continue;
        }
        node(base, &entries, &mut |id, words| {
            require(id > newest, "the entries of a stream are out of order")?;
            (len, newest) = (len + 1, id);
            sink(Element::Entry(id, words))
        })?;
    }
    require(input.number()? == len || input.skipped.is_some(), "a stream has the wrong length")?;
    let mut state = StreamState { last: input.id()?, max_deleted: StreamId::MIN, added: len };
    if code >= codes::STREAM_COUNTERS {
        input.id()?; // of the first entry
        (state.max_deleted, state.added) = (input.id()?, input.number()?);
    }
    require(
        state.last >= newest && state.added >= len && i64::try_from(state.added).is_ok(),
        "the counters of a stream contradict its entries",
    )?;
    sink(Element::State(state))?;
    let mut names = BTreeSet::new();
    for _ in 0..input.number()? {
        let (name, last) = (input.string()?, input.id()?);
        let read = if code >= codes::STREAM_COUNTERS { Some(input.number()?) } else { None };
        sink(Element::Group(&name, last, read.filter(|read| i64::try_from(*read).is_ok())))?;
        require(names.insert(name), "a consumer group appears twice")?;
        consumers(input, code, sink)?;
    }
    if code >= codes::STREAM_PRODUCERS {
        skip_producers(input)?;
    }
    Ok(())
}

/// Reads a listpack of entries whose ids are relative to `base`.
fn node<E: From<RdbError>>(
    base: StreamId,
    bytes: &[u8],
    take: &mut impl FnMut(StreamId, &[&[u8]]) -> Result<(), E>,
) -> Result<(), E> {
    let mut packed = Packed::open(Packing::Listpack, bytes)?;
    let (_live, _deleted) = (packed.integer()?, packed.integer()?);
    let shared = counted_texts(&mut packed, 1)?;
    packed.integer()?; // ends the header
    while packed.has_more() {
        let flags = packed.integer()?;
        let id = StreamId {
            ms: base.ms.wrapping_add_signed(packed.integer()?),
            seq: base.seq.wrapping_add_signed(packed.integer()?),
        };
        let own: Vec<Cow<'_, [u8]>>;
        let words: Vec<&[u8]> = if flags & codes::ENTRY_SHARES_FIELDS == 0 {
            own = counted_texts(&mut packed, 2)?;
            own.iter().map(|word| &**word).collect()
        } else {
            own = shared.iter().map(|_| packed.text()).collect::<Result<_, _>>()?;
            shared.iter().zip(&own).flat_map(|(field, value)| [&**field, &**value]).collect()
        };
        packed.integer()?; // for reading backwards
        if flags & codes::ENTRY_DELETED == 0 {
            take(id, &words)?;
        }
    }
    Ok(())
}

/// Reads a count of fields, and `each` texts for every field.
fn counted_texts<'a>(packed: &mut Packed<'a>, each: i64) -> Result<Vec<Cow<'a, [u8]>>, RdbError> {
    let fields = packed.integer()?;
    require(fields > 0, "a stream entry has no field")?;
    if fields > FIELDS_MAX {
        return Err(RdbError::Unsupported(format!("a stream entry of more than {FIELDS_MAX} fields")));
    }
    (0..fields * each).map(|_| packed.text()).collect()
}

/// Reads the pending entries of a group, and then the consumers that own them.
fn consumers<E: From<RdbError>>(
    input: &mut Input<impl Read>,
    code: u8,
    sink: &mut Sink<'_, E>,
) -> Result<(), E> {
    let (mut pending, mut names) = (BTreeMap::new(), BTreeSet::new());
    for _ in 0..input.number()? {
        let (id, at_ms, count) = (input.fixed_id()?, input.time()?, input.number()?);
        let delivery = Delivery { at_ms, count: count.min(i64::MAX.cast_unsigned()) };
        require(pending.insert(id, delivery).is_none(), "a pending entry appears twice")?;
    }
    let mut owned = |id: StreamId| {
        let delivery =
            pending.remove(&id).ok_or(RdbError::Damaged("a consumer owns an entry that is not pending"));
        delivery.map(|delivery| Element::Pending(id, delivery))
    };
    for _ in 0..input.number()? {
        let (name, seen_ms) = (input.string()?, input.time()?);
        let active_ms =
            if code >= codes::STREAM_ACTIVE_TIMES { input.optional_time()? } else { Some(seen_ms) };
        sink(Element::Consumer(&name, Activity { seen_ms, active_ms }))?;
        require(names.insert(name), "a consumer appears twice")?;
        (0..input.number()?).try_for_each(|_| sink(owned(input.fixed_id()?)?))?;
    }
    // Entries that XNACK has released have no owner. The consumer without a name gets them, so that others can claim them.
    let released = if code >= codes::STREAM_RELEASED { input.number()? } else { 0 };
    if released > 0 {
        sink(Element::Consumer(b"", Activity::at(0)))?;
        (0..released).try_for_each(|_| sink(owned(input.fixed_id()?)?))?;
    }
    Ok(require(pending.is_empty(), "a pending entry has no consumer")?)
}

/// Skips the message ids by which Redis 8.6 detects a repeated XADD.
fn skip_producers(input: &mut Input<impl Read>) -> Result<(), RdbError> {
    input.skip_numbers(2)?;
    for _ in 0..input.number()? {
        input.string()?;
        for _ in 0..input.number()? {
            input.string()?;
            input.id()?;
        }
    }
    input.skip_numbers(2)
}
