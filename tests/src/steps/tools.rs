//! Runs of the operators' tools.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value as Json;
use testkit::process::{Cluster, find_ringraft};

/// Runs `ringraft` to its end.
pub fn run(args: &[&str]) -> Output {
    let binary = find_ringraft().expect("the binary is there");
    Command::new(binary).args(args).output().expect("it runs")
}

/// Runs `ringraft backup --json`.
pub fn backup(target: SocketAddr, out: &Path) -> Output {
    run(&["backup", "--json", "--target", &target.to_string(), "--out", out.to_str().expect("text")])
}

/// Runs `ringraft restore --json`.
pub fn restore(target: SocketAddr, from: &Path, more: &[&str]) -> Output {
    let target = target.to_string();
    let args = ["restore", "--json", "--target", &target, "--from", from.to_str().expect("text")];
    run(&[&args, more].concat())
}

/// Runs `ringraft restore --check --json`.
pub fn check(from: &Path) -> Output {
    run(&["restore", "--check", "--json", "--from", from.to_str().expect("text")])
}

/// Asserts that a tool has succeeded, and returns its JSON.
#[track_caller]
pub fn succeeded(output: &Output) -> Json {
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

/// It ended with `code`, and said all of `words`.
#[track_caller]
pub fn refused(output: &Output, code: i32, words: &[&str]) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    assert!(words.iter().all(|word| said.contains(word)), "{words:?} are not said: {said}");
}

/// Runs a shell's command line in `dir`, which is also its temporary directory. `$R` is ringraft.
pub fn shell(dir: &Path, line: &str) -> Output {
    let binary = find_ringraft().expect("the binary is there");
    Command::new("sh")
        .args(["-c", line])
        .current_dir(dir)
        .env("TMPDIR", dir)
        .env("R", binary)
        .output()
        .expect("it runs")
}

/// Runs `ringraft group` at all nodes that are up.
pub fn group(cluster: &Cluster, words: &str) -> Output {
    let targets = Vec::from_iter(
        cluster.ids().filter(|id| cluster.is_up(*id)).map(|id| cluster.address(id).to_string()),
    );
    run(&Vec::from_iter(format!("group {words} --target {}", targets.join(",")).split(' ')))
}

/// Splits or merges, and waits for the end.
#[track_caller]
pub fn regroup(cluster: &Cluster, words: &str) {
    let output = group(cluster, &format!("{words} --wait 10m"));
    assert!(output.status.success(), "{words}: {output:?}");
}

/// The ids and the slots of the groups, in the order of those.
pub fn listed(cluster: &Cluster) -> Vec<(u64, Json)> {
    let layout = succeeded(&group(cluster, "ls --json"));
    let groups = layout["groups"].as_array().expect("a list");
    groups.iter().map(|group| (group["id"].as_u64().expect("an id"), group["slots"][0].clone())).collect()
}

/// Splits the first group, and merges that into its new neighbour.
pub fn split_and_merge(cluster: &Cluster) {
    let before = listed(cluster);
    regroup(cluster, &format!("split {}", before[0].0));
    regroup(cluster, &format!("merge {} {}", before[0].0, listed(cluster)[1].0));
    let after = listed(cluster);
    assert!(after[0].0 != before[0].0 && after[0].1 == before[0].1 && after[1..] == before[1..], "{after:?}");
}
