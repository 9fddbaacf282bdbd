//! Runs the suites against three nodes of the SQL database, and kills their leader again and again.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

/// The leader is killed after this many tests.
const TESTS_PER_KILL: usize = 10;

struct Process(Child);

impl Process {
    fn start(command: &mut Command) -> Process {
        Process(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap())
    }

    fn ask(&mut self, line: &str) -> String {
        writeln!(self.0.stdin.as_mut().unwrap(), "{line}").unwrap();
        BufReader::new(self.0.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _has_ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn the_suites_pass_while_leaders_are_killed() {
    // On a loopback host of its own, no outgoing connection takes the port of a killed node.
    let ([low, middle, ..], dir) = (std::process::id().to_le_bytes(), tempfile::tempdir().unwrap());
    let listeners = [(); 6].map(|()| TcpListener::bind(format!("127.33.{middle}.{low}:0")).unwrap());
    let [one, two, three, clients @ ..] =
        listeners.map(|listener| listener.local_addr().unwrap().to_string());
    let start = |at: usize| {
        let (node, peers) = ((at + 1).to_string(), format!("1={one},2={two},3={three}"));
        Process::start(Command::new(env!("CARGO_BIN_EXE_sql")).current_dir(&dir).args([
            &node,
            &node,
            &peers,
            &clients[at],
        ]))
    };
    let (mut nodes, mut kills) = (Vec::from_iter((0..3).map(start)), 0);
    let mut suites = Command::new(std::env::current_exe().unwrap());
    let mut suites = Process::start(suites.env(crate::CLUSTER, clients.join(",")).args([
        "--test-threads=1",
        "--skip=kills::",
        "--skip=ranges::",
    ]));
    for (number, line) in (1..).zip(BufReader::new(suites.0.stdout.take().unwrap()).lines()) {
        println!("{}", line.unwrap());
        if number % TESTS_PER_KILL == 0
            && let Some(at) = (0..3).find(|at| nodes[*at].ask("leader") == (at + 1).to_string())
        {
            drop(nodes.remove(at));
            nodes.insert(at, start(at));
            kills += 1;
        }
    }
    assert!(suites.0.wait().unwrap().success() && kills >= 5, "after {kills} kills");
}
