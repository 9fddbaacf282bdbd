//! The table of all commands, and its indexes by name and by number, which the compiler builds.
//!
//! This is the only file outside `commands/` that imports the commands. The layers reach them through the traits that
//! it implements for [`Registry`].

use crate::commands::FILES;
pub use crate::commands::{client::clients_ask, docs::help};
use crate::entry::command::DIALECT_BITS;
use crate::exec::operation::{Operation, Operations};
use crate::front::table::{Row, Rows};
use crate::spec::{Registry, Spec, Specs};

const LEN: usize = {
    let (mut len, mut file) = (0, 0);
    while file < FILES.len() {
        len += FILES[file].len();
        file += 1;
    }
    len
};

/// All commands, file by file.
static COMMANDS: [Row; LEN] = {
    let mut rows = [FILES[0][0]; LEN];
    let (mut at, mut file) = (0, 0);
    while file < FILES.len() {
        let mut row = 0;
        while row < FILES[file].len() {
            rows[at] = FILES[file][row];
            at += 1;
            row += 1;
        }
        file += 1;
    }
    rows
};

impl Rows for Registry {
    fn rows() -> &'static [Row] {
        &COMMANDS
    }

    fn row(name: &[u8]) -> Option<&'static Row> {
        // A slot of the index has few names; most have one or none.
        let mut at = INDEX[hash(name)];
        while at != NO_COMMAND {
            let row = &COMMANDS[usize::from(at)];
            if row.name.len() == name.len()
                && row.name.bytes().zip(name).all(|(own, byte)| own == byte.to_ascii_lowercase())
            {
                return Some(row);
            }
            at = NEXT[usize::from(at)];
        }
        None
    }
}

/// The command that has this number in logs.
#[inline]
pub fn by_number(number: u16) -> Option<&'static Row> {
    let at = *NUMBERS.get(usize::from(number & !DIALECT_BITS))?;
    (at != NO_COMMAND).then(|| &COMMANDS[usize::from(at)])
}

impl Operations for Registry {
    #[inline]
    fn operation(number: u16) -> Option<&'static Operation> {
        Some(by_number(number)?)
    }

    fn operation_named(args: &[&[u8]]) -> Option<(&'static Operation, &'static Spec)> {
        Registry::row(args[0]).map(|row| (&row.operation, &row.called(args).spec))
    }
}

impl Specs for Registry {
    #[inline]
    fn spec(number: u16) -> Option<&'static Spec> {
        Some(by_number(number)?)
    }

    #[inline]
    fn called(number: u16, args: &[&[u8]]) -> Option<&'static Spec> {
        Some(by_number(number)?.called(args))
    }

    fn named(args: &[&[u8]]) -> Option<&'static Spec> {
        Some(Registry::row(args.first()?)?.called(args))
    }
}

const INDEX_LEN: usize = 2048;
const NO_COMMAND: u16 = u16::MAX;
/// Above the highest number of a command in logs.
const NUMBERS_LEN: usize = 256;

/// From a name's length and some of its letters in any case: enough to keep most names apart.
const fn hash(name: &[u8]) -> usize {
    if name.is_empty() {
        return 0;
    }
    let [first, middle, last] = [name[0] | 0x20, name[name.len() / 2] | 0x20, name[name.len() - 1] | 0x20];
    ((name.len() & 0xff) * 7 + first as usize * 331 + middle as usize * 53 + last as usize * 5) % INDEX_LEN
}

/// The first command of each hash, and for each command the next one of the same hash.
const TABLES: ([u16; INDEX_LEN], [u16; LEN]) = {
    let mut first = [NO_COMMAND; INDEX_LEN];
    let mut next = [NO_COMMAND; LEN];
    let mut at = 0_u16;
    while (at as usize) < LEN {
        let name = COMMANDS[at as usize].operation.spec.name.as_bytes();
        let slot = hash(name);
        next[at as usize] = first[slot];
        first[slot] = at;
        at += 1;
    }
    (first, next)
};
static INDEX: [u16; INDEX_LEN] = TABLES.0;
static NEXT: [u16; LEN] = TABLES.1;

