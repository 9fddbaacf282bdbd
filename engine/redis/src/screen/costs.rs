//! Upper bounds of what each command takes, by its arguments and the sizes of its keys.

use std::num::Saturating;
use std::sync::LazyLock;

use net::resp::parse_integer;

use crate::base::args::is;
use crate::base::limits::{ELEMENT_BYTES_MAX, Limits, VALUE_BYTES_MAX};
use crate::command::Call;
use crate::commands::streams::reading::{entries_max, reads_backlog};
use crate::commands::strings::overwrites;
use crate::data::keyspace::Value;
use crate::table::{Flag, Row, by_number, find};
use crate::work::check;

/// What an element takes beside its bytes while it is added or removed.
const ELEMENT_BYTES: u64 = 256;
/// What the reply about a small collection has beyond its share, and what a dense HyperLogLog takes.
const SMALL_BYTES: u64 = 16 << 10;
/// XCLAIM and XAUTOCLAIM count as taking at least this many entries.
const CLAIMED_MIN: u64 = 1 << 18;
/// A longer command may have arguments enough to take long.
const BRIEF_BYTES_MAX: usize = 1024;

/// The memory that a key's value takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// What stands under the key itself.
    pub head: u64,
    /// That with its parts.
    pub all: u64,
}

impl Size {
    /// The size of a key whose block is not resident.
    pub const UNKNOWN: Size = Size { head: VALUE_BYTES_MAX as u64, all: u64::MAX };

