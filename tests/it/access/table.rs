//! Every cell of the guide's table of who may do what, tried on a real node.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use ringraft_tests::steps::{self, connect, lines, shell};
use testkit::client::Value;
use testkit::process::{Cluster, Options, data_dir, free_ports};

use super::{PATIENCE, shown};

const GUIDE: &str = include_str!("../../../docs/guide/security.md");

/// The tools that connect to no cluster of others.
const LOCAL_TOOLS: [&str; 8] = ["completions", "confirm-copy", "demo", "dev", "doctor", "help", "log", "man"];

/// The words by which a node or a tool refuses a login or a right.
const DENIALS: [&str; 5] =
    ["NOAUTH", "NOPERM", "WRONGPASS", "ACL failure", "takes only a node with the password"];

/// How a row of the table is tried.
enum Probe {
    /// A command at the client port.
    Command(&'static str),
    /// A command at the Sentinel port.
    Sentinel(&'static str),
    /// A path at the port of the pages.
    Page(&'static str),
    /// The arguments of a tool, which gets the login and `--target` beside them.
    Tool(&'static str),
    /// `serve --join` at the peer port.
    Join,
    /// The modes of the files with data or digests below a path.
    Files(&'static str),
}

use Probe::{Command, Files, Join, Page, Sentinel, Tool};

/// The probes, by the first cell of their row. All but the last leave the cluster as it is.
const PROBES: &[(&str, Probe)] = &[
    ("client port: `GET shop:1`", Command("GET shop:1")),
    ("client port: `GET payroll:1`", Command("GET payroll:1")),
    ("client port: `SAVE`", Command("SAVE")),
    ("client port: `SYNC`", Command("SYNC")),
    ("Sentinel port: `SENTINEL MASTERS`", Sentinel("SENTINEL MASTERS")),
    ("Sentinel port: `GET shop:1`", Sentinel("GET shop:1")),
    ("pages: `/healthz`", Page("/healthz")),
    ("pages: `/readyz`", Page("/readyz")),
    ("pages: `/stopz`", Page("/stopz")),
    ("pages: `/`", Page("/")),
    ("pages: `/history`", Page("/history")),
    ("pages: `/metrics`", Page("/metrics")),
    ("pages: `/metrics/standard`", Page("/metrics/standard")),
    ("pages: `/status`", Page("/status")),
    ("peer port: `ringraft serve --join`", Join),
    ("files: the data directory", Files("data/")),
    ("files: a backup", Files("saved")),
    ("files: an export", Files("saved.rdb")),
    ("files: a restored directory", Files("restored")),
    ("`RINGRAFT ADDSETUP`", Command("RINGRAFT ADDSETUP nothing")),
    ("`RINGRAFT BALANCE`", Command("RINGRAFT BALANCE STATUS")),
    ("`RINGRAFT FILES`", Command("RINGRAFT FILES 1")),
    ("`RINGRAFT GETSETUP`", Command("RINGRAFT GETSETUP")),
    ("`RINGRAFT GROUP`", Command("RINGRAFT GROUP CANCEL 1")),
    ("`RINGRAFT HELP`", Command("RINGRAFT HELP")),
    ("`RINGRAFT IN 0 GET shop:1`", Command("RINGRAFT IN 0 GET shop:1")),
    ("`RINGRAFT IN 0 GET payroll:1`", Command("RINGRAFT IN 0 GET payroll:1")),
    ("`RINGRAFT MEMBER ADD`", Command("RINGRAFT MEMBER ADD 0=127.0.0.1:1")),
    ("`RINGRAFT MEMBER` with another verb", Command("RINGRAFT MEMBER REMOVE 9")),
    ("`RINGRAFT MOMENT`", Command("RINGRAFT MOMENT")),
    ("`RINGRAFT READ`", Command("RINGRAFT READ g1-i1-t1-b0.run 0 1")),
    ("`RINGRAFT SKIP`", Command("RINGRAFT SKIP 1 999999")),
    ("`RINGRAFT SNAPSHOT`", Command("RINGRAFT SNAPSHOT")),
    ("`RINGRAFT STATUS`", Command("RINGRAFT STATUS")),
    ("`RINGRAFT TRANSFER`", Command("RINGRAFT TRANSFER 1 1")),
    ("`RINGRAFT UPGRADE`", Command("RINGRAFT UPGRADE 1")),
    (
        "`RINGRAFT-REPLAY` with a write of `payroll:1`",
        Command("RINGRAFT-REPLAY shop:marker 1 0 3 SET payroll:1 x"),
    ),
    ("`ringraft backup`", Tool("backup --out $(mktemp -d)")),
    ("`ringraft balance`", Tool("balance off")),
    ("`ringraft bench`", Tool("bench -n 1 --command 'GET payroll:1'")),
    ("`ringraft export`", Tool("export --for redis --out $(mktemp -d)/out.rdb")),
    ("`ringraft import`", Tool("import saved.rdb --into-existing")),
    ("`ringraft member add`", Tool("member add 1=$PEER")),
    ("`ringraft member` with another verb", Tool("member ls")),
    ("`ringraft password`", Tool("password --new-file password")),
    ("`ringraft restore`", Tool("restore --from saved --into-existing")),
    ("`ringraft skip`", Tool("skip --group 1 --entry 999999")),
    ("`ringraft snapshot take`", Tool("snapshot take")),
    ("`ringraft status`", Tool("status")),
    ("`ringraft transfer`", Tool("transfer --group 1 --to 1")),
    ("`ringraft upgrade --to`", Tool("upgrade --to 5")),
    ("`ringraft group split`", Tool("group split 1")),
];

/// A column of the table: a user, whose password is its name twice.
#[derive(Clone, Copy)]
struct Login<'a>(Option<&'a str>);

impl Login<'_> {
    fn password(self) -> Option<String> {
        self.0.map(|user| user.repeat(2))
    }
}

struct Site<'a> {
    cluster: Cluster,
    sentinel: SocketAddr,
    dir: &'a Path,
}

/// The cells of the guide's table that begins with this heading, row by row, the headings first.
fn table(heading: &str) -> Vec<Vec<String>> {
    let rows = GUIDE.lines().skip_while(|line| !line.starts_with(&format!("| {heading} |")));
    let cells =
        |line: &str| line[2..line.len() - 2].split(" | ").map(|cell| cell.replace("\\|", "|")).collect();
    rows.take_while(|line| line.starts_with('|')).filter(|line| !line.starts_with("|-")).map(cells).collect()
}

/// `Ok` if nothing in `said` denies a right. Either way it has what was said.
fn judged(said: String) -> Result<String, String> {
    // A backup is whole without the right to record its time.
    let mut lines = said.lines().filter(|line| !line.contains("metrics do not show this backup"));
    if lines.any(|line| DENIALS.iter().any(|words| line.contains(words))) { Err(said) } else { Ok(said) }
}

fn command(address: SocketAddr, login: Login<'_>, line: &str) -> String {
    let mut client = connect(address);
    if let Some((user, password)) = login.0.zip(login.password()) {
        lines(&mut client, &format!("AUTH {user} {password}"));
    }
    match client.line(line) {
        // The file that SYNC sends is no value of RESP.
        Err(_) if line == "SYNC" => "a file".to_owned(),
        reply => shown(reply.expect("it answers")),
    }
}

fn page(address: SocketAddr, login: Login<'_>, path: &str) -> Result<String, String> {
    let header = login.0.zip(login.password()).map_or_else(String::new, |(user, password)| {
        let encoded = shell(Path::new("."), &format!("printf {user}:{password} | base64")).stdout;
        format!("Authorization: Basic {}\r\n", encoded.trim_ascii().escape_ascii())
    });
    let (mut stream, mut answer) = (TcpStream::connect(address).unwrap(), String::new());
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(format!("GET {path} HTTP/1.0\r\n{header}\r\n").as_bytes()).unwrap();
    stream.read_to_string(&mut answer).unwrap();
    let status = answer.lines().next().unwrap_or_default().to_owned();
    // A probe answers 503 with its objection.
    if status.contains(" 200 ") || status.contains(" 503 ") { Ok(status) } else { Err(status) }
}

impl Site<'_> {
    /// Runs a line of the shell, and returns all that it prints.
    fn run(&self, line: &str) -> String {
        let output = shell(self.dir, &format!("umask 022; PEER={}; {line}", self.cluster.peer_address(1)));
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(!said.contains("Usage:"), "{line}: {said}");
        said
    }

    fn tool(&self, login: Login<'_>, words: &str) -> String {
        let login =
            login.0.zip(login.password()).map(|(user, word)| format!("--user {user} --password {word}"));
        self.run(&format!("$R {words} --target {} {}", self.cluster.address(1), login.unwrap_or_default()))
    }

    fn attempt(&self, probe: &Probe, login: Login<'_>) -> Result<String, String> {
        match probe {
            Command(line) => {
                command(self.cluster.address(1), Login(Some("default")), "SET shop:marker 0");
                judged(command(self.cluster.address(1), login, line))
            }
            Sentinel(line) => {
                let said = command(self.sentinel, login, line);
                if said.contains("at the Sentinel port") { Err(said) } else { judged(said) }
            }
            Page(path) => page(self.cluster.pages_address(1), login, path),
            Tool(words) => judged(self.tool(login, words)),
            Join => {
                let password = login.password().map(|word| format!("--password {word}")).unwrap_or_default();
                let own =
                    format!("--client 127.0.0.1:{} --peer-listen 127.0.0.1:{}", free_ports(1), free_ports(1));
                judged(self.run(&format!(
                    "$R serve --join $PEER --data new --shards 1 {own} --print-config {password}"
                )))
            }
            Files(path) => {
                let holders = format!("grep -rlE 'private-value|[0-9a-f]{{64}}' {path}");
                assert_ne!(self.run(&holders), "", "{path} holds nothing worth protecting");
                let open = self.run(&format!("for file in $({holders}); do find $file -perm /077; done"));
                if open.is_empty() { Err(open) } else { Ok(open) }
            }
        }
    }
}

/// A node with the guide's users, and the files that its tools write.
fn site(dir: &Path) -> Site<'_> {
    let sentinel = SocketAddr::from(([127, 0, 0, 1], free_ports(1)));
    let args = vec!["--password=defaultdefault".into(), format!("--sentinel={sentinel}")];
    let cluster = Cluster::start(&Options { nodes: 1, pages: true, args, ..Options::default() }).unwrap();
    let (site, all) = (Site { cluster, sentinel, dir }, Login(Some("default")));
    site.tool(all, "status --wait 60s");
    let mut client = connect(site.cluster.address(1));
    lines(&mut client, "AUTH defaultdefault; SET shop:1 private-value; SET payroll:1 private-value");
    for row in &table("user")[1..] {
        let [user, rules] = [0, 1].map(|cell| row[cell].trim_matches('`'));
        lines(&mut client, &format!("ACL SETUSER {user} on >{user}{user} {rules}"));
    }
    site.run(&format!("ln -s {} data; echo defaultdefault >password", site.cluster.data(1).display()));
    site.run("mkdir saved restored");
    site.tool(all, "backup --out saved");
    site.tool(all, "export --for redis --out saved.rdb");
    site.run("$R restore --from saved --data restored");
    site
}

