//! The simulation of whole nodes, looked at itself: some seeds pass, and its tables are true.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use ringraft_tests::core_sim::trace::Trace;
use ringraft_tests::node_sim::marks::MARKS;
use ringraft_tests::node_sim::mutants::{MET_BY, MUTANTS, PLAYED};
use ringraft_tests::node_sim::run;

#[test]
fn some_short_lives_keep_all_promises() {
    for seed in [2, 33] {
        run::seed(seed, &Trace::silent()).unwrap();
    }
}

fn sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|end| end == "rs") {
            found.push(path);
        }
    }
}

/// The names in all `what!("...")` of the crates above the core.
fn named(what: &str) -> BTreeSet<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut files = Vec::new();
    for folder in [
        "raftlog",
        "snapshot",
        "net",
        "engine/node",
        "engine/server",
        "engine/redis",
        "engine/cli",
        "engine/machine",
        "engine/client",
        "engine/embed",
    ] {
        sources(&root.join(folder).join("src"), &mut files);
    }
    let call = format!("{what}!(\"");
    let texts: Vec<String> = files.iter().map(|path| fs::read_to_string(path).unwrap()).collect();
    let after = |text: &str| {
        text.split(&call).skip(1).map(|rest| rest.split('"').next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    texts.iter().flat_map(|text| after(text)).collect()
}

#[test]
fn every_mark_and_every_mutant_stands_in_its_table() {
    let table: BTreeSet<String> = MARKS.iter().map(|(name, _)| (*name).to_owned()).collect();
    assert_eq!(named("mark"), table);
    let table: BTreeSet<String> = MUTANTS.iter().map(|(name, _)| (*name).to_owned()).collect();
    assert_eq!(named("mutant"), table);
    assert!(MET_BY.iter().all(|(name, _)| table.contains(*name)), "a seed for a mutant that is none");
    assert!(PLAYED.iter().all(|(name, _)| table.contains(*name)), "a script for a mutant that is none");
}
