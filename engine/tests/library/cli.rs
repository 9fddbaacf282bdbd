//! The binary as scripts see it: exit codes, what goes to which stream, and `bench` against a real Redis.

use serde_json::Value;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};
use testkit::client::{Client, Value as Reply};

pub(crate) fn ringraft(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringraft"));
    command.args(arguments).stdin(Stdio::null());
    command.output().unwrap()
}

#[track_caller]
pub(crate) fn fails(arguments: &[&str], code: i32, words: &[&str]) {
    let output = ringraft(arguments);
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{message}");
    for word in words {
        assert!(message.contains(word), "{message:?} lacks {word:?}");
    }
    assert!(output.stdout.is_empty(), "messages belong on standard error");
}

#[test]
fn mistakes_on_the_command_line_are_usage_errors() {
    fails(&["frobnicate"], 2, &["frobnicate"]);
    fails(&["bench", "--reads=101"], 2, &["--reads"]);
    fails(&["bench", "--target=127.0.0.1:none"], 2, &["HOST:PORT", "not a port"]);
    fails(&["bench", "--threads=4", "--connections=2"], 2, &["connection"]);
    fails(&["bench", "--ycsb=g"], 2, &["--ycsb", "a, b, c, d, e, f"]);
    fails(&["bench", "--ycsb=a", "--verify"], 2, &["--ycsb", "--verify"]);
    fails(&["bench", "--command=PING", "--ratio=1:2"], 2, &["a share for each"]);
    fails(&["bench", "--command=PING", "--ratio=0"], 2, &["above 0"]);
    fails(&["bench", "--report=no/such/folder.html"], 2, &["--report no/such/folder.html"]);
    fails(&["bench", "--sweep", "-n=5"], 2, &["--sweep", "--requests"]);
    fails(&["bench", "--sweep-factor=2"], 2, &["required", "--sweep"]);
    fails(&["bench", "--arrival=fixed"], 2, &["--rate", "--sweep"]);
    fails(&["serve", "--node=1", "--data=d"], 2, &["cluster is missing"]);
    fails(&["--log=a=b=c", "status"], 2, &["--log"]);
}

#[test]
fn an_address_without_a_server_is_unavailable() {
    let target = format!("--target=127.0.0.1:{}", testkit::process::free_ports(1));
    fails(&["bench", &target], 3, &["no target answers", "refused"]);
    fails(&["status", &target], 3, &["no status"]);
    fails(&["status", &target, "--wait=100ms"], 4, &["no status"]);
}

#[test]
fn printed_settings_name_their_origins() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("node.toml");
    std::fs::write(&file, "shards = 2\ncluster = ['1=127.0.0.1:7101']\n").unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_ringraft"))
        .args(["serve", "--print-config", "--node=1", "--config"])
        .arg(&file)
        .env("RINGRAFT_DATA", "from-environment")
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    for words in ["# flag --node", "# environment RINGRAFT_DATA", "node.toml", "# default"] {
        assert!(printed.contains(words), "{printed:?} lacks {words:?}");
    }
    let table: toml::Table = printed.parse().unwrap();
    assert_eq!(table["shards"].as_integer(), Some(2));
    assert!(!Path::new("from-environment").exists(), "nothing is touched");

    std::fs::write(&file, "shard = 2\n").unwrap();
    fails(&["serve", "--config", file.to_str().unwrap()], 2, &["node.toml", "did you mean shards?"]);
}

#[test]
fn the_demo_refuses_a_directory_with_something_in_it() {
    let scratch = tempfile::tempdir().unwrap();
    std::fs::write(scratch.path().join("precious"), "").unwrap();
    fails(&["demo", "--dir", scratch.path().to_str().unwrap()], 2, &["not empty"]);
    assert!(scratch.path().join("precious").exists());
}

/// A Redis of its own for one test.
pub(crate) struct Redis {
    process: Child,
    pub(crate) address: SocketAddr,
    _scratch: tempfile::TempDir,
}

impl Redis {
    /// None, with a notice, where Redis is not installed.
    pub(crate) fn start() -> Option<Redis> {
        loop {
            let scratch = tempfile::tempdir().unwrap();
            let address: SocketAddr = ([127, 0, 0, 1], testkit::process::free_ports(1)).into();
            let mut command = Command::new("redis-server");
            command.args([
                "--port",
                &address.port().to_string(),
                "--bind",
                "127.0.0.1",
                "--save",
                "",
                "--dir",
            ]);
            command.arg(scratch.path()).stdout(Stdio::null()).stderr(Stdio::null());
            let Ok(process) = command.spawn() else {
                testkit::needs::skip("redis-server", "redis-server is not installed");
                return None;
            };
            let mut redis = Redis { process, address, _scratch: scratch };
            if redis.answers() {
                return Some(redis);
            }
            // Somebody else took the port in between: another one.
        }
    }

