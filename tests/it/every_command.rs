//! Every command of the table, on large values, at three nodes beside a client that counts: the replies are Redis's,
//! there is no election, and that client gets no error. The cases are in `every_command.txt`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ringraft_tests::steps::start;
use testkit::client::{Client, Value, encode};
use testkit::process::{Cluster, NodeStatus, Options, REDIS_8, Redis, Share};
use testkit::{needs, poll};

use crate::containers::Limited;

static CASES: LazyLock<String> = LazyLock::new(|| {
    std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/it/every_command.txt")).expect("the cases")
});
const PATIENCE: Duration = Duration::from_secs(300);
/// The size of the list, and of the largest reply of strings, from a million elements on.
const VALUE_BYTES: usize = 100_000_000;
/// Elements in one round trip while loading.
const LOADED_AT_ONCE: usize = 5000;

type Words = Vec<Vec<u8>>;

/// One command of a case: how its reply is compared, and its words with their placeholders.
fn parse(command: &str) -> (char, Vec<String>) {
    let mark = command.chars().next().filter(|mark| "~#?-".contains(*mark));
    let mut words = Vec::new();
    for (place, part) in command[usize::from(mark.is_some())..].split('\'').enumerate() {
        match place % 2 {
            0 => words.extend(part.split_whitespace().map(str::to_owned)),
            _ => words.push(part.replace("\\n", "\n")),
        }
    }
    (mark.unwrap_or('='), words)
}

/// The lines of the cases. A heading comes with the name of its values.
fn lines() -> impl Iterator<Item = (Option<&'static str>, &'static str)> {
    CASES.lines().filter(|line| !line.is_empty() && !line.starts_with("//")).map(|line| {
        let heading = line.strip_prefix('[').and_then(|rest| rest.split_once("] "));
        heading.map_or((None, line), |(name, probe)| (Some(name), probe))
    })
}

fn connect(address: SocketAddr) -> Client {
    Client::connect(address, PATIENCE).expect("the server takes clients")
}

fn call(client: &mut Client, words: &Words) -> Value {
    let reply = client.call(&words.iter().map(Vec::as_slice).collect::<Vec<_>>());
    reply.unwrap_or_else(|error| panic!("{}: {error}", words[0].escape_ascii()))
}

/// The elements of a reply, at any depth.
fn leaves(reply: Value, all: &mut Vec<Vec<u8>>) {
    match reply {
        Value::Array(items) => items.into_iter().for_each(|item| leaves(item, all)),
        Value::Map(pairs) => {
            pairs.into_iter().flat_map(<[Value; 2]>::from).for_each(|item| leaves(item, all))
        }
        Value::Bulk(bytes) => all.push(bytes),
        other => all.push(format!("{other:?}").into()),
    }
}

fn is_alike(mark: char, ours: Value, theirs: Value) -> bool {
    let len = |reply: &Value| match reply {
        Value::Map(pairs) => Some(pairs.len()),
        other => other.items().map(<[Value]>::len),
    };
    let sorted = |reply| {
        let mut all = Vec::new();
        leaves(reply, &mut all);
        all.sort_unstable();
        all
    };
    match (mark, ours.error_code()) {
        ('-', code) => code == Some("ERR"),
        ('?', code) => code.is_none(),
        (_, Some(code)) => theirs.error_code() == Some(code),
        ('#', None) => len(&ours).is_some() && len(&ours) == len(&theirs),
        ('~', None) => len(&ours) == len(&theirs) && sorted(ours) == sorted(theirs),
        _ => ours == theirs,
    }
}

/// The start of a reply, for a message.
fn brief(reply: &Value) -> String {
    match reply {
        Value::Array(items) if items.len() > 4 => format!("{} from {}", items.len(), brief(&items[0])),
        Value::Array(items) => format!("{:?}", items.iter().map(brief).collect::<Vec<_>>()),
        Value::Map(pairs) => format!("{} pairs", pairs.len()),
        Value::Bulk(bytes) => {
            format!("{} bytes {}", bytes.len(), bytes[..bytes.len().min(120)].escape_ascii())
        }
        other => format!("{other:?}"),
    }
}

/// A cluster and a Redis that get the same commands.
struct Pair<'a> {
    cluster: &'a Cluster,
    redis: &'a Redis,
    /// The target of MIGRATE.
    target: &'a Redis,
    elements: usize,
    /// The width of the present values' elements.
    width: usize,
    /// An error that names a limit is right, too.
    may_refuse: bool,
    failures: Vec<String>,
}

