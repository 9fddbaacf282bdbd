//! The packages that programs depend on export by list, so that no `pub` item becomes a promise by accident.
//!
//! Their public modules have no glob, pass on no module of an inner package, and define no item but the released ones.

use std::collections::BTreeMap;

use super::{Source, sources};

/// Those packages. One of them may pass on a module of another, because that module is a list too.
const PROMISED: [&str; 4] = ["ringraft", "embed", "client", "machine"];
/// What stands behind these attributes is for the project's own tests.
const FOR_TESTS: [&str; 3] =
    ["#[cfg(test)]", r#"#[cfg(feature = "simulation")]"#, r#"#[cfg(feature = "fuzzing")]"#];

/// A name that a module declares.
struct Item {
    name: String,
    kind: Kind,
    is_public: bool,
    is_hidden: bool,
}

enum Kind {
    Module,
    /// An import of this path.
    Use(String),
    Definition,
}

/// The items of all modules, by paths that begin with the workspace's name of a package.
#[derive(Default)]
struct Modules(BTreeMap<String, Vec<Item>>);

/// The paths in a tree such as `a::{b, c::{self, d as e}}`, each with the name that it gets.
fn leaves(tree: &str) -> Vec<(String, String)> {
    let (mut prefixes, mut found) = (Vec::new(), Vec::new());
    for piece in format!("{tree},").split_inclusive(['{', ',', '}']) {
        let (text, mark) = piece.split_at(piece.len() - 1);
        if mark == "{" {
            prefixes.push(text.trim().to_owned());
        } else if !text.trim().is_empty() {
            let whole = (prefixes.concat() + text.trim()).replace("::self", "");
            let (path, name) = whole.split_once(" as ").unwrap_or((&whole, &whole));
            found.push((path.to_owned(), name.rsplit("::").next().unwrap_or(name).to_owned()));
        }
        if mark == "}" {
            prefixes.pop();
        }
    }
    found
}

fn package_of(path: &str) -> &str {
    path.split("::").next().unwrap_or(path)
}

impl Modules {
    fn of(sources: &[Source]) -> Modules {
        let mut modules = Modules::default();
        for source in sources.iter().filter(|source| !source.is_test()) {
            let Some((folder, file)) = source.path.split_once("/src/") else { continue };
            let package = if folder == "engine" { "ringraft" } else { folder.trim_start_matches("engine/") };
            let below = file.trim_end_matches(".rs").split('/').filter(|part| !["lib", "mod"].contains(part));
            let path = Vec::from_iter([package].into_iter().chain(below)).join("::");
            modules.read(path, &Vec::from_iter(source.code(true)));
        }
        modules
    }

    /// Reads a module. It relies on rustfmt, which begins each item at the start of a line.
    fn read(&mut self, path: String, lines: &[&str]) {
        let mut items = Vec::new();
        for (at, line) in lines.iter().enumerate() {
            let attributes = || lines[..at].iter().rev().take_while(|line| line.starts_with("#["));
            if !line.starts_with(char::is_alphabetic) || attributes().any(|line| FOR_TESTS.contains(line)) {
                continue;
            }
            let (is_public, is_hidden) =
                (line.starts_with("pub "), attributes().any(|line| *line == "#[doc(hidden)]"));
            let mut add =
                |name: &str, kind| items.push(Item { name: name.to_owned(), kind, is_public, is_hidden });
            let words = line.split(|char: char| !char.is_alphanumeric() && char != '_');
            let mut words = words.filter(|word| !["", "pub", "crate", "super", "async"].contains(word));
            match (words.next(), words.find(|word| *word != "fn").unwrap_or_default()) {
                (Some("use"), _) => {
                    let length = lines[at..].iter().position(|line| line.contains(';')).expect("it ends");
                    let text = lines[at..=at + length].concat().replace(';', "");
                    let (_, tree) = text.split_once("use ").expect("it has that word");
                    leaves(tree).into_iter().for_each(|(path, name)| add(&name, Kind::Use(path)));
                }
                (Some("mod"), name) => {
                    add(name, Kind::Module);
                    if line.ends_with('{') {
                        let body = lines[at + 1..].iter().take_while(|line| **line != "}");
                        let body = body.map(|line| line.strip_prefix("    ").unwrap_or(line));
                        self.read(format!("{path}::{name}"), &Vec::from_iter(body));
                    }
                }
                (_, name) => add(name, Kind::Definition),
            }
        }
        self.0.insert(path, items);
    }

    fn items(&self, module: &str) -> &[Item] {
        self.0.get(module).map_or(&[], Vec::as_slice)
    }

    /// The module that `item` of `module` stands for, if it is one.
    fn target(&self, module: &str, item: &Item) -> Option<String> {
        let path = match &item.kind {
            Kind::Module => return Some(format!("{module}::{}", item.name)),
            Kind::Definition => return None,
            Kind::Use(path) => path,
        };
        let child = |parent: &str, name: &str| match name {
            "self" => Some(parent.to_owned()),
            "crate" => Some(package_of(parent).to_owned()),
            "super" => parent.rsplit_once("::").map(|(above, _)| above.to_owned()),
            // Outside the workspace, each name in lower case counts as a module.
            _ if !self.0.contains_key(parent) => {
                name.starts_with(char::is_lowercase).then(|| format!("{parent}::{name}"))
            }
            _ => {
                let named = self
                    .items(parent)
                    .iter()
                    .filter(|other| other.name == name && !std::ptr::eq(*other, item));
                let mut visible =
                    named.filter(|other| other.is_public || package_of(parent) == package_of(module));
                visible.find_map(|other| self.target(parent, other))
            }
        };
        let mut names = path.trim_start_matches("::").split("::");
        let first = names.next()?;
        let local = if path.starts_with("::") { None } else { child(module, first) };
        names.try_fold(local.unwrap_or_else(|| first.to_owned()), |parent, name| child(&parent, name))
    }

    /// What `module`, whose public path is `shown`, exports without a list. `released` has the checks of the released items.
    fn unlisted(&self, module: &str, shown: &str, released: &str) -> Vec<String> {
        let mut found = Vec::new();
        for item in self.items(module).iter().filter(|item| item.is_public && !item.is_hidden) {
            let path = format!("{shown}::{}", item.name);
            let is_new =
                || matches!(item.kind, Kind::Definition) && !released.contains(&format!("use {path} as _;"));
            match self.target(module, item) {
                Some(inner) if PROMISED.contains(&package_of(&inner)) && inner.contains("::") => {
                    found.extend(self.unlisted(&inner, &path, released));
                }
                Some(inner) => found.push(format!("{path} is all of {inner}")),
                None if item.name == "*" => found.push(format!("{path} is a glob")),
                None if is_new() => found.push(format!("{path} is defined in a public module")),
                None => {}
            }
        }
        found
    }
}

#[test]
fn the_packages_for_programs_export_by_list() {
    let sources = sources();
    let checks = sources.iter().filter(|source| source.path.starts_with("engine/tests/library/released/"));
    let (modules, released) = (Modules::of(&sources), String::from_iter(checks.map(|source| &*source.text)));
    for package in PROMISED {
        assert!(!modules.items(package).is_empty(), "{package} is not found");
        let found = modules.unlisted(package, package, &released);
        assert!(
            found.is_empty(),
            "name each item in a `pub use`, or hide it with #[doc(hidden)]: {found:#?}"
        );
    }
}

#[test]
fn every_way_around_the_lists_is_found() {
    let inner = "mod run;\npub mod plan;\npub use run::{run, steps};";
    for (text, expected) in [
        ("pub use load::{Report, run};\npub fn old() {}\npub(crate) fn own() {}", ""),
        ("pub use load::*;", "embed::* is a glob"),
        ("pub use load;", "embed::load is all of load"),
        ("pub use client;", "embed::client is all of client"),
        ("pub use serde::de;", "embed::de is all of serde::de"),
        ("pub use load::{\n    Report,\n    plan::{self as p, Plan},\n};", "embed::p is all of load::plan"),
        ("pub mod load {\n    pub use ::load::steps;\n}", "embed::load::steps is all of load::run::steps"),
        ("mod a {\n    pub use load::plan;\n}\npub use a::plan;", "embed::plan is all of load::plan"),
        ("pub mod a {\n    pub const fn new() {}\n}", "embed::a::new is defined in a public module"),
    ] {
        let files = [
            ("embed/src/lib", text),
            ("load/src/lib", inner),
            ("load/src/run", "pub mod steps;\npub fn run() {}"),
        ];
        let sources =
            files.map(|(path, text)| Source { path: format!("engine/{path}.rs"), text: text.to_owned() });
        assert_eq!(
            Modules::of(&sources).unlisted("embed", "embed", "use embed::old as _;").concat(),
            expected
        );
    }
}
