//! Reads from the sources which module of a package imports which.

use std::collections::{BTreeMap, BTreeSet};

use super::sources;

/// The path of a module below its crate.
pub(super) type Module = Vec<String>;

/// Each module with those that it imports.
pub(super) type Imports = BTreeMap<Module, BTreeSet<Module>>;

/// Files and folders that only tests compile, beside those with "tests" in their names.
const OF_TESTS: [&str; 3] = ["fixtures.rs", "test_keys.rs", "forming/simulation/"];

/// The imports in the product code of the package in `folder`. A name that `lib.rs` passes on counts for its own module.
pub(super) fn imports_of(folder: &str) -> Imports {
    let mut files = BTreeMap::new();
    for source in sources() {
        let Some(path) = source.path.strip_prefix(&format!("{folder}/src/")) else { continue };
        if source.is_test() || OF_TESTS.iter().any(|name| path.contains(name)) {
            continue;
        }
        let names = path.trim_end_matches(".rs").split('/').filter(|name| !matches!(*name, "mod" | "lib"));
        let text = source.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let code: Vec<&str> = text.lines().map(|line| line.split("//").next().unwrap_or_default()).collect();
        // A visibility names a module, and imports nothing.
        let paths = paths_in(&code.join(" ").replace("pub(in crate::", "pub(in "));
        files.insert(names.map(str::to_owned).collect::<Module>(), paths);
    }
    let of_root = files.remove(&Module::new()).expect("a package has a lib.rs");
    let follow = |mut at: Module, path: &str| {
        for name in path.split("::") {
            let below = [&at[..], &[name.to_owned()]].concat();
            match name {
                "super" => _ = at.pop(),
                _ if files.contains_key(&below) => at = below,
                _ => return (at, name.to_owned()),
            }
        }
        (at, String::new())
    };
    let resolve = |module: &Module, path: &str| {
        let (found, name) = match path.strip_prefix("crate::") {
            Some(rest) => follow(Module::new(), rest),
            None => follow(module.clone(), path),
        };
        let passed_on = of_root.iter().find(|path| found.is_empty() && path.ends_with(&format!("::{name}")));
        passed_on.map_or(found, |path| follow(Module::new(), path.trim_start_matches("crate::")).0)
    };
    let imports = |(module, paths): (&Module, &Vec<String>)| {
        let found = paths.iter().map(|path| resolve(module, path));
        (module.clone(), found.filter(|other| other != module && !other.is_empty()).collect())
    };
    files.iter().map(imports).collect()
}

/// The modules that stand in a cycle of imports, or between two cycles.
pub(super) fn in_cycles(mut left: Imports) -> Vec<String> {
    loop {
        let imported: BTreeSet<Module> =
            left.values().flatten().filter(|other| left.contains_key(*other)).cloned().collect();
        let count = left.len();
        left.retain(|module, others| imported.contains(module) && !others.is_disjoint(&imported));
        if left.len() == count {
            return left.keys().map(|module| module.join("::")).collect();
        }
    }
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