    fn answers(&mut self) -> bool {
        let deadline = Instant::now() + Duration::from_secs(30);
        while Instant::now() < deadline && matches!(self.process.try_wait(), Ok(None)) {
            if let Ok(mut stream) = TcpStream::connect(self.address) {
                let mut answer = [0; 7];
                return stream.write_all(b"PING\r\n").is_ok()
                    && stream.read_exact(&mut answer).is_ok()
                    && &answer == b"+PONG\r\n";
            }
            std::thread::yield_now();
        }
        false
    }

    pub(crate) fn ask(&self, line: &str) -> Reply {
        Client::connect(self.address, Duration::from_secs(30)).unwrap().line(line).unwrap()
    }

    /// How often it has run a command.
    pub(crate) fn calls(&self, command: &str) -> u64 {
        let info = self.ask("INFO commandstats").text().unwrap();
        let rest = info.split_once(&format!("cmdstat_{command}:calls="));
        rest.map_or(0, |(_, rest)| rest.split(',').next().unwrap().parse().unwrap())
    }

    pub(crate) fn bench(&self, arguments: &[&str]) -> Value {
        let target = format!("--target={}", self.address);
        let output = ringraft(&[&["bench", "--json", "--warmup=0s", &target], arguments].concat());
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        assert!(output.stderr.is_empty(), "no progress bar without a terminal");
        serde_json::from_slice(&output.stdout).unwrap()
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn bench_measures_redis() {
    let Some(redis) = Redis::start() else { return };
    let closed =
        redis.bench(&["-n", "20000", "-P", "8", "--keys=1000", "--load", "--threads=2", "--reads=25"]);
    assert_eq!(closed["requests"], 20000);
    assert_eq!(closed["hit_rate"], 1.0);
    assert_eq!(closed["errors"], serde_json::json!({}));
    assert!(closed["writes"]["latency"]["p99_us"].as_f64().unwrap() > 0.0);
    assert!(closed["open_loop"].is_null());

    let open = redis.bench(&["--rate=2000", "--duration=500ms", "--keys=1000", "--distribution=zipf"]);
    assert!(open["requests"].as_u64().unwrap() > 0);
    assert_eq!(open["open_loop"]["per_second"], 2000.0);

    let verified = redis.bench(&["-n", "20000", "-P", "8", "--keys=1000", "--verify", "--groups=16"]);
    assert_eq!(verified["verified"]["clean"], true);
    assert_eq!(verified["verified"]["keys_checked"], 1000);
    assert!(verified["longest_silence"]["us"].as_u64().unwrap() > 0);
}

#[test]
fn redis_is_not_taken_for_what_it_is_not() {
    let Some(redis) = Redis::start() else { return };
    let target = format!("--target={}", redis.address);
    fails(&["bench", "--cluster", &target], 1, &["refuses the load", "cluster support disabled"]);
    fails(&["status", &target], 1, &["does not answer RINGRAFT STATUS", "unknown command"]);
}

/// How many operations of a kind a report counts.
pub(crate) fn operations(report: &Value, name: &str) -> u64 {
    let found = report["operations"].as_array().unwrap().iter().find(|operation| operation["name"] == name);
    found.map_or(0, |operation| operation["requests"].as_u64().unwrap())
}

#[test]
fn ycsb_sends_what_it_reports() {
    let Some(redis) = Redis::start() else { return };
    let kinds = ["read", "update", "insert", "scan", "read-modify-write"];
    for (core, kind, share) in
        [("a", 1, 500), ("b", 1, 50), ("c", 0, 1000), ("d", 2, 50), ("e", 3, 950), ("f", 4, 500)]
    {
        redis.ask("FLUSHALL");
        redis.ask("CONFIG RESETSTAT");
        let report = redis.bench(&["--ycsb", core, "-n=1000", "--keys=500", "--threads=2", "-P=4"]);
        assert!(report["requests"] == 1000 && report["hit_rate"] == 1.0, "{report}");
        let counts = kinds.map(|name| operations(&report, name));
        assert!(counts[kind].abs_diff(share) < 45, "{core}: {counts:?}");
        let [reads, updates, inserts, scans, modifications] = counts;
        let records = 500 + inserts;
        let calls = ["hmset", "zadd", "zrangebyscore"].map(|command| redis.calls(command));
        assert_eq!(calls, [records + updates + modifications, records, scans], "{core}");
        let scanned = redis.calls("hgetall") - reads - modifications;
        assert!((35 * scans..=55 * scans).contains(&scanned), "{core}: {scanned} records in {scans} scans");
        assert_eq!(redis.ask("ZCARD _indices"), Reply::Integer(records.try_into().unwrap()));
        assert_eq!(redis.ask("HSTRLEN user000000000499 field9"), Reply::Integer(100));
    }
}

#[test]
fn any_command_is_load_and_a_wrong_one_is_named() {
    let Some(redis) = Redis::start() else { return };
    let (write, read) = ("HSET h:__key__ f __data__", "HGET h:__key__ f");
    let report =
        redis.bench(&["--command", write, "--command", read, "--ratio=0:1", "--load", "--keys=50", "-n=300"]);
    assert!(report["reads"]["requests"] == 300 && report["hit_rate"] == 1.0, "{report}");
    assert_eq!((operations(&report, read), redis.calls("hset")), (300, 50));
    assert_eq!(redis.ask("HSTRLEN h:000000000049 f"), Reply::Integer(64));

    let mixed = redis.bench(&["--command=LPUSH h:__key__ x", "--keys=100", "-n=300"]);
    assert!(mixed["errors"]["WRONGTYPE"].as_u64().unwrap() > 0, "{mixed}");
    assert!(mixed["first_error"].as_str().unwrap().contains("wrong kind of value"));
    let target = format!("--target={}", redis.address);
    fails(&["bench", &target, "--command=HSTE h f v"], 1, &["unknown command 'HSTE'"]);
    fails(&["bench", &target, "--command=HSET h f"], 1, &["wrong number of arguments"]);
}

#[test]
fn a_report_shows_all_sides_and_no_password() {
    let (Some(first), Some(second)) = (Redis::start(), Redis::start()) else { return };
    for redis in [&first, &second] {
        redis.ask("CONFIG SET requirepass sesame");
    }
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("out.html");
    let (versus, report) =
        (format!("--versus=other={}", second.address), format!("--report={}", file.display()));
    let json = first.bench(&["--password=sesame", "--command=SET k <script>", "-n=500", &versus, &report]);
    assert!(json["requests"] == 500 && json["versus"][0]["requests"] == 500, "{json}");
    let page = std::fs::read_to_string(file).unwrap();
    for words in ["Redis ", "other at 127.0.0.1:", "SET k &lt;script&gt;", "-n=500", "p99.9", "Linux"] {
        assert!(page.contains(words), "{page} lacks {words:?}");
    }
    for words in ["sesame", "<script", "src=", "href=", "NaN", "role=\"alert"] {
        assert!(!page.contains(words), "{page} has {words:?}");
    }
    assert_eq!(
        page.matches("<polyline").count(),
        8,
        "each side has its throughput and three lines of latency"
    );
}

#[test]
fn a_report_leads_with_latency_only_at_a_fixed_rate() {
    let Some(redis) = Redis::start() else { return };
    let file = tempfile::NamedTempFile::new().unwrap();
    for (pace, is_fixed) in [("--rate=5000", true), ("-P=1", false)] {
        let json = redis.bench(&[pace, "-n=100", "--report", file.path().to_str().unwrap()]);
        let longest = |part: &Value| part["latency"]["max_us"].as_f64().unwrap();
        assert_eq!(longest(&json), longest(&json["reads"]).max(longest(&json["writes"])));
        let page = std::fs::read_to_string(&file).unwrap();
        assert_eq!(page.contains("</strong> at p99"), is_fixed);
        assert_eq!(page.find("<h2>Latency").unwrap() < page.find("<h2>Operations").unwrap(), is_fixed);
    }
}

#[test]
fn a_sweep_saturates_each_side_and_marks_its_knee() {
    let Some(redis) = Redis::start() else { return };
    let file = tempfile::NamedTempFile::new().unwrap();
    let (versus, report) =
        (format!("--versus=<b>={}", redis.address), format!("--report={}", file.path().display()));
    let flags = ["--sweep", "--sweep-factor=8", "--arrival=fixed", "--duration=100ms", "-c=2", "-P=2"];
    let json = redis.bench(&[&flags[..], &[&versus, &report]].concat());
    let mut knees = 0;
    for side in [&json, &json["versus"][0]] {
        let steps = side["steps"].as_array().unwrap();
        let rate = |step: &Value| step["offered_per_second"].as_f64();
        assert!(steps.is_sorted_by_key(rate) && steps.last().unwrap()["saturated"] == true, "{side}");
        let kept = steps.iter().rfind(|step| step["saturated"] == false).and_then(rate);
        assert_eq!(side["kept_per_second"].as_f64(), kept);
        assert!(side["knee"]["per_second"].as_f64() <= kept, "{side}");
        knees += usize::from(kept.is_some());
    }
    let page = std::fs::read_to_string(&file).unwrap();
    assert_eq!(["<circle", "<td>knee"].map(|mark| page.matches(mark).count()), [2 * knees, knees]);
    // A card's ratio is that of the highest rates kept, so it stands beside that figure.
    for rate in [&json, &json["versus"][0]].iter().filter_map(|side| side["kept_per_second"].as_f64()) {
        assert!(
            page.replace(',', "").contains(&format!("<strong>{rate:.0}</strong> per second kept")),
            "{page}"
        );
    }
    assert!(page.contains("&lt;b&gt; at") && !page.contains("<b>") && !page.contains("NaN"), "{page}");

    let target = format!("--target={}", redis.address);
    fails(&["bench", &target, "--sweep", "--sweep-factor=1"], 2, &["factor", "1.01"]);
    fails(&["bench", &target, "--sweep", "--duration=0s"], 2, &["duration", "above 0"]);
}
