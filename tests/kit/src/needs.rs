//! What a test needs beyond the workspace, and how it skips without that.
//!
//! A skipped test passes, so a run that provides something names it in [`PROVIDED`]: then a test that misses it fails.

use std::fmt::Display;
use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;

use crate::process::find_program;

/// The environment variable that lists what is provided, separated by spaces. `.ci/run` sets it.
pub const PROVIDED: &str = "RINGRAFT_PROVIDED";

/// Whether tests take their large forms, as in `.ci/run long`.
pub fn is_long() -> bool {
    std::env::var_os("RINGRAFT_LONG").is_some()
}

/// Whether the running test, which is one of the longest, is left to `.ci/run long`. If so, it prints that.
pub fn is_left_to_long_run() -> bool {
    if !is_long() {
        skip("long", "it runs only with RINGRAFT_LONG=1");
    }
    !is_long()
}

/// `short`, or `long` in the large form.
pub fn size<T>(short: T, long: T) -> T {
    if is_long() { long } else { short }
}

/// The seeds on which a simulator's script is played: the first `count`, or those of `RINGRAFT_SCRIPT_SEEDS`, which is `N` or `FROM..TO`.
pub fn script_seeds(count: u64) -> Range<u64> {
    let Ok(text) = std::env::var("RINGRAFT_SCRIPT_SEEDS") else { return 0..count };
    let (from, to) = text.split_once("..").unwrap_or(("0", &text));
    match (from.parse(), to.parse()) {
        (Ok(from), Ok(to)) if from < to => from..to,
        _ => panic!("RINGRAFT_SCRIPT_SEEDS is '{text}', which names no seeds; expected N or FROM..TO"),
    }
}

/// Prints that the running test skips for lack of `need`: a program's name, `python-packages`, `node-packages`, `released`,
/// `corpora`, or a feature of the kernel.
///
/// # Panics
///
/// If [`PROVIDED`] lists `need`.
pub fn skip(need: &str, why: impl Display) {
    let provided = std::env::var(PROVIDED).unwrap_or_default();
    let is_provided = provided.split_whitespace().any(|name| name == need);
    assert!(!is_provided, "{PROVIDED} lists {need}, so this test must not skip: {why}");
    // Not `println!`: the test runner hides what a passing test prints.
    let test = std::thread::current();
    let _unseen = writeln!(std::io::stderr(), "skipped in {}: {why}", test.name().unwrap_or("a test"));
}

/// Finds a folder of public test vectors, in `$RINGRAFT_CORPORA` or beside the checkout. `None`: the test [skips](skip).
pub fn corpus(name: &str) -> Option<PathBuf> {
    let beside = || PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../shared/corpora"));
    let dir = std::env::var_os("RINGRAFT_CORPORA").map_or_else(beside, PathBuf::from).join(name);
    if !dir.is_dir() {
        skip("corpora", format_args!("RINGRAFT_CORPORA names no folder with {name}"));
    }
    dir.is_dir().then_some(dir)
}

/// Finds an installed program. `None`: the test [skips](skip).
pub fn program(name: &str) -> Option<PathBuf> {
    let found = find_program(name);
    if found.is_none() {
        skip(name, format_args!("{name} is not installed"));
    }
    found
}
