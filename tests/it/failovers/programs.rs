//! The programs, and the promises that hold for each. They stand in `tests/it/programs/failovers`.
//!
//! A program sends rising numbers for ever, as jobs, messages or writes, and prints [reports](super::journal). Its settings are
//! these variables:
//!
//! | variable | meaning |
//! |---|---|
//! | `WAY`, `ADDRESSES` | `sentinel` and the Sentinels; `cluster` and all nodes; `haproxy` and its address; or `name` and one name for all nodes |
//! | `NAME`, `DATABASE` | the name for its keys, queues and channels, and their database |
//! | `PAUSE_MS` | the pause between two numbers |

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::Path;

use testkit::client::Value;
use testkit::needs;
use testkit::process::{Cluster, Process};

use super::journal::Journal;
use super::site::spawn;
use crate::programs::setting;
use crate::service::PATIENCE;

/// A row of [`PROGRAMS`].
pub struct Program {
    pub name: &'static str,
    /// The command of each process. `./` is the programs' folder, and [`words`] finds the first word.
    commands: &'static [&'static str],
    pause_ms: u32,
    promise: Promise,
    ways: &'static [Way],
    /// The short form of the test has it too.
    pub is_short: bool,
}

/// What becomes of the numbers that the server has acknowledged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Promise {
    /// Each job runs.
    Jobs,
    /// Each job runs, except for one that the worker is popping when a node crashes. Such a worker loses it with any server,
    /// because the reply is the only copy.
    PoppedJobs,
    /// Each message arrives while the subscriber's connection lives.
    Messages,
    /// Each is in the list `{NAME}:plain`, and by one transaction in `{NAME}:first` and `{NAME}:second`.
    Writes,
}

/// The ways of most clients. The last two reach the Sentinel ports.
const USUAL_WAYS: &[Way] = &[Way::Sentinel, Way::Haproxy, Way::Name, Way::Cluster, Way::Random, Way::Single];

pub const PROGRAMS: &[Program] = &[
    program("celery", &["python ./celery_jobs.py", "python ./celery_jobs.py work"], 100, Promise::PoppedJobs),
    program("rq", &["python ./rq_jobs.py", "python ./rq_jobs.py work"], 400, Promise::PoppedJobs),
    program(
        "sidekiq",
        &["ruby ./sidekiq_jobs.rb", "sidekiq -c 1 -r ./sidekiq_jobs.rb"],
        100,
        Promise::PoppedJobs,
    ),
    program("bullmq", &["node ./bullmq.mjs"], 400, Promise::Jobs),
    program("socket.io", &["node ./socket.io.mjs"], 50, Promise::Messages),
    client("redis-py", &["python ./redis_py.py"], USUAL_WAYS),
    client("ioredis", &["node ./ioredis.mjs"], USUAL_WAYS),
    client("node-redis", &["node ./node-redis.mjs"], USUAL_WAYS),
    long_client("phpredis", &["php ./phpredis.php"], USUAL_WAYS),
    long_client("predis", &["php ./predis.php"], USUAL_WAYS),
    client("glide", &["python ./valkey_glide.py"], &[Way::Haproxy, Way::Cluster]),
    long_client("perl", &["perl ./redis.pl"], &[Way::Sentinel, Way::Haproxy, Way::Random, Way::Single]),
    // redis-rs refuses a Sentinel whose `ROLE` is another one.
    long_client(
        "redis-rs",
        &["rust-clients redis-rs"],
        &[Way::Haproxy, Way::Name, Way::Cluster, Way::Ports, Way::Random, Way::Single],
    ),
    long_client("fred", &["rust-clients fred"], USUAL_WAYS),
    client("follow", &["python ./stand_in.py follow"], &[Way::Sentinel, Way::Ports, Way::Single]),
    client("refresh", &["python ./stand_in.py refresh"], &[Way::Sentinel, Way::Ports, Way::Single]),
    client("poll", &["python ./stand_in.py poll"], &[Way::Sentinel, Way::Random, Way::Single]),
    client("roles", &["python ./stand_in.py roles"], &[Way::Single]),
];