impl Pair<'_> {
    fn element(&self, number: usize) -> String {
        format!("{number:0width$}", width = self.width)
    }

    /// The commands that add the elements from `first` on to the values of `name`.
    fn additions(&self, name: &str, first: usize) -> Vec<String> {
        let numbers = || first..self.elements.min(first + LOADED_AT_ONCE);
        let all = |head: &str, each: &dyn Fn(usize, String) -> String| {
            numbers().fold(head.to_owned(), |line, number| line + " " + &each(number, self.element(number)))
        };
        let other = |number: usize| self.element(number + self.elements / 2);
        let place = |number: usize| format!("10.{:03} 50.{:04}", number % 1000, number / 1000);
        // With little memory each addition reads from disk, so the second value has a tenth of the elements.
        let count = if self.may_refuse && first >= self.elements / 10 { 1 } else { 2 };
        let pair = |lines: [String; 2]| lines.into_iter().take(count).collect();
        match name {
            "list" => vec![all("RPUSH l", &|_, element| element)],
            "set" => pair([all("SADD s", &|_, element| element), all("SADD t", &|number, _| other(number))]),
            "hash" => vec![all("HSET h", &|number, element| format!("{element} v{number}"))],
            "zset" => pair([
                all("ZADD z", &|number, element| format!("{number} {element}")),
                all("ZADD y", &|number, _| format!("0 {}", other(number))),
            ]),
            "geo" => vec![all("GEOADD g", &|number, element| format!("{} {element}", place(number)))],
            "stream" => numbers().map(|number| format!("XADD x {}-0 f {number}", number + 1)).collect(),
            // Seven strings of up to 16 MiB make the reply of that size.
            "string" => {
                let bytes = (VALUE_BYTES / self.elements).min(700) * LOADED_AT_ONCE / 7;
                let text = |seed: usize| {
                    let mut rng = fastrand::Rng::with_seed(seed as u64);
                    (0..bytes).map(|_| rng.alphanumeric()).collect::<String>()
                };
                vec![format!("APPEND a {}", text(first)), format!("APPEND b {}", text(first + 1))]
            }
            "hyperloglog" => vec![all("PFADD p", &|_, element| element)],
            "keys" => vec![all("MSET", &|_, element| element + " v")],
            other => panic!("no values are called {other}"),
        }
    }

    /// Replaces all keys by the values of `name`. The nodes take turns, so that no leader moves to its clients.
    fn load(&mut self, name: &str) {
        self.width = if name == "list" { (VALUE_BYTES / self.elements).min(100) } else { 16 };
        let mut nodes: Vec<Client> = self.cluster.ids().map(|id| connect(self.cluster.address(id))).collect();
        let mut redis = connect(self.redis.address());
        let start = ["FLUSHDB", "XGROUP CREATE x g 0 MKSTREAM"].map(str::to_owned);
        let start = start[..=usize::from(name == "stream")].to_vec();
        let additions = (0..self.elements).step_by(LOADED_AT_ONCE).map(|first| self.additions(name, first));
        let count = nodes.len();
        for (round, lines) in std::iter::once(start).chain(additions).enumerate() {
            for (part, lines) in lines.chunks(500).enumerate() {
                let words = |line: &String| encode(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
                let bytes: Vec<u8> = lines.iter().flat_map(words).collect();
                for client in [&mut nodes[(round + part) % count], &mut redis] {
                    client.send(&bytes).expect("the server lives");
                    for _ in lines {
                        let reply = client.receive().expect("the server lives");
                        assert_eq!(reply.error_code(), None, "loading {name}: {reply:?}");
                    }
                }
            }
        }
    }

    fn fill(&self, word: &str, last: &[u8]) -> Vec<u8> {
        if word == "{last}" {
            return last.to_vec();
        }
        let (count, half) = (self.elements, self.elements / 2);
        let values = [
            ("{n}", count.to_string()),
            ("{half}", half.to_string()),
            ("{first}", self.element(0)),
            ("{middle}", self.element(half)),
            ("{final}", self.element(count - 1)),
            ("{port}", self.target.address().port().to_string()),
        ];
        values.iter().fold(word.to_owned(), |word, (name, value)| word.replace(name, value)).into()
    }

    /// Sends a line to both. Its `number` chooses the node and the protocol.
    fn compare(&mut self, number: usize, line: &str) {
        let node = self.cluster.ids().nth(number % 3).expect("there are three nodes");
        let (mut ours, mut theirs) = (connect(self.cluster.address(node)), connect(self.redis.address()));
        for client in [&mut ours, &mut theirs] {
            client.line(["HELLO 2", "HELLO 3"][number % 2]).expect("the server lives");
        }
        let mut last = Vec::new();
        for command in line.split(" ; ") {
            let (mark, words) = parse(command);
            let mut words: Words = words.iter().map(|word| self.fill(word, &last)).collect();
            let reply = call(&mut ours, &words);
            if self.may_refuse && words[0].starts_with(b"XREAD") {
                // A stream's reader gets the part of its backlog that fits.
                let at = words.len() - 3;
                words.splice(at..at, [b"COUNT".to_vec(), entries_in(&reply).to_string().into()]);
            }
            if self.may_refuse && is_refusal(&reply) {
                // Redis leaves out the rest of the line too. A transaction ends with its connection.
                return println!("{command}: {reply:?}");
            }
            let expected = call(&mut theirs, &words);
            if let Value::Bulk(bytes) = &expected {
                last.clone_from(bytes);
            }
            let both = format!("{}, and Redis has {}", brief(&reply), brief(&expected));
            if !is_alike(mark, reply, expected) {
                self.fail(format!("{command} at node {node} in RESP{}: {both}", 2 + number % 2));
            }
        }
    }

    /// Notes a failure and prints it at once: the test goes on for many minutes.
    fn fail(&mut self, words: String) {
        println!("FAILED: {words}");
        self.failures.push(words);
    }
}

