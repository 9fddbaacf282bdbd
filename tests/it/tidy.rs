//! The rules of the house that a compiler does not enforce.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The only test file that may sleep.
const SLEEPS: &str = "tests/kit/src/poll.rs";
/// Where `unsafe` may stand.
const UNSAFE: [&str; 2] = ["engine/runtime/src/sys", "snapshot/src/mmap.rs"];
const RUNTIME: &str = "engine/runtime";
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

fn root() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
    root.expect("this package is a folder of the workspace").to_path_buf()
}

/// A source file: its path below the root, and its text.
struct Source {
    path: String,
    text: String,
}

impl Source {
    /// Its code, without comments and, unless `tests`, without its unit tests.
    fn code(&self, tests: bool) -> impl Iterator<Item = &str> {
        let wanted = move |line: &&str| tests || !line.starts_with("#[cfg(test)]");
        self.text.lines().take_while(wanted).map(|line| line.split("//").next().unwrap_or_default())
    }

    fn is_test(&self) -> bool {
        self.path.starts_with("tests/") || self.path.contains("/tests/") || self.path.ends_with("tests.rs")
    }
}

fn collect(dir: &Path, root: &Path, sources: &mut Vec<Source>) {
    for entry in std::fs::read_dir(dir).expect("a folder of the workspace") {
        let path = entry.expect("an entry of it").path();
        let name = path.file_name().expect("entries have names").to_string_lossy().into_owned();
        if path.is_dir() {
            if name != "target" && name != "golden" && !name.starts_with('.') {
                collect(&path, root, sources);
            }
        } else if name.ends_with(".rs") || name == "Cargo.toml" {
            let relative = path.strip_prefix(root).expect("it is below the root").to_string_lossy();
            let text = std::fs::read_to_string(&path).expect("sources are text");
            sources.push(Source { path: relative.into_owned(), text });
        }
    }
}

fn all_files() -> Vec<Source> {
    let mut sources = Vec::new();
    collect(&root(), &root(), &mut sources);
    sources
}

fn sources() -> Vec<Source> {
    let mut sources = all_files();
    sources.retain(|source| source.path.ends_with(".rs"));
    assert!(sources.len() > 20, "the walk found the workspace");
    sources
}

/// Asserts that no code line has any of `words`, naming those that do.
fn assert_absent<'a>(sources: impl Iterator<Item = &'a Source>, words: &[&str], tests: bool) {
    let mut found = Vec::new();
    for source in sources {
        for (line, code) in source.code(tests).enumerate() {
            if words.iter().any(|word| code.contains(word)) {
                found.push(format!("{}:{}: {}", source.path, line + 1, code.trim()));
            }
        }
    }
    assert!(found.is_empty(), "{words:?} must not stand here:\n{}", found.join("\n"));
}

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

/// All packages that `package` is built from.
fn built_from(package: &str) -> BTreeSet<String> {
    let text = cargo_tree(&["--package", package, "--format", "{lib} {p}"]);
    text.lines().filter_map(|line| line.split_whitespace().nth(1)).map(str::to_string).collect()
}

#[test]
fn the_raft_core_is_built_from_no_runtime_and_no_libc() {
    let packages = built_from("ringraft-raft");
    assert!(packages.contains("ringraft-raft"), "{packages:?}");
    let impure: Vec<&str> = IMPURE.into_iter().filter(|name| packages.contains(*name)).collect();
    assert!(impure.is_empty(), "the raft core depends on {impure:?}");
}

#[test]
fn a_plain_build_makes_the_server_without_features_of_tests() {
    let text = cargo_tree(&["--format", "{p} features:{f}"]);
    let ours: Vec<&str> = text.lines().filter(|line| line.starts_with("ringraft")).collect();
    assert!(ours[0].starts_with("ringraft v") && ours[0].ends_with("features:cli,default"), "{ours:#?}");
    let has_features = |line: &&&str| !line.trim_end_matches(" (*)").ends_with("features:");
    assert_eq!(ours.iter().filter(has_features).count(), 1, "{ours:#?}");
}

#[test]
fn only_the_runtime_names_glommio_and_the_ring() {
    let outside: Vec<Source> = all_files()
        .into_iter()
        .filter(|file| !file.path.starts_with(RUNTIME) && file.path != "Cargo.toml")
        .collect();
    // Written in two parts, or this file would name them.
    let words = [concat!("glom", "mio::"), concat!("io_", "uring::"), concat!("glom", "mio.workspace")];
    assert_absent(outside.iter(), &words, true);
}

