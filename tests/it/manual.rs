//! The manual: its generated pages are up to date, no link is dead, and the commands of the guide work.
//!
//! `RINGRAFT_WRITE_DOCS=1 cargo test -p ringraft-tests --test it manual` writes the generated parts anew.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use ringraft::cli::settings::SETTINGS;
use testkit::client::Value;
use testkit::needs;
use testkit::process::{Options, data_dir};

use super::backups::{run, start};
use super::import::{connect, lines};
use super::import_sources::one_node;

const NOTICE: &str = "<!-- `RINGRAFT_WRITE_DOCS=1 cargo test -p ringraft-tests --test it manual` writes the rest of this page. -->\n";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// All pages below a folder.
fn pages(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    let is_source = |path: &PathBuf| {
        path.file_name().is_some_and(|name| name != "target" && !name.to_string_lossy().starts_with('.'))
    };
    let below =
        entries.filter(is_source).flat_map(|path| if path.is_dir() { pages(&path) } else { vec![path] });
    below.filter(|path| path.extension().is_some_and(|end| end == "md")).collect()
}

/// Asserts that a page of the reference has `text` behind its notice.
fn assert_generated(name: &str, text: &str) {
    let path = root().join("docs/reference").join(name);
    let page = read(&path);
    let whole = format!("{}{NOTICE}{text}", page.split_once(NOTICE).expect("the page has the notice").0);
    if std::env::var_os("RINGRAFT_WRITE_DOCS").is_some() {
        std::fs::write(&path, &whole).expect("the page can be written");
    }
    assert!(read(&path) == whole, "{name} is outdated: run the command that it names");
}

#[test]
fn the_reference_has_all_settings_and_exit_codes() {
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

    let source = read(&root().join("engine/tool/src/terminal/exit.rs"));
    let variants = source
        .split_once("pub enum Exit {\n")
        .and_then(|(_, rest)| rest.split_once("\n}"))
        .expect("the codes")
        .0;
    let mut table = "\n| code | meaning |\n|---:|---|\n| 0 | The command has succeeded. |\n".to_owned();
    for variant in variants.split("/// ").skip(1) {
        let (meaning, code) = variant.split_once('\n').expect("a line of comment");
        writeln!(table, "| {} | {meaning} |", code.matches(char::is_numeric).collect::<String>())
            .expect("a string takes any text");
    }
    assert_generated("errors.md", &table);
}

/// The help of a command and of those below it. Only the first has the flags that all share.
fn help_of(words: &[&str], page: &mut String) {
    let program = testkit::process::find_ringraft().expect("it is built");
    let mut command = Command::new("bash");
    // One core gives the same defaults on every machine.
    command.env_clear().args(["-c", "exec taskset -c $(taskset -pc $$ | sed 's/.* //; s/[-,].*//') bash -c 'exec -a ringraft \"$0\" \"$@\" -h' \"$0\" \"$@\""]);
    let help =
        String::from_utf8(command.arg(program).args(words).output().expect("it runs").stdout).expect("text");
    let is_own =
        |part: &&str| words.is_empty() || !part.starts_with("Logs:") && !part.starts_with("Login and TLS:");
    let own = Vec::from_iter(help.trim_end().split("\n\n").filter(is_own)).join("\n\n");
    let own = Vec::from_iter(own.lines().map(str::trim_end)).join("\n");
    writeln!(page, "\n## {}\n\n```text\n{own}\n```", [&["ringraft"], words].concat().join(" "))
        .expect("a string takes any text");
    let below = help.split("\n\n").filter_map(|part| part.strip_prefix("Commands:\n")).flat_map(str::lines);
    for name in below
        .filter_map(|line| line.split_whitespace().next())
        .filter(|name| *name != "help" && *name != "serve")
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

/// The blocks of a page that begin with a fence and `kind`.
fn blocks(page: &Path, kind: &str) -> Vec<String> {
    read(page)
        .split("```")
        .skip(1)
        .step_by(2)
        .filter_map(|block| block.strip_prefix(kind))
        .map(str::to_owned)
        .collect()
}

#[test]
fn every_command_line_of_the_guide_is_accepted() {
    let all = pages(&root().join("docs/guide"))
        .into_iter()
        .flat_map(|page| [blocks(&page, "\n"), blocks(&page, "sh")].concat());
    let text = all.collect::<String>().replace("\\\n", " ");
    let commands = Vec::from_iter(
        text.lines()
            .flat_map(|line| line.split(" #").next().unwrap_or_default().split(" | "))
            .filter_map(|line| line.strip_prefix("ringraft ")),
    );
    assert!(commands.len() > 40, "{commands:?}");
    let program = testkit::process::find_ringraft().expect("it is built");
    for command in commands {
        // The parser reads all other words before it prints the help.
        let output = Command::new("bash")
            .args(["-c", &format!("\"$0\" {command} --help")])
            .arg(&program)
            .output()
            .expect("there is a shell");
        assert!(output.status.success(), "{command}: {output:?}");
    }
    assert!(!run(&["status", "--no-such-flag", "--help"]).status.success());
}

/// Runs the blocks that are marked `sh local`, with a cluster and an empty one in place of the addresses that they name.
#[test]
fn the_local_commands_of_the_guide_work() {
    if needs::program("redis-cli").is_none() {
        return;
    }
    let marked = Vec::from_iter(
        pages(&root().join("docs/guide"))
            .into_iter()
            .map(|page| blocks(&page, "sh local\n"))
            .filter(|all| !all.is_empty()),
    );
    assert!(marked.len() >= 3);
    let cluster = start(Options { groups: Some(1), ..Options::default() });
    for script in marked.iter().map(|all| all.concat()) {
        let (empty, folder) = (one_node(1), data_dir().expect("a folder"));
        let script = script
            .replace("10.0.0.1:6101", &cluster.address(1).to_string())
            .replace("10.0.9.1:6101", &empty.address(1).to_string());
        let script = script.replace("-h 10.0.0.1 -p 6101", &format!("-e -p {}", cluster.address(1).port()));
        let mut shell = Command::new("bash");
        shell
            .args(["-exo", "pipefail", "-c", &format!("ringraft() {{ \"$0\" \"$@\"; }}\n{script}")])
            .arg(cluster.binary());
        let output = shell.current_dir(folder.path()).output().expect("there is a shell");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}
