//! The rules of the house that a compiler does not enforce.

mod exports;
mod imports;
mod layers;
mod packages;

use std::path::{Path, PathBuf};

/// The only test file that may sleep.
const SLEEPS: &str = "tests/kit/src/poll.rs";
/// Where `unsafe` may stand.
const UNSAFE: [&str; 3] =
    ["engine/runtime/src/sys", "engine/redis/src/exec/scripts/bridge.rs", "snapshot/src/mmap.rs"];
const RUNTIME: &str = "engine/runtime";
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
    let sleep = [concat!("thread::", "sleep"), concat!("sleep", "(Duration"), concat!(", || fal", "se);")];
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
    let text = std::fs::read_to_string(root().join("docs/internals/testing.md")).expect("it is there");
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

#[test]
fn a_module_with_files_below_it_is_a_folder_with_mod_rs() {
    let mut sources = sources();
    // The programs of the tests are no modules of tests/it/programs.rs.
    sources.retain(|source| !source.path.starts_with("tests/it/programs/"));
    let has_folder = |stem: &str| sources.iter().any(|source| source.path.starts_with(&format!("{stem}/")));
    let beside: Vec<&str> = sources
        .iter()
        .filter_map(|source| source.path.strip_suffix(".rs"))
        .filter(|stem| has_folder(stem))
        .collect();
    assert_eq!(beside, [""; 0], "move each into its folder as mod.rs");
}