#[test]
fn every_cell_of_the_guide_s_table_holds() {
    let (dir, rows) = (data_dir().unwrap(), table("what"));
    let (site, probes) =
        (site(dir.path()), BTreeMap::from_iter(PROBES.iter().map(|(name, probe)| (*name, probe))));
    assert_eq!(rows.len() - 1, PROBES.len(), "each probe has a row");
    let mut wrong = Vec::new();
    for row in &rows[1..] {
        let probe = probes.get(row[0].as_str()).unwrap_or_else(|| panic!("{} has no probe", row[0]));
        assert_eq!(row.len(), rows[0].len(), "{row:?}");
        for (heading, cell) in rows[0].iter().zip(row).skip(1) {
            let outcome =
                site.attempt(probe, Login(heading.strip_prefix('`').map(|user| user.trim_end_matches('`'))));
            if cell != if outcome.is_ok() { "yes" } else { "no" } {
                wrong.push(format!("{}, {heading}: not {cell}, but {:.300}", row[0], format!("{outcome:?}")));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_subcommand_and_every_tool_has_a_row() {
    let rows = table("what");
    let has_row = |name: &str| {
        rows.iter().any(|row| [" ", "`"].iter().any(|end| row[0].contains(&format!("`{name}{end}"))))
    };
    let cluster = steps::one_node(1);
    let Value::Array(commands) =
        lines(&mut connect(cluster.address(1)), "COMMAND LIST FILTERBY PATTERN ringraft?*")
    else {
        panic!("COMMAND LIST answers with a list");
    };
    assert!(commands.len() > 10, "{commands:?}");
    for command in commands.into_iter().map(shown) {
        assert!(has_row(&command.to_uppercase().replace('|', " ")), "the guide's table lacks {command}");
    }
    let help = String::from_utf8(steps::run(&["--help"]).stdout).unwrap();
    let listed =
        help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    let tools = Vec::from_iter(
        listed.filter(|line| !line.starts_with("   ")).filter_map(|line| line.split_whitespace().next()),
    );
    assert!(tools.len() > 10, "{help}");
    for tool in tools.into_iter().filter(|tool| !LOCAL_TOOLS.contains(tool)) {
        assert!(has_row(&format!("ringraft {tool}")), "the guide's table lacks {tool}");
    }
}
