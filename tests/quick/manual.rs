//! The manual: its generated pages are up to date, and no link is dead.
//!
//! `RINGRAFT_WRITE_DOCS=1 cargo test --workspace --test quick manual` writes the generated parts anew.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use ringraft::cli::quantity::grouped;
use ringraft::cli::settings::SETTINGS;
use ringraft_tests::steps::{connect, lines, one_node};
use testkit::client::Value;

const NOTICE: &str = "<!-- `RINGRAFT_WRITE_DOCS=1 cargo test --workspace --test quick manual` writes the rest of this page. -->\n";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// All pages below a folder.
fn pages(folder: &Path) -> Vec<PathBuf> {
    files(folder, "md")
}

/// All files with this extension below a folder, without built and hidden ones.
fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    let is_source = |path: &PathBuf| {
        path.file_name().is_some_and(|name| name != "target" && !name.to_string_lossy().starts_with('.'))
    };
    let below = entries
        .filter(is_source)
        .flat_map(|path| if path.is_dir() { files(&path, extension) } else { vec![path] });
    below.filter(|path| path.extension().is_some_and(|end| end == extension)).collect()
}

fn reference(name: &str) -> PathBuf {
    root().join("docs/reference").join(name)
}

/// Asserts that a page of the reference is `whole`.
fn assert_current(name: &str, whole: &str) {
    if std::env::var_os("RINGRAFT_WRITE_DOCS").is_some() {
        std::fs::write(reference(name), whole).expect("the page can be written");
    }
    assert!(read(&reference(name)) == whole, "{name} is outdated: run the command that it names");
}

/// Asserts that a page of the reference has `text` behind its notice.
fn assert_generated(name: &str, text: &str) {
    let page = read(&reference(name));
    let own = page.split_once(NOTICE).expect("the page has the notice").0;
    assert_current(name, &format!("{own}{NOTICE}{text}"));
}

#[test]
fn the_reference_has_all_settings() {
    let mut table = "\n| flag | meaning | default |\n|---|---|---|\n".to_owned();
    for setting in SETTINGS {
        let default =
            setting.default.map_or_else(|| setting.otherwise.to_owned(), |text| format!("`{text}`"));
        writeln!(
            table,
            "| `{} {}` | {}. | {default} |",
            setting.flag(),
            setting.value_name,
            setting.help.trim()
        )
        .expect("a string takes any text");
    }
    assert_generated("settings.md", &table);
}

/// A row for each fixed error reply that a shard makes itself.
fn error_replies() -> String {
    let source = read(&root().join("engine/server/src/clients/connection/errors.rs")).replace("\\\n", "");
    let row = |item: &str| {
        let (meaning, rest) = item.strip_prefix("/// ")?.split_once('\n')?;
        let text = rest.split_once("const ")?.1.split_once("b\"")?.1.strip_suffix("\\r\\n\";")?;
        Some(format!("| `` {text} `` | {meaning} |\n"))
    };
    let rows = Vec::from_iter(source.split("\n\n").filter_map(row));
    assert_eq!(rows.len(), source.matches(": &[u8] =").count());
    rows.concat()
}

/// A row for each exit code of a failure.
fn exit_codes() -> String {
    let source = read(&root().join("engine/tool/src/terminal/exit.rs"));
    let variants = source.split_once("pub enum Exit {\n").and_then(|(_, rest)| rest.split_once("\n}"));
    let row = |variant: &str| {
        let (meaning, code) = variant.split_once('\n').expect("a line of comment");
        format!("| {} | {meaning} |\n", code.matches(char::is_numeric).collect::<String>())
    };
    variants.expect("the codes").0.split("/// ").skip(1).map(row).collect()
}

#[test]
fn the_reference_has_all_exit_codes_and_error_replies() {
    let codes = "\n| code | meaning |\n|---:|---|\n| 0 | The command has succeeded. |\n";
    let replies = "\n## The fixed error replies of a node\n\n| reply | meaning |\n|---|---|\n";
    assert_generated("errors.md", &[codes, &exit_codes(), replies, &error_replies()].concat());
}

