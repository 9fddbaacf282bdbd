//! The first steps that the guide shows, with its own lines: a newcomer kills a node, and sees it lost and healed.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use testkit::needs;
use testkit::poll;
use testkit::process::{Process, Spec, data_dir, find_ringraft};

const FIRST_STEPS: &str = include_str!("../../docs/guide/first-steps.md");

/// A cluster forms, and a killed node is back, within this.
const SOON: Duration = Duration::from_secs(60);

/// The commands of the guide that begin with `words`, without their comments.
fn commands(words: &str) -> Vec<&'static str> {
    let lines = FIRST_STEPS.lines().filter(|line| line.starts_with(words));
    lines.map(|line| line.split(" #").next().unwrap_or_default().trim()).collect()
}

/// What a command line of the guide prints in `folder`, where the cluster listens at `ports` instead of the usual ones.
fn run(folder: &Path, ports: &[String], line: &str) -> String {
    let line = (1..).zip(ports).fold(line.to_owned(), |line, (node, port)| {
        line.replace(&format!("-p 6{node}01"), &format!("-p {port}"))
    });
    let output =
        Command::new("sh").args(["-c", &line]).current_dir(folder).output().expect("there is a shell");
    let said = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    println!("$ {line}\n{said}{}", String::from_utf8_lossy(&output.stderr));
    said
}

#[test]
fn the_killed_node_of_the_first_steps_comes_back_and_the_others_go_on() {
    if needs::program("redis-cli").is_none() {
        return;
    }
    let folder = data_dir().expect("a folder");
    let start = commands("ringraft dev").into_iter().next().expect("the guide starts a cluster");
    let spec = Spec {
        name: start.to_owned(),
        program: find_ringraft().expect("it is built"),
        args: start.split(' ').skip(1).map(Into::into).collect(),
        log: folder.path().join("dev.log"),
    };
    let words = ["env", "-C", folder.path().to_str().expect("a plain path")];
    let mut dev = Process::start(spec.behind(&words)).expect("it starts");
    let deadline = Instant::now() + SOON;
    let ports: Vec<String> = (1..=3)
        .map(|node| {
            let line = dev.wait_line(&format!("node {node} "), deadline).expect("its address");
            line.rsplit(':').next().expect("a port").to_owned()
        })
        .collect();
    let run = |line: &str| run(folder.path(), &ports, line);
    let process = |node: u16| run(&format!("cat try/node-{node}/LOCK"));

    assert_eq!(run(commands("redis-cli -p 6101 set")[0]), "OK");
    assert_eq!(run(commands("redis-cli -p 6301 get")[0]), "world");
    assert_eq!(run(commands("redis-cli -p 6201 incr")[0]), "1");
    let before = [1, 2, 3].map(process);
    let kill = commands("kill -9");
    assert_eq!(kill.len(), 1);
    run(kill[0]);
    dev.wait_line("node 2 ended", deadline).expect("it says what happened");
    let again = commands("redis-cli -p 6101 incr")[0];
    assert!(
        poll::until(deadline, || run(again).parse().is_ok_and(|visits: u32| visits > 1)),
        "two of three go on"
    );
    dev.wait_line("node 2 runs again", deadline).expect("it heals");
    assert!(poll::until(deadline, || run("redis-cli -p 6201 get hello") == "world"));
    let after = [1, 2, 3].map(process);
    assert_eq!((&after[0], &after[2]), (&before[0], &before[2]), "only that node ended");
    assert_ne!(after[1], before[1]);

    dev.terminate();
    let ended = dev.wait_exit(Instant::now() + SOON).expect("it ends");
    assert!(ended.success(), "{ended}");
    assert!(!folder.path().join("try").exists(), "nothing is left");
}