#[test]
fn every_test_runs_and_none_waits_by_sleeping() {
    let sources = sources();
    assert_absent(sources.iter(), &[concat!("#[ign", "ore")], true);
    let sleep = [concat!("thread::", "sleep"), concat!("sleep", "(Duration")];
    let tests = sources.iter().filter(|source| source.is_test() && source.path != SLEEPS);
    assert_absent(tests, &sleep, true);
    // In the other files everything after the first `#[cfg(test)]` is a test.
    for source in sources.iter().filter(|source| !source.is_test()) {
        let count =
            |tests| source.code(tests).filter(|code| sleep.iter().any(|word| code.contains(word))).count();
        assert_eq!(count(true), count(false), "a test in {} sleeps", source.path);
    }
}

#[test]
fn unsafe_stands_only_where_it_is_allowed() {
    let sources = sources();
    let elsewhere =
        sources.iter().filter(|source| !UNSAFE.iter().any(|allowed| source.path.starts_with(allowed)));
    let words = [
        concat!("uns", "afe {"),
        concat!("uns", "afe fn"),
        concat!("uns", "afe impl"),
        concat!("uns", "afe trait"),
    ];
    assert_absent(elsewhere, &words, true);
}

/// `file.rs::function`, as the documentation names what checks something.
#[test]
fn what_the_documentation_says_to_check_something_exists() {
    let sources = sources();
    let text = std::fs::read_to_string(root().join("docs/TESTING.md")).expect("it is there");
    let named: Vec<(&str, &str)> = text.split('`').filter_map(|code| code.split_once(".rs::")).collect();
    assert!(named.len() > 20, "{} are named", named.len());
    for (file, item) in named {
        let file = format!("/{file}.rs");
        let name = item.rsplit("::").next().expect("at least one");
        let declared = format!("fn {name}(");
        let exists = |source: &Source| format!("/{}", source.path).ends_with(&file);
        let found =
            sources.iter().filter(|source| exists(source)).any(|source| source.text.contains(&declared));
        assert!(found, "{file} has no {name}");
    }
}

const SHARD: &str = "engine/src/shard/";

/// The product files of the shard by their module paths below it, each with the modules that it imports.
fn imports_of_the_shard() -> BTreeMap<Vec<String>, BTreeSet<Vec<String>>> {
    let mut files = BTreeMap::new();
    for source in sources().iter().filter(|source| !source.is_test() && !source.path.ends_with("fixtures.rs"))
    {
        let Some(path) = source.path.strip_prefix(SHARD).and_then(|path| path.strip_suffix(".rs")) else {
            continue;
        };
        let module: Vec<String> = path.split('/').filter(|name| *name != "mod").map(str::to_owned).collect();
        let text = source.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let code: Vec<&str> = text.lines().map(|line| line.split("//").next().unwrap_or_default()).collect();
        // A visibility names a module, and imports nothing.
        files.insert(module, code.join(" ").replace("pub(in crate::", "pub(in "));
    }
    let imports = |module: &Vec<String>, code: &str| {
        let mut found = BTreeSet::new();
        for path in paths_in(code) {
            let (mut at, rest) = match path.strip_prefix("crate::shard::") {
                Some(rest) => (Vec::new(), rest),
                None => (module.clone(), path.as_str()),
            };
            for name in rest.split("::") {
                let below = [&at[..], &[name.to_owned()]].concat();
                match name {
                    "super" => _ = at.pop(),
                    _ if files.contains_key(&below) => at = below,
                    _ => break,
                }
            }
            found.extend(Some(at).filter(|at| at != module));
        }
        found
    };
    files.iter().map(|(module, code)| (module.clone(), imports(module, code))).collect()
}

/// All paths in some code, with `a::{b, c}` spelled out.
fn paths_in(code: &str) -> Vec<String> {
    let (mut paths, mut prefixes, mut word) = (Vec::new(), vec![String::new()], String::new());
    for char in code.chars() {
        if char.is_alphanumeric() || matches!(char, '_' | ':') {
            word.push(char);
            continue;
        }
        let (word, prefix) = (std::mem::take(&mut word), prefixes.last().cloned().unwrap_or_default());
        if char == '{' {
            prefixes.push(if word.ends_with("::") { prefix + &word } else { String::new() });
            continue;
        }
        paths.extend(Some(prefix + &word).filter(|path| !word.is_empty() && path.contains("::")));
        if char == '}' {
            prefixes.pop();
        }
    }
    paths
}