/// The value of a constant, or the default of a field, that is written as sums, products and shifts.
fn constant(source: &str, name: &str) -> u64 {
    let written = match source.split_once(&format!("const {name}: ")) {
        Some((_, rest)) => rest.split(['=', ';']).nth(1),
        None => source.rsplit_once(&format!(" {name}: ")).and_then(|(_, rest)| rest.split(',').next()),
    };
    let number = |text: &str| -> u64 {
        let digits = text.replace(['(', ')', '_', ' '], "");
        digits.parse().unwrap_or_else(|_| panic!("{name} has {text:?}, which is no number"))
    };
    let shift = |text: &str| text.split("<<").map(number).reduce(|left, right| left << right).unwrap_or(0);
    let product = |text: &str| text.split('*').map(shift).product::<u64>();
    written.unwrap_or_else(|| panic!("{name} is not defined")).split('+').map(product).sum()
}

/// Each link such as `[64 KiB][key]` shows the constant that its definition names, rounded down to its unit.
#[test]
fn the_reference_has_the_limits_of_the_code() {
    let page = read(&reference("limits.md"));
    let (mut current, mut count) = (page.clone(), 0);
    for (label, target) in page.lines().filter_map(|line| line.strip_prefix('[')?.split_once("]: ")) {
        let (file, name) = target.split_once(' ').expect("a file and a name");
        let value = constant(&read(&reference(file)), name.trim_matches('"'));
        let end = format!("][{label}]");
        for (at, _) in page.match_indices(&end) {
            let shown = page[..at].rsplit('[').next().unwrap_or_default();
            let text = match shown.split_once(' ') {
                None => grouped(value),
                Some((_, "s")) => format!("{} s", value / 1_000_000),
                Some(_) if value < 1 << 20 => format!("{} KiB", value >> 10),
                Some(_) => format!("{} MiB", value >> 20),
            };
            current = current.replace(&format!("[{shown}{end}"), &format!("[{text}{end}"));
            count += 1;
        }
    }
    assert_eq!(count, page.matches("][").count(), "each link has a definition");
    assert_current("limits.md", &current);
}

/// The help of a command and of those below it. Only the first has the flags that all share.
fn help_of(words: &[&str], page: &mut String) {
    let program = testkit::process::find_ringraft().expect("it is built");
    let (mut command, title) = (Command::new("bash"), [&["ringraft"], words].concat().join(" "));
    // One core gives the same defaults on every machine.
    command.env_clear().args(["-c", "exec taskset -c $(taskset -pc $$ | sed 's/.* //; s/[-,].*//') bash -c 'exec -a ringraft \"$0\" \"$@\" -h' \"$0\" \"$@\""]);
    let help =
        String::from_utf8(command.arg(program).args(words).output().expect("it runs").stdout).expect("text");
    assert!(help.contains(&format!("Usage: {title} ")), "{title} has this help: {help}");
    let is_own =
        |part: &&str| words.is_empty() || !part.starts_with("Logs:") && !part.starts_with("Login and TLS:");
    let own = Vec::from_iter(help.trim_end().split("\n\n").filter(is_own)).join("\n\n");
    let own = Vec::from_iter(own.lines().map(str::trim_end)).join("\n");
    writeln!(page, "\n## {title}\n\n```text\n{own}\n```").expect("a string takes any text");
    let below = help.split("\n\n").filter_map(|part| part.strip_prefix("Commands:\n")).flat_map(str::lines);
    for name in below
        .filter_map(|line| line.split_whitespace().next())
        .filter(|name| !name.starts_with('-') && !["help", "serve"].contains(name))
    {
        help_of(&[words, &[name]].concat(), page);
    }
}

#[test]
fn the_reference_has_the_help_of_all_tools() {
    let mut page = String::new();
    help_of(&[], &mut page);
    assert!(page.contains("## ringraft member remove"), "{page}");
    assert_generated("tools.md", &page);
}

