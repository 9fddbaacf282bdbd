//! Upper bounds of what each command takes, by its arguments and the sizes of its keys.

use std::num::Saturating;

use net::resp::parse_integer;

use crate::base::args::is;
use crate::base::dialect::Dialect;
use crate::base::limits::{ELEMENT_BYTES_MAX, Limits, STRING_BYTES_MAX, VALUE_BYTES_MAX};
use crate::data::keyspace::Value;
use crate::data::types::{SMALL_STRING_BYTES_MAX, STRING_PART_BYTES, StoredString};
use crate::entry::command::Call;
use crate::exec::operation::Operations;
use crate::exec::work::check;
use crate::spec::{Cost, Mark, Registry, Spec, Specs};

/// What an element takes beside its bytes while it is added or removed.
const ELEMENT_BYTES: u64 = 256;
/// What the reply about a small collection has beyond its share, and what a dense HyperLogLog takes.
const SMALL_BYTES: u64 = 16 << 10;
/// XCLAIM and XAUTOCLAIM count as taking at least this many entries.
const CLAIMED_MIN: u64 = 1 << 18;

/// The memory that a key's value takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// What stands under the key itself.
    pub head: u64,
    /// That with its parts. A large string counts with its zeros.
    pub all: u64,
    /// The largest result that an unapplied entry may store in its place.
    pub result: u64,
}

impl Size {
    /// The size of a key whose block is not resident.
    pub const UNKNOWN: Size = Size { head: VALUE_BYTES_MAX as u64, all: u64::MAX, result: 0 };

    /// The size of a value.
    pub fn of(value: Value<'_>) -> Size {
        let length = StoredString::of(value).map_or(0, StoredString::length) as u64;
        Size { head: value.bytes.len() as u64, all: value.memory_bytes().max(length), result: 0 }
    }
}

/// Upper bounds for one or several commands, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Need {
    pub(super) reply: u64,
    pub(super) memory: u64,
    /// What they add to the size of a key.
    pub(super) growth: u64,
    /// The released rules may give a stream's reader a part of its backlog only.
    pub(super) may_be_cut: bool,
}

impl Need {
    pub(super) fn plus(self, other: Need) -> Need {
        Need {
            reply: self.reply.saturating_add(other.reply),
            memory: self.memory.saturating_add(other.memory),
            growth: self.growth.saturating_add(other.growth),
            may_be_cut: self.may_be_cut || other.may_be_cut,
        }
    }
}

#[inline]
pub(super) fn cost_of(number: u16) -> Cost {
    Registry::spec(number).map_or(Cost::Unknown, |spec| spec.cost)
}

/// The number of the reading command that does the same as `spec` with these arguments, if there is one.
#[inline]
pub(crate) fn reading_twin(dialect: Dialect, spec: &Spec, args: &[&[u8]]) -> Option<u16> {
    let twin = Registry::operation(spec.reading_twin?)?;
    let (number, work) = twin.work?;
    (twin.takes(args.len()) && check(dialect, twin.name, work, args).is_ok()).then_some(number)
}

/// Whether a command is light outside of a transaction, whatever its arguments are.
#[inline]
pub(super) fn is_always_light_alone(number: u16) -> bool {
    matches!(cost_of(number), Cost::Light | Cost::Edits | Cost::Gives | Cost::GivesEach)
}

/// Whether a call is light outside of a transaction.
#[inline]
pub(super) fn is_light_alone(call: &Call<'_>) -> bool {
    match cost_of(call.number) {
        Cost::Pops | Cost::Takes | Cost::Claims | Cost::Delivers(_) => call.args.len() == 1,
        Cost::MayTrim => !trims(call),
        Cost::MayGiveString => !gets(call),
        _ => is_always_light_alone(call.number),
    }
}

/// Whether a command of [`Cost::MayTrim`] has MAXLEN or MINID.
fn trims(call: &Call<'_>) -> bool {
    call.args.iter().take(7).any(|arg| is(arg, "MAXLEN") || is(arg, "MINID"))
}

/// Whether a command of [`Cost::MayGiveString`] has GET.
fn gets(call: &Call<'_>) -> bool {
    call.args.iter().skip(2).any(|arg| is(arg, "GET"))
}

fn magnitude(arg: &[u8]) -> u64 {
    parse_integer(arg).map_or(0, i64::unsigned_abs)
}

