//! What earlier releases left behind, for the builds that must still take it: their servers, data directories and
//! backups, with what these hold.
//!
//! Small archives stand in `tests/released`. The servers and large archives are no part of the repository: [`VARIABLE`] names
//! their folder, else it is `../shared/released` beside the checkout. Both places have a folder for each release, named by its commit.

mod answers;
mod strings;
mod typed;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use serde_json::Value as Json;
use testkit::client::{Client, Value};
use testkit::process::{build_dir, data_dir};
use testkit::{needs, packed};

/// The environment variable that names the folder of servers and large archives.
pub const VARIABLE: &str = "RINGRAFT_RELEASED";

/// Set to build a release's server from the repository's history where that folder is missing. That takes some minutes, so
/// `tests/released/build-servers target/released` does it ahead of the tests.
pub const BUILD_VARIABLE: &str = "RINGRAFT_BUILD_RELEASED";

/// A release.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    /// Its commit.
    pub commit: &'static str,
    /// The newest feature level that it supports.
    pub level: u16,
}

/// Release 0.1.0.
pub const FIRST: Release = Release { commit: "8625165", level: 1 };
/// Release 0.2.0.
pub const SECOND: Release = Release { commit: "45888e6", level: 2 };
/// Release 0.3.0.
pub const THIRD: Release = Release { commit: "4517b1a", level: 3 };
/// Release 0.4.0.
pub const FOURTH: Release = Release { commit: "9156648", level: 4 };

const SMALL_ARCHIVES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/released");

impl Release {
    /// Its archives in the repository.
    pub fn small_archives(self) -> Vec<Archive> {
        Archive::all_in(self, &Path::new(SMALL_ARCHIVES).join(self.commit))
    }

    /// Its archives outside the repository. `None`: the test [skips](needs::skip).
    pub fn large_archives(self) -> Option<Vec<Archive>> {
        let folder = self.folder();
        if !folder.is_dir() {
            needs::skip(
                "released",
                format_args!("{} is missing; {VARIABLE} names another place", folder.display()),
            );
            return None;
        }
        Some(Archive::all_in(self, &folder))
    }

    /// Its server, for clusters of two releases. `None`: the test [skips](needs::skip).
    ///
    /// # Panics
    ///
    /// If it cannot be unpacked or built.
    pub fn server(self) -> Option<PathBuf> {
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
        // All profiles share the folder.
        let dir = build_dir().expect("the tests have a place").with_file_name("released");
        let (program, packed) =
            (dir.join(format!("ringraft-{}", self.commit)), self.folder().join("ringraft.xz"));
        if program.is_file() {
            return Some(program);
        }
        let made = if cfg!(target_arch = "x86_64") && packed.is_file() {
            unpack_server(&packed, &program)
        } else if std::env::var_os(BUILD_VARIABLE).is_some() {
            run(Command::new(Path::new(SMALL_ARCHIVES).join("build-servers")).arg(dir).arg(self.commit))
        } else {
            let why = format!(
                "no server of {}: {VARIABLE} names its folder, {BUILD_VARIABLE}=1 builds it",
                self.commit
            );
            needs::skip("released", why);
            return None;
        };
        made.unwrap_or_else(|error| panic!("{error}"));
        Some(program)
    }

    fn folder(self) -> PathBuf {
        let beside = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/released");
        std::env::var_os(VARIABLE).map_or_else(beside, PathBuf::from).join(self.commit)
    }
}

/// A packed backup, or the packed data directories of a cluster. `NAME.json.xz` beside it says what it holds.
#[derive(Debug)]
pub struct Archive {
    /// The name of its file without the ending, and of the folder in it.
    pub name: String,
    /// The release that made it.
    pub release: Release,
    path: PathBuf,
}

impl Archive {
    fn all_in(release: Release, folder: &Path) -> Vec<Archive> {
        let archive = |entry: std::fs::DirEntry| {
            let file = entry.file_name().into_string().ok()?;
            let name = file.strip_suffix(".tar.xz").or_else(|| file.strip_suffix(".txz"))?;
            Some(Archive { name: name.to_owned(), release, path: entry.path() })
        };
        let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
        let mut archives: Vec<Archive> = entries.filter_map(archive).collect();
        assert!(!archives.is_empty(), "{} has no archives", folder.display());
        archives.sort_by(|one, other| one.name.cmp(&other.name));
        archives
    }

    /// Whether it is a backup.
    pub fn is_backup(&self) -> bool {
        self.name.ends_with("backup")
    }

