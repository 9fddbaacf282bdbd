//! Reads a value in any of the RDB encodings that RESTORE takes.
//!
//! Logs hold payloads, so what this file accepts must not change. Further types are
//! [extensions](super::extensions).

use std::io::Read;
use std::num::NonZeroU64;

use super::input::Input;
use super::packed::{Packed, Packing};
use super::{Element, RdbError, Sink, codes, streams};
use crate::base::limits::FIELD_DEADLINE_MS_MAX;

/// Hands the elements of a value of type `code` to `sink`.
pub(super) fn read<E: From<RdbError>>(
    input: &mut Input<impl Read>,
    code: u8,
    sink: &mut Sink<'_, E>,
) -> Result<(), E> {
    let has_earliest = matches!(code, codes::HASH_TTLS | codes::HASH_TTLS_LISTPACK);
    let earliest_ms = if has_earliest { input.time()? } else { 0 };
    let packing = match code {
        codes::STRING => return sink(Element::String(&input.string()?)),
        codes::LIST..=codes::SORTED
        | codes::LIST_ZIPLISTS
        | codes::LIST_LISTPACKS
        | codes::HASH_TTLS
        | codes::HASH_TTLS_VALKEY => {
            return (0..input.number()?).try_for_each(|_| counted(input, code, earliest_ms, sink));
        }
        codes::STREAM
        | codes::STREAM_COUNTERS
        | codes::STREAM_ACTIVE_TIMES
        | codes::STREAM_PRODUCERS
        | codes::STREAM_RELEASED => {
            return streams::read(input, code, sink);
        }
        codes::HASH_ZIPMAP => Packing::Zipmap,
        codes::SET_INTSET => Packing::Intset,
        codes::LIST_ZIPLIST | codes::SORTED_ZIPLIST | codes::HASH_ZIPLIST => Packing::Ziplist,
        codes::SET_LISTPACK | codes::SORTED_LISTPACK | codes::HASH_LISTPACK | codes::HASH_TTLS_LISTPACK => {
            Packing::Listpack
        }
        codes::MODULE | codes::MODULE_OLD => {
            return Err(RdbError::Unsupported(format!("the module type {}", input.module_name()?)).into());
        }
        _ => return Err(RdbError::Unsupported(format!("RDB type {code}")).into()),
    };
    unpack(input, packing, code, sink)
}

/// Reads one of the parts that follow a count. The deadlines of Redis's fields count from `earliest_ms`.
fn counted<E: From<RdbError>>(
    input: &mut Input<impl Read>,
    code: u8,
    earliest_ms: u64,
    sink: &mut Sink<'_, E>,
) -> Result<(), E> {
    match code {
        codes::LIST => sink(Element::Item(&input.string()?)),
        codes::SET => sink(Element::Member(&input.string()?)),
        codes::SORTED => {
            sink(Element::Scored(&input.string()?, score(Some(f64::from_le_bytes(input.array()?)))?))
        }
        codes::SORTED_TEXT_SCORES => {
            let member = input.string()?;
            let number = match input.byte()? {
                253 => None,
                254 => Some(f64::INFINITY),
                255 => Some(f64::NEG_INFINITY),
                len => parse_float(&input.bytes(len.into())?),
            };
            sink(Element::Scored(&member, score(number)?))
        }
        codes::LIST_ZIPLISTS => unpack(input, Packing::Ziplist, code, sink),
        codes::LIST_LISTPACKS => match input.number()? {
            1 => sink(Element::Item(&input.string()?)),
            2 => unpack(input, Packing::Listpack, code, sink),
            _ => Err(RdbError::Damaged("a list has an unknown kind of node").into()),
        },
        codes::HASH_TTLS => {
            let at = input.number()?.checked_sub(1).map(|ms| deadline(earliest_ms.saturating_add(ms)));
            sink(Element::Field(&input.string()?, &input.string()?, at))
        }
        codes::HASH_TTLS_VALKEY => {
            let (field, value) = (input.string()?, input.string()?);
            sink(Element::Field(&field, &value, input.optional_time()?.map(deadline)))
        }
        _ => sink(Element::Field(&input.string()?, &input.string()?, None)),
    }
}

pub(super) fn unpack<E: From<RdbError>>(
    input: &mut Input<impl Read>,
    packing: Packing,
    code: u8,
    sink: &mut Sink<'_, E>,
) -> Result<(), E> {
    let bytes = input.string()?;
    if input.skipped.is_some() {
        return Ok(());
    }
    let mut packed = Packed::open(packing, &bytes)?;
    while packed.has_more() {
        let first = packed.text()?;
        match code {
            codes::LIST_ZIPLIST | codes::LIST_ZIPLISTS | codes::LIST_LISTPACKS => {
                sink(Element::Item(&first))?
            }
            codes::SET_INTSET | codes::SET_LISTPACK => sink(Element::Member(&first))?,
            codes::SORTED_ZIPLIST | codes::SORTED_LISTPACK => {
                sink(Element::Scored(&first, score(parse_float(&packed.text()?))?))?
            }
            codes::HASH_TTLS_LISTPACK => {
                let (value, at) = (packed.text()?, packed.integer()?);
                sink(Element::Field(&first, &value, (at != 0).then(|| deadline(at.try_into().unwrap_or(0)))))?
            }
            _ => sink(Element::Field(&first, &packed.text()?, None))?,
        }
    }
    Ok(())
}

fn parse_float(text: &[u8]) -> Option<f64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn score(number: Option<f64>) -> Result<f64, RdbError> {
    number.filter(|number| !number.is_nan()).ok_or(RdbError::Damaged("a score is not a number"))
}

/// A field's deadline, within what Redis takes. Valkey takes later ones.
pub(super) fn deadline(ms: u64) -> NonZeroU64 {
    NonZeroU64::new(ms.min(FIELD_DEADLINE_MS_MAX)).unwrap_or(NonZeroU64::MIN)
}