/// How many elements a command takes at most.
fn taken(call: &Call<'_>, cost: Cost) -> u64 {
    let pairs = call.args.iter().zip(call.args.iter().skip(1));
    let count = pairs.filter(|(word, _)| is(word, "COUNT")).map(|(_, count)| magnitude(count)).max();
    match cost {
        Cost::Pops => call.args.iter().nth(1).map_or(1, magnitude),
        Cost::Delivers(entries_max) => entries_max(&call.words()),
        Cost::Claims => count.unwrap_or(0).max(CLAIMED_MIN),
        _ => count.unwrap_or(0).max(1),
    }
}

/// The offset up to which a command may fill a string, beside its arguments.
fn extent(call: &Call<'_>, cost: Cost) -> u64 {
    let mut numbers = call.args.iter().skip(1).map(|arg| match arg {
        [b'#', index @ ..] => magnitude(index).saturating_mul(64),
        offset => magnitude(offset),
    });
    let offset = match cost {
        Cost::ExtendsSketch => SMALL_BYTES,
        Cost::ExtendsBytes => numbers.next().unwrap_or(0),
        _ => numbers.max().unwrap_or(0) / 8,
    };
    offset.min(string_bytes_max(call))
}

fn string_bytes_max(call: &Call<'_>) -> u64 {
    (if call.dialect().is_8() { STRING_BYTES_MAX } else { VALUE_BYTES_MAX }) as u64
}

/// The memory for extending a string to `extent`. A large one takes only the parts that are written.
fn extension_bytes(call: &Call<'_>, extent: u64) -> u64 {
    let parts = SMALL_STRING_BYTES_MAX + STRING_PART_BYTES * call.args.len();
    if call.dialect().is_8() { extent.min(parts as u64) } else { extent }
}

/// The key under which a call stores its result.
pub(super) fn target_of<'a>(call: &Call<'a>) -> Option<&'a [u8]> {
    if let Cost::Stores(place) = cost_of(call.number) { call.args.iter().nth(place) } else { None }
}