#[test]
fn no_files_of_the_shard_import_each_other() {
    let mut left = imports_of_the_shard();
    assert!(left.values().map(BTreeSet::len).sum::<usize>() > 200, "the imports were found");
    // A file goes once all that it imports have gone. What stays is in a cycle, or imports one.
    while let Some(free) =
        left.iter().find(|(_, imports)| imports.iter().all(|other| !left.contains_key(other)))
    {
        let module = free.0.clone();
        left.remove(&module);
    }
    assert!(left.is_empty(), "{:?}", left.keys().map(|module| module.join("::")).collect::<Vec<_>>());
}

#[test]
fn a_part_of_the_shard_imports_only_the_parts_below_it() {
    let below: BTreeMap<&str, &[&str]> = BTreeMap::from([
        ("clients", &[][..]),
        ("log", &[]),
        ("peers", &["log"]),
        ("groups", &["log", "peers"]),
        ("store", &["log", "peers", "groups"]),
        ("members", &["log", "peers", "groups"]),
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

/// The layers of `engine/redis`, from the lowest. Above them stands `registry.rs`, which no layer imports.
const REDIS_LAYERS: [&str; 7] = ["base", "data", "spec", "entry", "exec", "front", "commands"];

/// The product files of `engine/redis`, each with its path below `src` and the paths in its code.
fn paths_in_the_redis_package() -> Vec<(String, Vec<String>)> {
    let paths = |source: &Source| {
        let file = source.path.strip_prefix("engine/redis/src/").filter(|file| *file != "test_keys.rs")?;
        let text = source.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let code: Vec<&str> = text.lines().map(|line| line.split("//").next().unwrap_or_default()).collect();
        Some((file.to_owned(), paths_in(&code.join(" "))))
    };
    let files: Vec<_> = sources().iter().filter(|source| !source.is_test()).filter_map(paths).collect();
    assert!(files.len() > 100, "the package was found");
    files
}

#[test]
fn a_layer_of_the_redis_package_imports_only_the_layers_below_it() {
    for (file, paths) in paths_in_the_redis_package() {
        let Some((layer, below)) = file.split_once('/') else {
            assert!(matches!(file.as_str(), "lib.rs" | "registry.rs"), "{file} belongs in a layer");
            continue;
        };
        let height = REDIS_LAYERS.iter().position(|name| *name == layer).expect("each folder is a layer");
        // Its own layer is as far as `super` may reach.
        let beyond =
            "super::".repeat(below.matches('/').count() + 2 - usize::from(below.ends_with("mod.rs")));
        let is_allowed = |top: &str| match layer {
            // The crate's public names are those of lower layers, but for the two that lead to the registry.
            "commands" => !matches!(top, "registry" | "table" | "help"),
            _ => REDIS_LAYERS[..=height].contains(&top),
        };
        for path in paths {
            let top = path.strip_prefix("crate::").and_then(|rest| rest.split("::").next());
            assert!(top.is_none_or(is_allowed) && !path.starts_with(&beyond), "{file} imports {path}");
        }
    }
}

#[test]
fn only_the_registry_imports_the_redis_commands() {
    let mut files = paths_in_the_redis_package();
    files.retain(|(file, paths)| {
        !file.starts_with("commands/") && paths.iter().any(|path| path.contains("commands::"))
    });
    assert_eq!(files.iter().map(|(file, _)| file).collect::<Vec<_>>(), ["registry.rs"]);
}

#[test]
fn a_module_with_files_below_it_is_a_folder_with_mod_rs() {
    let sources = sources();
    let has_folder = |stem: &str| sources.iter().any(|source| source.path.starts_with(&format!("{stem}/")));
    let beside: Vec<&str> = sources
        .iter()
        .filter_map(|source| source.path.strip_suffix(".rs"))
        .filter(|stem| has_folder(stem))
        .collect();
    assert_eq!(beside, [""; 0], "move each into its folder as mod.rs");
}