/// How many entries XREAD has given of its one stream.
fn entries_in(reply: &Value) -> usize {
    let entries = match reply {
        Value::Map(streams) => streams.first().map(|(_, entries)| entries),
        other => other.items().and_then(|streams| streams.first()?.items()?.get(1)),
    };
    entries.and_then(Value::items).map_or(0, <[Value]>::len)
}

/// Whether a reply is an error that names a limit on memory or size.
fn is_refusal(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.contains("MiB") && !text.starts_with("TIMEOUT"))
}

/// Counts at each node in turn until `is_done`. Returns the replies that were not the next number.
fn count(addresses: Vec<SocketAddr>, is_done: &AtomicBool) -> Vec<String> {
    let mut nodes: Vec<Client> = addresses.into_iter().map(connect).collect();
    nodes.iter_mut().for_each(|node| drop(node.line("SELECT 9")));
    let (mut counted, mut has_restarted, mut wrong) = (0, false, Vec::new());
    poll::until(Instant::now() + 100 * PATIENCE, || {
        for node in &mut nodes {
            match node.line("INCR counter") {
                Ok(Value::Integer(number)) if number == counted + 1 => counted = number,
                // The cases have one FLUSHALL.
                Ok(Value::Integer(1)) if !std::mem::replace(&mut has_restarted, true) => counted = 1,
                other => {
                    wrong.push(format!("the counter after {counted}: {other:?}"));
                    return true;
                }
            }
        }
        is_done.load(Ordering::Relaxed)
    });
    wrong
}

/// Tells the counter to end, also after a panic.
struct Done<'a>(&'a AtomicBool);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The commands of the cluster's table that no case has. HELP needs no case.
fn unknown_commands(cluster: &Cluster) -> Vec<String> {
    let mut known = BTreeSet::new();
    for (_, words) in lines().flat_map(|(_, line)| line.split(" ; ")).map(parse) {
        known.insert(words[0].to_lowercase());
        known.insert(words[..words.len().min(2)].join("|").to_lowercase());
    }
    let mut client = connect(cluster.address(1));
    let names = client.line("COMMAND LIST").expect("the node lives");
    let mut names: Vec<String> = names.items().expect("a list").iter().filter_map(Value::text).collect();
    assert!(names.len() > 300, "{names:?}");
    names.retain(|name| match name.strip_suffix("|help") {
        Some(name) => client.line(&format!("{name} HELP")).expect("the node lives").items().is_none(),
        None => !known.contains(name),
    });
    names
}

fn terms(cluster: &Cluster) -> Vec<u64> {
    let groups = |id| {
        let status = connect(cluster.address(id)).line("RINGRAFT STATUS").expect("the node lives");
        NodeStatus::parse(&status.text().unwrap_or_default()).expect("a status").groups
    };
    cluster.ids().flat_map(groups).map(|group| group.term).collect()
}

