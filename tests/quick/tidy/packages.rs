//! What each package may be built from.

use std::collections::BTreeSet;
use std::process::Command;

use super::{assert_absent, root, sources};

/// Crates that touch the system, a clock or threads: none of them below the pure Raft core.
const IMPURE: [&str; 12] = [
    "libc",
    "glommio",
    "io-uring",
    "rustix",
    "nix",
    "mio",
    "socket2",
    "tokio",
    "smol",
    "async-std",
    "getrandom",
    "ringraft-runtime",
];

/// What `cargo tree` prints with these arguments, a package a line, without those of tests.
fn cargo_tree(args: &[&str]) -> String {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["tree", "--offline", "--edges", "normal,build", "--prefix", "none"])
        .args(args)
        .current_dir(root())
        .output()
        .expect("cargo runs where it runs the tests");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("names of packages")
}

/// The name and the version of each package that `package` is built from, with these features.
fn versions_in(package: &str, features: &str) -> BTreeSet<(String, String)> {
    let text = cargo_tree(&["--package", package, "--features", features, "--format", "{p}"]);
    let words = text.lines().map(|line| line.split_whitespace().map(str::to_owned));
    words.filter_map(|mut words| words.next().zip(words.next())).collect()
}

/// Asserts that `package` is built from itself and from none of `others`.
fn assert_without(package: &str, features: &str, others: &[&str]) {
    let names: BTreeSet<String> = versions_in(package, features).into_iter().map(|(name, _)| name).collect();
    assert!(names.contains(package), "{names:?}");
    let found: Vec<&&str> = others.iter().filter(|name| names.contains(**name)).collect();
    assert!(found.is_empty(), "{package} depends on {found:?}");
}

#[test]
fn the_raft_core_is_built_from_no_runtime_and_no_libc() {
    assert_without("ringraft-raft", "", &IMPURE);
}

#[test]
fn a_machine_and_its_client_need_nothing_of_linux() {
    assert_without("ringraft-machine", "", &IMPURE);
    assert_without(
        "ringraft-client",
        "ring",
        &["ringraft-runtime", "glommio", "io-uring", "rustix", "nix", "memmap2"],
    );
    let (sources, folders) = (sources(), ["engine/client/", "engine/machine/", "engine/raft/"]);
    let portable =
        sources.iter().filter(|source| folders.iter().any(|folder| source.path.starts_with(folder)));
    assert_absent(portable, &["std::os", "mio::unix", "/proc/", "/dev/"], true);
}

#[test]
fn a_package_is_built_from_no_package_above_it() {
    assert_without("ringraft-node", "", &["ringraft-redis", "mlua", "clap"]);
    assert_without("ringraft-redis", "", &["ringraft-node"]);
    assert_without("ringraft-server", "", &["ringraft-embed", "clap"]);
    assert_without("ringraft-load", "", &["ringraft-server", "ringraft-redis"]);
    assert_without("ringraft-testkit", "shelf", &["ringraft-node", "ringraft-redis"]);
}

#[test]
fn a_program_with_a_map_builds_no_redis_and_chooses_its_tls() {
    assert_without("ringraft-embed", "", &["ringraft-redis", "mlua", "clap", "rustls", "aws-lc-rs", "ring"]);
    assert_without("ringraft-embed", "ring", &["ringraft-redis", "aws-lc-rs"]);
    assert_without("ringraft-embed", "aws-lc-rs", &["ringraft-redis", "ring"]);
    let crates = versions_in("ringraft-embed", "").len();
    assert!(crates <= 135, "{crates} crates");
}

#[test]
fn a_plain_build_makes_the_server_without_features_of_tests() {
    let text = cargo_tree(&["--format", "{p} features:{f}"]);
    let ours: Vec<&str> = text.lines().filter(|line| line.starts_with("ringraft")).collect();
    assert!(ours[0].starts_with("ringraft v") && ours[0].ends_with("features:cli,default"), "{ours:#?}");
    let lists = ours.iter().filter_map(|line| line.trim_end_matches(" (*)").split("features:").nth(1));
    let features: BTreeSet<&str> = lists.flat_map(|list| list.split(',')).collect();
    assert_eq!(
        features,
        BTreeSet::from(["", "aws-lc-rs", "clap", "cli", "default", "node", "rdb", "redis", "tls"])
    );
}
