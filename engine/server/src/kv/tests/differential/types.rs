//! Random commands on collections, small and large.

use std::collections::BTreeMap;

use fastrand::Rng;
use node::compat::{Applied, Decided, StateMachine};
use raft::EntryId;
use redis::{Plan, plan};

use super::{FakeCluster, Redirect, Redis, parsed, show, sorted};

/// A capital letter is a random argument, `a|b` a choice, `_` a blank within one, and `x*` many of `x`.
const SHAPES: &str = "hset H W W; hset H W_N*; hsetnx H W W; hget H W; hmget H W W; hdel H W W; hincrby H W N; hlen H; hgetall H; \
hkeys H; hvals H; hstrlen H W; hexists H W; lpush|rpush L W*; lpush|rpushx L W; lpop|rpop L; lpop|rpop L P; lrange L N N; \
lindex L N; lset L N W; linsert L before|after W W; lrem L N W; ltrim L P N; lpos L W rank N count P; llen L; rpoplpush L L; \
lmove L L left|right left|right; lmpop 2 L L left|right count P; sadd S W*; sadd|srem S W W; smembers S; smismember S W W; \
sinter|sunion|sdiff S S; sinterstore|sunionstore|sdiffstore S S S; sintercard 2 S S limit P; smove S S W; scard S; zadd Z F_W*; \
zadd Z nx|xx|gt|lt ch|incr F W; zincrby Z F W; zrem Z W W; zscore|zrank|zrevrank Z W; zrange|zrevrange Z N N withscores; \
zrangebyscore|zrevrangebyscore Z B B limit P N; zcount|zremrangebyscore Z B B; zremrangebyrank Z N N; zpopmin|zpopmax Z P; \
zpopmin Z; zmpop 2 Z Z min|max count P; zrangestore Z Z B B byscore; zunion|zinter|zdiff 2 Z Z|S withscores; \
zunionstore|zinterstore Z 2 Z Z|S weights 2 1 aggregate sum|min|max; zadd lex 0_W*; zrangebylex|zlexcount|zremrangebylex lex M M; \
sort L|S|Z alpha asc|desc limit P N; xadd X T W W; xadd X T W W; xadd X T W W; xadd X T W W; xadd X maxlen 90 T W W; xdel X I I; \
xrange|xrevrange X I|- I|+ count P; xtrim X minid I; xlen X; xread count P streams x1 x2 I I; xgroup create|setid X G 0|I|$; \
xreadgroup group G G count P streams X >|>|I; xack X G I I I; xpending X G; xclaim X G G 0 I justid|force; \
xautoclaim X G G 0 I count 3; xgroup createconsumer|delconsumer X G G; xinfo groups X; type|strlen|hlen|llen H|L|S|Z|X; \
copy H_H|L_L|Z_Z|X_X replace; rename H_H|L_L|S_S|Z_Z; del H|L|S|Z";

/// What Redis has gained up to 8.4.
const NEWER_SHAPES: &str = "hpexpireat|hexpireat H E fields 2 W W; hpexpireat H E nx|xx|gt|lt fields 3 W W W; \
hpexpiretime|hexpiretime|hpersist|hgetdel H fields 3 W W W; hgetex H pxat_E|persist fields 2 W W; hgetex H fields P W W; \
hsetex H pxat_E|keepttl|fnx|fxx|fxx_pxat_E fields 2 W N W W; hsetex H pxat E fields 40 A; hsetex H fields P W W fnx|keepttl; \
set K V; set K V ifeq_V|ifne_V|ifdeq_D|ifdne_D get|keepttl|pxat_E_pxat_E; delex K ifeq_V|ifne_V|ifdeq_D|ifdne_D|ifeq; \
get|digest|pexpiretime|delex K; msetex 2 K V K V nx|xx|keepttl|get; msetex 1|1|P K V pxat 5000000000000; \
bitop diff|diff1|andor|one K K K|K_K; zrank|zrevrank Z W withscore; zadd fine R V; zincrby sums 0x10|R V; zmscore fine V V; \
xdelex X keepref|delref|acked ids 2 I I; xackdel X G keepref|delref|acked ids 3|3|P I I I; xtrim X minid I acked|delref; \
xadd X delref maxlen 80 T W W; xread streams X X + +; xreadgroup group G G count 2 streams X X > >; \
xgroup setid X G I entriesread N; xsetid X I; geoadd earth F F V; geopos earth V";

