//! The table of commands: what each is called, what COMMAND tells about it, and its functions.
//!
//! Names, arities, flags, key positions, categories and tips are those of Redis 7.0.15, so that clients that read COMMAND treat
//! these commands as they treat Redis's. A test compares them with a Redis server.

mod flags;
mod keys;

pub use flags::{Flag, Flags};
pub use keys::{Keys, Movable, Places};

use net::level::{Feature, Level};

use crate::base::errors::Stop;
use crate::command::{Call, Command};
use crate::commands::FILES;
use crate::data::keyspace::Keyspace;
use crate::plan::{Ask, Plan};
use crate::view::ClusterView;
use crate::waiting::Blocks;
use crate::work::Job;

/// What a node does with a command of its client.
pub type Front = for<'a, 's> fn(Ask<'a, 's>) -> Plan<'a>;

/// What a group does with it: alike on every replica.
pub type Work = for<'j> fn(&mut Job<'j>) -> Result<(), Stop>;

fn on_leader(job: &mut Job<'_>) -> Result<(), Stop> {
    job.read()?;
    Err("ERR only the leader of the group carries this out".into())
}

/// The command in the form of the first release, which is the shortest. `None`: that release does not know it with these arguments.
pub type Plain = for<'a> fn(&'a [&'a [u8]]) -> Option<Command<'a>>;

/// The reply of a write, if it surely leaves the keys as they are. It depends on nothing but the keys.
pub type NoOp = for<'a> fn(&dyn Keyspace, &Call<'a>) -> Option<&'static [u8]>;

/// A command or subcommand.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// The name, or the subcommand's part of it, in lower case.
    pub name: &'static str,
    /// `client|id` for the subcommand `id` of `client`.
    pub full_name: &'static str,
    /// The number of arguments, the name included. A negative number is a minimum.
    pub arity: i8,
    /// Its flags.
    pub flags: Flags,
    /// Where its keys are.
    pub keys: Keys,
    /// What it does to its keys, parted by spaces.
    pub key_flags: &'static str,
    /// Categories of access rights beyond those that follow from the flags, parted by spaces.
    pub categories: &'static str,
    /// Hints to clients, parted by spaces.
    pub tips: &'static str,
    /// Redis's group of commands.
    pub group: &'static str,
    /// Redis's version that had it first.
    pub since: &'static str,
    /// What it does, for people.
    pub summary: &'static str,
    /// Its subcommands.
    pub subcommands: &'static [Row],
    /// What a node does with it.
    pub front: Front,
    /// What a group does with it, and its number in logs.
    pub work: Option<(u16, Work)>,
    /// Its form that the first release knows.
    pub plain: Option<Plain>,
    /// Only its group's leader can carry it out.
    pub is_led: bool,
    /// What it waits for, if it can block.
    pub blocks: Option<Blocks>,
    /// Tells the cases in which it changes nothing. A leader answers those as reads, so polling an empty queue costs no flush.
    pub no_op: Option<NoOp>,
    /// Its second argument is a field or member that it looks up. A replica fetches that ahead.
    pub looks_up_field: bool,
    /// The feature level that it needs. Beyond that, any [call](crate::Call) needs [`CALLS`](crate::CALLS).
    pub level: Level,
}

impl Row {
    /// A command that a node carries out by `front`.
    pub const fn new(name: &'static str, arity: i8, front: Front) -> Row {
        Row {
            name,
            full_name: name,
            arity,
            flags: Flags::NONE,
            keys: Keys::NONE,
            key_flags: "",
            categories: "",
            tips: "",
            group: "",
            since: "",
            summary: "",
            subcommands: &[],
            front,
            work: None,
            plain: None,
            is_led: false,
            blocks: None,
            no_op: None,
            looks_up_field: false,
            level: Level::FIRST,
        }
    }

    /// A subcommand, with its full name.
    pub const fn sub(name: &'static str, full_name: &'static str, arity: i8, front: Front) -> Row {
        Row { full_name, ..Row::new(name, arity, front) }
    }

