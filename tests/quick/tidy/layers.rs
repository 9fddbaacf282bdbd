//! The order of the folders in each package.

use std::collections::{BTreeMap, BTreeSet};

use super::imports::{Imports, imports_of, in_cycles};
use super::{assert_absent, sources};

/// The packages of the product, but the Raft core: that is one type, whose files are its chapters.
const PACKAGES: [&str; 13] = [
    "engine/cli",
    "engine/client",
    "engine/embed",
    "engine/load",
    "engine/machine",
    "engine/node",
    "engine/redis",
    "engine/runtime",
    "engine/server",
    "engine/tool",
    "net",
    "raftlog",
    "snapshot",
];

/// The most files that a crate's root has beside `lib.rs`.
const LOOSE_FILES_MAX: usize = 5;

/// The imports between the modules directly below `parent`, each with all that is below it.
fn between_children(imports: &Imports, parent: &[String]) -> Imports {
    let child = |module: &[String]| {
        module.get(..=parent.len()).filter(|_| module.starts_with(parent)).map(<[_]>::to_vec)
    };
    let mut between = Imports::new();
    for (module, others) in imports {
        let Some(from) = child(module) else { continue };
        let others: Vec<_> =
            others.iter().filter_map(|other| child(other)).filter(|to| *to != from).collect();
        between.entry(from).or_default().extend(others);
    }
    between
}

/// Asserts that each top-level module of a package is in `layers`, and imports only those before it.
fn assert_layers(folder: &str, layers: &[&str]) {
    let height = |name: &str| {
        let found = layers.iter().position(|layer| *layer == name);
        found.unwrap_or_else(|| panic!("{name} is no layer of {folder}"))
    };
    for (module, others) in between_children(&imports_of(folder), &[]) {
        let own = height(&module[0]);
        let above: Vec<_> = others.iter().filter(|other| height(&other[0]) > own).collect();
        assert!(above.is_empty(), "in {folder}, {module:?} imports {above:?}");
    }
}

#[test]
fn no_folders_of_a_package_import_each_other() {
    let mut found = Vec::new();
    for folder in PACKAGES {
        let imports = imports_of(folder);
        assert!(imports.values().any(|others| !others.is_empty()), "the imports of {folder} were found");
        let folders: BTreeSet<&[String]> = imports.keys().map(|module| &module[..module.len() - 1]).collect();
        for parent in &folders {
            let mut between = between_children(&imports, parent);
            between.retain(|module, _| parent.is_empty() || folders.contains(&module[..]));
            found.extend(in_cycles(between).into_iter().map(|module| format!("{folder}: {module}")));
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn the_root_of_a_package_has_few_files() {
    let sources = sources();
    for folder in PACKAGES {
        let below = sources.iter().filter_map(|source| source.path.strip_prefix(&format!("{folder}/src/")));
        let loose: Vec<&str> = below.filter(|path| !path.contains('/') && *path != "lib.rs").collect();
        assert!(loose.len() <= LOOSE_FILES_MAX, "{folder} has {loose:?}");
    }
}

#[test]
fn a_layer_of_the_engine_imports_only_those_before_it_in_its_lib_rs() {
    let text = std::fs::read_to_string(super::root().join("engine/node/src/lib.rs")).expect("it is there");
    let layers: Vec<&str> =
        text.lines().filter_map(|line| line.strip_prefix("pub mod ")?.strip_suffix(';')).collect();
    assert_layers("engine/node", &layers);
}

#[test]
fn a_layer_of_the_redis_package_imports_only_the_layers_below_it() {
    assert_layers(
        "engine/redis",
        &["base", "data", "spec", "entry", "exec", "front", "commands", "registry"],
    );
}

#[test]
fn a_layer_of_the_log_or_the_store_imports_only_the_layers_below_it() {
    let of_log = "batch_seq error options format stats disk index writer recovery log inspect fuzzing";
    assert_layers("raftlog", &of_log.split(' ').collect::<Vec<_>>());
    let of_store =
        "format error begun machine mmap folder file compaction cache store loader flush transfer fuzzing";
    assert_layers("snapshot", &of_store.split(' ').collect::<Vec<_>>());
}

/// The imports among the files of the shard, by their paths below it.
fn imports_of_the_shard() -> Imports {
    let below = |module: &Vec<String>| (module[0] == "shard").then(|| module[1..].to_vec());
    let imports = imports_of("engine/node");
    imports
        .iter()
        .filter_map(|(module, others)| Some((below(module)?, others.iter().filter_map(below).collect())))
        .collect()
}

#[test]
fn no_files_of_the_shard_import_each_other() {
    let imports = imports_of_the_shard();
    assert!(imports.values().map(BTreeSet::len).sum::<usize>() > 200, "the imports were found");
    assert_eq!(in_cycles(imports), [""; 0]);
}

#[test]
fn a_part_of_the_shard_imports_only_the_parts_below_it() {
    let below: BTreeMap<&str, &[&str]> = BTreeMap::from([
        ("log", &[][..]),
        ("peers", &["log"]),
        ("groups", &["log", "peers"]),
        ("store", &["log", "peers", "groups"]),
        ("cluster", &["log", "peers", "groups"]),
    ]);
    for (module, imports) in imports_of_the_shard() {
        let Some((part, allowed)) = module.first().and_then(|part| below.get_key_value(part.as_str())) else {
            continue;
        };
        for other in imports.iter().map(|other| other.first().map_or("the shard", String::as_str)) {
            let is_shared = other != "the shard" && !below.contains_key(other);
            assert!(is_shared || other == *part || allowed.contains(&other), "{module:?} imports {other}");
        }
    }
}

#[test]
fn only_the_adapter_of_state_machines_freezes_and_thaws_them() {
    let sources = sources();
    let is_of_engine =
        |path: &str| path.starts_with("engine/node/src/") || path.starts_with("engine/server/src/");
    let others = sources.iter().filter(|source| is_of_engine(&source.path) && !source.is_test());
    assert_absent(others.filter(|source| !source.path.contains("/compat/")), &["freeze", "thaw"], false);
}