fn expand(shape: &str, rng: &mut Rng, step: u32, args: &mut Vec<String>) {
    let chosen = rng.choice(shape.split('|').collect::<Vec<_>>()).unwrap();
    if let Some(one) = chosen.strip_suffix('*') {
        return (0..rng.usize(1..150)).for_each(|_| expand(one, rng, step, args));
    }
    for letter in chosen.split('_') {
        if letter == "A" {
            (0..40).for_each(|_| expand("W_N", rng, step, args));
            continue;
        }
        let word = rng.usize(..400);
        let word = format!("{}{word}", "w".repeat([1, 1, 1, 1, 30, 30, 200][word % 7]));
        args.push(match letter {
            "H" | "L" | "S" | "Z" | "X" | "G" | "K" => format!("{}{}", letter.to_lowercase(), rng.u8(1..3)),
            "W" => word,
            "V" => rng.choice(["a", "bc", "12", ""]).unwrap().to_owned(),
            "D" => {
                rng.choice(["e6c632b61e964e1f", "E6C632B61E964E1F", "2d06800538d394c2"]).unwrap().to_owned()
            }
            "E" => rng
                .choice([1, 50_000_000_000_000 + u64::from(step % 7) * 499, 5_000_000_000_000])
                .unwrap()
                .to_string(),
            "R" => format!("{}e{}", rng.i16(1..100), rng.i8(-12..19)),
            "M" => format!("{}{word}", rng.choice(["[", "("]).unwrap()),
            "N" => (rng.i32(-200..200) / rng.i32(1..30)).to_string(),
            "P" => rng.u8(..12).to_string(),
            "F" => (f64::from(rng.i8(-40..40)) / 4.0).to_string(),
            "B" => format!("{}{}", rng.choice(["", "("]).unwrap(), rng.i8(-10..10)),
            "T" => format!("{}-*", step / 20),
            "I" => (step / 20).saturating_sub(rng.u32(..60)).to_string(),
            word => word.to_owned(),
        });
    }
}

/// The requests that carry a command: alone, in a transaction, or from a script.
fn carried<'a>(args: &[&'a [u8]], rng: &mut Rng) -> Vec<Vec<&'a [u8]>> {
    let script = |text: &'static str| vec![[&[b"EVAL", text.as_bytes(), b"0"], args].concat()];
    match rng.u8(..6) {
        0 => vec![vec![b"MULTI"], args.to_vec(), vec![b"EXEC"]],
        1 => script("return redis.pcall(unpack(ARGV))"),
        2 => script("redis.setresp(3) return redis.pcall(unpack(ARGV))"),
        _ => vec![args.to_vec()],
    }
}

/// The lines of a reply, with its numbers in one form. Redis does not always find the shortest digits.
fn with_numbers(reply: &[u8]) -> Vec<String> {
    let read = |line: &str| line.trim_start_matches(',').parse::<f64>().ok();
    let text = String::from_utf8_lossy(reply);
    let lines = text.lines().filter(|line| !line.starts_with('$'));
    lines.map(|line| read(line).map_or(line.to_owned(), |number| number.to_string())).collect()
}