    /// With these flags, separated by spaces and in Redis's order.
    pub const fn flags(self, flags: &'static str) -> Row {
        Row { flags: Flags::of(flags), ..self }
    }

    /// With keys, and what it does to them.
    pub const fn keys(self, keys: Keys, key_flags: &'static str) -> Row {
        Row { keys, key_flags, ..self }
    }

    /// With these categories and tips.
    pub const fn hints(self, categories: &'static str, tips: &'static str) -> Row {
        Row { categories, tips, ..self }
    }

    /// With its documentation.
    pub const fn about(self, group: &'static str, since: &'static str, summary: &'static str) -> Row {
        Row { group, since, summary, ..self }
    }

    /// With what a group does, by this number.
    pub const fn work(self, number: u16, work: Work) -> Row {
        Row { work: Some((number, work)), ..self }
    }

    /// With a number, of a command that its group's leader [carries out](crate::Decider).
    pub const fn on_leader(self, number: u16) -> Row {
        Row { work: Some((number, on_leader)), is_led: true, ..self }
    }

    /// With the form that the first release knows.
    pub const fn plain(self, plain: Plain) -> Row {
        Row { plain: Some(plain), ..self }
    }

    /// With what it waits for. Its work answers a null where it would block.
    pub const fn blocks(self, blocks: Blocks) -> Row {
        Row { blocks: Some(blocks), ..self }
    }

    /// With the test for the cases in which it changes nothing.
    pub const fn no_op(self, no_op: NoOp) -> Row {
        Row { no_op: Some(no_op), ..self }
    }

    /// With a field or member as its second argument.
    pub const fn on_field(self) -> Row {
        Row { looks_up_field: true, ..self }
    }

    /// With the feature level of the release that brings it.
    pub const fn level(self, level: u16) -> Row {
        Row { level: Level(level), ..self }
    }

    /// Whether a cluster at `level` takes it: from a client, in a transaction or from a script.
    ///
    /// # Errors
    /// The words of the refusal.
    #[inline]
    pub fn allowed_at(&self, level: Level) -> Result<(), String> {
        let feature = Feature { what: "this command", needs: self.level };
        feature.allowed_at(level).map_err(|too_low| format!("LEVEL {too_low}"))
    }

    /// With its keys at other places.
    pub const fn on(self, keys: Keys) -> Row {
        Row { keys, ..self }
    }

    /// In this group of the documentation, and these categories.
    pub const fn family(self, group: &'static str, categories: &'static str) -> Row {
        Row { group, categories, ..self }
    }

    /// With these tips.
    pub const fn tips(self, tips: &'static str) -> Row {
        Row { tips, ..self }
    }

    /// With the version that had it first and its summary, in the group that it has.
    pub const fn since(self, since: &'static str, summary: &'static str) -> Row {
        Row { since, summary, ..self }
    }

    /// The subcommand that these arguments name, or else itself.
    pub fn called(&'static self, args: &[&[u8]]) -> &'static Row {
        args.get(1).and_then(|name| self.subcommand(name)).unwrap_or(self)
    }

    /// With these subcommands.
    pub const fn with(self, subcommands: &'static [Row]) -> Row {
        Row { subcommands, ..self }
    }

    /// Whether it takes `count` arguments, its name included.
    pub fn takes(&self, count: usize) -> bool {
        let arity = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { count >= arity } else { count == arity }
    }

    /// Whether it may write.
    pub fn writes(&self) -> bool {
        self.has(Flag::Write)
    }

    /// Whether it has a flag.
    #[inline]
    pub fn has(&self, flag: Flag) -> bool {
        self.flags.has(flag)
    }

    /// All its categories, each with its `@`, in Redis's order.
    pub fn all_categories(&self) -> impl Iterator<Item = &'static str> {
        CATEGORIES.split(' ').filter(|category| self.is_in(category))
    }

