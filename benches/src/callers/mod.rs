//! Load on a [`Store`]: callers that each have one request under way. A failed call or a wrong answer ends the run.

mod store;

use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

pub(crate) use self::store::Store;
use crate::host;
use crate::keyspace::{self, KEYS, VALUE_BYTES};
use crate::load::{Operation, Run, Shape};
use crate::summary::percentiles_ms;

/// Callers that share a connection by default. etcd serves a connection's requests faster over several.
pub(crate) const PER_CONNECTION: NonZeroU64 = NonZeroU64::new(16).expect("it is not 0");
/// A run that takes longer hangs: it was given requests for a few seconds.
const RUN_TIME_MAX: Duration = Duration::from_secs(300);
/// Callers that write all keys.
const FILL_CALLERS: u64 = 512;
const VALUE: &[u8] = &[b'x'; VALUE_BYTES];
/// The key of [`Operation::Watch`]. It is none of the keyspace, because its value changes.
const WATCHED_KEY: &str = "watched";

/// The callers' thread. It is one, as in `redis-benchmark`: threads that wake each other would cost more.
pub(crate) struct Callers {
    runtime: Runtime,
    per_connection: NonZeroU64,
}

/// Requests from several callers at once.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    operation: Operation,
    callers: u64,
    requests: u64,
    /// The number of a request's key, by the request's number.
    key: fn(u64) -> u64,
}

impl Load {
    /// Requests of a shape for random keys.
    pub(crate) fn random(shape: Shape, requests: u64) -> anyhow::Result<Load> {
        ensure!(shape.pipeline == 1, "a caller has one request under way");
        Ok(Load {
            operation: shape.operation,
            callers: shape.connections,
            requests,
            key: |_| fastrand::u64(..KEYS),
        })
    }
}

impl Callers {
    pub(crate) fn new(per_connection: NonZeroU64) -> anyhow::Result<Callers> {
        Ok(Callers { runtime: Builder::new_current_thread().enable_all().build()?, per_connection })
    }

    /// Runs `work`, and all tasks, for at most `time`.
    pub(crate) fn wait<T>(
        &self,
        time: Duration,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let answer = self.runtime.block_on(async { tokio::time::timeout(time, work).await });
        answer.with_context(|| format!("no answer within {time:?}"))?
    }

    /// Writes every key, then reads all of them.
    pub(crate) fn fill<S: Store>(&self, connect: impl AsyncFn() -> anyhow::Result<S>) -> anyhow::Result<()> {
        for operation in [Operation::Set, Operation::Get] {
            self.run(
                &connect,
                Load { operation, callers: FILL_CALLERS, requests: KEYS, key: |number| number },
            )?;
        }
        Ok(())
    }

    /// Sends a load over new connections and waits for all answers.
    pub(crate) fn run<S: Store>(
        &self,
        connect: impl AsyncFn() -> anyhow::Result<S>,
        load: Load,
    ) -> anyhow::Result<Run> {
        self.wait(RUN_TIME_MAX, async {
            if load.operation == Operation::Watch {
                ensure!(load.callers == 1, "a watch is timed with one writer");
                return run_watch(connect().await?, connect().await?, load.requests).await;
            }
            let mut connections = Vec::new();
            for _ in 0..load.callers.div_ceil(self.per_connection.get()) {
                connections.push(connect().await?);
            }
            timed(call_all(&connections, load)).await
        })
    }
}

/// Sums up `work`, which gives the time of each answered request.
async fn timed(work: impl Future<Output = anyhow::Result<Vec<Duration>>>) -> anyhow::Result<Run> {
    let (cpu, began) = (host::cpu_time(std::process::id())?, Instant::now());
    let times = work.await?;
    let (requests, seconds) = (times.len() as u64, began.elapsed().as_secs_f64());
    let client_cpu = host::cpu_time(std::process::id())?.saturating_sub(cpu);
    let [p50_ms, p99_ms] = percentiles_ms(times, [50, 99]).context("a load without requests")?;
    Ok(Run { requests, rate: requests as f64 / seconds, p50_ms, p99_ms, client_cpu })
}

async fn call_all(connections: &[impl Store], load: Load) -> anyhow::Result<Vec<Duration>> {
    let next = Arc::new(AtomicU64::new(0));
    let mut callers = JoinSet::new();
    for (connection, _) in connections.iter().cycle().zip(0..load.callers) {
        callers.spawn(caller(connection.clone(), load, next.clone()));
    }
    let mut times = Vec::new();
    while let Some(of_caller) = callers.join_next().await {
        times.append(&mut of_caller??);
    }
    Ok(times)
}

/// One caller: takes the next request until there are none left. The times of its answers.
async fn caller(mut store: impl Store, load: Load, next: Arc<AtomicU64>) -> anyhow::Result<Vec<Duration>> {
    let mut times = Vec::new();
    loop {
        let request = next.fetch_add(1, Ordering::Relaxed);
        if request >= load.requests {
            return Ok(times);
        }
        let number = (load.key)(request);
        let key = keyspace::key(number);
        let began = Instant::now();
        match load.operation {
            Operation::Set => store.put(&key, VALUE).await?,
            Operation::Get => {
                let found = store.get(&key).await?;
                ensure!(found.as_deref() == Some(VALUE), "{key} was read as {found:?}");
            }
            Operation::Transaction => {
                let other = keyspace::key((number + KEYS / 2) % KEYS);
                ensure!(store.transact([&key, &other], VALUE).await?, "the comparison of {key} failed");
            }
            Operation::Watch => unreachable!("a watch has a run of its own"),
        }
        times.push(began.elapsed());
    }
}

/// Puts one value after the other, each timed from its sending until `watcher` has it.
async fn run_watch<S: Store>(mut writer: S, mut watcher: S, requests: u64) -> anyhow::Result<Run> {
    let mut watch = watcher.watch(WATCHED_KEY).await?;
    let mut change = async |number: u64| {
        let value = format!("{number:0VALUE_BYTES$}").into_bytes();
        let began = Instant::now();
        let heard = async { Ok((S::next_values(&mut watch).await?, began.elapsed())) };
        let ((), (values, time)) = tokio::try_join!(writer.put(WATCHED_KEY, &value), heard)?;
        ensure!(values == [value], "change {number} was heard as {values:?}");
        Ok(time)
    };
    // The first change does not count: the watch may still be catching up.
    change(0).await?;
    timed(async {
        let mut times = Vec::new();
        for number in 1..=requests {
            times.push(change(number).await?);
        }
        Ok(times)
    })
    .await
}

#[cfg(test)]
impl Callers {
    /// Runs each operation on an empty store, which has 40 keys of the keyspace afterwards.
    pub(crate) fn check_operations<S: Store>(&self, connect: impl AsyncFn() -> anyhow::Result<S>) {
        let run = |operation, callers| {
            self.run(&connect, Load { operation, callers, requests: 20, key: |number| number })
        };
        assert!(run(Operation::Get, 1).unwrap_err().to_string().contains("was read as None"));
        assert!(run(Operation::Transaction, 1).unwrap_err().to_string().contains("the comparison of"));
        for operation in [Operation::Set, Operation::Transaction, Operation::Get] {
            assert_eq!(run(operation, 20).unwrap().requests, 20);
        }
        assert_eq!(run(Operation::Watch, 1).unwrap().requests, 20);
        let second_keys =
            Load { operation: Operation::Get, callers: 1, requests: 20, key: |number| number + KEYS / 2 };
        self.run(&connect, second_keys).unwrap();
    }
}
