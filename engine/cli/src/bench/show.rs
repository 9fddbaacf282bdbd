//! The output of results: to the terminal, as JSON, and into files.

use super::setting::{self, Setting};
use super::side::{Measured, Outcome};
use super::{BenchArgs, html};
use std::io;
use std::path::Path;
use tool::terminal::exit::Failure;
use tool::terminal::output;

/// Prints at least one side, and writes the page if `args` ask for it.
pub(super) fn all<T: Outcome>(
    args: &BenchArgs,
    setting: &Setting,
    sides: &[Measured<T>],
) -> Result<(), Failure> {
    print(sides, args.json)?;
    let Some(path) = &args.report else { return Ok(()) };
    let arguments = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    write("--report", path, &html::page(setting, &setting::command(arguments), sides))
}

/// Prints at least one side. As JSON the first one is the top level.
fn print<T: Outcome>(sides: &[Measured<T>], json: bool) -> Result<(), Failure> {
    #[derive(serde::Serialize)]
    struct Json<'a, T> {
        #[serde(flatten)]
        first: &'a Measured<T>,
        versus: &'a [Measured<T>],
    }
    let (first, versus) = (&sides[0], &sides[1..]);
    if json {
        return output::print_json(&Json { first, versus });
    }
    if !versus.is_empty() {
        output::print(&first.server)?;
    }
    output::print(first.text())?;
    for side in versus {
        output::print(format!("\n{}\n{}", side.server, side.text()))?;
        if let Some(ratio) = side.ratio_to(first) {
            output::print(format!(
                "{ratio:.2} times the {} of {}{}",
                side.findings.headline().0,
                first.server,
                side.doubt(first)
            ))?;
        }
    }
    for side in sides.iter().filter(|side| !side.warnings.is_empty()) {
        output::print(format!("\nWARNING about {}\n  {}", side.server, side.warnings.join("\n  ")))?;
    }
    Ok(())
}

/// Writes the file that `flag` names.
pub(super) fn write(flag: &str, path: &Path, text: &str) -> Result<(), Failure> {
    std::fs::write(path, text).map_err(|error| Failure::failed(unwritable(flag, path, &error)))
}

/// Finds out whether the file that `flag` names can be written, and leaves it as it was.
pub(super) fn try_writing(flag: &str, path: &Path) -> Result<(), Failure> {
    let is_new = path.symlink_metadata().is_err();
    let opened = std::fs::File::options().append(true).create(true).open(path);
    let tried = opened.and_then(|_| if is_new { std::fs::remove_file(path) } else { Ok(()) });
    tried.map_err(|error| Failure::usage(unwritable(flag, path, &error)))
}

fn unwritable(flag: &str, path: &Path, error: &io::Error) -> String {
    format!("{flag} {}: {error}", path.display())
}