    /// Unpacks it into a directory, and returns its folder there.
    ///
    /// # Errors
    ///
    /// A sentence that names the file.
    pub fn unpack(&self, into: &Path) -> Result<PathBuf, String> {
        packed::unpack(&self.path, into)?;
        Ok(into.join(&self.name))
    }

    /// Reads what it holds.
    ///
    /// # Errors
    ///
    /// A sentence that names the file.
    pub fn contents(&self) -> Result<Contents, String> {
        let path = self.path.with_file_name(format!("{}.json.xz", self.name));
        let text = packed::read(&path)?;
        let json = serde_json::from_slice(&text).map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(Contents(match json {
            Json::Array(answers) => Form::Answers(answers),
            Json::Object(mut dump) if self.name.starts_with("typed-") => {
                // The backups of release 0.2.0 have neither users nor settings.
                let is_data_only = self.is_backup() && self.release.level <= SECOND.level;
                dump.retain(|name, _| !is_data_only || typed::is_data(name));
                Form::Typed { dump, is_data_only }
            }
            other => {
                Form::Strings(strings::read(other).ok_or_else(|| format!("{}: not base64", path.display()))?)
            }
        }))
    }
}

/// What an archive holds.
#[derive(Debug)]
pub struct Contents(Form);

#[derive(Debug)]
enum Form {
    Answers(Vec<Json>),
    Typed { dump: typed::Dump, is_data_only: bool },
    Strings(strings::Keys),
}

impl Contents {
    /// Compares it with what a server holds.
    ///
    /// # Errors
    ///
    /// What differs, or could not be asked.
    pub fn compare(&self, client: &mut Client) -> Result<(), String> {
        match &self.0 {
            Form::Answers(answers) => answers::compare(client, answers),
            Form::Typed { dump, is_data_only } => typed::compare(client, dump, *is_data_only),
            Form::Strings(keys) => strings::compare(client, keys),
        }
    }
}

fn unpack_server(packed: &Path, program: &Path) -> Result<(), String> {
    let work = data_dir()?;
    let (bytes, copy) = (work.path().join("server"), program.with_extension(std::process::id().to_string()));
    let failed = |error| format!("{}: {error}", program.display());
    std::fs::write(&bytes, packed::read(packed)?).map_err(failed)?;
    // Another process writes the file: a program cannot be started while a fork of this one has it open for writing.
    run(Command::new("install").arg("-D").args([&bytes, &copy]))?;
    std::fs::rename(copy, program).map_err(failed)
}

/// Runs a command that must succeed.
fn run(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr)));
    }
    Ok(())
}

/// Sends a command, and returns its reply as the archives' files have replies: each byte of a string is one character.
fn ask(client: &mut Client, words: &[&str]) -> Result<Json, String> {
    let bytes = |word: &&str| word.chars().map(|char| u8::try_from(char).unwrap_or(b'?')).collect();
    let args: Vec<Vec<u8>> = words.iter().map(bytes).collect();
    let reply = client.call(&args.iter().map(Vec::as_slice).collect::<Vec<_>>());
    reply.map_err(|error| error.to_string()).and_then(json_of).map_err(|error| format!("{words:?}: {error}"))
}

fn json_of(reply: Value) -> Result<Json, String> {
    Ok(match reply {
        Value::Simple(text) => text.into(),
        Value::Integer(number) => number.into(),
        Value::Bulk(bytes) => bytes.into_iter().map(char::from).collect::<String>().into(),
        Value::Null => Json::Null,
        Value::Array(items) => Json::Array(items.into_iter().map(json_of).collect::<Result<_, _>>()?),
        other => return Err(format!("{other:?}")),
    })
}

/// The items of a reply that is an array; none of another.
fn items(reply: &Json) -> &[Json] {
    reply.as_array().map_or(&[], Vec::as_slice)
}

/// The text of a reply that is a string; empty for another.
fn text(reply: &Json) -> &str {
    reply.as_str().unwrap_or_default()
}

/// All keys of the connection's database.
fn scan(client: &mut Client) -> Result<std::collections::BTreeSet<String>, String> {
    let (mut cursor, mut found) = ("0".to_owned(), std::collections::BTreeSet::new());
    loop {
        let reply = ask(client, &["SCAN", &cursor, "COUNT", "1000"])?;
        found.extend(items(&reply[1]).iter().map(|key| text(key).to_owned()));
        text(&reply[0]).clone_into(&mut cursor);
        if cursor == "0" {
            return Ok(found);
        }
    }
}
