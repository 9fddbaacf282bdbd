//! The commands that `redis-benchmark` sends, and the data that each of them finds.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{bail, ensure};
use testkit::client::{Client, Value};

use crate::keyspace::{self, KEYS};
use crate::load::{self, Run};

/// The connections of `redis-benchmark` by default.
pub(super) const CONNECTIONS: u64 = 50;
/// The size of its values by default.
pub(super) const VALUE_BYTES: usize = 3;
/// A run of pops ends before its collection is empty, because a pop that finds nothing is no write.
const POPS_MAX: u64 = KEYS * 4 / 5;
/// The elements of one command that fills a server.
const FILL_BATCH: u64 = 1000;
const FILL_TIME: Duration = Duration::from_secs(60);
pub(super) const RATE_LIMITER: &str = "local calls = redis.call('INCR', KEYS[1]) \
    if calls == 1 then redis.call('EXPIRE', KEYS[1], 60) end return calls";

/// The data at the start of a run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Data {
    Empty,
    /// All keys, as strings.
    Strings,
    /// A collection `pool` of [`KEYS`] elements. The command `add` takes each element `words` times, as ZADD wants a score.
    Pool {
        count: &'static str,
        add: &'static str,
        words: usize,
    },
}

/// A command. In its line `#` is a random number, `$value` a value and `$script` a rate limiter.
#[derive(Clone, Copy)]
pub(super) struct Command {
    pub(super) name: &'static str,
    line: &'static str,
    data: Data,
}

const fn write(name: &'static str, line: &'static str) -> Command {
    Command { name, line, data: Data::Empty }
}

pub(super) const SET: Command = write("SET", "SET key:# $value");
pub(super) const GET: Command = Command { name: "GET", line: "GET key:#", data: Data::Strings };
pub(super) const COMMANDS: [Command; 14] = [
    SET,
    GET,
    write("INCR", "INCR counter:#"),
    write("SET EX", "SET key:# $value EX 600"),
    write(
        "MSET of 10",
        "MSET key:# $value key:# $value key:# $value key:# $value key:# $value \
        key:# $value key:# $value key:# $value key:# $value key:# $value",
    ),
    write("LPUSH", "LPUSH list $value"),
    Command { name: "LPOP", line: "LPOP pool", data: LIST },
    write("HSET", "HSET hash element:# $value"),
    write("SADD", "SADD set element:#"),
    Command { name: "SPOP", line: "SPOP pool", data: MEMBERS },
    write("ZADD", "ZADD sorted # element:#"),
    Command { name: "ZPOPMIN", line: "ZPOPMIN pool", data: SCORES },
    write("XADD", "XADD stream MAXLEN 100000 * field $value"),
    write("EVAL", "EVAL $script 1 calls:#"),
];

const LIST: Data = Data::Pool { count: "LLEN", add: "RPUSH", words: 1 };
const MEMBERS: Data = Data::Pool { count: "SCARD", add: "SADD", words: 1 };
const SCORES: Data = Data::Pool { count: "ZCARD", add: "ZADD", words: 2 };

/// The tests that `redis-benchmark` runs without `-t`.
pub(super) const DEFAULT_TESTS: [Command; 19] = [
    write("ping_inline", "-t ping_inline"),
    write("ping_mbulk", "-t ping_mbulk"),
    write("set", "-t set"),
    Command { name: "get", ..GET },
    write("incr", "-t incr"),
    write("lpush", "-t lpush"),
    write("rpush", "-t rpush"),
    Command { name: "lpop", line: "LPOP pool", data: LIST },
    Command { name: "rpop", line: "RPOP pool", data: LIST },
    write("sadd", "-t sadd"),
    write("hset", "-t hset"),
    Command { name: "spop", line: "SPOP pool", data: MEMBERS },
    write("zadd", "-t zadd"),
    Command { name: "zpopmin", line: "ZPOPMIN pool", data: SCORES },
    Command { name: "lrange_100", line: "LRANGE pool 0 99", data: LIST },
    Command { name: "lrange_300", line: "LRANGE pool 0 299", data: LIST },
    Command { name: "lrange_500", line: "LRANGE pool 0 499", data: LIST },
    Command { name: "lrange_600", line: "LRANGE pool 0 599", data: LIST },
    write("mset", "-t mset"),
];

/// The load of one row.
#[derive(Clone, Copy)]
pub(super) struct Work {
    pub(super) command: Command,
    pub(super) value_bytes: usize,
    pub(super) connections: u64,
    pub(super) pipeline: u64,
    /// The bound of its random numbers.
    pub(super) keys: u64,
}

impl Work {
    /// A command with the defaults of `redis-benchmark`.
    pub(super) fn new(command: Command, pipeline: u64) -> Work {
        Work { command, value_bytes: VALUE_BYTES, connections: CONNECTIONS, pipeline, keys: KEYS }
    }