const fn program(
    name: &'static str,
    commands: &'static [&'static str],
    pause_ms: u32,
    promise: Promise,
) -> Program {
    Program { name, commands, pause_ms, promise, ways: &[Way::Sentinel, Way::Haproxy], is_short: true }
}

/// A program that only writes through a client library.
const fn client(name: &'static str, commands: &'static [&'static str], ways: &'static [Way]) -> Program {
    Program { ways, ..program(name, commands, 50, Promise::Writes) }
}

/// A [`client`] that takes too long to install for the short form. It writes less often, because the long form runs many programs.
const fn long_client(name: &'static str, commands: &'static [&'static str], ways: &'static [Way]) -> Program {
    Program { is_short: false, pause_ms: 250, ..client(name, commands, ways) }
}

impl Program {
    /// Whether it imitates a client that is not packaged.
    pub fn is_stand_in(&self) -> bool {
        self.commands[0].contains("stand_in.py")
    }
}

/// How a program finds a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// The client ports are its Sentinels.
    Sentinel,
    Haproxy,
    Name,
    Cluster,
    /// It has the Sentinel ports.
    Ports,
    /// Its only Sentinel is an HAProxy that gives each connection to the Sentinel port of a random node.
    Random,
    /// It has the Sentinel ports of a cluster with `--single-master`.
    Single,
}

impl Way {
    pub const ALL: [Way; 7] =
        [Way::Sentinel, Way::Haproxy, Way::Name, Way::Cluster, Way::Ports, Way::Random, Way::Single];

    pub fn name(self) -> &'static str {
        ["sentinel", "haproxy", "name", "cluster", "ports", "random", "single"][self as usize]
    }

    /// Whether the short form of the test has it too.
    pub fn is_short(self) -> bool {
        !matches!(self, Way::Name | Way::Cluster)
    }

    /// The value of the variable `WAY`.
    fn setting(self) -> &'static str {
        if matches!(self, Way::Ports | Way::Random | Way::Single) {
            Way::Sentinel.name()
        } else {
            self.name()
        }
    }

    /// The database of its programs. A cluster client has only the first.
    fn database(self) -> u8 {
        (self == Way::Haproxy).into()
    }
}

/// The name of all nodes in [`Way::Name`].
const HOST: &str = "ringraft.test";

/// The words in front of a command that give it a file of hosts of its own, in which [`HOST`] has all addresses.
fn with_own_hosts(addresses: &[SocketAddr], file: &Path) -> Vec<OsString> {
    let hosts: String = addresses.iter().map(|address| format!("{} {HOST}\n", address.ip())).collect();
    std::fs::write(file, hosts).expect("the hosts are written");
    let words = ["unshare", "--mount", "sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#];
    words.into_iter().map(OsString::from).chain([file.into()]).collect()
}

/// The words of a command. `None`: its interpreter or its packages are missing.
fn words(command: &str) -> Option<Vec<OsString>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("it/programs/failovers");
    let in_folder = |word: &str| word.strip_prefix("./").map_or(word.into(), |file| folder.join(file).into());
    let mut words: Vec<OsString> = command.split(' ').map(in_folder).collect();
    match command.split(' ').next()? {
        "python" => words[0] = setting("python-packages", "RINGRAFT_PYTHON")?.into(),
        "node" => words.push(setting("node-packages", "RINGRAFT_NODE_PACKAGES")?.into()),
        "php" => words[0] = setting("php-packages", "RINGRAFT_PHP")?.into(),
        "perl" => words[0] = setting("perl-packages", "RINGRAFT_PERL")?.into(),
        "rust-clients" => words[0] = setting("rust-clients", "RINGRAFT_RUST_CLIENTS")?.into(),
        other => words[0] = needs::program(other)?.into(),
    }
    Some(words)
}

/// A running program.
pub struct Run {
    pub name: String,
    pub way: Way,
    promise: Promise,
    pub processes: Vec<Process>,
    pub journal: Journal,
}