/// Sends the cases of the values whose names are chosen. `RINGRAFT_VALUES` narrows those to one name.
fn send_every_command(options: Options, elements: usize, may_refuse: bool, is_chosen: fn(&str) -> bool) {
    let cluster = start(Options { groups: Some(1), share: Share::Machine, ..options });
    assert_eq!(unknown_commands(&cluster), [""; 0], "add these to every_command.txt");
    // A script reads a whole value, which takes seconds on a slow machine.
    cluster.command("CONFIG SET busy-reply-threshold 60000", PATIENCE).expect("it serves");
    let (Some(redis), Some(target)) = (Redis::start_named(REDIS_8), Redis::start_named(REDIS_8)) else {
        return;
    };
    let only = std::env::var("RINGRAFT_VALUES").ok();
    let (cluster, redis, target) = (&cluster, &redis, &target);
    let mut pair = Pair { cluster, redis, target, elements, width: 0, may_refuse, failures: Vec::new() };
    let (addresses, is_done) = (cluster.addresses(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let (counter, done) = (scope.spawn(|| count(addresses, &is_done)), Done(&is_done));
        let (mut probe, mut before, mut is_sent) = ("", terms(cluster), true);
        for (number, (values, line)) in lines().enumerate() {
            is_sent = values
                .map_or(is_sent, |name| is_chosen(name) && only.as_ref().is_none_or(|only| name == only));
            if !is_sent {
                continue;
            }
            let began = Instant::now();
            if let Some(name) = values {
                pair.load(name);
                probe = line;
            } else {
                pair.compare(number, line);
            }
            pair.compare(number + 1, probe);
            println!("{:>7} ms {line:.100}", began.elapsed().as_millis());
            let after = terms(cluster);
            if std::mem::replace(&mut before, after) != before {
                pair.fail(format!("an election during {line}"));
            }
        }
        drop(done);
        pair.failures.extend(counter.join().expect("the counter does not panic"));
    });
    assert!(pair.failures.is_empty(), "{}", pair.failures.join("\n"));
}

#[test]
fn every_command_answers_as_redis_does_and_disturbs_no_other_client() {
    // The quick form shares its machine with other tests.
    let args = needs::size(vec!["--deadline".to_owned(), "20s".to_owned()], Vec::new());
    send_every_command(
        Options { args, has_small_segments: false, ..Options::default() },
        needs::size(12_000, 1_000_000),
        false,
        |_| true,
    );
}

#[test]
fn no_command_ends_a_small_node_with_sets() {
    send_with_little_memory(|name| name.ends_with("set"));
}

#[test]
fn no_command_ends_a_small_node_with_others() {
    send_with_little_memory(|name| !name.ends_with("set"));
}

fn send_with_little_memory(is_chosen: fn(&str) -> bool) {
    if needs::is_left_to_long_run() {
        return;
    }
    let Some(limits) = (0..3).map(|_| Limited::new(400 << 20)).collect::<Option<Vec<_>>>() else { return };
    let places = limits.iter().map(Limited::place).collect();
    send_every_command(Options { places, ..Options::default() }, 5_000_000, true, is_chosen);
}

#[test]
fn each_command_with_keys_has_a_load_in_the_comparison() {
    /// Whether a reply of COMMAND has key specifications, or a subcommand with some.
    fn has_keys(command: &Value) -> bool {
        let part = |at: usize| command.items().and_then(|parts| parts[at].items()).expect("it is a list");
        !part(8).is_empty() || part(9).iter().any(has_keys)
    }
    let mut named = BTreeSet::new();
    for line in include_str!("../../benches/src/peers/commands/loads.txt").lines() {
        match line.strip_prefix("without ").and_then(|rest| rest.split_once(": ")) {
            Some((names, _reason)) => named.extend(names.split(' ')),
            None => named.extend(line.trim_start_matches("once ").split(' ').next()),
        }
    }
    let cluster = start(Options { nodes: 1, ..Options::default() });
    let all = connect(cluster.address(1)).line("COMMAND").unwrap();
    let with_keys = all.items().unwrap().iter().filter(|command| has_keys(command));
    let mut names = Vec::from_iter(with_keys.filter_map(|command| command.items()?[0].text()));
    assert!(names.len() > 150, "{names:?}");
    names.retain(|name| !named.contains(&*name.to_uppercase()));
    assert!(names.is_empty(), "loads.txt lacks {names:?}");
}
