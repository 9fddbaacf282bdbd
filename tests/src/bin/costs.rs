//! Counts the instructions and allocations of a request on each node.
//!
//! The program starts itself again under valgrind's callgrind, which needs no hardware counters and ignores other load.
//! It needs the feature `valgrind`; `.ci/run costs` builds and runs it.

use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use clap::Parser;
use ringraft_tests::costs::table::{self, Row};
use ringraft_tests::costs::{Bench, Load};

/// The first lines of a file of ceilings.
const PREFACE: &str = "\
# `.ci/run costs` fails if a count is more than 3 % above its ceiling, and `.ci/run ceilings` writes this file.
# Lower a ceiling with each gain. Raise one only with a reason in the commit.
";

/// Counts the instructions and allocations of a request on each node.
#[derive(Parser)]
struct Options {
    /// Fails if a count is more than 3 % above its ceiling in this file.
    #[arg(long, value_name = "FILE")]
    check: Option<PathBuf>,
    /// Writes the counts to this file, as the new ceilings.
    #[arg(long, value_name = "FILE", conflicts_with = "check")]
    write: Option<PathBuf>,
    /// Keeps callgrind's profiles in this folder, for `callgrind_annotate`: `profile.1` is that of the first row.
    #[arg(long, value_name = "DIR")]
    profiles: Option<PathBuf>,
    /// Runs the loads: this is the process under callgrind.
    #[arg(long, hide = true)]
    inner: bool,
}

fn main() -> ExitCode {
    let options = Options::parse();
    if options.inner {
        run_loads();
    } else if let Err(error) = report(&options) {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn report(options: &Options) -> Result<(), String> {
    let scratch = tempfile::tempdir().map_err(|error| format!("a temporary directory: {error}"))?;
    let counts = count(options.profiles.as_deref().unwrap_or(scratch.path()))?;
    print!("{}", table::show(&counts));
    if let Some(path) = &options.write {
        std::fs::write(path, format!("{PREFACE}{}", table::show(&counts))).map_err(failed_at(path))?;
    }
    let Some(path) = &options.check else { return Ok(()) };
    let excesses =
        table::excesses(&counts, &table::parse(&std::fs::read_to_string(path).map_err(failed_at(path))?)?);
    if excesses.is_empty() { Ok(()) } else { Err(excesses.join("\n")) }
}

fn failed_at(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// Runs the loads under callgrind, which writes its profiles into `folder`.
fn count(folder: &Path) -> Result<Vec<Row>, String> {
    std::fs::create_dir_all(folder).map_err(failed_at(folder))?;
    let output = Command::new("valgrind")
        .args([
            "--quiet",
            "--tool=callgrind",
            "--toggle-collect=costs::counted_turn*",
            "--dump-before=costs::end_row*",
        ])
        .arg(format!("--callgrind-out-file={}", folder.join("profile").display()))
        .arg(std::env::current_exe().map_err(|error| format!("the running program: {error}"))?)
        .arg("--inner")
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| format!("valgrind cannot be started: {error}"))?;
    if !output.status.success() {
        return Err(format!("the loads under valgrind failed: {}", output.status));
    }
    let mut rows = table::parse(&String::from_utf8_lossy(&output.stdout))?;
    let roles = Load::ALL.iter().flat_map(|(load, _)| load.roles().map(|(role, _)| (load, role)));
    for ((row, number), (load, role)) in rows.iter_mut().zip(1..).zip(roles) {
        let path = folder.join(format!("profile.{number}"));
        let profile = std::fs::read_to_string(&path).map_err(failed_at(&path))?;
        let total = profile.lines().find_map(|line| line.strip_prefix("totals: ")?.parse::<f64>().ok());
        let total =
            total.filter(|total| *total > 0.0).ok_or_else(|| format!("{}: nothing was counted", row.name))?;
        row.instructions = total / f64::from(load.counted_requests() * role.nodes());
    }
    Ok(rows)
}

fn run_loads() {
    for (load, load_name) in Load::ALL {
        let mut bench = Bench::warm(load);
        for (role, role_name) in load.roles() {
            let mut allocations = 0;
            bench.run(load.counted_requests().into(), role, &mut |turn| {
                allocations += allocation_counter::measure(|| counted_turn(turn)).count_total;
            });
            end_row(
                &format!("{load_name} {role_name}"),
                allocations as f64 / f64::from(load.counted_requests() * role.nodes()),
            );
        }
    }
}

/// Callgrind counts inside this function only.
#[inline(never)]
fn counted_turn(turn: &mut dyn FnMut()) {
    turn();
    black_box(()); // keeps the call from becoming a jump
}

/// Prints a row without its instructions. Callgrind writes a profile of those at each call, and begins anew.
#[inline(never)]
fn end_row(name: &str, allocations: f64) {
    println!("{name} 0 {allocations}");
}