impl Run {
    /// Starts a program, with its logs in `dir`. `None`: it is not installed, or does not take this way.
    pub fn start(program: &Program, way: Way, addresses: &[SocketAddr], dir: &Path) -> Option<Run> {
        if !program.ways.contains(&way) {
            return None;
        }
        let commands: Vec<_> =
            program.commands.iter().map(|command| words(command)).collect::<Option<_>>()?;
        let name = format!("{}-{}", program.name, way.name());
        let (before, addresses) = match way {
            Way::Name => {
                (with_own_hosts(addresses, &dir.join(&name)), format!("{HOST}:{}", addresses[0].port()))
            }
            _ => (Vec::new(), addresses.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",")),
        };
        let settings = format!(
            "env PYTHONDONTWRITEBYTECODE=1 WAY={} ADDRESSES={addresses} NAME={name} DATABASE={} PAUSE_MS={}",
            way.setting(),
            way.database(),
            program.pause_ms
        );
        let start = |(words, number): (Vec<OsString>, u8)| {
            spawn(
                &format!("{name}-{number}"),
                settings.split(' ').map(OsString::from).chain(before.clone()).chain(words),
                dir,
            )
        };
        let processes = commands.into_iter().zip(1..).map(start).collect();
        Some(Run { name, way, promise: program.promise, processes, journal: Journal::default() })
    }

    /// Reads the new reports.
    pub fn listen(&mut self) {
        self.processes.iter().flat_map(Process::take_lines).for_each(|line| self.journal.add(&line));
    }

    /// The jobs that were acknowledged up to `time` and must still run.
    pub fn jobs_owed(&self, crashes: &[u64], time: u64) -> Vec<u64> {
        match self.promise {
            Promise::Jobs => self.journal.missing(0, time),
            Promise::PoppedJobs => self.journal.missing_despite(crashes, time),
            Promise::Messages | Promise::Writes => Vec::new(),
        }
    }

    /// The wrong results, skipped messages, lost writes and half transactions since `began`. With `is_strict`, writes that were
    /// applied twice count too.
    pub fn faults(&self, cluster: &Cluster, began: u64, is_strict: bool) -> Vec<String> {
        let mut faults: Vec<String> =
            self.journal.faults(began).map(|fault| format!("found that {fault}")).collect();
        let mut note = |what: &str, numbers: Vec<u64>| {
            faults.extend((!numbers.is_empty()).then(|| format!("{what} {numbers:?}")));
        };
        if self.promise == Promise::Messages {
            note("has not heard the messages", self.journal.skipped(began));
        }
        if self.promise == Promise::Writes {
            let mut lists = self.lists(cluster);
            lists.iter_mut().for_each(|list| list.sort_unstable());
            let counts = |number: &u64| {
                lists.each_ref().map(|list| {
                    list.partition_point(|item| item <= number) - list.partition_point(|item| item < number)
                })
            };
            let acked = || self.journal.acked(began, u64::MAX);
            let newest_before = self.journal.acked(0, began).max().unwrap_or(0);
            let stored: BTreeSet<u64> =
                lists.iter().flatten().copied().filter(|number| *number > newest_before).collect();
            let is_half = |number: &u64| matches!(counts(number), [_, first, second] if first != second);
            note("has lost the writes", acked().filter(|number| counts(number).contains(&0)).collect());
            note("has half of the transactions", stored.into_iter().filter(is_half).collect());
            note(
                "has twice the writes",
                acked().filter(|number| is_strict && counts(number).iter().any(|count| *count > 1)).collect(),
            );
        }
        faults
    }

    /// The three lists of [`Promise::Writes`], as of one moment.
    fn lists(&self, cluster: &Cluster) -> [Vec<u64>; 3] {
        let mut client =
            testkit::client::Client::connect(cluster.address(1), 5 * PATIENCE).expect("a connection");
        let reads = ["plain", "first", "second"].map(|list| format!("LRANGE {{{}}}:{list} 0 -1", self.name));
        for line in [format!("SELECT {}", self.way.database()), "MULTI".to_owned()].iter().chain(&reads) {
            client.line(line).expect("a reply");
        }
        let reply = client.line("EXEC").expect("a reply");
        let numbers = |list: &Value| {
            list.items()?.iter().map(|item| item.text()?.parse().ok()).collect::<Option<Vec<u64>>>()
        };
        [0, 1, 2].map(|place| {
            reply.items().and_then(|lists| numbers(&lists[place])).unwrap_or_else(|| panic!("{reply:?}"))
        })
    }
}
