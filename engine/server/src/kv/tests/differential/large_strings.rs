//! Random commands on strings that stand in parts: alone, in transactions and from Lua.

use fastrand::Rng;
use redis::Redirect;

use super::{FakeCluster, Redis, show};

/// K is a key, O an offset, B one in bits, R an end of a range, and V a value. A bar parts choices.
const LINES: &str = "setrange K O V;setrange K O V;append K V;setbit K B 0|1;setbit K B 1;set K V;set K V get;getbit K B;get K;\
getrange K R R;strlen K;getdel K;getex K persist;mget K K;bitcount K;bitcount K R R byte|bit;bitpos K 0|1;bitpos K 0|1 R;\
bitpos K 0|1 R R byte|bit;bitop not K K;bitop and|or|xor|diff|diff1|andor|one K K K K;bitfield K incrby i64|u5 B -3 get i17 B;\
copy K K replace;rename K K;digest K;delex K ifeq|ifne V;type K;incr K;incrbyfloat K 1;pfcount K;llen K;expireat K 4000000000;expiretime K";

fn word(pattern: &str, random: &mut Rng) -> Vec<u8> {
    let offset = (4096 * random.i64(0..40) + random.i64(-9..9)).abs();
    match pattern {
        "K" => vec![random.u8(b'a'..b'e')],
        "O" => offset.to_string().into(),
        "B" => (8 * offset + random.i64(0..8)).to_string().into(),
        "R" => [offset, -offset, 8 * offset + 3][random.usize(..3)].to_string().into(),
        "V" => {
            let unit: &[u8] = [&b"\0"[..], b"\xff", b"text\0\0\0\0\0\0\0\0\0\0\0\0\0"][random.usize(..3)];
            unit.iter().copied().cycle().take([1, 20, 9000, 70_000][random.usize(..4)]).collect()
        }
        choices => random.choice(choices.split('|').collect::<Vec<_>>()).unwrap().into(),
    }
}

#[test]
fn large_strings_answer_as_redis_8_does() {
    const CALLS_ALL: &[u8] = b"local all, at = {}, 1 while ARGV[at] do \
        all[#all + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at])) at = at + ARGV[at] + 1 end return all";
    let Some(mut redis) = Redis::start(3) else { return };
    let (mut ours, random) = (FakeCluster::new(1, Redirect::Proxy).at_level(3), &mut Rng::with_seed(1));
    let lines: Vec<&str> = LINES.split(';').collect();
    for step in 0..testkit::needs::size(300, 1500) {
        let mut commands: Vec<Vec<Vec<u8>>> = (0..3)
            .map(|_| {
                lines[random.usize(..lines.len())].split(' ').map(|pattern| word(pattern, random)).collect()
            })
            .collect();
        if step % 3 == 1 {
            commands = [vec![vec![b"multi".into()]], commands, vec![vec![b"exec".into()]]].concat();
        } else if step % 3 == 2 {
            let counted =
                commands.into_iter().flat_map(|words| [vec![words.len().to_string().into()], words].concat());
            commands = vec![[b"eval", CALLS_ALL, b"0"].map(Vec::from).into_iter().chain(counted).collect()];
        }
        let mut sent = String::new();
        for command in commands {
            let args: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
            let (theirs, answer) = (redis.run(&args), ours.run(&args));
            sent += &show(&args);
            assert!(theirs == answer, "step {step}: {sent}\n{}", show(&[&theirs, &answer]));
        }
    }
}
