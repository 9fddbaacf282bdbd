//! Requests over several groups whose replies can be judged alone, because all of them keep a sum or a shape.

use fastrand::Rng;
use testkit::client::Value;

/// Whether the last reply of some commands is right.
pub(super) type Judge = fn(&Value) -> bool;

/// The accounts, whose sum is 0.
pub const ACCOUNTS: [&str; 5] = ["account0", "account1", "account2", "account3", "account4"];

/// About the bytes of a list that `fill` makes.
pub const FILLED_BYTES: usize = 12_000;

/// Defines `fill`, which makes a list with parts, and `whole`, which reads all of one.
const LISTS: &str = "local function fill(key) for n = 1, 30 do redis.call('rpush', key, n .. string.rep('x', 400)) end end \
    local function whole(key) return #table.concat(redis.call('lrange', key, 0, -1)) == 12051 end ";

/// One of the boxes holds such a list, and the key `box` names that one.
const MOVE_BOX: &str = "local at = redis.call('get', 'box') \
    if not at then fill(ARGV[1]) elseif ARGV[2] == 'rename' then redis.call('rename', at, ARGV[1]) \
    elseif at ~= ARGV[1] then redis.call('copy', at, ARGV[1]) redis.call('del', at) end \
    redis.call('set', 'box', ARGV[1]) return 1";
const CHECK_BOX: &str = "local at = redis.call('get', 'box') \
    return not at or whole(at) and redis.call('exists', 'box0', 'box1', 'box2', 'box3') == 1";

/// A list that is always about to expire is whole while it is there.
const PROLONG: &str = "if redis.call('exists', 'lease') == 0 then fill('lease') end \
    redis.call('pexpire', 'lease', ARGV[1]) redis.call('incr', 'leases') return whole('lease')";

/// Two jobs go round the queues.
const COUNT_JOBS: &str = "if redis.call('setnx', 'jobs', 2) == 1 then redis.call('rpush', 'queue0', 'a', 'b') end \
    return redis.call('llen', 'queue0') + redis.call('llen', 'queue1') + redis.call('llen', 'queue2') == 2";

/// Whether the reply to an MGET of the accounts has their sum.
pub fn is_balanced(reply: &Value) -> bool {
    let balance = |one: &Value| one.text().map_or(Some(0), |text| text.parse::<i64>().ok());
    reply.items().and_then(|all| all.iter().map(balance).sum()) == Some(0)
}

/// Draws some commands, with the judge of the last reply.
pub(super) fn draw(random: &mut Rng) -> (Vec<Vec<String>>, Judge) {
    let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let lines = |text: &str, judge: Judge| (text.split("; ").map(words).collect(), judge);
    let script = |text: &str, rest: &str| -> (_, Judge) {
        (vec![[vec!["EVAL".to_owned(), [LISTS, text].concat()], words(rest)].concat()], |reply| {
            *reply == Value::Integer(1)
        })
    };
    let (one, other, amount) = (random.usize(..60), random.usize(..60), random.u16(1..400));
    let (from, to, db) = (ACCOUNTS[one % 5], ACCOUNTS[other % 5], 1 + one % 2);
    match random.u8(..24) {
        0..6 => lines(&format!("MULTI; DECRBY {from} {amount}; INCRBY {to} {amount}; EXEC"), |_| true),
        6..9 => lines(&format!("MGET {}", ACCOUNTS.join(" ")), is_balanced),
        9 => script(MOVE_BOX, &format!("1 box box{} {}", one % 4, ["rename", "copy"][other % 2])),
        10 => script(CHECK_BOX, "0"),
        11..14 => script(PROLONG, &format!("2 lease leases {amount}")),
        14 => lines("EXISTS lease", |_| true),
        15 => script(COUNT_JOBS, "0"),
        16..18 => lines(&format!("BLMOVE queue{} queue{} LEFT RIGHT 0.05", one % 3, other % 3), |_| true),
        18 => lines(&format!("RINGRAFT IN {db} MSET a {amount} b {amount} c {amount} d {amount}"), |_| true),
        19 => lines(
            &format!("RINGRAFT IN {db} {}", ["FLUSHDB", "DEL a b c d", "SWAPDB 1 2"][other % 3]),
            |_| true,
        ),
        20 => lines(&format!("RINGRAFT IN {db} KEYS *"), |keys| {
            keys.items().is_some_and(|keys| keys.len() % 4 == 0)
        }),
        21 => script(
            "redis.call('select', ARGV[1]) return #redis.call('keys', '*') % 4 == 0",
            &format!("0 {db}"),
        ),
        _ => lines(&format!("RINGRAFT IN {db} MGET a b c d"), |all| {
            all.items().is_some_and(|all| all.iter().all(|one| *one == all[0]))
        }),
    }
}