    /// The size of a value.
    pub fn of(value: Value<'_>) -> Size {
        Size { head: value.bytes.len() as u64, all: value.memory_bytes() }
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

/// What the cost of a command follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cost {
    /// Its arguments alone.
    Light,
    /// It copies what stands under the key in order to change it.
    Edits,
    /// It makes a string as long as an offset says.
    Extends,
    /// It answers a string or an element for each key or field.
    Gives,
    /// It moves an element to another key.
    Shifts,
    /// It answers and changes as many elements as a count says, or one.
    Takes,
    /// It answers up to all elements.
    Shows,
    /// It removes whole pages.
    Trims,
    /// It removes up to all elements, one by one.
    Removes,
    /// It builds a value of others.
    Stores,
    /// It gives a value another name.
    Renames,
    /// It gives all values other names.
    Swaps,
    /// Only a rehearsal tells. So it is with a command that [`COSTS`] does not name.
    Unknown,
}

const COSTS: [(Cost, &str); 12] = [
    (
        Cost::Light,
        "bitcount bitfield_ro bitpos dbsize decr decrby del exists expiretime flushall flushdb geoadd geodist geohash \
         geopos getbit hdel hexists hincrby hincrbyfloat hlen hmset hset hsetnx hstrlen incr incrby incrbyfloat linsert \
         llen lpush lpushx lset memory mset msetnx object pexpiretime pfcount psetex pttl rpush rpushx sadd scard setex \
         setnx sintercard sismember smismember smove srem strlen touch ttl type unlink xack xdel xlen xsetid zadd zcard \
         zcount zincrby zintercard zlexcount zmscore zrank zrem zrevrank zscore",
    ),
    (Cost::Edits, "append expire expireat persist pexpire pexpireat"),
    (Cost::Extends, "bitfield pfadd setbit setrange"),
    (Cost::Gives, "get getdel getex getrange getset hget hmget lindex mget set substr"),
    (Cost::Shifts, "blmove brpoplpush lmove rpoplpush"),
    (
        Cost::Takes,
        "blmpop blpop brpop bzmpop bzpopmax bzpopmin lmpop lpop rpop spop xautoclaim xclaim xreadgroup zmpop zpopmax \
         zpopmin",
    ),
    (
        Cost::Shows,
        "georadius_ro georadiusbymember_ro geosearch hgetall hkeys hscan hvals lpos lrange sdiff sinter smembers sscan \
         sunion xrange xread xrevrange zdiff zinter zrange zrangebylex zrangebyscore zrevrange zrevrangebylex \
         zrevrangebyscore zscan zunion",
    ),
    (Cost::Trims, "ltrim xadd xtrim"),
    (Cost::Removes, "lrem xgroup zremrangebylex zremrangebyrank zremrangebyscore"),
    (
        Cost::Stores,
        "bitop copy geosearchstore pfmerge sdiffstore sinterstore sunionstore zdiffstore zinterstore zrangestore \
         zunionstore",
    ),
    (Cost::Renames, "move rename renamenx"),
    (Cost::Swaps, "swapdb"),
];

/// Commands that write only with certain arguments, each with the command that does the same without those.
const TWINS: [(&str, &str); 5] = [
    ("bitfield", "bitfield_ro"),
    ("georadius", "georadius_ro"),
    ("georadiusbymember", "georadiusbymember_ro"),
    ("getex", "get"),
    ("sort", "sort_ro"),
];

/// What is known of a command without its arguments.
#[derive(Clone, Copy)]
struct Known {
    cost: Cost,
    twin: Option<&'static Row>,
    /// Its time follows its arguments, and not the size of a value.
    is_fast: bool,
}

static BY_NUMBER: LazyLock<[Known; 256]> = LazyLock::new(|| {
    let number = |name: &str| {
        let (number, _) = find(name.as_bytes()).and_then(|row| row.work).expect("it stands in the table");
        usize::from(number)
    };
    let mut table = [Known { cost: Cost::Unknown, twin: None, is_fast: false }; 256];
    for (cost, names) in COSTS {
        for name in names.split_whitespace() {
            let is_fast = cost == Cost::Light && find(name.as_bytes()).is_some_and(|row| row.has(Flag::Fast));
            table[number(name)] = Known { cost, twin: None, is_fast };
        }
    }
    TWINS.iter().for_each(|(name, twin)| table[number(name)].twin = find(twin.as_bytes()));
    table
});

#[inline]
fn cost_of(number: u16) -> Cost {
    BY_NUMBER.get(usize::from(number)).map_or(Cost::Unknown, |known| known.cost)
}

/// Whether the call of a command, encoded in `bytes`, surely takes microseconds.
#[inline]
pub(crate) fn is_brief(number: u16, bytes: usize) -> bool {
    bytes <= BRIEF_BYTES_MAX && BY_NUMBER.get(usize::from(number)).is_some_and(|known| known.is_fast)
}

/// The number of the reading command that does the same as `number` with these arguments, if there is one.
#[inline]
pub(crate) fn reading_twin(number: u16, args: &[&[u8]]) -> Option<u16> {
    let twin = BY_NUMBER.get(usize::from(number))?.twin?;
    let (number, work) = twin.work?;
    (twin.takes(args.len()) && check(twin.name, work, args).is_ok()).then_some(number)
}

/// Whether a command is light outside of a transaction, whatever its arguments are.
#[inline]
pub(super) fn is_always_light_alone(number: u16) -> bool {
    matches!(cost_of(number), Cost::Light | Cost::Edits | Cost::Gives)
}

/// Whether a call is light outside of a transaction.
#[inline]
pub(super) fn is_light_alone(call: &Call<'_>) -> bool {
    match cost_of(call.number) {
        Cost::Takes => call.args.len() == 1,
        Cost::Trims => !trims(call),
        _ => is_always_light_alone(call.number),
    }
}

pub(super) fn name_of(call: &Call<'_>) -> &'static str {
    by_number(call.number).map_or("", |row| row.name)
}

/// False for an XADD without MAXLEN and MINID.
fn trims(call: &Call<'_>) -> bool {
    name_of(call) != "xadd" || call.args.iter().take(6).any(|arg| is(arg, "MAXLEN") || is(arg, "MINID"))
}

fn magnitude(arg: &[u8]) -> u64 {
    parse_integer(arg).map_or(0, i64::unsigned_abs)
}

/// How many elements a command of [`Cost::Takes`] takes at most.
fn taken(call: &Call<'_>) -> u64 {
    let pairs = call.args.iter().zip(call.args.iter().skip(1));
    let count = pairs.filter(|(word, _)| is(word, "COUNT")).map(|(_, count)| magnitude(count)).max();
    match name_of(call) {
        "lpop" | "rpop" | "spop" | "zpopmin" | "zpopmax" => call.args.iter().nth(1).map_or(1, magnitude),
        "xreadgroup" => entries_max(call),
        "xautoclaim" | "xclaim" => count.unwrap_or(0).max(CLAIMED_MIN),
        _ => count.unwrap_or(0).max(1),
    }
}

/// The offset up to which a command of [`Cost::Extends`] may fill a string, beside its arguments.
fn extent(call: &Call<'_>) -> u64 {
    let mut numbers = call.args.iter().skip(1).map(|arg| match arg {
        [b'#', index @ ..] => magnitude(index).saturating_mul(64),
        offset => magnitude(offset),
    });
    let offset = match name_of(call) {
        "pfadd" => SMALL_BYTES,
        "setrange" => numbers.next().unwrap_or(0),
        _ => numbers.max().unwrap_or(0) / 8,
    };
    offset.min(VALUE_BYTES_MAX as u64)
}

/// The bounds of a call whose keys may have grown by `pending` since `size_of` saw them.
pub(super) fn need_of(call: &Call<'_>, size_of: &dyn Fn(u8, &[u8]) -> Size, pending: u64) -> Need {
    let (count, bytes) = (call.args.len() as u64, call.args.iter().map(|arg| arg.len() as u64).sum::<u64>());
    let written = 2 * bytes + ELEMENT_BYTES * count;
    let own = Need { reply: 128 + 64 * count, memory: written, growth: written, may_be_cut: false };
    let cost = match cost_of(call.number) {
        Cost::Light => return own,
        Cost::Gives if overwrites(call) => return own,
        Cost::Trims if !trims(call) => return own,
        Cost::Swaps => return Need { growth: u64::MAX, ..own },
        Cost::Unknown => return Need { reply: u64::MAX, memory: u64::MAX, growth: u64::MAX, ..own },
        cost => cost,
    };
    let [mut heads, mut applied, mut all, mut elements] = [Saturating(0_u64); 4];
    call.for_each_key(|db, key| {
        let size = size_of(db, key);
        let grown = size.all.saturating_add(pending);
        heads += size.head;
        applied += size.all;
        all += grown;
        elements += grown.min(ELEMENT_BYTES_MAX as u64);
    });
    let times = |bytes: Saturating<u64>, factor: u64| bytes * Saturating(factor);
    // An empty element takes a byte and has a reply of six.
    let shown = times(all, 8) + Saturating(SMALL_BYTES + bytes);
    let none = Saturating(0);
    let (reply, memory, growth) = match cost {
        Cost::Extends => (none, heads.max(Saturating(extent(call))), Saturating(extent(call)) - applied),
        Cost::Gives => (times(elements, if name_of(call) == "hmget" { count } else { 1 }), heads, none),
        Cost::Shifts => (elements, elements, elements),
        Cost::Takes => {
            let (taken, is_stream) = (taken(call), name_of(call).starts_with('x'));
            let memory = times(all, 4).min(times(Saturating(taken), ELEMENT_BYTES));
            let one = elements + Saturating(bytes);
            (
                if taken == 1 && !is_stream { one } else { shown },
                memory,
                if is_stream { memory } else { none },
            )
        }
        Cost::Shows => (shown, times(all, 2), none),
        Cost::Trims => (none, if all.0 == u64::MAX { all } else { all / Saturating(4) }, none),
        Cost::Removes => (none, times(all, if name_of(call) == "lrem" { 8 } else { 2 }), none),
        Cost::Stores => (none, times(all, 10), times(all, 3) + Saturating(SMALL_BYTES)),
        Cost::Renames => (none, heads, applied),
        Cost::Edits | Cost::Light | Cost::Swaps | Cost::Unknown => (none, heads, none),
    };
    let own = if matches!(cost, Cost::Shows) { Need { growth: 0, ..own } } else { own };
    // The streams of one call share the bound.
    let may_be_cut = reads_backlog(call) && times(reply, count).0 > Limits::RELEASED.backlog_bytes() as u64;
    own.plus(Need { reply: reply.0, memory: memory.0, growth: growth.0, may_be_cut })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new command is decided each time until it gets a cost, or a place in this list.
    #[test]
    fn few_commands_need_a_rehearsal_whatever_their_keys_hold() {
        let rows = (0..256).filter(|number| cost_of(*number) == Cost::Unknown).filter_map(by_number);
        let names: Vec<_> =
            rows.filter(|row| !row.is_led && !row.name.starts_with("trial-")).map(|row| row.name).collect();
        let expected = "lcs keys randomkey scan hrandfield srandmember zrandmember xpending xinfo sort sort_ro dump \
                        restore restore-asking migrate pfdebug georadius georadiusbymember";
        assert_eq!(names.join(" "), expected);
    }

    #[test]
    fn only_short_calls_on_single_elements_are_brief() {
        let is_brief = |name: &str, bytes| is_brief(find(name.as_bytes()).unwrap().work.unwrap().0, bytes);
        assert!(["hset", "zadd", "sadd", "lpush", "zscore"].iter().all(|name| is_brief(name, 100)));
        let long = ["linsert", "bitcount", "sintercard", "lpop", "hmget", "xadd", "flushall", "pfcount"];
        assert!(!long.iter().any(|name| is_brief(name, 100)) && !is_brief("hset", 2000));
    }
}