    /// Whether it is in a category, which is named with its `@`.
    pub fn is_in(&self, category: &str) -> bool {
        let follows = match category {
            // Scripts that change nothing read nothing either, as far as rights go.
            "@read" => self.has(Flag::ReadOnly) && !self.has(Flag::NoMandatoryKeys),
            "@dangerous" => self.has(Flag::Admin),
            "@slow" => !self.has(Flag::Fast),
            flag => self.flags.words().any(|word| word == &flag[1..]),
        };
        follows || has_word(self.categories, category)
    }

    /// The subcommand of a name in any case.
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static Row> {
        self.subcommands.iter().find(|sub| sub.name.as_bytes().eq_ignore_ascii_case(name))
    }
}

fn has_word(words: &str, word: &str) -> bool {
    words.as_bytes().split(|byte| *byte == b' ').any(|has| has == word.as_bytes())
}

/// The categories of access rights.
pub const CATEGORIES: &str = "@keyspace @read @write @set @sortedset @list @hash @string @bitmap @hyperloglog @geo @stream @pubsub \
@admin @fast @slow @blocking @dangerous @connection @transaction @scripting";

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

/// All commands: those of the table, and those that the server brings.
pub fn all(view: &dyn ClusterView) -> impl Iterator<Item = &'static Row> + Clone {
    COMMANDS.iter().chain(view.own_commands())
}

/// The command of a name in any case.
pub fn find(name: &[u8]) -> Option<&'static Row> {
    let mut lower = [0; NAME_BYTES_MAX];
    let lower = lower.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    // A slot of the index has few names; most have one or none.
    let mut at = INDEX[hash(lower)];
    while at != NO_COMMAND {
        let row = &COMMANDS[usize::from(at)];
        if row.name.as_bytes() == lower {
            return Some(row);
        }
        at = NEXT[usize::from(at)];
    }
    None
}

/// The same, or one that the server brings.
#[inline]
pub fn find_in(view: &dyn ClusterView, name: &[u8]) -> Option<&'static Row> {
    find(name).or_else(|| view.own_commands().iter().find(|row| crate::base::args::is(name, row.name)))
}

/// The command that has this number in logs.
pub fn by_number(number: u16) -> Option<&'static Row> {
    let at = *NUMBERS.get(usize::from(number))?;
    (at != NO_COMMAND).then(|| &COMMANDS[usize::from(at)])
}

const NAME_BYTES_MAX: usize = 24;
const INDEX_LEN: usize = 2048;
const NO_COMMAND: u16 = u16::MAX;
/// Above the highest number of a command in logs.
const NUMBERS_LEN: usize = 256;

/// From a name's length and some of its letters: enough to keep most names apart.
const fn hash(name: &[u8]) -> usize {
    if name.is_empty() {
        return 0;
    }
    let middle = name[name.len() / 2] as usize;
    (name.len() * 7 + name[0] as usize * 331 + middle * 53 + name[name.len() - 1] as usize * 5) % INDEX_LEN
}

/// The first command of each hash, and for each command the next one of the same hash.
const TABLES: ([u16; INDEX_LEN], [u16; LEN]) = {
    let mut first = [NO_COMMAND; INDEX_LEN];
    let mut next = [NO_COMMAND; LEN];
    let mut at = 0_u16;
    while (at as usize) < LEN {
        let name = COMMANDS[at as usize].name.as_bytes();
        assert!(name.len() <= NAME_BYTES_MAX);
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
        if let Some((number, _)) = COMMANDS[at as usize].work {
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
170 sort_ro, 200 fcall, 201 fcall_ro, 202 function, 203 dump, 204 restore, 205 restore-asking, 206 migrate, \
207 ringraft-replay, 208 pfadd, 209 pfcount, 210 pfmerge, 211 pfdebug, 212 geoadd, 213 geodist, 214 geohash, \
215 geopos, 216 georadius, 217 georadius_ro, 218 georadiusbymember, 219 georadiusbymember_ro, 220 geosearch, \
221 geosearchstore";
}