/// By number in logs: the command's place.
static NUMBERS: [u16; NUMBERS_LEN] = {
    let mut numbers = [NO_COMMAND; NUMBERS_LEN];
    let mut at = 0_u16;
    while (at as usize) < LEN {
        if let Some((number, _)) = COMMANDS[at as usize].operation.work {
            assert!(numbers[number as usize] == NO_COMMAND, "two commands have one number");
            numbers[number as usize] = at;
        }
        at += 1;
    }
    numbers
};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::front::table::{ReplyClass, find};

    #[test]
    fn every_command_is_found_in_any_case_and_nothing_else() {
        for row in &COMMANDS {
            assert_eq!(find(row.name.as_bytes()).map(|found| found.name), Some(row.name));
            assert_eq!(
                find(row.name.to_ascii_uppercase().as_bytes()).map(|found| found.name),
                Some(row.name)
            );
            assert_eq!(COMMANDS.iter().filter(|other| other.name == row.name).count(), 1, "{}", row.name);
            assert!(find(format!("{}x", row.name).as_bytes()).is_none_or(|other| other.name != row.name));
            for sub in row.subcommands {
                assert_eq!(sub.full_name, format!("{}|{}", row.name, sub.name));
                assert!(row.subcommand(sub.name.to_uppercase().as_bytes()).is_some());
            }
        }
        for unknown in [&b""[..], b"a", b"nosuch", b"gat", b"\xff\xff\xff", b"a-name-longer-than-any-other"] {
            assert!(find(unknown).is_none());
        }
    }

    #[test]
    fn chains_of_the_index_are_short() {
        let next = |&at: &u16| Some(NEXT[usize::from(at)]).filter(|&at| at != NO_COMMAND);
        let firsts = INDEX.iter().filter(|&&at| at != NO_COMMAND);
        let longest = firsts.map(|&first| std::iter::successors(Some(first), next).count()).max();
        assert!(longest <= Some(4), "{longest:?}");
    }

    /// A connection takes these commands beyond its bound on the memory of replies.
    #[test]
    fn only_commands_that_answer_no_value_have_a_short_reply() {
        let class = |line: &str| ReplyClass::of(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        let mut short: Vec<_> =
            COMMANDS.iter().map(|row| row.name).filter(|name| class(name) == ReplyClass::Short).collect();
        short.sort_unstable();
        let expected = "\
append decr decrby del delex delifeq expire expireat geoadd hdel hincrby hmset hset hsetex hsetnx incr incrby incrbyfloat \
lpush lrem ltrim mset msetex msetnx multi persist pexpire pexpireat pfadd psetex publish restore rpush sadd \
select set setbit setex setnx setrange spublish srem unlink xack xadd xdel zadd zincrby zrem";
        assert_eq!(short.join(" "), expected);
        assert_eq!(["GET k", "hgetall k"].map(class), [ReplyClass::Read; 2]);
        assert_eq!(["set k v GET", "eval_ro s 0", "lpop k", "nosuch"].map(class), [ReplyClass::Other; 4]);
    }

    /// What stands in logs keeps its meaning for ever: this list only grows.
    #[test]
    fn numbers_of_commands_are_pinned() {
        let named = (0..).zip(&NUMBERS).filter(|(_, at)| **at != NO_COMMAND);
        let named: Vec<String> = named
            .filter(|(_, at)| !COMMANDS[usize::from(**at)].name.starts_with("trial-"))
            .map(|(number, at): (u16, _)| format!("{number} {}", COMMANDS[usize::from(*at)].name))
            .collect();
        assert_eq!(named.join(", "), PINNED);
    }

    const PINNED: &str = "\
1 append, 2 decr, 3 decrby, 4 get, 5 getdel, 6 getex, 7 getrange, 8 getset, 9 incr, 10 incrby, 11 incrbyfloat, 12 lcs, \
13 mget, 14 mset, 15 msetnx, 16 psetex, 17 set, 18 setex, 19 setnx, 20 setrange, 21 strlen, 22 substr, 23 bitcount, \
24 bitfield, 25 bitfield_ro, 26 bitop, 27 bitpos, 28 getbit, 29 setbit, 30 copy, 31 del, 32 exists, 33 expire, \
34 expireat, 35 expiretime, 36 keys, 37 move, 38 persist, 39 pexpire, 40 pexpireat, 41 pexpiretime, 42 pttl, \
43 randomkey, 44 rename, 45 renamenx, 46 scan, 47 touch, 48 ttl, 49 type, 50 unlink, 51 dbsize, 52 flushall, \
53 flushdb, 54 swapdb, 55 object, 56 memory, 57 eval, 58 evalsha, 59 eval_ro, 60 evalsha_ro, 61 script, 62 publish, \
63 spublish, 64 hdel, 65 hexists, 66 hget, 67 hgetall, 68 hincrby, 69 hincrbyfloat, 70 hkeys, 71 hlen, 72 hmget, \
73 hmset, 74 hrandfield, 75 hscan, 76 hset, 77 hsetnx, 78 hstrlen, 79 hvals, 80 blmove, 81 blmpop, 82 blpop, 83 brpop, \
84 brpoplpush, 85 lindex, 86 linsert, 87 llen, 88 lmove, 89 lmpop, 90 lpop, 91 lpos, 92 lpush, 93 lpushx, 94 lrange, \
95 lrem, 96 lset, 97 ltrim, 98 rpop, 99 rpoplpush, 100 rpush, 101 rpushx, 102 sadd, 103 scard, 104 sdiff, \
105 sdiffstore, 106 sinter, 107 sintercard, 108 sinterstore, 109 sismember, 110 smembers, 111 smismember, 112 smove, \
113 spop, 114 srandmember, 115 srem, 116 sscan, 117 sunion, 118 sunionstore, 119 bzmpop, 120 bzpopmax, 121 bzpopmin, \
122 zadd, 123 zcard, 124 zincrby, 125 zmpop, 126 zmscore, 127 zpopmax, 128 zpopmin, 129 zrandmember, 130 zrank, \
131 zrem, 132 zrevrank, 133 zscan, 134 zscore, 135 zcount, 136 zlexcount, 137 zrange, 138 zrangebylex, \
139 zrangebyscore, 140 zrangestore, 141 zremrangebylex, 142 zremrangebyrank, 143 zremrangebyscore, 144 zrevrange, \
145 zrevrangebylex, 146 zrevrangebyscore, 147 zdiff, 148 zdiffstore, 149 zinter, 150 zintercard, 151 zinterstore, \
152 zunion, 153 zunionstore, 154 xadd, 155 xdel, 156 xlen, 157 xrange, 158 xrevrange, 159 xsetid, 160 xtrim, \
161 xread, 162 xreadgroup, 163 xgroup, 164 xack, 165 xautoclaim, 166 xclaim, 167 xpending, 168 xinfo, 169 sort, \
170 sort_ro, 171 hexpire, 172 hexpireat, 173 hpexpire, 174 hpexpireat, 175 httl, 176 hpttl, 177 hexpiretime, \
178 hpexpiretime, 179 hpersist, 180 hgetex, 181 hsetex, 182 hgetdel, 183 delex, 184 delifeq, 185 digest, 186 msetex, \
187 xdelex, 188 xackdel, 189 clusterscan, 200 fcall, 201 fcall_ro, 202 function, 203 dump, 204 restore, 205 restore-asking, \
206 migrate, 207 ringraft-replay, 208 pfadd, 209 pfcount, 210 pfmerge, 211 pfdebug, 212 geoadd, 213 geodist, 214 geohash, \
215 geopos, 216 georadius, 217 georadius_ro, 218 georadiusbymember, 219 georadiusbymember_ro, 220 geosearch, \
221 geosearchstore";
}