/// The bounds of a call whose keys may have grown by `pending` since `size_of` saw them.
pub(super) fn need_of(call: &Call<'_>, size_of: &dyn Fn(u8, &[u8]) -> Size, pending: u64) -> Need {
    let (count, bytes) = (call.args.len() as u64, call.args.iter().map(|arg| arg.len() as u64).sum::<u64>());
    let written = 2 * bytes + ELEMENT_BYTES * count;
    let own = Need { reply: 128 + 64 * count, memory: written, growth: written, may_be_cut: false };
    let cost = match cost_of(call.number) {
        Cost::Light => return own,
        Cost::MayGiveString if !gets(call) => return own,
        Cost::MayTrim if !trims(call) => return own,
        Cost::Swaps => return Need { growth: u64::MAX, ..own },
        Cost::Unknown => return Need { reply: u64::MAX, memory: u64::MAX, growth: u64::MAX, ..own },
        cost => cost,
    };
    let gives_strings = matches!(cost, Cost::GivesStrings | Cost::MayGiveString);
    let element_bytes_max = if gives_strings { string_bytes_max(call) } else { ELEMENT_BYTES_MAX as u64 };
    let ([mut heads, mut applied, mut results, mut all, mut elements], mut target) =
        ([Saturating(0_u64); 5], target_of(call));
    call.for_each_key(|db, key| {
        // A target that is also a source is named twice, except by PFMERGE, whose result has a fixed size.
        if target.take_if(|target| *target == key).is_some() {
            return;
        }
        let size = size_of(db, key);
        let grown = size.all.max(size.result).saturating_add(pending);
        results += size.result;
        heads += size.head;
        applied += size.all;
        all += grown;
        elements += grown.min(element_bytes_max);
    });
    let times = |bytes: Saturating<u64>, factor: u64| bytes * Saturating(factor);
    // An empty element takes a byte and has a reply of six.
    let shown = times(all, 8) + Saturating(SMALL_BYTES + bytes);
    let none = Saturating(0);
    let (reply, memory, growth) = match cost {
        Cost::ExtendsBytes | Cost::ExtendsBits | Cost::ExtendsSketch => {
            let extent = Saturating(extent(call, cost));
            (none, heads + Saturating(extension_bytes(call, extent.0)), extent - applied)
        }
        Cost::Gives | Cost::GivesStrings | Cost::MayGiveString => (elements, heads, none),
        Cost::GivesEach => (times(elements, count), heads, none),
        Cost::Shifts => {
            let one = elements.min(Saturating(element_bytes_max));
            (one, elements, one)
        }
        Cost::Pops | Cost::Takes | Cost::Claims | Cost::Delivers(_) => {
            let (taken, is_stream) = (taken(call, cost), matches!(cost, Cost::Claims | Cost::Delivers(_)));
            let memory = times(all, 4).min(times(Saturating(taken), ELEMENT_BYTES));
            let one = elements + Saturating(bytes);
            (
                if taken == 1 && !is_stream { one } else { shown },
                memory,
                if is_stream { memory } else { none },
            )
        }
        Cost::Shows => (shown, times(all, 2), none),
        Cost::Trims | Cost::MayTrim => {
            (none, if all.0 == u64::MAX { all } else { all / Saturating(4) }, none)
        }
        Cost::Removes => (none, times(all, 2), none),
        Cost::Filters => (none, times(all, 8), none),
        Cost::Stores(_) => (none, times(all, 10), times(all, 3) + Saturating(SMALL_BYTES)),
        Cost::Renames => (none, heads, applied + results),
        Cost::Edits | Cost::Light | Cost::Swaps | Cost::Unknown => (none, heads, none),
    };
    let own = if matches!(cost, Cost::Shows) { Need { growth: 0, ..own } } else { own };
    // The streams of one call share the bound.
    let may_be_cut =
        call.is(Mark::ReadsBacklog) && times(reply, count).0 > Limits::RELEASED.backlog_bytes() as u64;
    own.plus(Need { reply: reply.0, memory: memory.0, growth: growth.0, may_be_cut })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The leader decides each write of these commands.
    #[test]
    fn few_commands_need_a_rehearsal_whatever_their_keys_hold() {
        let rows = (0..256)
            .filter(|number| matches!(cost_of(*number), Cost::Unknown))
            .filter_map(Registry::operation);
        let names: Vec<_> = rows
            .filter(|row| !row.is_decided() && !row.name.starts_with("trial-"))
            .map(|row| row.name)
            .collect();
        let expected = "lcs keys randomkey scan dbsize hrandfield srandmember zrandmember xpending xinfo sort sort_ro clusterscan dump \
                        restore restore-asking migrate pfdebug georadius georadiusbymember";
        assert_eq!(names.join(" "), expected);
    }

    #[test]
    fn only_short_calls_on_single_elements_are_brief() {
        let is_brief = |name: &str, bytes| {
            let (number, _) = crate::front::table::find(name.as_bytes()).unwrap().work.unwrap();
            let args = [&vec![0; bytes][..]];
            let call = Call::writing(crate::Dialect::Redis8, 0, number, crate::List::slice(&args));
            !crate::entry::codec::may_take_long(&crate::Command::Call(call).to_vec())
        };
        assert!(
            [
                "set",
                "setex",
                "hset",
                "zadd",
                "sadd",
                "lpush",
                "lpop",
                "zscore",
                "setrange",
                "lindex",
                "lmove",
                "object",
                "srandmember"
            ]
            .iter()
            .all(|name| is_brief(name, 100))
        );
        let long = [
            "linsert",
            "bitcount",
            "sintercard",
            "lrem",
            "hrandfield",
            "hmget",
            "digest",
            "flushall",
            "pfmerge",
        ];
        assert!(!long.iter().any(|name| is_brief(name, 100)) && !is_brief("hset", 2000));
    }

    #[test]
    fn only_few_and_brief_calls_make_a_brief_batch() {
        let is_brief = |lines: &str| {
            let lines = Vec::from_iter(
                lines.split(';').map(|line| Vec::from_iter(line.split(' ').map(str::as_bytes))),
            );
            let calls = lines.iter().map(|words| {
                let (number, _) = crate::front::table::find(words[0]).unwrap().work.unwrap();
                Call::writing(crate::Dialect::Redis8, 0, number, crate::List::slice(&words[1..]))
            });
            !crate::entry::codec::may_take_long(&crate::entry::codec::encode_batch(calls))
        };
        assert_eq!(["incr a;expire a 1", "xadd s * f v", "setbit b 7 1"].map(is_brief), [true; 3]);
        assert_eq!(["set a get ex 1 nx", "setex a 1 v", "geoadd g 1 2 m"].map(is_brief), [true; 3]);
        let long = [
            "set a v ex 1 get",
            "set a v ifdeq 0",
            "incr a;lrem l 0 x",
            "incr a;incr a;incr a;incr a",
            "xadd s maxlen 0 * f v",
            "xtrim s maxlen = 0",
            "hget h a",
            "lmpop 1 l left",
            "srandmember s",
            "pfcount a b",
        ];
        assert_eq!(long.map(is_brief), [false; 10]);
    }
}