    /// The command, and each setting that is not the default.
    pub(super) fn name(&self) -> String {
        let parts = [
            Some(self.command.name.to_owned()),
            (self.value_bytes != VALUE_BYTES).then(|| format!("{} bytes", self.value_bytes)),
            (self.connections == 1).then(|| "1 connection".to_owned()),
            (self.pipeline > 1).then(|| format!("pipeline {}", self.pipeline)),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }

    /// Gives a server the data of this load. `is_repeated` says that its last load was this one, too.
    pub(super) fn prepare(&self, address: SocketAddr, is_repeated: bool) -> anyhow::Result<()> {
        let mut client = Client::connect(address, FILL_TIME)?;
        if !is_repeated || self.command.data == Data::Empty {
            call(&mut client, &["FLUSHALL"], [])?;
        }
        match self.command.data {
            Data::Strings if !is_repeated => {
                for batch in 0..self.keys.div_ceil(FILL_BATCH) {
                    let value = self.value();
                    let pair = |at| [keyspace::key(batch * FILL_BATCH + at), value.clone()];
                    call(&mut client, &["MSET"], (0..FILL_BATCH).flat_map(pair))?;
                }
            }
            Data::Pool { count, add, words } => loop {
                let reply = call(&mut client, &[count, "pool"], [])?;
                let Value::Integer(present) = reply else { bail!("{count} answered {reply:?}") };
                let missing = KEYS.saturating_sub(u64::try_from(present)?);
                if missing == 0 {
                    break;
                }
                // A fraction serves as a score, and no server keeps it in a set of integers.
                let element = |_| std::iter::repeat_n(format!("0.{:010}", fastrand::u32(..)), words);
                call(&mut client, &[add, "pool"], (0..missing.min(FILL_BATCH)).flat_map(element))?;
            },
            Data::Empty | Data::Strings => {}
        }
        Ok(())
    }

    /// Has the `redis-benchmark` at `program` send about `requests`, in whole pipelines of all connections.
    pub(super) fn send(&self, program: &Path, address: SocketAddr, requests: u64) -> anyhow::Result<Run> {
        let most = if self.command.line.contains("POP") { POPS_MAX } else { u64::MAX };
        let requests = requests.min(most).next_multiple_of(self.connections * self.pipeline);
        let mut command = load::benchmark_with(program, address);
        for (flag, value) in
            [("-c", self.connections), ("-P", self.pipeline), ("-n", requests), ("-r", self.keys)]
        {
            command.args([flag, &value.to_string()]);
        }
        command.args(self.command.line.split(' ').map(|word| match word {
            "$value" => self.value(),
            "$script" => RATE_LIMITER.to_owned(),
            _ => word.replace('#', "__rand_int__"),
        }));
        load::run_command(command, requests)
    }

    /// Random letters, which a server's compression does not shrink to nothing.
    fn value(&self) -> String {
        std::iter::repeat_with(fastrand::alphabetic).take(self.value_bytes).collect()
    }
}

fn call(
    client: &mut Client,
    first: &[&str],
    rest: impl IntoIterator<Item = String>,
) -> anyhow::Result<Value> {
    let rest: Vec<String> = rest.into_iter().collect();
    let words: Vec<&[u8]> =
        first.iter().copied().chain(rest.iter().map(String::as_str)).map(str::as_bytes).collect();
    let reply = client.call(&words)?;
    ensure!(reply.error_code().is_none(), "{} answered {reply:?}", first[0]);
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use testkit::process::Redis;

    use super::*;

    #[test]
    fn every_command_finds_its_data_and_is_sent_as_often_as_reported() {
        let (Some(redis), Some(program)) = (Redis::start(), testkit::needs::program("redis-benchmark"))
        else {
            return;
        };
        let mut client = Client::connect(redis.address(), FILL_TIME).unwrap();
        for command in COMMANDS {
            let work = Work::new(command, 2);
            for is_repeated in [false, true] {
                work.prepare(redis.address(), is_repeated).unwrap();
                client.line("CONFIG RESETSTAT").unwrap();
                assert_eq!(work.send(&program, redis.address(), 150).unwrap().requests, 200);
                let info = client.line("INFO all").unwrap().text().unwrap();
                let name = command.line.split(' ').next().unwrap().to_lowercase();
                for line in
                    [&format!("cmdstat_{name}:calls=200,"), "keyspace_misses:0", "total_error_replies:0"]
                {
                    assert!(info.contains(line), "{info} lacks {line}");
                }
            }
            if let Data::Pool { count, .. } = command.data {
                assert_eq!(call(&mut client, &[count, "pool"], []).unwrap(), Value::Integer(99_800));
            }
        }
    }
}