/// Adds the rows of a reply of COMMAND DOCS to the tables of their groups.
fn add_commands(docs: &Value, groups: &mut BTreeMap<String, BTreeMap<String, String>>) {
    for pair in docs.items().expect("names and their docs").chunks(2) {
        let field = |name: &str| {
            pair[1]
                .items()?
                .chunks(2)
                .find(|field| field[0].text().as_deref() == Some(name))
                .map(|field| &field[1])
        };
        let text = |name| field(name).and_then(Value::text).unwrap_or_default();
        match field("subcommands") {
            Some(inner) => add_commands(inner, groups),
            None => {
                _ = groups
                    .entry(text("group"))
                    .or_default()
                    .insert(pair[0].text().expect("a name"), text("summary"))
            }
        }
    }
}

#[test]
fn the_reference_has_all_commands() {
    let (cluster, mut groups, mut page) = (one_node(1), BTreeMap::new(), String::new());
    add_commands(&lines(&mut connect(cluster.address(1)), "COMMAND DOCS"), &mut groups);
    for (group, commands) in groups {
        writeln!(page, "\n## {group}\n\n| command | what it does |\n|---|---|")
            .expect("a string takes any text");
        for (name, summary) in commands.iter().filter(|(name, _)| !name.ends_with("|help")) {
            writeln!(page, "| `{}` | {summary} |", name.replace('|', " ").to_uppercase())
                .expect("a string takes any text");
        }
    }
    assert_generated("commands.md", &page);
}

/// The text of a page outside its blocks of code.
fn prose(page: &Path) -> String {
    read(page).split("```").step_by(2).collect()
}

fn anchor(heading: &str) -> String {
    heading
        .trim()
        .to_lowercase()
        .chars()
        .filter(|letter| letter.is_alphanumeric() || " -_".contains(*letter))
        .collect::<String>()
        .replace(' ', "-")
}

#[test]
fn no_link_is_dead() {
    let (mut dead, mut count) = (Vec::new(), 0);
    for page in pages(&root()).into_iter().filter(|page| !page.ends_with("overview.md")) {
        let text = prose(&page);
        let targets =
            [("](", ')'), ("src=\"", '"'), ("srcset=\"", '"')].into_iter().flat_map(|(start, end)| {
                text.split(start).skip(1).filter_map(move |rest| rest.split(end).next())
            });
        for target in targets.filter(|target| !target.contains("://")) {
            let (file, heading) = target.split_once('#').unwrap_or((target, ""));
            let path = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            let has_heading = || {
                prose(&path)
                    .lines()
                    .any(|line| line.starts_with('#') && anchor(line.trim_start_matches('#')) == heading)
            };
            dead.extend(
                (!path.exists() || !heading.is_empty() && !has_heading())
                    .then(|| format!("{}: {target}", page.display())),
            );
            count += 1;
        }
    }
    assert!(count > 200 && dead.is_empty(), "{dead:#?}");
}

/// A page may name a source file by the end of its path, and may leave out `src/`.
#[test]
fn every_source_file_that_a_page_names_exists() {
    let sources: String = files(&root(), "rs").iter().map(|path| path.display().to_string() + "\n").collect();
    let sources = sources.replace("/src/", "/") + &sources;
    let (mut missing, mut count) = (Vec::new(), 0);
    for page in pages(&root()) {
        let text = prose(&page);
        let is_source = |span: &&str| {
            !span.contains([' ', '*']) && Path::new(span).extension().is_some_and(|end| end == "rs")
        };
        for name in text.split('`').filter_map(|span| span.split("::").next()).filter(is_source) {
            if !sources.contains(&format!("/{}\n", name.trim_start_matches("../"))) {
                missing.push(format!("{}: {name}", page.display()));
            }
            count += 1;
        }
    }
    assert!(count > 100 && missing.is_empty(), "{missing:#?}");
}

#[test]
fn only_the_page_on_updating_tells_users_of_old_releases_and_levels() {
    let manual = ["docs/guide", "docs/reference"].into_iter().flat_map(|folder| pages(&root().join(folder)));
    let names_one = |page: &PathBuf| {
        let text = prose(page).to_lowercase();
        Vec::from_iter(text.split_whitespace())
            .windows(2)
            .any(|pair| ["level", "release"].contains(&pair[0]) && pair[1].starts_with(char::is_numeric))
    };
    assert_eq!(Vec::from_iter(manual.filter(names_one)), [root().join("docs/guide/updating.md")]);
}