fn compare_collections(level: u16, groups: u16, shapes: &[&str]) {
    let Some(mut redis) = Redis::start(level) else { return };
    let mut differences = BTreeMap::new();
    for seed in 0..testkit::needs::size(2, 20) {
        let (mut ours, mut rng) = (super::cluster(level, groups), Rng::with_seed(seed));
        let mut both = |args: &[&[u8]]| [redis.run(args), ours.run(args)];
        both(&[b"FLUSHALL"]);
        both(&[b"HELLO", if seed % 2 == 0 { b"2" } else { b"3" }]);
        for step in 0..testkit::needs::size(1500, 20_000) {
            let mut words = Vec::new();
            rng.choice(shapes)
                .unwrap()
                .split(' ')
                .for_each(|shape| expand(shape, &mut rng, step, &mut words));
            let args: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
            let is_unordered =
                ["hgetall", "hkeys", "hvals", "smembers", "sinter", "sunion", "sdiff"].contains(&&*words[0]);
            for request in carried(&args, &mut rng) {
                let [theirs, ours] = both(&request);
                let is_fine = ["sums", "earth"].contains(&&*words[1]);
                if theirs != ours
                    && !(is_fine && with_numbers(&theirs) == with_numbers(&ours))
                    && !(is_unordered && sorted(parsed(&theirs), true) == sorted(parsed(&ours), true))
                {
                    let ([request, args], [theirs, ours]) =
                        ([&request[..1], &args].map(show), [theirs, ours].map(|reply| show(&[&reply])));
                    let words = format!(
                        "seed {seed} step {step}, {request}: {args:.200}\nRedis: {theirs}\nours:  {ours}\n"
                    );
                    differences.entry(args.split(' ').next().map(str::to_owned)).or_insert(words);
                    both(&[b"FLUSHALL"]);
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.into_values().collect::<String>());
}

#[test]
fn collections_answer_as_redis_7_does() {
    compare_collections(2, 1, &SHAPES.split("; ").collect::<Vec<_>>());
}

#[test]
fn collections_answer_as_redis_8_does() {
    compare_collections(3, 1, &SHAPES.split("; ").chain(NEWER_SHAPES.split("; ")).collect::<Vec<_>>());
}

#[test]
fn collections_in_sixteen_groups_answer_as_redis_8_does() {
    compare_collections(3, 16, &SHAPES.split("; ").chain(NEWER_SHAPES.split("; ")).collect::<Vec<_>>());
}

/// A random command on collections, or one of the shapes `more`.
pub(crate) fn draw_command(rng: &mut Rng, step: u32, more: &str) -> Vec<String> {
    let (shapes, mut words) = (
        Vec::from_iter([SHAPES, NEWER_SHAPES, more].into_iter().flat_map(|all| all.split("; "))),
        Vec::new(),
    );
    rng.choice(shapes).unwrap().split(' ').for_each(|shape| expand(shape, rng, step, &mut words));
    words
}

/// A script behind a plain write is decided on that write's rehearsal.
#[test]
fn plain_writes_have_the_replies_of_their_rehearsals() {
    let more = [
        "spop S",
        "spop S P",
        "pexpire H|L|S|Z|G P",
        "set G N px 5",
        "incr|getdel G",
        "append|setnx G P",
        "mset G N",
    ];
    let shapes: Vec<&str> = SHAPES.split("; ").chain(NEWER_SHAPES.split("; ")).chain(more).collect();
    let (mut ours, mut rng, mut compared) = (FakeCluster::new(1, Redirect::Proxy), Rng::with_seed(4), 0);
    for round in 1..400 {
        let mut commands = Vec::new();
        while commands.len() < 20 {
            let shape = if commands.is_empty() { "eval return 0" } else { rng.choice(&shapes).unwrap() };
            let mut words = Vec::new();
            shape.split(' ').for_each(|shape| expand(shape, &mut rng, 20 * round, &mut words));
            let args: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
            if let Plan::One(request) = plan(&mut ours.session, &args, &ours.view, &mut Vec::new()) {
                commands.extend(request.may_write().then(|| request.command.to_vec()));
            }
        }
        let (kv, unix_ms) = (&mut ours.groups[0], u64::from(round));
        for decided in kv.decide(unix_ms, &mut commands.iter().map(Vec::as_slice)) {
            let Decided::Write { mut command, reply, .. } = decided else { continue };
            let mut applied = Vec::new();
            kv.stamp(&mut command, unix_ms);
            assert_eq!(kv.apply(EntryId::default(), &command, &mut applied), Applied::Done);
            assert!(applied == reply, "round {round}: {}", command.escape_ascii());
            compared += 1;
        }
    }
    assert!(compared > 3000, "only {compared} writes were rehearsed");
}
